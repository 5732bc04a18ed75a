"""An index of merged traces, and the entries that the history's observer derives from their lines.

A trace is a list of requests with their answers, which is what the observer gets in a running daemon. So traces and the
history in the store have the same entries, and one explainer serves both.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from math import inf
from typing import Any

from hacore.core.documents.schema import MEMBERS, STATUS
from hacore.core.documents.validation import valid_value
from hacore.core.protocol.locks import FENCING_OWNER, agent_lock_key
from hacore.core.protocol.requests import Document, EmitEvent, Read, Request, RowDecision, RowFired, Snapshot, Transact
from hacore.node.history.cluster_history import ClusterHistory, Entry, sort_entries
from hacore.node.history.observer import TRANSACTION_EVENTS, DaemonObserver, FiredRows, list_changes
from hacore.node.trace.format import decode_answer
from hacore.node.trace.reader import NODE_DOWN_EVENTS, Line, MergedTrace, ProcessRun, TimedLine, Traces

LAST_LINES_S = 1.5
"""How much of its end a trace may lack, and still show what failed."""
EMIT_DELAY_S = 0.5
"""How far the time of an entry may be from that of the line that shows the same event."""
RESET_EVENT = "watchdog_reset"
"""The event of the emulated hardware for a reset. No daemon can record it, so only traces have such entries."""


class TracedEntry(TimedLine, frozen=True):
    """An entry, with the line and the time at which it took effect."""

    entry: Entry
    lines: tuple[str, ...]
    """The places of the lines that show it."""


@dataclass(frozen=True, slots=True)
class StateChange:
    """A change of a service, a node or the disarm request that a master has written, and the rows that led to it."""

    moment: TimedLine
    """When it was committed."""
    table: str
    subject: str
    """The service or the node; "" for the disarm request."""
    rows: FiredRows
    before: Mapping[str, Any]
    after: Mapping[str, Any]
    """A service's record, or {"state": ...} of a node."""
    decision_line: Line
    """The line that records the rows."""


