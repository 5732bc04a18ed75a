"""``hacore node-maintenance``, ``disarm``, ``arm``, ``settings``: operate on a whole node or cluster."""

from __future__ import annotations

import json
from contextlib import suppress
from typing import Any, Literal

import click
from msgspec.structs import asdict

from hacore.api.settings import SETTING_TYPES
from hacore.cli.completion import node_argument
from hacore.cli.operations import open_cluster, report, wait_option
from hacore.cli.options import json_option
from hacore.cli.output import format_columns, format_value, print_answer

SET_HELP = """Change settings of the cluster: all of those given, or none if one of them is invalid.

NAME= (without a value) restores the default.

\b
  shutdown_policy      what happens to the services of a node that is shut down:
                       conditional  frozen on reboot, recovered on other nodes on poweroff
                       freeze       frozen until their node returns
                       failover     recovered on other nodes
                       migrate      moved to other nodes before the shutdown
  if_isolated          what a node does that must give up its services; see also `hacore set --if-isolated`:
                       reset        its watchdog resets it
                       kill         it kills them and stays up, unless it finds that this is not enough
  scheduler            how the load of nodes is compared:
                       basic        by the number of services
                       static       by the CPUs and memory configured for services
                       dynamic      by measured usage, including services about to start
  rebalance_on_start   true: place a service on the best node when it is started
  rebalance            true: move running services to balance the load (not with scheduler basic)
  rebalance_method     bruteforce   choose the move with the lowest resulting imbalance
                       topsis       choose the move with the best mean and peak load
  rebalance_threshold  minimum imbalance (standard deviation / mean of the nodes' loads) for a move
  rebalance_hold_rounds  number of consecutive rounds above the threshold before a move
  rebalance_margin     minimum fraction by which a move must reduce the imbalance
  memory_ratio         share of each node's memory that services may declare: 0.9 keeps a tenth for the host
  timing.NAME          see `hacore timing`. The nodes restart their daemons one at a time, while services keep
                       running; --wait waits for that

\b
Examples:
  hacore settings set shutdown_policy=migrate
  hacore settings set rebalance_on_start=true shutdown_policy=
  hacore settings set timing.hardware_s=10 timing.missed_rounds=2 --wait 300
"""


@click.group("node-maintenance", short_help="Drain a node for maintenance, and return it to service.")
def node_maintenance() -> None:
    """Drain a node for maintenance: its services move to other nodes, and return afterwards."""


@node_maintenance.command()
@node_argument
@wait_option
def enable(node: str, wait_s: float | None) -> None:
    """Move all services away from NODE and place none on it.

    With --wait, the command returns when no service is active on NODE, which can then be powered off. NODE stays in
    maintenance across restarts until you disable it. Only an online node can enter maintenance.

    NODE may remain the master. That is harmless: when it shuts down, another node takes over, and services keep
    running.

    \b
    Example:
      hacore node-maintenance enable node2 --wait 120
    """
    report(open_cluster().enable_maintenance(node), wait_s)


@node_maintenance.command()
@node_argument
@wait_option
def disable(node: str, wait_s: float | None) -> None:
    """Return NODE to service; services that were moved away move back.

    \b
    Example:
      hacore node-maintenance disable node2
    """
    report(open_cluster().disable_maintenance(node), wait_s)


@click.command(short_help="Release all watchdogs, for work on the network.")
@click.option(
    "--mode",
    type=click.Choice(["freeze", "ignore"]),
    default="freeze",
    show_default=True,
    help="freeze: services stay on their nodes. ignore: you may move them by hand.",
)
@wait_option
def disarm(mode: Literal["freeze", "ignore"], wait_s: float | None) -> None:
    """Release all watchdogs of the cluster, so that work on the network does not reset any node.

    Running services keep running, but no service is started, stopped, moved or recovered until `hacore arm`. Moves and
    recoveries in progress are completed first. Do not touch the network until the status is `disarmed`; --wait waits
    for that.

    \b
    Example:
      hacore disarm --wait 60 && echo "You can work on the network now."
    """
    report(open_cluster().disarm(mode), wait_s)


@click.command(short_help="Arm the cluster again after a disarm.")
@wait_option
def arm(wait_s: float | None) -> None:
    """Arm the cluster again: all nodes take their locks and watchdogs, and services are managed as before.

    \b
    Example:
      hacore arm --wait 30
    """
    report(open_cluster().arm(), wait_s)


@click.group(invoke_without_command=True, short_help="Show or change the cluster's settings.")
@json_option
@click.pass_context
def settings(ctx: click.Context, as_json: bool) -> None:
    """Show the cluster's settings; `hacore settings set --help` explains them."""
    if ctx.invoked_subcommand is not None:
        return
    current = asdict(open_cluster().settings())
    del current["fencing"]  # it may contain passwords; `hacore fencing` hides them
    rows = [(name, format_value(value)) for name, value in current.items() if name != "timing"]
    rows += [(f"timing.{name}", format_value(value)) for name, value in current["timing"].items()]
    note = [] if current["timing"] else ["timing: all defaults; see `hacore timing`"]
    print_answer(current, [*format_columns(rows), *note], as_json)


@settings.command("set", help=SET_HELP, short_help="Change settings.")
@click.argument("changes", nargs=-1, required=True, metavar="NAME=VALUE...")
@wait_option
def set_settings(changes: tuple[str, ...], wait_s: float | None) -> None:
    wanted = dict(_parse_setting(text) for text in changes)
    operation = open_cluster().change_settings(wanted)
    lines = (f"{name}: {'default' if value is None else format_value(value)}" for name, value in wanted.items())
    report(operation, wait_s, "\n".join(lines))
    if wait_s is None and not operation.progress().done:
        click.echo("the nodes take the new timing one at a time; see `hacore status`", err=True)


def _parse_setting(text: str) -> tuple[str, Any]:
    """Parse one NAME=VALUE. A value of None restores the default."""
    name, equals, value = text.partition("=")
    if not equals:
        raise click.UsageError(f"'{text}' is not NAME=VALUE, such as shutdown_policy=freeze")
    if SETTING_TYPES.get(name) is not str:
        with suppress(json.JSONDecodeError, RecursionError):
            return name, json.loads(value)
    return name, value or None
