"""The history of nodes, services and documents, collected from a merged trace. Explanations are based on it."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any

from hacore.documents.schema import MEMBERS, STATUS
from hacore.documents.validation import valid_value
from hacore.protocol.locks import FENCING_OWNER, agent_lock_key
from hacore.protocol.requests import Document
from hacore.protocol.table import Row
from hacore.protocol.tables import TABLES
from hacore.trace.merge import MergedTrace, TimedLine
from hacore.trace.reader import NODE_DOWN_EVENTS, Line, ProcessRun, Traces


@dataclass(frozen=True, slots=True)
class StateChange:
    """A change of a service, a node or the disarm request that a master has written, and the rows that led to it."""

    moment: TimedLine
    """When it was committed."""
    subject: str
    """The service or the node; "" for the disarm request."""
    rows: tuple[tuple[Row, frozenset[str]], ...]
    """Each row with the recorded facts that held."""
    before: Mapping[str, Any]
    after: Mapping[str, Any]
    """A service's record, or {"state": ...} of a node."""
    decision_line: Line
    """The line that records the rows."""


@dataclass(frozen=True, slots=True)
class Sighting:
    """A read of a manager status that no line of the traces has written, and the status that was known before."""

    moment: TimedLine
    before: Mapping[str, Any]
    after: Mapping[str, Any]


@dataclass
class History:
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
    def of(cls, traces: Traces, merged: MergedTrace) -> History:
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
    def sightings(self) -> list[Sighting]:
        """The changes of the manager status by masters whose traces are missing, in order."""
        written = {moment.line.commit_revision for moment in self.commits(STATUS)}
        found, known = [], Document(None, 0)
        for moment in self.moments:
            status = _find_status(moment.line)
            if status.revision > known.revision:
                if known.revision and status.revision not in written:
                    found.append(Sighting(moment, *(valid_value(STATUS, each.value) for each in (known, status))))
                known = status
        return found

    def document(self, key: str) -> Any:
        """Return the last known value of a document, without invalid parts; {} if there is none."""
        return valid_value(key, self.documents[key][0]) if key in self.documents else {}

    def _state_changes(self, moment: TimedLine, decision_line: Line) -> Iterator[StateChange]:
        before, after = self.document(STATUS), valid_value(STATUS, moment.line.fields["writes"][STATUS])
        rows: dict[tuple[str, str], list[tuple[Row, frozenset[str]]]] = {}
        for decided in decision_line.fields["decided"]:
            name = decided["row"].partition(".")[0]
            if decided["row"] in TABLES[name].by_id:
                found = TABLES[name].by_id[decided["row"]], frozenset(decided["facts"])
                rows.setdefault((name, decided["subject"]), []).append(found)
        for (name, subject), fired in rows.items():
            old, new = (_state_of(status, name, subject) for status in (before, after))
            yield StateChange(moment, subject, tuple(fired), old, new, decision_line)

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


def _find_status(line: Line) -> Document:
    """Return the manager status that a line has read or written; one with the revision 0 if there is none."""
    if line.read_revision >= 0:
        return Document(**line.answer("Snapshot")["documents"].get(STATUS, {"value": None, "revision": 0}))
    if line.commit_revision and STATUS in line.fields["writes"]:
        return Document(line.fields["writes"][STATUS], line.commit_revision)
    return Document(None, 0)


def _state_of(status: Mapping[str, Any], name: str, subject: str) -> Mapping[str, Any]:
    if name == "service":
        record: Mapping[str, Any] = (status or {}).get("services", {}).get(subject, {})
        return record
    if name == "node":
        return {"state": (status or {}).get("nodes", {}).get(subject, "unknown")}
    return (status or {}).get("disarm") or {"state": "armed"}
