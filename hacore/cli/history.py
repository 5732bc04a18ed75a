"""``hacore history``: list the decisions of the masters, and the changes by operators."""

from __future__ import annotations

import re
from dataclasses import asdict
from datetime import UTC, datetime

import click

from hacore.cli.completion import complete_node, complete_service
from hacore.cli.operations import open_cluster
from hacore.cli.options import json_option
from hacore.cli.output import format_columns, print_answer
from hacore.linux.clock import time_of_day_s

UNITS_S = {"s": 1, "m": 60, "h": 3600, "d": 86_400}

HELP = """List the master's decisions with their reasons, events on the nodes, and the changes by operators.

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


@click.command(help=HELP, short_help="List decisions, and who changed what.")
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
    report = open_cluster().history(subject, since_s=since_s, limit=limit)
    rows = [(row.time, f"{row.user}@{row.host}" if row.user else row.host, row.text) for row in report.entries]
    lines = [
        *(f"Missing: {text}." for text in report.missing),
        *([f"{report.omitted} earlier entries are not listed; raise --limit."] if report.omitted else []),
        *(format_columns(rows) or [f"The history has no such entries{f' about {subject}' if subject else ''}."]),
    ]
    print_answer(asdict(report), lines, as_json)
