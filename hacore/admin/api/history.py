"""The results of ``hacore history`` and ``hacore why``."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass

from hacore.admin.api.status_reader import StatusReader
from hacore.admin.api.store_access import read_unchecked
from hacore.admin.explain.pending import explain_waiting
from hacore.admin.explain.why import Answer, explain_fencing, explain_move, explain_outage
from hacore.admin.explain.wording import describe_entry, describe_gaps, format_time
from hacore.core.documents.validation import DocumentFilter
from hacore.core.errors import ArgumentError, StoreError
from hacore.core.protocol.requests import Snapshot
from hacore.linux.clock import time_of_day_s
from hacore.node.history.cluster_history import ClusterHistory, Entry
from hacore.node.history.history_store import read_history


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


def report_history(history: ClusterHistory, subject: str, since_s: float, limit: int | None) -> HistoryReport:
    """See ``Cluster.history``."""
    if limit is not None and limit < 1:
        raise ArgumentError(f"limit is {limit}, but must be at least 1")
    found = [
        entry
        for entry in history.entries
        if entry.at_s >= since_s and subject in {"", *entry.services, *_list_nodes(entry)}
    ]
    shown = found[-limit:] if limit else found
    begin_s = shown[0].at_s if len(shown) < len(found) else since_s
    missing = describe_gaps(history, begin_s, *history.dropped_until_s)
    return HistoryReport([_publish(history, entry) for entry in shown], len(found) - len(shown), missing)


def _publish(history: ClusterHistory, entry: Entry) -> HistoryEntry:
    text, nodes = describe_entry(history, entry), _list_nodes(entry)
    return HistoryEntry(
        format_time(entry.at_s), entry.at_s, entry.host, entry.user or None, entry.event, entry.services, nodes, text
    )


def _list_nodes(entry: Entry) -> list[str]:
    return [node for node in (entry.node, entry.about.get("moved_to")) if node]


class Explainer:
    """The result of ``Cluster.why``. Its methods read the store, and raise NotFoundError without such an event."""

    def __init__(self, reader: StatusReader) -> None:
        self._store, self._reader = reader.store, reader

    def fenced(self, node: str) -> Answer:
        """Explain why the node was fenced or reset last."""
        return explain_fencing(*self._read(), node, time_of_day_s())

    def outage(self, node: str) -> Answer:
        """Explain the last time that the node's LRM had its lease extended, killed its services, or resumed."""
        return explain_outage(*self._read(), node)

    def moved(self, sid: str) -> Answer:
        """Explain why the service moved to another node last."""
        return explain_move(*self._read(), sid)

    def waiting(self, sid: str = "") -> Answer:
        """Explain what the service, or else the whole cluster, waits for."""
        view, history = self._reader.read_view(), ClusterHistory()
        with suppress(StoreError):  # the history only adds details
            history = read_history(self._store)
        return explain_waiting(view, history, sid)

    def _read(self) -> tuple[ClusterHistory, Snapshot]:
        return read_history(self._store), DocumentFilter().apply(read_unchecked(self._store))
