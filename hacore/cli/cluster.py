"""``hacore node-maintenance``, ``disarm``, ``arm``, ``settings``: operate on a whole node or cluster."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import click
import msgspec

from hacore.api.store_access import connect_store, read, update
from hacore.cli import wait
from hacore.cli.completion import complete_node
from hacore.cli.output import format_columns, format_value, print_json
from hacore.cli.services import queue_command, require_member
from hacore.cli.timing import SETTING_NAMES as TIMINGS
from hacore.cli.timing import timing_with
from hacore.documents.schema import SETTINGS, Settings, commands_of, dump, settings_of, status_of
from hacore.protocol.requests import Snapshot

SETTING_TYPES = {
    field.name: field.type for field in msgspec.structs.fields(Settings) if field.name not in {"timing", "fencing"}
}
"""The settings with a single value, and their types."""

SET_HELP = """Change settings of the cluster: all of those given, or none if one of them is invalid.

NAME= (without a value) restores the default.

\b
  shutdown_policy      what happens to the services of a node that is shut down:
                       conditional  frozen on reboot, recovered on other nodes on poweroff
                       freeze       frozen until their node returns
                       failover     recovered on other nodes
                       migrate      moved to other nodes before the shutdown
  scheduler            how the load of nodes is compared:
                       basic        by the number of services
                       static       by the CPUs and memory configured for services (stats/static)
                       dynamic      by measured usage (stats/dynamic), including services about to start
  rebalance_on_start   true: place a service on the best node when it is started
  rebalance            true: move running services to balance the load (not with scheduler basic)
  rebalance_method     bruteforce   choose the move with the lowest resulting imbalance
                       topsis       choose the move with the best mean and peak load
  rebalance_threshold  minimum imbalance (standard deviation / mean of the nodes' loads) for a move
  rebalance_hold_rounds  number of consecutive rounds above the threshold before a move
  rebalance_margin     minimum fraction by which a move must reduce the imbalance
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
@click.argument("node", shell_complete=complete_node)
@wait.wait_option
@click.pass_obj
def enable(directory: Path, node: str, wait_s: float | None) -> None:
    """Move all services away from NODE and place none on it.

    With --wait, the command returns when no service is active on NODE, which can then be powered off. NODE stays in
    maintenance across restarts until you disable it. Only an online node can enter maintenance.

    NODE may remain the master. That is harmless: when it shuts down, another node takes over, and services keep
    running.

    \b
    Example:
      hacore node-maintenance enable node2 --wait 120
    """

    def make_command(snapshot: Snapshot) -> str:
        require_member(snapshot, node)
        disarm = status_of(snapshot).disarm
        if disarm is not None and not _is_queued(snapshot, "arm-ha"):
            raise click.ClickException(f"the cluster is {disarm.state}, so no service can move; run `hacore arm`")
        return f"enable-node-maintenance {node}"

    with connect_store(directory) as store:
        queue_command(store, make_command, wait.evacuation_progress(node), wait_s)


@node_maintenance.command()
@click.argument("node", shell_complete=complete_node)
@wait.wait_option
@click.pass_obj
def disable(directory: Path, node: str, wait_s: float | None) -> None:
    """Return NODE to service; services that were moved away move back.

    \b
    Example:
      hacore node-maintenance disable node2
    """

    def make_command(snapshot: Snapshot) -> str:
        require_member(snapshot, node)
        return f"disable-node-maintenance {node}"

    with connect_store(directory) as store:
        queue_command(store, make_command, wait.return_progress(node), wait_s)


@click.command(short_help="Release all watchdogs, for work on the network.")
@click.option(
    "--mode",
    type=click.Choice(["freeze", "ignore"]),
    default="freeze",
    show_default=True,
    help="freeze: services stay on their nodes. ignore: you may move them by hand.",
)
@wait.wait_option
@click.pass_obj
def disarm(directory: Path, mode: str, wait_s: float | None) -> None:
    """Release all watchdogs of the cluster, so that work on the network does not reset any node.

    Running services keep running, but no service is started, stopped, moved or recovered until `hacore arm`. Moves and
    recoveries in progress are completed first. Do not touch the network until the status is `disarmed`; --wait waits
    for that.

    \b
    Example:
      hacore disarm --wait 60 && echo "You can work on the network now."
    """

    def make_command(snapshot: Snapshot) -> str:
        current = status_of(snapshot).disarm
        if current is not None and not _is_queued(snapshot, "arm-ha"):
            raise click.ClickException(f"the cluster is already {current.state} (mode {current.mode})")
        return f"disarm-ha {mode}"

    with connect_store(directory) as store:
        queue_command(store, make_command, wait.disarm_progress, wait_s)


@click.command(short_help="Arm the cluster again after a disarm.")
@wait.wait_option
@click.pass_obj
def arm(directory: Path, wait_s: float | None) -> None:
    """Arm the cluster again: all nodes take their locks and watchdogs, and services are managed as before.

    \b
    Example:
      hacore arm --wait 30
    """

    def make_command(snapshot: Snapshot) -> str:
        if status_of(snapshot).disarm is None and not _is_queued(snapshot, "disarm-ha"):
            raise click.ClickException("the cluster is not disarmed")
        return "arm-ha"

    with connect_store(directory) as store:
        queue_command(store, make_command, wait.arm_progress, wait_s)


def _is_queued(snapshot: Snapshot, verb: str) -> bool:
    return any(command.text.split()[:1] == [verb] for command in commands_of(snapshot).queue)


# ------------------------------------------------------------------------------------------------------- settings


@click.group(invoke_without_command=True, short_help="Show or change the cluster's settings.")
@click.option("--json", "as_json", is_flag=True, help="Answer in JSON.")
@click.pass_context
def settings(ctx: click.Context, as_json: bool) -> None:
    """Show the cluster's settings; `hacore settings set --help` explains them."""
    if ctx.invoked_subcommand is not None:
        return
    with connect_store(ctx.obj) as store:
        current = msgspec.structs.asdict(settings_of(read(store)))
    del current["fencing"]  # it may contain passwords; `hacore fencing` hides them
    if as_json:
        print_json(current)
        return
    timing = current.pop("timing")
    rows = [(name, format_value(value)) for name, value in current.items()]
    rows += [(f"timing.{name}", format_value(value)) for name, value in timing.items()]
    click.echo("\n".join(format_columns(rows)))
    if not timing:
        click.echo("timing: all defaults; see `hacore timing`")


@settings.command("set", help=SET_HELP, short_help="Change settings.")
@click.argument("changes", nargs=-1, required=True, metavar="NAME=VALUE...")
@wait.wait_option
@click.pass_obj
def set_settings(directory: Path, changes: tuple[str, ...], wait_s: float | None) -> None:
    from hacore.api.doctor.stores import check_corosync
    from hacore.cli.doctor import enforce

    wanted = dict(_parse_setting(text) for text in changes)
    timing = {name.removeprefix("timing."): value for name, value in wanted.items() if name.startswith("timing.")}
    plain = {name: value for name, value in wanted.items() if not name.startswith("timing.")}

    def change(snapshot: Snapshot) -> Settings:
        current = settings_of(snapshot)
        merged = {**dump(current), **plain, "timing": _without_defaults({**current.timing, **timing})}
        new = _to_settings(_without_defaults(merged))
        if timing:
            timing_with(new, {})
            enforce(check_corosync(directory, new))
        return new

    with connect_store(directory) as store:
        update(store, SETTINGS, change)
        for name, value in wanted.items():
            click.echo(f"{name}: {'default' if value is None else format_value(value)}")
        if timing and wait_s is not None:
            wait.wait_until_done(store, wait.timing_progress, wait_s, "the change continues; see `hacore status`")
        elif timing and not wait.timing_progress(read(store)).done:
            click.echo("the nodes take the new timing one at a time; see `hacore status`", err=True)


def _parse_setting(text: str) -> tuple[str, Any]:
    """Parse one NAME=VALUE. A value of None restores the default."""
    name, equals, value = text.partition("=")
    known = [*SETTING_TYPES, *(f"timing.{each}" for each in TIMINGS)]
    if not equals:
        raise click.UsageError(f"'{text}' is not NAME=VALUE, such as shutdown_policy=freeze")
    if name in TIMINGS:
        raise click.ClickException(f"unknown setting '{name}'; write timing.{text}")
    if name not in known:
        raise click.ClickException(f"unknown setting '{name}'; known settings: {', '.join(known)}")
    if value == "":
        return name, None
    if SETTING_TYPES.get(name) is str:
        return name, value
    try:
        return name, json.loads(value)
    except (json.JSONDecodeError, RecursionError):
        wanted = "true or false" if SETTING_TYPES.get(name) is bool else "a number"
        raise click.ClickException(f"{name} is '{value}', but must be {wanted}") from None


def _without_defaults(values: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in values.items() if value is not None}


def _to_settings(values: dict[str, Any]) -> Settings:
    try:
        return msgspec.convert(values, Settings)
    except msgspec.ValidationError as problem:
        raise click.ClickException(str(problem)) from None
