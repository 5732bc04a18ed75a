"""``hacore member``: add and remove nodes of a cluster."""

from __future__ import annotations

import sys
from dataclasses import asdict
from ipaddress import IPv4Address, IPv6Address, ip_address
from pathlib import Path

import click

from hacore.api.members import Membership
from hacore.cli.doctor import print_warnings
from hacore.cli.extras import needs_extra
from hacore.cli.operations import open_cluster
from hacore.cli.options import yes_option
from hacore.cli.output import print_answer

HELP = """Add nodes to the running cluster, remove them, or replace their machines.

`hacore join` adds or replaces a node by itself, and also sets up its machine.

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
def add(node: str) -> None:
    """Add NODE to the cluster. Start hacore on it afterwards.

    On pmxcfs, join the Proxmox VE cluster first. corosync's timeouts grow with each node, and this command refuses a
    timing that has become too short for them.
    """
    print_membership(open_cluster().add_member(node))


@member.command()
@click.argument("node")
def remove(node: str) -> None:
    """Remove NODE from the cluster. This is refused while services may run on it."""
    print_membership(open_cluster().remove_member(node))


@member.command(short_help="Make this machine NODE, in place of one that is off.")
@click.argument("node")
@yes_option
def replace(node: str, yes: bool) -> None:
    """Make this machine NODE, and confirm that the machine that was NODE is powered off.

    A node belongs to one machine, so that a clone cannot run its services a second time. Run this as root on a new
    machine, or after replacing a mainboard or a network card. A reboot needs no confirmation.

    This is refused while the old machine writes heartbeats. If that machine is running but cut off, its services will
    run twice and may corrupt data.
    """
    cluster = open_cluster()
    cluster.check_member(node)
    if not yes:
        click.confirm(f"If the old {node} is still running, its services will run twice. Is it off?", abort=True)
    click.echo(f"{node} belongs to this machine: {cluster.replace_member(node)}")


@member.command(short_help="Print what a machine needs to join, without ssh.")
@click.argument("name")
@click.argument("addresses", metavar="ADDRESS...", nargs=-1, required=True, type=ip_address)
@click.pass_obj
def invite(directory: Path, name: str, addresses: tuple[IPv4Address | IPv6Address, ...]) -> None:
    """Print the certificates and passwords with which the machine NAME can join. List all its IP addresses.

    Run this on the machine that has created the cluster. `hacore join LOGIN` does so over ssh. The output gives root on
    all nodes, so keep it secret, and delete it after use.

    \b
    Examples:
      hacore member invite beta 10.0.0.2 | ssh root@beta hacore join --invitation -
      (umask 077; hacore member invite beta 10.0.0.2 > beta.json)
    """
    with needs_extra("tls"):
        from hacore.api.setup.invitation import invite
    if sys.stdout.isatty():
        raise click.UsageError("an invitation is secret; redirect it to a file, or pipe it to `hacore join`")
    click.echo(invite(directory, name, [*map(str, addresses)]).to_json())


def print_membership(membership: Membership, as_json: bool = False) -> None:
    print_warnings(() if as_json else membership.warnings)
    answer = {"nodes": membership.nodes, "warnings": [asdict(warning) for warning in membership.warnings]}
    print_answer(answer, [f"cluster nodes: {', '.join(membership.nodes)}"], as_json)
