"""The commands that act on the whole cluster, such as ``settings``, ``shutdown`` and ``fencing``."""

from __future__ import annotations

import json
import textwrap
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import click
from msgspec.structs import asdict

from hacore.admin.api.node_queries import QUERY_TIMEOUT_S, VALIDATION_TIMEOUT_S, format_parameters
from hacore.admin.api.settings import SETTINGS, TIMING, format_default, is_duration
from hacore.admin.cli.api_calls import open_cluster, report, wait_option
from hacore.admin.cli.options import (
    dry_run_option,
    json_option,
    seconds_option,
    yes_option,
)
from hacore.admin.cli.output import format_columns, format_value, print_answer, print_lines
from hacore.admin.cli.plan_commands import report_change
from hacore.admin.cli.timing_commands import format_timing_summary
from hacore.core.documents.redaction import mask_secrets
from hacore.core.documents.schema import Secret, dump
from hacore.core.errors import OperationFailedError, StoreUnavailableError, WaitTimeoutError
from hacore.linux.clock import now_s
from hacore.node.config.machine import load_config


def _list_settings() -> str:
    """Return the lines of the help that explain the cluster's settings and their values."""
    lines, indent = [], " " * 6
    for name, declared in SETTINGS.items():
        default = format_default(name)
        lines.append(f"  {name}" if default in {None, ""} else f"  {name} (default: {format_value(default)})")
        lines += textwrap.wrap(declared.setting.help, 76, initial_indent=indent, subsequent_indent=indent)
        for value, meaning in declared.setting.choices.items():
            lines += textwrap.wrap(meaning, 76, initial_indent=f"{indent}{value:15}", subsequent_indent=" " * 21)
    return "\n".join(lines)


SET_HELP = f"""Change settings of the cluster: all of those given, or none if one of them is invalid.

NAME= (without a value) restores the default. `hacore export` shows the settings that you have changed, and
`hacore cluster timing` the timing. Services keep running while the nodes take a new timing, one at a time.

\b
{_list_settings()}

\b
Examples:
  hacore cluster set shutdown_policy=migrate
  hacore cluster set timing.preset=switch-reboot
  hacore cluster set timing.outage=20s hang_limit=
"""


@click.command()
@json_option
def settings(as_json: bool) -> None:
    """Show the cluster's settings; `hacore cluster set --help` explains them."""
    current = asdict(open_cluster().settings())
    del current["fencing"]  # it may contain passwords; `hacore fencing` hides them
    rows = [(name, format_value(value)) for name, value in current.items() if name != "timing"]
    rows += [(f"timing.{name}", format_value(value)) for name, value in current["timing"].items()]
    print_answer(current, format_columns(rows), as_json)


@click.command(help=SET_HELP)
@click.argument("changes", nargs=-1, required=True, metavar="NAME=VALUE...")
@wait_option
@dry_run_option
@click.pass_obj
def set_settings(directory: Path, changes: tuple[str, ...], wait_s: float | None, dry_run: bool) -> None:
    wanted = dict(_parse_setting(text) for text in changes)
    operation = open_cluster().change_settings(wanted, dry_run=dry_run)
    shown = {name: "default" if value is None else format_value(value) for name, value in wanted.items()}
    lines = [f"{name}: {text}" for name, text in shown.items()]
    if not dry_run and any(name.startswith(TIMING) for name in wanted):
        lines += format_timing_summary(directory)
    report_change(operation, "\n".join(lines), wait_s, dry_run=dry_run)
    if wait_s is None and not dry_run and not operation.progress().done:
        click.echo("the nodes take the new timing one at a time; see `hacore status`", err=True)


def _split_assignment(text: str, example: str) -> tuple[str, str]:
    name, equals, value = text.partition("=")
    if not (name and equals):
        raise click.BadParameter(f"'{name}' is not NAME=VALUE, such as {example}")
    return name, value


def _parse_setting(text: str) -> tuple[str, Any]:
    """Parse one NAME=VALUE. A value of None restores the default."""
    name, value = _split_assignment(text, "rebalance=true")
    if name in SETTINGS and SETTINGS[name].type is not str and not is_duration(name):
        with suppress(json.JSONDecodeError, RecursionError):
            return name, json.loads(value)
    return name, value or None


EXIT_INCOMPLETE = 3


