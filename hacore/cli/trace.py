"""``hacore trace``: check recorded traces against the protocol."""

from __future__ import annotations

from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING

import click

from hacore.cli.options import json_option
from hacore.cli.output import print_json
from hacore.cli.sim_faults import EXIT_UNSAFE

if TYPE_CHECKING:
    from hacore.lab.trace_check.runner import Report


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
  traces, or they cannot be read; 3 Java or TLC is not installed; 4 TLC failed.
"""


@trace.command(help=CHECK_HELP, short_help="Check traces against the tables and the safety properties.")
@click.argument("files", nargs=-1, required=True, type=click.Path(exists=True, path_type=Path))
@click.option("--tla", is_flag=True, help="Also check the traces against the specification with TLC.")
@json_option
@click.pass_context
def check(ctx: click.Context, /, files: tuple[Path, ...], *, tla: bool, as_json: bool) -> None:
    from hacore.lab.trace_check.runner import check as check_traces
    from hacore.trace.reader import TraceError
    from model_check.tla.tlc import TlcError, TlcMissingError
    from model_check.tla.trace_validation import validate_traces

    try:
        report = check_traces(files)
        spec_results = validate_traces(files) if tla and not report.problems else []
    except (TraceError, TlcError) as problem:
        click.echo(f"hacore: {problem}", err=True)
        ctx.exit(2 if isinstance(problem, TraceError) else 3 if isinstance(problem, TlcMissingError) else 4)
    ok = not report.problems and all(result.ok for result in spec_results)
    if as_json:
        print_json({**asdict(report), "tla": [asdict(result) for result in spec_results], "ok": ok})
    else:
        for violation in report.problems:
            click.echo(str(violation))
        for result in spec_results:
            click.echo(result.summary())
        refused = sum(not result.ok for result in spec_results)
        click.echo(summary(report) + (f"; {refused} of {len(spec_results)} services refused by TLC" if refused else ""))
    ctx.exit(0 if ok else EXIT_UNSAFE)


def summary(report: Report) -> str:
    """Summarize a check in one line."""
    size = f"{report.nodes} nodes, {report.process_runs} processes, {report.lines} lines, {report.rows} rows"
    partial = f"; {report.partial} without their start" if report.partial else ""
    return f"{len(report.problems) or 'no'} problem{'s' * (len(report.problems) != 1)}: {size}{partial}"
