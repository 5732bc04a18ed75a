"""The disarm table's facts and actions, as functions of a round's state."""

from __future__ import annotations

from collections.abc import Callable

from hacore.core.documents.instructions import ArmCluster, DisarmCluster
from hacore.core.documents.lrm_status import agent_lock_of
from hacore.core.documents.manager_status import Disarm
from hacore.core.manager.round_state import Event, RoundState
from hacore.core.protocol.table import Action, Fact
from hacore.core.protocol.tables import disarm_table as table

_UNSETTLED_STATES = frozenset({"fence", "recovery", "migrate", "relocate"})


def _has_released(round_state: RoundState, node: str) -> bool:
    return round_state.lrm(node).mode == "disarm" and not agent_lock_of(round_state.snapshot, node).owner


FACTS: dict[Fact, Callable[[RoundState], bool]] = {
    table.DISARM_COMMAND: lambda round_state: isinstance(round_state.disarm_command, DisarmCluster),
    table.ARM_COMMAND: lambda round_state: isinstance(round_state.disarm_command, ArmCluster),
    table.MOVE_OR_RECOVERY_PENDING: lambda round_state: any(
        record.state in _UNSETTLED_STATES for record in round_state.records.values()
    ),
    table.ALL_RELEASED: lambda round_state: (
        bool(round_state.observations.online)
        and all(_has_released(round_state, node) for node in round_state.observations.online)
    ),
}


def _set_request(round_state: RoundState) -> None:
    if isinstance(round_state.disarm_command, DisarmCluster):
        round_state.status.disarm = Disarm(round_state.disarm_command.mode, "armed")
    round_state.disarm_command = None


def _drop_request(round_state: RoundState) -> None:
    was_disarmed = round_state.status.disarm_state == "disarmed"
    round_state.status.disarm = round_state.disarm_command = None
    round_state.events.append(Event("rearmed" if was_disarmed else "disarm_withdrawn", {}, after_round=True))


ACTIONS: dict[Action, Callable[[RoundState], None]] = {
    table.SET_REQUEST: _set_request,
    table.DROP_REQUEST: _drop_request,
}


def step(round_state: RoundState) -> None:
    """Take steps through the disarm table until the state no longer changes."""
    compiled = round_state.tables["disarm"]
    while True:
        old = round_state.status.disarm_state
        match = compiled.find(old, round_state)
        row = match.row
        if row.target != old:
            round_state.add_decision(match, "")
        for action in row.do:
            compiled.actions[action](round_state)
        if round_state.status.disarm:
            round_state.status.disarm.state = row.target
        if row.target == old:
            return
        if row.target == "disarmed":
            round_state.add_event("disarmed")
