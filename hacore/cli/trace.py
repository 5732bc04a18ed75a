"""``hacore trace``: check recorded traces against the protocol."""

from __future__ import annotations

from dataclasses import asdict, dataclass
from pathlib import Path
from typing import TYPE_CHECKING

import click

from hacore.cli.output import print_json
from hacore.cli.sim_faults import EXIT_UNSAFE

if TYPE_CHECKING:
    from hacore.trace.check.refinement import SpecTrace
    from hacore.trace.check.runner import Report


@click.group(short_help="Verify recorded traces against the protocol.")
def trace() -> None:
    """Check the traces of real or simulated daemons (docs/tracing.md)."""


CHECK_HELP = """Check the traces in FILES, which may be directories, as one run of one cluster.

Each recorded row must follow the tables: it exists, begins in the daemon's current state, is the first whose guard
holds for the recorded facts, and is followed by its effect and no other. Then each daemon is replayed: given the
recorded answers, it must make the same requests. Finally, the traces of all nodes are merged by the store's revisions,
and the safety properties are checked.

With --tla, TLC also checks for each service that the trace is a behaviour of spec/HACluster.tla.

\b
Examples:
  hacore trace check hacore-cluster                      a local cluster, also while it runs
  hacore sim run failover.json --trace t && hacore trace check t
  hacore trace check alpha/lrm.jsonl beta/lrm.jsonl      two daemons only

\b
Exit codes: 0 no problems; 12 a line does not follow the tables, or a safety property is violated; 2 there are no
  traces, or they cannot be read; 3 TLC could not be run.
"""


@trace.command(help=CHECK_HELP, short_help="Check traces against the tables and the safety properties.")
@click.argument("files", nargs=-1, required=True, type=click.Path(exists=True, path_type=Path))
@click.option("--tla", is_flag=True, help="Also check the traces against the specification with TLC.")
@click.option("--json", "as_json", is_flag=True, help="Answer in JSON.")
@click.pass_context
def check(ctx: click.Context, /, files: tuple[Path, ...], *, tla: bool, as_json: bool) -> None:
    from hacore.trace.check.runner import check as check_traces
    from hacore.trace.reader import TraceError

    try:
        report = check_traces(files)
    except TraceError as problem:
        click.echo(f"hacore: {problem}", err=True)
        ctx.exit(2)
    spec_results = _check_spec(ctx, files) if tla and not report.problems else []
    ok = not report.problems and all(one.ok for one in spec_results)
    if as_json:
        print_json({**asdict(report), "tla": [asdict(one) for one in spec_results], "ok": ok})
    else:
        for violation in report.problems:
            click.echo(str(violation))
        for one in spec_results:
            click.echo(one.summary())
        refused = sum(not one.ok for one in spec_results)
        click.echo(summary(report) + (f"; {refused} of {len(spec_results)} services refused by TLC" if refused else ""))
    ctx.exit(0 if ok else EXIT_UNSAFE)


@dataclass(frozen=True)
class SpecResult:
    """How many steps of a service's trace TLC could follow."""

    sid: str
    steps: int
    of: int
    until: str
    """What comes next and is not covered by the specification; "" at the end of the trace."""
    refused: str
    """The first line that TLC could not follow; "" if there is none."""

    @property
    def ok(self) -> bool:
        return self.steps == self.of

    def summary(self) -> str:
        if self.ok:
            until = f"something that it does not cover: {self.until}" if self.until else "the end of the trace"
            return f"TLC: {self.sid}: all {self.of} steps follow the specification, until {until}"
        return f"TLC: {self.sid}: step {self.steps + 1} of {self.of} violates the specification ({self.refused})"


def _check_spec(ctx: click.Context, files: tuple[Path, ...]) -> list[SpecResult]:
    try:
        from model_check.tla.tlc import TlcError
        from model_check.tla.trace_validation import count_matched_events
    except ModuleNotFoundError as missing:
        raise click.ClickException(f"{missing.name} is not installed: pip install hacore[check]") from None
    from hacore.trace.check.refinement import find_services, to_spec_trace
    from hacore.trace.merge import merge_traces
    from hacore.trace.reader import read_traces

    traces = read_traces(files)
    order = merge_traces(traces)
    spec_traces = [to_spec_trace(traces, order, sid) for sid in find_services(order)]
    try:
        events = [(it.home, [step.fields() for step in it.steps]) for it in spec_traces]
        steps = count_matched_events(traces.nodes, events)
    except TlcError as problem:
        click.echo(f"hacore: {problem}", err=True)
        ctx.exit(3)
    return [_spec_result(it, steps) for it, steps in zip(spec_traces, steps, strict=True)]


def _spec_result(spec_trace: SpecTrace, steps: int) -> SpecResult:
    refused = spec_trace.steps[steps].line.place if steps < len(spec_trace.steps) else ""
    return SpecResult(spec_trace.sid, steps, len(spec_trace.steps), spec_trace.end, refused)


def summary(report: Report) -> str:
    """Summarize a check in one line."""
    size = f"{report.nodes} nodes, {report.process_runs} processes, {report.lines} lines, {report.rows} rows"
    partial = f"; {report.partial} without their start" if report.partial else ""
    return f"{len(report.problems) or 'no'} problem{'s' * (len(report.problems) != 1)}: {size}{partial}"
