"""The state of one round of the master: the documents as read, the observations of the nodes, and a working copy."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cached_property
from typing import Any, Self

from msgspec import Struct
from msgspec.structs import replace

from hacore.core.documents.compiled_rules import CompiledRules
from hacore.core.documents.document_keys import ADMITTED, DYNAMIC_STATS, SETTINGS
from hacore.core.documents.instructions import (
    ArmCluster,
    DisarmCluster,
    MoveInstruction,
    ServiceInstruction,
    StopService,
)
from hacore.core.documents.lrm_status import RELEASE_MODES, LrmStatus, agent_lock_of
from hacore.core.documents.manager_status import (
    UNREADABLE,
    LeftService,
    NodeFailure,
    PowerRecord,
    Refusal,
    ServiceRecord,
    Status,
    working_copy,
)
from hacore.core.documents.node_list import node_names_of
from hacore.core.documents.node_reports import has_outdated_report
from hacore.core.documents.operator_documents import Command, Commands, commands_of
from hacore.core.documents.resources import Admitted, Resource, admitted_of
from hacore.core.documents.service_facts import digest_uses
from hacore.core.documents.settings_document import Settings, settings_of
from hacore.core.documents.timer_records import list_delaying_jobs
from hacore.core.documents.unowned import Unowned
from hacore.core.manager import remedies
from hacore.core.manager.decision_cache import DecisionCache, NodeCondition, SkippedStep, VersionFunction
from hacore.core.manager.placement.capacity import Budget
from hacore.core.manager.placement.filters import Placement
from hacore.core.protocol.description_requests import ServiceFacts
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.round_requests import RowDecision
from hacore.core.protocol.store_requests import Snapshot, Votes
from hacore.core.protocol.table import CompiledTable, Match
from hacore.core.protocol.tables import INACTIVE_STATES
from hacore.interlock.locks import FENCING_OWNER

MAX_REFUSALS = 10
NO_LRM = LrmStatus()

OWN_COMMAND_ID = 0
"""The id of the moves that the master commands itself, to even out the load."""


class NodeObservations(Struct, frozen=True):
    """What a CRM has observed of the nodes, on its own clock. Code in this package never reads a clock itself."""

    online: frozenset[str] = frozenset()
    """Nodes whose heartbeat was seen to change within ``offline_s``, or that are returning from a store outage."""
    old_heartbeats: dict[str, int] = {}
    """See ``Status.old_heartbeats``; empty if this CRM has seen no outage."""
    departed: frozenset[str] = frozenset()
    """Nodes that have shut down in order. They are not online."""
    lost: frozenset[str] = frozenset()
    """Nodes whose heartbeat has not changed for at least ``offline_delay_s``, or whose devices report them off."""
    lost_owners: dict[str, str] = {}
    """The node of each guarded owner record, if that node is lost."""
    overdue: frozenset[str] = frozenset()
    """The lost nodes whose heartbeat has not changed for at least ``reboot_s``."""
    gone_long: frozenset[str] = frozenset()
    """Nodes whose heartbeat has not changed for an hour."""
    expired: frozenset[str] = frozenset()
    """Nodes whose lock is free or has expired."""
    power_off_requested: frozenset[str] = frozenset()
    """Nodes whose power-off was requested since their lock was written last."""
    powered_off: frozenset[str] = frozenset()
    """Those of them that are verified to be off."""
    fresh_failures: frozenset[NodeFailure] = frozenset()
    """Failures after which no move may be tried yet."""
    overcome_failures: frozenset[NodeFailure] = frozenset()
    """Failures after which the node has been online for long enough that services may return to it."""
    forgotten_failures: frozenset[NodeFailure] = frozenset()
    """Failures after which the node has been online for so long that they no longer count."""
    due_retries: frozenset[str] = frozenset()
    """The services that may take healthy companions to a node on which they have failed, because their wait is over."""
    failing_checks: frozenset[NodeFailure] = frozenset()
    """The node checks that are failing on online nodes."""
    votes: Votes | None = None
    """The votes for the store's quorum; None if they are unknown."""
    is_counting_votes: bool = False
    """Whether the votes are unknown only because their count has just begun."""
    elected: bool = False
    """Whether this CRM has become master in this round."""
    repeated: bool = False
    """Whether this is a further decision of the same round: the nodes have already taken their steps."""


