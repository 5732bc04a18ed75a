"""Check the safety properties of :mod:`hacore.core.protocol.properties` in a merged trace, as far as a trace shows
them. Details that the sentences of the properties leave open:

- OneMaster: the manager status is written only by the owner of the manager lock, with its current token.
- FenceBeforeRecover: a node's lock is taken for fencing only when the node is marked; a record goes into recovery only
  while that lock is held, or the node is known to be off, and the service no longer runs on the node.
- OneLockOwner: only the machine that is registered for a node commits transactions as that node.
- AckOnce: retries, the upkeep of running services and the protection of stopped ones are exempt.
- NoNeedlessReset is checked by :mod:`hacore_lab.trace_check.needless_resets`, ResetBeforeTakeover by
  :func:`check_leases`.

Whether a service runs on a node follows from what its workers found or did, until a verified kill or until the node
goes down. The log of the local cluster's emulated hardware records that time; without such a log, a node counts as down
once its lock is held for fencing. No trace shows an operator's manual move, so a service counts as gone from its node
once its configuration names another one during a disarm in mode ignore. If an LRM's lines were lost, the stops that it
published meanwhile count instead.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from math import inf
from typing import Any

from hacore.core.daemons.job_queue import is_retried
from hacore.core.documents.schema import COMMANDS, PROPOSAL_PREFIX, RESOURCES, STATUS, lrm_key, machine_key
from hacore.core.documents.validation import valid_value
from hacore.core.protocol import properties
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.locks import FENCING_OWNER, MANAGER_LOCK_KEY, Lock, agent_lock_key, expiry_key
from hacore.core.protocol.properties import RESET_BEFORE_TAKEOVER, UNTOUCHED_STATES
from hacore.core.protocol.requests import NO_ANSWER, Document, Purpose
from hacore_lab.trace_check.decoding import ROUNDING_S
from hacore_lab.trace_check.reader import (
    NODE_DOWN_EVENTS,
    Line,
    MergedTrace,
    ProcessRun,
    TimedLine,
    TraceProblem,
    Traces,
)

UNGUARDED_STATES = frozenset({"freeze", "new"})
"""States in which a service may run without a watchdog."""
START_ROWS = frozenset({"worker.begin.start", "worker.cleaning.start"})
STOPPING_STATES = frozenset({"request_stop", "migrate", "relocate"})
"""States in which an LRM's success means that the service has left its node."""


def _find_power_offs(line: Line) -> Iterator[tuple[str, int]]:
    """Yield the lock and its revision for each node that the outcomes in this line have verified to be off."""
    for outcome in line.fields["answer"]:
        if outcome["off"]:
            yield agent_lock_key(outcome["target"]), outcome["revision"]


def _find_confirmations(commands: Mapping[str, Any]) -> Iterator[tuple[str, int]]:
    """Yield the same for each confirmation in the queue of commands."""
    for command in commands.get("queue", ()):
        match command["text"].split():
            case ["confirm-off", node, revision] if revision.isdecimal():
                yield agent_lock_key(node), int(revision)


@dataclass(slots=True)
class _Process:
    """The state of one process at the current line."""

    process_run: ProcessRun
    documents: Mapping[str, Any] = field(default_factory=dict)
    """The documents that the process read last."""
    workers: dict[tuple[str, str], Line] = field(default_factory=dict)
    """The running workers, and the lines that started them."""
    outcomes: dict[str, str] = field(default_factory=dict)
    deadline: tuple[float, Line] | None = None
    failed_kill: Line | None = None
    """The last attempt to kill the services, unless it was verified."""
    has_ended_orphans: bool = False

    def is_same(self, other: _Process | None) -> bool:
        """Whether both are parts of one process run: after lost lines, its first line is repeated with its time."""
        if other is None:
            return False
        own, others = self.process_run.lines[0], other.process_run.lines[0]
        return (own.node, own.daemon, own.boot, own.t) == (others.node, others.daemon, others.boot, others.t)

    def get_value(self, key: str) -> Any:
        """Return the valid parts of a document as the process read it last."""
        return valid_value(key, self.documents.get(key, {}).get("value"))


