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

from collections import defaultdict
from collections.abc import Iterator, Mapping
from functools import partial
from itertools import chain
from math import inf
from operator import attrgetter, itemgetter
from typing import Any

from msgspec import Struct, field

from hacore.core.daemons.local_service import is_retried
from hacore.core.documents.document_keys import COMMANDS, RESOURCES, STATUS, lrm_key, machine_key
from hacore.core.documents.instructions import ConfirmOff, find_instruction
from hacore.core.documents.lrm_status import PROPOSAL_PREFIX
from hacore.core.documents.validation import valid_value
from hacore.core.protocol.job_requests import Purpose
from hacore.core.protocol.previous_release import undo_conversion
from hacore.core.protocol.properties import (
    ACK_ONCE,
    ACTIVE_ONLY_ARMED,
    FENCE_BEFORE_RECOVER,
    ONE_LOCK_OWNER,
    ONE_MASTER,
    RESET_BEFORE_TAKEOVER,
    RESET_IN_TIME,
    SAFE_WATCHDOG_CLOSE,
    SINGLE_OWNER,
    STORE_CONSISTENCY,
    UNTOUCHED_STATES,
    PropertyDeclaration,
)
from hacore.core.protocol.store_requests import Document
from hacore.core.protocol.watchdog_requests import NO_ANSWER
from hacore.interlock.locks import FENCING_OWNER, MANAGER_LOCK_KEY, Lock, agent_lock_key, expiry_key
from hacore_lab.trace_check.decoding import ROUNDING_S, read_result, read_valid, select_outcomes
from hacore_lab.trace_check.reader import (
    LOCK_PREFIX,
    NODE_DOWN_EVENTS,
    Line,
    LineChecker,
    MergedTrace,
    ProcessRun,
    TraceProblem,
    Traces,
)

UNGUARDED_STATES = frozenset({"freeze", "new"})
"""States in which a service may run without a watchdog."""
START_ROWS = frozenset({"worker.begin.start", "worker.cleaning.start"})
STOPPING_STATES = frozenset({"request_stop", "migrate", "relocate"})
"""States in which an LRM's success means that the service has left its node."""


def _find_nodes_off(line: Line, documents: Mapping[str, Any]) -> Iterator[tuple[str, int]]:
    """Yield the lock and its revision for each node that the line shows to be verified or confirmed to be off.

    ``documents``: as the line's process read them last.
    """
    if line.request == "CollectPowerOutcomes":
        for outcome in line["answer"]:
            if outcome["off"]:
                yield agent_lock_key(outcome["target"]), outcome["revision"]
    elif COMMANDS in line.writes:
        for command in read_valid(documents, COMMANDS).get("queue", ()):
            match find_instruction(command["text"]):
                case ConfirmOff(node, revision):
                    yield agent_lock_key(node), revision


class _Process(Struct):
    """The state of one process at the current line."""

    run: ProcessRun
    documents: Mapping[str, Any] = {}
    """The documents that the process read last."""
    workers: dict[tuple[str, str], Line] = {}
    """The running workers, and the lines that started them."""
    outcomes: dict[str, str] = {}
    deadline: tuple[float, Line] | None = None
    failed_kill: Line | None = None
    """The last attempt to kill the services, unless it was verified."""
    has_ended_orphans: bool = False

    def is_run_of(self, first: Line | None) -> bool:
        """Whether this is the first line of the process. After lost lines, that is repeated with its time."""
        identify = attrgetter("node", "daemon", "boot", "t")
        return first is not None and identify(first) == identify(self.run.lines[0])

    def is_unarmed(self) -> bool:
        """Whether the process is known to have no armed watchdog."""
        return self.deadline is None and self.run.has_start

    def find_state(self, sid: str) -> str:
        """Return the state of the service's record as the process read it last; ``new`` without one."""
        return str(read_valid(self.documents, STATUS).get("services", {}).get(sid, {}).get("state", "new"))


def check_safety(traces: Traces, merged: MergedTrace) -> Iterator[TraceProblem]:
    """Yield the violations in a merged trace."""
    checker = TraceSafetyChecker(
        merged,
        process_starts={run.lines[0]: run for run in traces.process_runs},
        hardware_logged={line.node for line in traces.hardware},
        ends=[line for line in merged.lines if line.event in NODE_DOWN_EVENTS],
        held_elsewhere={
            (line.node, (outcome["sid"], outcome["request_id"]))
            for line in merged.lines
            if line.request == "CollectOutcomes"
            for outcome in select_outcomes(line["answer"])
            if outcome["code"] == "failed" and outcome.get("holder")
        },
    )
    return chain.from_iterable(map(checker.check, merged.lines))


