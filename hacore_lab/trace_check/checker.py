"""Check traces: against the tables, by replaying the daemons, and for the safety properties."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import chain
from pathlib import Path

from msgspec import Struct

from hacore.node.trace.format import WATCHDOG_DIGEST
from hacore.node.trace.tables_digest import TABLES_DIGEST
from hacore_lab.trace_check.conformance import check_steps
from hacore_lab.trace_check.needless_resets import find_needless_resets
from hacore_lab.trace_check.permit_check import check_permits
from hacore_lab.trace_check.reader import TraceError, TraceProblem, Traces, merge_traces, read_traces
from hacore_lab.trace_check.replay import replay
from hacore_lab.trace_check.trace_safety import check_leases, check_safety


class TraceCheckResult(Struct, frozen=True):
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
    runs = traces.process_runs
    for run in runs:
        if run.tables not in {"", TABLES_DIGEST, WATCHDOG_DIGEST}:
            raise TraceError(
                f"{run.lines[0].place} was written with other tables ({run.tables}) than those of this hacore "
                f"({TABLES_DIGEST}): check it with the hacore that wrote it"
            )
    lines = [line for run in runs for line in run.lines]
    return TraceCheckResult(
        problems=tuple(find_problems(traces)),
        nodes=len(traces.nodes),
        process_runs=len(runs),
        lines=len(lines),
        rows=sum(1 + len(line.fields.get("decided", ())) for line in lines if line.row),
        partial=sum(not run.has_start for run in runs),
    )


def find_problems(traces: Traces) -> Iterator[TraceProblem]:
    """Yield all problems of traces that are already read."""
    yield from traces.malformed
    for run in traces.process_runs:
        yield from chain(check_steps(run), replay(run), check_leases(run), check_permits(run))
    order = merge_traces(traces)
    yield from order.problems
    if not order.problems:  # otherwise the order of the lines is not known
        yield from check_safety(traces, order)
        if traces.hardware:  # only that log shows resets
            yield from find_needless_resets(traces, order)
