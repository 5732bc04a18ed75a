"""Check one process run against the tables: each step must be a row, and each effect must belong to a row.

Each recorded row must exist, begin in the current state, be the first row of that state whose guard holds for the
recorded facts, and lead to the recorded state. If a fact depends on what was read, there must be a read since the last
row. The row's effect must follow, and no other. A master's decisions must be a chain of rows from the documents that it
read to those that it writes.

The tables of the interlock record no rows. So two effects belong to no row. After a read, an LRM may write the owner
records, and nothing else. It may also try again to end the commands of an earlier process, until that has succeeded.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from fnmatch import fnmatch
from math import inf
from typing import Any

from hacore.core.documents.document_keys import (
    ADMITTED,
    COMMANDS,
    FORMAT_KEY,
    HOLDS,
    OWNERS,
    RESOURCES,
    STATUS,
    lrm_key,
    machine_key,
)
from hacore.core.documents.power_cuts import power_cut_key
from hacore.core.documents.progress import mark_key, progress_key
from hacore.core.documents.validation import valid_value
from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.heartbeats import heartbeat_key
from hacore.core.protocol.job_requests import Purpose
from hacore.core.protocol.properties import (
    CLIENT_CONFORMANCE,
    ONLY_COPIES_STOPPED,
    STOP_EXCLUDES_WORKERS,
    TABLE_CONFORMANCE,
)
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.table import FactSource, Row, Table
from hacore.core.protocol.tables import HEARTBEAT
from hacore.core.protocol.tables.copy_table import COPY, STOP_COPY
from hacore.core.protocol.tables.gate_table import GATE
from hacore.interlock.locks import MANAGER_LOCK_KEY, agent_lock_key, expiry_key
from hacore_lab.trace_check.decoding import ROUNDING_S, read_valid, select_outcomes
from hacore_lab.trace_check.reader import LOCK_PREFIX, Line, LineChecker, ProcessRun, TraceProblem

REQUEST_FACTS = {
    (False, "open"): "OPEN_REQUESTED",
    (False, "resume"): "RESUME_REQUESTED",
    (True, "keepalive"): "MOVE_REQUESTED",
    (True, "close"): "CLOSE_REQUESTED",
    (True, "gone"): "CLIENT_VANISHED",
}
"""The fact that a message makes true, by whether its client is admitted, and by its verb."""
CLIENT_FACTS = {*REQUEST_FACTS.values(), "MESSAGE_WAITING", "CLIENT_LOST", "LAST_CLIENT"}


_WATCHDOG = TABLES["watchdog"]


def _public_state(state: str) -> str:
    return _WATCHDOG.states_by_name[state].public_name


class ClientTracker(LineChecker):
    """Finds what does not follow from the clients' requests in a multiplexer's process run.

    The multiplexer cannot be replayed, because its reads of the clock are not recorded. But the messages and the rows
    determine which clients are admitted, and thus the facts about them. The time that a row used lies between the
    message and the row.
    """

    message_line: Line
    """The line of the last message; before the first one, the process's first line."""
    message: dict[str, Any] = {}
    """That message, until its round ends."""
    admitted: dict[int, float | None] = {}
    """The deadline of each client; None if an earlier multiplexer has accepted it."""
    vanished: set[int] = set()
    state: str = _public_state(_WATCHDOG.initial)
    reported_state: str = state

    def _find_facts(self) -> set[str | None]:
        """Return the facts of :data:`CLIENT_FACTS` that hold."""
        client, verb = self.message.get("client", 0), self.message.get("verb", "")
        holds = {
            REQUEST_FACTS.get((client in self.admitted, verb)): True,
            "CLIENT_LOST": self.vanished,
            "LAST_CLIENT": self.admitted.keys() == {client},
            "MESSAGE_WAITING": verb not in {"", "gone"},
        }
        return set(filter(holds.get, holds))

    def _fail(self, text: str) -> None:
        self.report(CLIENT_CONFORMANCE, text, self.message_line)

    def follow(self, line: Line) -> None:
        if line.request == "Receive" and (message := line.answer("Message")):
            if "MESSAGE_WAITING" in self._find_facts():
                self._fail("a new message, but the previous one was not processed")
            if self.reported_state != self.state:
                self._fail(f"a new message, but state {self.state} was not reported")
            self.message, self.message_line, self.reported_state = message, line, self.state
        elif line.event == "watchdog_state":
            if line["about"] != {"from": self.reported_state, "to": self.state}:
                self._fail("a change of state is reported that no row has made")
            self.reported_state = self.state
        elif line.event == "watchdog_resumed":
            self.admitted |= dict.fromkeys(line["about"]["clients"])
        elif row := _WATCHDOG.by_id.get(line.row):
            self._check_facts(row, set(line["facts"]))
            self._record_actions(row)
        elif line.request == "Reply" and (message := self.message_line.answer("Message")):
            accepted, deadline_s = line["reply"].get("Accepted"), self.admitted.get(message["client"])
            if message["verb"] == "resume" and accepted and deadline_s not in {None, accepted["deadline_s"]}:
                self._fail(f"a client resumes with the deadline {accepted['deadline_s']:.3f}, not {deadline_s:.3f}")
            if line["client"] != message["client"]:
                self._fail(f"a reply to client {line['client']}, which did not send the last message")

    def _check_facts(self, row: Row, recorded: set[str]) -> None:
        used = {fact.name for fact in _WATCHDOG.facts_of(row.state)}
        for fact in sorted(used & CLIENT_FACTS & (recorded ^ self._find_facts())):
            self._fail(f"{fact} did not hold" if fact in recorded else f"{fact} held")
        is_ahead = "DEADLINE_AHEAD" in recorded
        if "DEADLINE_AHEAD" in used and self.message:
            deadline_s = self.message["deadline_s"]
            if is_ahead and deadline_s < self.message_line.t - ROUNDING_S:
                self._fail(f"the deadline {deadline_s:.3f} had passed")
            if not is_ahead and deadline_s > self.line.t + ROUNDING_S:
                self._fail(f"the deadline {deadline_s:.3f} had not passed")
        elif is_ahead:
            self._fail("no message has a deadline")

    def _record_actions(self, row: Row) -> None:
        self.state, client = _public_state(row.target), self.message.get("client", 0)
        for action in row.do:
            match action.name:
                case "ADMIT_CLIENT" | "MOVE_DEADLINE" if self.message:
                    self.admitted[client] = self.message["deadline_s"]
                case "REPLACE_CLIENT" if self.vanished:
                    replaced = min(self.vanished)
                    self.vanished.remove(replaced)
                    self.admitted[client] = self.admitted.pop(replaced, None)
                case "REMOVE_CLIENT":
                    self.admitted.pop(client, None)
                case "BLOCK_RENEWAL":
                    self.vanished.add(client)
        if row.ends_round:
            self.message = {}


