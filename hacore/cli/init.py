"""``hacore init``: write an initial, commented ``hacore.toml`` for a machine."""

from __future__ import annotations

import json
import os
import re
import socket
from ipaddress import ip_address
from pathlib import Path
from urllib.parse import urlsplit

import click

from hacore.cli.credentials import ROTATIONS, create_credentials

HELP = """Write DIR/hacore.toml, the configuration of this machine: its node name, store and watchdog.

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

TEMPLATE = """\
# Configuration of this machine. Settings that all nodes share are in the store: see `hacore settings`.

node = {node}   # this machine's name in the cluster
state = {state}   # sockets, locks and traces of its daemons, for root only
# notify = "hacore -C {directory} notify"   # mail and webhooks, or another command for events: docs/deploy.md
# accepted_risks = ["plain-http", "no-authentication"]   # for a trial without TLS and users: docs/deploy.md

[store]                     # the same on all nodes
engine = {engine}
{store}
[watchdog]                  # resets this machine if hacore fails: docs/watchdog.md
device = {watchdog}             # "auto", or a path such as "/dev/watchdog0": see `hacore watchdog status`
"""

ETCD_TEMPLATE = """\
endpoints = {endpoints}   # this machine's own member first
{secure}
# prefix = "/hacore/"                       # all keys of this cluster begin with it
"""

SECURE_SETTINGS = """\
ca = "ca.pem"                               # these files are in this directory: `hacore init --tls`
cert = "client.pem"
key = "client.key"
user = "hacore"                             # the user in etcd
password_file = "password"
metrics_user = "hacore-metrics"             # may only read
metrics_password_file = "metrics-password"\
"""


def _parse_nodes(_: click.Context, __: click.Parameter, values: tuple[str, ...]) -> dict[str, list[str]]:
    """Return the addresses of each node."""
    from hacore.protocol.names import check_node

    nodes = {}
    for text in values:
        name, _equals, addresses = text.partition("=")
        check_node(name)
        nodes[name] = addresses.split(",")
        if wrong := [it for it in nodes[name] if not _is_host(it)]:
            raise click.BadParameter(f"'{wrong[0]}' is not an IP address or DNS name; write {name}=10.0.0.1")
    return nodes


def _is_host(text: str) -> bool:
    try:
        ip_address(text)
    except ValueError:
        return HOST_NAME.fullmatch(text) is not None
    return True


@click.command(help=HELP, short_help="Write an initial DIR/hacore.toml for this machine.")
@click.argument("name", required=False)
@click.option(
    "--engine",
    type=click.Choice(ENGINES),
    default="etcd",
    show_default=True,
    help="The store to use.",
)
@click.option("--endpoint", "endpoints", multiple=True, metavar="URL", help="URL of an etcd member; repeatable.")
@click.option("--watchdog", default="auto", show_default=True, metavar="DEVICE", help="The watchdog device.")
@click.option(
    "--state",
    default="/var/lib/hacore",
    show_default=True,
    metavar="PATH",
    help="The daemons' directory.",
)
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
    *,
    name: str | None,
    engine: str,
    endpoints: tuple[str, ...],
    watchdog: str,
    state: str,
    tls: bool,
    nodes: dict[str, list[str]],
    rotate: str | None,
    only_print: bool,
) -> None:
    if tls:
        _make_credentials(directory, nodes, rotate)
        return
    if nodes or rotate:
        raise click.UsageError("--node and --rotate require --tls")
    from hacore.config.machine import CONFIG_NAME, parse_config
    from hacore.protocol.names import check_node

    node = name or socket.gethostname().partition(".")[0]
    check_node(node)
    if endpoints and engine != "etcd":
        raise click.UsageError("--endpoint requires --engine etcd")
    text = TEMPLATE.format(
        directory=directory.absolute(),
        node=json.dumps(node),
        state=json.dumps(state),
        engine=json.dumps(engine),
        store=_store_settings(engine, sorted(endpoints, key=_is_remote) or [f"https://{node}:2379"]),
        watchdog=json.dumps(watchdog),
    )
    path = directory / CONFIG_NAME
    parse_config(text, path)
    if only_print:
        click.echo(text, nl=False)
        return
    directory.mkdir(parents=True, exist_ok=True)
    try:
        file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o644)
    except FileExistsError:
        raise click.ClickException(f"{path} already exists and was not changed") from None
    with os.fdopen(file, "w") as output:
        output.write(text)
    click.echo(f"wrote {path}; review it, then run `hacore -C {directory} doctor`")


def _make_credentials(directory: Path, nodes: dict[str, list[str]], rotation: str | None) -> None:
    if bool(nodes) == bool(rotation):
        raise click.UsageError("--tls requires either --node NAME=ADDRESS for each node, or --rotate")
    try:
        create_credentials(directory, nodes, rotation)
    except ModuleNotFoundError as missing:
        raise click.ClickException(f"{missing.name} is not installed: pip install hacore[tls]") from None


def _is_remote(url: str) -> bool:
    """Whether the address in ``url`` is not one of this machine, so that no socket can be bound to it."""
    try:
        with socket.create_server((urlsplit(url).hostname or "", 0)):
            return False
    except OSError:
        return True


def _store_settings(engine: str, endpoints: list[str]) -> str:
    if engine == "etcd":
        secure = SECURE_SETTINGS
        if not any(url.startswith("https://") for url in endpoints):
            secure = "\n".join(f"# {line}" for line in secure.splitlines())
        return ETCD_TEMPLATE.format(endpoints=json.dumps(endpoints), secure=secure)
    if engine == "pmxcfs":
        return '# path = "/etc/pve/priv/hacore"    # in Proxmox\'s cluster file system\n'
    return ""