class TraceSafetyChecker:
    """Checks a merged trace line by line."""

    def __init__(self, traces: Traces, merged: MergedTrace) -> None:
        self.merged = merged
        self.documents: dict[str, tuple[int, Any, Line]] = {}
        """The last known revision and value of each document, and the line that shows them."""
        self.token_owners: dict[tuple[str, int], _Process] = {}
        self.powered_off: set[tuple[str, int]] = set()
        """Locks and revisions at which their nodes were verified or confirmed to be off."""
        self.running_on: dict[str, dict[str, TimedLine]] = {}
        """By service: the nodes where it runs, and the line that first showed it."""
        self.hardware_logged = {line.node for line in traces.hardware}
        """Nodes whose resets and power losses are logged."""
        self.ends = [moment for moment in merged.moments if moment.line.fields.get("event") in NODE_DOWN_EVENTS]
        self.held_elsewhere = {
            (moment.line.node, outcome["sid"], outcome["request_id"])
            for moment in merged.moments
            if moment.line.request == "CollectOutcomes"
            for outcome in moment.line.fields["answer"]
            if outcome["code"] == "failed" and outcome.get("holder")
        }
        """The starts that a driver has refused, because another node has the service's registration."""
        self.process_starts = {line.place: _Process(run) for run in traces.process_runs for line in run.lines[:1]}
        self.current: dict[tuple[str, str], _Process] = {}

    def find_violations(self) -> Iterator[TraceProblem]:
        for moment in self.merged.moments:
            line = moment.line
            if line.daemon == "hardware":
                self._record_node_event(line)
                continue
            if line.place in self.process_starts:
                self.current[line.node, line.daemon] = self.process_starts[line.place]
                if line.daemon == "watchdog" and line.node not in self.hardware_logged:
                    self._clear_node(line.node)
            process = self.current[line.node, line.daemon]
            yield from self._check_deadline(process, line)
            if line.worker is not None:
                yield from self._check_worker(moment, line.worker[0])
            else:
                yield from self._check_request(process, moment)

    def _check_request(self, process: _Process, moment: TimedLine) -> Iterator[TraceProblem]:
        line = moment.line
        match line.request:
            case "Read":
                yield from self._check_read(process, line)
            case "Transact":
                yield from self._check_transaction(process, line)
            case "Spawn":
                yield from self._check_spawn(process, line)
            case "ResumeWatchdog":
                yield from self._check_resume(process, line)
            case "CloseWatchdog":
                yield from self._check_close(process, line)
            case "OpenWatchdog" | "KeepAlive" if line.answer("Accepted") is not None:
                process.deadline = line.fields["deadline_s"], line
            case "EndOrphans":
                process.has_ended_orphans = line.fields["answer"] is True
            case "KillServices":
                self._record_kill(process, line)
            case "CollectOutcomes":
                self._record_outcomes(process, line)
            case "FindServices":
                self._record_presence(moment)
            case "CollectPowerOutcomes":
                self.powered_off.update(_find_power_offs(line))

    # ------------------------------------------------------------------------------------------------- the store

    def _check_read(self, process: _Process, line: Line) -> Iterator[TraceProblem]:
        seen = line.answer("Snapshot")
        if seen is None:
            return
        process.documents = seen["documents"]
        for key, document in process.documents.items():
            revision, value = document["revision"], document["value"]
            before = self.documents.get(key, (0, None, line))
            if revision > before[0]:
                self.documents[key] = revision, value, line
                self._record_untraced_stops(key)
            elif revision < before[0] <= seen["revision"]:
                text = f"'{key}' is shown as of revision {revision}, though {before[0]} had been written"
                yield TraceProblem.at(properties.STORE_CONSISTENCY, text, line, before[2])
            elif revision == before[0] and value != before[1]:
                yield TraceProblem.at(
                    properties.STORE_CONSISTENCY,
                    f"'{key}' has two values at revision {revision}",
                    line,
                    before[2],
                )

    def _check_transaction(self, process: _Process, line: Line) -> Iterator[TraceProblem]:
        if not line.commit_revision:
            return
        writes, checks = line.fields["writes"], line.fields["checks"]
        for key, revision in checks.items():
            known = self.documents.get(key)
            if known and known[0] > revision:
                text = f"committed on condition that '{key}' has revision {revision}, but it had {known[0]}"
                yield TraceProblem.at(properties.STORE_CONSISTENCY, text, line, known[2])
        yield from self._check_machine(process, line)
        if MANAGER_LOCK_KEY in writes:
            yield from self._check_token(process, MANAGER_LOCK_KEY, line)
        lrm_status = writes.get(f"lrm/{line.node}", {})
        if lrm_status.get("mode") == "active" and process.deadline is None and process.process_run.has_start:
            yield TraceProblem.at(
                properties.ACTIVE_ONLY_ARMED, "mode active is published, but no watchdog is armed", line
            )
        own = agent_lock_key(line.node)
        if line.daemon == "lrm" and own in writes:
            yield from self._check_token(process, own, line)
        if line.daemon == "crm":
            yield from self._check_fencing(line)
        if COMMANDS in writes:
            self.powered_off.update(_find_confirmations(process.get_value(COMMANDS)))
        if STATUS in writes:
            yield from self._check_master(process, line)
            yield from self._check_recovery(line)
            self._record_manual_moves(process)
        for key, value in writes.items():
            self.documents[key] = line.commit_revision, value, line

    def _check_machine(self, process: _Process, line: Line) -> Iterator[TraceProblem]:
        own = process.process_run.lines[0].fields.get("begin", {}).get("instance")
        _, registered, shown = self.documents.get(machine_key(line.node)) or (0, None, line)
        if own and isinstance(registered, dict) and registered.get("instance", own) != own:
            text = f"the machine {own} writes as {line.node}, which belongs to {registered['instance']}"
            yield TraceProblem.at(properties.ONE_LOCK_OWNER, text, line, shown)

    def _check_token(self, process: _Process, key: str, line: Line) -> Iterator[TraceProblem]:
        """Check that a lock gets a new token when it is taken, and keeps it when it is renewed or released."""
        lock, broken = (
            line.fields["writes"][key],
            properties.ONE_MASTER if key == MANAGER_LOCK_KEY else properties.ONE_LOCK_OWNER,
        )
        before = self._get_value(key) or {"owner": "", "token": 0, "renewals": 0}
        owner = self.token_owners.setdefault((key, lock["token"]), process)
        if not process.is_same(owner) and (lock["owner"] or before["token"] != lock["token"]):
            text = f"the token {lock['token']} of '{key}' belongs to another process"
            yield TraceProblem.at(broken, text, line, owner.process_run.lines[0])
        if lock["token"] < before["token"]:
            yield TraceProblem.at(broken, f"the token of '{key}' decreases from {before['token']}", line)
        elif lock["token"] == before["token"] and before["owner"] not in {lock["owner"], line.node}:
            holder = before["owner"] or "a released lock"
            yield TraceProblem.at(broken, f"'{key}' is written with the token of {holder}", line)

    def _check_master(self, process: _Process, line: Line) -> Iterator[TraceProblem]:
        revision, lock, shown = self.documents.get(MANAGER_LOCK_KEY) or (0, None, line)
        lock = lock or {"owner": "", "token": 0}
        token = MANAGER_LOCK_KEY, lock["token"]
        if lock["owner"] == line.node and not process.process_run.has_start:
            self.token_owners.setdefault(token, process)  # the line that took the lock may have been rotated away
        if line.daemon != "crm" or MANAGER_LOCK_KEY not in line.fields["checks"]:
            yield TraceProblem.at(properties.ONE_MASTER, "the manager status is written without the manager lock", line)
        elif lock["owner"] != line.node or not process.is_same(self.token_owners.get(token)):
            owner = f"owned by {lock['owner']}" if lock["owner"] else "free"
            text = f"{line.node} writes as master, but the manager lock is {owner} (revision {revision})"
            yield TraceProblem.at(properties.ONE_MASTER, text, line, shown)

    # ------------------------------------------------------------------------------------------- fencing, recovery

    def _get_value(self, key: str) -> Any:
        """Return the last known value of a document; None if no line has shown it."""
        return self.documents[key][1] if key in self.documents else None

    def _status(self) -> Any:
        return valid_value(STATUS, self._get_value(STATUS))

    def _check_fencing(self, line: Line) -> Iterator[TraceProblem]:
        for key, lock in line.fields["writes"].items():
            if key.startswith(agent_lock_key("")) and lock["owner"] == FENCING_OWNER:
                node = key.removeprefix(agent_lock_key(""))
                if self._status().get("nodes", {}).get(node) != "fence" or STATUS not in line.fields["checks"]:
                    text = f"the lock of {node} is taken for fencing, but {node} is not marked"
                    yield TraceProblem.at(properties.FENCE_BEFORE_RECOVER, text, line)
                if node not in self.hardware_logged:
                    self._clear_node(node)

    def _was_stopped_for_reboot(self, record: Mapping[str, Any]) -> bool:
        """Whether the LRM has reported the stop of a frozen service: see the row service.freeze.not_returned."""
        key = f"lrm/{record['node']}"
        results = valid_value(key, self._get_value(key)).get("results", {})
        return bool(record["state"] == "freeze" and results.get(record["request_id"]) == "success")

    def _check_recovery(self, line: Line) -> Iterator[TraceProblem]:
        off_nodes = {key.removeprefix(LOCK_PREFIX) for key, _ in self.powered_off & line.fields["checks"].items()}
        for node in off_nodes - self.hardware_logged:
            self._clear_node(node)
        before = self._status().get("services", {})
        for sid, record in valid_value(STATUS, line.fields["writes"][STATUS]).get("services", {}).items():
            was = before.get(sid)
            if record["state"] != "recovery" or not was or was["state"] == "recovery":
                continue
            node = record["node"] if record["node"] == was.get("target") else was["node"]  # a move may have just ended
            key = agent_lock_key(node)
            lock = self._get_value(key) or {"owner": ""}
            is_fenced = lock["owner"] == FENCING_OWNER and key in line.fields["checks"]
            is_off = was["state"] in UNGUARDED_STATES and node in off_nodes
            if not (is_fenced or is_off or self._was_stopped_for_reboot(was)):
                yield TraceProblem.at(
                    properties.FENCE_BEFORE_RECOVER, f"{sid} is recovered from {node}, which is not fenced", line
                )
            still = self.running_on.get(sid, {}).get(was["node"])
            if still and not self._may_have_ended(still, line):
                text = f"{sid} is recovered from {was['node']}, but runs there still"
                yield TraceProblem.at(properties.FENCE_BEFORE_RECOVER, text, line, still.line)

    # --------------------------------------------------------------------------------------------------- services

    def _record_node_event(self, line: Line) -> None:
        """Clear a node that went down, or that boots: its end may not have been logged."""
        if line.fields["event"] in {*NODE_DOWN_EVENTS, "node_up"}:
            self._clear_node(line.node)

    def _record_manual_moves(self, master: _Process) -> None:
        """Forget services on the nodes from which an operator has moved them during a disarm in mode ignore."""
        status = self._status()
        if (status.get("disarm") or {}).get("mode") != "ignore":
            return
        for sid, resource in master.get_value(RESOURCES).items():
            record = status.get("services", {}).get(sid)
            if record and record["node"] != resource["node"]:
                self.running_on.get(sid, {}).pop(record["node"], None)

    def _record_untraced_stops(self, key: str) -> None:
        """Record the stops that an LRM has published in a write that no trace shows, because its lines were lost."""
        if not key.startswith(lrm_key("")):
            return
        results = valid_value(key, self.documents[key][1]).get("results", {})
        for sid, record in self._status().get("services", {}).items():
            is_stopping = record["state"] in STOPPING_STATES and key == lrm_key(record["node"])
            if is_stopping and results.get(record["request_id"]) == "success":
                self.running_on.get(sid, {}).pop(record["node"], None)

    def _clear_node(self, node: str) -> None:
        """Record that nothing runs on the node any more."""
        for nodes in self.running_on.values():
            nodes.pop(node, None)

    def _may_have_ended(self, moment: TimedLine, line: Line) -> bool:
        """Return whether the service seen at ``moment`` may have ended with its node, given the error of the clocks."""
        unsure = self.merged.uncertainty_s(moment.line.boot, line.boot)
        now = (
            next((timed.at for timed in self.merged.moments if timed.line is line), moment.at) if unsure else moment.at
        )
        return unsure > 0 and any(
            end.line.node == moment.line.node and moment.at <= end.at <= now + unsure for end in self.ends
        )

    def _record_presence(self, moment: TimedLine) -> None:
        """Record which new services of other nodes an LRM has found on its own."""
        for outcome in moment.line.fields["answer"]:
            if outcome["request_id"].startswith(PROPOSAL_PREFIX):
                continue  # the report is about a configuration that the service does not have
            nodes = self.running_on.setdefault(outcome["sid"], {})
            if outcome["code"] == "running":
                nodes[moment.line.node] = moment
            elif outcome["code"] == "absent":
                nodes.pop(moment.line.node, None)

    def _check_worker(self, moment: TimedLine, sid: str) -> Iterator[TraceProblem]:
        line, nodes = moment.line, self.running_on.setdefault(sid, {})
        is_start = line.request in {"Start", "RestartMembers"} or line.row in START_ROWS
        if line.row == "worker.begin.move":
            nodes.pop(line.node, None)  # it may run here or on the target until the next probe
        elif (
            (is_start and (line.node, sid, line.fields["request_id"]) not in self.held_elsewhere)
            or line.observed_state == "running"
            or (line.answer("Observation") or {}).get("failed_member")
        ):
            for node, since in nodes.items():
                if node != line.node and not self._may_have_ended(since, line):
                    text = f"{sid} runs on {line.node} and on {node}"
                    yield TraceProblem.at(properties.SINGLE_OWNER, text, line, since.line)
            nodes[line.node] = moment
        elif line.observed_state == "broken" and not nodes:  # otherwise a live move may have left only its record
            nodes[line.node] = moment
        elif line.observed_state == "stopped" or (line.request in {"Stop", "Migrate"} and line.fields["answer"]):
            nodes.pop(line.node, None)

    def _check_spawn(self, process: _Process, line: Line) -> Iterator[TraceProblem]:
        job = line.fields["job"]
        record, stopping = (
            process.get_value(STATUS).get("services", {}).get(job["sid"], {}),
            Purpose.from_request_id(job["request_id"]) is Purpose.SHUTDOWN,
        )
        broken = UNTOUCHED_STATES.get(record.get("state", ""))
        if broken and not stopping and job["state"] != "error":
            yield TraceProblem.at(
                broken, f"a worker for {job['state']} is started for {job['sid']}, which is in {record['state']}", line
            )
        if process.deadline is None and process.process_run.has_start and not stopping:
            yield TraceProblem.at(
                properties.ACTIVE_ONLY_ARMED, f"a worker is started for {job['sid']}, but no watchdog is armed", line
            )
        results = process.get_value(lrm_key(line.node)).get("results", {})
        outcome = process.outcomes.get(job["request_id"]) or results.get(job["request_id"], "retry")
        if not is_retried(job["state"], outcome) and not stopping and job["state"] not in {"watch", "stopped"}:
            text = f"request {job['request_id']} of {job['sid']} is executed again, although its outcome was {outcome}"
            yield TraceProblem.at(properties.ACK_ONCE, text, line)
        process.workers[job["sid"], job["request_id"]] = line

    def _record_outcomes(self, process: _Process, line: Line) -> None:
        for outcome in line.fields["answer"]:
            process.workers.pop((outcome["sid"], outcome["request_id"]), None)
            if Purpose.from_request_id(outcome["request_id"]) is not Purpose.UPKEEP:
                process.outcomes[outcome["request_id"]] = outcome["code"]

    def _record_kill(self, process: _Process, line: Line) -> None:
        """Record a kill of the node's services."""
        # Outcomes that were not published are discarded, so their requests may be executed again.
        process.outcomes.clear()
        process.failed_kill = None if line.is_verified_kill else line
        if line.is_verified_kill:
            process.workers.clear()
            for job in line.fields["jobs"]:
                self.running_on.get(job["sid"], {}).pop(line.node, None)

    # ------------------------------------------------------------------------------------------------ the watchdog

    def _check_resume(self, process: _Process, line: Line) -> Iterator[TraceProblem]:
        if (accepted := line.answer("Accepted")) is not None:
            process.deadline = accepted["deadline_s"], line
            if not process.get_value(STATUS):
                process.documents = {**process.documents, STATUS: {"value": self._status()}}
            if not process.has_ended_orphans and process.process_run.has_start:
                text = "the watchdog is taken over while commands of a killed LRM may still run"
                yield TraceProblem.at(properties.SAFE_WATCHDOG_CLOSE, text, line)

    def _check_close(self, process: _Process, line: Line) -> Iterator[TraceProblem]:
        if process.failed_kill:
            text = "the watchdog is closed after a kill that was not verified"
            yield TraceProblem.at(properties.SAFE_WATCHDOG_CLOSE, text, line, process.failed_kill)
        if line.answer("Accepted") is not None or line.answer("Refused") == {"reason": NO_ANSWER.reason}:
            process.deadline = None
        for (sid, _), since in process.workers.items():
            yield TraceProblem.at(
                properties.SAFE_WATCHDOG_CLOSE,
                f"the watchdog is closed while a worker is busy with {sid}",
                line,
                since,
            )
        records = process.get_value(STATUS).get("services", {})
        for sid, nodes in self.running_on.items():
            state = records.get(sid, {"state": "new"})["state"]
            if line.node in nodes and state not in UNGUARDED_STATES:
                text = f"the watchdog is closed while {sid} runs, which is in {state}"
                yield TraceProblem.at(properties.SAFE_WATCHDOG_CLOSE, text, line, nodes[line.node].line)

    def _check_deadline(self, process: _Process, line: Line) -> Iterator[TraceProblem]:
        if process.deadline is None or process.process_run.timing is None:
            return
        deadline, deadline_line = process.deadline
        if line.request == "KeepAlive" and line.answer("Accepted") is not None:
            deadline = line.fields["deadline_s"]  # a pause may have delayed only the answer, whose time the line has
        if line.t > deadline + process.process_run.timing.reset_s:
            process.deadline = None
            text = f"still runs {line.t - deadline:.2f} s after its watchdog's deadline"
            yield TraceProblem.at(properties.RESET_IN_TIME, text, line, deadline_line)