MASTER_DOCUMENTS = frozenset({STATUS, ADMITTED, RESOURCES, COMMANDS, OWNERS, HOLDS})
"""The documents that a master writes, except the locks that it releases."""
NEVER_MIGRATED = (LOCK_PREFIX, heartbeat_key(""), lrm_key(""), machine_key(""), expiry_key(""))
"""The prefixes of the documents that are evidence about a node, so that a migration must not write them."""


def _may_write(action: str, line: Line) -> bool:
    """Whether the line's transaction writes only what the action allows."""
    node, writes = line.node, line.writes
    heartbeat_keys = {heartbeat_key(node), progress_key(node, "crm"), progress_key(node, "lrm")}
    if action == "HEARTBEAT":
        own = {f"presence/{node}", f"copies/{node}", f"checks/{node}", f"hangs/{node}", expiry_key(node)}
        others = writes.keys() - own - heartbeat_keys
        # A CRM also reports the stalls and the power cuts of other nodes.
        patterns = ("defects/*", mark_key("*"), power_cut_key("*"))
        are_reports = all(any(fnmatch(key, pattern) for pattern in patterns) for key in others)
        return are_reports and heartbeat_key(node) in writes
    records = writes.keys() & {OWNERS, HOLDS}
    if records and not (OWNERS in records and line["checks"].keys() >= {*records, RESOURCES}):
        return False
    if action == "WRITE_CHANGES" and FORMAT_KEY in line["checks"]:  # only the steps of a migration depend on that
        return all(key in line["checks"] and not key.startswith(NEVER_MIGRATED) for key in writes)
    if action == "WRITE_CHANGES":
        return all(
            key.startswith(LOCK_PREFIX) and writes[key]["owner"] == "" for key in writes.keys() - MASTER_DOCUMENTS
        )
    if action == "TAKE_AGENT_LOCK":
        return len(writes) == 1 and any(line.find_fenced_nodes())
    own_lock = agent_lock_key(node)
    taken: dict[str, JSON] = {"owner": node, "renewals": 0}
    held, released = {"owner": node}, {"owner": ""}
    key, fields = {
        "TAKE_LOCK": (own_lock, taken),
        "RENEW_LOCK": (own_lock, held),
        "RELEASE_LOCK": (own_lock, released),
        "TAKE_MANAGER_LOCK": (MANAGER_LOCK_KEY, taken),
        "RENEW_MANAGER_LOCK": (MANAGER_LOCK_KEY, held),
        "RELEASE_MANAGER_LOCK": (MANAGER_LOCK_KEY, released),
        "PUBLISH": (f"lrm/{node}", {}),
    }[action]
    keys = writes.keys() - heartbeat_keys if action == "RENEW_LOCK" else writes.keys()
    return bool(keys == {key} and writes[key].items() >= fields.items())


