"""The result of ``hacore history``."""

from __future__ import annotations

from dataclasses import dataclass

from hacore.admin.api.change_wording import describe_values
from hacore.admin.explain.wording import describe_entry, describe_gaps, describe_step, format_time, is_internal
from hacore.core.errors import ArgumentError
from hacore.node.history.cluster_history import ClusterHistory, Entry


@dataclass(frozen=True)
class HistoryEntry:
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


@dataclass(frozen=True)
class HistoryReport:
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
    found = [
        entry
        for entry in history.entries
        if entry.at_s >= since_s and subject in {"", *entry.services, *_list_nodes(entry)}
        if verbose or not is_internal(history, entry)
    ]
    shown = found[-limit:] if limit else found
    begin_s = shown[0].at_s if len(shown) < len(found) else since_s
    missing = describe_gaps(history, begin_s, *history.dropped_until_s)
    describe = describe_step if verbose else describe_entry
    return HistoryReport(
        [_publish(entry, describe(history, entry) + describe_values(entry)) for entry in shown],
        len(found) - len(shown),
        missing,
    )


def _publish(entry: Entry, text: str) -> HistoryEntry:
    nodes = _list_nodes(entry)
    return HistoryEntry(
        format_time(entry.at_s), entry.at_s, entry.host, entry.user or None, entry.event, entry.services, nodes, text
    )


def _list_nodes(entry: Entry) -> list[str]:
    return [node for node in (entry.node, entry.about.get("moved_to")) if node]
