"""``hacore replica``: the record of which nodes have a current replica of replicated data."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import click

from hacore.cli.options import yes_option

HELP = """Change the record of which nodes have a current replica of replicated data, such as drbd:r0.

A replica that may have missed a confirmed write is outdated, and its node does not start the service. The replica
becomes current again by itself, once it is resynchronised. `hacore status` shows all replicas.
"""

ACCEPT_HELP = """Make the outdated replica of NAME on NODE the only current one. The writes it has missed are lost.

Use this only if the current replica is lost for good, or the record is damaged. The service then starts on NODE, unless
the device refuses its disk: see docs/howto/postgresql-drbd.md. If the other node returns after all, its replica stays
outdated until you discard its data, and it is resynchronised.

\b
Example:
  hacore replica accept-loss drbd:r0 node2
"""

CLAIM_HELP = """Record this node's replica of NAME as the only current one. The device runs this when it loses its peer.

While the store does not answer, or the record is damaged, this command waits. It needs no running daemons.

\b
Example:
  hacore replica claim drbd:r0

\b
Exit codes: 0 this node may write alone; 1 its replica is outdated, or another node needs the data; 2 usage error.
"""


@click.group(help=HELP, short_help="Change the record of current replicas.")
def replica() -> None:
    pass


@replica.command("accept-loss", help=ACCEPT_HELP, short_help="Continue with an outdated replica, and lose data.")
@click.argument("name")
@click.argument("node")
@yes_option
def accept_loss(name: str, node: str, yes: bool) -> None:
    from hacore.cli.operations import open_cluster  # a claim must start quickly

    cluster = open_cluster()
    if not yes:
        click.confirm(f"All writes to {name} that {node} has missed will be lost. Continue?", abort=True)
    cluster.accept_loss(name, node)
    click.echo(f"{node} has the only current replica of {name}")


@replica.command(help=CLAIM_HELP, short_help="Record this node's replica as the only current one.")
@click.argument("name")
@click.option("--node", default="", metavar="NODE", help="This node, if hacore.toml does not name it.")
@click.pass_obj
def claim(directory: Path, name: str, node: str) -> None:
    from hacore.config.directory import OPERATOR_TIMEOUT_S
    from hacore.config.machine import load_config
    from hacore.runtime import replicas

    config = load_config(directory)
    if not (node := config.node or node):
        raise click.UsageError(f"no node name in {directory}/hacore.toml; add --node NODE")
    with closing(config.store.open(directory, OPERATOR_TIMEOUT_S)) as store:
        replicas.claim(store, node, name, lambda reason: click.echo(f"waiting: {reason}", err=True))
