"""``hacore why``: explain events from traces, in plain sentences."""

from __future__ import annotations

from dataclasses import asdict
from pathlib import Path
from textwrap import fill
from typing import TYPE_CHECKING

import click

from hacore.cli.completion import complete_node, complete_service
from hacore.cli.options import json_option, places_option
from hacore.cli.output import print_json

if TYPE_CHECKING:
    from hacore.trace.explain.decisions import Answer
    from hacore.trace.history import History

WIDTH = 110
INDENT = 13 * " "
MIN_SHOWN_S = 0.005
"""Shorter times are shown as "at that moment"."""

WHY_HELP = """Explain why something happened, from the traces of all nodes, with times and the trace lines as evidence.

Times are in seconds, counted from the explained event. Ids in brackets are rows of the protocol's tables.

\b
Examples:
  hacore why fenced node2                  why this node was fenced last
  hacore why outage node2                  how this node got through its last outage of the store, or crash of its LRM
  hacore why moved proc:web                why this service moved to another node last
  hacore why waiting                       what the cluster is waiting for
  hacore why waiting proc:web              why this service does not start, or what else it waits for
  hacore why waiting --trace t             the same for other traces: simulated, or copied from several machines

\b
Exit codes: 0 explained; 1 it did not happen during the traces; 2 there are no traces, or they cannot be read.
"""


@click.group(help=WHY_HELP, short_help="Explain why a node was fenced or a service moved.")
def why() -> None:
    pass


def _load_history(ctx: click.Context, places: tuple[Path, ...]) -> History:
    from hacore.api.traces import read_history
    from hacore.trace.reader import TraceError

    try:
        return read_history(ctx.obj, places)
    except TraceError as problem:
        click.echo(f"hacore: {problem}", err=True)
        ctx.exit(2)


@why.command(short_help="Explain why a node was fenced.")
@click.argument("node", shell_complete=complete_node)
@places_option
@json_option
@click.pass_context
def fenced(ctx: click.Context, node: str, places: tuple[Path, ...], as_json: bool) -> None:
    """Explain why NODE was fenced last: what failed first, and what followed."""
    from hacore.trace.explain.decisions import explain_fencing

    _print_answer(explain_fencing(_load_history(ctx, places), node), as_json)


@why.command(short_help="Explain why a node kept or killed its services.")
@click.argument("node", shell_complete=complete_node)
@places_option
@json_option
@click.pass_context
def outage(ctx: click.Context, node: str, places: tuple[Path, ...], as_json: bool) -> None:
    """Explain the last time that the LRM of NODE had its lease extended, killed its services, or resumed."""
    from hacore.trace.explain.last_outage import explain_outage

    _print_answer(explain_outage(_load_history(ctx, places), node), as_json)


@why.command(short_help="Explain why a service moved.")
@click.argument("sid", metavar="SERVICE", shell_complete=complete_service)
@places_option
@json_option
@click.pass_context
def moved(ctx: click.Context, sid: str, places: tuple[Path, ...], as_json: bool) -> None:
    """Explain why SERVICE moved to another node last."""
    from hacore.trace.explain.decisions import explain_move

    _print_answer(explain_move(_load_history(ctx, places), sid), as_json)


@why.command(short_help="Explain what a service or the cluster waits for.")
@click.argument("sid", metavar="[SERVICE]", default="", shell_complete=complete_service)
@places_option
@json_option
@click.pass_context
def waiting(ctx: click.Context, sid: str, places: tuple[Path, ...], as_json: bool) -> None:
    """Explain what SERVICE, or the whole cluster, waits for at the end of the traces."""
    from hacore.trace.explain.pending import explain_pending

    _print_answer(explain_pending(_load_history(ctx, places), sid), as_json)


def _print_answer(answer: Answer, as_json: bool) -> None:
    from hacore.trace.explain.failure_detection import ASSUMPTIONS

    if as_json:
        print_json(asdict(answer))
        return
    click.echo(click.style(fill(answer.short, WIDTH), bold=True))
    if answer.first:
        click.echo(
            f"What failed first, {_format_offset(answer.first.at - answer.at)}: {ASSUMPTIONS[answer.first.kind]}"
        )
    for sentence in answer.then:
        click.echo(fill(f"{sentence.at - answer.at:+9.2f} s  {sentence.text}", WIDTH, subsequent_indent=INDENT))
        for place in _group_lines(sentence.lines):
            click.echo(INDENT + click.style(place, dim=True))


def _group_lines(lines: tuple[str, ...]) -> list[str]:
    """Group places by file: FILE:NUMBER,NUMBER."""
    by_file: dict[str, list[str]] = {}
    for line in lines:
        path, _, number = line.rpartition(":")
        by_file.setdefault(path, []).append(number)
    return [f"{path}:{','.join(numbers)}" for path, numbers in by_file.items()]


def _format_offset(seconds: float) -> str:
    if abs(seconds) < MIN_SHOWN_S:
        return "at that moment"
    return f"{abs(seconds):.2f} s {'before' if seconds < 0 else 'after'}"
