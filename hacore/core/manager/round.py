"""The master's round: from the documents as they were read to the documents as they should be.

Pure: the same snapshot and observations give the same decision. A decision is written in one transaction, on condition
that every document to write is still as it was read.
"""

from __future__ import annotations

import functools
from collections.abc import Mapping
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import ADMITTED, COMMANDS, RESOURCES, STATUS
from hacore.core.documents.instructions import MigrateService, RelocateService
from hacore.core.documents.lrm_status import agent_lock_of
from hacore.core.documents.manager_status import (
    NOT_RUNNING_STATES,
    UNREADABLE,
    PowerRecord,
    ServiceRecord,
    status_summary_of,
)
from hacore.core.documents.node_reports import DEFECTS_REPORT, REACH_REPORT
from hacore.core.documents.operator_documents import Command
from hacore.core.documents.resources import admitted_of
from hacore.core.documents.validation import keep_unread_parts
from hacore.core.manager import commands, disarm_steps, failed_starts, nodes, power_steps, removals, services
from hacore.core.manager.admission import admit
from hacore.core.manager.commands import find_due_stops
from hacore.core.manager.decision_cache import DecisionCache
from hacore.core.manager.dependencies import note_dependent_stops
from hacore.core.manager.evacuation import judge_stuck_nodes
from hacore.core.manager.node_checks import judge_networks
from hacore.core.manager.placement.selection import rebalance
from hacore.core.manager.remedies import collect_crash_loops
from hacore.core.manager.round_state import OWN_COMMAND_ID, Event, NodeObservations, RoundState
from hacore.core.manager.timer_waits import find_awaited_job
from hacore.core.protocol.description_requests import UNKNOWN_USE, ServiceFacts
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.round_requests import RowDecision
from hacore.core.protocol.store_requests import Snapshot
from hacore.core.protocol.table import CompiledTable, Table
from hacore.core.protocol.tables import disarm_table, node_table, power_table, service_table
from hacore.interlock.locks import agent_lock_key

_BINDINGS = {"service": services, "node": nodes, "disarm": disarm_steps, "power": power_steps}
"""By table: the module with its facts and actions."""
MASTER_TABLES = {
    table.name: table for table in (service_table.SERVICE, node_table.NODE, disarm_table.DISARM, power_table.POWER)
}


class Decision(Struct, frozen=True):
    """The result of a round: documents to write, the revisions on which they are based, and events to report."""

    writes: Mapping[str, JSON]
    basis: Mapping[str, int]
    events: tuple[Event, ...]
    node_to_fence: str
    """A marked node whose lock may be taken now; "" if there is none, or if there are documents to write first."""
    node_to_power_off: str
    """A node to power off now; "" if there is none, or if there are documents to write first."""
    row_decisions: tuple[RowDecision, ...] = ()
    """The rows that changed records, nodes and the disarm request."""
    starts: Mapping[str, str] = {}
    """The node of each service that it newly requests to run there."""
    confirmed_off: frozenset[str] = frozenset()
    """Nodes that an operator has just confirmed to be off. ``basis`` has the revisions of their locks."""
    holders: frozenset[str] = frozenset()
    """Nodes whose earlier power-offs no longer count: see :meth:`RoundState.forget_power_off`."""
    power_ons: Mapping[str, PowerRecord] = {}
    """The machines to switch on, once the store has these records of them."""
    is_migration: bool = False
    """Whether it is a step of a migration, whose documents include the parts that this version does not read."""


NO_DECISION = Decision({}, {}, (), "", "")
"""The decision of a master that does not consider its own node online: no changes."""


def can_be_master(
    own_node: str, snapshot: Snapshot, observations: NodeObservations, cache: DecisionCache | None = None
) -> bool:
    """Whether the CRM of this node may become master: there is work, and the node is not about to be fenced.

    It may nevertheless if all other nodes are lost or marked, too, because then no CRM would complete that fencing.
    """
    round_state = RoundState.from_snapshot(own_node, snapshot, observations, cache=cache)
    marked = round_state.status.find_nodes_with("fence")
    is_last_choice = round_state.node_names <= observations.lost | marked
    return (own_node not in marked or is_last_choice) and has_work(round_state)


def has_work(round_state: RoundState) -> bool:
    """Whether there is anything to manage, so that a master is needed."""
    status = round_state.status
    if round_state.resources:
        return True
    if status.master not in {"", round_state.own_node} and round_state.node_state(status.master) == "online":
        return False  # that master does the remaining work
    stale_maintenance = any(
        state == "maintenance" and node not in status.maintenance for node, state in status.nodes.items()
    )
    return bool(status.services or round_state.commands.queue or status.disarm or stale_maintenance)


def has_pending_work(snapshot: Snapshot) -> bool:
    """Whether a master has continuous work, beyond the execution of occasional commands."""
    summary = status_summary_of(snapshot)
    return bool(snapshot[RESOURCES].value or summary.services or summary.disarm)