WRITING_ACTIONS = (
    *("TAKE_LOCK", "RENEW_LOCK", "RELEASE_LOCK", "TAKE_MANAGER_LOCK", "RENEW_MANAGER_LOCK", "RELEASE_MANAGER_LOCK"),
    *("TAKE_AGENT_LOCK", "WRITE_CHANGES", "PUBLISH", "HEARTBEAT"),
)
REQUEST_OF_ACTION = {
    "OPEN_WATCHDOG": "OpenWatchdog",
    "KEEP_ALIVE": "KeepAlive",
    "CLOSE_WATCHDOG": "CloseWatchdog",
    "RESUME_WATCHDOG": "ResumeWatchdog",
    "EXTEND_DEADLINE": "KeepAlive",
    "ASK_PEERS": "AskPeers",
    "AGREE": "SendAgreement",
    "KILL_SERVICES": "KillServices",
    "END_ORPHANS": "EndOrphans",
    "SPAWN_WORKER": "Spawn",
    "START_SERVICE": "Start",
    "RESTART_MEMBERS": "RestartMembers",
    "STOP_MEMBERS": "StopMembers",
    "STOP_SERVICE": "Stop",
    "STOP_FOR_RESTART": "Stop",
    "FLUSH_WRITES": "Flush",
    "MOVE_SERVICE": "Migrate",
    "SEND_DATA": "Migrate",
    "ABORT_OPERATION": "AbortOperation",
    "REMOVE_LOCK": "RemoveLock",
    "OPEN_HARDWARE": "OpenHardware",
    "SHORTEN_TIMEOUT": "ShortenTimeout",
    "CLOSE_HARDWARE": "CloseHardware",
    "ACCEPT": "Reply",
    "REFUSE": "Reply",
    **dict.fromkeys(WRITING_ACTIONS, "Transact"),
}
"""The request by which each action takes effect. Feeding the hardware is not recorded: it happens all the time."""
EFFECT_REQUESTS = frozenset(REQUEST_OF_ACTION.values())
ANSWER_OF_ACTION = {"ACCEPT": "Accepted", "REFUSE": "Refused"}
READ_REQUESTS = frozenset({"Read", "Probe", "Receive", "PendingSignals"})
"""Requests that only read. The effect of the last row must come before them."""
SKIPPABLE_ACTIONS = frozenset({"TAKE_LOCK", "WRITE_CHANGES"})
"""Actions that a daemon skips if it has already read that the store would refuse them."""
SKIPPABLE_ROWS = frozenset({"lrm.lost.kill", "lrm.lost.release"})
"""Rows without an effect if the LRM has never read its services, or has not read that it owns the lock."""
SILENT_ROWS = frozenset({"crm.wait.depart", "crm.standby.depart"})
"""Rows whose round may end without a heartbeat."""
HEARTBEAT_ROUNDING_S = 0.1
"""The resolution of the time in a heartbeat."""


