"""``hacore local demo``: three failures in a local cluster of three nodes."""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import Any

import click

from hacore.cli.options import timing_option
from hacore.lab.local.narration import narrate

HELP = """Show failover on this machine, with three nodes and four services.

\b
1. kill     SIGKILL every daemon of one node, and prevent their restart (the watchdog resets the node)
2. freeze   SIGSTOP the LRM of another node
3. update   restart the LRM of a third node, as a package update would

After 1 and 2 the services must start on other nodes; during 3 they must keep running. The timeline shows the main
decisions of the daemons, from their traces, and the resets by the emulated hardware. An overlap detector outside the
cluster checks that no service runs twice: each service locks a file of its own, and a second instance finds it locked.

The timeouts are short, but safe; see `hacore timing`. Nothing is left running.

\b
Exit codes: 0 all services were recovered, none ran twice, and none was disturbed needlessly; 1 otherwise;
  2 usage error.
"""


@click.command(help=HELP, short_help="Show two failovers and an update; check that no service runs twice.")
@click.option("--keep", type=click.Path(path_type=Path), metavar="DIR", help="Use DIR, and keep traces and logs in it.")
@click.option("--verbose", "-v", is_flag=True, help="Print every event with its fields, instead of sentences.")
@click.option("--json", "as_json", is_flag=True, help="Print the timeline and the verdict as JSON lines.")
@timing_option
def demo(keep: Path | None, timing: dict[str, Any], verbose: bool, as_json: bool) -> None:
    from hacore.lab.local.demo import run_demo

    def print_event(event: dict[str, Any]) -> None:
        if text := json.dumps(event) if as_json else _format_event(event, verbose):
            click.echo(text)

    verdict = run_demo(keep, timing, print_event)
    click.echo(json.dumps(verdict) if as_json else _format_verdict(verdict))
    sys.exit(0 if verdict["ok"] else 1)


def _format_event(event: dict[str, Any], verbose: bool) -> str:
    if "title" in event:
        return click.style(f"\n{event['title']}", bold=True)
    if not verbose:
        return (sentence := narrate(event)) and f"{event['t']:6.1f} s  {sentence}"
    about = " ".join(f"{key}={value}" for key, value in event["about"].items())
    return f"{event['t']:7.2f} s  {event['actor']:<16} {event['event']:<18} {about}"


def _format_verdict(verdict: dict[str, Any]) -> str:
    lines = [click.style("\nVerdict", bold=True)]
    for fault in verdict["faults"]:
        what = f"{fault['seconds']:.2f} s" if fault["ok"] else click.style("NOT", fg="red")
        lines.append(f"  {fault['name']:<8} {fault['expectation']}: {what}")
    count = len(verdict["overlaps"])
    lines.append(f"  overlap  services that ran twice: {click.style(str(count), fg='red') if count else 'none'}")
    lines.append(f"  traces   {_format_trace(verdict['trace'])}")
    bounds = f"{verdict['bound_s']:.1f} s, with the master {verdict['bound_with_master_s']:.1f} s"
    lines.append(f"  worst case by the settings: {bounds}")
    lines.append("  ok" if verdict["ok"] else click.style("  FAILED", fg="red"))
    return "\n".join(lines)


def _format_trace(trace: dict[str, Any]) -> str:
    if trace["problems"]:
        return click.style("\n           ".join(trace["problems"]), fg="red")
    return f"{trace['rows']} rows fired, as the tables allow; no safety property violated in {trace['lines']} lines"