LOCK_PREFIX = agent_lock_key("")


def check_leases(run: ProcessRun) -> Iterator[TraceProblem]:
    """Yield the deadlines that an LRM set too late, and the locks that a CRM treated as expired too early.

    An LRM moves its deadline only as far as a confirmed lock allows, or the agreement of all peers that the lock may
    list. A CRM treats a lock as expired only a lifetime after it saw the lock change, and after it last extended the
    lease.

    Unlike a replay, these checks use neither the tables nor the daemons, so they also find bugs in both.
    """
    if run.timing and run.daemon in {"lrm", "crm"}:
        checker = (_DeadlineChecker if run.daemon == "lrm" else _ExpiryChecker)(run.timing, run.has_start)
        for line in run.lines:
            if line.request and line.worker is None and (text := checker.find_violation(line)):
                yield TraceProblem.at(RESET_BEFORE_TAKEOVER, text, line)


class _DeadlineChecker:
    """Follows the lease of one LRM."""

    def __init__(self, timing: Timing, from_start: bool) -> None:
        self.watchdog_s = timing.watchdog_s
        self.clock_s = inf
        self.renewed_s = -inf if from_start else inf
        """When the last confirmed lock request was sent; infinite if that part of the trace is missing."""
        self.listed: set[str] = set()
        """The peers that the lock may list; empty if the lease cannot be extended."""
        self.grace_s = inf
        """The shortest grace period that the lock may have."""
        self.asked_s: dict[int, float] = {}
        """By number: when a request for an extension was first sent."""
        self.agreed_s: dict[str, float] = {}
        """By peer: when the last request to which it has agreed was first sent."""

    def find_violation(self, line: Line) -> str:
        fields = line.fields
        match line.request:
            case "Clock":
                self.clock_s = line.t
            case "Transact" if agent_lock_key(line.node) in fields["writes"]:
                self._record_lock(line, fields["writes"][agent_lock_key(line.node)])
            case "AskPeers":
                self.asked_s.setdefault(fields["number"], self.clock_s)
            case "CollectAgreements":
                for message in fields["answer"]:
                    asked_s = self.asked_s.get(message["number"], -inf)
                    self.agreed_s[message["node"]] = max(asked_s, self.agreed_s.get(message["node"], -inf))
            case "KeepAlive":
                return self._check_lease(fields["deadline_s"] - self.watchdog_s - ROUNDING_S)
        return ""

    def _record_lock(self, line: Line, lock: Mapping[str, Any]) -> None:
        peers = set(lock.get("peers", ()))
        self.grace_s = min(lock.get("grace_s", inf), inf if line.commit_revision else self.grace_s)
        if not lock["owner"]:
            self.renewed_s, self.listed = -inf, set()
        elif line.commit_revision:
            self.renewed_s, self.listed = self.clock_s, peers
        else:
            self.listed = self.listed | peers if self.listed and peers else set()

    def _check_lease(self, begin_s: float) -> str:
        if self.listed and begin_s > self.renewed_s + self.grace_s:
            return "the deadline is moved without a renewal, after the lock's grace period"
        missing = sorted(peer for peer in self.listed if self.agreed_s.get(peer, -inf) < begin_s)
        if begin_s <= self.renewed_s or (self.listed and not missing):
            return ""
        peers = ", ".join(missing) or "peers"
        return f"the deadline is moved without a renewal, and without the agreement of {peers}"


