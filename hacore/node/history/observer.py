"""Derive the entries of the history from the requests of a daemon and their answers. This does no input or output."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from hacore.core.documents.node_reports import find_last_reason
from hacore.core.documents.rules import NodeCheck, StartOrder, compile_rules, describe_effect, rules_of
from hacore.core.documents.schema import RESOURCES, STATUS, commands_of, lrm_of, members_of, update_of
from hacore.core.documents.validation import DocumentFilter, valid_value
from hacore.core.manager.commands import is_shutdown_requested
from hacore.core.manager.node_checks import read_checks
from hacore.core.manager.node_lifecycle import machine_of
from hacore.core.manager.remedies import find_faults
from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.requests import (
    JSON,
    Committed,
    EmitEvent,
    Request,
    RowDecision,
    RowFired,
    Snapshot,
    Transact,
    Unavailable,
)
from hacore.core.protocol.table import Row
from hacore.node.history.cluster_history import DOCUMENT_BY_EVENT, MOVING_STATES, Entry, read_heartbeat_s, shorten

MAX_SERVICES = 100
"""How many services with the same decision share an entry."""
MOVE_REQUEST_FACTS = frozenset({"MIGRATE_REQUESTED", "RELOCATE_REQUESTED"})
SILENCE, BY_OPERATOR = "stopped answering", "an operator requested it"
"""The causes that readers of the history recognise."""

FiredRows = Sequence[tuple[Row, frozenset[str]]]
"""Rows, each with the recorded facts that held."""


class SubjectChange(Struct, frozen=True):
    """What one transaction of a master has changed in a service or a node."""

    table: str
    subject: str
    rows: FiredRows
    before: Mapping[str, Any]
    after: Mapping[str, Any]
    """A service's record, or {"state": ...} of a node."""


def _list_changes(decisions: Iterable[RowDecision], before: JSON, after: JSON) -> Iterator[SubjectChange]:
    """Yield the changes between two valid values of the manager status, with the rows that led to them."""
    rows: dict[tuple[str, str], list[tuple[Row, frozenset[str]]]] = {}
    for decision in decisions:
        table = decision.row.partition(".")[0]
        if table in {"service", "node"}:
            row = TABLES[table].by_id[decision.row]
            rows.setdefault((table, decision.subject), []).append((row, frozenset(decision.facts)))
    for (table, subject), fired in rows.items():
        old, new = (_get_state(status or {}, table, subject) for status in (before, after))
        yield SubjectChange(table, subject, tuple(fired), old, new)


def _get_state(status: Mapping[str, Any], table: str, subject: str) -> Mapping[str, Any]:
    if table == "service":
        record: Mapping[str, Any] = status.get("services", {}).get(subject, {})
        return record
    return {"state": status.get("nodes", {}).get(subject, "unknown")}


class MasterTransaction(Struct, frozen=True):
    """A transaction of a master: the documents that it had read, the rows that fired, and the new status."""

    seen: Snapshot
    rows: Sequence[RowDecision]
    status: JSON

    def describe(self, base: Entry, fencing_causes: dict[str, str], documents: DocumentFilter) -> Iterator[Entry]:
        """Yield the entries, with the time, host and revision of ``base``.

        ``fencing_causes`` is kept between calls, because a node may be marked after its services. So is
        ``documents``, because most documents do not change.
        """
        snapshot = documents.apply(self.seen)
        before, after = snapshot[STATUS].value or {}, valid_value(STATUS, self.status)
        if (previous := before.get("master", "")) != base.host:
            yield replace(base, event="master_changed", node=base.host, about={"previous": shorten(previous)})
        changes = list(filter(_is_visible, _list_changes(self.rows, before, after)))
        services = [change for change in changes if change.table == "service"]
        for change in services:
            if cause := _explain_fencing(change, snapshot):
                fencing_causes[_get_source(change)] = cause
        for change in changes:
            if change.table == "node":
                yield _describe_node(base, change, snapshot, fencing_causes)
        yield from _describe_services(base, services, snapshot, after.get("dependent_stops", {}))


