"""The recorded results of all mutants, from which the pages in docs/generated are made.

``hacore protocol mutants --write`` updates the record, which takes long. The record names the tables and the model
that it belongs to. The check fails if these have changed, and runs a selection again.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Sequence
from dataclasses import asdict, dataclass, field
from functools import cache
from multiprocessing import get_context, parent_process
from pathlib import Path
from queue import Empty
from typing import Any

from hacore.protocol import export
from hacore.protocol.tables import TABLES
from model_check.models import MODELLED_TABLES
from model_check.models.fields import Dimensions
from model_check.models.properties import SAFETY_PROPERTIES
from model_check.mutants.operators import builtin_mutants
from model_check.mutants.runner import MutantResult, MutantStatus, MutationRunner
from model_check.proof.formula_digest import digest_formulas, digest_step
from model_check.proof.theorem import PROOF_CONFIG, build_model

RESULTS_FILE = Path(__file__).with_name("results.json")
BATCH_SIZE = 170
"""Mutants per batch: they share compilations."""
POLL_INTERVAL_S = 5.0
"""How often to check that the worker processes are alive."""
UNTRIED = "not yet run"
"""Shown as the status of a mutant without a result."""
MessageCallback = Callable[[str], None]


@dataclass(frozen=True)
class StoredResult:
    """The recorded part of a mutant's result."""

    status: str
    property: str = ""
    config: str = ""
    reason: str = ""
    steps: int = 0
    broken_first: str = ""
    safe_by_subset: bool = field(default=False, compare=False)
    """Whether only a subset of the invariant holds. Not compared, because finding out may take a whole proof."""

    @classmethod
    def of(cls, result: MutantResult) -> StoredResult:
        steps = len(result.steps)
        return cls(
            result.status.value,
            result.property,
            result.config,
            result.reason,
            steps,
            result.broken_first,
            result.safe_by_subset,
        )

    def __str__(self) -> str:
        match self.status:
            case MutantStatus.KILLED:
                where = f"after states without {self.broken_first}, " if self.broken_first else ""
                return f"killed: {self.property} is broken ({where}{self.steps} steps in '{self.config}')"
            case MutantStatus.NEEDED:
                return f"needed by the proof: {self.property} is not proved to be kept"
            case MutantStatus.LIVENESS:
                return f"liveness: {self.reason} ('{self.config}')"
        return f"{self.status}: {self.reason}" if self.reason else self.status


Results = dict[str, StoredResult]
"""Results by the mutant's name, in the order of the tables."""


@cache
def digest_model() -> str:
    """Return a hash of the tables, the model's steps, and the safety properties."""
    model, dims = build_model(TABLES), Dimensions.of(PROOF_CONFIG)
    tables = [TABLES[name] for name in MODELLED_TABLES]
    premises = (str(premise) for table in tables for premise in (table.initial, *table.assumptions))
    properties = (prop.formula(model.state(), dims) for prop in SAFETY_PROPERTIES)
    steps = sorted(map(digest_step, model.actions))
    return digest_formulas(
        (export.digest(tables), *premises, *model.fields.values(), *model.premises, *properties, *steps)
    )


def is_record_current(path: Path = RESULTS_FILE) -> bool:
    """Return whether the results were recorded with today's tables and model."""
    return path.exists() and json.loads(path.read_text())["model"] == digest_model()


def load_results(path: Path = RESULTS_FILE) -> Results:
    """Read the results, current or not. The file has one line per row of the tables: ``{row: {change: entry}}``."""
    known = json.loads(path.read_text())["rows"] if path.exists() else {}
    return {f"{row}: {change}": StoredResult(**entry) for row, its in known.items() for change, entry in its.items()}


def load_current_results(path: Path = RESULTS_FILE) -> Results:
    """Read the results; there are none if the record is outdated."""
    return load_results(path) if is_record_current(path) else {}


def save_results(results: Results, path: Path = RESULTS_FILE) -> None:
    by_row: dict[str, dict[str, Any]] = {}
    for mutant in builtin_mutants().values():
        if mutant.name in results:
            entry = {key: value for key, value in asdict(results[mutant.name]).items() if value}
            by_row.setdefault(mutant.row, {})[mutant.name.removeprefix(f"{mutant.row}: ")] = entry
    lines = (f"{json.dumps(row)}: {json.dumps(its)}" for row, its in by_row.items())
    scratch = path.with_suffix(".new")
    scratch.write_text(f'{{"model": "{digest_model()}", "rows": {{\n' + ",\n".join(lines) + "\n}}\n")
    scratch.replace(path)


def run_mutants(
    names: Sequence[str],
    configs: Sequence[str] = (),
    *,
    workers: int = 2,
    on_progress: MessageCallback = lambda _: None,
) -> Iterator[tuple[str, StoredResult]]:
    """Run mutants of hacore's own tables in worker processes, yielding each result as soon as it is known.

    ``configs``: names of the only configurations to use. A mutant that is proved safe, and loses nothing in them, then
    counts as harmless.
    """
    context = get_context("spawn")
    results, units = context.Queue(), context.Queue()
    workers = min(workers, len(names))
    for unit in split_units(names, workers):
        units.put(unit)
    processes = [
        context.Process(target=_run_worker, args=(units, results, tuple(configs)), daemon=True) for _ in range(workers)
    ]
    for process in processes:
        units.put(None)
        process.start()
    try:
        ended = 0
        while ended < workers:
            try:
                result: Any = results.get(timeout=POLL_INTERVAL_S)
            except Empty:
                if any(process.exitcode for process in processes):
                    raise RuntimeError("a worker process was killed") from None
                continue
            if result is None:
                ended += 1
            elif isinstance(result, str):
                on_progress(result)
            elif isinstance(result, BaseException):
                raise result
            else:
                yield result
    finally:
        for process in processes:
            process.terminate()


def split_units(names: Sequence[str], workers: int) -> list[Sequence[str]]:
    """Split mutants into batches of neighbours, which share configurations, actions and proofs."""
    units = max(-(-len(names) // BATCH_SIZE), workers)
    return [names[len(names) * at // units : len(names) * (at + 1) // units] for at in range(units)]


def _run_worker(units: Any, results: Any, configs: tuple[str, ...]) -> None:
    parent = parent_process()
    assert parent is not None
    try:
        runner, mutants = MutationRunner(TABLES, configs), builtin_mutants()
        while (unit := units.get()) is not None:
            for result in runner.run([mutants[name] for name in unit], results.put):
                if not parent.is_alive():  # killed, so the results are no longer needed
                    return
                results.put((result.mutant.name, StoredResult.of(result)))
        results.put(None)
    except BaseException as error:
        results.put(error)
        raise