class _ExpiryChecker:
    """Follows the counts of one CRM for the locks of all nodes."""

    def __init__(self, timing: Timing, from_start: bool) -> None:
        self.lifetime_s = timing.lock_ttl_s
        self.has_all_counts = from_start
        self.documents: Mapping[str, Any] = {}
        """As last read."""
        self.clock_s = self.collected_s = -inf
        self.count_start_s: dict[str, float] = {}
        """By the key of a lock."""
        self.expired: set[tuple[str, int]] = set()
        """Locks and revisions that had expired before an agreement. A report of such an expiry remains true."""
        self.powered_off: set[tuple[str, int]] = set()
        """Locks and revisions at which their nodes were verified or confirmed to be off."""

    def find_violation(self, line: Line) -> str:
        match line.request:
            case "Clock":
                self.clock_s = line.t
            case "Read" if line.read_revision >= 0:
                self._record_read(line)
            case "CollectLeaseRequests":
                self.collected_s = line.t
            case "SendAgreement":
                key = agent_lock_key(line.fields["peer"])
                if self._remaining_s(key) <= 0:
                    self.expired.add((key, self._document(key).revision))
                self.count_start_s[key] = self.collected_s
            case "CollectPowerOutcomes":
                self.powered_off.update(_find_power_offs(line))
            case "Transact" if self.documents:
                if COMMANDS in line.fields["writes"]:
                    self.powered_off.update(_find_confirmations(valid_value(COMMANDS, self._document(COMMANDS).value)))
                return "; ".join([*self._check_takeovers(line), *self._check_reports(line)])
        return ""

    def _document(self, key: str) -> Document:
        return Document(**self.documents.get(key, {"value": None, "revision": 0}))

    def _record_read(self, line: Line) -> None:
        documents = line.answer("Snapshot")["documents"]
        for key, document in documents.items():
            if self.has_all_counts and key.startswith(LOCK_PREFIX) and document != self.documents.get(key):
                self.count_start_s[key] = line.t
        self.documents, self.has_all_counts = documents, True

    def _remaining_s(self, key: str) -> float:
        if key not in self.count_start_s:
            return 0.0
        lifetime_s = max(self.lifetime_s, Lock.from_document(self._document(key)).lifetime_s)
        return self.count_start_s[key] + lifetime_s - self.clock_s - ROUNDING_S

    def _check_takeovers(self, line: Line) -> Iterator[str]:
        for key, written in line.fields["writes"].items():
            if not key.startswith(LOCK_PREFIX) or written["owner"] != FENCING_OWNER:
                continue
            node, document = key.removeprefix(LOCK_PREFIX), self._document(key)
            lock = Lock.from_document(document)
            if not lock.owner or (key, document.revision) in self.powered_off:
                continue
            if (left_s := self._remaining_s(key)) > 0:
                yield f"the lock of {node} is taken {left_s:.2f} s before its lease ends"
            reports = (self._document(expiry_key(peer)).value for peer in lock.peers)
            is_reported = any(isinstance(report, dict) and report.get(node) == document.revision for report in reports)
            is_grace_over = lock.grace_s > 0 and (left_s <= -lock.grace_s or key not in self.count_start_s)
            if lock.peers and line.node not in lock.peers and not (is_reported or is_grace_over):
                yield f"the lock of {node} is taken, but does not list {line.node}, and no peer has reported its expiry"

    def _check_reports(self, line: Line) -> Iterator[str]:
        for node, revision in line.fields["writes"].get(expiry_key(line.node), {}).items():
            key = agent_lock_key(node)
            has_expired = revision == self._document(key).revision and self._remaining_s(key) <= 0
            if not has_expired and (key, revision) not in self.expired:
                yield f"the lock of {node} is reported as expired before its lease ends"
