"""``hacore init``: write an initial, commented ``hacore.toml`` for a machine."""

from __future__ import annotations

import re
from ipaddress import ip_address
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from hacore.cli.extras import needs_extra
from hacore.cli.output import format_columns
from hacore.protocol.names import check_node

if TYPE_CHECKING:
    from hacore.config.credentials import Rotation

HELP = """Write DIR/hacore.toml, the configuration of this machine: its node name, store and watchdog.

`hacore create` and `hacore join` do this by themselves, unless you use an existing etcd or pmxcfs.

An existing file is not overwritten. Review the new file, then run `hacore doctor`. NAME defaults to the host name. This
machine's own etcd member is written first, so you can run the same command on all machines.

With --tls, make certificates and passwords for etcd and hacore instead, on one machine for all nodes. The result is one
archive per node in DIR/authority, and the commands that install them are printed. Certificates are valid for two years;
`hacore doctor` warns 60 days before they expire. To renew them, use --rotate. Nothing has to be stopped:

\b
  --rotate certificates        new certificates of the same authority. etcd and hacore use them
                               as soon as they are installed.
  --rotate new-authority       the same from a new authority. The old one remains valid.
  --rotate drop-old-authority  the old authority is no longer trusted. Run this after the new
                               certificates are installed and etcd has been restarted on all nodes.

\b
Examples:
  hacore -C /etc/hacore init --tls --node alpha=10.0.0.1 --node beta=10.0.0.2 --node gamma=10.0.0.3
  hacore -C /etc/hacore init --endpoint https://10.0.0.1:2379 --endpoint https://10.0.0.2:2379 \\
         --endpoint https://10.0.0.3:2379
  hacore -C /etc/hacore init --engine pmxcfs
  hacore init --print
"""

HOST_NAME = re.compile(r"[A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?")
ENGINES = ("etcd", "pmxcfs", "sqlite")
ROTATIONS = ("certificates", "new-authority", "drop-old-authority")


def _parse_nodes(_: click.Context, __: click.Parameter, values: tuple[str, ...]) -> dict[str, list[str]]:
    """Return the addresses of each node."""
    nodes = {}
    for text in values:
        name, _equals, addresses = text.partition("=")
        check_node(name)
        nodes[name] = addresses.split(",")
        if wrong := [address for address in nodes[name] if not _is_host(address)]:
            raise click.BadParameter(f"'{wrong[0]}' is not an IP address or DNS name; write {name}=10.0.0.1")
    return nodes


def _is_host(text: str) -> bool:
    try:
        ip_address(text)
    except ValueError:
        return HOST_NAME.fullmatch(text) is not None
    return True


@click.command(help=HELP, short_help="Write an initial DIR/hacore.toml for this machine.")
@click.argument("node", metavar="[NAME]", required=False)
@click.option("--engine", type=click.Choice(ENGINES), default="etcd", show_default=True, help="The store to use.")
@click.option("--endpoint", "endpoints", multiple=True, metavar="URL", help="URL of an etcd member; repeatable.")
@click.option("--watchdog", default="auto", show_default=True, metavar="DEVICE", help="The watchdog device.")
@click.option("--state", default="/var/lib/hacore", show_default=True, metavar="PATH", help="The daemons' directory.")
@click.option("--tls", is_flag=True, help="Make certificates and passwords for all nodes.")
@click.option(
    "--node",
    "nodes",
    multiple=True,
    metavar="NAME=ADDRESS[,ADDRESS...]",
    callback=_parse_nodes,
    help="With --tls: a node, with its IP addresses and DNS names; repeatable.",
)
@click.option("--rotate", type=click.Choice(ROTATIONS), help="With --tls: renew the certificates of all nodes.")
@click.option("--print", "only_print", is_flag=True, help="Print the file instead of writing it.")
@click.pass_obj
def init(
    directory: Path,
    /,
    *,
    tls: bool,
    nodes: dict[str, list[str]],
    rotate: Rotation | None,
    only_print: bool,
    **settings: Any,
) -> None:
    from hacore.config.template import format_config, write_config

    if tls:
        _make_credentials(directory, nodes, rotate)
    elif nodes or rotate:
        raise click.UsageError("--node and --rotate require --tls")
    elif settings["endpoints"] and settings["engine"] != "etcd":
        raise click.UsageError("--endpoint requires --engine etcd")
    elif only_print:
        click.echo(format_config(directory, **settings), nl=False)
    else:
        path = write_config(directory, format_config(directory, **settings))
        click.echo(f"wrote {path}; review it, then run `hacore -C {directory} doctor`")


def _make_credentials(directory: Path, nodes: dict[str, list[str]], rotation: Rotation | None) -> None:
    if bool(nodes) == bool(rotation):
        raise click.UsageError("--tls requires either --node NAME=ADDRESS for each node, or --rotate")
    with needs_extra("tls"):
        from hacore.config.credentials import create_credentials, rotate_credentials
    made = rotate_credentials(directory, rotation) if rotation else create_credentials(directory, nodes)
    click.echo(f"authority: {made.home}, valid until {made.authority_expiry:%Y-%m-%d}")
    click.echo("  Keep this directory secret, and back it up.")
    click.echo(f"certificates: valid until {made.certificate_expiry:%Y-%m-%d}")
    for line in format_columns((f"{node}.tar", ", ".join(names)) for node, names in made.names.items()):
        click.echo(f"  {line}")
    click.echo("install each archive on its node, as root:")
    for node in made.names:
        click.echo(f"  ssh root@{node} tar -xC / < {made.home / node}.tar")
    if not rotation:
        click.echo("then give etcd these certificates and its users: docs/etcd.md")
    elif rotation != "certificates":
        click.echo("then restart etcd, on one node after the other, because it reads ca.pem only when it starts:")
        for node in made.names:
            click.echo(f"  ssh root@{node} 'systemctl restart etcd && hacore -C {made.home.parent} doctor'")
