"""The service table's facts and actions, and the step of one record through the table."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeAlias

from msgspec.structs import replace

from hacore.core.documents.checks import is_ready
from hacore.core.documents.instructions import MigrateService, MoveInstruction, RelocateService, StopService
from hacore.core.documents.lrm_status import RELEASE_MODES
from hacore.core.documents.manager_status import NodeFailure, ServiceRecord
from hacore.core.manager.decision_cache import VersionFunction
from hacore.core.manager.placement.filters import APART, ROOM, START_ORDER, Placement, Strategy
from hacore.core.manager.placement.selection import choose_node, keep_without_outage
from hacore.core.manager.remedies import FAILED_STOP, FAILED_STOP_ANSWERS, may_fence_for_stop
from hacore.core.manager.round_state import OWN_COMMAND_ID, RoundState
from hacore.core.manager.standbys import Prospect
from hacore.core.manager.timer_waits import find_awaited_job
from hacore.core.protocol.reasons import Cause
from hacore.core.protocol.service_results import Problem
from hacore.core.protocol.table import Action, Fact, Row
from hacore.core.protocol.tables import FENCED, MAINTENANCE_REQUESTED, SERVICES_MAY_HAVE_MOVED
from hacore.core.protocol.tables import service_table as table

NodeChooser: TypeAlias = Callable[..., str]
"""A function with the arguments of :func:`choose_node`."""

_LEAVING_STATES = frozenset({"migrate", "relocate", "fence", "recovery"})
"""States in which a service leaves the node to which it returns after maintenance."""
_UNPLACED_STATES = frozenset({"new", "request_start", "recovery"})
"""States in which a service gets the best node, because it does not run on its own."""
_BALANCED_STATES = frozenset({"new", "request_start"})
"""Those of them in which it could also start on its own."""
_PAUSES = frozenset({Cause.RETRY_PAUSE, Cause.CRASH_PAUSE})


class ServiceStep:
    """One step of a service: ``old`` is its record before the step, ``new`` the record after it."""

    def __init__(self, round_state: RoundState, sid: str) -> None:
        self.round_state = round_state
        self.sid = sid
        self.old = self.new = round_state.records[sid]
        self.resource = round_state.resources[sid]
        self.facts = round_state.facts[sid]
        self.condition = round_state.node_condition(self.old.node)
        self.lrm = self.condition.lrm
        self.answer = self.lrm.get_answer(self.old.request_id).result
        has_started = (self.old.state, self.answer) == ("started", "success")
        if has_started and not is_ready(self.lrm.get_answer(self.old.request_id).health):
            self.answer = ""  # a start lasts until the service is healthy
        self.may_fence = may_fence_for_stop(self.resource, self.answer)
        if self.may_fence and round_state.observations.is_counting_votes:
            self.answer = ""  # a stop that has ended in the state error gets no second chance to fence
        if sid in round_state.unstoppable and self.old.state == "relocate":
            self.answer = ""  # otherwise it would be started here again, and its failed stop be forgotten
        self.instruction = round_state.pending[sid].instruction if sid in round_state.pending else None
        self.chosen_node: str | None = None
        """The node that placement has chosen, if that was needed."""
        self.has_refuge = False
        """Whether that node was chosen because the service cannot work on its own."""
        self.version_of: VersionFunction | None = None
        """How far the result depends on the placement of other services."""
        self._reports: dict[str, str] | None = None

    @property
    def requested_state(self) -> str:
        return self.round_state.get_requested_state(self.sid)

    @property
    def may_outlast_fencing(self) -> bool:
        """Whether a side effect of the service may survive, because its node would be fenced without a reset."""
        return self.sid in self.round_state.unguarded and not self.condition.powered_off

    def find_commanded_node(self, kind: type[MoveInstruction]) -> str:
        """Return the target of a pending move of this kind, if that is another node and online; otherwise ""."""
        if not isinstance(self.instruction, kind):
            return ""
        node = self.instruction.node
        return node if node != self.old.node and self.round_state.node_condition(node).online else ""

    def is_allowed_to(self, kind: type[MoveInstruction]) -> bool:
        """Whether there is such a target, and it passes the filters. APART was checked when the move became pending."""
        node = self.find_commanded_node(kind)
        return bool(node and self.round_state.placement.keep_passing(self.sid, frozenset({node}), without=(APART,)))

    def lacks_room(self) -> bool:
        may_run = self.old.state == "new" and not self.is_found_stopped
        if may_run or self.requested_state != "started" or self.sid not in self.round_state.budget.wanted:
            return False
        if self.sid in self.round_state.restarting:
            return False
        placement = self.round_state.placement
        self.version_of = Placement.overall_version
        if self.condition.in_maintenance and (others := placement.available_nodes(self.sid)):
            return not ROOM.keep(placement, self.sid, others)
        return not (self.condition.lost or ROOM.keep(placement, self.sid, frozenset({self.old.node})))

    def find_node(self, choose: NodeChooser = choose_node) -> str:
        """The node that placement chooses for what the service is about to do; "" if there is none.

        The guard of a row chooses; its actions get the same node.
        """
        if self.chosen_node is None:
            self.chosen_node = self._choose_node(choose)
        return self.chosen_node

    def _choose_node(self, choose: NodeChooser) -> str:
        record = self.old
        strategy: Strategy = "best" if record.state in _UNPLACED_STATES else "stay"
        if self.answer in {"failed", "wrong_node"}:
            strategy = "next"
            record = replace(record, failed_nodes=[*record.failed_nodes, record.node])
        elif refuges := self._find_refuges():
            self.has_refuge = True
            self.version_of = Placement.overall_version
            placement = self.round_state.placement
            return choose("next", self.sid, replace(record, failed_nodes=[*placement.online - refuges]), placement)
        is_unbound = not record.maintenance_node and self.sid not in self.round_state.rules.affected_services
        if strategy == "stay" and self.condition.online and is_unbound and not self.condition.is_evacuated:
            return record.node  # a shortcut for most services in most rounds
        placement = self.round_state.placement
        is_tied = record.state in _BALANCED_STATES and placement.has_local_data(self.sid)
        if is_tied and placement.can_move_wait(self.sid) and not self.lacks_room():
            self.version_of = Placement.overall_version
            return record.node
        can_start = placement.can_start_again(self.sid)
        failback = placement.wants_failback(self.sid) and can_start and self.sid not in placement.crashing
        failback = failback and not self.round_state.has_slow_start(self.sid)
        is_retry_due = self.sid in self.round_state.observations.due_retries
        node = choose(strategy, self.sid, record, placement, failback=failback, is_retry_due=is_retry_due)
        if (strategy, node) == ("stay", "") and self.is_found_stopped:
            node = choose("best", self.sid, record, placement)  # it was stopped for a shutdown, so no doubt may hold it
        would_stay_down = strategy == "stay" and not can_start and START_ORDER.explain(placement, self.sid, node)
        if would_stay_down and not self.round_state.can_move_live(self.sid):
            node = record.node
        stays_alone = strategy == "stay" and node == record.node and node not in placement.rival_nodes(self.sid)
        is_settled = stays_alone and can_start and not placement.depends_on_all_services(self.sid)
        self.version_of = Placement.related_version if is_settled else Placement.overall_version
        return node

    @property
    def is_pausing(self) -> bool:
        """Whether the service is down, and its LRM waits before the next start."""
        wait = self.lrm.get_answer(self.old.request_id).wait
        return self.old.state == "started" and wait is not None and wait.reason.code in _PAUSES

    def _find_refuges(self) -> frozenset[str]:
        """Return the nodes that are worth a try, if the service cannot work on its own one."""
        if self.old.state != "started" or not (self.is_pausing or self.condition.has_lost_network):
            return frozenset()
        placement = self.round_state.placement
        # Within the first cycle, max_restart asks for further attempts, unless the node reports a lack.
        hopeless = Prospect.START_FAILED if self.old.failed_cycles else Prospect.LIKELY_LACK
        if self.is_pausing and placement.standbys.judge(self.sid, self.old.node).prospect >= hopeless:
            return placement.keep_ready(self.sid, placement.candidates(self.sid))
        if placement.standbys.lacks_network(self.sid, self.old.node):
            usable = keep_without_outage(self.sid, placement.candidates(self.sid), placement)
            # Only another start shows whether the cause of a failed one is gone. Each failure doubles the wait for it.
            overcome = usable - placement.find_failed_nodes(self.sid, self.old)
            checked = frozenset(node for node in overcome if placement.standbys.passes_checks(self.sid, node))
            return placement.keep_ready(self.sid, usable) or checked
        return frozenset()

    @property
    def reports(self) -> dict[str, str]:
        """By other node: whether this new service runs there."""
        if self._reports is None:
            self._reports = self.round_state.collect_reports(self.sid, self.old.request_id, self.old.node)
            # A guest may have been migrated during a disarm. A start takes it only from a node that has released it,
            # and follows it to any other. So waiting for those others would only leave it unprotected.
            if self.old.followed and self.facts.is_registered:
                self._reports = {node: report for node, report in self._reports.items() if node in self.old.released_by}
        return self._reports

    @property
    def depends_on_other_nodes(self) -> bool:
        """Whether the step depended on what other nodes report, or on the return of one that has released it."""
        return self._reports is not None or bool(self.old.released_by and self.facts.is_registered)

    def runs_nowhere_else(self) -> bool:
        return self.old.arrived or set(self.reports.values()) <= {"absent"}

    def find_elsewhere(self) -> list[str]:
        """The other nodes on which this new service runs, or may run."""
        reports = {} if self.old.arrived else self.reports
        return [node for node, report in reports.items() if report in {"running", "unknown"}]

    @property
    def problem(self) -> Problem | None:
        """The last operation on the service that has failed on its node."""
        return self.lrm.problems.get(self.sid)

    @property
    def is_found_stopped(self) -> bool:
        """Whether its LRM has found that the service does not run, although no stop was requested."""
        return self.lrm.get_answer(self.old.request_id).is_not_running

    def is_move_paused(self) -> bool:
        if self.sid in self.round_state.unstoppable or self.round_state.is_move_held(self.sid):
            return True
        if not self.old.failed_target:
            return False
        failure = NodeFailure(self.old.failed_target, self.sid)
        state = self.round_state
        if failure in state.new_failures or failure in state.observations.fresh_failures:
            return True
        is_shutting_down = self.condition.in_maintenance and not self.condition.is_maintenance_requested
        waits_long = self.old.was_stopped_for_move or (self.old.cancellation != "" and not is_shutting_down)
        if not waits_long or state.is_kept_down(self.sid):
            return False
        return NodeFailure(self.find_node(), self.sid) in state.placement.recent_failures

    def add_event(self, kind: str, **fields: str) -> None:
        """Report something about the service on its node."""
        self.round_state.add_event(kind, sid=self.sid, node=self.old.node, **fields)

    def should_move(self, choose: NodeChooser = choose_node) -> bool:
        return self.find_node(choose) not in {"", self.old.node} and not self.awaits_job()

    def awaits_job(self) -> bool:
        return find_awaited_job(self.round_state, self.sid) != ""


FACTS: dict[Fact, Callable[[ServiceStep], bool]] = {
    table.WANT_STARTED: lambda case: case.requested_state == "started",
    table.WANT_DISABLED: lambda case: case.requested_state == "disabled",
    table.SUCCEEDED: lambda case: case.answer == "success",
    table.START_FAILED: lambda case: case.answer in {"failed", "wrong_node"},
    table.WRONG_NODE: lambda case: case.answer == "wrong_node",
    table.FOUND_DOWN: lambda case: case.answer == "down",
    table.UNDETERMINED: lambda case: case.answer == "unknown",
    table.RUNS_NOWHERE_ELSE: ServiceStep.runs_nowhere_else,
    table.FOUND_ELSEWHERE: lambda case: bool(case.find_elsewhere()),
    table.HELD_ELSEWHERE: lambda case: bool(case.lrm.get_answer(case.old.request_id).holder),
    table.REGISTERED: lambda case: case.facts.is_registered,
    table.RELEASE_OUTDATED: lambda case: not case.round_state.observations.online.isdisjoint(case.old.released_by),
    table.ARRIVED: lambda case: case.old.arrived,
    table.FOLLOWED: lambda case: case.old.followed,
    table.HANDED_OVER: lambda case: case.old.handed_over,
    table.CHANGE_HELD_BACK: lambda case: case.sid in case.round_state.status.held_back,
    table.STOP_FAILED: lambda case: case.answer == "stuck",
    table.CLEANUP_FAILED: lambda case: case.problem is not None and case.problem.is_cleanup,
    table.FENCE_IF_STUCK: lambda case: (
        case.resource.fence_if_stuck and case.round_state.can_fence_for_failed_stop(case.old.node)
    ),
    table.ANSWERED: lambda case: case.answer != "",
    table.START_RECORDED: lambda case: case.old.running and not (case.old.has_failed_starts or case.old.released_by),
    table.NODE_ONLINE: lambda case: case.condition.online,
    table.NODE_LOST: lambda case: case.condition.lost and not case.may_outlast_fencing,
    table.NODE_OVERDUE: lambda case: (
        (case.condition.overdue or (case.condition.lost and case.lrm.mode == "shutdown"))
        and not case.may_outlast_fencing
    ),
    table.NODE_OFF: lambda case: case.condition.powered_off,
    table.IN_MAINTENANCE: lambda case: case.condition.in_maintenance,
    MAINTENANCE_REQUESTED: lambda case: case.condition.is_maintenance_requested,
    table.LRM_RESTARTING: lambda case: case.lrm.mode == "restart",
    table.LRM_ACTIVE: lambda case: case.lrm.mode == "active",
    table.NEW_RELEASE_REQUESTED: lambda case: (
        case.lrm.mode in RELEASE_MODES and case.lrm.generation != case.old.generation
    ),
    table.DISARMING: lambda case: case.round_state.status.is_disarming(),
    SERVICES_MAY_HAVE_MOVED: lambda case: case.round_state.status.is_handed_over(),
    table.REBALANCE: lambda case: case.round_state.settings.rebalance_on_start,
    table.BETTER_NODE_FOUND: ServiceStep.should_move,
    table.MOVE_PAUSED: ServiceStep.is_move_paused,
    table.LIVE_MIGRATABLE: lambda case: case.facts.can_migrate,
    table.STOP_REQUESTED: lambda case: isinstance(case.instruction, StopService),
    table.MIGRATE_REQUESTED: lambda case: case.is_allowed_to(MigrateService),
    table.RELOCATE_REQUESTED: lambda case: case.is_allowed_to(RelocateService),
    table.CONFIGURED_ELSEWHERE: lambda case: (
        case.resource.node != case.old.node and case.sid not in case.round_state.unowned
    ),
    FENCED: lambda case: case.condition.fenced,
    table.MAY_RUN_AT_TARGET: lambda case: case.old.target != "",
    table.NODE_FOUND: lambda case: case.find_node() != "",
    table.LACKS_ROOM: ServiceStep.lacks_room,
    table.BLOCKED_REPORTED: lambda case: case.old.blocked_reported,
    table.STOP_CHOSEN: lambda case: case.resource.state == "started",
    table.STOP_TRIED: lambda case: case.old.stop_tried,
}


def _take_command(case: ServiceStep) -> None:
    match case.instruction:
        case StopService(timeout_s=timeout_s):
            case.new.timeout_s = float(timeout_s)
        case MigrateService(node=node) | RelocateService(node=node):
            case.new.target = node
            case.new.is_commanded = case.round_state.pending[case.sid].command.id != OWN_COMMAND_ID
            _guard_against_late_mounts(case)
    del case.round_state.pending[case.sid]


def _guard_against_late_mounts(case: ServiceStep) -> None:
    """Let the worker refuse the move for any late mount but those whose disks the target does not see."""
    mounts = case.round_state.placement.late_mounts.get(case.sid, ())
    case.new.tolerated_mounts = [mount.name for mount in mounts if not mount.closes(case.new.target)]


def _move_to(case: ServiceStep, node: str) -> None:
    case.new.node = node
    if node != case.old.node:
        case.new.has_moved = True
    if node != case.old.node and case.old.state != "new" and case.new.state == "new":
        case.new.has_old_config = not case.resource.has_config_of(case.lrm.get_report(case.sid).version)
    case.new.released_by = [other for other in case.old.released_by if other != node]
    if case.old.state in {"fence", "recovery"}:
        case.new.recovered = True
    case.round_state.configure(case.sid, node=node)


def _record_release(case: ServiceStep) -> None:
    case.new.released_by = sorted({*case.new.released_by, case.old.node} - {case.new.node})


def _end_releases(case: ServiceStep) -> None:
    case.new.released_by = sorted({*case.old.released_by} - case.round_state.observations.online)


def _assign_holder(case: ServiceStep) -> None:
    holder = case.lrm.get_answer(case.old.request_id).holder
    case.add_event("service_followed", target=holder)
    _move_to(case, holder)
    case.new.followed = True


def _set_new_request_id(case: ServiceStep) -> None:
    case.new.request_id = case.round_state.new_request_id()
    case.new.running = False


def _clear_failures(case: ServiceStep) -> None:
    case.new.failed_nodes = []
    case.new.failed_cycles = 0


def _record_running(case: ServiceStep) -> None:
    case.round_state.forget_failed_start(case.sid, case.old.node)
    case.new.running = True
    case.new.has_moved = False
    case.new.released_by = []
    _clear_failures(case)


def _record_failed_cycle(case: ServiceStep) -> None:
    case.new.failed_nodes = []
    case.new.failed_cycles += 1


def _has_move_interrupted(case: ServiceStep) -> bool:
    """Whether the failed move may have ended or paused a dependent or a part of the service, as each stop may."""
    if case.old.state == "relocate":
        return case.answer in FAILED_STOP_ANSWERS or case.sid in case.round_state.rules.required_by
    return case.is_found_stopped or bool(case.problem and case.problem.has_interrupted)


def _record_failed_move(case: ServiceStep) -> None:
    case.new.failed_target = case.old.target
    case.new.move_problem = ""
    case.new.move_advice = ""
    if case.old.cancellation:
        case.new.cancellation = case.old.cancellation
        case.new.move_problem = f"it was cancelled, because {case.old.cancellation}"
    elif case.problem:
        reason = case.problem.reason
        case.new.move_problem = reason.describe(case.sid)
        case.new.move_advice = reason.advice
    is_interrupted = _has_move_interrupted(case)
    case.new.was_stopped_for_move = is_interrupted or case.answer == "failed"
    failed_targets = {case.old.target}
    is_target_to_blame = case.old.state == "migrate" and not case.round_state.node_condition(case.old.target).online
    if (is_interrupted or case.old.cancellation) and not is_target_to_blame:  # another target would be no better
        failed_targets |= {*case.round_state.status.online_nodes()} - {case.old.node}
    for node in sorted(failed_targets):
        case.round_state.add_failure(node, case.sid)
    if case.old.node in case.old.failed_nodes:  # otherwise its cycle of failed starts would never end in a pause
        case.new.failed_nodes.append(case.old.target)
    elif case.old.state == "relocate":  # a busy mount used to stop the healthy members of its group again and again
        has_clients = not case.round_state.placement.standbys.lacks_network(case.sid, case.old.node)
        case.new.is_move_held = has_clients and case.answer in FAILED_STOP_ANSWERS


def _record_failure(case: ServiceStep) -> None:
    case.new.failed_nodes.append(case.old.node)
    case.round_state.add_failure(case.old.node, case.sid)


def _set_target(case: ServiceStep) -> None:
    case.new.target = case.find_node()
    is_forced = case.answer in {"failed", "wrong_node"} or case.lacks_room()
    if case.has_refuge:
        case.round_state.add_failure(case.old.node, case.sid)  # otherwise it would soon return to a node it prefers
    if case.has_refuge and case.is_pausing:
        case.new.failed_nodes.append(case.old.node)
        is_forced = True
    if not is_forced and case.round_state.placement.can_move_wait(case.sid):
        _guard_against_late_mounts(case)
    if case.new.target == case.new.maintenance_node and case.old.state != "request_start":
        case.round_state.add_event("failback", sid=case.sid, node=case.new.target)


def _assign_found_node(case: ServiceStep) -> None:
    node = case.find_node()
    case.add_event("service_recovered", target=node)
    _move_to(case, node)


ACTIONS: dict[Action, Callable[[ServiceStep], None]] = {
    table.SET_TARGET: _set_target,
    table.TAKE_COMMAND: _take_command,
    table.WANT_STOP: lambda case: case.round_state.configure(case.sid, state="stopped"),
    table.ASSIGN_TARGET_NODE: lambda case: _move_to(case, case.old.target),
    table.ASSIGN_HOLDER: _assign_holder,
    table.KEEP_TARGET: lambda case: setattr(case.new, "target", case.old.target),
    table.ASSIGN_FOUND_NODE: _assign_found_node,
    table.ADOPT_CONFIGURED_NODE: lambda case: _move_to(case, case.resource.node),
    table.RECORD_RUNNING: _record_running,
    table.RECORD_FAILURE: _record_failure,
    table.RECORD_FAILED_MOVE: _record_failed_move,
    table.RECORD_FAILED_STOP: lambda case: setattr(case.new, "failed_stops", case.old.failed_stops + 1),
    table.RECORD_FAILED_CYCLE: _record_failed_cycle,
    table.CLEAR_FAILURES: _clear_failures,
    table.NEW_REQUEST_ID: _set_new_request_id,
    table.ACKNOWLEDGE: lambda case: setattr(case.new, "generation", case.lrm.generation),
    table.REPORT_BLOCKED: lambda case: case.add_event("recovery_blocked"),
    table.REPORT_FOUND_ELSEWHERE: lambda case: case.add_event(
        "already_running", elsewhere=" ".join(case.find_elsewhere())
    ),
    table.RECORD_ARRIVAL: lambda case: setattr(case.new, "arrived", True),
    table.RECORD_RELEASE: _record_release,
    table.END_RELEASES: _end_releases,
    table.RECORD_HANDOVER: lambda case: setattr(case.new, "handed_over", True),
    table.RECORD_FOLLOWED: lambda case: setattr(case.new, "followed", True),
    table.RECORD_BLOCKED: lambda case: setattr(case.new, "blocked_reported", True),
    table.RECORD_STOP_TRIED: lambda case: setattr(case.new, "stop_tried", True),
    table.CLEAR_STOP_TRIED: lambda case: setattr(case.new, "stop_tried", False),
    table.RECORD_HOME_NODE: lambda case: setattr(case.new, "maintenance_node", case.old.node),
}


def step(round_state: RoundState, sid: str) -> Row:
    """Take one step with one record, and continue through phases. Returns the last row that fired."""
    while True:
        row = _fire(round_state, sid)
        if not round_state.tables["service"].table.states_by_name[row.target].parent:
            return row


def _fire(round_state: RoundState, sid: str) -> Row:
    compiled = round_state.tables["service"]
    case = ServiceStep(round_state, sid)
    old = case.old
    match = compiled.find(old.state, case)
    row = match.row
    if row.target == old.state and not row.do:
        is_waiting = case.is_pausing or case.condition.has_lost_network or case.is_move_paused() or case.awaits_job()
        if not (case.instruction or case.depends_on_other_nodes or case.may_fence or is_waiting):
            round_state.add_skipped_step(sid, case.version_of)
        return row
    round_state.add_decision(match, sid)
    if table.FENCE_IF_STUCK in row.guard.facts():
        round_state.add_failure(old.node, FAILED_STOP)
    before, after = (compiled.table.states_by_name[state].public_name for state in (row.state, row.target))
    kept = replace(old, state=row.target, failed_nodes=list(old.failed_nodes))
    case.new = kept if before == after else _begin_request(kept, old.state, round_state.new_request_id())
    if old.state in {"started", "request_stop", "stopped"} and case.answer not in {"", "unknown"}:
        case.new.recovered = False  # its LRM has removed a stale lock, so any lock is a later one
    for action in row.do:
        compiled.actions[action](case)
    if case.new.node == case.new.maintenance_node and case.new.state.partition(".")[0] not in _LEAVING_STATES:
        case.new.maintenance_node = ""  # it has returned, or could not leave
    if case.new.state == "new" and (old.state, old.node) != ("new", case.new.node):
        round_state.forget_power_off(case.new.node)
    round_state.set_record(sid, case.new)
    if before != after:
        timeout = {} if case.new.timeout_s is None else {"timeout": case.new.timeout_s}
        target = {"target": case.new.target} if case.new.target else {}
        round_state.add_event(
            "service_state", sid=sid, node=case.new.node, **{"from": before, "to": after}, **target, **timeout
        )
    return row


def _begin_request(kept: ServiceRecord, old_state: str, request_id: str) -> ServiceRecord:
    """Return the record after a change of its state, before the row's actions. Most fields are reset."""
    is_move_held = kept.is_move_held and kept.state in {"started", "freeze"}
    return ServiceRecord(
        kept.state,
        kept.node,
        request_id,
        failed_nodes=kept.failed_nodes,
        failed_cycles=kept.failed_cycles,
        failed_target=kept.failed_target if is_move_held or kept.state in {"migrate", "relocate"} else "",
        move_problem=kept.move_problem if is_move_held else "",
        move_advice=kept.move_advice if is_move_held else "",
        is_move_held=is_move_held,
        is_cold_move=(old_state, kept.state) == ("stopped", "migrate"),
        maintenance_node=kept.maintenance_node,
        has_moved=kept.has_moved,
        released_by=kept.released_by,
        recovered=kept.recovered,
    )
