"""Derive the entries of the history from the requests of a daemon and their answers. This does no input or output."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import groupby
from typing import Any

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from hacore.core.documents.document_keys import RESOURCES, STATUS
from hacore.core.documents.instructions import FenceNode, MoveInstruction, list_instructions
from hacore.core.documents.lrm_status import lrm_of
from hacore.core.documents.manager_status import status_of
from hacore.core.documents.names import join_names
from hacore.core.documents.node_list import node_names_of
from hacore.core.documents.node_reports import PREREQUISITES_REPORT, Lack, find_last_reason
from hacore.core.documents.operator_documents import commands_of, update_of
from hacore.core.documents.registration import machine_of
from hacore.core.documents.rule_compiler import compile_rules
from hacore.core.documents.rule_text import describe_effect
from hacore.core.documents.rules import NodeCheck, StartOrder, rules_of
from hacore.core.documents.validation import DocumentFilter, valid_value
from hacore.core.manager.commands import is_shutdown_requested
from hacore.core.manager.node_checks import read_checks
from hacore.core.manager.remedies import find_faults
from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.reasons import MAX_ADVICE_LENGTH, Cause, Reason
from hacore.core.protocol.requests import JSON, Request
from hacore.core.protocol.round_requests import EmitEvent, RowDecision, RowFired
from hacore.core.protocol.store_requests import Committed, Snapshot, Transact, Unavailable
from hacore.core.protocol.table import Row, Table
from hacore.node.history.cluster_history import (
    DOCUMENT_BY_EVENT,
    MAX_SERVICES,
    MOVING_STATES,
    SHUTDOWN_STOP_EVENT,
    Entry,
    read_heartbeat_s,
    shorten,
)
from hacore.node.history.silent_outages import LrmStalls, SilentOutages, list_active_services, list_needing_services

SILENCE = "stopped answering"
_REQUESTED = Reason(Cause.REQUESTED, "", "an operator requested it")


class SubjectChange(Struct, frozen=True):
    """The rows that have fired for a service or a node in one transaction of a master."""

    subject: str
    rows: list[tuple[Row, list[str]]]
    """Each with the recorded facts that held."""
    states: list[str]
    """The states through which the rows have led, as operators see them."""

    def make_entry(self, base: Entry, event: str, node: str, about: Mapping[str, str]) -> Entry:
        """Return the entry for this change, with the details in ``about`` that are not empty."""
        states = {"from": self.states[0], "to": self.states[-1], "via": " ".join(self.states[1:-1])}
        details = {name: shorten(text) for name, text in {**states, **about}.items() if text or name == "boot"}
        steps = [(row, facts) for row, facts in self.rows if row.state != row.target] or self.rows
        return replace(base, event=event, node=node, about=details, rows=[(row.id, facts) for row, facts in steps])


def _list_changes(decisions: Iterable[RowDecision], table: Table) -> Iterator[SubjectChange]:
    rows = defaultdict[str, list[tuple[Row, list[str]]]](list)
    for decision in decisions:
        if row := table.by_id.get(decision.row):
            rows[decision.subject].append((row, sorted({*decision.facts})))
    for subject, fired in rows.items():
        path = (table.public_names[state] for row, _ in fired for state in (row.state, row.target))
        yield SubjectChange(subject, fired, [name for name, _ in groupby(path)])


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
        alike: dict[bytes, tuple[Entry, list[str]]] = {}  # one entry for all services with the same change and reasons
        for change in _list_changes(self.rows, TABLES["service"]):
            old, new = (status.get("services", {}).get(change.subject) for status in (before, after))
            if not new:
                continue
            node = (old or new)["node"]
            if cause := _explain_fencing(change, node, snapshot, after):
                fencing_causes[node] = cause
            moved_to = new["node"] if new["node"] != node else ""
            if moved_to or change.states[1:]:
                reasons = _explain_change(change, snapshot, after)
                cause = "; ".join(reason.text for reason in reasons)
                entry = change.make_entry(base, "service_state", node, {"moved_to": moved_to, "cause": cause})
                entry = replace(entry, code=reasons[0].code if reasons else Cause.OTHER)
                alike.setdefault(msgspec.json.encode(entry), (entry, []))[1].append(change.subject)
        for change in _list_changes(self.rows, TABLES["node"]):
            if change.states[1:]:
                yield _describe_node(base, change, snapshot, fencing_causes)
        for entry, sids in alike.values():
            yield from (
                replace(entry, services=sids[at : at + MAX_SERVICES]) for at in range(0, len(sids), MAX_SERVICES)
            )

    def explain(self, sid: str) -> list[Reason]:
        """Return the reasons that the entries give for the stop or the move of a service."""
        for change in _list_changes(self.rows, TABLES["service"]):
            if change.subject == sid:
                return _explain_change(change, DocumentFilter().apply(self.seen), valid_value(STATUS, self.status))
        return []


def _describe_node(base: Entry, change: SubjectChange, snapshot: Snapshot, fencing_causes: dict[str, str]) -> Entry:
    node, states, about = change.subject, change.states, {}
    is_shut_down = lrm_of(snapshot, node).mode == "shutdown"
    absence = "was shut down" if is_shut_down else SILENCE
    if states[-1] == "fence" and not is_shut_down and node not in fencing_causes:
        base = replace(base, code=Cause.NODE_SILENT)
    if "fence" in states:
        cause, machine = fencing_causes.pop(node, f"after it {absence}"), machine_of(snapshot, node)
        if states[-1] == "fence":
            about = {"cause": cause, "boot": machine.instance.partition("/")[0] if machine else ""}
    elif states[-1] == "unknown":
        about = {"cause": f"{absence} during its update" if update_of(snapshot).node == node else absence}
    if states[-1] in {"unknown", "fence"} and states[0] != "fence":
        base = replace(base, services=list_active_services(snapshot, node)[:MAX_SERVICES])
    since_s = 0.0 if states[0] == "fence" else read_heartbeat_s(snapshot, node)
    return change.make_entry(replace(base, since_s=since_s), "node_state", node, about)


def _explain_fencing(change: SubjectChange, node: str, snapshot: Snapshot, status: JSON) -> str:
    """Return why a service has begun to wait for a fencing; "" if it has not, or if its node has stopped responding."""
    if "fence" not in change.states[1:]:
        return ""
    if any(row.target == "fence" and "FENCE_IF_STUCK" in facts for row, facts in change.rows):
        return f"because {change.subject} could not be stopped there (--fence-if-stuck)"
    if stuck := _name_stuck(node, status):
        return f"because {stuck} had failed, and could not be stopped there"
    if faults := find_faults(snapshot, node):
        return "because " + " and ".join(faults.values())
    is_requested = FenceNode(node) in list_instructions(commands_of(snapshot).queue)
    return "because an operator requested it" if is_requested else ""


def _name_stuck(node: str, status: JSON) -> str:
    """Return the services for which the node is evacuated; "" if it is not."""
    stuck = status.get("stuck", {}).get(node, {})
    return "" if "obstacle" in stuck else join_names(stuck.get("services", ()))


def _explain_change(change: SubjectChange, snapshot: Snapshot, status: JSON) -> list[Reason]:
    """Return why the master, which has written ``status``, stops or moves a service. Each text is a whole clause."""
    if change.states[:2] == ["started", "request_stop"]:
        return [_explain_stop(change, snapshot, status)]
    return _explain_move(change, snapshot, status)


def _explain_stop(change: SubjectChange, snapshot: Snapshot, status: JSON) -> Reason:
    """Return why the master stops a started service."""
    if (snapshot[RESOURCES].value or {}).get(change.subject, {}).get("state", "started") != "started":
        return _REQUESTED
    if is_shutdown_requested(snapshot):
        return Reason(Cause.CLUSTER_SHUTDOWN, "", "the cluster was shut down")
    required = status.get("dependent_stops", {}).get(change.subject)
    return Reason(Cause.REQUIRED_ENDS, required, f"it stops and restarts with {required}") if required else _REQUESTED


def _explain_move(change: SubjectChange, snapshot: Snapshot, status: JSON) -> list[Reason]:
    """Return why the master begins to move a service; nothing if it does not, or if only the rows show why."""
    record = status["services"][change.subject]
    sid, source, (row, facts) = change.subject, record["node"], change.rows[-1]
    if not (target := record.get("target")) or row.target not in MOVING_STATES - {"fence"}:
        return []
    if "MIGRATE_REQUESTED" in facts or "RELOCATE_REQUESTED" in facts:
        return [_explain_command(sid, target, snapshot)]
    has_failed = source in record.get("failed_nodes", ())
    if failure := _explain_failure(sid, source, snapshot, has_failed=has_failed, has_given_up="START_FAILED" in facts):
        return [failure]
    if "IN_MAINTENANCE" in facts:
        return [Reason(Cause.NODE_DRAINED, source, f"{source} was drained")]
    if stuck := _name_stuck(source, status):
        return [Reason(Cause.NODE_EVACUATED, source, f"{source} was to be fenced, where {stuck} could not be stopped")]
    return list(_list_placement_reasons(sid, source, target, snapshot))


def _explain_failure(sid: str, node: str, snapshot: Snapshot, *, has_failed: bool, has_given_up: bool) -> Reason | None:
    """Return why the service does not work on the node; None if it does. ``has_given_up``: its LRM tries no more."""
    lack = PREREQUISITES_REPORT.read(snapshot, node).get(sid)
    if isinstance(lack, Lack) and not has_given_up and (has_failed or lack.is_network):
        return Reason(Cause.NODE_NOT_READY, node, f"it could not work on {node}: {lack.reason.describe(sid)}")
    if not (has_failed or has_given_up):
        return None
    reason = find_last_reason(snapshot, sid, node)
    text = f"its start failed on {node}: {reason}" if reason else f"its start failed on {node}"
    return Reason(Cause.START_FAILED, node, text)


def _explain_command(sid: str, target: str, snapshot: Snapshot) -> Reason:
    queued = list_instructions(commands_of(snapshot).queue)
    rules = compile_rules(rules_of(snapshot), node_names_of(snapshot))
    named = [move.sid for move in queued if isinstance(move, MoveInstruction) and move.node == target]
    if not (moved := [other for other in named if other in rules.companions(sid)]):
        return Reason(Cause.REBALANCED, "", "hacore evened out the load")
    if sid in moved:
        return _REQUESTED
    return Reason(Cause.REQUESTED, "", f"an operator moved {moved[-1]}, with which it must stay")


def _list_placement_reasons(sid: str, source: str, target: str, snapshot: Snapshot) -> Iterator[Reason]:
    """Yield why placement may prefer ``target`` for a service or a companion: a check, a maintenance, or rules."""
    rules, records = compile_rules(rules_of(snapshot), node_names_of(snapshot)), status_of(snapshot).services
    if failed := read_checks(snapshot, rules).find_failed(sid, source):
        for name, report in failed.items():
            yield Reason(Cause.NODE_CHECK_FAILED, name, report.describe(name, source))
        return
    companions = dict.fromkeys((sid, *sorted(rules.companions(sid))))
    if any(other in records and records[other].maintenance_node == target for other in companions):
        # The text names no service, so that all which return share one entry.
        yield Reason(Cause.NODE_RESUMED, target, f"{target} was resumed after a drain")
        return
    for name, rule in rules_of(snapshot).items():
        named = [it for it in companions if it in rule.resources]
        is_neutral = isinstance(rule, StartOrder) or (isinstance(rule, NodeCheck) and rule.is_expected_on(source))
        if named and not (rule.disable or is_neutral):
            yield Reason(Cause.RULE, name, f"{named[0]} {describe_effect(named[0], rule)} (rule {name})")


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
    """Follows one process run of a CRM or an LRM. A CRM passes ``boot``, the machine's boot id, to record its start."""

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
        self._is_lrm = not boot
        self._silent_outages = SilentOutages(node)
        self._lrm_stalls = LrmStalls(node)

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
        watch = self._silent_outages if self._is_lrm else self._lrm_stalls
        return watch.observe_read(snapshot, self._make_entry("", at_s, node=self._node))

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
        if about.pop("for_shutdown", ""):
            event = SHUTDOWN_STOP_EVENT
        if event not in DOCUMENT_BY_EVENT or event in TRANSACTION_EVENTS or event in self._outage_events:
            return []
        if event in OUTAGE_EVENTS:
            self._outage_events.add(event)
        if "advice" in about:
            about["advice"] = shorten(emitted.fields["advice"], MAX_ADVICE_LENGTH)
        services, node = [about.pop("sid")] if "sid" in about else [], about.pop("node", self._node)
        since_s = self._renewed_s if event in OUTAGE_EVENTS else 0.0
        entry = self._make_entry(event, at_s, services=services, node=node, about=about, since_s=since_s)
        if not services:
            return [replace(entry, services=self._list_interrupted(emitted)[:MAX_SERVICES])]
        if event == "service_started":
            self._silent_outages.observe_start(*services)
        return self._drop_repetition(entry)

    def _list_interrupted(self, emitted: EmitEvent) -> list[str]:
        """Return the services that an event about the node ends, or keeps from working."""
        if emitted.event in KILL_EVENTS:
            return list(emitted.fields.get("services", ()))
        if (emitted.event, emitted.fields.get("to")) == ("node_check", "failing"):
            return list_needing_services(self._snapshot, self._node, emitted.fields["check"])
        return []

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
