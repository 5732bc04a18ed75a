"""``hacore fencing``: fence devices, which power nodes off, and the confirmation that a node is off."""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from msgspec.structs import replace

from hacore.api import goals
from hacore.api.lookup import require_member
from hacore.api.operation import queue_command
from hacore.api.store_access import connect_store, read, update
from hacore.cli.operations import open_cluster, report, wait_option
from hacore.cli.output import format_columns, print_json
from hacore.documents.redaction import is_secret, mask_secrets
from hacore.documents.schema import MEMBERS, SETTINGS, FenceDevice, Secret, Settings, dump, settings_of, status_of
from hacore.drivers.stores import Store
from hacore.linux.clock import now_s
from hacore.protocol.locks import agent_lock_key, heartbeat_key
from hacore.protocol.requests import Snapshot

if TYPE_CHECKING:
    from hacore.drivers.fencing.agent_rules import AgentMetadata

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

The fence devices of NODE switch it off, and it stays off until you power it on. Without devices, or if they fail, it
kills its services or is reset by its watchdog, and then rejoins. Either way its services are stopped by force.

\b
Example:
  hacore fencing off node3 --wait 60
"""

TEST_TIMEOUT_S = 20.0
HEARTBEAT_POLL_S = 0.2
VALIDATION_TIMEOUT_S = 20.0
"""For an agent that only describes itself or checks its parameters: that takes a second on a busy machine."""


@click.group(invoke_without_command=True, help=HELP, short_help="Show or change fence devices; fence a node.")
@click.pass_context
def fencing(ctx: click.Context) -> None:
    if ctx.invoked_subcommand is None:
        ctx.invoke(list_)


@fencing.command("list", short_help="Show all fence devices.")
@click.option("--json", "as_json", is_flag=True, help="Answer in JSON.")
@click.pass_obj
def list_(directory: Path, as_json: bool) -> None:
    """Show the fence devices of each node by level. Passwords are hidden."""
    with connect_store(directory) as store:
        shown = mask_secrets(dump(settings_of(read(store)).fencing))
    if as_json:
        print_json(shown)
        return
    rows = [
        (node, f"level {number}", device["agent"], _format_parameters(device["parameters"]))
        for node, levels in sorted(shown.items())
        for number, devices in enumerate(levels, 1)
        for device in devices
    ]
    click.echo("\n".join(format_columns(rows)) or "no fence devices; nodes are fenced by their watchdogs")


def _format_parameters(parameters: dict[str, Any]) -> str:
    return " ".join(f"{name}={it if isinstance(it, str) else 'file:' + it['file']}" for name, it in parameters.items())


def _parse_pairs(_: click.Context, __: click.Parameter, values: tuple[str, ...]) -> dict[str, str]:
    pairs = [text.partition("=") for text in values]
    for name, equals, _value in pairs:
        if not (name and equals):
            raise click.BadParameter(f"'{name}' is not NAME=VALUE, such as ip=10.0.0.11")
    return {name: value for name, _, value in pairs}


@fencing.command(short_help="List the installed fence agents, and whether they can be used.")
@click.option("--json", "as_json", is_flag=True, help="Answer in JSON.")
def agents(as_json: bool) -> None:
    """List the fence agents installed on this machine, and whether hacore can use them.

    An agent can be used if it switches off the node itself, not only its storage or network, and can report the power.
    """
    from hacore.drivers.fencing.agents import find_agents

    reasons = find_agents(VALIDATION_TIMEOUT_S)
    if as_json:
        print_json([{"agent": agent, "usable": not reason, "reason": reason} for agent, reason in reasons.items()])
        return
    rows = [(agent, "no" if reason else "yes", reason) for agent, reason in reasons.items()]
    click.echo("\n".join(format_columns(rows)) or "no fence agents here; install the package fence-agents")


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
@click.pass_obj
def add(directory: Path, /, node: str, agent: str, level: int | None, **options: dict[str, str]) -> None:
    for name, value in options["plain"].items():
        if is_secret(name, value):
            raise click.UsageError(
                f"--set {name}: other users can read command lines; write the secret into a file on each node, and "
                f"pass --secret {name}=FILE"
            )
    try:
        secrets = {name: Secret(file) for name, file in options["secret"].items()}
        device = FenceDevice(agent, {**options["plain"], **secrets})
    except ValueError as problem:
        raise click.ClickException(str(problem)) from None
    metadata = _validate_device(device)

    def change(snapshot: Snapshot) -> Settings:
        require_member(snapshot, node)
        settings = settings_of(snapshot)
        _require_new_target(settings, device, metadata)
        levels = [[*devices] for devices in settings.fencing.get(node, [])]
        if level is None or level == len(levels) + 1:
            levels.append([device])
        elif level <= len(levels):
            levels[level - 1].append(device)
        else:
            raise click.ClickException(f"{node} has {len(levels)} levels; the next one is {len(levels) + 1}")
        return replace(settings, fencing={**settings.fencing, node: levels})

    with connect_store(directory) as store:
        update(store, SETTINGS, change, depends_on=(MEMBERS,))
    click.echo(f"added {agent} for {node}; test it with `hacore fencing test {node}`")


def _require_new_target(settings: Settings, device: FenceDevice, metadata: AgentMetadata) -> None:
    """Raise ClickException if the device switches what another one does already. If that is another node's, fencing
    would switch off the wrong node, and take the other one for off while its services run."""
    from hacore.drivers.fencing.agent_rules import identify_target

    target = identify_target(metadata, device.parameters)
    for node, levels in settings.fencing.items():
        for other in (it for devices in levels for it in devices if it.agent == device.agent):
            if target and identify_target(metadata, other.parameters) == target:
                raise click.ClickException(
                    f"{node} already has this device: {device.agent} {_format_parameters(target)}; if it belongs to "
                    f"another node, run `hacore fencing remove {node}` first"
                )


def _validate_device(device: FenceDevice) -> AgentMetadata:
    from hacore.drivers.fencing.agents import PowerError, validate_device

    try:
        return validate_device(dump(device), now_s() + VALIDATION_TIMEOUT_S)
    except PowerError as problem:
        raise click.ClickException(str(problem)) from None


@fencing.command(short_help="Remove devices.")
@click.argument("node")
@click.option("--level", type=click.IntRange(1), metavar="N", help="Remove only this level; later levels move up.")
@click.pass_obj
def remove(directory: Path, node: str, level: int | None) -> None:
    """Remove all fence devices of NODE, or those of one level."""

    def change(snapshot: Snapshot) -> Settings:
        settings = settings_of(snapshot)
        levels = _levels_of(settings, node)
        if level is not None and level > len(levels):
            raise click.ClickException(f"{node} has no level {level}, only {len(levels)}")
        left = [it for number, it in enumerate(levels, 1) if level not in {None, number}]
        others = {name: its for name, its in settings.fencing.items() if name != node}
        return replace(settings, fencing={**others, node: left} if left else others)

    with connect_store(directory) as store:
        update(store, SETTINGS, change)
    click.echo(f"removed {'the devices' if level is None else f'level {level}'} of {node}")


def _levels_of(settings: Settings, node: str) -> list[list[FenceDevice]]:
    if node not in settings.fencing:
        known = ", ".join(sorted(settings.fencing)) or "none"
        raise click.ClickException(f"{node} has no fence devices; nodes with fence devices: {known}")
    return settings.fencing[node]


@fencing.command(help=OFF_HELP, short_help="Fence a node now: switch it off, or have its watchdog reset it.")
@click.argument("node")
@click.option("--yes", is_flag=True, help="Skip the confirmation prompt.")
@wait_option
@click.pass_obj
def off(directory: Path, node: str, yes: bool, wait_s: float | None) -> None:
    def make_command(snapshot: Snapshot) -> str:
        require_member(snapshot, node)
        _require_armed(snapshot)
        return f"fence {node}"

    with connect_store(directory) as store:
        make_command(snapshot := read(store))
        if not yes:
            records = status_of(snapshot).services
            here = ", ".join(sid for sid, record in sorted(records.items()) if record.node == node)
            click.confirm(f"Everything on {node} will end by force ({here or 'no services'}). Continue?", abort=True)
    report(queue_command(open_cluster(), make_command, goals.fencing_progress(node)), wait_s)


def _require_armed(snapshot: Snapshot) -> None:
    """Raise ClickException if the cluster is disarmed, or about to be."""
    if disarm := status_of(snapshot).disarm:
        raise click.ClickException(f"the cluster is {disarm.state}, so no services are recovered; run `hacore arm`")


@fencing.command(help=CONFIRM_HELP, short_help="Tell the cluster that a node is off, after you have checked.")
@click.argument("node")
@click.option("--yes", is_flag=True, help="Skip the confirmation prompt.")
@wait_option
@click.pass_obj
def confirm(directory: Path, node: str, yes: bool, wait_s: float | None) -> None:
    def make_command(snapshot: Snapshot) -> str:
        require_member(snapshot, node)
        _require_armed(snapshot)
        return f"confirm-off {node} {snapshot[agent_lock_key(node)].revision}"

    with connect_store(directory) as store:
        make_command(read(store))
        if not yes:
            click.confirm(
                f"If {node} is still running, its services will run twice and may corrupt data. Is {node} powered off?",
                abort=True,
            )
    report(queue_command(open_cluster(), make_command, goals.recovery_progress(node)), wait_s)


@fencing.command(short_help="Query the status of all devices of a node from this machine.")
@click.argument("node")
@click.option("--timeout", "timeout_s", type=float, default=TEST_TIMEOUT_S, show_default=True, metavar="SECONDS")
@click.option("--json", "as_json", is_flag=True, help="Answer in JSON.")
@click.pass_context
def test(ctx: click.Context, node: str, timeout_s: float, as_json: bool) -> None:
    """Query the status of all fence devices of NODE from this machine, without switching anything.

    Run this on every node: each can become master, and must then reach the devices of the others. A device that reports
    off although NODE is running controls another machine.

    \b
    Exit codes: 0 all devices work; 1 at least one does not; 2 usage error.
    """
    with connect_store(ctx.obj) as store:
        _levels_of(settings_of(read(store)), node)
        seen = query_devices(store, node, timeout_s)
    if as_json:
        print_json(seen)
    else:
        rows = ((f"level {it['level']}", it["agent"], it["state"], f"{it['s']:.1f} s", it["problem"]) for it in seen)
        click.echo("\n".join(format_columns(rows)))
    ctx.exit(1 if any(it["problem"] for it in seen) else 0)


def query_devices(store: Store, node: str, timeout_s: float) -> list[dict[str, Any]]:
    """Query the power status from all devices of a node; each result has the state, the time taken, and the problem."""
    from hacore.config.directory import timing_of

    settings = settings_of(read(store))
    devices = [(number, device) for number, its in enumerate(settings.fencing[node], 1) for device in its]
    with ThreadPoolExecutor(len(devices)) as pool:
        seen = list(pool.map(lambda each: _query_device(each[0], each[1], timeout_s), devices))
    reported_off = [it for it in seen if it["state"] == "off"]
    if reported_off and _has_heartbeat(store, node, timing_of(settings).offline_s):
        for it in reported_off:
            it["problem"] = f"reports off, but {node} is running: check the device's address and plug"
    return seen


def _has_heartbeat(store: Store, node: str, within_s: float) -> bool:
    """Return whether the node writes its heartbeat within this time, which it does while it is online."""
    until_s, seen = now_s() + within_s, read(store)[heartbeat_key(node)].revision
    while now_s() < until_s:
        if read(store)[heartbeat_key(node)].revision != seen:
            return True
        time.sleep(HEARTBEAT_POLL_S)
    return False


def _query_device(level: int, device: FenceDevice, timeout_s: float) -> dict[str, Any]:
    from hacore.drivers.fencing.agents import PowerError, query_status

    begin_s, state, problem = now_s(), "unknown", ""
    try:
        state = query_status(dump(device), begin_s + timeout_s)
    except PowerError as unknown:
        problem = str(unknown)
    return {"level": level, "agent": device.agent, "state": state, "s": round(now_s() - begin_s, 1), "problem": problem}