def _describe_node(base: Entry, change: SubjectChange, snapshot: Snapshot, fencing_causes: dict[str, str]) -> Entry:
    node, about = change.subject, _describe_states(change)
    absence = "was shut down" if lrm_of(snapshot, node).mode == "shutdown" else SILENCE
    since_s = 0.0 if about["from"] == "fence" else read_heartbeat_s(snapshot, node)
    if about["to"] == "fence":
        machine = machine_of(snapshot, node)
        about["cause"] = shorten(fencing_causes.get(node, f"after it {absence}"))
        about["boot"] = shorten(machine.instance.partition("/")[0]) if machine else ""
    elif about["to"] == "unknown" and "fence" not in _list_states(change):
        about["cause"] = f"{absence} during its update" if update_of(snapshot).node == node else absence
    if "fence" in _list_states(change):
        fencing_causes.pop(node, None)
    return replace(base, event="node_state", node=node, about=about, rows=_dump_rows(change), since_s=since_s)


def _describe_services(
    base: Entry, changes: Iterable[SubjectChange], snapshot: Snapshot, dependent_stops: Mapping[str, str]
) -> Iterator[Entry]:
    """Yield one entry for all services with the same change and the same reasons."""
    alike: dict[bytes, tuple[Entry, list[str]]] = {}
    for change in changes:
        node, about = _get_source(change), _describe_states(change)
        if change.after["node"] != node:
            about["moved_to"] = change.after["node"]
        if cause := _explain_stop(change, snapshot, dependent_stops) or _explain_move(change, snapshot):
            about["cause"] = shorten(cause)
        entry = replace(base, event="service_state", node=node, about=about, rows=_dump_rows(change))
        alike.setdefault(msgspec.json.encode(entry), (entry, []))[1].append(change.subject)
    for entry, sids in alike.values():
        yield from (replace(entry, services=sids[at : at + MAX_SERVICES]) for at in range(0, len(sids), MAX_SERVICES))


def _get_source(change: SubjectChange) -> str:
    return str((change.before or change.after)["node"])


def _list_states(change: SubjectChange) -> list[str]:
    """Return the states through which the rows have led, as operators see them."""
    names = TABLES[change.table].public_names
    return [names[change.rows[0][0].state], *(names[row.target] for row, _ in _list_visible_rows(change))]


def _list_visible_rows(change: SubjectChange) -> FiredRows:
    names = TABLES[change.table].public_names
    return [(row, facts) for row, facts in change.rows if names[row.state] != names[row.target]]


def _is_visible(change: SubjectChange) -> bool:
    has_moved = change.before.get("node") != change.after.get("node") and bool(change.before)
    return bool(change.after) and (has_moved or bool(_list_visible_rows(change)))


def _describe_states(change: SubjectChange) -> dict[str, str]:
    states = _list_states(change)
    return {"from": states[0], "to": states[-1]} | ({"via": " ".join(states[1:-1])} if states[1:-1] else {})


def _dump_rows(change: SubjectChange) -> list[tuple[str, list[str]]]:
    rows = [(row, facts) for row, facts in change.rows if row.state != row.target] or change.rows
    return [(row.id, sorted(facts)) for row, facts in rows]


def _explain_fencing(change: SubjectChange, snapshot: Snapshot) -> str:
    """Return why a service has begun to wait for a fencing; "" if it has not, or if its node has stopped responding."""
    facts = next((facts for row, facts in _list_visible_rows(change) if row.target == "fence"), None)
    if facts is None:
        return ""
    if "FENCE_IF_STUCK" in facts:
        return f"because {change.subject} could not be stopped there (--fence-if-stuck)"
    if faults := find_faults(snapshot, _get_source(change)):
        return "because " + " and ".join(faults.values())
    is_requested = any(command.text == f"fence {_get_source(change)}" for command in commands_of(snapshot).queue)
    return "because an operator requested it" if is_requested else ""


