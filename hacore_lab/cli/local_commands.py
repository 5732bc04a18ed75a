"""``hacore local``: an emulated cluster on this machine, and its demo."""

from __future__ import annotations

import json
import shlex
import sys
from pathlib import Path
from typing import Any, Literal

import click

from hacore.admin.api import node_queries
from hacore.admin.cli.json_output import is_json, print_json_line
from hacore.admin.cli.options import PATH, Directory
from hacore.admin.cli.output import print_answer
from hacore.admin.cli.parameters import from_signature, option
from hacore.admin.cli.results import Change
from hacore.admin.cli.terminal import style
from hacore_lab.cli.lab_output import fit_lines
from hacore_lab.local.event_feed import narrate


@click.group()
def local() -> None:
    """Run a whole cluster on this machine, to try hacore: nodes are process trees with emulated watchdogs and power.

    \b
    Examples:
      hacore local demo                    watch two failovers and an update
      hacore -C ~/c local up               run three nodes until Ctrl-C
      hacore -C ~/c local power node1 off  power one of them off
    """


@local.command(short_help="Show two failovers and an update; check that no service runs twice.")
@from_signature
def demo(
    *,
    keep: Path | None = option("Use DIR, and keep traces and logs in it.", type=PATH, metavar="DIR"),
) -> None:
    """Show failover on this machine, with three nodes and four services.

    \b
    Example:
      hacore local demo

    \b
    1. kill     SIGKILL all of hacore on one node, whose watchdog then resets it
    2. hang     SIGSTOP the daemon that runs the services of another node
    3. update   restart that daemon on a third node, as a package update would

    After 1 and 2 the services must start on other nodes; during 3 they must keep running. The timeline shows the main
    decisions of the daemons, from their traces, and the resets by the emulated hardware. An overlap detector outside
    the cluster checks that no service runs twice: each service locks a file of its own, and a second instance finds it
    locked.

    The timeouts are short, but safe; see `hacore cluster timing`. Nothing is left running. --json prints the
    timeline and the verdict as JSON lines.

    Exit codes: 0 all services were recovered, none ran twice, and none was disturbed needlessly; 1 otherwise; 2 usage
    error.
    """
    from hacore_lab.local.demo import run_demo

    def print_event(event: dict[str, Any]) -> None:
        if is_json():
            print_json_line(event)
        elif "title" in event:
            click.echo(style(f"\n{event['title']}", bold=True))
        elif sentence := narrate(event):
            click.echo(f"{event['t']:6.1f} s  {sentence}")

    verdict = run_demo(keep, print_event)
    print_answer(verdict, [fit_lines(_format_verdict(verdict))])
    sys.exit(0 if verdict["ok"] else 1)


def _format_verdict(verdict: dict[str, Any]) -> str:
    lines = [style("\nVerdict", bold=True)]
    for fault in verdict["faults"]:
        what = f"{fault['seconds']:.2f} s" if fault["ok"] else style("NOT", fg="red")
        lines.append(f"  {fault['name']:<8} {fault['expectation']}: {what}")
    count = len(verdict["overlaps"])
    overlaps = style(str(count), fg="red") if count else "none"
    lines.append(f"  overlap  services that ran twice: {overlaps}")
    lines.append(f"  traces   {_format_trace(verdict['trace'])}")
    bounds = f"{verdict['bound_s']:.1f} s, or {verdict['bound_with_master_s']:.1f} s if the managing node fails"
    lines.append(f"  limit    a failover may take {bounds}")
    lines.append("  ok" if verdict["ok"] else style("  FAILED", fg="red"))
    return "\n".join(lines)


def _format_trace(trace: dict[str, Any]) -> str:
    if trace["problems"]:
        return style("\n           ".join(trace["problems"]), fg="red")
    return f"all {trace['rows']} steps of the daemons were safe, and as the protocol demands"


_UP_SENTENCES = {
    "leftovers_killed": "Processes of an earlier run were killed.",
    "cluster_up": """The local cluster starts, and runs until you press Ctrl-C. In another terminal:
  export HACORE_DIR={directory}
  hacore status       # the cluster is ready when all nodes are online
  hacore add --help   # how to add a service""",
    "node_up": "{node} boots.",
    "boot_failed": "{node} cannot boot: {reason}",
    "node_off": "{node} has shut down.",
    "node_died": "{node} has ended with exit code {code}.",
    "watchdog_reset": "The watchdog resets {node}, which ends everything on it.",
    "power_on": "{node} is powered on.",
    "power_off": "{node} is powered off.",
    "power_reset": "{node} is reset.",
    "cluster_stopping": "The nodes shut down; press Ctrl-C again to kill them.",
    "cluster_down": "The local cluster has stopped.",
}
"""By the event of the emulated hardware."""


def _parse_stored_timing(text: str) -> tuple[str, Any]:
    name, _, value = text.partition("=")
    try:
        return name, json.loads(value)
    except json.JSONDecodeError:
        raise click.BadParameter("write NAME=NUMBER, such as round_s=0.5") from None


@local.command(short_help="Run a local cluster on this machine.")
@from_signature
def up(
    directory: Directory,
    *,
    nodes: int = option("Number of nodes.", default=3, type=click.IntRange(1, 32)),
    boot_s: float = option("Seconds until a stopped node boots again.", default=2.0),
    timing: tuple[tuple[str, Any], ...] = option(
        "A value of `hacore cluster timing --verbose`, such as round_s=0.5; may be repeated.",
        "--set",
        metavar="NAME=NUMBER",
        type=_parse_stored_timing,
    ),
) -> None:
    """Run a local cluster: N nodes as process trees on this machine, until Ctrl-C.

    \b
    Examples:
      hacore -C ~/c local up --nodes 3
      hacore -C ~/c add proc:web --node node1 --set directory=/srv/web \\
          --command "exec python3 -m http.server 8000 --bind 127.0.0.1"
      hacore -C ~/c status
      hacore -C ~/c local power node1 off

    Each node has an emulated power supply and hardware watchdog. When its watchdog expires, all processes of the node
    are killed, including its services, and the node boots again after --boot seconds.

    DIR (see `hacore -C DIR`) is created if it does not exist. An existing cluster in DIR continues; --nodes and --set
    apply to a new one only. --json prints each event as a JSON line.
    """
    from hacore_lab.local.emulated_cluster import run_local_cluster

    def print_event(event: dict[str, Any]) -> None:
        if is_json():
            print_json_line(event)
            return
        sentence = _UP_SENTENCES.get(event["event"], "{event}")  # an error here would end all nodes
        click.echo(sentence.format(directory=shlex.quote(str(directory)), **event))

    run_local_cluster(directory, nodes, dict(timing), boot_s, print_event)


@local.command(short_help="Power a local node off or on, or reset it.")
@from_signature
def power(directory: Directory, name: str, to: Literal["off", "on", "reset"]) -> None:
    """Power the node NAME of a local cluster off or on, or reset it.

    \b
    Example:
      hacore local power node1 off

    Its processes are killed without warning, as in a power failure.
    """
    was_off = name in node_queries.call_cluster(directory, {"do": "status"})["switched_off"]
    is_changed = to == "reset" or was_off != (to == "off")
    node_queries.call_cluster(directory, {"do": "power", "node": name, "to": to})
    print_answer(Change(changed=is_changed), [f"{name} is {to}; see `hacore status --watch`"])
