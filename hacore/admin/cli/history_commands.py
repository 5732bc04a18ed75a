"""The commands that show what has happened, and why: ``why`` and ``history``."""

from __future__ import annotations

from contextlib import suppress
from datetime import UTC, datetime

import click

from hacore.admin.cli.api_calls import read_cluster
from hacore.admin.cli.completion import ServiceOrNode
from hacore.admin.cli.output import print_answer, print_warnings, wrap
from hacore.admin.cli.parameters import command, option
from hacore.admin.explain.time_text import format_time
from hacore.core.documents.time_units import parse_duration
from hacore.core.errors import InvalidInputError, StoreError
from hacore.linux.clock import time_of_day_s


@command
def why(
    subject: ServiceOrNode,
    *,
    verbose: bool = option("Add the timeline, with the protocol's rows.", "-v", "--verbose"),
) -> None:
    """Explain the state of a service, a node or the whole cluster, in one paragraph.

    \b
    Examples:
      hacore why proc:web    why it is down, or why it has moved
      hacore why node2       why it was fenced or reset
      hacore why             what the cluster is waiting for

    For a service that is down, the answer has the cause, what happens next, and what to do. For one that runs, it has
    the reason for its last move or restart. For a node, it has the last fencing, reset or outage. The answer is the
    same on every node, and names the evidence that it lacks.

    Exit codes: 0 explained; 1 the name is unknown, or the store cannot be read.
    """
    from hacore.admin.api.store_outage import diagnose_outage

    try:
        answer = read_cluster().why(subject)
    except StoreError:
        print_warnings(diagnose_outage(click.get_current_context().obj).warnings)
        raise
    lines = [wrap(" ".join([answer.text, *(f"Missing evidence: {text}." for text in answer.missing)]))]
    if verbose and answer.timeline:
        lines.append(f"\nTimeline, in seconds from {format_time(answer.at_s)}:")
        lines += (wrap(step.text, f"{step.at_s - answer.at_s:+z9.2f}  ") for step in answer.timeline)
    print_answer(answer, lines)


def _parse_since(text: str) -> float:
    with suppress(ValueError):
        date = datetime.fromisoformat(text.removesuffix(" UTC"))
        return date.replace(tzinfo=date.tzinfo or UTC).timestamp()
    try:
        return time_of_day_s() - parse_duration(text)
    except InvalidInputError:
        raise click.BadParameter("write an age (2h) or a date (2026-12-24)") from None


@command
def history(
    subject: ServiceOrNode,
    *,
    since_s: float | None = option(
        "Omit earlier entries: an age such as 30min, or a date and time in UTC.", metavar="TIME", type=_parse_since
    ),
    limit: int = option("List only the latest entries.", "-n", "--limit", type=click.IntRange(1), default=50),
    verbose: bool = option("Add the protocol's steps and rows.", "-v", "--verbose"),
) -> None:
    """List what has happened to services and nodes, and who changed what.

    \b
    Examples:
      hacore history                     the latest entries
      hacore history proc:web            those about a service
      hacore history node2 --since 30d   those about a node, in the last 30 days
      hacore history --since "2026-12-24 18:00" --limit 1000 --json

    The history is in the store, so it is the same on every node. Times are in UTC. Passwords and environment variables
    appear as `***`.
    """
    report = read_cluster().history(subject, since_s=since_s or 0.0, limit=limit, verbose=verbose)
    lines = [wrap(f"Missing: {text}.") for text in report.missing]
    if report.omitted:
        lines.append(f"Earlier entries: {report.omitted}. To list them, raise --limit.")
    if report.entries:
        lines.append(f"{'TIME (UTC)':19}  EVENT")
        lines += [wrap(entry.text, f"{entry.time.removesuffix(' UTC')}  ") for entry in report.entries]
    else:
        lines.append(
            wrap(f"The history has no such entries about {subject}." if subject else "The history has no such entries.")
        )
    print_answer(report, lines)
