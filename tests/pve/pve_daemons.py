"""The daemons of Proxmox VE HA: hacore's, with the facts and actions that hacore's own tables lack.

They start rounds by their timers only, not when documents change. They have no interlock.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from functools import cached_property
from typing import Any, ClassVar, cast

import msgspec
from msgspec import field, structs
from msgspec.structs import replace

from hacore.core.daemons.crm import Crm
from hacore.core.daemons.gate import Gate
from hacore.core.daemons.lrm import Lrm
from hacore.core.daemons.worker import Worker
from hacore.core.documents.instructions import MigrateService, RelocateService, ServiceInstruction, parse_instruction
from hacore.core.documents.lrm_status import STALE_LOCKS
from hacore.core.documents.manager_status import UNREADABLE, ServiceRecord, Status, status_summary_of
from hacore.core.documents.node_list import node_names_of
from hacore.core.documents.operator_documents import Command
from hacore.core.documents.rule_compiler import compile_rules
from hacore.core.documents.rules import rules_of
from hacore.core.manager import disarm_steps, nodes, power_steps, services
from hacore.core.manager.placement.capacity import NO_BUDGET, Budget
from hacore.core.manager.placement.filters import Placement, Strategy
from hacore.core.manager.placement.selection import most_frequent
from hacore.core.manager.round import MASTER_TABLES, NO_DECISION, Decision, run_round
from hacore.core.manager.round_state import Event, PendingCommand, RoundState
from hacore.core.manager.services import ServiceStep
from hacore.core.protocol.description_requests import ServiceFacts
from hacore.core.protocol.heartbeats import heartbeat_key
from hacore.core.protocol.job_requests import CanMigrate
from hacore.core.protocol.requests import JSON, RequestGenerator, ask
from hacore.core.protocol.round_requests import Sleep
from hacore.core.protocol.state_machine import Evaluators, performs
from hacore.core.protocol.store_requests import Snapshot
from hacore.core.protocol.table import Action, CompiledTable, Fact
from hacore.core.protocol.tables import SERVICES_MAY_HAVE_MOVED
from hacore.core.protocol.tables.crm_table import WRITE_CHANGES
from hacore.core.protocol.tables.gate_table import GATE
from hacore.core.protocol.tables.lrm_table import POLICY_FREEZE, POLICY_MIGRATE
from hacore.core.protocol.tables.service_table import ASSIGN_FOUND_NODE, RECORD_FAILED_MOVE
from hacore.core.protocol.tables.watchdog_table import ACCEPT
from hacore.core.protocol.tables.worker_table import MOVE_SERVICE, SEND_DATA
from hacore.core.protocol.watchdog_requests import Accepted, Reply
from hacore.core.protocol.worker_requests import Migrate
from hacore.interlock.expiry import ChangeTracker
from hacore.interlock.multiplexer import WatchdogMux
from hacore_lab.sim.cluster_state import GUEST_LOCKS
from hacore_lab.sim.interlock_bypass import without_interlock
from model_check.pve_rows import substitution
from tests.pve.pve_variant import PVE_TABLES


def choose_pve_node(
    strategy: Strategy, sid: str, record: ServiceRecord, placement: Placement, *, failback: bool = True, **_: bool
) -> str:
    """Return the node for a service, or "" if there is none. The arguments are those of ``choose_node``.

    It differs in five ways from :mod:`hacore.core.manager.placement.selection`:

    1. Only the online nodes of the highest priority are considered, even if none of them can take the service.
    2. A service leaves its node if one that it must be kept apart from is there, even if that one is leaving, too.
    3. Companions come before the return after maintenance, so services that are kept together do not return.
    4. Nodes that have failed recently are not avoided.
    5. Services follow a companion that is failing.
    """
    current = record.node
    allowed, excluded = placement.allowed_nodes(sid), placement.rival_nodes(sid)
    others = (other for other in placement.rules.companions(sid) if other != sid)
    companions = Counter(node for other in others for node in placement.nodes_of(other)[-1:])
    may_stay = current in allowed and (current in companions or current not in excluded)
    if strategy == "stay" and may_stay and not failback:
        return current
    candidates = placement.keep_preferred(sid, allowed) - excluded
    if strategy == "next":
        candidates = candidates.difference(record.failed_nodes)
    candidates = _with_most_companions(companions, candidates)
    if record.maintenance_node in candidates:
        return record.maintenance_node
    if strategy == "stay" and current in candidates:
        return current
    return placement.choose_best(strategy, sid, current, candidates)


def _with_most_companions(companions: Mapping[str, int], nodes: frozenset[str]) -> frozenset[str]:
    """Keep only the node with most companions; keep all nodes if there are no companions on them."""
    node = most_frequent(companions, nodes)
    return frozenset({node}) if node else nodes


KEPT_COMMANDS = "manager/kept_commands"
"""The document with the commands that Proxmox VE HA keeps in its records, by service."""
MAX_RELOCATE = "manager/max_relocate"
"""The document with this setting, which hacore lacks, by service. The default is 1."""


class PveRoundState(RoundState):
    """The state of a round, with what only the rows of Proxmox VE HA read or write."""

    kept_commands: dict[str, str] = field(default_factory=dict)
    """By service: the command that waits for the next decision."""
    guest_locks: dict[str, str] = field(default_factory=dict)
    """By service: the operation that locks it."""
    is_next_change_hidden: bool = False
    """Whether no event reports the change of state that the current row makes."""

    def decide(self, facts: Mapping[str, ServiceFacts]) -> Decision:
        """Run the round. Raises DocumentError if a document is malformed."""
        self.facts, self.tables = facts, _COMPILED_TABLES
        self.rules = compile_rules(rules_of(self.snapshot), self.node_names, like_pve=True)
        stored, records = self.snapshot[KEPT_COMMANDS].value or {}, self.status.services
        waiting = {sid: text for sid, text in stored.items() if sid in records and self.is_managed(sid)}
        for sid, text in waiting.items():
            instruction = parse_instruction(text)
            assert isinstance(instruction, ServiceInstruction)
            self.pending[sid] = PendingCommand(Command(0, text), instruction)
        locks = self.snapshot[GUEST_LOCKS].value or {}
        self.guest_locks = dict(locks)
        decision = run_round(self)
        if self.guest_locks != locks:  # then a service has been recovered, so the decision has other writes, too
            decision = replace(decision, writes={**decision.writes, GUEST_LOCKS: self.guest_locks})
        kept = self.kept_commands
        if self.observations.repeated:  # fencing may have ended the decision before these services took a step
            kept = {sid: text for sid, text in waiting.items() if records[sid] is self.original[0][sid]} | kept
        if decision is NO_DECISION or kept == stored:
            return decision
        return replace(
            decision, writes={**decision.writes, KEPT_COMMANDS: kept}, node_to_fence="", node_to_power_off=""
        )

    @cached_property
    def budget(self) -> Budget:
        """Proxmox VE HA overcommits memory without a limit, and has no priorities."""
        return NO_BUDGET

    def status_for_placement(self) -> Status:
        """Proxmox VE HA places services on a node until its LRM has entered maintenance."""
        return msgspec.structs.replace(self.status, maintenance=[])

    def must_keep(self, record: ServiceRecord) -> bool:
        """Proxmox VE HA does not search for a service that is added again, so it needs no record of a removed one."""
        return record.state == UNREADABLE

    def leave_untaken(self, pending: PendingCommand, reason: str) -> None:
        """Proxmox VE HA drops a stop like any other command."""
        self.refuse(pending.command, reason)

    def explain_no_maintenance(self, node: str) -> str:
        """Return a refusal unless the node is online, as Proxmox VE HA does."""
        return "" if self.node_state(node) == "online" else f"{node} is not online"

    def cancel_move(self, sid: str, reason: str) -> None:
        """Proxmox VE HA waits for the end of each move."""

    def note_moves(self) -> None:
        """Proxmox VE HA rebalances with whatever figures it has."""

    def has_failing_service(self) -> bool:
        """Proxmox VE HA also rebalances while starts fail."""
        return False

    def can_skip(self, sid: str) -> bool:
        """Return whether the decision for a service can be skipped."""
        # The condition of a node does not show whether it was just fenced.
        return self.status.services[sid].state != "fence" and super().can_skip(sid)

    def add_event(self, kind: str, **fields: JSON) -> None:
        if kind == "service_state" and self.is_next_change_hidden:
            self.is_next_change_hidden = False
        else:
            super().add_event(kind, **fields)


def _round_of(case: ServiceStep) -> PveRoundState:
    return cast(PveRoundState, case.round_state)


def _has_exhausted_relocations(case: ServiceStep) -> bool:
    limits: dict[str, int] = case.round_state.snapshot[MAX_RELOCATE].value or {}
    return len(case.old.failed_nodes) + 1 > limits.get(case.sid, 1)


def _is_just_fenced(case: ServiceStep) -> bool:
    state, node = case.round_state, case.old.node
    return state.node_state(node) != "fence" and Event("fence_done", {"node": node}) in state.events


def _is_ignoring(case: ServiceStep) -> bool:
    return case.round_state.status.is_handed_over() and case.round_state.status.is_disarming()


def _keep_command(case: ServiceStep) -> None:
    if pending := case.round_state.pending.pop(case.sid, None):
        _round_of(case).kept_commands[case.sid] = pending.command.text


def _drop_command(case: ServiceStep) -> None:
    _round_of(case).kept_commands.pop(case.sid, None)
    if refused := case.round_state.pending.pop(case.sid, None):
        case.round_state.refuse(refused.command, f"{case.sid} cannot do that now")


def _recover_and_unlock(case: ServiceStep) -> None:
    """Recover the service, and remove its stale lock."""
    # In Proxmox VE HA, the master removes a stale lock, not the LRM.
    services.ACTIONS[ASSIGN_FOUND_NODE](case)
    locks = _round_of(case).guest_locks
    if locks.get(case.sid) in STALE_LOCKS:
        case.round_state.add_event("service_unlocked", sid=case.sid, lock=locks.pop(case.sid))


def _emit_chosen_node(case: ServiceStep) -> None:
    node = case.find_node()
    which = "current" if node in {"", case.old.node} else "new"
    case.round_state.add_event("start_node_selected", sid=case.sid, which=which, node=node or case.old.node)


def _adopt_configured_nodes(state: RoundState) -> None:
    for sid, record in state.status.services.items():
        if sid in state.resources:
            state.set_record(sid, structs.replace(record, node=state.resources[sid].node))


_SERVICE_FACTS: dict[Fact, Callable[[ServiceStep], bool]] = services.FACTS | {
    substitution.RELOCATIONS_EXHAUSTED: _has_exhausted_relocations,
    substitution.MIGRATE_ANYWHERE_REQUESTED: lambda case: bool(case.find_commanded_node(MigrateService)),
    substitution.RELOCATE_ANYWHERE_REQUESTED: lambda case: bool(case.find_commanded_node(RelocateService)),
    substitution.BETTER_PREFERRED_NODE_FOUND: lambda case: case.should_move(choose_pve_node),
    substitution.PREFERRED_NODE_FOUND: lambda case: case.find_node(choose_pve_node) != "",
    substitution.JUST_FENCED: _is_just_fenced,
    substitution.DEFERRED: lambda case: (
        case.round_state.status.disarm is not None and not case.round_state.status.is_disarming()
    ),
    substitution.IGNORING: _is_ignoring,
}
_SERVICE_ACTIONS: dict[Action, Callable[[ServiceStep], None]] = services.ACTIONS | {
    ASSIGN_FOUND_NODE: _recover_and_unlock,
    RECORD_FAILED_MOVE: lambda _: None,
    substitution.KEEP_COMMAND: _keep_command,
    substitution.DROP_COMMAND: _drop_command,
    substitution.WITHOUT_EVENT: lambda case: setattr(case.round_state, "is_next_change_hidden", True),
    substitution.RENEW_REQUEST_ID: lambda case: setattr(case.new, "request_id", case.round_state.new_request_id()),
    substitution.EMIT_CHOSEN_NODE: _emit_chosen_node,
}
_NODE_FACTS = nodes.FACTS | {substitution.NODES_ALREADY_STEPPED: lambda case: case.round_state.observations.repeated}
_DISARM_FACTS = disarm_steps.FACTS | {
    substitution.ALL_IN_MODE_DISARM: lambda state: all(
        state.lrm(node).mode == "disarm" for node in state.status.online_nodes()
    ),
    substitution.NODES_ALREADY_STEPPED: lambda state: state.observations.repeated,
    SERVICES_MAY_HAVE_MOVED: lambda state: state.status.is_handed_over(),
}
_DISARM_ACTIONS = disarm_steps.ACTIONS | {substitution.ADOPT_CONFIGURED_NODES: _adopt_configured_nodes}
_COMPILED_TABLES: dict[str, CompiledTable[Any]] = {
    "service": CompiledTable(PVE_TABLES["service"], _SERVICE_FACTS, _SERVICE_ACTIONS),
    "node": CompiledTable(PVE_TABLES["node"], _NODE_FACTS, nodes.ACTIONS),
    "disarm": CompiledTable(PVE_TABLES["disarm"], _DISARM_FACTS, _DISARM_ACTIONS),
    "power": CompiledTable(MASTER_TABLES["power"], power_steps.FACTS, power_steps.ACTIONS),  # Proxmox VE has none
}


class RestartableTracker(ChangeTracker):
    """A tracker whose timers a new master can restart."""

    def restart_stale(self, keys: Iterable[str], within_s: float, now_s: float) -> None:
        """Restart the count of documents that have not changed within ``within_s``, as if they had changed just now.

        They still do not count as changed until a real change is seen.
        """
        for key in keys:
            if not self.has_changed_within(key, within_s, now_s):
                self._changed_keys.discard(key)
                self._last_changes[key] = (self._last_changes.get(key, (0, now_s))[0], now_s)


class PveCrm(Crm):
    """The CRM of Proxmox VE HA."""

    table = PVE_TABLES["crm"]
    wake_on = ()
    written_round_s = -1.0
    """The beginning of the round in which this CRM last wrote changes."""

    def __init__(self, *arguments: Any) -> None:
        with without_interlock():
            super().__init__(*arguments)
        self._tracker = self.watch.tracker = RestartableTracker()
        self.lrm_watch.limit_s = float("inf")

    def run_round(self) -> RequestGenerator[Sleep | None]:
        self.watch.outage_since_s = None  # an outage of the store counts as an absence of the other nodes
        return super().run_round()

    def _decide(self, snapshot: Snapshot, facts: Mapping[str, ServiceFacts]) -> Decision:
        state = PveRoundState.from_snapshot(self.node, snapshot, self.watch.observations, self.cache)
        return state.decide(facts)

    @performs(WRITE_CHANGES)
    def _write(self) -> RequestGenerator[None]:
        yield from super()._write()
        if self.granted:
            self.written_round_s = self.round_start_s

    @performs(substitution.EMIT_EVENTS)
    def _emit_events(self) -> RequestGenerator[None]:
        if self.written_round_s < self.round_start_s:
            yield from self._emit(self.decision.events)

    @performs(substitution.RESTART_OFFLINE_TIMERS)
    def _restart_offline_timers(self) -> None:
        nodes = set(node_names_of(self.snapshot)) | set(status_summary_of(self.snapshot).nodes)
        self._tracker.restart_stale(map(heartbeat_key, nodes), self.timing.offline_s, self.now_s)


class PveLrm(Lrm):
    """The LRM of Proxmox VE HA."""

    table = PVE_TABLES["lrm"]
    wake_on = ()
    gate = Gate(GATE.replace_rows({"gate.due.failed_stop": ()}))
    job_facts = Lrm.job_facts | {substitution.ANY_JOB_READY, substitution.STOP_UNTRIED}

    evaluators: ClassVar[Evaluators[Any]] = {
        **Lrm.evaluators,
        POLICY_FREEZE: lambda lrm: lrm.duties.policy_freezes(lrm.signals),
        POLICY_MIGRATE: lambda lrm: lrm.duties.settings.shutdown_policy == "migrate",
        substitution.ANY_JOB_READY: lambda lrm: bool(lrm.jobs.waiting),
        substitution.STOP_UNTRIED: lambda lrm: lrm.jobs.stops.is_next_untried(),
        substitution.RECORDS_ACTIVE: lambda lrm: any(
            record.state not in substitution.UNCOUNTED_STATES for _, record in lrm.duties.records
        ),
        substitution.DISARM_WANTED: lambda lrm: lrm.duties.status.disarm is not None,
    }

    def __init__(self, *arguments: Any) -> None:
        with without_interlock():
            super().__init__(*arguments)
        self.jobs.gate = self.gate

    def postpones_shutdown(self) -> bool:
        return False

    @performs(substitution.CHOOSE_ANY_JOB)
    def _choose_any_job(self) -> None:
        # Proxmox VE HA does not put the services last that have failed.
        job = min(self.jobs.waiting, key=lambda job: (self.services[job.sid].queued_s, job.sid))
        # Unlike hacore, it also refuses the live move of a service that is configured on another node.
        is_here = job.here and self.duties.resource_or_default(job.sid).node == self.node
        self.jobs.chosen_job = replace(job, here=is_here)


class PveMux(WatchdogMux):
    """Leaves no clients to the next process: if it is killed, the watchdog resets the node."""

    @performs(ACCEPT)
    def _accept(self) -> RequestGenerator[None]:
        yield from ask(Reply(self._client, Accepted()))


class PveWorker(Worker):
    """Also moves a service that is stopped or must be relocated. Its driver then stops the service."""

    @performs(MOVE_SERVICE, SEND_DATA)
    def _move_service(self, action: Action) -> RequestGenerator[None]:
        sid, target = self.job.sid, self.job.target
        self.is_live = action == MOVE_SERVICE and self.job.state == "migrate"
        if self.is_live and self.observation.state != "stopped":
            self.is_live = yield from ask(CanMigrate(sid))
        yield from self._emit_move("move_started")
        self.moved_away = yield from ask(Migrate(sid, self.job.config, target, live=self.is_live))
