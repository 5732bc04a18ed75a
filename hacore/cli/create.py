"""``hacore create``: create a cluster of several machines."""

from __future__ import annotations

from collections.abc import Sequence
from ipaddress import ip_address
from pathlib import Path
from typing import Any

import click

from hacore.api.members import create_cluster
from hacore.cli.extras import needs_extra
from hacore.cli.join import print_setup, print_step
from hacore.cli.member import print_membership
from hacore.cli.options import json_option, preset_option, timing_option

HELP = """Create a cluster, with this machine as its first node. Run `hacore join` on the other machines afterwards.

With addresses, this sets up everything: certificates, etcd and its users, DIR/hacore.toml, and the watchdog's kernel
module. Then it runs the doctor, and starts hacore. Each node with an address runs a member of etcd, so give addresses
to three or five nodes, or to two that a witness will join. The command can be repeated after an interruption. It
refuses a machine whose etcd is in use.

Without addresses, it only writes the nodes and the timing to the existing store that DIR/hacore.toml names: see
`hacore init --help`. It refuses an etcd without TLS or users, unless hacore.toml accepts that risk. On pmxcfs, it
derives election_s from corosync's timeouts, and refuses a timing that is too short for them.

On etcd, services survive a network outage of 8 s by default, and a failover takes about 17 s. The presets are made for
etcd; `hacore timing --preset NAME` compares them, and the timing can be changed later.

\b
Examples:
  hacore create --node alpha=10.0.0.1 --node beta=10.0.0.2 --node gamma=10.0.0.3
  hacore create --node alpha=10.0.0.1 --node beta=10.0.0.2 --preset fast
  hacore create --node pve1 --node pve2 --node pve3           in an existing store
"""


def _parse_nodes(_: click.Context, __: click.Parameter, values: Sequence[str]) -> list[tuple[str, str]]:
    nodes = []
    for name, equals, address in (text.partition("=") for text in values):
        try:
            nodes.append((name, equals and str(ip_address(address))))
        except ValueError:
            raise click.BadParameter(f"'{address}' is not an IP address; write {name}=10.0.0.1") from None
    return nodes


@click.command(help=HELP, short_help="Create a cluster, with this machine as its first node.")
@click.option(
    "--node",
    "nodes",
    multiple=True,
    required=True,
    callback=_parse_nodes,
    metavar="NAME[=ADDRESS]",
    help="A node, with the IP address of its etcd member; repeat for each one.",
)
@preset_option
@timing_option
@json_option
@click.pass_obj
def create(directory: Path, nodes: list[tuple[str, str]], timing: dict[str, Any], as_json: bool) -> None:
    if any(address for _, address in nodes):
        with needs_extra("tls"):
            from hacore.api.setup.create import create_first_node
        print_setup(create_first_node(directory, nodes, timing, print_step), as_json)
    else:
        print_membership(create_cluster(directory, [name for name, _ in nodes], timing), as_json)
