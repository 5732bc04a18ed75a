"""Map a trace to steps of the specification (spec/HACluster.tla), for one service at a time.

The specification does not cover everything that hacore does, and its live moves and its recovery of frozen services are
not mapped. The steps end where the trace contains such a thing. Of fencing, only what concerns the service is mapped.

A decision is placed where its daemon read the documents behind it; all other steps are placed where they happened.
Agreements are placed just before the extension that rests on them, and the end of orphans just before the LRM resumes.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from hacore.core.documents.schema import STATUS
from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.locks import FENCING_OWNER, MANAGER_LOCK_KEY, agent_lock_key
from hacore.core.protocol.requests import Purpose
from hacore.core.protocol.tables.lrm_table import CLOSE_WATCHDOG, LRM
from hacore_lab.trace_check.reader import NODE_DOWN_EVENTS, Line, MergedTrace, Traces

SPEC_STATES = {"new", "started", "request_stop", "stopped", "freeze", "fence", "recovery"}
"""The states of a service record that are mapped to the specification; request_start is mapped to stopped."""
UNSPECIFIED_FACTS = {
    "DISARMING",
    "REGISTERED",
    "START_FAILED",
    "STOP_FAILED",
    "CLEANUP_FAILED",
    "FOUND_DOWN",
    "HELD_ELSEWHERE",
    "NODE_OFF",
    "NODE_OVERDUE",
}
"""Decisions that rest on one of these facts are not mapped to the specification."""
STEP_OF_ROW = {
    "lrm.active.guarded": "feed",
    "lrm.active.deadline_passed": "late",
    "lrm.wait.refused": "refused",
    "lrm.active.unconfirmed": "refused",
    "lrm.lost.not_regained": "refused",
    "lrm.active.fenced": "mark",
    "lrm.active.marked": "mark",
    "lrm.active.exit_frozen": "leave",
    "lrm.active.close_to_exit": "close",
    "lrm.active.exit": "exit",
    "lrm.wait.quit": "quit",
    "lrm.lost.quit": "leave_lost",
    "lrm.lost.exit": "exit_lost",
    "lrm.lost.killed": "close_killed",
    "lrm.lost.release": "release_killed",
}
"""The step of the specification for each of these rows."""
LOCK_REQUEST_ROWS = {"lrm.wait.take_lock", "lrm.active.renew_lock", "lrm.lost.take_lock"}
CLOSING_ROWS = {row.id for row in LRM.rows if CLOSE_WATCHDOG in row.do}
ROWS_OUTSIDE_SPEC = (
    *("lrm.maintenance.", "lrm.empty.", "lrm.active.maintain", "lrm.active.stop", "lrm.active.idle"),
    *("lrm.active.exit_stopped", "lrm.active.exit_stopped_and_frozen", "lrm.active.disarm", "lrm.active.set_mode_idle"),
    *(
        "lrm.active.set_mode_shutdown",
        "lrm.active.set_mode_maintenance",
        "lrm.active.set_mode_disarm",
        "lrm.wait.set_mode_disarm",
    ),
    *("lrm.wait.set_mode_maintenance", "lrm.wait.lock_left_behind", "lrm.wait.report_stops"),
)
"""Prefixes of the rows that the specification does not cover."""


@dataclass(frozen=True, slots=True)
class SpecStep:
    """One step of the specification: its action, the node, the trace line, and the action's parameters."""

    action: str
    node: str
    line: Line
    state: str = ""
    home: str = ""
    granted: bool = False
    peers: tuple[str, ...] = ()

    def fields(self) -> dict[str, str | bool | tuple[str, ...]]:
        """Return the step as the record that TLC compares with the specification."""
        return {
            "do": self.action,
            "node": self.node,
            "state": self.state,
            "home": self.home,
            "yes": self.granted,
            "peers": self.peers,
        }


class OutsideSpecError(Exception):
    """The trace contains something that the specification does not cover."""


@dataclass(slots=True)
class SpecTrace:
    """The steps up to the first thing that the specification does not cover."""

    sid: str
    nodes: list[str]
    home: str
    steps: list[SpecStep] = field(default_factory=list)
    end: str = ""
    """What comes next and is not covered; "" if the whole trace was mapped."""


def find_services(merged: MergedTrace) -> list[str]:
    """Return the services for which a master has written a record."""
    found: dict[str, None] = {}
    for moment in merged.moments:
        if moment.line.commit_revision and STATUS in moment.line.fields["writes"]:
            found |= dict.fromkeys(moment.line.fields["writes"][STATUS].get("services", {}))
    return sorted(found)


