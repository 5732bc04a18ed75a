"""Run the checks of ``hacore protocol check``. Each result is yielded as soon as it is there."""

from __future__ import annotations

import time
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from dataclasses import dataclass, replace
from enum import StrEnum
from functools import partial
from multiprocessing import Pipe, get_context
from pathlib import Path

from hacore.protocol.table import Table
from hacore.protocol.tables import TABLES, declared_names
from model_check.checks.liveness import (
    MISSING_ASSUMPTIONS,
    SLOW_MISSING_ASSUMPTIONS,
    check_assumption_needed,
    check_liveness,
    check_short_watchdog,
)
from model_check.checks.mutation import check_mutants
from model_check.checks.pmxcfs import explore_pmxcfs, explore_pmxcfs_processes, prove_pmxcfs
from model_check.checks.proof import check_proof
from model_check.checks.pve_deviations import check_deviation
from model_check.checks.reachability import check_reachability
from model_check.checks.safety import explore_config, explore_second_copy, explore_watchdog_mux, find_violation
from model_check.checks.table_loader import load_tables
from model_check.checks.tla_spec import check_refinement, check_spec, check_state_count, spec_configs
from model_check.models import liveness, rolling_upgrade
from model_check.models.configs import (
    BENCHMARK_CONFIG,
    DEFAULT_CONFIGS,
    LONG_CONFIGS,
    LONG_REFINEMENT_CONFIGS,
    QUICK_CONFIGS,
    REFINEMENT_CONFIGS,
    TLC_CONFIGS,
    ModelConfig,
)
from model_check.models.weakened_protocols import WEAKENED_PROTOCOLS, WeakenedProtocol
from model_check.proof.lint import lint
from model_check.pve.deviations import DEVIATIONS, ProvedHarmless
from model_check.report.outcome import Check, Verdict


class Level(StrEnum):
    """How much to check; each level includes the one before."""

    QUICK = "quick"
    DEFAULT = "default"
    LONG = "long"


@dataclass(frozen=True)
class TableSource:
    """Loads tables from a file, or hacore's own. Can be pickled, so worker processes load them themselves."""

    path: Path | None = None

    def __call__(self) -> Mapping[str, Table]:
        return load_tables(self.path) if self.path else TABLES


def run_checks(
    level: Level, tables: TableSource, on_progress: Callable[[str], None] = lambda _: None
) -> Generator[Check, None, None]:
    """Run every check of a level, until the generator is closed. ``on_progress`` receives progress messages."""
    loaded = tables()
    configs = {Level.QUICK: QUICK_CONFIGS, Level.DEFAULT: DEFAULT_CONFIGS, Level.LONG: LONG_CONFIGS}[level]
    abort, running = Pipe(duplex=False)
    with abort, ThreadPoolExecutor(1) as executor, running:  # other processes prove, while this one explores
        proof = executor.submit(check_proof, tables if tables.path else None, abort=abort)
        yield lint_tables(loaded)
        explored = list[Check]()
        for check in _explore_configs(configs, loaded, on_progress):
            explored.append(check)
            yield check
        yield check_reachability(configs, explored, loaded)
        yield explore_watchdog_mux(loaded)
        yield explore_second_copy(loaded)
        yield from _run_liveness_checks(level, tables, on_progress)
        on_progress("proving")
        yield proof.result()
    if not tables.path:
        yield explore_pmxcfs()
        yield explore_pmxcfs_processes()
        yield prove_pmxcfs()
    if level is Level.QUICK:
        on_progress(f"TLC enumerates {TLC_CONFIGS[-1].name}")
        yield check_state_count(TLC_CONFIGS[-1], tables)
        return
    if not tables.path:
        for protocol in WEAKENED_PROTOCOLS:
            on_progress(f"must fail: {protocol.name}")
            yield expect_violation(protocol)
        for deviation in DEVIATIONS:
            if level is Level.LONG or not isinstance(deviation, ProvedHarmless):
                on_progress(f"deviation of Proxmox VE HA: {deviation.name}")
                yield check_deviation(deviation.name)
    yield from _run_tlc_checks(level, tables, on_progress)
    if not tables.path:
        yield check_mutants(long=level is Level.LONG, on_progress=on_progress)


def _run_tlc_checks(level: Level, tables: TableSource, on_progress: Callable[[str], None]) -> Iterator[Check]:
    """Run the checks that use TLC, two at a time: each run keeps one processor busy."""
    long = level is Level.LONG
    jobs = [
        partial(check_state_count, config, tables)
        for config in ((*TLC_CONFIGS, BENCHMARK_CONFIG) if long else TLC_CONFIGS)
    ]
    if not tables.path:
        jobs += [
            partial(check_refinement, config, tables)
            for config in (LONG_REFINEMENT_CONFIGS if long else REFINEMENT_CONFIGS)
        ]
        jobs += [partial(check_spec, config) for config in spec_configs(slow=long)]
    with ProcessPoolExecutor(2, mp_context=get_context("spawn")) as pool:
        try:
            for number, result in enumerate([pool.submit(job) for job in jobs]):
                on_progress(f"TLC: {number} of {len(jobs)}")
                yield result.result()
        finally:
            pool.shutdown(cancel_futures=True)


