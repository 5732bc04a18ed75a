"""Check traces: against the tables, by replaying the daemons, and for the safety properties."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import chain
from pathlib import Path

from hacore.core.protocol.properties import WELL_FORMED
from hacore.node.trace.format import WATCHDOG_DIGEST
from hacore.node.trace.tables_digest import TABLES_DIGEST
from hacore_lab.trace_check.conformance import check_steps, check_watchdog_mux
from hacore_lab.trace_check.needless_resets import find_needless_resets
from hacore_lab.trace_check.reader import MergedTrace, TraceError, TraceProblem, Traces, merge_traces, read_traces
from hacore_lab.trace_check.replay import replay
from hacore_lab.trace_check.trace_safety import TraceSafetyChecker, check_leases


@dataclass(frozen=True, slots=True)
class TraceCheckResult:
    """The result of a check."""

    problems: tuple[TraceProblem, ...]
    nodes: int
    process_runs: int
    lines: int
    rows: int
    """Rows that fired, including those of a master's decisions."""
    partial: int
    """Process runs whose beginning was deleted by rotation. They are checked from their second row on."""


def check(paths: Iterable[Path]) -> TraceCheckResult:
    """Read, merge and check traces. Raises TraceError if there are none, or if they were written with other tables."""
    traces = read_traces(paths)
    require_same_tables(traces)
    return check_merged(traces, merge_traces(traces))


def check_merged(traces: Traces, order: MergedTrace) -> TraceCheckResult:
    """Check traces that are already read and merged."""
    lines = [line for run in traces.process_runs for line in run.lines]
    return TraceCheckResult(
        problems=tuple(_find_problems(traces, order)),
        nodes=len(traces.nodes),
        process_runs=sum(1 for _ in traces.process_runs),
        lines=len(lines),
        rows=sum(1 + len(line.fields.get("decided", ())) for line in lines if line.row),
        partial=sum(not run.has_start for run in traces.process_runs),
    )


def require_same_tables(traces: Traces) -> None:
    """Raise TraceError if a process ran with other tables: it can be checked only with its own."""
    for run in traces.process_runs:
        if run.tables not in {"", TABLES_DIGEST, WATCHDOG_DIGEST}:
            raise TraceError(
                f"{run.lines[0].place} was written with other tables ({run.tables}) than those of this hacore "
                f"({TABLES_DIGEST}): check it with the hacore that wrote it"
            )


def _find_problems(traces: Traces, order: MergedTrace) -> Iterator[TraceProblem]:
    for place, why in traces.malformed:
        yield TraceProblem(WELL_FORMED.name, "", 0.0, why, (place,))
    yield from chain.from_iterable(
        chain(check_steps(run), replay(run), check_watchdog_mux(run), check_leases(run)) for run in traces.process_runs
    )
    yield from order.problems
    if not order.problems:  # otherwise the order of the lines is not known
        yield from TraceSafetyChecker(traces, order).find_violations()
        if traces.hardware:  # only that log shows resets
            yield from find_needless_resets(traces, order)
