"""The result of ``hacore history``."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from msgspec import Struct
from msgspec.structs import replace

from hacore.admin.api.change_wording import describe_values
from hacore.admin.explain.incidents import INCIDENT_S
from hacore.admin.explain.time_text import format_time
from hacore.admin.explain.wording import (
    FAILURE_EVENTS,
    describe_entry,
    describe_gaps,
    describe_step,
    find_chain,
    is_internal,
)
from hacore.core.errors import ArgumentError
from hacore.node.history.cluster_history import ClusterHistory, Entry


class HistoryEntry(Struct, frozen=True):
    """A decision of a master, an event on a node, or a change by an operator."""

    time: str
    """In UTC, by the clock of ``host``."""
    at_s: float
    """The same in seconds since 1970."""
    host: str
    """The node that has recorded the entry, or the host name of the operator's machine."""
    user: str | None
    """The operator's login name; None for the entries of daemons."""
    event: str
    services: list[str]
    nodes: list[str]
    """The nodes that the entry is about; for a move, the old and the new one."""
    text: str


class HistoryReport(Struct, frozen=True):
    """The result of ``Cluster.history``."""

    entries: list[HistoryEntry]
    """The oldest first."""
    omitted: int
    """How many earlier entries exceed the limit."""
    missing: list[str]
    """Which entries of the requested time were dropped, because the history is bounded."""


def report_history(
    history: ClusterHistory, subject: str, since_s: float, limit: int | None, *, verbose: bool = False
) -> HistoryReport:
    """See ``Cluster.history``."""
    if limit is not None and limit < 1:
        raise ArgumentError(f"limit is {limit}, but must be at least 1")
    found = [entry for entry in history.entries if entry.at_s >= since_s and _is_about(entry, subject)]
    if not verbose:
        found = _drop_retries(history, _join_problems(entry for entry in found if not is_internal(history, entry)))
    shown = found[-limit:] if limit else found
    begin_s = shown[0].at_s if len(shown) < len(found) else since_s
    missing = describe_gaps(history, begin_s, *history.dropped_until_s)
    describe = describe_step if verbose else describe_entry
    entries = []
    for entry in shown:
        time = format_time(entry.at_s)
        text = describe(history, entry) + describe_values(entry)
        user = entry.user or None
        nodes = _list_nodes(entry)
        entries.append(HistoryEntry(time, entry.at_s, entry.host, user, entry.event, entry.services, nodes, text))
    return HistoryReport(entries, len(found) - len(shown), missing)


def search_history(history: ClusterHistory, text: str, limit: int) -> HistoryReport:
    """Return the latest entries whose sentence contains the text, in upper or lower case."""
    whole = report_history(history, "", 0.0, None)
    found = [entry for entry in whole.entries if text.casefold() in entry.text.casefold()]
    shown = found[-limit:]
    return HistoryReport(shown, len(found) - len(shown), whole.missing)


def has_entries_about(history: ClusterHistory, subject: str) -> bool:
    """Whether the history names this service or node, which may have been removed since."""
    return any(_is_about(entry, subject) for entry in history.entries)


def _is_about(entry: Entry, subject: str) -> bool:
    return subject in {"", *entry.services, *_list_nodes(entry)}


def _join_problems(entries: Iterable[Entry]) -> list[Entry]:
    """Join each failure with the entry before it that has its reason."""
    joined: dict[int, Entry] = {}
    problems: dict[tuple[str, ...], int] = {}
    for index, entry in enumerate(entries):
        joined[index], key = entry, (*entry.services, entry.node)
        earlier = problems.pop(key, None)
        if entry.event == "operation_failed":
            problems[key] = index
        elif entry.event in FAILURE_EVENTS and earlier is not None and entry.at_s - joined[earlier].at_s < INCIDENT_S:
            joined[index] = replace(entry, about=joined.pop(earlier).about | entry.about)
    return [*joined.values()]


def _drop_retries(history: ClusterHistory, entries: Sequence[Entry]) -> list[Entry]:
    """Of a service's attempts to start, keep the last move, and the last of equal failures, with their number."""
    kept = dict(enumerate(entries))
    attempts: dict[tuple[str, ...], dict[object, list[int]]] = {}
    for index, entry in enumerate(entries):
        services, is_failure = tuple(entry.services), entry.event == "start_failed"
        if not (is_failure or _is_move_to_next_attempt(history, entry)):
            attempts.pop(services, None)
            continue
        kind = (entry.node, frozenset(entry.about.items())) if is_failure else "move"
        if alike := attempts.setdefault(services, {}).setdefault(kind, []):
            del kept[alike[-1]]
            kept[index] = replace(entry, about=entry.about | {"times": str(len(alike) + 1)})
        alike.append(index)
    return [*kept.values()]


def _is_move_to_next_attempt(history: ClusterHistory, entry: Entry) -> bool:
    chain = find_chain(history, entry.services[0], entry) if entry.services and "moved_to" in entry.about else []
    return any("START_FAILED" in facts for first in chain[:1] for _, facts in first.rows)


def _list_nodes(entry: Entry) -> list[str]:
    return [node for node in (entry.node, entry.about.get("moved_to")) if node]
