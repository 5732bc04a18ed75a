"""Simulate an edited table in those runs in which the edit makes a difference.

Each run is recorded once with hacore's own tables: the state and the true facts of each step. A run is the same with an
edited table until the first step at which that table decides otherwise. So a run without such a step can be left out.

The protocol between CRM and LRM must be safe by itself, so only edits of the interlock's own tables run with it.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from enum import StrEnum
from itertools import zip_longest
from typing import Any, NamedTuple, TypeAlias
from unittest.mock import patch

from msgspec import Struct

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.properties import NEVER_REFUSED
from hacore.core.protocol.state_machine import Stepper
from hacore.core.protocol.table import CompiledTable, Fact, Table
from hacore_lab.sim.faults.campaign import OPERATION_PROPERTIES
from hacore_lab.sim.state_checker import ConvergenceError, ViolationError
from hacore_lab.table_stepper import TableStepper
from model_check.models.interlock import INTERLOCK_TABLES
from model_check.mutants.operators import Mutant
from tools.table_edits.hazards import HazardRun

MAX_STEPS_FACTOR = 4
"""A run ends after this multiple of its steps with hacore's own tables, because an edited table may loop for ever."""

StepObserver: TypeAlias = Callable[[Table, str, Callable[[], Collection[Fact]]], object]
"""Gets the table, the state, and a function that returns the true facts."""


@contextmanager
def observe_steps(observe: StepObserver) -> Iterator[None]:
    """Call the observer at each step of any table."""

    def wrap_step(step: Callable[..., Any]) -> Callable[..., Any]:
        def observed(stepper: Stepper, true_facts: Collection[Fact]) -> Any:
            observe(stepper.table, stepper.state, lambda: true_facts)
            return step(stepper, true_facts)

        return observed

    def find(compiled: CompiledTable[Any], state: str, subject: Any, find: Any = CompiledTable.find) -> Any:
        match = find(compiled, state, subject)
        observe(compiled.table, state, lambda: [*_evaluate_all(compiled, state, subject)])
        return match

    with ExitStack() as patches:
        for stepper in (Stepper, TableStepper):
            patches.enter_context(patch.object(stepper, "step", wrap_step(stepper.step)))
        patches.enter_context(patch.object(CompiledTable, "find", find))
        yield


def _evaluate_all(compiled: CompiledTable[Any], state: str, subject: Any) -> Iterator[Fact]:
    """Yield the true facts of the state, also those that the choice of its row has not needed."""
    for fact in compiled.table.facts_of(state):
        with suppress(Exception):  # a fact may be undefined unless an earlier one of its guard holds
            if compiled._evaluators[fact](subject):
                yield fact


class Recording(NamedTuple):
    """What hacore's own tables have decided on in a run."""

    run: HazardRun
    steps: dict[tuple[str, str], Counter[frozenset[Fact]]]
    """By table and state: how often each set of facts was true."""

    @property
    def step_count(self) -> int:
        return sum(counts.total() for counts in self.steps.values())

    def count_differences(self, edit: Mutant) -> tuple[int, int]:
        """Return for how many sets of facts, and at how many steps, the edited table decides otherwise."""
        own = TABLES[edit.table.name]
        state = own.by_id[edit.row].state
        steps = self.steps.get((own.name, state), Counter())
        counts = [
            count for facts, count in steps.items() if _decide(own, state, facts) != _decide(edit.table, state, facts)
        ]
        return len(counts), sum(counts)


def _decide(table: Table, state: str, true_facts: Collection[Fact]) -> object:
    row = table.find_row(state, true_facts.__contains__)
    return row.target, row.do, row.given, row.ends_round


def record_run(run: HazardRun) -> Recording:
    """Run hacore's own tables. Raises ViolationError if they fail, because the run could not judge an edit then."""
    steps = defaultdict[tuple[str, str], Counter[frozenset[Fact]]](Counter)
    with observe_steps(lambda table, state, list_facts: steps[table.name, state].update([frozenset(list_facts())])):
        run.run(TABLES)
    return Recording(run, dict(steps))


def needs_interlock(edit: Mutant) -> bool:
    return edit.table.name in INTERLOCK_TABLES


def choose_runs(edit: Mutant, recordings: Sequence[Recording]) -> list[Recording]:
    """Return the runs in which the edit makes a difference: first the best of each hazard, then the second best."""
    recordings = [recording for recording in recordings if recording.run.has_interlock == needs_interlock(edit)]
    differences = {recording.run: recording.count_differences(edit) for recording in recordings}
    by_hazard = defaultdict[str, list[Recording]](list)
    for recording in sorted(recordings, key=lambda recording: differences[recording.run], reverse=True):
        if any(differences[recording.run]):
            by_hazard[recording.run.hazard].append(recording)
    return [recording for rank in zip_longest(*by_hazard.values()) for recording in rank if recording]


class Effect(StrEnum):
    """What an edit has caused."""

    UNSAFE = "unsafe"
    EXCEPTION = "exception"
    """In a daemon, or in the simulator."""
    NO_FINDING = "no finding"
    """Neither of these. The cluster may still have stalled, or have violated another kind of property."""
    NOT_REACHED = "not reached"
    """The edit makes a difference in no run, so it was not simulated."""


class SimulatedEdit(Struct, frozen=True):
    name: str
    effect: Effect
    cause: str = ""
    """The violated property, or the type of the exception."""
    detail: str = ""
    """The run, and what has happened in it."""


class _StepLimitError(BaseException):
    """No Exception, because daemons catch those."""


def simulate_edit(edit: Mutant, recordings: Sequence[Recording], max_runs: int) -> SimulatedEdit:
    """Simulate the edit until a run violates a safety property."""
    chosen = choose_runs(edit, recordings)[:max_runs]
    result = SimulatedEdit(edit.name, Effect.NO_FINDING if chosen else Effect.NOT_REACHED)
    for recording in chosen:
        try:
            _run_with_limit(recording, {**TABLES, edit.table.name: edit.table})
        except ViolationError as violation:
            if violation.name not in {*OPERATION_PROPERTIES, NEVER_REFUSED.name}:
                return SimulatedEdit(edit.name, Effect.UNSAFE, violation.name, f"{recording.run}: {violation}")
        except (ConvergenceError, _StepLimitError):
            continue
        except Exception as problem:
            result = SimulatedEdit(edit.name, Effect.EXCEPTION, type(problem).__name__, f"{recording.run}: {problem!r}")
    return result


def _run_with_limit(recording: Recording, tables: Mapping[str, Table]) -> None:
    steps_left = MAX_STEPS_FACTOR * recording.step_count

    def count(*_: object) -> None:
        nonlocal steps_left
        steps_left -= 1
        if steps_left < 0:
            raise _StepLimitError

    with observe_steps(count):
        recording.run.run(tables)