def run_upgrade_checks(
    level: Level, old: TableSource, new: TableSource, on_progress: Callable[[str], None] = lambda _: None
) -> Generator[Check, None, None]:
    """Run the checks of a level on clusters in which some daemons run the old tables and some the new ones."""
    yield compare_tables(old(), new())
    configs = {
        Level.QUICK: rolling_upgrade.QUICK_UPGRADES,
        Level.DEFAULT: rolling_upgrade.DEFAULT_UPGRADES,
        Level.LONG: rolling_upgrade.LONG_UPGRADES,
    }[level]
    yield from _explore_configs(configs, new(), on_progress, old())
    for version, tables in (("old", old()), ("new", new())):
        yield replace(explore_watchdog_mux(tables), name=f"watchdog {version}")
    on_progress("proving")
    yield check_proof(new, lambda _, number: on_progress(f"proving: {number:,} obligations"), old)


def _explore_configs(
    configs: Iterable[ModelConfig],
    tables: Mapping[str, Table],
    on_progress: Callable[[str], None],
    old: Mapping[str, Table] | None = None,
) -> Iterator[Check]:
    for config in configs:
        yield explore_config(
            config,
            tables,
            lambda progress, name=config.name: on_progress(  # type: ignore[misc]
                f"exploring {name}: {progress.states:,} states, {progress.states_per_s:,.0f} per second, "
                f"depth {progress.depth}, {progress.queue:,} queued"
            ),
            old=old,
        )


def _run_liveness_checks(level: Level, tables: TableSource, on_progress: Callable[[str], None]) -> Iterator[Check]:
    for prop in liveness.QUICK_PROPERTIES if level is Level.QUICK else liveness.DEFAULT_PROPERTIES:
        on_progress(f"searching for fair runs without progress: {prop.name}")
        yield check_liveness(prop, tables())
    if level is not Level.QUICK and not tables.path:
        slow = SLOW_MISSING_ASSUMPTIONS if level is Level.LONG else ()
        for missing in (*MISSING_ASSUMPTIONS, *slow):
            on_progress(f"must fail: {missing.name}")
            yield check_assumption_needed(missing)
        yield check_short_watchdog()


def lint_tables(tables: Mapping[str, Table]) -> Check:
    """Check the rows of each state together, with a solver."""
    begin = time.perf_counter()
    findings = lint(tables.values(), declared_names() if tables is TABLES else ())
    return Check(
        group="lint",
        name="tables",
        sentence="No row is shadowed, no state unreachable, no fact redundant.",
        verdict=Verdict.BROKEN if findings else Verdict.PASSED,
        seconds=time.perf_counter() - begin,
        figures={"rows": sum(len(table.rows) for table in tables.values()), "tables": len(tables)},
        problem="\n".join(map(str, findings)),
    )


def compare_tables(old: Mapping[str, Table], new: Mapping[str, Table]) -> Check:
    """List the rows that were added, changed or removed in the new version."""
    begin = time.perf_counter()
    before, after = ({row.id: row for table in tables.values() for row in table.rows} for tables in (old, new))
    return Check(
        group="upgrade",
        name="rows",
        sentence="What differs between the versions: "
        + (", ".join(sorted(row for row in {**before, **after} if before.get(row) != after.get(row))) or "nothing"),
        verdict=Verdict.PASSED,
        seconds=time.perf_counter() - begin,
        figures={
            "new rows": sum(row not in before for row in after),
            "changed rows": sum(row in before and before[row] != after[row] for row in after),
            "removed rows": sum(row not in after for row in before),
        },
    )


def expect_violation(protocol: WeakenedProtocol) -> Check:
    """Explore a weakened protocol, which must break its property. If it does not, the check cannot find such faults."""
    begin = time.perf_counter()
    violation, distinct = find_violation(
        protocol.model(), protocol.script[: protocol.prefix_length], protocol.broken_property
    )
    return Check(
        group="must fail",
        name=protocol.name,
        sentence=protocol.sentence,
        verdict=Verdict.PASSED if violation else Verdict.BROKEN,
        seconds=time.perf_counter() - begin,
        figures={
            "breaks": protocol.broken_property,
            "steps": (len(violation.steps) if violation else 0) + protocol.prefix_length,
            "distinct states": distinct,
        },
        problem="" if violation else f"{protocol.broken_property} should be broken, and is not",
    )