def to_spec_trace(traces: Traces, merged: MergedTrace, sid: str) -> SpecTrace:
    """Map a trace to the steps that concern a service."""
    builder = _SpecTraceBuilder(traces, merged, sid)
    spec_trace = SpecTrace(sid, traces.nodes, builder.first_home)
    try:
        for step in builder.steps():
            spec_trace.steps.append(step)
    except OutsideSpecError as end:
        spec_trace.end = str(end)
    return spec_trace


class _SpecTraceBuilder:
    def __init__(self, traces: Traces, merged: MergedTrace, sid: str) -> None:
        self.lines = [moment.line for moment in merged.moments]
        self.sid = sid
        self.hardware_logged = {line.node for line in traces.hardware}
        self.record: dict[str, Any] = {}
        self.modes: dict[str, str] = dict.fromkeys(traces.nodes, "idle")
        self.phase: dict[str, str] = {}
        """By node: the state of its LRM, or "off"."""
        self.armed: set[str] = set()
        """The nodes whose watchdog is open after the steps so far."""
        self.agreements: dict[str, tuple[int, set[str]]] = {}
        """By node: the number of its LRM's last request for an extension, and the peers that have agreed to it."""
        self.lock_requested: dict[str, bool] = {}
        """By node: whether the lock was requested since the last row that requests it."""
        self.master = ""
        self.restarts: dict[str, int] = {}
        self.confirmed_revisions = {line.commit_revision for line in self.lines}
        """The revisions of the transactions that are recorded as confirmed."""
        self.decisions: dict[str, list[dict[str, Any]]] = {}
        """By node: the last decisions of its master."""
        self.first_home = next((record["node"] for line in self.lines if (record := self._written_record(line))), "")
        self.spawns = self._find_spawns()

    def _written_record(self, line: Line) -> dict[str, Any]:
        """Return the service's record if the line writes the manager status; {} if there is none."""
        status = line.fields["writes"].get(STATUS, {}) if line.commit_revision else {}
        record: dict[str, Any] = status.get("services", {}).get(self.sid, {})
        return record

    def _find_spawns(self) -> dict[str, Line]:
        """Return by the place of a read the first line of the worker that was started because of it.

        The worker's first line may come before the line that records its start.
        """
        reads, placed = dict[str, Line](), dict[str, Line]()
        spawned, early = dict[tuple[str, str], str](), dict[tuple[str, str], Line]()
        for line in self.lines:
            if line.daemon != "lrm" or _is_upkeep(line):
                continue
            if line.request == "Read":
                reads[line.node] = line
            elif line.request == "Spawn" and line.fields["job"]["sid"] == self.sid and line.node in reads:
                worker = line.node, line.fields["job"]["request_id"]
                if worker in early:
                    placed[reads[line.node].place] = early.pop(worker)
                else:
                    spawned[worker] = reads[line.node].place
            elif line.row in {"worker.begin.start", "worker.begin.stop"} and line.worker and line.worker[0] == self.sid:
                worker = line.node, line.worker[1]
                if worker in spawned:
                    placed[spawned.pop(worker)] = line
                else:
                    early[worker] = line
        return placed

    def steps(self) -> Iterator[SpecStep]:
        """Yield the steps. Raises OutsideSpecError at the first thing that the specification does not cover."""
        for line in self.lines:
            if line.read_revision >= 0 and self.record:
                self._reject_unconfirmed_write(line)
            if line.daemon == "hardware" and line.fields.get("event") in NODE_DOWN_EVENTS:
                yield from self._crash_steps(line.node, line)
            elif line.daemon == "lrm" and line.worker:
                yield from self._worker_steps(line)
            elif line.daemon == "lrm":
                yield from self._lrm_steps(line)
            elif line.daemon == "crm":
                yield from self._master_steps(line)

    # ------------------------------------------------------------------------------------------------- hardware

    def _crash_steps(self, node: str, line: Line) -> Iterator[SpecStep]:
        if self.phase.get(node) != "off":
            self.phase[node] = "off"
            self.armed.discard(node)
            yield SpecStep("crash", node, line)

    # ------------------------------------------------------------------------------------------------------ LRMs

    def _lrm_steps(self, line: Line) -> Iterator[SpecStep]:
        node = line.node
        if "begin" in line.fields:
            if node not in self.phase or not line.fields.get("again"):
                yield from self._start_steps(node, line)
            return
        if self.phase[node] == "off":
            return
        if line.row.startswith(ROWS_OUTSIDE_SPEC) or (
            line.request == "PendingSignals" and set(line.fields["answer"]) - {"restart"}
        ):
            cause = line.row or "a shutdown"
            raise OutsideSpecError(f"{cause} ({line.place})")
        if line.place in self.spawns:
            yield SpecStep("spawn", node, line)
        if line.row:
            yield from self._lrm_row_steps(line)
        elif line.request == "OpenWatchdog" and line.answer("Accepted") is not None:
            if node in self.armed:
                raise OutsideSpecError(f"a watchdog that was closed without a record ({line.place})")
            self.armed.add(node)
            yield SpecStep("arm", node, line)
        elif line.request == "Transact":
            yield from self._lrm_write_steps(line)
        else:
            yield from self._outage_steps(line)

    def _outage_steps(self, line: Line) -> Iterator[SpecStep]:
        node, is_accepted = line.node, line.answer("Accepted") is not None
        number, agreed = self.agreements.get(node, (0, set()))
        if line.request == "AskPeers" and line.fields["number"] != number:
            self.agreements[node] = line.fields["number"], set()
            yield SpecStep("ask", node, line)
        elif line.request == "CollectAgreements":
            agreed.update(message["node"] for message in line.fields["answer"] if message["number"] == number)
        elif is_accepted and self.phase[node] == "lost.deadline_answered":
            yield from (SpecStep("agree", peer, line, home=node) for peer in sorted(agreed))
            yield SpecStep("extend", node, line)
        elif line.is_verified_kill:
            yield SpecStep("kill", node, line)
        elif is_accepted and line.request == "ResumeWatchdog":
            if node not in self.armed:
                raise OutsideSpecError(f"a deadline left by an unanswered call to the multiplexer ({line.place})")
            yield SpecStep("end_orphans", node, line)
            yield SpecStep("resume", node, line)

    def _start_steps(self, node: str, line: Line) -> Iterator[SpecStep]:
        before = self.phase.get(node)
        if before == "off":
            yield SpecStep("on", node, line)
        elif before == "exited":
            yield SpecStep("return", node, line)
        elif before:
            yield SpecStep("die", node, line)
        self.agreements.pop(node, None)
        self.phase[node] = "wait_for_agent_lock"

    def _lrm_row_steps(self, line: Line) -> Iterator[SpecStep]:
        node, row = line.node, line.row
        if STEP_OF_ROW.get(row) == "refused" and not self.lock_requested.get(node):
            yield SpecStep("take", node, line)  # the LRM skipped a request that would have been refused
        if STEP_OF_ROW.get(row) == "leave" and not self.record:
            raise OutsideSpecError(f"an LRM that leaves before the service has a record ({line.place})")
        if row in STEP_OF_ROW:
            yield SpecStep(STEP_OF_ROW[row], node, line)
        if row in CLOSING_ROWS:
            self.armed.discard(node)
        if row in LOCK_REQUEST_ROWS:
            self.lock_requested[node] = False
        self.phase[node] = line.fields["to"]

    def _lrm_write_steps(self, line: Line) -> Iterator[SpecStep]:
        node, writes = line.node, line.fields["writes"]
        if agent_lock_key(node) in writes:
            if writes[agent_lock_key(node)]["owner"]:
                if "grace_s" in writes[agent_lock_key(node)]:
                    raise OutsideSpecError(f"a lock with a grace period ({line.place})")
                self.lock_requested[node] = True
                peers = tuple(writes[agent_lock_key(node)].get("peers", ()))
                yield SpecStep("take", node, line, granted=line.commit_revision > 0, peers=peers)
            elif line.commit_revision and self.phase[node] in {"exited", "wait.round_done"}:
                yield SpecStep("released", node, line)
        elif line.commit_revision and f"lrm/{node}" in writes:
            status = writes[f"lrm/{node}"]
            yield from self._report_steps(node, status["results"], line)
            if status["mode"] == "restart" and status["generation"] != self.restarts.get(node):
                self.restarts[node] = status["generation"]
                yield SpecStep("restart", node, line)
            elif status["mode"] != self.modes[node]:
                yield SpecStep(status["mode"], node, line)
            self.modes[node] = status["mode"]

    def _report_steps(self, node: str, results: dict[str, str], line: Line) -> Iterator[SpecStep]:
        code = results.get(self.record.get("request_id", ""))
        if self.record.get("node") != node or code is None or self.record.get("is_reported"):
            return
        if code != "success":
            raise OutsideSpecError(f"an answer other than success ({line.place})")
        self.record["is_reported"] = True
        if self.record["state"] in {"new", "request_stop"}:
            yield SpecStep("report", node, line)

    def _worker_steps(self, line: Line) -> Iterator[SpecStep]:
        assert line.worker is not None
        if line.worker[0] != self.sid or self.phase.get(line.node) == "off":
            return
        if line.row == "worker.begin.start" and _is_upkeep(line):
            raise OutsideSpecError(f"a service that crashed during an outage ({line.place})")
        if line.request == "Stop" and not line.fields["answer"]:
            raise OutsideSpecError(f"a stop that failed ({line.place})")
        if line.request in {"Start", "Stop"}:
            yield SpecStep("work", line.node, line)
        elif line.row in {
            "worker.begin.move",
            "worker.starting.retry",
            "worker.starting.failed",
            "worker.begin.found_down",
            "worker.begin.restart",
            "worker.begin.repair",
            "worker.begin.clean_up",
            "worker.begin.clean_up_to_move",
            "worker.begin.flush",
            "worker.begin.flush_to_move",
            "worker.starting.undo",
        }:
            raise OutsideSpecError(f"{line.row} ({line.place})")

    # ----------------------------------------------------------------------------------------------------- masters

    def _master_steps(self, line: Line) -> Iterator[SpecStep]:
        if line.row == "crm.master.choose_changes":  # also without decisions, so that no earlier ones count again
            self.decisions[line.node] = line.fields.get("decided", [])
        if not line.commit_revision:
            return
        writes = line.fields["writes"]
        if MANAGER_LOCK_KEY in writes and writes[MANAGER_LOCK_KEY]["owner"] not in {"", self.master}:
            self.master = line.node
            yield SpecStep("master", line.node, line)
        for key, lock in writes.items():
            if key.startswith(agent_lock_key("")) and lock["owner"] == FENCING_OWNER:
                node = key.removeprefix(agent_lock_key(""))
                if node not in self.hardware_logged:
                    yield from self._crash_steps(node, line)
                if (self.record.get("state"), self.record.get("node")) == ("fence", node):
                    yield SpecStep("fence", line.node, line, home=node)
        if STATUS in writes:
            yield from self._status_steps(line, self._written_record(line))

    def _reject_unconfirmed_write(self, line: Line) -> None:
        """Raise OutsideSpecError if a read shows a write whose answer was lost, or whose daemon was killed first."""
        documents, request_id = line.answer("Snapshot")["documents"].items(), self.record["request_id"]
        unconfirmed = {key: it["value"] for key, it in documents if it["revision"] not in self.confirmed_revisions}
        results = unconfirmed.get(f"lrm/{self.record['node']}", {}).get("results", ())
        if line.daemon == "crm" and request_id in results and not self.record.get("is_reported"):
            raise OutsideSpecError(f"an outcome that its LRM did not record ({line.place})")
        record = unconfirmed.get(STATUS, {}).get("services", {}).get(self.sid, self.record)
        if (record["request_id"], record["state"]) != (request_id, self.record["state"]):
            raise OutsideSpecError(f"a decision that its master did not record ({line.place})")

    def _status_steps(self, line: Line, record: dict[str, Any]) -> Iterator[SpecStep]:
        """Yield the steps from the previous record to the written one, row by row."""
        before, self.record = self.record, dict(record)
        if not before:
            if record and record["state"] not in {"new"}:
                raise OutsideSpecError(f"a record from before the trace ({line.place})")
            return
        if not record:
            raise OutsideSpecError(f"{self.sid} is no longer managed ({line.place})")
        if record["request_id"] == before["request_id"]:
            self.record["is_reported"] = before.get("is_reported", False)
        state, home = _spec_state(before["state"], line), before["node"]
        for target in self._states_passed(line):
            after = _spec_state(target, line)
            to = record["node"] if target == record["state"] or state == "recovery" else home
            if (after, to) != (state, home) or (after == "freeze" and record["request_id"] != before["request_id"]):
                yield SpecStep("write", line.node, line, after, to)
            state, home = after, to

    def _states_passed(self, line: Line) -> list[str]:
        """Return the states through which the master's decisions led the record."""
        rows = [decision for decision in self.decisions.get(line.node, ()) if decision["subject"] == self.sid]
        for decision in rows:
            if UNSPECIFIED_FACTS & set(decision["facts"]):
                raise OutsideSpecError(f"{decision['row']} ({line.place})")
        return [TABLES["service"].by_id[decision["row"]].target for decision in rows]


def _is_upkeep(line: Line) -> bool:
    return line.worker is not None and Purpose.from_request_id(line.worker[1]) is Purpose.UPKEEP


def _spec_state(state: str, line: Line) -> str:
    named = "stopped" if state == "request_start" else state
    if named not in SPEC_STATES:
        raise OutsideSpecError(f"a record in {named} ({line.place})")
    return named
