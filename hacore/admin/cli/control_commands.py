"""The frequent commands for the master: moves, maintenance, ``disarm`` and ``arm``.

Most of their time is spent on imports. So they use ``Controller`` instead of ``Cluster``, which
imports the whole API.
"""

from __future__ import annotations

from typing import Literal

import click

from hacore.admin.api.control import Controller
from hacore.admin.cli.api_calls import open_connection, report, wait_option
from hacore.admin.cli.completion import complete_node, node_argument, service_argument


@click.command(short_help="Move a service to another node, live if possible.")
@service_argument
@click.argument("node", required=False, shell_complete=complete_node)
@click.option("--cancel", is_flag=True, help="Abort the service's live move, so that it stays on its node.")
@wait_option
def migrate(sid: str, node: str | None, cancel: bool, wait_s: float | None) -> None:
    """Move a service to NODE without stopping it, if its type supports live migration.

    Services of other types (such as proc) are stopped and then started on NODE, as with `hacore relocate`. If the move
    fails, the service stays on its node. The command is queued; the master refuses it if NODE is not online.

    \b
    Examples:
      hacore migrate proc:web node2 --wait 30
      hacore migrate libvirt:web --cancel
    """
    if cancel == (node is not None):
        raise click.UsageError("give either NODE or --cancel")
    cluster = open_connection(Controller)
    report(cluster.cancel_migration(sid) if node is None else cluster.migrate(sid, node), wait_s)


@click.command(short_help="Stop a service and start it on another node.")
@service_argument
@node_argument
@wait_option
def relocate(sid: str, node: str, wait_s: float | None) -> None:
    """Stop a service and start it on NODE.

    A stopped service is assigned to NODE and stays stopped. The command is queued; the master refuses it if NODE is not
    online.

    \b
    Example:
      hacore relocate proc:web node2
    """
    report(open_connection(Controller).relocate(sid, node), wait_s)


@click.command()
@node_argument
@wait_option
def drain(node: str, wait_s: float | None) -> None:
    """Move all services away from NODE and place none on it.

    With --wait, the command returns when no service is active on NODE, which can then be powered off. NODE stays in
    maintenance across restarts until you disable it. Only an online node can enter maintenance.

    NODE may remain the master. That is harmless: when it shuts down, another node takes over, and services keep
    running.

    \b
    Example:
      hacore node drain node2 --wait 120
    """
    report(open_connection(Controller).enable_maintenance(node), wait_s)


@click.command()
@node_argument
@wait_option
def resume_node(node: str, wait_s: float | None) -> None:
    """Return NODE to service; services that were moved away move back.

    \b
    Example:
      hacore node resume node2
    """
    report(open_connection(Controller).disable_maintenance(node), wait_s)


@click.command()
@click.option(
    "--mode",
    type=click.Choice(["freeze", "ignore"]),
    default="freeze",
    show_default=True,
    help="freeze: services stay on their nodes. ignore: you may move them by hand.",
)
@wait_option
def pause(mode: Literal["freeze", "ignore"], wait_s: float | None) -> None:
    """Release all watchdogs of the cluster, so that work on the network does not reset any node.

    Running services keep running, but no service is started, stopped, moved or recovered until `hacore cluster resume`.
    Moves and recoveries in progress are completed first. Do not touch the network until the status is `disarmed`;
    --wait waits for that.

    \b
    Example:
      hacore cluster pause --wait 60 && echo "You can work on the network now."
    """
    report(open_connection(Controller).disarm(mode), wait_s)


@click.command()
@wait_option
def resume_cluster(wait_s: float | None) -> None:
    """Arm the cluster again: all nodes take their locks and watchdogs, and services are managed as before.

    \b
    Example:
      hacore cluster resume --wait 30
    """
    report(open_connection(Controller).arm(), wait_s)
