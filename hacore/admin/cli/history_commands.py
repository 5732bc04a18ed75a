"""The commands that show what has happened, and why: ``why`` and ``history``."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import asdict
from datetime import UTC, datetime
from textwrap import fill
from typing import TYPE_CHECKING

import click

from hacore.admin.cli.api_calls import read_cluster
from hacore.admin.cli.completion import complete_node, complete_service, node_argument, service_argument
from hacore.admin.cli.options import json_option
from hacore.admin.cli.output import format_columns, print_answer
from hacore.core.errors import StoreError
from hacore.linux.clock import time_of_day_s

if TYPE_CHECKING:
    from hacore.admin.explain.why import Answer

WIDTH = 110
INDENT = 13 * " "

WHY_HELP = """Explain why something happened, with times and evidence.

The answer is from the history and the documents in the store, so it is the same on every node. It names the evidence
that it lacks.

Times are in seconds, counted from the explained event. Ids in brackets are rows of the protocol's tables.

\b
Examples:
  hacore why fenced node2                  why this node was fenced or reset last
  hacore why outage node2                  how this node got through its last outage of the store, or crash of its LRM
  hacore why moved proc:web                why this service moved to another node last
  hacore why waiting                       what the cluster is waiting for
  hacore why waiting proc:web              why this service does not start, or what else it waits for

\b
Exit codes: 0 explained; 1 no such event is known, or the store cannot be read.
"""


@click.group(help=WHY_HELP)
def why() -> None:
    pass


def _print(answer: Answer, as_json: bool) -> None:
    print_answer(asdict(answer), _format_answer(answer), as_json)


@why.command(short_help="Explain why a node was fenced.")
@node_argument
@json_option
def fenced(node: str, as_json: bool) -> None:
    """Explain why NODE was fenced or reset last."""
    _print(read_cluster().why().fenced(node), as_json)


@why.command(short_help="Explain why a node kept or killed its services.")
@node_argument
@json_option
def outage(node: str, as_json: bool) -> None:
    """Explain the last time that the LRM of NODE had its lease extended, killed its services, or resumed."""
    _print(read_cluster().why().outage(node), as_json)


@why.command(short_help="Explain why a service moved.")
@service_argument
@json_option
def moved(sid: str, as_json: bool) -> None:
    """Explain why SERVICE moved to another node last."""
    _print(read_cluster().why().moved(sid), as_json)


@why.command(short_help="Explain what a service or the cluster waits for.")
@click.argument("sid", metavar="[SERVICE]", default="", shell_complete=complete_service)
@json_option
def waiting(sid: str, as_json: bool) -> None:
    """Explain what SERVICE, or the whole cluster, waits for now."""
    from hacore.admin.api.status_reader import diagnose_outage

    try:
        _print(read_cluster().why().waiting(sid), as_json)
    except StoreError:
        for condition in diagnose_outage(click.get_current_context().obj):
            click.echo(f"warning: {condition.text}", err=True)
        raise


def _format_answer(answer: Answer) -> Iterator[str]:
    yield click.style(fill(answer.short, WIDTH), bold=True)
    yield f"When: {answer.date}"
    for step in answer.then:
        yield fill(f"{step.at - answer.at:+z9.2f} s  {step.text}", WIDTH, subsequent_indent=INDENT)
    yield from (fill(f"Missing evidence: {text}.", WIDTH) for text in answer.missing)


UNITS_S = {"s": 1, "m": 60, "h": 3600, "d": 86_400}

HISTORY_HELP = """List the master's decisions with their reasons, events on the nodes, and the changes by operators.

The history is in the store, so it is the same on every node. Each line names the node that recorded it, or the
operator's user and host. The configurations of services and fence devices are hidden.

\b
Examples:
  hacore history                           the latest entries
  hacore history proc:web                  those about a service
  hacore history node2 --since 30d         those about a node, in the last 30 days
  hacore history --since "2026-12-24 18:00" --limit 1000 --json
"""


def _parse_since(_: click.Context, __: click.Parameter, text: str | None) -> float:
    if text is None:
        return 0.0
    if age := re.fullmatch(r"(\d{1,9})([smhd])", text):
        return max(0.0, time_of_day_s() - int(age[1]) * UNITS_S[age[2]])
    try:
        date = datetime.fromisoformat(text.removesuffix(" UTC"))
    except ValueError:
        raise click.BadParameter(f"'{text}': write an age, such as 2h or 30d, or a time, such as 2026-12-24") from None
    return max(0.0, date.replace(tzinfo=date.tzinfo or UTC).timestamp())


def _complete_subject(ctx: click.Context, parameter: click.Parameter, typed: str) -> list[str]:
    return [*complete_service(ctx, parameter, typed), *complete_node(ctx, parameter, typed)]


@click.command(help=HISTORY_HELP)
@click.argument("subject", metavar="[SERVICE|NODE]", default="", shell_complete=_complete_subject)
@click.option(
    "--since",
    "since_s",
    metavar="TIME",
    callback=_parse_since,
    help="Omit earlier entries: an age in s, m, h or d, or a date and time in UTC.",
)
@click.option(
    "-n", "--limit", type=click.IntRange(min=1), default=50, show_default=True, help="List only the latest entries."
)
@json_option
def history(subject: str, since_s: float, limit: int, as_json: bool) -> None:
    report = read_cluster().history(subject, since_s=since_s, limit=limit)
    rows = [(row.time, f"{row.user}@{row.host}" if row.user else row.host, row.text) for row in report.entries]
    lines = [f"Missing: {text}." for text in report.missing]
    if report.omitted:
        lines.append(f"{report.omitted} earlier entries are not listed; raise --limit.")
    about = f" about {subject}" if subject else ""
    lines += format_columns(rows) or [f"The history has no such entries{about}."]
    print_answer(asdict(report), lines, as_json)