@dataclass
class Timeline:
    """The lines of a merged trace, indexed by daemon, by document and by change."""

    traces: Traces
    moments: tuple[TimedLine, ...]
    changes: list[StateChange] = field(default_factory=list)
    documents: dict[str, tuple[Any, TimedLine]] = field(default_factory=dict)
    """The last known value of each document, and the line that shows it."""
    by_daemon: dict[tuple[str, str], list[TimedLine]] = field(default_factory=dict)
    """Lines by node and daemon; events of the emulated hardware are under "hardware"."""
    by_document: dict[str, list[TimedLine]] = field(default_factory=dict)
    """The transactions that wrote each document."""
    run_by_line: dict[str, ProcessRun] = field(default_factory=dict)
    """The process run of each line, by the line's place."""
    _positions_by_time: dict[tuple[str, str], list[int]] = field(default_factory=dict)

    @classmethod
    def of(cls, traces: Traces, merged: MergedTrace) -> Timeline:
        timeline = cls(traces, merged.moments)
        timeline.run_by_line = {line.place: run for run in traces.process_runs for line in run.lines}
        decisions: dict[str, Line] = {}
        for moment in merged.moments:
            line = moment.line
            timeline.by_daemon.setdefault((line.node, line.daemon), []).append(moment)
            if line.row and line.fields.get("decided"):
                decisions[line.node] = line
            if line.read_revision >= 0:
                for key, document in line.answer("Snapshot")["documents"].items():
                    timeline.documents[key] = document["value"], moment
            elif line.commit_revision:
                if STATUS in line.fields["writes"] and line.node in decisions:
                    timeline.changes += timeline._state_changes(moment, decisions.pop(line.node))
                for key, value in line.fields["writes"].items():
                    timeline.documents[key] = value, moment
                    timeline.by_document.setdefault(key, []).append(moment)
        return timeline

    @property
    def end(self) -> float:
        """The time of the last line."""
        return max(moment.at for moment in self.moments)

    @property
    def nodes(self) -> list[str]:
        return self.traces.nodes

    @property
    def missing_nodes(self) -> list[str]:
        """The members of the cluster of which there is no trace."""
        return sorted({*self.document(MEMBERS)} - {*self.nodes})

    @cached_property
    def _clock_readings(self) -> list[TimedLine]:
        return [moment for moment in self.moments if moment.line.request == "WallClock"]

    def to_time_of_day_s(self, at: float) -> float:
        """Return the time of day of a time of the traces, by the closest clock reading."""
        reading = min(self._clock_readings, key=lambda moment: abs(moment.at - at), default=None)
        return at + reading.line.fields["answer"] - reading.at if reading else at

    def from_time_of_day(self, time_of_day_s: float) -> float:
        """Return the time of the traces at a time of day, by the last clock reading before it; -inf without one."""
        earlier = (moment for moment in self._clock_readings if moment.line.fields["answer"] <= time_of_day_s)
        reading = max(earlier, key=lambda moment: moment.line.fields["answer"], default=None)
        return reading.at + time_of_day_s - reading.line.fields["answer"] if reading else -inf

    def has_heartbeat(self, node: str, time_of_day_s: float) -> bool:
        """Return whether the node's trace reaches its heartbeat of this time. A power loss takes unwritten lines."""
        readings_s = (moment.line.fields["answer"] for moment in self._clock_readings if moment.line.node == node)
        return any(abs(reading_s - time_of_day_s) < LAST_LINES_S for reading_s in readings_s)

    @cached_property
    def entries(self) -> list[TracedEntry]:
        """The entries that the daemons have derived from these lines, and the resets of emulated hardware."""
        observers: dict[ProcessRun, _RunObserver] = {}
        # By boot: the time of day at which it began, by its latest clock reading. The first one serves earlier lines.
        began_s = {moment.line.boot: _find_boot_time_s(moment.line) for moment in reversed(self._clock_readings)}
        found: list[TracedEntry] = []
        for moment in self.moments:
            line = moment.line
            if line.request == "WallClock":
                began_s[line.boot] = _find_boot_time_s(line)
            elif line.boot not in began_s:
                began_s[line.boot] = self.to_time_of_day_s(moment.at) - line.t
            at_s = began_s[line.boot] + line.t
            if line.daemon in {"crm", "lrm"}:
                run = self.run_by_line[line.place]
                if run not in observers:
                    observers[run] = _RunObserver(run)
                found += observers[run].observe(moment, at_s)
            elif line.daemon == "hardware" and line.fields["event"] == RESET_EVENT:
                reset = Entry(round(at_s, 3), line.node, RESET_EVENT, node=line.node)
                found.append(TracedEntry(moment.at, line, reset, (line.place,)))
        return found

    @cached_property
    def history(self) -> ClusterHistory:
        """The part of the history that these daemons have recorded, or would have recorded with a store."""
        return ClusterHistory(sort_entries(each.entry for each in self.entries if each.entry.event != RESET_EVENT))

    def find_entry(self, entry: Entry) -> TracedEntry | None:
        """Return an entry, which may be from the store, with its lines; None if the traces lack it."""
        same = (each for each in self.entries if _is_same_event(each.entry, entry))
        return min(same, key=lambda each: abs(each.entry.at_s - entry.at_s), default=None)

    def locate(self, entry: Entry) -> float:
        """Return the time of the traces at an entry; -inf if they begin later."""
        traced = self.find_entry(entry)
        return traced.at if traced else self.from_time_of_day(entry.at_s)

    def snapshot(self) -> Snapshot:
        """Return the last known values of all documents, with invalid parts."""
        return Snapshot({key: Document(value, 1) for key, (value, _) in self.documents.items()}, 1)

    def reaches_back_to(self, at: float) -> bool:
        """Return whether no daemon's lines since this time were rotated away."""
        heads = [moments[:2] for moments in self.by_daemon.values() if moments[0].line.fields.get("again")]
        return all(head[-1].at <= at for head in heads)  # a repeated first line has the time of the process's start

    def document(self, key: str) -> Any:
        """Return the last known value of a document, without invalid parts; {} if there is none."""
        return valid_value(key, self.documents[key][0]) if key in self.documents else {}

    def _state_changes(self, moment: TimedLine, decision_line: Line) -> Iterator[StateChange]:
        before, after = self.document(STATUS), valid_value(STATUS, moment.line.fields["writes"][STATUS])
        decisions = (RowDecision(**decided) for decided in decision_line.fields["decided"])
        for table, subject, rows, old, new in list_changes(decisions, before, after):
            yield StateChange(moment, table, subject, rows, old, new, decision_line)

    # ------------------------------------------------------------------------------------------------- questions

    def between(self, node: str, daemon: str, begin: float, end: float) -> list[TimedLine]:
        """Return a daemon's lines from ``begin`` to ``end``, in the trace's order, without a scan of all its lines."""
        moments = self.by_daemon.get((node, daemon), [])

        def time_of(position: int) -> float:
            return moments[position].at

        if (node, daemon) not in self._positions_by_time:
            self._positions_by_time[node, daemon] = sorted(range(len(moments)), key=time_of)
        positions = self._positions_by_time[node, daemon]
        found = positions[bisect_left(positions, begin, key=time_of) : bisect_right(positions, end, key=time_of)]
        return [moments[position] for position in sorted(found)]

    def node_changes(self, node: str) -> list[StateChange]:
        """Return the changes of the node's state, in order."""
        return [step for step in self.changes if (step.table, step.subject) == ("node", node)]

    def service_changes(self, sid: str) -> list[StateChange]:
        """Return the changes of the service's record, in order."""
        return [step for step in self.changes if (step.table, step.subject) == ("service", sid)]

    def node_ends(self, node: str) -> list[TimedLine]:
        """Return the events after which nothing runs on the node, from the log of the emulated hardware."""
        return [
            moment
            for moment in self.by_daemon.get((node, "hardware"), [])
            if moment.line.fields["event"] in NODE_DOWN_EVENTS
        ]

    def commits(self, key: str, node: str = "") -> list[TimedLine]:
        """Return the transactions that wrote the document; only those of ``node``, if given."""
        return [moment for moment in self.by_document.get(key, []) if node in {"", moment.line.node}]

    def fencing_commits(self, node: str) -> list[TimedLine]:
        """Return the transactions by which a master took the node's lock for fencing."""
        key = agent_lock_key(node)
        taken = self.commits(key)
        return sorted(
            (moment for moment in taken if moment.line.fields["writes"][key]["owner"] == FENCING_OWNER),
            key=lambda moment: moment.at,
        )

    def last_before(self, moments: Iterable[TimedLine], before: float) -> TimedLine | None:
        """Return the last line that is not later than a time; None if there is none."""
        return max((moment for moment in moments if moment.at <= before), key=lambda moment: moment.at, default=None)


