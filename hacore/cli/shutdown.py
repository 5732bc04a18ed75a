"""``hacore shutdown``: stop all services of the cluster, as for a UPS."""

from __future__ import annotations

import click

from hacore.cli.operations import open_cluster
from hacore.cli.options import json_option
from hacore.cli.output import print_json
from hacore.errors import OperationFailedError, WaitTimeoutError

EXIT_INCOMPLETE = 3


@click.command(short_help="Stop all services until the next boot, as for a UPS.")
@click.option(
    "--timeout",
    "timeout_s",
    type=click.FloatRange(0),
    default=600,
    show_default=True,
    metavar="SECONDS",
    help="Wait up to SECONDS. The stops continue afterwards.",
)
@click.option("--cancel", is_flag=True, help="End the shutdown, so that the services start again.")
@json_option
@click.pass_context
def shutdown(ctx: click.Context, timeout_s: float, cancel: bool, as_json: bool) -> None:
    """Stop all services of the cluster in the reverse of their start order, and wait for that.

    No machine is switched off. A disarmed cluster is armed first. The shutdown ends when hacore starts on any node, as
    after a boot, or with --cancel. Then the services start again on their nodes, unless they were stopped before.

    \b
    Examples:
      hacore shutdown --timeout 240; systemctl poweroff
      hacore shutdown --cancel

    Exit codes: 0 done; 1 nothing was requested, for the reason printed; 2 usage error; 3 requested, but not done: a
    service may still run.
    """
    cluster, problem = open_cluster(), None
    try:
        (cluster.cancel_shutdown() if cancel else cluster.shutdown()).wait(timeout_s)
    except (OperationFailedError, WaitTimeoutError) as error:
        problem = str(error)
        click.echo(f"hacore: {problem}", err=True)
    if as_json:
        print_json({"done": problem is None, "problem": problem})
    ctx.exit(EXIT_INCOMPLETE if problem else 0)
