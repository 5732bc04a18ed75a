"""``hacore create``: create a cluster of several machines."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click

from hacore.api.members import create_cluster
from hacore.cli.member import print_membership
from hacore.cli.options import preset_option, timing_option

HELP = """Create a cluster: write its nodes and its timing to the store that is configured in DIR/hacore.toml.

Run this once, on one machine. Then start `hacore node` on each machine; its own DIR/hacore.toml must name the same
store. An existing cluster in the store is not changed. The command refuses an etcd without TLS or users, unless
hacore.toml accepts that risk. On pmxcfs, it derives election_s from corosync's timeouts, and refuses a timing that is
too short for them.

On etcd, services survive a network outage of 8 s by default, and a failover takes about 17 s. The presets are made for
etcd; once hacore.toml names it, compare them with `hacore timing --preset NAME`.

\b
Examples:
  hacore -C /etc/hacore create --node alpha --node beta --node gamma
  hacore -C /etc/hacore create --node alpha --node beta --node gamma --preset fast
  hacore -C /etc/hacore timing            how long a failover takes
"""


@click.command(help=HELP, short_help="Create a cluster in the configured store.")
@click.option("--node", "nodes", multiple=True, required=True, metavar="NAME", help="A node; repeat for each one.")
@preset_option
@timing_option
@click.pass_obj
def create(directory: Path, nodes: tuple[str, ...], timing: dict[str, Any]) -> None:
    print_membership(create_cluster(directory, nodes, timing))
