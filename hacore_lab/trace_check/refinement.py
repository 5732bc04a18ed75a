"""Map a trace to steps of the specification (spec/HACluster.tla), for one service at a time.

The specification does not cover everything that hacore does, and its live moves and its recovery of frozen services are
not mapped. The steps end where the trace contains such a thing. Of fencing, only what concerns the service is mapped.

A decision is placed where its daemon read the documents behind it; all other steps are placed where they happened.
Agreements are placed just before the extension that rests on them, and the end of orphans just before the LRM resumes.
"""

from __future__ import annotations

from typing import Any

from msgspec import Struct

from hacore.core.documents.document_keys import STATUS
from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.job_requests import Purpose
from hacore.core.protocol.tables.lrm_table import CLOSE_WATCHDOG, LRM
from hacore.interlock.locks import MANAGER_LOCK_KEY, agent_lock_key
from hacore_lab.trace_check.decoding import read_result
from hacore_lab.trace_check.reader import NODE_DOWN_EVENTS, Line, LineChecker, MergedTrace, Traces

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
    *("lrm.active.exit_stopped", "lrm.active.disarm", "lrm.active.set_mode_idle", "lrm.active.set_mode_shutdown"),
    *("lrm.active.set_mode_maintenance", "lrm.active.set_mode_disarm", "lrm.wait.set_mode_disarm"),
    *("lrm.wait.set_mode_maintenance", "lrm.wait.lock_left_behind", "lrm.wait.report_stops"),
)
"""Prefixes of the rows that the specification does not cover."""
WORKER_ROWS_OUTSIDE_SPEC = {
    *("worker.begin.move", "worker.begin.found_down", "worker.begin.restart", "worker.begin.repair"),
    *("worker.begin.clean_up", "worker.begin.clean_up_to_move", "worker.begin.flush", "worker.begin.flush_to_move"),
    *("worker.begin.hold_repair", "worker.begin.hold_start"),
    *("worker.starting.retry", "worker.starting.failed", "worker.starting.undo"),
}


class SpecStep(Struct, frozen=True):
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


class SpecTrace(Struct):
    """The steps up to the first thing that the specification does not cover."""

    sid: str
    nodes: list[str]
    home: str
    steps: list[SpecStep]
    end: str
    """What comes next and is not covered; "" if the whole trace was mapped."""


def find_services(merged: MergedTrace) -> list[str]:
    """Return the services for which a master has written a record."""
    return sorted({sid for line in merged.lines for sid in _find_written_records(line)})


def _find_written_records(line: Line) -> Any:
    return line.writes.get(STATUS, {}).get("services", {}) if line.commit_revision else {}


def to_spec_trace(traces: Traces, merged: MergedTrace, sid: str) -> SpecTrace:
    """Map a trace to the steps that concern a service."""
    lines, end = merged.lines, ""
    mapper = _StepMapper(
        sid,
        hardware_logged={line.node for line in traces.hardware},
        confirmed_revisions={line.commit_revision for line in lines},
        spawns=_find_spawns(lines, sid),
    )
    for line in lines:
        try:
            mapper.check(line)
        except OutsideSpecError as cause:
            end = f"{cause} ({line.place})"
            break
    home = next((records[sid]["node"] for records in map(_find_written_records, lines) if sid in records), "")
    return SpecTrace(sid, traces.nodes, home, mapper.steps, end)


def _find_spawns(lines: list[Line], sid: str) -> set[Line]:
    """Return the reads because of which a worker has begun to start or stop the service.

    The worker's first line may come before the line that records its start.
    """
    last_reads, spawned = dict[str, Line](), dict[tuple[str, str], Line]()
    found, early = set(), set[tuple[str, str]]()
    for line in lines:
        if line.daemon != "lrm" or _is_upkeep(line):
            continue
        if line.request == "Read":
            last_reads[line.node] = line
            continue
        if line.request == "Spawn" and line["job"]["sid"] == sid and line.node in last_reads:
            worker = line.node, line["job"]["request_id"]
            spawned[worker] = last_reads[line.node]
        elif line.row in {"worker.begin.start", "worker.begin.stop"} and line.fields.get("worker") == sid:
            worker = line.node, line["request_id"]
            early.add(worker)
        else:
            continue
        if worker in early and worker in spawned:
            early.remove(worker)
            found.add(spawned.pop(worker))
    return found


