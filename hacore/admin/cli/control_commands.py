"""The frequent commands for the master: ``move``, ``node drain``, ``cluster pause`` and their opposites.

Most of their time is spent on imports. So they use ``Controller`` instead of ``Cluster``, which
imports the whole API.
"""

from __future__ import annotations

from typing import Literal

import click

from hacore.admin.api.control import Controller, changes_drain
from hacore.admin.api.store_access import read
from hacore.admin.cli.api_calls import Wait, open_cluster, open_connection, report
from hacore.admin.cli.completion import Node, OptionalNode, Service
from hacore.admin.cli.options import DryRun
from hacore.admin.cli.parameters import command, option
from hacore.admin.cli.results import Change

_LEAVE_DATA_HELP = "Move although data on the node's own disks stays behind."


class MoveChange(Change, frozen=True, kw_only=True):
    """The answer of ``hacore move``."""

    node: str


@command
def move(
    sid: Service,
    node: OptionalNode,
    *,
    restart: bool = option("Stop the service and start it on NODE, even if it could move live."),
    cancel: bool = option("Abort a live move, so that the service stays on its node."),
    leave_data: bool = option(_LEAVE_DATA_HELP),
    wait_s: Wait,
    dry_run: DryRun,
) -> None:
    """Move a service to NODE, or else to the best other node, and wait until it runs there.

    \b
    Examples:
      hacore move proc:web
      hacore move proc:web node2
      hacore move libvirt:web node2 --restart
      hacore move libvirt:web --cancel

    A virtual machine moves live. Other services are stopped, and then started on NODE. A stopped service is assigned to
    NODE, and stays stopped. A move leaves no rule behind, and overrides none: if the service prefers another node, the
    command warns of its return.

    Without NODE, hacore chooses by the rules and the load, and prefers a standby that is known to be ready. It chooses
    none that is known not to be.
    """
    if cancel:
        if node or restart or dry_run:
            raise click.UsageError("--cancel excludes NODE, --restart and --dry-run")
        report(open_connection(Controller).cancel_move(sid), wait_s, f"Requested the end of the move of {sid}.")
        return
    cluster = open_connection(Controller)
    if node is None:
        node = cluster.choose_target(sid)
    if dry_run:
        from hacore.admin.cli.plan_commands import report_plan

        expected = open_cluster().plan().move(sid, node, restart=restart, leave_data=leave_data)
        report_plan(expected, is_changed=not expected.refused_commands)
    else:
        moved = cluster.move(sid, node, restart=restart, leave_data=leave_data)
        answer = MoveChange(changed=moved.is_changed, warnings=moved.warnings, node=node)
        report(moved, wait_s, f"Requested the move of {sid} to {node}.", answer=answer)


@command
def drain(node: Node, *, leave_data: bool = option(_LEAVE_DATA_HELP), wait_s: Wait, dry_run: DryRun) -> None:
    """Move all services away from NODE, and wait until it can be updated, rebooted or switched off.

    \b
    Example:
      hacore node drain node2
      apt upgrade && reboot       # on node2
      hacore node resume node2

    NODE stays drained, even after a reboot, until `hacore node resume NODE`.
    """
    if dry_run:
        from hacore.admin.cli.plan_commands import report_plan

        cluster = open_cluster()
        expected = cluster.plan().drain(node, leave_data=leave_data)
        is_changed = changes_drain(read(cluster.store), node, is_drained=True)
        report_plan(expected, is_changed=is_changed and not expected.refused_commands)
    else:
        drained = open_connection(Controller).drain(node, leave_data=leave_data)
        report(drained, wait_s, f"Requested the drain of {node}.")


@command
def resume_node(node: Node, wait_s: Wait) -> None:
    """Return NODE to service; services that were moved away move back.

    \b
    Example:
      hacore node resume node2

    This also cancels a move away from NODE whose stop has failed, even if NODE is not drained. That ends the warning
    move_failed, and allows automatic moves again.
    """
    report(open_connection(Controller).resume_node(node), wait_s, f"Requested the return of {node}.")


@command
def pause(
    *,
    mode: Literal["freeze", "ignore"] = option(
        "freeze: services stay on their nodes. ignore: you may move them by hand.", default="freeze"
    ),
    wait_s: Wait,
) -> None:
    """Release all watchdogs of the cluster, so that work on the network does not reset any node.

    \b
    Example:
      hacore cluster pause && echo "You can work on the network now."

    Running services keep running, but no service is started, stopped, moved or recovered until `hacore cluster resume`.
    Moves and recoveries in progress are completed first. Do not touch the network until this command
    has succeeded.
    """
    report(open_connection(Controller).pause(mode), wait_s, "Requested a pause, which has not begun yet.")


@command
def resume_cluster(wait_s: Wait) -> None:
    """End a pause: all nodes arm their watchdogs again, and services are managed as before.

    \b
    Example:
      hacore cluster resume
    """
    report(open_connection(Controller).resume(), wait_s, "Requested the end of the pause.")