class TraceSafetyChecker(LineChecker):
    """Checks a merged trace line by line."""

    merged: MergedTrace
    process_starts: Mapping[Line, ProcessRun]
    hardware_logged: set[str]
    """Nodes whose resets and power losses are logged."""
    ends: list[Line]
    held_elsewhere: set[object]
    """Nodes, each with a worker whose start a driver has refused, because another node has the registration."""
    documents: dict[str, tuple[int, Any, Line]] = {}
    """The last known revision and value of each document, and the line that shows them."""
    token_owners: dict[tuple[str, int], Line] = {}
    """By lock and token: the first line of its process."""
    powered_off: set[tuple[str, int]] = set()
    """Locks and revisions at which their nodes were verified or confirmed to be off."""
    running_on: defaultdict[str, dict[str, Line]] = field(default_factory=lambda: defaultdict(dict))
    """By service: the nodes where it runs, and the line that last showed it."""
    current: dict[tuple[str, str], _Process] = {}

    def follow(self, line: Line) -> None:
        if line.daemon == "hardware":
            if line.event in {*NODE_DOWN_EVENTS, "node_up"}:  # the end of a node that boots may not have been logged
                self._clear_node(line.node)
            return
        if run := self.process_starts.get(line):
            self.current[line.node, line.daemon] = _Process(run)
            if line.daemon == "watchdog":
                self._assume_off(line.node)
        process = self.current[line.node, line.daemon]
        self._check_deadline(process, line)
        if line.worker:
            self._check_worker(line, self.running_on[line.worker[0]])
            return
        match line.request:
            case "Read" if line.read_revision >= 0:
                self._check_read(process, line)
            case "Transact" if line.commit_revision:
                self._check_transaction(process, line)
            case "Spawn":
                self._check_spawn(process, line)
            case "ResumeWatchdog" if line.is_accepted:
                self._check_resume(process, line)
            case "CloseWatchdog":
                self._check_close(process, line)
            case "OpenWatchdog" | "KeepAlive" if line.is_accepted:
                process.deadline = line["deadline_s"], line
            case _:
                self._follow_services(process, line)

    # ------------------------------------------------------------------------------------------------- the store

    def _get_document(self, key: str) -> tuple[int, Any, Line]:
        return self.documents.get(key, (0, None, self.line))

    def _get_valid(self, key: str) -> Any:
        """Return the valid parts of the last known value of a document."""
        return valid_value(key, self._get_document(key)[1])

    def _check_read(self, process: _Process, line: Line) -> None:
        process.documents = line.answer("Snapshot")["documents"]
        for key, document in process.documents.items():
            revision, value = document["revision"], document["value"]
            known_revision, known_value, shown = self._get_document(key)
            if revision > known_revision:
                self.documents[key] = revision, value, line
                self._record_untraced_stops(key)
            elif revision < known_revision <= line.read_revision:
                text = f"'{key}' is shown as of revision {revision}, though {known_revision} had been written"
                self.report(STORE_CONSISTENCY, text, shown)
            elif revision == known_revision and undo_conversion(key, value) != undo_conversion(key, known_value):
                self.report(STORE_CONSISTENCY, f"'{key}' has two values at revision {revision}", shown)

    def _check_transaction(self, process: _Process, line: Line) -> None:
        writes = line.writes
        for key, revision in line["checks"].items():
            known_revision, _, shown = self._get_document(key)
            if known_revision > revision:
                text = f"committed on condition that '{key}' has revision {revision}, but it had {known_revision}"
                self.report(STORE_CONSISTENCY, text, shown)
        own = process.run.lines[0].fields.get("begin", {}).get("instance")
        _, registered, shown = self._get_document(machine_key(line.node))
        if own and isinstance(registered, dict) and registered.get("instance", own) != own:
            text = f"the machine {own} writes as {line.node}, which belongs to {registered['instance']}"
            self.report(ONE_LOCK_OWNER, text, shown)
        if MANAGER_LOCK_KEY in writes:
            self._check_token(process, MANAGER_LOCK_KEY, ONE_MASTER)
        if writes.get(lrm_key(line.node), {}).get("mode") == "active" and process.is_unarmed():
            self.report(ACTIVE_ONLY_ARMED, "mode active is published, but no watchdog is armed")
        if line.daemon == "lrm" and (key := agent_lock_key(line.node)) in writes:
            self._check_token(process, key, ONE_LOCK_OWNER)
        if line.daemon == "crm":
            self._check_fencing(line)
        self.powered_off.update(_find_nodes_off(line, process.documents))
        if STATUS in writes:
            self._check_master(process, line)
            self._check_recovery(line)
            self._record_manual_moves(process)
        for key, value in writes.items():
            self.documents[key] = line.commit_revision, value, line

    def _get_lock(self, key: str) -> Any:
        return self._get_document(key)[1] or {"owner": "", "token": 0}

    def _check_token(self, process: _Process, key: str, broken: PropertyDeclaration) -> None:
        """Check that a lock gets a new token when it is taken, and keeps it when it is renewed or released."""
        lock, before = self.line.writes[key], self._get_lock(key)
        token = lock["token"]
        first = self.token_owners.setdefault((key, token), process.run.lines[0])
        if not process.is_run_of(first) and (lock["owner"] or before["token"] != token):
            self.report(broken, f"the token {token} of '{key}' belongs to another process", first)
        if token < before["token"]:
            self.report(broken, f"the token of '{key}' decreases from {before['token']}")
        elif token == before["token"] and before["owner"] not in {lock["owner"], self.line.node}:
            holder = before["owner"] or "a released lock"
            self.report(broken, f"'{key}' is written with the token of {holder}")

    def _check_master(self, process: _Process, line: Line) -> None:
        revision, _, shown = self._get_document(MANAGER_LOCK_KEY)
        lock = self._get_lock(MANAGER_LOCK_KEY)
        token, is_owner = (MANAGER_LOCK_KEY, lock["token"]), lock["owner"] == line.node
        if is_owner and not process.run.has_start:  # the line that took the lock may have been rotated away
            self.token_owners.setdefault(token, process.run.lines[0])
        if line.daemon != "crm" or MANAGER_LOCK_KEY not in line["checks"]:
            self.report(ONE_MASTER, "the manager status is written without the manager lock")
        elif not (is_owner and process.is_run_of(self.token_owners.get(token))):
            owner = f"owned by {lock['owner']}" if lock["owner"] else "free"
            text = f"{line.node} writes as master, but the manager lock is {owner} (revision {revision})"
            self.report(ONE_MASTER, text, shown)

    # ------------------------------------------------------------------------------------------- fencing, recovery

    def _get_records(self) -> Any:
        return self._get_valid(STATUS).get("services", {})

    def _check_fencing(self, line: Line) -> None:
        for node in line.find_fenced_nodes():
            if self._get_valid(STATUS).get("nodes", {}).get(node) != "fence" or STATUS not in line["checks"]:
                self.report(FENCE_BEFORE_RECOVER, f"the lock of {node} is taken for fencing, but {node} is not marked")
            self._assume_off(node)

    def _has_succeeded(self, record: Mapping[str, Any]) -> bool:
        """Whether the record's LRM has published the success of its request."""
        return read_result(self._get_valid(lrm_key(record["node"])), record["request_id"]) == "success"

    def _check_recovery(self, line: Line) -> None:
        off_nodes = {key.removeprefix(LOCK_PREFIX) for key, _ in self.powered_off & line["checks"].items()}
        for node in off_nodes:
            self._assume_off(node)
        before = self._get_records()
        for sid, record in valid_value(STATUS, line.writes[STATUS]).get("services", {}).items():
            was = before.get(sid)
            if record["state"] != "recovery" or not was or was["state"] == "recovery":
                continue
            node = record["node"] if record["node"] == was.get("target") else was["node"]  # a move may have just ended
            key = agent_lock_key(node)
            is_fenced = self._get_lock(key)["owner"] == FENCING_OWNER and key in line["checks"]
            is_off = was["state"] in UNGUARDED_STATES and node in off_nodes
            is_stopped = was["state"] == "freeze" and self._has_succeeded(was)  # see service.freeze.not_returned
            if not (is_fenced or is_off or is_stopped):
                self.report(FENCE_BEFORE_RECOVER, f"{sid} is recovered from {node}, which is not fenced")
            still = self.running_on[sid].get(was["node"])
            if still and not self._may_have_ended(still):
                self.report(FENCE_BEFORE_RECOVER, f"{sid} is recovered from {still.node}, but runs there still", still)

    # --------------------------------------------------------------------------------------------------- services

    def _forget(self, sid: str, node: str) -> None:
        """Record that the service does not run on the node."""
        self.running_on[sid].pop(node, None)

    def _clear_node(self, node: str) -> None:
        for sid in self.running_on:
            self._forget(sid, node)

    def _assume_off(self, node: str) -> None:
        """Record that nothing runs on the node any more, unless its hardware log would show that."""
        if node not in self.hardware_logged:
            self._clear_node(node)

    def _record_manual_moves(self, master: _Process) -> None:
        """Forget services on the nodes from which an operator has moved them during a disarm in mode ignore."""
        if (self._get_valid(STATUS).get("disarm") or {}).get("mode") == "ignore":
            resources = read_valid(master.documents, RESOURCES)
            for sid, record in self._get_records().items():
                if record["node"] != resources.get(sid, record)["node"]:
                    self._forget(sid, record["node"])

    def _record_untraced_stops(self, key: str) -> None:
        """Record the stops that an LRM has published in a write that no trace shows, because its lines were lost."""
        if key.startswith(lrm_key("")):
            for sid, record in self._get_records().items():
                if (
                    record["state"] in STOPPING_STATES
                    and key == lrm_key(record["node"])
                    and self._has_succeeded(record)
                ):
                    self._forget(sid, record["node"])

    def _may_have_ended(self, seen: Line) -> bool:
        """Return whether the service in that line may have ended with its node, given the error of the clocks."""
        error_s = self.merged.clock_error_s[seen.boot] + self.merged.clock_error_s[self.line.boot]
        if seen.boot == self.line.boot or not error_s:
            return False
        return any(end.node == seen.node and seen.at <= end.at <= self.line.at + error_s for end in self.ends)

    def _check_worker(self, line: Line, nodes: dict[str, Line]) -> None:
        """Follow a line of a worker. ``nodes``: where its service runs."""
        is_start = line.request in {"Start", "RestartMembers"} or line.row in START_ROWS
        observation = line.answer("Observation") or {}
        state = observation.get("state")
        if line.row == "worker.begin.move":
            nodes.pop(line.node, None)  # it may run here or on the target until the next probe
        elif (
            (is_start and (line.node, line.worker) not in self.held_elsewhere)
            or state == "running"
            or observation.get("failed_member")
        ):
            for node, seen in nodes.items():
                if node != line.node and not self._may_have_ended(seen):
                    self.report(SINGLE_OWNER, f"{line['worker']} runs on {line.node} and on {node}", seen)
            nodes[line.node] = line
        elif state == "broken" and not nodes:  # otherwise a live move may have left only its record
            nodes[line.node] = line
        elif state == "stopped" or (line.request in {"Stop", "Migrate"} and line["answer"]):
            nodes.pop(line.node, None)

    def _check_spawn(self, process: _Process, line: Line) -> None:
        sid, wanted, request_id = itemgetter("sid", "state", "request_id")(line["job"])
        process.workers[sid, request_id] = line
        if Purpose.from_request_id(request_id) is Purpose.SHUTDOWN:
            return
        if (state := process.find_state(sid)) in UNTOUCHED_STATES and wanted != "error":
            self.report(UNTOUCHED_STATES[state], f"a worker for {wanted} is started for {sid}, which is in {state}")
        if process.is_unarmed():
            self.report(ACTIVE_ONLY_ARMED, f"a worker is started for {sid}, but no watchdog is armed")
        published = read_result(read_valid(process.documents, lrm_key(line.node)), request_id)
        outcome = process.outcomes.get(request_id) or published or "retry"
        if not is_retried(wanted, outcome) and wanted not in {"watch", "stopped"}:
            self.report(
                ACK_ONCE, f"request {request_id} of {sid} is executed again, although its outcome was {outcome}"
            )

    def _follow_services(self, process: _Process, line: Line) -> None:
        """Record what a daemon has learned about nodes, workers and services."""
        match line.request:
            case "CollectPowerOutcomes":
                self.powered_off.update(_find_nodes_off(line, process.documents))
            case "EndOrphans":
                process.has_ended_orphans = line["answer"] is True
            case "CollectOutcomes":
                for outcome in select_outcomes(line["answer"]):
                    request_id = outcome["request_id"]
                    process.workers.pop((outcome["sid"], request_id), None)
                    if Purpose.from_request_id(request_id) is not Purpose.UPKEEP:
                        process.outcomes[request_id] = outcome["code"]
            case "FindServices":  # the new services of other nodes
                for outcome in line["answer"]:
                    if outcome["request_id"].startswith(PROPOSAL_PREFIX):
                        continue  # the report is about a configuration that the service does not have
                    if outcome["code"] == "running":
                        self.running_on[outcome["sid"]][line.node] = line
                    elif outcome["code"] == "absent":
                        self._forget(outcome["sid"], line.node)
            case "KillServices":
                self._record_kill(process, line)

    def _record_kill(self, process: _Process, line: Line) -> None:
        # Outcomes that were not published are discarded, so their requests may be executed again.
        process.outcomes.clear()
        process.failed_kill = line
        if line.is_verified_kill:
            process.failed_kill, process.workers = None, {}
            for job in line["jobs"]:
                self._forget(job["sid"], line.node)

    # ------------------------------------------------------------------------------------------------ the watchdog

    def _check_resume(self, process: _Process, line: Line) -> None:
        process.deadline = line.answer("Accepted")["deadline_s"], line
        if not read_valid(process.documents, STATUS):
            process.documents = {**process.documents, STATUS: {"value": self._get_valid(STATUS)}}
        if not process.has_ended_orphans and process.run.has_start:
            self.report(SAFE_WATCHDOG_CLOSE, "the watchdog is taken over while commands of a killed LRM may still run")

    def _check_close(self, process: _Process, line: Line) -> None:
        report = partial(self.report, SAFE_WATCHDOG_CLOSE)
        if process.failed_kill:
            report("the watchdog is closed after a kill that was not verified", process.failed_kill)
        if line.is_accepted or line.answer("Refused") == {"reason": NO_ANSWER.reason}:
            process.deadline = None
        for (sid, _), spawn in process.workers.items():
            report(f"the watchdog is closed while a worker is busy with {sid}", spawn)
        for sid, nodes in self.running_on.items():
            if line.node in nodes and (state := process.find_state(sid)) not in UNGUARDED_STATES:
                report(f"the watchdog is closed while {sid} runs, which is in {state}", nodes[line.node])

    def _check_deadline(self, process: _Process, line: Line) -> None:
        if process.deadline and process.run.timing:
            deadline_s, shown = process.deadline
            if line.request == "KeepAlive" and line.is_accepted:
                deadline_s = line["deadline_s"]  # a pause may have delayed only the answer, whose time the line has
            if line.t > deadline_s + process.run.timing.reset_s:
                process.deadline = None
                text = f"still runs {line.t - deadline_s:.2f} s after its watchdog's deadline"
                self.report(RESET_IN_TIME, text, shown)


