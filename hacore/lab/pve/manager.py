"""The master's round with the tables of Proxmox VE HA: the facts and actions that hacore's own tables lack."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, cast

from hacore.documents.schema import STALE_LOCKS, UNREADABLE, Command, ServiceRecord
from hacore.lab.pve import names
from hacore.lab.pve.placement import choose_pve_node
from hacore.lab.pve.tables import PVE_TABLES
from hacore.manager import disarm_steps, nodes, services
from hacore.manager.placement.capacity import NO_BUDGET, Budget
from hacore.manager.round import NO_DECISION, Decision, run_round
from hacore.manager.round_state import Event, RoundState
from hacore.manager.services import ServiceStep
from hacore.protocol.requests import JSON, ServiceFacts
from hacore.protocol.table import Action, CompiledTable, Fact
from hacore.protocol.tables.service_table import ASSIGN_FOUND_NODE, RECORD_FAILED_MOVE

KEPT_COMMANDS = "manager/kept_commands"
"""The document with the commands that Proxmox VE HA keeps in its records, by service."""


@dataclass
class PveRoundState(RoundState):
    """The state of a round, with what only the rows of Proxmox VE HA read or write."""

    kept_commands: dict[str, str] = field(default_factory=dict)
    """By service: the command that waits for the next decision."""
    is_next_change_hidden: bool = False
    """Whether no event reports the change of state that the current row makes."""

    def decide(self, facts: Mapping[str, ServiceFacts]) -> Decision:
        """Run the round. Raises DocumentError if a document is malformed."""
        self.facts, self.tables = facts, _COMPILED_TABLES
        stored, records = self.snapshot[KEPT_COMMANDS].value or {}, self.status.services
        waiting = {sid: text for sid, text in stored.items() if sid in records and self.is_managed(sid)}
        self.pending = {sid: Command(0, text) for sid, text in waiting.items()}
        decision = run_round(self)
        kept = self.kept_commands
        if self.observations.repeated:  # fencing may have ended the decision before these services took a step
            kept = {sid: text for sid, text in waiting.items() if records[sid] is self.original[0][sid]} | kept
        if decision is NO_DECISION or kept == stored:
            return decision
        return replace(
            decision, writes={**decision.writes, KEPT_COMMANDS: kept}, node_to_fence="", node_to_power_off=""
        )

    @property
    def budget(self) -> Budget:
        """Proxmox VE HA overcommits memory without a limit, and has no priorities."""
        return NO_BUDGET

    def must_keep(self, record: ServiceRecord) -> bool:
        """Proxmox VE HA does not search for a service that is added again, so it needs no record of a removed one."""
        return record.state == UNREADABLE

    def note_moves(self) -> None:
        """Proxmox VE HA rebalances with whatever figures it has."""

    def can_skip(self, sid: str) -> bool:
        """The condition of a node does not show whether it was just fenced."""
        return self.status.services[sid].state != "fence" and super().can_skip(sid)

    def add_event(self, kind: str, **fields: JSON) -> None:
        if kind == "service_state" and self.is_next_change_hidden:
            self.is_next_change_hidden = False
        else:
            super().add_event(kind, **fields)


def _round_of(case: ServiceStep) -> PveRoundState:
    return cast(PveRoundState, case.round_state)


def _is_just_fenced(case: ServiceStep) -> bool:
    state, node = case.round_state, case.old.node
    return state.node_state(node) != "fence" and Event("fence_done", {"node": node}) in state.events


def _is_ignoring(case: ServiceStep) -> bool:
    request = case.round_state.status.disarm
    return request is not None and request.mode == "ignore" and case.round_state.is_disarming()


def _keep_command(case: ServiceStep) -> None:
    if command := case.round_state.pending.pop(case.sid, None):
        _round_of(case).kept_commands[case.sid] = command.text


def _drop_command(case: ServiceStep) -> None:
    _round_of(case).kept_commands.pop(case.sid, None)
    if refused := case.round_state.pending.pop(case.sid, None):
        case.round_state.refuse(refused, f"{case.sid} cannot do that now")


def _recover_and_unlock(case: ServiceStep) -> None:
    """In Proxmox VE HA, the master removes a stale lock, not the LRM."""
    services.ACTIONS[ASSIGN_FOUND_NODE](case)
    if case.resource.lock in STALE_LOCKS:
        case.round_state.add_event("service_unlocked", sid=case.sid, lock=case.resource.lock)
        case.round_state.configure(case.sid, lock="")


def _emit_chosen_node(case: ServiceStep) -> None:
    node = case.find_node()
    which = "current" if node in {"", case.old.node} else "new"
    case.round_state.add_event("start_node_selected", sid=case.sid, which=which, node=node or case.old.node)


_SERVICE_FACTS: dict[Fact, Callable[[ServiceStep], bool]] = services.FACTS | {
    names.RELOCATIONS_EXHAUSTED: lambda case: len(case.old.failed_nodes) + 1 > case.resource.max_relocate,
    names.MIGRATE_ANYWHERE_REQUESTED: lambda case: case.is_commanded_to("migrate"),
    names.RELOCATE_ANYWHERE_REQUESTED: lambda case: case.is_commanded_to("relocate"),
    names.BETTER_PREFERRED_NODE_FOUND: lambda case: case.should_move(choose_pve_node),
    names.PREFERRED_NODE_FOUND: lambda case: case.find_node(choose_pve_node) != "",
    names.JUST_FENCED: _is_just_fenced,
    names.DEFERRED: lambda case: case.round_state.status.disarm is not None and not case.round_state.is_disarming(),
    names.IGNORING: _is_ignoring,
}
_SERVICE_ACTIONS: dict[Action, Callable[[ServiceStep], None]] = services.ACTIONS | {
    ASSIGN_FOUND_NODE: _recover_and_unlock,
    RECORD_FAILED_MOVE: lambda _: None,
    names.KEEP_COMMAND: _keep_command,
    names.DROP_COMMAND: _drop_command,
    names.WITHOUT_EVENT: lambda case: setattr(case.round_state, "is_next_change_hidden", True),
    names.RENEW_REQUEST_ID: lambda case: setattr(case.new, "request_id", case.round_state.new_request_id()),
    names.EMIT_CHOSEN_NODE: _emit_chosen_node,
}
_NODE_FACTS = nodes.FACTS | {names.NODES_ALREADY_STEPPED: lambda case: case.round_state.observations.repeated}
_DISARM_FACTS = disarm_steps.FACTS | {
    names.ALL_IN_MODE_DISARM: lambda state: all(state.lrm(node).mode == "disarm" for node in state.online()),
    names.NODES_ALREADY_STEPPED: lambda state: state.observations.repeated,
}
_COMPILED_TABLES: dict[str, CompiledTable[Any]] = {
    "service": CompiledTable(PVE_TABLES["service"], _SERVICE_FACTS, _SERVICE_ACTIONS),
    "node": CompiledTable(PVE_TABLES["node"], _NODE_FACTS, nodes.ACTIONS),
    "disarm": CompiledTable(PVE_TABLES["disarm"], _DISARM_FACTS, disarm_steps.ACTIONS),
}
