"""The power table's facts and actions."""

from __future__ import annotations

from collections.abc import Callable

from msgspec import Struct
from msgspec.structs import replace

from hacore.core.documents.generation import is_left_behind
from hacore.core.documents.manager_status import NOT_RUNNING_STATES, PowerRecord, ServiceRecord
from hacore.core.documents.power_cuts import PowerCut, find_cut_level, power_cut_key, power_cut_of
from hacore.core.documents.progress import read_progress
from hacore.core.documents.unowned import has_other_starter
from hacore.core.manager.round_state import RoundState
from hacore.core.manager.start_order import find_dependents, start_orders_of
from hacore.core.protocol.heartbeats import heartbeat_key, is_switched_off
from hacore.core.protocol.table import Action, Fact
from hacore.core.protocol.tables import node_table
from hacore.core.protocol.tables import power_table as table

POWER_ON_INTERVAL_S = 86_400.0
"""The least time between two power-ons of a machine. It is measured by the time of day, which outlasts boots."""

_NO_CUT = PowerCut("", 0.0, 0)
_NO_RECORD = PowerRecord()


class PowerStep(Struct):
    """One machine in one round. The actions change ``record``."""

    round_state: RoundState
    node: str
    cut: PowerCut
    record: PowerRecord
    why: str = ""
    """That of the row that fires."""

    @property
    def cut_revision(self) -> int:
        return self.round_state.snapshot[power_cut_key(self.node)].revision


def _has_returned(case: PowerStep) -> bool:
    snapshot = case.round_state.snapshot
    is_newer = snapshot[heartbeat_key(case.node)].revision > max(case.record.seen_revision, case.cut_revision)
    return is_newer and not is_switched_off(snapshot, case.node)


def _is_being_fenced(case: PowerStep) -> bool:
    round_state = case.round_state
    return round_state.node_state(case.node) == "fence" or case.node in round_state.status.find_nodes_with("fence")


def _is_failover_done(case: PowerStep) -> bool:
    if _is_being_fenced(case):
        return False
    blocked = _find_blocked(case)
    records = case.round_state.records
    return not any(_is_on_its_way(case, sid, records[sid], is_blocked=sid in blocked) for sid in records)


def _find_blocked(case: PowerStep) -> set[str]:
    """Return the services that start after one which may need this very machine."""
    dependents = find_dependents(start_orders_of(case.round_state.snapshot))
    records = case.round_state.records
    stranded = (sid for sid, record in records.items() if record.node == case.node or record.has_failed_starts)
    return {dependent for sid in stranded for dependent in dependents.get(sid, ())}


def _is_on_its_way(case: PowerStep, sid: str, record: ServiceRecord, *, is_blocked: bool) -> bool:
    """Whether the service has yet to leave the node, or to start on another one."""
    round_state = case.round_state
    if sid not in round_state.resources:
        return False
    if record.node == case.node:  # in these states, it may be waiting for that very machine
        return record.state not in {*NOT_RUNNING_STATES, "new"}
    if case.node not in record.released_by or record.state not in {"new", "started"} or record.has_failed_starts:
        return False
    # A start that does not even begin may wait for something else that only this machine has.
    is_expected = not is_blocked and case.node not in round_state.observations.overdue
    return is_expected or round_state.has_slow_start(sid)


def _was_switched_on_today(case: PowerStep) -> bool:
    last_s = case.record.switched_on_s
    # The two times may be from different clocks, and a clock that was wrong by years must not count for ever.
    return last_s is not None and abs(case.cut.at_s - last_s) < POWER_ON_INTERVAL_S


FACTS: dict[Fact, Callable[[PowerStep], bool]] = {
    node_table.ONLINE: lambda case: case.node in case.round_state.observations.online,
    node_table.MEMBER: lambda case: case.node in case.round_state.node_names,
    table.NEW_CUT: lambda case: case.cut is not _NO_CUT and case.cut_revision > case.record.seen_revision,
    table.RETURNED: _has_returned,
    table.OPERATOR_FENCES: lambda case: case.node in case.round_state.fenced_by_operator,
    table.BEING_FENCED: _is_being_fenced,
    table.CUT_COMMANDED: lambda case: case.cut.is_commanded,
    table.LEFT_BEHIND: lambda case: is_left_behind(case.round_state.snapshot, case.node),
    table.POWER_ON_WANTED: lambda case: case.round_state.settings.power_on,
    table.DEVICES_KNOWN: lambda case: find_cut_level(case.round_state.snapshot, case.node) > 0,
    table.SWITCHED_ON_TODAY: _was_switched_on_today,
    table.OTHER_STARTER: lambda case: has_other_starter(
        case.round_state.snapshot, case.round_state.resources, case.node, case.cut.at_s
    ),
    table.CLUSTER_HALTED: lambda case: bool(case.round_state.status.disarm) or case.round_state.status.shutdown,
    table.FAILOVER_DONE: _is_failover_done,
}


def _note_seen(case: PowerStep) -> None:
    heartbeat = case.round_state.snapshot[heartbeat_key(case.node)]
    case.record = replace(case.record, seen_revision=max(heartbeat.revision, case.cut_revision))


def _withhold(case: PowerStep) -> None:
    round_state = case.round_state
    if round_state.status.power.get(case.node, _NO_RECORD).reason != case.why:
        round_state.add_event("power_on_withheld", node=case.node, reason=case.why)
    case.record = replace(case.record, reason=case.why)


def _record_power_on(case: PowerStep) -> None:
    round_state = case.round_state
    # A decision reads no clock. But it is made only while the master's own heartbeat is fresh.
    heartbeat = read_progress(round_state.snapshot, heartbeat_key(round_state.own_node))
    at_s = heartbeat.at_s if heartbeat else case.cut.at_s
    case.record = replace(case.record, switched_on_s=at_s, switched_on_by=round_state.own_node)
    round_state.power_ons[case.node] = case.record


ACTIONS: dict[Action, Callable[[PowerStep], None]] = {
    table.NOTE_SEEN: _note_seen,
    table.WITHHOLD: _withhold,
    table.RECORD_POWER_ON: _record_power_on,
}


def step_all(round_state: RoundState) -> None:
    """Take steps with the machines that have or had fence devices, after those of the services."""
    status = round_state.status
    stepped = {}
    for node in sorted(status.nodes.keys() & {*round_state.settings.fencing, *status.power}):
        cut = power_cut_of(round_state.snapshot, node) or _NO_CUT
        case = PowerStep(round_state, node, cut, status.power.get(node, _NO_RECORD))
        _settle(case)
        if case.record != _NO_RECORD:
            stepped[node] = case.record
    status.power = stepped


def _settle(case: PowerStep) -> None:
    """Take steps until a state repeats, so that a command counts in the round that also finds a power cut."""
    compiled = case.round_state.tables["power"]
    visited = set[str]()
    while case.record.state not in visited:
        visited.add(case.record.state)
        row = compiled.find(case.record.state, case).row
        if row.target == "kept_off" == row.state:  # the reason stays
            return
        case.record = replace(case.record, state=row.target, reason="")
        case.why = row.why
        for action in row.do:
            compiled.actions[action](case)