def decide(
    own_node: str,
    snapshot: Snapshot,
    observations: NodeObservations,
    tables: Mapping[str, Table] = MASTER_TABLES,
    cache: DecisionCache | None = None,
    *,
    facts: Mapping[str, ServiceFacts],
) -> Decision:
    """Run one round of the master on ``own_node``. Raises DocumentError if a document is malformed.

    ``facts`` must be those of this snapshot: see :mod:`hacore.core.documents.service_facts`.
    A ``cache`` that is kept from round to round makes this faster; the decision is the same.
    """
    round_state = RoundState.from_snapshot(own_node, snapshot, observations, cache)
    round_state.facts = facts
    round_state.tables = {name: _compile(tables[name]) for name in _BINDINGS}
    return run_round(round_state)


@functools.cache
def _compile(table: Table) -> CompiledTable[Any]:
    module = _BINDINGS[table.name]
    return CompiledTable(table, module.FACTS, module.ACTIONS)


def run_round(round_state: RoundState) -> Decision:
    """Run the round on a new state that has its ``facts`` and ``tables``. Raises DocumentError."""
    observations = round_state.observations
    round_state.status.master = round_state.own_node
    nodes.step_all(round_state)
    if round_state.own_node not in observations.online:
        return NO_DECISION
    if not observations.repeated:
        round_state.forget_failures()
        round_state.count_failing_checks()
    _update_records(round_state)
    removals.note_declared_holds(round_state)
    removals.mark_obsolete_entries(round_state)
    _note_replicas(round_state)
    _note_lost_networks(round_state)
    if observations.old_heartbeats:
        round_state.status.old_heartbeats = observations.old_heartbeats
    round_state.status.crash_loops = collect_crash_loops(round_state.status, round_state.resources, round_state.lrms)
    commands.drain(round_state)
    removals.forget_left_running(round_state)
    round_state.judge_faults()
    commands.forget_awaited_nodes(round_state)
    disarm_steps.step(round_state)
    round_state.note_moves()
    failed_starts.update(round_state)
    judge_stuck_nodes(round_state)
    if round_state.status.disarm is None and not observations.repeated:
        _rebalance(round_state)
    _step_services(round_state)
    failed_starts.end_outages(round_state)
    commands.refuse_unhandled(round_state)
    power_steps.step_all(round_state)
    commands.cancel_futile_moves(round_state)
    return _build_decision(round_state)


def _update_records(round_state: RoundState) -> None:
    """Admit changes, create records for new services, and remove those of services that are no longer managed.

    Records are created and removed once per round, and not while the cluster is disarmed.
    """
    if round_state.status.is_disarming() or round_state.observations.repeated:
        admit(round_state, ())
        return
    records = round_state.records
    table = round_state.tables["service"].table
    managed = {sid for sid, resource in round_state.resources.items() if resource.state != "ignored"}
    removed = sorted(sid for sid in records.keys() - managed if not round_state.must_keep(records[sid]))
    for sid in removed:
        removals.note_left_running(round_state, sid)
        del records[sid]
    removals.forget_failures(round_state, removed)
    for sid in admit(round_state, managed - records.keys()):
        node = round_state.resources[sid].node
        round_state.add_event("service_added", sid=sid, node=node)
        records[sid] = ServiceRecord(table.initial, node, round_state.new_request_id())
        round_state.forget_power_off(node)
        if table.states_by_name[table.initial].parent:  # a phase: records must not stay there
            services.step(round_state, sid)
    for sid in removed:
        round_state.add_event(
            "service_removed", sid=sid, reason="ignored" if sid in round_state.resources else "unconfigured"
        )


def _note_lost_networks(round_state: RoundState) -> None:
    status = round_state.status
    earlier = {node: networks for node, networks in status.lost_networks.items() if node in round_state.node_names}
    snapshot = round_state.snapshot
    # A node stays online while its LRM or its disk hangs, and its last report would then count for ever.
    observers = (node for node in round_state.observations.online if not DEFECTS_REPORT.read(snapshot, node))
    reports = {node: REACH_REPORT.read(snapshot, node) for node in observers}
    status.lost_networks = judge_networks(earlier, reports)


def _note_replicas(round_state: RoundState) -> None:
    """Publish the replicated data of each service. A master that lacks a driver keeps what another has published."""
    status = round_state.status
    facts = round_state.facts
    kept = {
        sid: names for sid, names in status.replicas.items() if sid in facts and UNKNOWN_USE in facts[sid].held_uses
    }
    status.replicas = kept | {sid: list(found.replicas) for sid, found in facts.items() if found.replicas}