def _explain_stop(change: SubjectChange, snapshot: Snapshot, dependent_stops: Mapping[str, str]) -> str:
    """Return why the master stops a started service; "" if it does not."""
    if _list_states(change)[:2] != ["started", "request_stop"]:
        return ""
    requested = (snapshot[RESOURCES].value or {}).get(change.subject, {}).get("state", "started")
    if requested == "started" and is_shutdown_requested(snapshot):
        return "the cluster was shut down"
    if requested == "started" and change.subject in dependent_stops:
        return f"it stops and restarts with {dependent_stops[change.subject]}"
    return BY_OPERATOR


def _explain_move(change: SubjectChange, snapshot: Snapshot) -> str:
    """Return why the master begins to move a service; "" if it does not, or if only the rows show why."""
    row, facts = change.rows[-1]
    if not (target := change.after.get("target")) or row.target not in MOVING_STATES - {"fence"}:
        return ""
    sid, source = change.subject, change.after["node"]
    if not facts.isdisjoint(MOVE_REQUEST_FACTS):
        return _explain_command(sid, target, snapshot)
    if "START_FAILED" in facts:
        reason = find_last_reason(snapshot, sid, source).removeprefix(f"{sid}: ")
        return f"its start failed on {source}" + (f": {reason}" if reason else "")
    if "IN_MAINTENANCE" in facts:
        return f"{source} was drained"
    return "; ".join(_list_placement_reasons(sid, change.before, target, snapshot))


def _explain_command(sid: str, target: str, snapshot: Snapshot) -> str:
    queue, rules = commands_of(snapshot).queue, compile_rules(rules_of(snapshot), members_of(snapshot))
    named = [words[1] for command in queue if command.is_move and (words := command.text.split())[2:] == [target]]
    if not (moved := [other for other in named if other in rules.companions(sid)]):
        return "hacore evened out the load"
    return BY_OPERATOR if sid in moved else f"an operator moved {moved[-1]}, with which it must stay"


def _list_placement_reasons(sid: str, record: Mapping[str, Any], target: str, snapshot: Snapshot) -> list[str]:
    """Return why placement may prefer ``target`` for a service or a companion: a check, a maintenance, or rules."""
    rules = compile_rules(rules_of(snapshot), members_of(snapshot))
    if failed := read_checks(snapshot, rules).find_failed(sid, record["node"]):
        return [report.describe(name, record["node"]) for name, report in failed.items()]
    if record.get("maintenance_node") == target:
        return [f"{target} was resumed after a drain, and {sid} returns"]
    companions, records = {*rules.companions(sid)}, (snapshot[STATUS].value or {}).get("services", {})
    returns = [
        f"{target} was resumed after a drain, and {other} returns"
        for other in sorted(companions & records.keys())
        if records[other].get("maintenance_node") == target
    ]
    return returns + [
        f"{named} {describe_effect(named, rule)} (rule {name})"
        for name, rule in rules_of(snapshot).items()
        if not (rule.disable or isinstance(rule, StartOrder | NodeCheck))
        for named in [it for it in (sid, *sorted(companions)) if it in rule.resources][:1]
    ]


KILL_EVENTS = ("services_killed", "reset_needed", "kill_failed")
"""A failed kill comes last, because it is repeated until one of the others follows."""
OUTAGE_EVENTS = frozenset({*KILL_EVENTS, "lease_extended", "lrm_resumed"})
RENEWED_ROWS = frozenset({"lrm.active.guarded", "lrm.maintenance.guarded"})
"""After these rows, the deadline rests on a confirmed lock."""
TRANSACTION_EVENTS = frozenset({"node_state", "service_state", "master_changed"})
"""These entries are derived from the master's transactions, because its events lack the reasons."""
REPEAT_AFTER_S = 3600.0
"""When a failure that recurs unchanged is recorded again. A monitor without a clear answer fails at each check."""


