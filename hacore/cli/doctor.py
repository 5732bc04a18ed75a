"""``hacore doctor``: check whether this machine is ready to be a node."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import asdict

import click

from hacore.api.doctor.findings import Finding
from hacore.cli.options import json_option
from hacore.cli.output import format_columns, print_json

HELP = """Check whether this machine is ready to be a node, and how to fix it if not.

Checks the configuration and its permissions, the store, its encryption and its write latency, etcd's quota and
compaction, the timing, corosync's timeouts, the watchdog, the clock, free disk space, the control groups of services,
the systemd unit, services that would also be started by something else, the fence devices, and whether the other nodes
answer. Nothing is started, stopped or changed, except for a temporary document that measures the store's latency.

Also reports whether the node is reset if it is isolated, and because of which services.

Run this as root on every node, before its first start and after every change.

For a cluster of `hacore local up`, it checks the nodes, the master, the store, its documents and the timing.

\b
Exit codes: 0 no check failed (there may be warnings); 1 at least one failed; 2 usage error.
"""


def print_warnings(findings: Iterable[Finding]) -> None:
    """Print each finding that is a warning or a failure as a warning."""
    for finding in findings:
        if finding.level != "ok":
            click.echo(f"warning: {finding.text}; {finding.fix}", err=True)


@click.command(help=HELP, short_help="Check whether this machine is ready to be a node.")
@json_option
@click.pass_context
def doctor(ctx: click.Context, as_json: bool) -> None:
    from hacore.api.doctor.checks import run_checks

    findings = list(run_checks(ctx.obj))
    if as_json:
        print_json([asdict(finding) for finding in findings])
    else:
        rows = [(finding.level, finding.subject, finding.text) for finding in findings]
        for finding, line in zip(findings, format_columns(rows), strict=True):
            click.echo(line + (f"\n      -> {finding.fix}" if finding.fix else ""))
    ctx.exit(1 if any(finding.level == "fail" for finding in findings) else 0)
