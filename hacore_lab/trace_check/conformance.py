"""Check one process run against the tables: each step must be a row, and each effect must belong to a row.

Each recorded row must exist, begin in the current state, be the first row of that state whose guard holds for the
recorded facts, and lead to the recorded state. If a fact depends on what was read, there must be a read since the last
row. The row's effect must follow, and no other. A master's decisions must be a chain of rows from the documents that it
read to those that it writes.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from fnmatch import fnmatch
from typing import Any

from hacore.core.documents.progress import mark_key, progress_key
from hacore.core.documents.schema import ADMITTED, COMMANDS, RESOURCES, STATUS
from hacore.core.documents.validation import valid_value
from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.locks import FENCING_OWNER, MANAGER_LOCK_KEY, agent_lock_key, expiry_key, heartbeat_key
from hacore.core.protocol.properties import (
    CLIENT_CONFORMANCE,
    ONLY_COPIES_STOPPED,
    STOP_EXCLUDES_WORKERS,
    TABLE_CONFORMANCE,
)
from hacore.core.protocol.requests import Purpose
from hacore.core.protocol.table import FactSource, Row, Table
from hacore.core.protocol.tables import HEARTBEAT
from hacore.core.protocol.tables.copy_table import COPY, STOP_COPY
from hacore_lab.trace_check.decoding import ROUNDING_S, decode_answer
from hacore_lab.trace_check.reader import Line, ProcessRun, TraceProblem

REQUEST_FACTS = {
    (False, "open"): "OPEN_REQUESTED",
    (False, "resume"): "RESUME_REQUESTED",
    (True, "keepalive"): "MOVE_REQUESTED",
    (True, "close"): "CLOSE_REQUESTED",
    (True, "gone"): "CLIENT_VANISHED",
}
"""The fact that a message makes true, by whether its client is admitted, and by its verb."""
CLIENT_FACTS = {*REQUEST_FACTS.values(), "MESSAGE_WAITING", "CLIENT_LOST", "LAST_CLIENT"}


class ClientTracker:
    """Tracks the admitted clients and the last message."""

    def __init__(self) -> None:
        self.admitted: dict[int, float | None] = {}
        """The deadline of each client; None if an earlier multiplexer has accepted it."""
        self.vanished: set[int] = set()
        self.message: dict[str, Any] | None = None
        self.message_line: Line | None = None
        self.state = self.reported_state = _public_state(TABLES["watchdog"].initial)

    def facts(self) -> set[str]:
        """Return the facts of :data:`CLIENT_FACTS` that hold."""
        facts = {"CLIENT_LOST"} if self.vanished else set[str]()
        client = self.message["client"] if self.message else 0
        if self.admitted.keys() == {client}:
            facts.add("LAST_CLIENT")
        if self.message:
            if fact := REQUEST_FACTS.get((client in self.admitted, self.message["verb"])):
                facts.add(fact)
            if self.message["verb"] != "gone":
                facts.add("MESSAGE_WAITING")
        return facts

    def check_line(self, line: Line) -> Iterator[TraceProblem]:
        message = line.answer("Message") if line.request == "Receive" else None
        if message is not None:
            if self.message and "MESSAGE_WAITING" in self.facts():
                yield self._make_problem("a new message, but the previous one was not processed", line)
            if self.reported_state != self.state:
                yield TraceProblem.at(
                    CLIENT_CONFORMANCE, f"a new message, but state {self.state} was not reported", line
                )
            self.message, self.message_line, self.reported_state = message, line, self.state
        elif line.fields.get("event") == "watchdog_state":
            if line.fields["about"] != {"from": self.reported_state, "to": self.state}:
                yield TraceProblem.at(CLIENT_CONFORMANCE, "a change of state is reported that no row has made", line)
            self.reported_state = self.state
        elif line.fields.get("event") == "watchdog_resumed":
            self.admitted |= dict.fromkeys(line.fields["about"]["clients"])
        elif line.row in TABLES["watchdog"].by_id:
            yield from self._check_row(line)
        elif line.request == "Reply" and self.message_line:
            yield from self._check_reply(line, self.message_line.answer("Message"))

    def _check_reply(self, line: Line, message: dict[str, Any]) -> Iterator[TraceProblem]:
        accepted, deadline_s = line.fields["reply"].get("Accepted"), self.admitted.get(message["client"])
        if message["verb"] == "resume" and accepted and deadline_s not in {None, accepted["deadline_s"]}:
            text = f"a client resumes with the deadline {accepted['deadline_s']:.3f} instead of {deadline_s:.3f}"
            yield self._make_problem(text, line)
        if line.fields["client"] != message["client"]:
            yield self._make_problem(
                f"a reply to client {line.fields['client']}, which did not send the last message", line
            )

    def _make_problem(self, text: str, line: Line) -> TraceProblem:
        """Return the problem of a line that does not fit the last message."""
        evidence = [self.message_line] if self.message_line else []
        return TraceProblem.at(CLIENT_CONFORMANCE, text, line, *evidence)

    def _check_row(self, line: Line) -> Iterator[TraceProblem]:
        table = TABLES["watchdog"]
        row, recorded = table.by_id[line.row], set(line.fields["facts"])
        used = {fact.name for fact in table.facts_of(row.state)}
        for fact in sorted(used & CLIENT_FACTS & (recorded ^ self.facts())):
            truth = "did not hold" if fact in recorded else "held"
            yield self._make_problem(f"{fact} {truth}", line)
        if "DEADLINE_AHEAD" in used and self.message and self.message_line:
            deadline, ahead = self.message["deadline_s"], "DEADLINE_AHEAD" in recorded
            if (deadline > line.t + ROUNDING_S and not ahead) or (
                deadline < self.message_line.t - ROUNDING_S and ahead
            ):
                truth = "had passed" if ahead else "had not passed"
                yield TraceProblem.at(
                    CLIENT_CONFORMANCE,
                    f"the deadline {deadline:.3f} {truth}",
                    line,
                )
        elif "DEADLINE_AHEAD" in recorded:
            yield TraceProblem.at(CLIENT_CONFORMANCE, "no message has a deadline", line)
        self._record_actions(row)

    def _record_actions(self, row: Row) -> None:
        self.state = _public_state(row.target)
        client = self.message["client"] if self.message else 0
        for action in row.do:
            if action.name in {"ADMIT_CLIENT", "MOVE_DEADLINE"} and self.message:
                self.admitted[client] = self.message["deadline_s"]
            elif action.name == "REPLACE_CLIENT" and self.vanished:
                replaced = min(self.vanished)
                self.vanished.remove(replaced)
                self.admitted[client] = self.admitted.pop(replaced, None)
            elif action.name == "REMOVE_CLIENT":
                self.admitted.pop(client, None)
            elif action.name == "BLOCK_RENEWAL":
                self.vanished.add(client)
        if row.ends_round:
            self.message = None


def _public_state(state: str) -> str:
    return TABLES["watchdog"].states_by_name[state].public_name


def check_watchdog_mux(process_run: ProcessRun) -> Iterator[TraceProblem]:
    """Yield what does not follow from the clients' requests in a multiplexer's process run.

    The multiplexer cannot be replayed, because its reads of the clock are not recorded. But the messages and the rows
    determine which clients are admitted, and thus the facts about them. The time that a row used lies between the
    message and the row.
    """
    clients = ClientTracker()
    if process_run.daemon == "watchdog" and process_run.has_start:
        for line in process_run.lines:
            yield from clients.check_line(line)


MASTER_DOCUMENTS = frozenset({STATUS, ADMITTED, RESOURCES, COMMANDS})
"""The documents that a master writes, except the locks that it releases."""
Writes = Mapping[str, Any]


def _writes_lock(
    key_of: Callable[[str], str], owner: str | None = None, **fields: int
) -> Callable[[str, Writes], bool]:
    """Return a check that only this lock is written, with ``owner`` as its owner; None stands for the node itself."""

    def holds(node: str, writes: Writes) -> bool:
        lock = {"owner": node if owner is None else owner, **fields}.items()
        return writes.keys() == {key_of(node)} and lock <= writes[key_of(node)].items()

    return holds


def _list_heartbeat_keys(node: str) -> set[str]:
    return {heartbeat_key(node), progress_key(node, "crm"), progress_key(node, "lrm")}


def _writes_renewal(node: str, writes: Writes) -> bool:
    return _writes_lock(agent_lock_key)(
        node, {key: value for key, value in writes.items() if key not in _list_heartbeat_keys(node)}
    )


def _writes_heartbeat(node: str, writes: Writes) -> bool:
    own = {f"presence/{node}", f"copies/{node}", f"checks/{node}", f"hangs/{node}", expiry_key(node)}
    others = writes.keys() - own - _list_heartbeat_keys(node)
    # The master reports the stalls of all nodes.
    are_stalls = all(fnmatch(key, "defects/*") or fnmatch(key, mark_key("*")) for key in others)
    return are_stalls and heartbeat_key(node) in writes


def _manager_lock_key(_: str) -> str:
    return MANAGER_LOCK_KEY


def _writes_fencing_lock(_: str, writes: Writes) -> bool:
    agents = all(
        key.startswith(agent_lock_key("")) and value["owner"] == FENCING_OWNER for key, value in writes.items()
    )
    return len(writes) == 1 and agents


def _writes_changes(_: str, writes: Writes) -> bool:
    released = (value["owner"] == "" for key, value in writes.items() if key.startswith(agent_lock_key("")))
    return all(key in MASTER_DOCUMENTS or key.startswith(agent_lock_key("")) for key in writes) and all(released)


ALLOWED_WRITES: dict[str, Callable[[str, Writes], bool]] = {
    "TAKE_LOCK": _writes_lock(agent_lock_key, renewals=0),
    "RENEW_LOCK": _writes_renewal,
    "RELEASE_LOCK": _writes_lock(agent_lock_key, ""),
    "TAKE_MANAGER_LOCK": _writes_lock(_manager_lock_key, renewals=0),
    "RENEW_MANAGER_LOCK": _writes_lock(_manager_lock_key),
    "RELEASE_MANAGER_LOCK": _writes_lock(_manager_lock_key, ""),
    "TAKE_AGENT_LOCK": _writes_fencing_lock,
    "WRITE_CHANGES": _writes_changes,
    "PUBLISH": lambda node, writes: writes.keys() == {f"lrm/{node}"},
    "HEARTBEAT": _writes_heartbeat,
}
"""Checks what each of these actions writes, given the node."""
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
    **dict.fromkeys(ALLOWED_WRITES, "Transact"),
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


class TableChecker:
    """Checks the rows and effects of one state machine: a daemon, or one of its workers."""

    def __init__(self, table: Table, line: Line, from_start: bool) -> None:
        self.table = table
        self.state = table.initial if from_start else ""
        self.pending_row: Row | None = None
        """The row whose effect must follow."""
        self.last_row_line: Line = line
        self.has_read = True
        """Whether anything was read since the last row."""
        self.has_heartbeat = not from_start
        """Whether a renewal in this round may have included the heartbeat."""
        self.may_lack_row = not from_start
        """Whether the row of the next effect may be among lines that were lost."""
        self.may_spawn_more = False
        """Whether the last line has spawned a job that is no live move. The same row may then spawn further ones."""

    def check_line(self, line: Line) -> Iterator[TraceProblem]:
        """Check the next line of this state machine."""
        is_in_batch = self.may_spawn_more
        # Drivers emit events, and files are rotated, at any time. Between two spawns, the LRM reads the clock.
        if line.fields.keys().isdisjoint({"event", "begin"}) and line.request != "Clock":
            self.may_spawn_more = line.request == "Spawn" and line.fields["job"]["state"] != "migrate"
        if line.row:
            self.may_lack_row = False
            yield from self._check_row(line)
        elif line.request in EFFECT_REQUESTS:
            if not (self.may_lack_row or (is_in_batch and self.may_spawn_more) or self._is_unguarded_stop(line)):
                yield from self._check_effect(line)
            self.may_lack_row = False
        elif line.request in READ_REQUESTS:
            yield from self._check_missing_effect(line)
            self.has_read = True
        elif line.fields.get("event") == "watchdog_state":
            yield from self._check_missing_effect(line)

    def _make_problem(self, text: str, line: Line) -> TraceProblem:
        """Return the problem of a line that does not fit the last row."""
        return TraceProblem.at(TABLE_CONFORMANCE, text, line, self.last_row_line)

    def _is_unguarded_stop(self, line: Line) -> bool:
        """Whether the line is one of the effects of STOP_UNGUARDED, which may have none or several."""
        is_stop = (
            line.request == "Spawn" and Purpose.from_request_id(line.fields["job"]["request_id"]) is Purpose.SHUTDOWN
        )
        return is_stop and self.last_row_line.row == "lrm.wait.stop" and not self.has_read

    def _check_row(self, line: Line) -> Iterator[TraceProblem]:
        yield from self._check_missing_effect(line)
        self.has_heartbeat |= line.row in SILENT_ROWS
        recorded, row = line.fields, self.table.by_id.get(line.row)
        if row is None:
            yield TraceProblem.at(TABLE_CONFORMANCE, f"there is no row {line.row} in the table {self.table.name}", line)
            return
        if self.state and row.state != self.state:
            yield self._make_problem(f"{row.id} leaves {row.state}, but the machine is in {self.state}", line)
        yield from self._check_guard(row, line)
        if recorded["from"] != row.state or recorded["to"] != row.target:
            yield TraceProblem.at(
                TABLE_CONFORMANCE,
                f"{row.id} leads from {row.state} to {row.target}, not from {recorded['from']} to {recorded['to']}",
                line,
            )
        if not self.has_read and any(fact.source is FactSource.READ for fact in self.table.facts_of(row.state)):
            yield self._make_problem(
                f"{row.id} depends on what was read, but nothing was read since the last row", line
            )
        has_visible_effect = any(action.name in REQUEST_OF_ACTION for action in row.do)
        self.state, self.pending_row, self.last_row_line, self.has_read = (
            row.target,
            row if has_visible_effect else None,
            line,
            False,
        )

    def _check_missing_effect(self, line: Line) -> Iterator[TraceProblem]:
        due, self.pending_row = self.pending_row, None
        if due and due.ends_round:
            has_heartbeat, self.has_heartbeat = self.has_heartbeat, False
            if has_heartbeat and due.effect is HEARTBEAT:
                return
        if due and due.effect and due.effect.name not in SKIPPABLE_ACTIONS and due.id not in SKIPPABLE_ROWS:
            yield self._make_problem(f"{due.id} has no effect: {due.effect} should follow", line)

    def _check_guard(self, row: Row, line: Line) -> Iterator[TraceProblem]:
        facts = set(line.fields["facts"])
        unused = facts - {fact.name for fact in self.table.facts_of(row.state)}
        if unused:
            yield TraceProblem.at(TABLE_CONFORMANCE, f"no guard in {row.state} uses {_format_facts(unused)}", line)
        first = self.table.find_row(row.state, lambda fact: fact.name in facts)
        if first is not row:
            text = f"given {_format_facts(facts)}, {first.id} fires, not {row.id}"
            yield TraceProblem.at(TABLE_CONFORMANCE, text, line)

    def _check_effect(self, line: Line) -> Iterator[TraceProblem]:
        due, self.pending_row = self.pending_row, None
        action = due.effect if due else None
        if action is None or REQUEST_OF_ACTION.get(action.name) != line.request:
            yield self._make_problem(f"{line.request} is not the effect of a row", line)
        elif action.name in ALLOWED_WRITES:
            if heartbeat_key(line.node) in line.fields["writes"]:
                self.has_heartbeat = action is not HEARTBEAT and line.commit_revision > 0
            if not ALLOWED_WRITES[action.name](line.node, line.fields["writes"]):
                keys = ", ".join(line.fields["writes"]) or "nothing"
                yield self._make_problem(f"{action} must not write {keys} like this", line)
        elif action.name in ANSWER_OF_ACTION and ANSWER_OF_ACTION[action.name] not in line.fields["reply"]:
            yield self._make_problem(f"{action} does not answer {', '.join(line.fields['reply'])}", line)


def check_steps(process_run: ProcessRun) -> Iterator[TraceProblem]:
    """Yield the lines of a process run that do not follow the tables."""
    daemon = TableChecker(TABLES[process_run.daemon], process_run.lines[0], process_run.has_start)
    decisions, copies = DecisionChecker(process_run.has_start), CopyChecker(process_run.has_start)
    workers: dict[tuple[str, str], TableChecker] = {}
    for line in process_run.lines:
        if line.worker is None:
            yield from daemon.check_line(line)
            yield from decisions.check_line(line)
            yield from copies.check_line(line)
            if line.is_verified_kill:
                workers.clear()
            elif line.request == "CollectOutcomes":
                for outcome in decode_answer(line.request, line.fields["answer"]):
                    if outcome.code == "unknown":  # its worker ended early; the next one starts from the beginning
                        workers.pop((outcome.sid, outcome.request_id), None)
            continue
        if line.worker not in workers:
            workers[line.worker] = TableChecker(TABLES["worker"], line, process_run.has_start)
        worker = workers[line.worker]
        yield from worker.check_line(line)
        if worker.state and worker.table.states_by_name[worker.state].final and worker.pending_row is None:
            del workers[line.worker]


class DecisionChecker:
    """Checks that a master's decisions lead, row by row, from what it read to what it writes."""

    def __init__(self, from_start: bool) -> None:
        self.is_read_lost = not from_start
        """Whether the read on which a decision rests may be among lines that were lost."""
        self.states: dict[tuple[str, str], str] = {}
        """By table and subject: the state after the decisions so far."""
        self.status_read: Any = None
        self.decision_line: Line | None = None

    def check_line(self, line: Line) -> Iterator[TraceProblem]:
        seen = line.answer("Snapshot") if line.request == "Read" and line.daemon == "crm" else None
        if seen is not None:
            self.status_read, self.is_read_lost = seen["documents"].get(STATUS, {}).get("value"), False
        elif line.row and line.fields.get("decided"):
            self.states, self.decision_line = _machine_states(self.status_read), None if self.is_read_lost else line
            for decided in line.fields["decided"]:
                yield from self._check_decision(decided, line)
        elif line.request == "Transact" and STATUS in line.fields["writes"] and self.decision_line:
            yield from self._check_written(_machine_states(line.fields["writes"][STATUS]), line)
            self.decision_line = None

    def _check_decision(self, decision: Mapping[str, Any], line: Line) -> Iterator[TraceProblem]:
        name, subject = str(decision["row"]).partition(".")[0], str(decision["subject"])
        row = TABLES[name].by_id.get(decision["row"]) if name in {"service", "node", "disarm"} else None
        if row is None:
            yield TraceProblem.at(TABLE_CONFORMANCE, f"{decision['row']} is not a row of a master's decisions", line)
            return
        state = self.states.get((name, subject), row.state if self.is_read_lost else TABLES[name].initial)
        if row.state != state:
            shown = subject or name
            text = f"{row.id} leaves {row.state}, but {shown} is {state}"
            yield TraceProblem.at(TABLE_CONFORMANCE, text, line)
        facts = set(decision["facts"])
        first = TABLES[name].find_row(row.state, lambda fact: fact.name in facts)
        if first is not row:
            text = f"{subject}: given {_format_facts(facts)}, {first.id} fires, not {row.id}"
            yield TraceProblem.at(TABLE_CONFORMANCE, text, line)
        self.states[name, subject] = row.target

    def _check_written(self, written: Mapping[tuple[str, str], str], line: Line) -> Iterator[TraceProblem]:
        assert self.decision_line is not None
        for (name, subject), state in written.items():
            decided = self.states.get((name, subject), TABLES[name].initial)
            if state != decided:
                shown = subject or name
                text = f"{shown} is written as {state}, but was decided to be {decided}"
                yield TraceProblem.at(TABLE_CONFORMANCE, text, line, self.decision_line)


