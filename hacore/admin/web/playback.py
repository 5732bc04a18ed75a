"""Converts failovers in traces and counterexamples of the model checker into the same steps, for the page's player."""

from __future__ import annotations

import heapq
from collections.abc import Sequence
from dataclasses import replace
from functools import cache
from pathlib import Path

import msgspec

from hacore.admin.api.events.explanations import load_fencing
from hacore.admin.api.events.index import RecentEvent, StatusTracker, TraceSummary, machine_after
from hacore.admin.explain.timeline import StateChange, Timeline
from hacore.admin.explain.wording import Evidence, explain_row
from hacore.core.errors import InvalidInputError
from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import Machine
from hacore.node.trace.reader import NODE_DOWN_EVENTS, TimedLine
from hacore.shared_data import find_shared
from model_check.report.diagrams import Diagrams
from model_check.report.outcome import Violation
from model_check.report.playback import Frame, Playback, play_violations

ACTORS = {"crm": "the CRM of", "lrm": "the LRM of", "watchdog": "the multiplexer of", "worker": "the worker for"}


@cache
def load_diagrams() -> Diagrams:
    """Return the drawings in ``diagrams/`` of a checkout, or their installed copies; so nodes need no Graphviz."""
    return Diagrams(TABLES, {path.stem: path.read_text("utf-8") for path in find_shared("diagrams").glob("*.svg")})


# ------------------------------------------------------------------------------------------------------ failovers


def play_failover(summary: TraceSummary, event: RecentEvent) -> Playback:
    """Return the failover in which the event marks a node for fencing, until the node's services have recovered."""
    node, (timeline, at, answer) = event.subject_node, load_fencing(summary, event)
    evidence = answer.then if answer else ()
    # One round earlier, because the LRM may have read the mark first.
    begin = min([at - summary.timing.heartbeat_s, *(cause.at for cause in evidence)])
    frames = _FailoverRecorder(node, begin).record(timeline, evidence, at)
    text = answer.short if answer else "As this machine read it in the store."
    if answer and answer.detail:
        text += f" From the traces: {answer.detail}"
    return Playback(f"Failover of {node}", text, frames)