class Event(Struct, frozen=True):
    """Something worth reporting to operators. No decision depends on it."""

    kind: str
    fields: Mapping[str, JSON]
    after_round: bool = False
    """Whether the event is reported at the end of the round."""


class PendingCommand(Struct, frozen=True):
    """A command to one service, which waits for a row to take it."""

    command: Command
    """The entry of the queue, which a refusal names."""
    instruction: ServiceInstruction

    @property
    def is_move(self) -> bool:
        """Whether the command moves the service."""
        return isinstance(self.instruction, MoveInstruction)


class RoundState(Struct, dict=True):
    """The state of a round: the documents as read, and ``status`` and ``resources`` as a working copy."""

    own_node: str
    snapshot: Snapshot
    observations: NodeObservations
    status: Status
    """Its records are replaced by :meth:`set_record`, never changed in place."""
    rules: CompiledRules
    cache: DecisionCache
    resources: dict[str, Resource]
    """Replaced by :meth:`configure`, never changed in place."""
    admitted: dict[str, Admitted]
    settings: Settings
    node_names: frozenset[str]
    commands: Commands
    original: tuple[Mapping[str, ServiceRecord], Mapping[str, Resource]]
    """Records and resources as they were read."""
    lrms: dict[str, LrmStatus]
    fenced: frozenset[str]
    """Nodes whose lock is held for fencing."""
    tables: Mapping[str, CompiledTable[Any]] = {}
    """By name; only decisions need them."""
    facts: Mapping[str, ServiceFacts] = {}
    """By service; only decisions need them."""
    pending: dict[str, PendingCommand] = {}
    """This round's command to each service, until a row takes it."""
    fence_commands: dict[str, Command] = {}
    """This round's commands to fence a node."""
    fenced_by_operator: set[str] = set()
    """The nodes that this round's commands fence, or confirm to be off. A takeover's confirmation does not count."""
    power_ons: dict[str, PowerRecord] = {}
    """The machines that this decision switches on, with their new records."""
    faulty: set[str] = set()
    """The nodes that count as lost because of a defect or a hang (see :meth:`judge_faults`), or after an evacuation."""
    unstoppable: set[str] = set()
    """The services that wait for the fencing of their node: see :mod:`hacore.core.manager.evacuation`."""
    disarm_command: DisarmCluster | ArmCluster | None = None
    """This round's command to disarm or to arm, until a row takes it."""
    powered_off: set[str] = set()
    """Nodes that are verified to be off, and whose lock has not been written since."""
    due_stops: frozenset[str] = frozenset()
    """The services that a shutdown of the cluster stops now."""
    restarting: set[str] = set()
    """The dependents whose stop has just succeeded. They keep their memory: see
    :mod:`hacore.core.manager.dependencies`."""
    unowned: Mapping[str, Unowned] = {}
    """By service: the side effects that keep it on its node."""
    unguarded: frozenset[str] = frozenset()
    """Those of these services whose node may have closed its watchdog."""
    holders: set[str] = set()
    """Nodes on which a service has become new in this round, so that it may run there unguarded."""
    new_failures: set[NodeFailure] = set()
    """The failures that were counted in this decision."""
    released_nodes: list[str] = []
    """Nodes whose lock is freed, because everything that required their fencing is decided."""
    events: list[Event] = []
    row_decisions: list[RowDecision] = []
    """The rows that have changed something in this round so far."""
    _placement: Placement | None = None
    _skipped_steps: dict[str, SkippedStep] = {}
    """By service: the inputs of its last step, if that step changed nothing. The cache keeps it."""
    _conditions: dict[str, NodeCondition] = {}

    @classmethod
    def from_snapshot(
        cls, own_node: str, snapshot: Snapshot, observations: NodeObservations, cache: DecisionCache | None = None
    ) -> Self:
        """Begin a round on a snapshot. Raises DocumentError if a document is malformed."""
        cache = cache or DecisionCache()
        status = cache.status(snapshot)
        resources = cache.resources(snapshot)
        node_names = frozenset(node_names_of(snapshot))
        nodes = node_names | set(status.nodes)
        return cls(
            own_node=own_node,
            snapshot=snapshot,
            observations=observations,
            status=working_copy(status),
            rules=cache.rules(snapshot, node_names),
            cache=cache,
            resources=dict(resources),
            admitted=dict(cache.read(snapshot, ADMITTED, admitted_of)),
            settings=cache.read(snapshot, SETTINGS, settings_of),
            node_names=node_names,
            commands=commands_of(snapshot),
            original=(status.services, resources),
            lrms={node: cache.lrm(snapshot, node) for node in nodes},
            powered_off=set(observations.powered_off),
            fenced=frozenset(node for node in nodes if agent_lock_of(snapshot, node).owner == FENCING_OWNER),
        )

    @property
    def records(self) -> dict[str, ServiceRecord]:
        return self.status.services

    @cached_property
    def budget(self) -> Budget:
        """The sizes and priorities of the documents as read."""
        return self.cache.figures(self.snapshot, self.rules)[0]

    @property
    def placement(self) -> Placement:
        """The current placement of all services. Computed on first use; :meth:`set_record` keeps it up to date."""
        if self._placement is None:
            overcome = self.observations.overcome_failures
            self._placement = self.cache.placement(self.snapshot, self.rules, self.status_for_placement(), overcome)
        return self._placement

    def status_for_placement(self) -> Status:
        """Return the status as if the nodes that are about to be fenced were already marked, or drained first."""
        drained = dict.fromkeys(self.status.list_evacuated(), "maintenance")
        doomed = dict.fromkeys((*self.fence_commands, *sorted(self.faulty)), "fence")
        return replace(self.status, nodes=self.status.nodes | drained | doomed)

    def judge_faults(self) -> None:
        """Decide which nodes count as lost because of their faults, and publish why the others do not."""
        faults = {node: remedies.find_faults(self.snapshot, node) for node in sorted(self.status.nodes)}
        # Fencing resets no node whose lock has ended, or that is marked already.
        harmless = self.observations.expired | {node for node in faults if self.node_state(node) == "fence"}
        self.faulty = {node for node in harmless if faults.get(node)}
        at_risk = {node: kinds for node, kinds in faults.items() if node not in harmless}
        for failure in remedies.list_failures(self.snapshot, at_risk):
            if failure not in self.status.node_failures():
                self.add_failure(failure.node, failure.sid)
        self.status.spared = {}
        for node in filter(at_risk.get, at_risk):
            status = self.status_for_placement()
            votes = self.observations.votes
            if reason := remedies.explain_sparing(self.snapshot, status, self.resources, votes, node):
                self.status.spared[node] = reason
            else:
                self.faulty.add(node)
        if self.faulty:
            self.invalidate_nodes()

    def can_fence_for_failed_stop(self, node: str) -> bool:
        status = self.status_for_placement()
        seen = self.observations
        return not remedies.explain_sparing_for_stop(self.snapshot, status, seen.votes, node, seen.overcome_failures)

    def node_condition(self, node: str) -> NodeCondition:
        """The current condition of a node."""
        if node not in self._conditions:
            is_defective = node in self.faulty
            state = self.node_state(node)
            must_fence = is_defective or node in self.fence_commands
            condition = NodeCondition(
                online=state == "online" and not must_fence,
                in_maintenance=state == "maintenance",
                is_maintenance_requested=node in self.status.maintenance,
                lost=node in self.observations.lost or node not in self.status.nodes or must_fence,
                overdue=is_defective or node in self.observations.overdue,
                fenced=node in self.fenced,
                powered_off=node in self.powered_off,
                lrm=self.lrm(node),
                is_evacuated=node in self.status.list_evacuated(),
                has_lost_network=node in self.status.lost_networks,
            )
            self._conditions[node] = self.cache.intern(f"condition of {node}", condition)
        return self._conditions[node]

    def begin_steps(self) -> None:
        """Prepare for the steps of services: everything that all of them depend on is final now."""
        disarm = self.status.disarm and replace(self.status.disarm)
        basis = (self.tables["service"], self.rules, self.settings, disarm, self.status.held_back, self.due_stops)
        self.unowned = self.cache.find_unowned(self.snapshot, self.status)
        released = {node for node in {found.node for found in self.unowned.values()} if not self._is_guarded(node)}
        self.unguarded = frozenset(sid for sid, found in self.unowned.items() if found.node in released)
        self._skipped_steps = self.cache.recall("skipped steps", (*basis, self.unowned, self.unguarded), dict)
        for removed in self._skipped_steps.keys() - self.records.keys():
            del self._skipped_steps[removed]

    def _is_guarded(self, node: str) -> bool:
        """Whether the node is reset before its lock ends.

        The lock alone does not show that: an LRM closes its watchdog first, and may then fail to release the lock. But
        it does not close it while a service that it has answered for is active, unless it has published its exit.
        """
        lrm = self.lrm(node)
        lock = agent_lock_of(self.snapshot, node)
        answered = (
            record
            for record in self.records.values()
            if record.node == node and lrm.get_answer(record.request_id).result
        )
        has_active = any(record.state not in INACTIVE_STATES for record in answered)
        return lock.owner == node and lrm.mode in {"active", "maintenance"} and has_active

    def can_skip(self, sid: str) -> bool:
        """Whether a step would change nothing, because the last one changed nothing and all its inputs are the same."""
        last = self._skipped_steps.get(sid)
        record = self.records[sid]
        return (
            last is not None
            and last.record is record
            and last.resource is self.resources[sid]
            and last.condition is self.node_condition(record.node)
            and (last.version_of is None or last.version_of(self.placement, sid) == last.version)
            and sid not in self.pending
            and sid not in self.status.dependent_stops
        )

    def add_skipped_step(self, sid: str, version_of: VersionFunction | None) -> None:
        """Record that a step changed nothing; ``version_of`` shows how far it depended on the placement."""
        if sid not in self.status.dependent_stops:
            record = self.records[sid]
            version = version_of and version_of(self.placement, sid)
            condition = self.node_condition(record.node)
            self._skipped_steps[sid] = SkippedStep(record, self.resources[sid], condition, version_of, version)

    def invalidate_nodes(self) -> None:
        """Discard the placement and the conditions of nodes, because the state of a node has changed."""
        self._placement = None
        self._conditions.clear()

    def forget_power_off(self, holder: str) -> None:
        """Stop counting the node as powered off, because a service has become new there."""
        # It may have booted and received the service since it was off, without writing its lock.
        self.holders.add(holder)
        if holder in self.powered_off:
            self.powered_off.remove(holder)
            self.invalidate_nodes()

    def set_record(self, sid: str, record: ServiceRecord) -> None:
        """Replace the service's record."""
        self.records[sid] = record
        if self._placement is not None:
            self._placement.set_record(sid, record)

    def cancel_move(self, sid: str, reason: str) -> None:
        """Ask the service's LRM to abort its live move, if it has one."""
        record = self.records.get(sid)
        if record and record.state == "migrate" and not record.cancellation:
            self.set_record(sid, replace(record, cancellation=reason))
            self.add_event("move_cancelled", sid=sid, target=record.target, reason=reason)

    def is_move_held(self, sid: str) -> bool:
        """Whether the service waits for an operator, because it or a companion could not be stopped for a move."""
        companions = filter(None, map(self.records.get, self.rules.companions(sid)))
        is_held = any(record.is_move_held and record.node == self.records[sid].node for record in companions)
        return is_held and not self.is_kept_down(sid)

    def is_kept_down(self, sid: str) -> bool:
        """Whether the service is down, and would not be started on its node again, so a move cannot interrupt it."""
        record = self.records[sid]
        fails_check = not record.running and bool(self.placement.checks.find_failed(sid, record.node))
        return fails_check or self.lrm(record.node).get_answer(record.request_id).is_not_running

    def release_moves(self, node: str) -> None:
        """Let the master move those services of the node again whose stop has failed."""
        for sid, record in self.records.items():
            if record.node == node and record.is_move_held:
                self.set_record(sid, replace(record, is_move_held=False, failed_target=""))

    def can_move_live(self, sid: str) -> bool:
        """Whether the service and its companions can all move without a new start."""
        return all(
            self.facts[companion].can_migrate for companion in self.rules.companions(sid) if companion in self.facts
        )

    def add_failure(self, node: str, sid: str = "") -> None:
        """Count a failure of the node, or of a start or move there. Placement considers it in later decisions."""
        self.new_failures.add(NodeFailure(node, sid))
        counts = self.status.failures.get(node, {})
        self.status.failures = {**self.status.failures, node: {**counts, sid: counts.get(sid, 0) + 1}}

    def forget_failed_start(self, sid: str, node: str) -> None:
        failed = self.status.failed_starts
        if node in failed.get(sid, ()):
            others = {other: reason for other, reason in failed[sid].items() if other != node}
            self.status.failed_starts = {name: nodes for name, nodes in (failed | {sid: others}).items() if nodes}

    def count_failing_checks(self) -> None:
        """Count a failing check as a failure of its node; again only if services were already allowed to return."""
        delayed = self.status.node_failures() - self.observations.overcome_failures
        for failure in sorted(self.observations.failing_checks - delayed):
            self.add_failure(failure.node, failure.sid)

    def forget_failures(self) -> None:
        """Remove the failures that no longer count, and those of removed nodes; publish which others are overcome."""
        forgotten = self.observations.forgotten_failures
        failures = {
            node: {sid: count for sid, count in counts.items() if NodeFailure(node, sid) not in forgotten}
            for node, counts in self.status.failures.items()
            if node in self.status.nodes
        }
        self.status.failures = {node: counts for node, counts in failures.items() if counts}
        self.status.overcome_failures = sorted(self.status.node_failures() & self.observations.overcome_failures)

    def configure(self, sid: str, **changes: str) -> None:
        """Change the service's configuration."""
        self.resources[sid] = replace(self.resources[sid], **changes)

    def lrm(self, node: str) -> LrmStatus:
        return self.lrms.get(node, NO_LRM)

    def get_answer(self, record: ServiceRecord) -> str:
        """Return the outcome of the record's request; "" if its LRM has published none."""
        return self.lrm(record.node).get_answer(record.request_id).result

    def get_requested_state(self, sid: str) -> str:
        """Return the configured state, unless a shutdown of the cluster or a dependency stops the service."""
        if sid in self.due_stops:
            return "disabled"
        state = self.resources[sid].state
        return "stopped" if state == "started" and sid in self.status.dependent_stops else state

    @cached_property
    def timer_jobs(self) -> Mapping[str, str]:
        """By service: see :mod:`hacore.core.manager.timer_waits`."""
        return list_delaying_jobs(self.snapshot)

    def has_slow_start(self, sid: str) -> bool:
        """Whether the service's node reports a start under way, such as that of a database in its recovery."""
        record = self.records[sid]
        parts = self.lrm(record.node).get_answer(record.request_id).health
        return any(part.action and part.action.kind == "start" for part in parts.values())

    def is_managed(self, sid: str) -> bool:
        return sid in self.resources and self.resources[sid].state != "ignored"

    def note_moves(self) -> None:
        """Note the measured usage as outdated while a service moves: it would cause further moves, to and fro."""
        is_used = self.settings.rebalance and self.settings.scheduler == "dynamic"
        if is_used and any(record.state in {"migrate", "relocate"} for record in self.records.values()):
            self.status.outdated_usage = self.snapshot[DYNAMIC_STATS].revision

    def has_failing_service(self) -> bool:
        """Whether a service is in a crash loop, or has not run since a start has failed."""
        is_failing = any(record.state == "started" and record.has_failed_starts for record in self.records.values())
        return is_failing or bool(self.status.list_crashing())

    def has_outdated_usage(self) -> bool:
        """Whether the scheduler would use figures from before the end of the last move."""
        revision = self.snapshot[DYNAMIC_STATS].revision
        return self.settings.scheduler == "dynamic" and (
            0 < revision == self.status.outdated_usage
            or has_outdated_report(self.snapshot, self.records, self.status.online_nodes())
        )

    def must_keep(self, record: ServiceRecord) -> bool:
        """Whether a service that is no longer managed keeps its record for now.

        If the service is added again, the nodes search for it. That search would miss a service in the middle of a live
        move, and a frozen one on a lost node, because the lock of that node is free.
        """
        if record.state == UNREADABLE:
            return True
        if self.get_answer(record):
            return False
        if record.state == "freeze":
            lrm = self.lrm(record.node)
            is_released = lrm.mode in RELEASE_MODES and lrm.generation == record.generation
            return is_released and record.node not in self.powered_off
        return record.state == "migrate" and record.node not in self.find_ended_nodes()

    def collect_reports(self, sid: str, request_id: str, home: str) -> dict[str, str]:
        """The answers of all nodes but ``home`` to a search; "" if there is none yet. Raises DocumentError."""
        excused = self.find_ended_nodes() - self._find_former_nodes(sid)
        nodes = (self.node_names | self.status.nodes.keys()) - excused - {home}
        return {node: self.cache.presence(self.snapshot, node).get(request_id, "") for node in sorted(nodes)}

    def _find_former_nodes(self, sid: str) -> set[str]:
        """Return the nodes on which the service was left running, or another one that may use the same things."""
        if not self.status.left_running or self.facts[sid].is_registered:  # its registration shows where it may run
            return set()
        record = self.records.get(sid)
        # A service that comes back from a pause was managed at the same time as the others.
        may_be_renamed = len({*self.facts[sid].wanted_uses}) > 1 and not (record and record.followed)
        digests = self.find_use_digests(sid)

        def may_be_same(left: LeftService) -> bool:
            return digests is None or left.use_digests is None or not digests.isdisjoint(left.use_digests)

        return {
            node
            for node, services in self.status.left_running.items()
            if sid in services or (may_be_renamed and any(map(may_be_same, services.values())))
        }

    def find_use_digests(self, sid: str) -> set[str] | None:
        """Return the digests of the service's id, uses and declared holds; None if it may use anything."""
        of_config = self.facts[sid].use_digests
        holds = self.resources[sid].holds if sid in self.resources else self.status.declared_holds.get(sid, ())
        return None if of_config is None else digest_uses([sid, *holds]).union(of_config)

    def find_ended_nodes(self) -> frozenset[str]:
        """The lost nodes whose guarded services have ended. Another lost node may still run a removed service."""
        return self.observations.lost & (self.observations.expired | self.fenced | self.powered_off)

    def node_state(self, node: str) -> str:
        return self.status.nodes.get(node, "unknown")

    def add_decision(self, match: Match, subject: str) -> None:
        """Record that a row has changed something."""
        self.row_decisions.append(RowDecision(match.row.id, subject, match.true_facts))

    def add_event(self, kind: str, **fields: JSON) -> None:
        self.events.append(Event(kind, fields))

    def new_request_id(self) -> str:
        """Return a request id that no master has used before. Only one master at a time can write the counter."""
        self.status.last_request_id += 1
        return str(self.status.last_request_id)

    def explain_no_maintenance(self, node: str) -> str:
        """Return why maintenance cannot be requested for the node; "" if it can."""
        return "" if node in self.node_names else f"{node} is not a node of this cluster"

    def refuse(self, command: Command, reason: str) -> None:
        """Refuse a command, and publish the reason for the operator."""
        self.add_event("command_refused", id=command.id, command=command.text, reason=reason)
        refusal = Refusal(command.id, command.text, reason, command.queued_at_s)
        self.status.refusals = [*self.status.refusals, refusal][-MAX_REFUSALS:]

    def leave_untaken(self, pending: PendingCommand, reason: str) -> None:
        """Refuse a command that no row has taken. A stop becomes the requested state instead, without its timeout."""
        sid = pending.instruction.sid
        if not (isinstance(pending.instruction, StopService) and self.is_managed(sid)):
            self.refuse(pending.command, reason)
        elif self.resources[sid].state == "started":
            self.configure(sid, state="stopped")
