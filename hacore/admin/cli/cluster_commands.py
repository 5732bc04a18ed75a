"""The commands that act on the whole cluster, such as ``cluster shutdown``, and those for fencing."""

from __future__ import annotations

import json
import sys
from collections import defaultdict
from contextlib import suppress
from itertools import chain
from textwrap import TextWrapper
from typing import Any

import click

from hacore.admin.api.cluster_settings import SETTINGS, TIMING
from hacore.admin.api.node_queries import QUERY_TIMEOUT_S, VALIDATION_TIMEOUT_S, format_parameters
from hacore.admin.cli.api_calls import Wait, open_cluster, report
from hacore.admin.cli.completion import Node, OptionalNode
from hacore.admin.cli.json_output import ErrorKind, ExitError, is_json, set_answer
from hacore.admin.cli.options import (
    Directory,
    DryRun,
    Yes,
    seconds,
)
from hacore.admin.cli.output import (
    confirm,
    format_paragraph,
    format_value,
    print_answer,
    print_paragraph,
    print_step,
    wrap,
)
from hacore.admin.cli.parameters import argument, command, from_signature, option
from hacore.admin.cli.plan_commands import report_change
from hacore.admin.cli.results import Change
from hacore.admin.cli.timing_commands import format_timing_summary
from hacore.core.documents.document_codec import dump
from hacore.core.documents.secret_masks import mask_secrets
from hacore.core.documents.settings_document import Secret
from hacore.core.errors import OperationFailedError, StoreUnavailableError, WaitTimeoutError
from hacore.linux.clock import now_s
from hacore.node.config.machine import load_config


def _list_settings() -> str:
    """Return the lines of the help that explain the cluster's settings and their values."""
    lines = []
    for name, declared in SETTINGS.items():
        default = declared.show(declared.default)
        if declared.setting.new_default is not None:
            new_default = format_value(declared.setting.new_default)
            lines.append(f"  {name} (default: {new_default}; if created before 0.4: {format_value(default)})")
        elif default in {None, ""}:
            lines.append(f"  {name}")
        else:
            lines.append(f"  {name} (default: {format_value(default)})")
        lines += TextWrapper(76, " " * 6, " " * 6).wrap(declared.setting.help)
        for value, meaning in declared.setting.choices.items():
            lines += TextWrapper(76, f"      {value:15}", " " * 21).wrap(meaning)
    return "\n".join(lines)


SET_HELP = f"""Change settings of the cluster: all of those given, or none if one of them is invalid.

\b
Examples:
  hacore cluster set shutdown_policy=conditional
  hacore cluster set timing.preset=switch-reboot
  hacore cluster set timing.outage=20s hang_limit=

NAME= (without a value) restores the default. `hacore export` shows the settings that you have changed, and
`hacore cluster timing` the timing. Services keep running while the nodes take a new timing, one at a time.

\b
{_list_settings()}
"""


@click.command(help=SET_HELP)
@from_signature
def set_settings(
    directory: Directory,
    changes: tuple[str, ...] = argument(required=True, metavar="NAME=VALUE..."),
    *,
    wait_s: Wait,
    dry_run: DryRun,
) -> None:
    wanted = dict(map(_parse_setting, changes))
    operation = open_cluster().change_settings(wanted, dry_run=dry_run)
    lines = [f"{name}: default" if it is None else f"{name}: {format_value(it)}" for name, it in wanted.items()]
    if not dry_run and any(name.startswith(TIMING) for name in wanted):
        lines += format_timing_summary(directory)
    report_change(operation, "\n".join(lines), wait_s, dry_run=dry_run)
    if wait_s is None and not dry_run and not operation.progress().done:
        click.echo("the nodes take the new timing one at a time; see `hacore status`", err=True)


def _split_assignment(text: str, example: str = "ip=10.0.0.11") -> tuple[str, str]:
    name, equals, value = text.partition("=")
    if not (name and equals):
        raise click.BadParameter(f"'{name}' is not NAME=VALUE, such as {example}")
    return name, value


def _parse_setting(text: str) -> tuple[str, Any]:
    """Parse one NAME=VALUE. A value of None restores the default."""
    name, value = _split_assignment(text, "rebalance=true")
    if name in SETTINGS and SETTINGS[name].type is not str and not SETTINGS[name].is_duration:
        with suppress(json.JSONDecodeError, RecursionError):
            return name, json.loads(value)
    return name, value or None


