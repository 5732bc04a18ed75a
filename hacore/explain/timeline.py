"""The history of nodes, services and documents, collected from a merged trace. Explanations are based on it."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from math import inf
from typing import Any

from hacore.documents.schema import MEMBERS, STATUS
from hacore.documents.validation import valid_value
from hacore.explain.observer import FiredRows, list_changes
from hacore.protocol.locks import FENCING_OWNER, agent_lock_key
from hacore.protocol.requests import RowDecision, Snapshot
from hacore.trace.format import as_recorded
from hacore.trace.reader import NODE_DOWN_EVENTS, Line, MergedTrace, ProcessRun, TimedLine, Traces

LAST_LINES_S = 1.5
"""How much of its end a trace may lack, and still show what failed."""


@dataclass(frozen=True, slots=True)
class StateChange:
    """A change of a service, a node or the disarm request that a master has written, and the rows that led to it."""

    moment: TimedLine
    """When it was committed."""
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
        history = cls(traces, merged.moments)
        history.run_by_line = {line.place: run for run in traces.process_runs for line in run.lines}
        decisions: dict[str, Line] = {}
        for moment in merged.moments:
            line = moment.line
            history.by_daemon.setdefault((line.node, line.daemon), []).append(moment)
            if line.row and line.fields.get("decided"):
                decisions[line.node] = line
            if line.read_revision >= 0:
                for key, document in line.answer("Snapshot")["documents"].items():
                    history.documents[key] = document["value"], moment
            elif line.commit_revision:
                if STATUS in line.fields["writes"] and line.node in decisions:
                    history.changes += history._state_changes(moment, decisions.pop(line.node))
                for key, value in line.fields["writes"].items():
                    history.documents[key] = value, moment
                    history.by_document.setdefault(key, []).append(moment)
        return history

    @classmethod
    def of_snapshot(cls, snapshot: Snapshot, at: float) -> Timeline:
        """Return the history of no trace, but of one read of the store, whose line has no place."""
        fields = {"t": at, "node": "", "request": "Read", "answer": {"Snapshot": as_recorded(snapshot)}}
        return cls.of(Traces(), MergedTrace((TimedLine(at, Line.of("", "", fields, "")),), {}, ()))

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
        for _, subject, rows, old, new in list_changes(decisions, before, after):
            yield StateChange(moment, subject, rows, old, new, decision_line)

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
        return [step for step in self.changes if step.rows[0][0].id.startswith("node.") and step.subject == node]

    def service_changes(self, sid: str) -> list[StateChange]:
        return [step for step in self.changes if step.rows[0][0].id.startswith("service.") and step.subject == sid]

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