def check_leases(run: ProcessRun) -> Iterator[TraceProblem]:
    """Yield the deadlines that an LRM set too late, and the locks that a CRM treated as expired too early.

    An LRM moves its deadline only as far as a confirmed lock allows, or the agreement of all peers that the lock may
    list. A CRM treats a lock as expired only a lifetime after it saw the lock change, and after it last extended the
    lease.

    Unlike a replay, these checks use neither the tables nor the daemons, so they also find bugs in both.
    """
    if run.timing and run.daemon == "lrm":
        checker: LineChecker = _DeadlineChecker(run.timing.watchdog_s, -inf if run.has_start else inf)
    elif run.timing and run.daemon == "crm":
        checker = _ExpiryChecker(run.timing.lock_ttl_s, run.has_start)
    else:
        return
    for line in run.lines:
        if line.request and line.worker is None:
            yield from checker.check(line)


class _DeadlineChecker(LineChecker):
    """Follows the lease of one LRM."""

    watchdog_s: float
    renewed_s: float
    """When the last confirmed lock request was sent; infinite if that part of the trace is missing."""
    clock_s: float = inf
    listed: set[str] = set()
    """The peers that the lock may list; empty if the lease cannot be extended."""
    grace_s: float = inf
    """The shortest grace period that the lock may have."""
    asked_s: dict[int, float] = {}
    """By number: when a request for an extension was first sent."""
    agreed_s: dict[str, float] = {}
    """By peer: when the last request to which it has agreed was first sent."""

    def follow(self, line: Line) -> None:
        match line.request:
            case "Clock":
                self.clock_s = line.t
            case "Transact" if lock := line.writes.get(agent_lock_key(line.node)):
                self._record_lock(line, lock)
            case "AskPeers":
                self.asked_s.setdefault(line["number"], self.clock_s)
            case "CollectAgreements":
                for message in line["answer"]:
                    asked_s = self.asked_s.get(message["number"], -inf)
                    self.agreed_s[message["node"]] = max(asked_s, self.agreed_s.get(message["node"], -inf))
            case "KeepAlive" if (begin_s := line["deadline_s"] - self.watchdog_s - ROUNDING_S) > self.renewed_s:
                self._check_extension(begin_s)

    def _record_lock(self, line: Line, lock: Mapping[str, Any]) -> None:
        peers = set(lock.get("peers", ()))
        self.grace_s = min(lock.get("grace_s", inf), inf if line.commit_revision else self.grace_s)
        if not lock["owner"]:
            self.renewed_s, self.listed = -inf, set()
        elif line.commit_revision:
            self.renewed_s, self.listed = self.clock_s, peers
        else:
            self.listed = self.listed | peers if self.listed and peers else set()

    def _check_extension(self, begin_s: float) -> None:
        text = "the deadline is moved without a renewal"
        missing = ", ".join(sorted(peer for peer in self.listed if self.agreed_s.get(peer, -inf) < begin_s))
        if self.listed and begin_s > self.renewed_s + self.grace_s:
            self.report(RESET_BEFORE_TAKEOVER, f"{text}, after the lock's grace period")
        elif missing or not self.listed:
            peers = missing or "peers"
            self.report(RESET_BEFORE_TAKEOVER, f"{text}, and without the agreement of {peers}")