EXIT_INCOMPLETE = 3


@command
def shutdown(
    *,
    timeout_s: float = seconds("Wait this long, also for the store. The stops continue afterwards.", default=600),
    cancel: bool = option("End the shutdown, so that the services start again."),
) -> None:
    """Stop all services of the cluster in the reverse of their start order, and wait for that.

    \b
    Examples:
      hacore cluster shutdown --timeout 240; systemctl poweroff
      hacore cluster shutdown --cancel

    No machine is switched off. A paused cluster is resumed first. The shutdown ends when hacore starts on any node, as
    after a boot, or with --cancel. Then the services start again on their nodes, unless they were stopped before.

    Exit codes: 0 done; 1 nothing was requested, for the reason printed; 2 usage error; 3 not done, but the request may
    be in effect: a service may still run.
    """
    cluster, began_s = open_cluster(), now_s()
    request = cluster.cancel_shutdown if cancel else cluster.shutdown
    try:
        operation = request(timeout_s=timeout_s)
        answer = Change(changed=operation.is_changed)
        set_answer(answer)
        operation.wait(max(0.0, timeout_s - round(now_s() - began_s)))
    except (OperationFailedError, WaitTimeoutError) as problem:
        raise ExitError(str(problem), ErrorKind.INCOMPLETE, EXIT_INCOMPLETE) from None
    if cancel:
        text = "The cluster is not shut down; `hacore status` shows which services run again."
    else:
        text = "All managed services are stopped, until the next boot or `hacore cluster shutdown --cancel`."
    print_answer(answer, [format_paragraph(text)])


@command
def device(
    node: OptionalNode,
    agent: str | None,
    *,
    plain: tuple[tuple[str, str], ...] = option(
        "A parameter of the agent.", "--set", metavar="NAME=VALUE", type=_split_assignment
    ),
    secret: tuple[tuple[str, str], ...] = option(
        "A parameter that each node reads from FILE.", metavar="NAME=FILE", type=_split_assignment
    ),
    remove: bool = option("Remove all devices of NODE."),
    level: int | None = option("Add to this level, or remove only this level.", type=click.IntRange(1), metavar="N"),
    timeout_s: float = seconds(
        f"For the test (default: {QUERY_TIMEOUT_S:g}s).", default=QUERY_TIMEOUT_S, show_default=False
    ),
) -> None:
    """Add, test or remove the fence devices that can switch NODE off.

    \b
    Examples:
      hacore node device node1 fence_ipmilan --set ip=10.0.0.11 --set lanplus=1 \\
          --set username=admin --secret password=/etc/hacore/ipmi-password
      hacore node device node1            test its devices; this switches nothing
      hacore node device node1 --remove
      hacore node device                  list all devices, and the usable agents

    Fence devices are optional, except in a pair. Without one, the services of a lost node are recovered once its
    watchdog must have reset it. With one, they are recovered as soon as the device reports that it has switched the
    node off. With the setting power_on, hacore switches it on again after the failover, at most once per day.

    AGENT is from the package fence-agents, which every node needs. It must be able to cut a node's power and to report
    that. Its manual page lists its parameters, which are checked before anything is stored. Pass passwords with
    --secret: FILE contains only the password, and must exist on every node. --set refuses them, because other users can
    read command lines, and because it stores parameters in plain text.

    Each new device becomes a new level, and the levels are tried in order until one succeeds. With --level, a device
    joins an existing level, whose devices are used together, such as those of two power supplies.

    Run the test on every node, because each must reach the devices of the others. A device that reports off although
    NODE is running controls another machine.

    Exit codes: 0 done; 1 refused, or a tested device does not work; 2 usage error.
    """
    if remove and (agent or not node):
        raise click.UsageError("--remove requires NODE, and takes no AGENT; --level chooses among its devices")
    if not agent and (plain or secret or (level and not remove)):
        raise click.UsageError("to add a device, give NODE and AGENT")
    if not node:
        _list_devices()
    elif agent:
        secrets = {name: Secret(file) for name, file in secret}
        added = open_cluster().add_fence_device(node, agent, secrets | dict(plain), level=level)
        report_change(added, f"added {agent} for {node}; test it with `hacore node device {node}`")
    elif remove:
        devices = "the devices" if level is None else f"level {level}"
        report_change(open_cluster().remove_fence_devices(node, level=level), f"removed {devices} of {node}")
    else:
        _test_devices(node, timeout_s)