def check_steps(run: ProcessRun) -> Iterator[TraceProblem]:
    """Yield the lines of a process run that do not follow the tables."""
    is_partial = not run.has_start
    fresh_s = run.timing.fresh_heartbeat_s if run.timing else inf

    def make_checker(name: str, line: Line) -> TableChecker:
        state = "" if is_partial else TABLES[name].initial
        return TableChecker(is_partial, TABLES[name], state, line, has_heartbeat=is_partial, fresh_heartbeat_s=fresh_s)

    checkers: list[LineChecker] = [
        make_checker(run.daemon, run.lines[0]),
        DecisionChecker(is_partial),
        CopyChecker(is_partial),
        GateChecker(is_partial),
    ]
    if run.daemon == "watchdog" and run.has_start:
        checkers.append(ClientTracker(run.lines[0]))
    workers: dict[tuple[str, str], TableChecker] = {}
    for line in run.lines:
        if line.worker:
            worker = workers.pop(line.worker, None) or make_checker("worker", line)
            yield from worker.check(line)
            if worker.pending_row or not (worker.state and worker.table.states_by_name[worker.state].final):
                workers[line.worker] = worker
            continue
        for checker in checkers:
            yield from checker.check(line)
        if line.is_verified_kill:
            workers.clear()
        elif line.request == "CollectOutcomes":
            for outcome in select_outcomes(line["answer"]):
                if outcome["code"] == "unknown":  # its worker ended early; the next one starts from the beginning
                    workers.pop((outcome["sid"], outcome["request_id"]), None)


class _RowChecker(LineChecker):
    may_lack_lines: bool
    """Whether what the next line rests on may be among lines that were lost."""

    def _fail(self, text: str, *evidence: Line) -> None:
        self.report(TABLE_CONFORMANCE, text, *evidence)

    def _check_guard(self, table: Table, state: str, step: Mapping[str, Any]) -> Row:
        """Check that a recorded step has the first row of the state whose guard holds, and return that row."""
        facts = step["facts"]
        first = table.find_row(state, lambda fact: fact.name in facts)
        if first.id != step["row"]:
            subject = step.get("subject") or table.name
            self._fail(f"{subject}: given {_format_facts(facts)}, {first.id} fires, not {step['row']}")
        return first


