"""Derive the entries of the history from the requests of a daemon and their answers. This does no input or output."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from hacore.documents.schema import STATUS
from hacore.explain.history.decisions import Decision
from hacore.explain.history.entries import DOCUMENT_BY_EVENT, Entry, shorten
from hacore.protocol.requests import (
    JSON,
    Committed,
    EmitEvent,
    Request,
    RowDecision,
    RowFired,
    Snapshot,
    Transact,
    Unavailable,
)

KILL_EVENTS = ("services_killed", "reset_needed", "kill_failed")
"""A failed kill comes last, because it is repeated until one of the others follows."""
OUTAGE_EVENTS = frozenset({*KILL_EVENTS, "lease_extended", "lrm_resumed"})
RENEWED_ROWS = frozenset({"lrm.active.guarded", "lrm.maintenance.guarded"})
"""After these rows, the deadline rests on a confirmed lock."""
DECISION_EVENTS = frozenset({"node_state", "service_state"})
"""These entries are derived from the master's transactions, because its events lack the reasons."""


class DaemonObserver:
    """Follows one process run of a CRM or an LRM. With ``boot``, the machine's boot id, it records the start, too."""

    def __init__(self, node: str, boot: str = "") -> None:
        self._node, self._unrecorded_boot = node, boot
        self._snapshot = Snapshot({}, 0)
        self._rows: tuple[RowDecision, ...] = ()
        self._unconfirmed: tuple[Decision, float] | None = None
        """A decision that was written without an answer, and its time."""
        self._fencing_causes: dict[str, str] = {}
        self._renewed_s, self._outage_events = 0.0, set[str]()

    def observe(self, request: Request[Any], answer: object, at_s: float) -> Iterable[Entry]:
        """Return the entries for a request; a false value if it has none. ``at_s`` is the time of day.

        The entries of a decision take time with many services, so they are computed only when they are iterated.
        """
        if isinstance(answer, Snapshot):
            return self._observe_read(answer, at_s)
        if isinstance(request, RowFired):
            return self._observe_row(request, at_s)
        if isinstance(request, EmitEvent):
            return self._observe_event(request, at_s)
        if isinstance(request, Transact) and STATUS in request.writes:
            return self._observe_decision(request.writes[STATUS], answer, at_s)
        return []

    def _make_entry(self, event: str, at_s: float, **fields: Any) -> Entry:
        return Entry(round(at_s, 3), self._node, event, self._snapshot.revision, **fields)

    def _observe_read(self, snapshot: Snapshot, at_s: float) -> Iterable[Entry]:
        self._snapshot, status = snapshot, snapshot[STATUS]
        if boot := self._unrecorded_boot:
            self._unrecorded_boot = ""
            return [self._make_entry("node_started", at_s, node=self._node, about={"boot": boot})]
        if self._unconfirmed and status.revision != self._unconfirmed[0].seen[STATUS].revision:
            (decision, decided_s), self._unconfirmed = self._unconfirmed, None
            if decision.status == status.value:
                return self._describe(decision, decided_s, status.revision)
        return ()

    def _observe_row(self, fired: RowFired, at_s: float) -> list[Entry]:
        self._rows = fired.decisions or self._rows
        if fired.row not in RENEWED_ROWS:
            return []
        since_s, self._renewed_s = self._renewed_s, round(at_s, 3)
        if not self._outage_events:
            return []
        self._outage_events.clear()
        return [self._make_entry("lock_renewed", at_s, node=self._node, since_s=since_s)]

    def _observe_event(self, emitted: EmitEvent, at_s: float) -> list[Entry]:
        event, about = emitted.event, {name: shorten(value) for name, value in emitted.fields.items()}
        if event not in DOCUMENT_BY_EVENT or event in DECISION_EVENTS or event in self._outage_events:
            return []
        if event in OUTAGE_EVENTS:
            self._outage_events.add(event)
        services, node = [about.pop("sid")] if "sid" in about else [], about.pop("node", self._node)
        since_s = self._renewed_s if event in OUTAGE_EVENTS else 0.0
        return [self._make_entry(event, at_s, services=services, node=node, about=about, since_s=since_s)]

    def _observe_decision(self, status: JSON, answer: object, at_s: float) -> Iterable[Entry]:
        decision, self._rows = Decision(self._snapshot, self._rows, status), ()
        if isinstance(answer, Committed):
            self._unconfirmed = None
            return self._describe(decision, at_s, answer.revision)
        if isinstance(answer, Unavailable):
            self._unconfirmed = decision, at_s
        return ()

    def _describe(self, decision: Decision, at_s: float, revision: int) -> Iterable[Entry]:
        return decision.describe(Entry(round(at_s, 3), self._node, "", revision), self._fencing_causes)