@click.command()
@seconds_option(
    "--timeout",
    "timeout_s",
    default=600,
    show_default=True,
    help="Wait up to SECONDS, also for the store. The stops continue afterwards.",
)
@click.option("--cancel", is_flag=True, help="End the shutdown, so that the services start again.")
@click.pass_context
def shutdown(ctx: click.Context, timeout_s: float, cancel: bool) -> None:
    """Stop all services of the cluster in the reverse of their start order, and wait for that.

    No machine is switched off. A disarmed cluster is armed first. The shutdown ends when hacore starts on any node, as
    after a boot, or with --cancel. Then the services start again on their nodes, unless they were stopped before.

    \b
    Examples:
      hacore cluster shutdown --timeout 240; systemctl poweroff
      hacore cluster shutdown --cancel

    Exit codes: 0 done; 1 nothing was requested, for the reason printed; 2 usage error; 3 not done, but the request may
    be in effect: a service may still run.
    """
    cluster, began_s = open_cluster(), now_s()
    request = cluster.cancel_shutdown if cancel else cluster.shutdown
    try:
        operation = request(timeout_s=timeout_s)
        operation.wait(max(0.0, timeout_s - round(now_s() - began_s)))
    except (OperationFailedError, WaitTimeoutError) as problem:
        click.echo(f"hacore: {problem}", err=True)
        ctx.exit(EXIT_INCOMPLETE)


FENCING_HELP = """Show or change the fence devices of nodes, fence a node by hand, or confirm that a node is off.

Fence devices are optional: they shorten failover, but safety never depends on them. Without one, the services of a lost
node are recovered once its watchdog must have reset it. With one, the master powers the node off. If the device then
reports that the node is off, the services are recovered immediately; otherwise the master waits for the watchdog.

A device consists of a fence agent (from the package fence-agents, which must be installed on every node) and its
parameters. `hacore fencing agents` lists the agents that can be used: those that cut a node's power and can report it.
The levels of a node are tried in order until one succeeds. All devices of a level are used together, such
as those of two power supplies. A node that was powered off stays off until you power it on.
"""

ADD_HELP = """Add a fence device for NODE. AGENT is a fence agent, such as fence_ipmilan.

The agent's manual page lists its parameters (man fence_ipmilan, or fence_ipmilan -o metadata). They are checked before
anything is stored, so the agent must be installed on this machine. Pass passwords as --secret NAME=FILE: FILE contains
only the password, must exist on every node, and is read when it is needed. --set refuses them, because other users can
read command lines, and because it stores parameters in plain text.

The device becomes a new level, which is tried after the existing ones. With --level it joins an existing level instead,
whose devices are used together.

\b
Examples:
  hacore fencing add node1 fence_ipmilan --set ip=10.0.0.11 --set username=admin --set lanplus=1 --set cipher=3 \\
      --secret password=/etc/hacore/ipmi-password
  hacore fencing add node1 fence_apc_snmp --set ip=10.0.0.9 --set port=1      if that fails: the PDU
  hacore fencing add node1 fence_apc_snmp --set ip=10.0.0.8 --set port=1 --level 2   and the second PDU
  hacore fencing test node1
"""

CONFIRM_HELP = """Confirm that NODE is powered off, after you have checked. Its services are then recovered.

If NODE is still running, its services will run twice and may corrupt data. Power it off first, or check on site.

This is needed in two cases. During an update, the services of a node are frozen: they keep running, but the node's
watchdog is released. If the node fails during that time, hacore cannot determine whether they still run, so it waits
for the node to return. Fence devices settle this without you: they switch the node off after some minutes.

The second case is a failed node whose lock lists only peers that are down, too. `hacore why` reports this.

\b
Example:
  hacore fencing confirm node3
"""

OFF_HELP = """Fence NODE now, although it seems to run, and recover its services on other nodes.

Use it if NODE is faulty in a way that hacore cannot detect: a service cannot be stopped, or a disk or a network card
fails now and then. If NODE still works, move its services away instead: `hacore node drain`.

The fence devices of NODE switch it off, and it stays off until you power it on. Without devices, or if they fail, its
watchdog resets it, and it rejoins. That holds even if its services are declared safe to kill, unless NODE cannot read
the store: it then acts as any isolated node. A node whose services are all stopped is not reset, because its
watchdog is closed.

In a pair, this also works while the store is down. Run it on the other machine, as root; it then takes the store over.

\b
Example:
  hacore node fence node3
"""


@click.group(invoke_without_command=True, help=FENCING_HELP)
@json_option
@click.pass_context
def fencing(ctx: click.Context, as_json: bool) -> None:
    if ctx.invoked_subcommand is not None:
        return
    shown = mask_secrets(dump(open_cluster().settings().fencing))
    rows = [
        (node, f"level {number}", device["agent"], format_parameters(device["parameters"]))
        for node, levels in sorted(shown.items())
        for number, devices in enumerate(levels, 1)
        for device in devices
    ]
    print_answer(shown, format_columns(rows) or ["no fence devices; nodes are fenced by their watchdogs"], as_json)


