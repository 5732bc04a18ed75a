"""``hacore member``: add and remove nodes of a cluster."""

from __future__ import annotations

from pathlib import Path

import click

from hacore.cli.documents import connect_store, update
from hacore.manager.change_rules import check_node_can_leave
from hacore.manager.documents import MEMBERS, RESOURCES, STATUS, members_of
from hacore.protocol.locks import agent_lock_key
from hacore.protocol.names import check_node
from hacore.protocol.requests import Snapshot

HELP = """Add nodes to the running cluster, or remove them.

\b
Examples:
  hacore member add delta        then start hacore on delta
  hacore member remove gamma     first move its services away and stop hacore on gamma
"""


@click.group(help=HELP, short_help="Add nodes to the cluster, or remove them.")
def member() -> None:
    pass


@member.command()
@click.argument("node")
@click.pass_obj
def add(directory: Path, node: str) -> None:
    """Add NODE to the cluster. Start hacore on it afterwards.

    On pmxcfs, join the Proxmox VE cluster first. corosync's timeouts grow with each node, and this command refuses a
    timing that has become too short for them.
    """
    from hacore.cli.doctor import check_corosync, enforce

    check_node(node)
    enforce(check_corosync(directory))

    def change(snapshot: Snapshot) -> list[str]:
        members = members_of(snapshot)
        if node in members:
            raise click.ClickException(f"{node} is already a node of this cluster")
        return [*members, node]

    with connect_store(directory) as store:
        click.echo(f"cluster nodes: {', '.join(update(store, MEMBERS, change))}")


@member.command()
@click.argument("node")
@click.pass_obj
def remove(directory: Path, node: str) -> None:
    """Remove NODE from the cluster. This is refused while services may run on it."""
    from hacore.cli.services import require_member

    def change(snapshot: Snapshot) -> list[str]:
        require_member(snapshot, node)
        check_node_can_leave(snapshot, node)
        return [it for it in members_of(snapshot) if it != node]

    with connect_store(directory) as store:
        left = update(store, MEMBERS, change, depends_on=(RESOURCES, STATUS, agent_lock_key(node)))
        click.echo(f"cluster nodes: {', '.join(left)}")