class CopyChecker:
    """Checks an LRM's steps through the copy table, and its stops against the manager status that it has read."""

    def __init__(self, from_start: bool) -> None:
        self.from_start = from_start
        self.last_rows: dict[str, Row] = {}
        """By service."""
        self.statuses: dict[str, Any] = {}
        """By service: the last manager status, if it was read after the service was found."""

    def check_line(self, line: Line) -> Iterator[TraceProblem]:
        if line.request == "RowsDecided":
            for decision in line.fields["decided"]:
                yield from self._check_decision(decision["subject"], decision["row"], decision["facts"], line)
        elif line.request == "Read" and (seen := line.answer("Snapshot")):
            self.statuses = dict.fromkeys(self.statuses, seen["documents"].get(STATUS, {}).get("value"))
        elif line.request == "StopCopy":
            yield from self._check_stop(line.fields["job"]["sid"], line)
        elif line.request == "Spawn" and self._is_stopping(sid := line.fields["job"]["sid"]):
            yield TraceProblem.at(STOP_EXCLUDES_WORKERS, f"{sid} gets a worker while its copy is being stopped", line)

    def _is_stopping(self, sid: str) -> bool:
        return sid in self.last_rows and self.last_rows[sid].effect is STOP_COPY

    def _check_decision(self, sid: str, row_id: str, facts: list[str], line: Line) -> Iterator[TraceProblem]:
        first_state = COPY.initial if self.from_start or row_id not in COPY.by_id else COPY.by_id[row_id].state
        state = self.last_rows[sid].target if sid in self.last_rows else first_state
        row = self.last_rows[sid] = COPY.find_row(state, lambda fact: fact.name in facts)
        if row.id != row_id:
            text = f"{sid}: given {_format_facts(facts)}, {row.id} fires, not {row_id}"
            yield TraceProblem.at(TABLE_CONFORMANCE, text, line)
        if state == COPY.initial:
            self.statuses[sid] = None

    def _check_stop(self, sid: str, line: Line) -> Iterator[TraceProblem]:
        if not self.from_start and sid not in self.statuses:
            return  # it was found before the trace begins
        if not self._is_stopping(sid):
            yield TraceProblem.at(TABLE_CONFORMANCE, "StopCopy is not the effect of a row", line)
        status = valid_value(STATUS, self.statuses.pop(sid, None))
        record = status.get("services", {}).get(sid, {"state": "new"})
        if status.get("disarm") or record["state"] == "new" or line.node in {record["node"], record.get("target")}:
            yield TraceProblem.at(ONLY_COPIES_STOPPED, f"{sid} is stopped, but was not read to belong elsewhere", line)


def _format_facts(facts: Iterable[str]) -> str:
    return ", ".join(sorted(facts)) or "no fact"


def _machine_states(value: Any) -> dict[tuple[str, str], str]:
    status = valid_value(STATUS, value)
    states = {("service", sid): str(record["state"]) for sid, record in status.get("services", {}).items()}
    states |= {("node", node): str(state) for node, state in status.get("nodes", {}).items()}
    states["disarm", ""] = status["disarm"]["state"] if status.get("disarm") else "armed"
    return states