def _parse_pairs(_: click.Context, __: click.Parameter, values: tuple[str, ...]) -> dict[str, str]:
    return dict(_split_assignment(text, "ip=10.0.0.11") for text in values)


@fencing.command(short_help="List the installed fence agents, and whether they can be used.")
def agents() -> None:
    """List the fence agents installed on this machine, and whether hacore can use them.

    An agent can be used if it switches off the node itself, not only its storage or network, and can report the power.
    """
    from hacore.admin.machine.fence_devices import find_agents

    rows = [(agent, "no" if reason else "yes", reason) for agent, reason in find_agents(VALIDATION_TIMEOUT_S).items()]
    print_lines(format_columns(rows) or ["no fence agents here; install the package fence-agents"])


@fencing.command("add", help=ADD_HELP, short_help="Add a device.")
@click.argument("node")
@click.argument("agent")
@click.option(
    "--set", "plain", multiple=True, metavar="NAME=VALUE", callback=_parse_pairs, help="A parameter of the agent."
)
@click.option(
    "--secret",
    multiple=True,
    metavar="NAME=FILE",
    callback=_parse_pairs,
    help="A parameter that each node reads from FILE.",
)
@click.option("--level", type=click.IntRange(1), metavar="N", help="Add the device to an existing level.")
def add(node: str, agent: str, *, level: int | None, plain: dict[str, str], secret: dict[str, str]) -> None:
    secrets = {name: Secret(file) for name, file in secret.items()}
    added = open_cluster().add_fence_device(node, agent, {**secrets, **plain}, level=level)
    report(added, summary=f"added {agent} for {node}; test it with `hacore fencing test {node}`")


@fencing.command(short_help="Remove devices.")
@click.argument("node")
@click.option("--level", type=click.IntRange(1), metavar="N", help="Remove only this level; later levels move up.")
def remove(node: str, level: int | None) -> None:
    """Remove all fence devices of NODE, or those of one level."""
    removed = open_cluster().remove_fence_devices(node, level=level)
    devices = "the devices" if level is None else f"level {level}"
    report(removed, summary=f"removed {devices} of {node}")


@click.command(help=OFF_HELP)
@click.argument("node")
@yes_option
@wait_option
@click.pass_obj
def fence(directory: Path, node: str, yes: bool, wait_s: float | None) -> None:
    try:
        cluster = open_cluster()
        here = ", ".join(cluster.check_fencing(node)) or "no services"
    except StoreUnavailableError:
        if not load_config(directory).is_pair:
            raise
        _fence_without_store(directory, node, yes=yes)
        return
    if not yes:
        click.confirm(f"Everything on {node} will end by force ({here}). Continue?", abort=True)
    report(cluster.fence(node), wait_s)


def _fence_without_store(directory: Path, node: str, *, yes: bool) -> None:
    from hacore.admin.api.setup.recover import fence_peer

    if not yes:
        click.confirm(f"The store is down. Switch {node} off, and continue on this machine alone?", abort=True)
    fence_peer(directory, node, partial(click.echo, err=True))
    click.echo(f"{node} is off, and this machine has taken over; {node} rejoins when you switch it on")


@fencing.command(help=CONFIRM_HELP, short_help="Tell the cluster that a node is off, after you have checked.")
@click.argument("node")
@yes_option
@wait_option
def confirm(node: str, yes: bool, wait_s: float | None) -> None:
    cluster = open_cluster()
    cluster.check_fencing(node)
    if not yes:
        warning = f"If {node} is still running, its services will run twice and may corrupt data."
        click.confirm(f"{warning} Is {node} powered off?", abort=True)
    report(cluster.confirm_off(node), wait_s)


@fencing.command(short_help="Query the status of all devices of a node from this machine.")
@click.argument("node")
@click.option("--timeout", "timeout_s", type=float, default=QUERY_TIMEOUT_S, show_default=True, metavar="SECONDS")
@json_option
@click.pass_context
def test(ctx: click.Context, node: str, timeout_s: float, as_json: bool) -> None:
    """Query the status of all fence devices of NODE from this machine, without switching anything.

    Run this on every node: each can become master, and must then reach the devices of the others. A device that reports
    off although NODE is running controls another machine.

    \b
    Exit codes: 0 all devices work; 1 at least one does not; 2 usage error.
    """
    devices = open_cluster().query_fence_devices(node, timeout_s)
    rows = [
        (f"level {device.level}", device.agent, device.state, f"{device.duration_s:.1f} s", device.problem)
        for device in devices
    ]
    print_answer(dump(devices), format_columns(rows), as_json)
    ctx.exit(1 if any(device.problem for device in devices) else 0)