def _list_devices() -> None:
    try:
        shown = mask_secrets(dump(open_cluster().settings().fencing))
        lines = [
            wrap(f"{it['agent']} {format_parameters(it['parameters'])}", f"{node}  level {number}  ", "    ")
            for node, levels in sorted(shown.items())
            for number, devices in enumerate(levels, 1)
            for it in devices
        ]
        print_answer(shown, lines or ["no fence devices; nodes are fenced by their watchdogs"])
    finally:  # a pair must choose its agents before it has a store
        if not is_json():
            _list_agents()


def _list_agents() -> None:
    from hacore.admin.machine.fence_devices import find_agents

    by_reason = defaultdict(list)
    for agent, reason in find_agents(VALIDATION_TIMEOUT_S).items():
        by_reason[reason].append(agent)
    usable = ", ".join(by_reason.pop("", ()))
    click.echo()
    print_paragraph(f"usable agents: {usable}" if usable else "no usable agents here; install the package fence-agents")
    for reason, agents in sorted(by_reason.items()):
        print_paragraph(f"not usable: {', '.join(agents)}: {reason}")


def _test_devices(node: str, timeout_s: float) -> None:
    cluster = open_cluster()
    levels = mask_secrets(dump(cluster.settings().fencing)).get(node, [])
    answers, lines = cluster.query_fence_devices(node, timeout_s), []
    for answer, stored in zip(answers, chain(*levels), strict=False):
        lines.append(f"level {answer.level}  {answer.agent}  {answer.state}  {answer.duration_s:.1f} s")
        lines += (wrap(text, "  ") for text in (format_parameters(stored["parameters"]), answer.problem) if text)
    print_answer(dump(answers), lines)
    sys.exit(1 if any(answer.problem for answer in answers) else 0)


@command
def fence(
    directory: Directory,
    node: Node,
    *,
    already_off: bool = option("Only confirm that NODE is powered off."),
    yes: Yes,
    wait_s: Wait,
) -> None:
    """Switch NODE off or reset it, and recover its services on other nodes.

    \b
    Examples:
      hacore node fence node3
      hacore node fence node3 --already-off    you have checked that it is off

    Use it if NODE is faulty in a way that hacore cannot detect: a service cannot be stopped, or a disk or a network
    card fails now and then. If NODE still works, move its services away instead: `hacore node drain NODE`.

    The fence devices of NODE switch it off, and it stays off until you power it on. Without devices, or if they fail,
    its watchdog resets it, and it rejoins. That holds even if its services are declared safe to kill, unless NODE
    cannot read the store: it then acts as any isolated node. A node whose services are all stopped is not reset,
    because its watchdog is closed.

    In a pair, this also works while the store is down. Run it on the other machine, as root; it then takes the store
    over.

    --already-off switches nothing: you confirm that NODE is powered off. If it is still running, its services will run
    twice and may corrupt data. `hacore status` asks for this when hacore cannot determine whether they still run:
    after a restore, or if NODE has failed during an update, or together with the nodes that could have kept its
    services running. The confirmation is refused while a fence device of NODE reports on.
    """
    try:
        cluster = open_cluster()
        here = ", ".join(cluster.check_fencing(node)) or "no services"
    except StoreUnavailableError:
        if already_off or not load_config(directory).is_pair:
            raise
        from hacore.admin.api.setup.recover import fence_peer

        confirm(f"The store is down. Switch {node} off, and continue on this machine alone?", yes)
        fence_peer(directory, node, print_step)
        text = f"{node} is off, and this machine has taken over; {node} rejoins when you switch it on"
        print_answer(Change(changed=True), [format_paragraph(text)])
        return
    if already_off:
        confirm(
            f"If {node} is still running, its services will run twice and may corrupt data. Is {node} powered off?", yes
        )
        operation = cluster.confirm_off(node)
    else:
        confirm(f"Everything on {node} will end by force ({here}). Continue?", yes)
        operation = cluster.fence(node)
    report(operation, wait_s, f"Requested the fencing of {node}.")