class TableChecker(_RowChecker):
    """Checks the rows and effects of one state machine: a daemon, or one of its workers."""

    table: Table
    state: str
    last_row_line: Line
    has_heartbeat: bool
    """Whether a renewal in this round may have included the heartbeat, or a CRM has read a fresh one of its LRM."""
    pending_row: Row | None = None
    """The row whose effect must follow."""
    has_read: bool = True
    """Whether anything was read since the last row."""
    may_spawn_more: bool = False
    """Whether the last line has spawned a job that is no live move. The same row may then spawn further ones."""
    read_heartbeat: JSON = None
    """The node's heartbeat, as a CRM has last read it."""
    heartbeat_read_s: float = 0.0
    """When it has first read that one."""
    fresh_heartbeat_s: float = inf
    """That of the process's timing; inf if the trace lacks it."""
    needs_reset: bool = False
    """Whether an LRM's last search has found a reason for a reset."""
    has_predecessor_ended: bool = False

    def follow(self, line: Line) -> None:
        is_in_batch = self.may_spawn_more
        # Drivers emit events, and files are rotated, at any time. Between two spawns, the LRM reads the clock.
        if line.row or line.request not in {"", "Clock"}:
            self.may_spawn_more = line.request == "Spawn" and line["job"]["state"] != "migrate"
        if line.daemon == "lrm" and OWNERS in line.writes:
            self._check_owners_write(line)
        elif line.request in EFFECT_REQUESTS and not self._is_retry_for_orphans(line):
            if not (self.may_lack_lines or (is_in_batch and self.may_spawn_more) or self._is_unguarded_stop(line)):
                self._check_effect(line)
            self.may_lack_lines = False
        elif line.row or line.request in READ_REQUESTS or line.event == "watchdog_state":
            self._check_missing_effect()
            self.has_read |= line.request in READ_REQUESTS
        self._follow_predecessor(line)
        if line.read_revision >= 0 and line.daemon == "crm":
            self._follow_heartbeat(line)
        if line.row:
            self._check_row(line)

    def _follow_predecessor(self, line: Line) -> None:
        if line.request == "FindResetReasons":
            self.needs_reset = bool(line["answer"])
        elif line.request == "EndOrphans":
            self.has_predecessor_ended = line["answer"] is True and not self.needs_reset

    def _is_retry_for_orphans(self, line: Line) -> bool:
        is_after_read = self.has_read and not self.pending_row
        return line.request == "EndOrphans" and is_after_read and not self.has_predecessor_ended

    def _check_owners_write(self, line: Line) -> None:
        if not self.has_read:
            self._fail("the owner records are written, but nothing was read since the last row", self.last_row_line)
        if others := sorted(line.writes.keys() - {OWNERS, HOLDS}):
            self._fail(f"the owner records must not be written together with {', '.join(others)}")
        if unchecked := sorted({*line.writes, RESOURCES, agent_lock_key(line.node)} - line["checks"].keys()):
            self._fail(f"the owner records are written without a condition on {', '.join(unchecked)}")

    def _follow_heartbeat(self, line: Line) -> None:
        heartbeat = line.answer("Snapshot")["documents"].get(heartbeat_key(line.node), {})
        if heartbeat != self.read_heartbeat:
            self.read_heartbeat = heartbeat
            self.heartbeat_read_s = line.t
        value = heartbeat.get("value")
        is_fresh = line.t - self.heartbeat_read_s <= self.fresh_heartbeat_s + HEARTBEAT_ROUNDING_S
        if is_fresh and isinstance(value, dict) and value.get("by") == "lrm":
            self.has_heartbeat = True

    def _is_unguarded_stop(self, line: Line) -> bool:
        """Whether the line is one of the effects of STOP_UNGUARDED, which may have none or several."""
        is_stop = line.request == "Spawn" and Purpose.from_request_id(line["job"]["request_id"]) is Purpose.SHUTDOWN
        return is_stop and self.last_row_line.row == "lrm.wait.stop" and not self.has_read

    def _check_row(self, line: Line) -> None:
        self.may_lack_lines = False
        self.has_heartbeat |= line.row in SILENT_ROWS
        if not (row := self.table.by_id.get(line.row)):
            self._fail(f"there is no row {line.row} in the table {self.table.name}")
            return
        if self.state and row.state != self.state:
            self._fail(f"{row.id} leaves {row.state}, but the machine is in {self.state}", self.last_row_line)
        facts = self.table.facts_of(row.state)
        if unused := set(line["facts"]) - {fact.name for fact in facts}:
            self._fail(f"no guard in {row.state} uses {_format_facts(unused)}")
        self._check_guard(self.table, row.state, line.fields)
        if line["from"] != row.state or line["to"] != row.target:
            self._fail(f"{row.id} leads from {row.state} to {row.target}, not from {line['from']} to {line['to']}")
        if not self.has_read and any(fact.source is FactSource.READ for fact in facts):
            text = f"{row.id} depends on what was read, but nothing was read since the last row"
            self._fail(text, self.last_row_line)
        self.state, self.last_row_line, self.has_read = row.target, line, False
        if any(action.name in REQUEST_OF_ACTION for action in row.do):
            self.pending_row = row

    def _check_missing_effect(self) -> None:
        due, self.pending_row = self.pending_row, None
        if due and due.ends_round:
            has_heartbeat, self.has_heartbeat = self.has_heartbeat, False
            if has_heartbeat and due.effect is HEARTBEAT:
                return
        if due and due.effect and due.effect.name not in SKIPPABLE_ACTIONS and due.id not in SKIPPABLE_ROWS:
            self._fail(f"{due.id} has no effect: {due.effect} should follow", self.last_row_line)

    def _check_effect(self, line: Line) -> None:
        due, self.pending_row = self.pending_row, None
        action = due.effect.name if due and due.effect else ""
        if REQUEST_OF_ACTION.get(action) != line.request:
            self._fail(f"{line.request} is not the effect of a row", self.last_row_line)
        elif action in WRITING_ACTIONS:
            if heartbeat_key(line.node) in line.writes:
                self.has_heartbeat = action != "HEARTBEAT" and line.commit_revision > 0
            if not _may_write(action, line):
                keys = ", ".join(line.writes) or "nothing"
                self._fail(f"{action} must not write {keys} like this", self.last_row_line)
        elif action in ANSWER_OF_ACTION and ANSWER_OF_ACTION[action] not in line["reply"]:
            self._fail(f"{action} does not answer {', '.join(line['reply'])}", self.last_row_line)