def _rebalance(round_state: RoundState) -> None:
    """Command the move that evens out the load, if the imbalance has lasted long enough. Happens once per round."""
    status = round_state.status
    # A service that keeps failing keeps changing its node, and each change would call for the move of a healthy one.
    if not round_state.settings.rebalance or round_state.has_outdated_usage() or round_state.has_failing_service():
        return
    # The cause of a failed stop may be the node: with a hanging mount, each further move would fail after its stop.
    held_nodes = {
        record.node for record in status.services.values() if record.state == "started" and record.is_move_held
    }
    held = {sid for sid, record in status.services.items() if record.node in held_nodes}
    held.update(filter(round_state.has_slow_start, status.services))
    held.update(round_state.placement.local_data)
    held.update(sid for sid in status.services if find_awaited_job(round_state, sid))
    status.imbalanced_rounds, move = rebalance(
        round_state.placement,
        0 if round_state.observations.elected else status.imbalanced_rounds,
        move_pending=any(command.is_move for command in round_state.pending.values()),
        pinned=held | {sid for sid, resource in round_state.resources.items() if not resource.rebalance},
    )
    if move:
        kind = MigrateService if round_state.facts[move.sid].can_migrate else RelocateService
        instruction = kind(move.sid, move.target)
        before = f"{move.before:.2f}"
        after = f"{move.after:.2f}"
        round_state.add_event(
            "rebalance", how=instruction.verb, sid=move.sid, target=move.target, before=before, after=after
        )
        commands.request_move(round_state, Command(OWN_COMMAND_ID, instruction.text), instruction)


def _step_services(round_state: RoundState) -> None:
    """Take steps with all services, in the order of rank and id, until no state changes; then mark nodes for fencing.

    Fencing takes precedence. If a node was fenced in this round, services that waited for it take their steps first. If
    another node can be fenced at once, all other services wait until that has happened.
    """
    round_state.due_stops = find_due_stops(round_state)
    note_dependent_stops(round_state)
    round_state.begin_steps()
    for sid in sorted(round_state.restarting):  # in one go, so that no other service takes its place
        while _step_service(round_state, sid) and round_state.records[sid].state in NOT_RUNNING_STATES:
            pass
    sids = sorted(round_state.records)
    if round_state.budget.ranks:
        sids.sort(key=round_state.budget.rank)
    if round_state.observations.repeated:
        for sid in sids:
            if round_state.records[sid].state == "fence":
                _step_service(round_state, sid)
        if nodes.mark_nodes(round_state):
            return
    while True:
        changed = [sid for sid in sids if _step_service(round_state, sid)]
        if nodes.mark_nodes(round_state) or not changed:
            return


def _step_service(round_state: RoundState, sid: str) -> bool:
    """Take one step with a service. Returns whether its state has changed."""
    before = round_state.records[sid].state
    if before == UNREADABLE or sid not in round_state.resources or round_state.can_skip(sid):
        return False
    if before == "freeze" and not round_state.is_managed(sid) and not round_state.status.is_disarming():
        return False  # a thaw would stop it
    services.step(round_state, sid)
    return round_state.records[sid].state != before


def _dump_changed(values: Mapping[str, object], original: Mapping[str, object], raw: JSON) -> JSON:
    """Encode the values for the store. Unchanged values are taken from the document as it was read."""
    return {key: raw[key] if value is original.get(key) else dump(value) for key, value in values.items()}


def _is_changed(key: str, stored: JSON, value: JSON) -> bool:
    """Whether writing ``value`` would change the document. Fields of a newer version are kept, so they do not count."""
    if stored is None:
        return key == STATUS
    return bool(value != stored and keep_unread_parts(key, stored, stored, value) != stored)


def _find_starts(old: Mapping[str, ServiceRecord], new: Mapping[str, ServiceRecord]) -> dict[str, str]:
    """Return :attr:`Decision.starts`."""
    started = {sid: record for sid, record in new.items() if record.state == "started" and sid in old}
    return {sid: record.node for sid, record in started.items() if record.request_id != old[sid].request_id}


def _build_decision(round_state: RoundState) -> Decision:
    snapshot = round_state.snapshot
    (old_records, old_resources) = round_state.original
    status = dump(replace(round_state.status, services={}))
    if round_state.records:
        stored = snapshot[STATUS].value or {}
        status["services"] = _dump_changed(round_state.records, old_records, stored.get("services"))
    written = {
        STATUS: status,
        RESOURCES: _dump_changed(round_state.resources, old_resources, snapshot[RESOURCES].value),
        COMMANDS: dump(round_state.commands),
    }
    writes = {key: value for key, value in written.items() if _is_changed(key, snapshot[key].value, value)}
    if round_state.admitted != round_state.cache.read(snapshot, ADMITTED, admitted_of):
        writes[ADMITTED] = dump(round_state.admitted)
    for node in round_state.released_nodes:
        writes[agent_lock_key(node)] = agent_lock_of(snapshot, node).release().to_document()
    nodes_down = sorted(round_state.fenced | round_state.powered_off)
    basis = {key: snapshot[key].revision for key in (*writes, STATUS, *map(agent_lock_key, nodes_down))}
    return Decision(
        writes=writes,
        basis=basis,
        events=tuple(sorted(round_state.events, key=lambda event: event.after_round)),
        node_to_fence="" if writes else nodes.next_to_fence(round_state),
        node_to_power_off="" if writes else nodes.next_to_power_off(round_state),
        row_decisions=tuple(round_state.row_decisions),
        power_ons=round_state.power_ons,
        holders=frozenset(round_state.holders),
        starts=_find_starts(old_records, round_state.records),
        confirmed_off=frozenset(round_state.powered_off - round_state.observations.powered_off),
    )