class _ExpiryChecker(LineChecker):
    """Follows the counts of one CRM for the locks of all nodes."""

    lifetime_s: float
    has_all_counts: bool
    documents: Mapping[str, Any] = {}
    """As last read."""
    clock_s: float = -inf
    collected_s: float = -inf
    count_start_s: dict[str, float] = {}
    """By the key of a lock."""
    expired: set[tuple[str, int]] = set()
    """Locks and revisions that had expired before an agreement. A report of such an expiry remains true."""
    powered_off: set[tuple[str, int]] = set()
    """Locks and revisions at which their nodes were verified or confirmed to be off."""

    def follow(self, line: Line) -> None:
        self.powered_off.update(_find_nodes_off(line, self.documents))
        match line.request:
            case "Clock":
                self.clock_s = line.t
            case "Read" if line.read_revision >= 0:
                documents = line.answer("Snapshot")["documents"]
                for key, document in documents.items():
                    if self.has_all_counts and key.startswith(LOCK_PREFIX) and document != self.documents.get(key):
                        self.count_start_s[key] = line.t
                self.documents, self.has_all_counts = documents, True
            case "CollectLeaseRequests":
                self.collected_s = line.t
            case "SendAgreement":
                key = agent_lock_key(line["peer"])
                if self._remaining_s(key) <= 0:
                    self.expired.add((key, self._document(key).revision))
                self.count_start_s[key] = self.collected_s
            case "Transact" if self.documents:
                for text in chain(self._check_takeovers(line), self._check_reports(line)):
                    self.report(RESET_BEFORE_TAKEOVER, text)

    def _document(self, key: str) -> Document:
        return Document(**self.documents.get(key, {"value": None, "revision": 0}))

    def _remaining_s(self, key: str) -> float:
        if key not in self.count_start_s:
            return 0.0
        lifetime_s = max(self.lifetime_s, Lock.from_document(self._document(key)).lifetime_s)
        return self.count_start_s[key] + lifetime_s - self.clock_s - ROUNDING_S

    def _check_takeovers(self, line: Line) -> Iterator[str]:
        for node in line.find_fenced_nodes():
            key = agent_lock_key(node)
            document = self._document(key)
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
        for node, revision in line.writes.get(expiry_key(line.node), {}).items():
            key = agent_lock_key(node)
            has_expired = revision == self._document(key).revision and self._remaining_s(key) <= 0
            if not has_expired and (key, revision) not in self.expired:
                yield f"the lock of {node} is reported as expired before its lease ends"