class _StepMapper(LineChecker):
    """Collects the steps. Raises OutsideSpecError at the first thing that the specification does not cover."""

    sid: str
    hardware_logged: set[str]
    confirmed_revisions: set[int]
    """The revisions of the transactions that are recorded as confirmed."""
    spawns: set[Line]
    steps: list[SpecStep] = []
    record: dict[str, Any] = {}
    is_reported: bool = False
    """Whether the record's LRM has published the outcome of its request."""
    modes: dict[str, str] = {}
    phase: dict[str, str] = {}
    """By node: the state of its LRM, or "off"."""
    armed: set[str] = set()
    """The nodes whose watchdog is open after the steps so far."""
    agreements: dict[str, tuple[int, set[str]]] = {}
    """By node: the number of its LRM's last request for an extension, and the peers that have agreed to it."""
    lock_requested: set[str] = set()
    """The nodes that have requested their lock since the last row that requests it."""
    master: str = ""
    restarts: dict[str, int] = {}
    decisions: dict[str, list[dict[str, Any]]] = {}
    """By node: the last decisions of its master."""

    def _add(self, action: str, node: str = "", **parameters: Any) -> None:
        self.steps.append(SpecStep(action, node or self.line.node, self.line, **parameters))

    def follow(self, line: Line) -> None:
        node = line.node
        if line.read_revision >= 0 and self.record:
            self._reject_unconfirmed_write(line)
        if line.daemon == "hardware" and line.event in NODE_DOWN_EVENTS:
            self._crash(node)
        elif line.daemon == "crm":
            self._follow_master(line)
        elif line.daemon != "lrm":
            return
        elif "begin" in line.fields:
            if node not in self.phase or not line.fields.get("again"):
                self._start_lrm(node)
        elif self.phase[node] == "off":
            return
        elif line.row and not line.worker:
            self._follow_row(node, line.row)
        elif not line.worker:
            self._follow_lrm(node, line)
        elif line.worker[0] == self.sid:
            self._follow_worker(line)

    def _crash(self, node: str) -> None:
        if self.phase.get(node) != "off":
            self.phase[node] = "off"
            self.armed.discard(node)
            self._add("crash", node)

    # ------------------------------------------------------------------------------------------------------ LRMs

    def _start_lrm(self, node: str) -> None:
        if before := self.phase.get(node):
            self._add({"off": "on", "exited": "return"}.get(before, "die"))
        self.agreements.pop(node, None)
        self.phase[node] = "wait_for_agent_lock"

    def _follow_lrm(self, node: str, line: Line) -> None:
        number, agreed = self.agreements.get(node, (0, set()))
        match line.request:
            case "Read" if line in self.spawns:
                self._add("spawn")
            case "PendingSignals" if set(line["answer"]) - {"restart"}:
                raise OutsideSpecError("a shutdown")
            case "OpenWatchdog" if line.is_accepted:
                if node in self.armed:
                    raise OutsideSpecError("a watchdog that was closed without a record")
                self.armed.add(node)
                self._add("arm")
            case "Transact":
                self._follow_write(node, line)
            case "AskPeers" if line["number"] != number:
                self.agreements[node] = line["number"], set()
                self._add("ask")
            case "CollectAgreements":
                agreed.update(message["node"] for message in line["answer"] if message["number"] == number)
            case _ if line.is_accepted and self.phase[node] == "lost.deadline_answered":
                for peer in sorted(agreed):
                    self._add("agree", peer, home=node)
                self._add("extend")
            case _ if line.is_verified_kill:
                self._add("kill")
            case "ResumeWatchdog" if line.is_accepted:
                if node not in self.armed:
                    raise OutsideSpecError("a deadline left by an unanswered call to the multiplexer")
                self._add("end_orphans")
                self._add("resume")

    def _follow_row(self, node: str, row: str) -> None:
        if row.startswith(ROWS_OUTSIDE_SPEC):
            raise OutsideSpecError(row)
        action = STEP_OF_ROW.get(row)
        if action == "refused" and node not in self.lock_requested:
            self._add("take")  # the LRM skipped a request that would have been refused
        if action == "leave" and not self.record:
            raise OutsideSpecError("an LRM that leaves before the service has a record")
        if action:
            self._add(action)
        if row in CLOSING_ROWS:
            self.armed.discard(node)
        if row in LOCK_REQUEST_ROWS:
            self.lock_requested.discard(node)
        self.phase[node] = self.line["to"]

    def _follow_write(self, node: str, line: Line) -> None:
        is_committed = line.commit_revision > 0
        if lock := line.writes.get(agent_lock_key(node)):
            if lock["owner"]:
                if "grace_s" in lock:
                    raise OutsideSpecError("a lock with a grace period")
                self.lock_requested.add(node)
                self._add("take", granted=is_committed, peers=tuple(lock.get("peers", ())))
            elif is_committed and self.phase[node] in {"exited", "wait.round_done"}:
                self._add("released")
        elif is_committed and (status := line.writes.get(f"lrm/{node}")):
            mode = status["mode"]
            code = read_result(status, self.record.get("request_id", ""))
            if self.record.get("node") == node and code and not self.is_reported:
                if code != "success":
                    raise OutsideSpecError("an answer other than success")
                self.is_reported = True
                if self.record["state"] in {"new", "request_stop"}:
                    self._add("report")
            if mode == "restart" and status["generation"] != self.restarts.get(node):
                self.restarts[node] = status["generation"]
                self._add("restart")
            elif mode != self.modes.get(node, "idle"):
                self._add(mode)
            self.modes[node] = mode

    def _follow_worker(self, line: Line) -> None:
        if line.row == "worker.begin.start" and _is_upkeep(line):
            raise OutsideSpecError("a service that crashed during an outage")
        if line.request == "Stop" and not line["answer"]:
            raise OutsideSpecError("a stop that failed")
        if line.row in WORKER_ROWS_OUTSIDE_SPEC:
            raise OutsideSpecError(line.row)
        if line.request in {"Start", "Stop"}:
            self._add("work")

    # ----------------------------------------------------------------------------------------------------- masters

    def _follow_master(self, line: Line) -> None:
        if line.row == "crm.master.choose_changes":  # also without decisions, so that no earlier ones count again
            self.decisions[line.node] = line.fields.get("decided", [])
        if not line.commit_revision:
            return
        if (lock := line.writes.get(MANAGER_LOCK_KEY)) and lock["owner"] not in {"", self.master}:
            self.master = line.node
            self._add("master")
        for node in line.find_fenced_nodes():
            if node not in self.hardware_logged:
                self._crash(node)
            if self.record.get("state") == "fence" and self.record["node"] == node:
                self._add("fence", home=node)
        if STATUS in line.writes:
            self._follow_record(_find_written_records(line).get(self.sid, {}))

    def _reject_unconfirmed_write(self, line: Line) -> None:
        """Raise OutsideSpecError if a read shows a write whose answer was lost, or whose daemon was killed first."""
        documents, request_id = line.answer("Snapshot")["documents"].items(), self.record["request_id"]
        unconfirmed = {key: it["value"] for key, it in documents if it["revision"] not in self.confirmed_revisions}
        result = read_result(unconfirmed.get(f"lrm/{self.record['node']}", {}), request_id)
        if line.daemon == "crm" and result and not self.is_reported:
            raise OutsideSpecError("an outcome that its LRM did not record")
        record = unconfirmed.get(STATUS, {}).get("services", {}).get(self.sid, self.record)
        if record["request_id"] != request_id or record["state"] != self.record["state"]:
            raise OutsideSpecError("a decision that its master did not record")

    def _follow_record(self, record: dict[str, Any]) -> None:
        """Add the steps from the previous record to the written one, row by row."""
        before, self.record = self.record, record
        if not before:
            if record and record["state"] != "new":
                raise OutsideSpecError("a record from before the trace")
            return
        if not record:
            raise OutsideSpecError(f"{self.sid} is no longer managed")
        is_new_request = record["request_id"] != before["request_id"]
        self.is_reported &= not is_new_request
        state, home = _spec_state(before["state"]), before["node"]
        decisions = [it for it in self.decisions.get(self.line.node, ()) if it["subject"] == self.sid]
        for decision in decisions:
            if UNSPECIFIED_FACTS.intersection(decision["facts"]):
                raise OutsideSpecError(decision["row"])
        for decision in decisions:
            target = TABLES["service"].by_id[decision["row"]].target
            after = _spec_state(target)
            to = record["node"] if target == record["state"] or state == "recovery" else home
            if after != state or to != home or (after == "freeze" and is_new_request):
                self._add("write", state=after, home=to)
            state, home = after, to


def _is_upkeep(line: Line) -> bool:
    return line.worker is not None and Purpose.from_request_id(line.worker[1]) is Purpose.UPKEEP


def _spec_state(state: str) -> str:
    named = "stopped" if state == "request_start" else state
    if named not in SPEC_STATES:
        raise OutsideSpecError(f"a record in {named}")
    return named
