"""``hacore local``: a cluster on this machine, with emulated power supplies and watchdogs."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import click

from hacore.api import local_control
from hacore.cli.demo import demo
from hacore.cli.options import timing_option

UP_HELP = """Run a local cluster: N nodes as process trees on this machine, until Ctrl-C.

Each node has an emulated power supply and hardware watchdog. When its watchdog expires, all processes of the node are
killed, including its services, and the node boots again after --boot seconds.

DIR (see `hacore -C DIR`) is created if it does not exist. An existing cluster in DIR continues; --nodes and --set apply
to a new one only.

\b
Examples:
  hacore -C ~/c local up --nodes 3
  hacore -C ~/c add proc:web --node node1 --set directory=/srv/web \\
      --command "exec python3 -m http.server 8000 --bind 127.0.0.1"
  hacore -C ~/c status
  hacore -C ~/c local power node1 off
"""


@click.group(short_help="Run a demo or a whole cluster on this machine.")
def local() -> None:
    """Run a whole cluster on this machine, to try hacore: nodes are process trees with emulated watchdogs and power.

    \b
    Examples:
      hacore local demo                       watch two failovers and an update, in half a minute
      hacore -C ~/c local up                  run a cluster of three nodes until Ctrl-C
      hacore -C ~/c local power node1 off     power one of them off
    """


local.add_command(demo)


@local.command(help=UP_HELP, short_help="Run a local cluster on this machine.")
@click.option("--nodes", default=3, show_default=True, type=click.IntRange(1, 32), help="Number of nodes.")
@click.option("--boot", "boot_s", default=2.0, show_default=True, help="Seconds until a stopped node boots again.")
@timing_option
@click.option("--json", "as_json", is_flag=True, help="Print events as JSON lines.")
@click.pass_obj
def up(directory: Path, nodes: int, boot_s: float, timing: dict[str, Any], as_json: bool) -> None:
    from hacore.lab.local.cluster import run_local_cluster

    def print_event(event: dict[str, Any]) -> None:
        fields = " ".join(f"{key}={value}" for key, value in event.items() if key not in {"t", "event"})
        click.echo(json.dumps(event) if as_json else f"{event['t']:.2f}  {event['event']}  {fields}")

    run_local_cluster(directory, nodes, timing, boot_s, print_event)


@local.command(short_help="Power a local node off or on, or reset it.")
@click.argument("name")
@click.argument("to", type=click.Choice(["off", "on", "reset"]))
@click.pass_obj
def power(directory: Path, name: str, to: str) -> None:
    """Power the node NAME of a local cluster off or on, or reset it.

    Its processes are killed without warning, as in a power failure.

    \b
    Example:
      hacore local power node1 off
    """
    local_control.set_power(directory, name, to)
    click.echo(f"{name} is {to}; see `hacore status --watch`")


@local.command("restart-lrm", short_help="Restart a local node's LRM, as a package update does.")
@click.argument("name")
@click.pass_obj
def restart_lrm(directory: Path, name: str) -> None:
    """Restart the LRM of the node NAME of a local cluster, as a package update does.

    The master freezes the node's services, which keep running; the LRM releases its watchdog and its lock, and exits.
    After the restart it takes both again, and the services are no longer frozen.
    """
    local_control.restart_lrm(directory, name)
