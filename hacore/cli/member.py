"""``hacore member``: add and remove nodes of a cluster."""

from __future__ import annotations

import time
from pathlib import Path

import click

from hacore.api.lookup import require_member
from hacore.api.store_access import connect_store, read, update
from hacore.documents.schema import MEMBERS, RESOURCES, STATUS, members_of
from hacore.manager.change_rules import check_node_can_leave
from hacore.manager.registration import Registration
from hacore.protocol.locks import agent_lock_key
from hacore.protocol.names import check_node
from hacore.protocol.requests import Snapshot

HELP = """Add nodes to the running cluster, remove them, or replace their machines.

\b
Examples:
  hacore member add delta        then start hacore on delta
  hacore member remove gamma     first move its services away and stop hacore on gamma
  hacore member replace beta     on the new machine, when the old one is off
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
    from hacore.api.doctor.stores import check_corosync
    from hacore.cli.doctor import enforce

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

    def change(snapshot: Snapshot) -> list[str]:
        require_member(snapshot, node)
        check_node_can_leave(snapshot, node)
        return [it for it in members_of(snapshot) if it != node]

    with connect_store(directory) as store:
        left = update(store, MEMBERS, change, depends_on=(RESOURCES, STATUS, agent_lock_key(node)))
        click.echo(f"cluster nodes: {', '.join(left)}")


@member.command(short_help="Make this machine NODE, in place of one that is off.")
@click.argument("node")
@click.option("--yes", is_flag=True, help="Skip the confirmation prompt.")
@click.pass_obj
def replace(directory: Path, node: str, yes: bool) -> None:
    """Make this machine NODE, and confirm that the machine that was NODE is powered off.

    A node belongs to one machine, so that a clone cannot run its services a second time. Run this as root on a new
    machine, or after replacing a mainboard or a network card. A reboot needs no confirmation.

    This is refused while the old machine writes heartbeats. If that machine is running but cut off, its services will
    run twice and may corrupt data.
    """
    from hacore.config.directory import POLL_INTERVAL_S
    from hacore.runtime.registration import identify_machine, try_to_register

    with connect_store(directory) as store:
        require_member(read(store), node)
    if not yes:
        click.confirm(f"If the old {node} is still running, its services will run twice. Is it off?", abort=True)
    registration = Registration(node, identify_machine(directory, node), is_confirmed=True)
    while not try_to_register(directory, registration):
        time.sleep(POLL_INTERVAL_S)
    click.echo(f"{node} belongs to this machine: {registration.machine}")
