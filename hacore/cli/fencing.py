"""``hacore fencing``: fence devices, which power nodes off, and the confirmation that a node is off."""

from __future__ import annotations

import click

from hacore.api.fencing import QUERY_TIMEOUT_S, format_parameters, list_agents
from hacore.cli.operations import open_cluster, report, wait_option
from hacore.cli.options import json_option, yes_option
from hacore.cli.output import format_columns, print_answer
from hacore.documents.redaction import mask_secrets
from hacore.documents.schema import Secret, dump

HELP = """Show or change the fence devices of nodes, fence a node by hand, or confirm that a node is off.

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

The second case is a failed node whose lock lists only peers that are down, too. `hacore why waiting` reports this.

\b
Example:
  hacore fencing confirm node3 --wait 60
"""

OFF_HELP = """Fence NODE now, although it seems to run, and recover its services on other nodes.

Use it if NODE is faulty in a way that hacore cannot detect: a service cannot be stopped, or a disk or a network card
fails now and then. If NODE still works, move its services away instead: `hacore node-maintenance enable`.

The fence devices of NODE switch it off, and it stays off until you power it on. Without devices, or if they fail, its
watchdog resets it, and it rejoins. That holds even if its services are declared safe to kill, unless NODE cannot read
the store: it then acts as any isolated node. A node whose services are all stopped is not reset, because its
watchdog is closed.

\b
Example:
  hacore fencing off node3 --wait 60
"""


@click.group(invoke_without_command=True, help=HELP, short_help="Show or change fence devices; fence a node.")
@click.pass_context
def fencing(ctx: click.Context) -> None:
    if ctx.invoked_subcommand is None:
        ctx.invoke(list_)


@fencing.command("list", short_help="Show all fence devices.")
@json_option
def list_(as_json: bool) -> None:
    """Show the fence devices of each node by level. Passwords are hidden."""
    shown = mask_secrets(dump(open_cluster().settings().fencing))
    rows = [
        (node, f"level {number}", device["agent"], format_parameters(device["parameters"]))
        for node, levels in sorted(shown.items())
        for number, devices in enumerate(levels, 1)
        for device in devices
    ]
    print_answer(shown, format_columns(rows) or ["no fence devices; nodes are fenced by their watchdogs"], as_json)


def _parse_pairs(_: click.Context, __: click.Parameter, values: tuple[str, ...]) -> dict[str, str]:
    pairs = [text.partition("=") for text in values]
    for name, equals, _value in pairs:
        if not (name and equals):
            raise click.BadParameter(f"'{name}' is not NAME=VALUE, such as ip=10.0.0.11")
    return {name: value for name, _, value in pairs}


@fencing.command(short_help="List the installed fence agents, and whether they can be used.")
@json_option
def agents(as_json: bool) -> None:
    """List the fence agents installed on this machine, and whether hacore can use them.

    An agent can be used if it switches off the node itself, not only its storage or network, and can report the power.
    """
    reasons = list_agents().items()
    lines = format_columns((agent, "no" if reason else "yes", reason) for agent, reason in reasons)
    answer = [{"agent": agent, "usable": not reason, "reason": reason} for agent, reason in reasons]
    print_answer(answer, lines or ["no fence agents here; install the package fence-agents"], as_json)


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
def add(node: str, agent: str, level: int | None, plain: dict[str, str], secret: dict[str, str]) -> None:
    secrets = {name: Secret(file) for name, file in secret.items()}
    open_cluster().add_fence_device(node, agent, {**secrets, **plain}, level=level)
    click.echo(f"added {agent} for {node}; test it with `hacore fencing test {node}`")


@fencing.command(short_help="Remove devices.")
@click.argument("node")
@click.option("--level", type=click.IntRange(1), metavar="N", help="Remove only this level; later levels move up.")
def remove(node: str, level: int | None) -> None:
    """Remove all fence devices of NODE, or those of one level."""
    open_cluster().remove_fence_devices(node, level=level)
    click.echo(f"removed {'the devices' if level is None else f'level {level}'} of {node}")


@fencing.command(help=OFF_HELP, short_help="Fence a node now: switch it off, or have its watchdog reset it.")
@click.argument("node")
@yes_option
@wait_option
def off(node: str, yes: bool, wait_s: float | None) -> None:
    cluster = open_cluster()
    here = ", ".join(cluster.check_fencing(node)) or "no services"
    if not yes:
        click.confirm(f"Everything on {node} will end by force ({here}). Continue?", abort=True)
    report(cluster.fence(node), wait_s)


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