class DaemonObserver:
    """Follows one process run of a CRM or an LRM. With ``boot``, the machine's boot id, it records the start, too."""

    def __init__(self, node: str, boot: str = "") -> None:
        self._node, self._unrecorded_boot = node, boot
        self._snapshot = Snapshot({}, 0)
        self._rows: tuple[RowDecision, ...] = ()
        self._unconfirmed: tuple[MasterTransaction, float] | None = None
        """A decision that was written without an answer, and its time."""
        self._documents = DocumentFilter()
        self._fencing_causes: dict[str, str] = {}
        self._renewed_s, self._outage_events = 0.0, set[str]()
        self._failures: dict[str, Entry] = {}
        """By service: its last entry, if that is a failed operation."""

    def observe(self, request: Request[Any], answer: object, at_s: float) -> Iterable[Entry]:
        """Return the entries for a request; a false value if it has none. ``at_s`` is the time of day.

        The entries of a decision take time with many services, so they are computed only when they are iterated.
        """
        if isinstance(answer, Snapshot):
            return self._observe_read(answer, at_s)
        if isinstance(request, RowFired):
            return self._observe_row(request, at_s)
        if isinstance(request, EmitEvent):
            return self._observe_event(request, at_s)
        if isinstance(request, Transact) and STATUS in request.writes:
            return self._observe_decision(request.writes[STATUS], answer, at_s)
        return []

    def _make_entry(self, event: str, at_s: float, **fields: Any) -> Entry:
        return Entry(round(at_s, 3), self._node, event, self._snapshot.revision, **fields)

    def _observe_read(self, snapshot: Snapshot, at_s: float) -> Iterable[Entry]:
        self._snapshot, status = snapshot, snapshot[STATUS]
        if boot := self._unrecorded_boot:
            self._unrecorded_boot = ""
            return [self._make_entry("node_started", at_s, node=self._node, about={"boot": boot})]
        if self._unconfirmed and status.revision != self._unconfirmed[0].seen[STATUS].revision:
            (decision, decided_s), self._unconfirmed = self._unconfirmed, None
            if decision.status == status.value:
                return self._describe(decision, decided_s, status.revision)
        return ()

    def _observe_row(self, fired: RowFired, at_s: float) -> list[Entry]:
        self._rows = fired.decisions or self._rows
        if fired.row not in RENEWED_ROWS:
            return []
        since_s, self._renewed_s = self._renewed_s, round(at_s, 3)
        if not self._outage_events:
            return []
        self._outage_events.clear()
        return [self._make_entry("lock_renewed", at_s, node=self._node, since_s=since_s)]

    def _observe_event(self, emitted: EmitEvent, at_s: float) -> list[Entry]:
        event, about = emitted.event, {name: shorten(value) for name, value in emitted.fields.items()}
        if event not in DOCUMENT_BY_EVENT or event in TRANSACTION_EVENTS or event in self._outage_events:
            return []
        if event in OUTAGE_EVENTS:
            self._outage_events.add(event)
        services, node = [about.pop("sid")] if "sid" in about else [], about.pop("node", self._node)
        since_s = self._renewed_s if event in OUTAGE_EVENTS else 0.0
        entry = self._make_entry(event, at_s, services=services, node=node, about=about, since_s=since_s)
        return self._drop_repetition(entry) if services else [entry]

    def _drop_repetition(self, entry: Entry) -> list[Entry]:
        (sid,) = entry.services
        last = self._failures.pop(sid, None)
        if entry.event != "operation_failed":
            return [entry]
        if last and last.about == entry.about and 0 <= entry.at_s - last.at_s < REPEAT_AFTER_S:
            self._failures[sid] = last
            return []
        recent = {other: it for other, it in self._failures.items() if entry.at_s - it.at_s < REPEAT_AFTER_S}
        self._failures = recent | {sid: entry}
        return [entry]

    def _observe_decision(self, status: JSON, answer: object, at_s: float) -> Iterable[Entry]:
        decision, self._rows = MasterTransaction(self._snapshot, self._rows, status), ()
        if isinstance(answer, Committed):
            self._unconfirmed = None
            return self._describe(decision, at_s, answer.revision)
        if isinstance(answer, Unavailable):
            self._unconfirmed = decision, at_s
        return ()

    def _describe(self, decision: MasterTransaction, at_s: float, revision: int) -> Iterable[Entry]:
        return decision.describe(Entry(round(at_s, 3), self._node, "", revision), self._fencing_causes, self._documents)