class _FailoverRecorder:
    """Follows the states of all machines through a timeline, and makes a frame of each change after ``begin``."""

    def __init__(self, node: str, begin: float) -> None:
        self._node, self._begin, self._first_at = node, begin, begin
        self._status = StatusTracker()
        self._machines: dict[tuple[str, str], Machine] = {}
        self._shown: dict[tuple[str, str], Machine] = {}
        self._services: set[str] = set()
        """The services that waited for the node to be fenced."""
        self._frames: list[Frame] = []

    def record(self, timeline: Timeline, evidence: Sequence[Evidence], marked_at: float) -> list[Frame]:
        decisions: dict[str, list[StateChange]] = {}
        for change in timeline.changes:
            decisions.setdefault(change.moment.line.place, []).append(change)
        causes = [cause for cause in evidence if decisions.keys().isdisjoint(cause.lines)]
        streams: list[Sequence[TimedLine | Evidence]] = [timeline.moments, causes]
        for item in heapq.merge(*streams, key=lambda entry: entry.at):
            if isinstance(item, Evidence):
                self._add_frame(item.at, item.text, self._machines.get(("node", self._node)))
                continue
            if item.line.place in decisions:
                self._add_decisions(decisions[item.line.place])
            self._add_line(item)
            revision = self._status.revision
            self._add_read(item)
            if self._status.revision != revision and item.at > marked_at and self._has_recovered():
                self._add_frame(item.at, "the failover is complete", self._machines.get(("node", self._node)))
                break
        return self._frames

    def _has_recovered(self) -> bool:
        status = self._status.status
        records = [record for sid, record in status.get("services", {}).items() if sid in self._services]
        is_fenced = status.get("nodes", {}).get(self._node) != "fence"
        return is_fenced and all(
            record["state"] == "stopped" or (record["state"] == "started" and record.get("running"))
            for record in records
        )

    def _add_decisions(self, changes: Sequence[StateChange]) -> None:
        """Add the rows of one transaction, in the order in which they fired."""
        order = {
            (decision["subject"], decision["row"]): at
            for at, decision in enumerate(changes[0].decision_line.fields["decided"])
        }
        rows = [(change, row, facts) for change in changes for row, facts in change.rows]
        for change, row, facts in sorted(rows, key=lambda entry: order[entry[0].subject, entry[1].id]):
            record = change.before if row.target in {"fence", "recovery"} else change.after
            machine = Machine(
                change.table, change.subject or "the cluster", row.target, record.get("node", change.subject)
            )
            if text := self._move(machine):
                text = f"the master on {change.moment.line.node} changed {machine.name} {text}"
                self._add_frame(change.moment.at, text, machine, row.id, explain_row(row, facts))

    def _add_read(self, moment: TimedLine) -> None:
        """Add the decisions of a master whose traces are missing."""
        for _, machine in self._status.observe(moment.line.fields):
            if text := self._move(machine):
                self._add_frame(moment.at, f"{moment.line.node} read that {machine.name} changed {text}", machine)

    def _add_line(self, moment: TimedLine) -> None:
        line = moment.line
        if line.daemon == "hardware":
            if line.fields["event"] in NODE_DOWN_EVENTS:
                for daemon in [
                    daemon for daemon in self._machines.values() if daemon.node == line.node and daemon.table in ACTORS
                ]:
                    self._move(replace(daemon, state="off"))
        elif machine := machine_after(line.fields):
            row = TABLES[machine.table].by_id.get(line.row)
            if not line.worker:
                text = self._move(machine)
            elif row and line.worker[0] in self._services and (row.state, row.target) != ("begin", "success"):
                text = f"from {row.state} to {row.target}"
            else:  # a routine check, or another service
                return
            if row and text:
                text = f"{ACTORS[machine.table]} {machine.name} changed {text}"
                self._add_frame(moment.at, text, machine, row.id, explain_row(row, line.fields["facts"]))

    def _move(self, machine: Machine) -> str:
        """Record the state of a machine. Returns the change in words; "" if there is none."""
        old, self._machines[machine.key] = self._machines.get(machine.key, machine), machine
        if (machine.table, machine.state, machine.node) == ("service", "fence", self._node):
            self._services.add(machine.name)
        where = f" on {machine.node}" if old.node != machine.node else ""
        return f"from {old.state} to {machine.state}{where}" if old != machine else ""

    def _add_frame(self, at: float, text: str, machine: Machine | None, row: str = "", *details: str) -> None:
        if at < self._begin:
            return
        if not self._frames:
            self._first_at = at
        changed = [current for key, current in self._machines.items() if self._shown.get(key) != current]
        self._shown = dict(self._machines)
        diagram = machine.table if machine else "node"
        if diagram in {"service", "worker"} and row:  # their overviews are too large to follow a row in them
            diagram = load_diagrams().diagram_of_row(row)
        entered = [f"{machine.table}/{machine.state}"] if machine else []
        label = f"+{max(0.0, at - self._first_at):.2f} s"
        self._frames.append(Frame(label, text, details, changed, diagram, [row] if row else [], entered))


# ------------------------------------------------------------------------------------------------ counterexamples


class _Check(msgspec.Struct):
    group: str
    name: str
    violations: list[Violation]


class _CheckReport(msgspec.Struct):
    checks: list[_Check]


def read_counterexamples(path: Path) -> list[Playback]:
    """Read the output of ``hacore protocol check --json``. Raises InvalidInputError."""
    try:
        checks = msgspec.json.decode(path.read_bytes(), type=_CheckReport).checks
    except msgspec.DecodeError as problem:
        raise InvalidInputError(f"{path}: {problem}; run `hacore protocol check --json > {path}`") from None
    found = [
        playback
        for check in checks
        for playback in play_violations(f"{check.group} {check.name}", check.violations, load_diagrams())
    ]
    if not found:
        raise InvalidInputError(f"{path} contains no counterexample with steps; run `hacore web` without --check")
    return found