class DecisionChecker(_RowChecker):
    """Checks that a master's decisions lead, row by row, from what it read to what it writes."""

    documents: Mapping[str, Any] = {}
    """As last read."""
    states: dict[tuple[str, str], str] = {}
    """By table and subject: the state after the decisions so far."""
    decision_line: Line | None = None

    def follow(self, line: Line) -> None:
        if line.read_revision >= 0 and line.daemon == "crm":
            self.documents, self.may_lack_lines = line.answer("Snapshot")["documents"], False
        elif line.row and line.fields.get("decided"):
            self.states = _machine_states(read_valid(self.documents, STATUS))
            self.decision_line = None if self.may_lack_lines else line
            for decision in line["decided"]:
                self._check_decision(decision)
        elif STATUS in line.writes and self.decision_line:
            for (name, subject), state in _machine_states(valid_value(STATUS, line.writes[STATUS])).items():
                if state != (decided := self.states.get((name, subject), TABLES[name].initial)):
                    shown = subject or name
                    self._fail(f"{shown} is written as {state}, but was decided to be {decided}", self.decision_line)
            self.decision_line = None

    def _check_decision(self, decision: Mapping[str, Any]) -> None:
        name, subject = str(decision["row"]).partition(".")[0], str(decision["subject"])
        if name not in {"service", "node", "disarm"} or not (row := TABLES[name].by_id.get(decision["row"])):
            self._fail(f"{decision['row']} is not a row of a master's decisions")
            return
        state = self.states.get((name, subject), row.state if self.may_lack_lines else TABLES[name].initial)
        if row.state != state:
            shown = subject or name
            self._fail(f"{row.id} leaves {row.state}, but {shown} is {state}")
        self._check_guard(TABLES[name], row.state, decision)
        self.states[name, subject] = row.target


class GateChecker(_RowChecker):
    """Checks an LRM's verdicts on due jobs against the gate table."""

    def follow(self, line: Line) -> None:
        if line.request == "RowsDecided":
            for decision in line["decided"]:
                if decision["row"] in GATE.by_id:
                    self._check_guard(GATE, "due", decision)


class CopyChecker(_RowChecker):
    """Checks an LRM's steps through the copy table, and its stops against the manager status that it has read."""

    last_rows: dict[str, Row] = {}
    """By service."""
    reads: dict[str, Any] = {}
    """By service: the last documents, if they were read after the service was found."""

    def follow(self, line: Line) -> None:
        if line.request == "RowsDecided":
            for decision in line["decided"]:
                if decision["row"] not in GATE.by_id:
                    self._check_decision(decision["subject"], decision)
        elif line.read_revision >= 0:
            self.reads = dict.fromkeys(self.reads, line.answer("Snapshot")["documents"])
        elif line.request == "StopCopy":
            self._check_stop(line["job"]["sid"])
        elif line.request == "Spawn" and self._is_stopping(sid := line["job"]["sid"]):
            self.report(STOP_EXCLUDES_WORKERS, f"{sid} gets a worker while its copy is being stopped")

    def _is_stopping(self, sid: str) -> bool:
        return sid in self.last_rows and self.last_rows[sid].effect is STOP_COPY

    def _check_decision(self, sid: str, decision: Mapping[str, Any]) -> None:
        state = COPY.initial
        if sid in self.last_rows:
            state = self.last_rows[sid].target
        elif self.may_lack_lines and (row := COPY.by_id.get(decision["row"])):
            state = row.state
        self.last_rows[sid] = self._check_guard(COPY, state, decision)
        if state == COPY.initial:
            self.reads[sid] = {}

    def _check_stop(self, sid: str) -> None:
        if self.may_lack_lines and sid not in self.reads:
            return  # it was found before the trace begins
        if not self._is_stopping(sid):
            self._fail("StopCopy is not the effect of a row")
        status = read_valid(self.reads.pop(sid, {}), STATUS)
        record = status.get("services", {}).get(sid, {"state": "new"})
        may_run_here = record["state"] != "stopped" and self.line.node in {record.get("node"), record.get("target")}
        if status.get("disarm") or record["state"] == "new" or may_run_here:
            self.report(ONLY_COPIES_STOPPED, f"{sid} is stopped, but was not read to belong elsewhere")


def _format_facts(facts: Iterable[str]) -> str:
    return ", ".join(sorted(facts)) or "no fact"


def _machine_states(status: Any) -> dict[tuple[str, str], str]:
    states = {("service", sid): record["state"] for sid, record in status.get("services", {}).items()}
    states |= {("node", node): state for node, state in status.get("nodes", {}).items()}
    states["disarm", ""] = status["disarm"]["state"] if status.get("disarm") else "armed"
    return states