def _find_boot_time_s(reading: Line) -> float:
    return float(reading.fields["answer"] - reading.t)


def _is_same_event(one: Entry, other: Entry) -> bool:
    """Return whether two entries record the same event. A daemon reads the clock once for each of its records."""
    if (one.host, one.event, one.node, one.services) != (other.host, other.event, other.node, other.services):
        return False
    if one.rows and one.revision != other.revision:
        return False
    return abs(one.at_s - other.at_s) < EMIT_DELAY_S


class _RunObserver:
    """Passes the lines of one process run of a CRM or an LRM to an observer, as the process has passed its requests."""

    def __init__(self, run: ProcessRun) -> None:
        records_start = run.daemon == "crm" and run.has_start
        self._observer = DaemonObserver(run.node, run.boot if records_start else "")
        self._has_read = False
        self._decided = ""
        """The place of the last line with the rows of a decision."""
        self._written: tuple[TimedLine, tuple[str, ...]] | None = None
        """The last write of the manager status, and the places that show the decision."""

    def observe(self, moment: TimedLine, at_s: float) -> Iterator[TracedEntry]:
        """Yield the entries for a line. ``at_s`` is its time of day."""
        line, request = moment.line, _decode_request(moment.line)
        if request is None:
            return
        if isinstance(request, RowFired) and request.decisions:
            self._decided = line.place
        if isinstance(request, Transact):
            if not self._has_read:  # the documents behind this decision were rotated away
                return
            self._written = moment, tuple(filter(None, (self._decided, line.place)))
            self._decided = ""
        self._has_read = self._has_read or line.read_revision >= 0
        answer = decode_answer(line.request, line.fields.get("answer"))
        for entry in self._observer.observe(request, answer, at_s):
            # The entries of a write without an answer follow only when a read confirms it.
            written = self._written if entry.event in TRANSACTION_EVENTS else None
            source, places = written or (moment, (line.place,))
            yield TracedEntry(source.at, source.line, entry, places)


def _decode_request(line: Line) -> Request[Any] | None:
    """Return the request of a line, as far as the observer uses it; None if it does not."""
    fields = line.fields
    if line.row:
        decisions = tuple(RowDecision(**decided) for decided in fields.get("decided", ()))
        return RowFired(line.row, fields["from"], fields["to"], tuple(fields["facts"]), decisions)
    if "event" in fields:
        return EmitEvent(fields["event"], fields["about"])
    if line.read_revision >= 0:
        return Read(())
    if line.request == "Transact" and STATUS in fields["writes"]:
        return Transact(fields["checks"], fields["writes"])
    return None
