"""``hacore create``: create a cluster of several machines."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Any

import click

from hacore.cli.options import timing_option

HELP = """Create a cluster: write its nodes and its timing to the store that is configured in DIR/hacore.toml.

Run this once, on one machine. Then start `hacore node` on each machine; its own DIR/hacore.toml must name the same
store. An existing cluster in the store is not changed. The command refuses an etcd without TLS or users, unless
hacore.toml accepts that risk. On pmxcfs, it derives election_s from corosync's timeouts, and refuses a timing that is
too short for them.

\b
Examples:
  hacore -C /etc/hacore create --node alpha --node beta --node gamma
  hacore -C /etc/hacore timing            how long a failover takes
"""


@click.command(help=HELP, short_help="Create a cluster in the configured store.")
@click.option("--node", "nodes", multiple=True, required=True, metavar="NAME", help="A node; repeat for each one.")
@timing_option
@click.pass_obj
def create(directory: Path, nodes: tuple[str, ...], timing: dict[str, Any]) -> None:
    from hacore.api.doctor.stores import check_encryption
    from hacore.cli.doctor import enforce
    from hacore.config.directory import create, read_members

    if repeated := sorted({node for node in nodes if nodes.count(node) > 1}):
        raise click.ClickException(f"nodes given twice: {', '.join(repeated)}")
    enforce(check_encryption(directory))
    if not create(directory, nodes, _fit_to_corosync(directory, timing)):
        raise click.ClickException(
            f"the store already has a cluster, with the nodes {', '.join(read_members(directory))}"
        )
    click.echo(f"cluster nodes: {', '.join(nodes)}")


def _fit_to_corosync(directory: Path, timing: dict[str, Any]) -> dict[str, Any]:
    """Return the timing, on pmxcfs with the election_s that corosync needs. Raises ClickException or TimingError."""
    from hacore.api.doctor.stores import check_corosync
    from hacore.cli.doctor import enforce
    from hacore.config.corosync import CorosyncError, read_timeouts
    from hacore.config.directory import timing_of
    from hacore.config.machine import load_config
    from hacore.config.store_backends import PmxcfsBackend
    from hacore.documents.schema import Settings

    backend = load_config(directory).store
    if isinstance(backend, PmxcfsBackend):
        round_s = timing_of(Settings(timing={**backend.timing, **timing})).round_s
        with suppress(CorosyncError):  # the check reports it
            timing = {"election_s": read_timeouts().election_s(round_s), **timing}
        enforce(check_corosync(directory, Settings(timing={**backend.timing, **timing}), is_new=True))
    return timing
