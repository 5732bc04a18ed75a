"""The conditions of services, of their second copies, and of their replicas."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping

from hacore.admin.explain.cluster_view import (
    ClusterView,
    ReplicaStatus,
    RunEvidence,
    SecondCopy,
    ServiceStatus,
)
from hacore.admin.explain.codes import OFFLINE_STATES, Condition, WarningCode, format_age
from hacore.core.documents.checks import FAILED, STARTING, STUCK, UNHEALTHY, UNKNOWN, is_ready
from hacore.core.documents.node_reports import (
    HANGS_REPORT,
    PREREQUISITES_REPORT,
    describe_defects,
    describe_doubtful_start,
)
from hacore.core.documents.schema import UNREADABLE, ServiceRecord, lrm_of, members_of
from hacore.core.documents.unowned import unowned_of
from hacore.core.manager.placement.filters import ROOM
from hacore.core.manager.remedies import explain_sparing_for_stop, find_restart_pause_s, find_stable_run_s
from hacore.core.manager.start_order import STOPPING_STATES, find_awaited_stops
from hacore.core.protocol.tables.service_table import SERVICE

COPY_WARNING_S = 86400.0
"""For how long a second copy that has ended is still a warning: its starter remains, and it may have done damage."""


def check_service(view: ClusterView, sid: str, service: ServiceStatus) -> Iterator[Condition]:
    yield from _check_transition(view, sid, service)
    yield from _check_placement(view, sid, service)
    yield from _check_relations(view, sid, service)
    if service.conflict:
        yield Condition(WarningCode.SERVICE_CONFLICT, sid, service.conflict)
    state_obstacles = list(_check_state(view, sid, service))
    yield from state_obstacles
    if not state_obstacles:
        yield from _check_start(view, sid, service)
    elif service.state == "freeze" and (stop := view.describe_failing_stop(sid, view.manager.services[sid])):
        yield Condition(WarningCode.SERVICE_PROBLEM, sid, stop.text, stop.outlook)
    yield from _check_sparing(view, sid)
    if (loop := view.manager.crash_loops.get(sid)) and loop.is_looping:
        problem = f"{sid} keeps crashing (crashes in a row: {loop.crashes}); the first cause was: {loop.first_cause}"
        pause_s, stable_s = find_restart_pause_s(loop, view.timing), find_stable_run_s(loop, view.timing)
        outlook = f"its start waits {pause_s:g} s" if loop.is_down else f"this ends after a run of {stable_s:g} s"
        yield Condition(WarningCode.CRASH_LOOP, sid, problem, f"{outlook}; see `hacore logs {sid}`")
    yield from _check_health(sid, service)
    if service.state == service.requested == "started":
        yield from _check_members(sid, service)
    yield from _check_departure(view, sid, service)
    yield from _check_request(view, sid, service)


def _check_sparing(view: ClusterView, sid: str) -> Iterator[Condition]:
    """Yield why a failed stop of the service does not have its node fenced, although that is configured."""
    resource, record = view.resources.get(sid), view.manager.services.get(sid)
    if not (resource and resource.fence_if_stuck and record) or record.state in {"fence", "recovery"}:
        return
    node, problem = record.node, lrm_of(view.snapshot, record.node).problems.get(sid)
    is_stuck = record.state == "error" or record.failed_stops or record.is_move_held or (problem and problem.is_cleanup)
    if is_stuck and (reason := explain_sparing_for_stop(view.snapshot, view.manager, view.votes, node)):
        text = f"{sid} has --fence-if-stuck, but {node} is not fenced, because {reason}"
        yield Condition(WarningCode.SERVICE_PROBLEM, sid, text, view.advise_fencing(node, "to recover it now"))


def _check_transition(view: ClusterView, sid: str, service: ServiceStatus) -> Iterator[Condition]:
    """Yield in which state a service is that is not as requested."""
    node, state, requested = service.node, service.state, service.requested
    is_stopped = state == "stopped" and requested in {"stopped", "disabled"}
    if state is None or state == UNREADABLE or is_stopped:
        return
    if state == requested == "started" and not service.running:
        yield Condition(WarningCode.IN_TRANSITION, sid, f"{sid} should run on {node}, but is not confirmed to run")
    elif state != "started" or requested != "started":
        meaning = SERVICE.states_by_name[state].sentence.rstrip(".")
        now = f"now in state {state} ({meaning[0].lower()}{meaning[1:]})"
        request = f"requested {requested}" if requested else "not configured"
        remedy = f"to abort the move, run `hacore move {sid} --cancel`" if state == "migrate" else ""
        yield Condition(WarningCode.IN_TRANSITION, sid, f"{sid} on {node}: {request}, {now}", remedy)
    if state == "started" and not view.is_online(node):
        problem = f"{sid} on {node}: its node has stopped responding, and it is not recovered yet"
        yield Condition(WarningCode.NODE_UNRESPONSIVE, sid, problem)
    elif (evidence := view.find_evidence(sid)) and evidence.reason:
        yield _describe_evidence(sid, service, evidence)
    elif cause := _find_early_crash(view, sid):
        problem = f"{sid} is not ready on {node}, and has crashed during its start: {cause}"
        yield Condition(WarningCode.SERVICE_PROBLEM, sid, problem, f"see `hacore logs {sid}`")
    elif cause := view.explain_unobserved_start(sid):
        yield _describe_evidence(sid, service, RunEvidence("unknown", cause))


def _find_early_crash(view: ClusterView, sid: str) -> str:
    """Return why a group was repaired before all its members were ready, while they are still not; else ""."""
    record = view.manager.services.get(sid)
    if record is None or record.state != "started" or record.running:
        return ""
    lrm, id_ = view.lrms[record.node], record.request_id
    loop, is_started = lrm.crash_loops.get(id_), lrm.results.get(id_) == "success"
    if loop is None or loop.is_looping or not is_started or is_ready(lrm.health.get(id_, {})):
        return ""
    return loop.first_cause


def _describe_evidence(sid: str, service: ServiceStatus, evidence: RunEvidence) -> Condition:
    """Return the warning for a service that was reported as running, and is down or may be."""
    node = service.node
    if service.state == "recovery":
        problem = f"it is unknown whether {sid} runs, because {evidence.reason}"
        return Condition(WarningCode.REPORT_OUTDATED, sid, problem, "check that in Proxmox VE")
    if evidence.state == "down":
        problem = f"{sid} is down on {node} until its restart: {evidence.reason}"
        return Condition(WarningCode.SERVICE_PROBLEM, sid, problem, f"see `hacore logs {sid}`")
    problem = f"it is unknown whether {sid} runs on {node}, because {evidence.reason}"
    return Condition(WarningCode.REPORT_OUTDATED, sid, problem, "if that lasts, run `hacore doctor` there")


def _check_placement(view: ClusterView, sid: str, service: ServiceStatus) -> Iterator[Condition]:
    """Yield why no node takes the service, or starts it."""
    if service.node_check:
        yield Condition(WarningCode.WAITS_FOR_NODE_CHECK, sid, service.node_check)
    if service.replica_wait:
        yield Condition(WarningCode.WAITS_FOR_REPLICA, sid, service.replica_wait)
    if service.shortage:
        step = f"leave {service.node}" if service.state == "started" else "start"
        remedy = "to make room, run `hacore stop` or `hacore move` for another service"
        yield Condition(WarningCode.NO_ROOM, sid, f"{sid} cannot {step}: {service.shortage}", remedy)
    companions = {it: view.services[it] for it in view.rules.companions(sid) if it in view.services}
    if service.running and (apart := [it for it, at in companions.items() if at.running and at.node != service.node]):
        problem = f"{sid} runs on {service.node} without {', '.join(apart)}, although they must stay together"
        remedy = f"to see what prevents the move, run `hacore move {apart[0]} {service.node} --dry-run`"
        yield Condition(WarningCode.COMPANIONS_APART, sid, problem, remedy)
    if sid not in view.rejections:
        return
    for rejection in view.rejections[sid]:
        if rejection.filter is not ROOM:
            problem = f"{sid} cannot run on {', '.join(sorted(rejection.nodes))}: {rejection.reason}"
            yield Condition(WarningCode.NODE_UNSUITABLE, sid, problem)
    for name, node in view.nodes.items():
        if node.member and node.state != "online":
            state = node.state or "unknown"
            problem = f"{sid} cannot run on {name}, which is in state {state}"
            yield Condition(WarningCode.NODE_UNSUITABLE, sid, problem)


def _check_relations(view: ClusterView, sid: str, service: ServiceStatus) -> Iterator[Condition]:
    """Yield the stops that dependencies cause or delay, and the unwanted neighbors."""
    advice = "see `hacore rules`"
    if required := view.manager.dependent_stops.get(sid):
        problem = f"{sid} must stop, because it stops and restarts with {required}"
        yield Condition(WarningCode.STOPS_WITH_REQUIRED, sid, problem, advice)
    is_stopping = (service.state in STOPPING_STATES or service.restart == "requested") and not service.busy
    if is_stopping and (waits_s := find_awaited_stops(view.manager, sid, view.rules.required_by)):
        problem = f"{sid} stops after {' and '.join(waits_s)}, or after a wait of {max(waits_s.values()):g} s"
        yield Condition(WarningCode.WAITS_FOR_DEPENDENTS, sid, problem, advice)
    if sid in view.shared_nodes:
        yield Condition(WarningCode.SERVICES_NOT_APART, sid, f"{sid} {view.shared_nodes[sid]}", advice)


def _check_state(view: ClusterView, sid: str, service: ServiceStatus) -> Iterator[Condition]:
    """Yield why the service's state keeps it from being started or moved."""
    node, state, manager = service.node, service.state, view.manager
    is_away = node not in view.nodes or view.nodes[node].state in OFFLINE_STATES
    is_start_due = (state, service.requested) == ("stopped", "started") and not (manager.shutdown or manager.disarm)
    is_moved_by_hand = sid in view.resources and view.resources[sid].node != node
    is_stopped_for_reboot = (state, service.outcome) == ("freeze", "success") and not is_moved_by_hand
    if state == "error":
        yield _describe_error(view, sid, service)
    elif state == UNREADABLE:
        problem = f"{sid} is left alone, because its configuration or record is invalid"
        yield Condition(WarningCode.SERVICE_UNREADABLE, sid, problem)
    elif state == "fence":
        yield Condition(WarningCode.WAITS_FOR_FENCING, sid, f"{sid} waits for {node} to be fenced")
    elif state == "recovery" and not (service.shortage or service.node_check or service.replica_wait):
        problem = f"{sid} cannot be recovered: no allowed node is online"
        yield Condition(WarningCode.NO_RECOVERY_NODE, sid, problem)
    elif is_stopped_for_reboot or (is_start_due and node in manager.awaited_nodes):
        problem = f"{sid} was stopped for a reboot of {node}, and starts elsewhere if {node} does not return in time"
        yield Condition(WarningCode.STOPPED_FOR_REBOOT, sid, problem)
    elif state == "freeze" and manager.disarm is None:
        problem = f"{sid} is frozen until the LRM of {node} is active again"
        yield Condition(WarningCode.SERVICE_FROZEN, sid, problem, _advise_thaw(view, node, is_away=is_away))
    elif state is None and service.requested != "ignored" and not service.conflict:
        yield Condition(WarningCode.SERVICE_UNPROCESSED, sid, f"{sid} has not been processed by a master yet")
    elif state == "new" and (is_away or _is_faulty(view, node)):
        yield _describe_absent_node(view, sid, service)


def _is_faulty(view: ClusterView, node: str) -> bool:
    return bool(describe_defects(view.snapshot, node) or HANGS_REPORT.read(view.snapshot, node))


def _advise_thaw(view: ClusterView, node: str, *, is_away: bool) -> str:
    """Return what ends the freeze of a service whose LRM cannot do that; "" if it can."""
    confirm = f"run `hacore fencing confirm {node}`"
    if is_away:
        return f"if {node} is powered off, {confirm}"
    if _is_faulty(view, node):
        return f"repair {node}, or power it off and {confirm}"
    if view.nodes[node].lock.owner != node:
        return f"if the LRM does not return, repair {node}, or power it off and {confirm}"
    if not (sid := view.restart_blockers.get(node)):
        return ""
    return f"that LRM cannot restart while {_describe_error(view, sid, view.services[sid]).text}"


def _describe_error(view: ClusterView, sid: str, service: ServiceStatus) -> Condition:
    if service.requested == "disabled" and not view.manager.services[sid].stop_tried:
        return Condition(WarningCode.SERVICE_ERROR, sid, f"{sid} is in error until the master has requested its stop")
    if service.requested == "disabled":
        problem = f"{sid} is in error and could not be stopped"
        remedy = f"fix the cause, then run `hacore set {sid} --state stopped` and `hacore set {sid} --state disabled`"
        return Condition(WarningCode.STOP_FAILED, sid, problem, remedy)
    problem = f"{sid} is in error and not managed"
    remedy = f"fix the cause, then run `hacore set {sid} --state disabled`"
    return Condition(WarningCode.SERVICE_ERROR, sid, problem, remedy)


def _describe_absent_node(view: ClusterView, sid: str, service: ServiceStatus) -> Condition:
    """Return why a new service is not started on a node that is offline or unknown."""
    node, add_again = service.node, f"`hacore remove {sid} --leave-running` and add it on another node"
    if node not in view.nodes:
        name = node or "its node"
        problem = f"{sid} is not started, because {name} is not a node of this cluster"
        return Condition(WarningCode.NO_SUCH_NODE, sid, problem, f"run {add_again}")
    command = f"`hacore fencing confirm {node}`" if service.followed else add_again
    problem = f"{sid} waits for {node}, where it may already run"
    return Condition(WarningCode.WAITS_FOR_NODE, sid, problem, f"if {node} is off, run {command}")


def _check_start(view: ClusterView, sid: str, service: ServiceStatus) -> Iterator[Condition]:
    """Yield the first reason why the service is not started or moved, and whether it needs a restart."""
    busy, failure, record = service.busy, view.problems.get(sid), view.manager.services.get(sid)
    is_kept_down = service.state == "started" and busy is not None and busy.is_paused
    is_request_open = service.outcome is None or service.restart == "requested" or is_kept_down
    left_alone = f"{sid} is left alone on {service.node}"
    if elsewhere := _find_other_instance(sid, service.node, service.found):
        yield elsewhere
        if failure:
            yield Condition(WarningCode.SERVICE_PROBLEM, sid, failure.text, failure.outlook)
    elif busy and not busy.is_in_progress:
        problem = f"{left_alone}, because it has the lock '{busy.operation}'"
        yield Condition(WarningCode.SERVICE_LOCKED, sid, problem, busy.advice or "unlock it")
    elif busy and is_request_open:
        problem = f"{left_alone} until its {busy.operation} has ended"
        reset = view.advise_fencing(service.node, "if it hangs")
        remedy = f"if dpkg asks a question there, answer it; {reset}" if busy.is_upgrade else ""
        yield Condition(WarningCode.WAITS_FOR_OPERATION, sid, problem, remedy)
    elif record and record.failed_stops:
        problem = f"{sid} cannot be stopped on {service.node}, so the stop is retried: {service.last_failure}"
        remedy = view.advise_fencing(service.node, "to recover it elsewhere")
        yield Condition(WarningCode.SERVICE_PROBLEM, sid, problem, remedy)
    elif failure:
        remedies = failure.outlook, f"its output is in `hacore logs {sid}`"
        remedy = "; ".join(filter(None, remedies))
        yield Condition(WarningCode.SERVICE_PROBLEM, sid, failure.text, remedy)
    elif service.start_order:
        yield Condition(WarningCode.WAITS_FOR_START_ORDER, sid, service.start_order)
    elif (later := service.returns_to) and not service.failed_move:
        problem = f"{sid} returns to {later} when {later} has been online for a while, because it has failed recently"
        yield Condition(WarningCode.RETURN_DELAYED, sid, problem)
    if record and record.is_move_held:  # it may have caused a later problem, so both are shown
        yield _describe_held_move(view, sid, record)
    elif service.failed_move:
        remedy = f"to try now, run `hacore move {sid} {service.returns_to}`"
        yield Condition(WarningCode.MOVE_FAILED, sid, service.failed_move, remedy)
    if busy and busy.is_in_progress and not is_request_open:
        yield Condition(WarningCode.OPERATION_RUNNING, sid, f"{left_alone} until its {busy.operation} has ended")
    if service.restart == "needed" and not service.conflict:
        problem = f"{sid} still runs with its old configuration"
        yield Condition(WarningCode.RESTART_NEEDED, sid, problem, f"run `hacore restart {sid}`")


def _describe_held_move(view: ClusterView, sid: str, record: ServiceRecord) -> Condition:
    node, target = record.node, record.failed_target
    reason = record.move_problem or f"see `hacore history {sid}`"
    problem = f"{sid} could not be stopped for its move to {target}, so it stays on {node} until you act: {reason}"
    command = f"node drain {node}" if node in view.manager.maintenance else f"relocate {sid} {target}"
    return Condition(WarningCode.MOVE_FAILED, sid, problem, f"fix the cause, then run `hacore {command}`")


def _find_other_instance(sid: str, node: str, reports: Mapping[str, str]) -> Condition | None:
    """Return which report of another node keeps a new service from starting; None if none does."""
    running, failed, missing = (
        [reporter for reporter, report in reports.items() if report == answer] for answer in ("running", "unknown", "")
    )
    if running:
        problem = f"{sid} already runs on {', '.join(running)}, so it is not started on {node}"
        remedy = f"stop it on {', '.join(running)}, or run `hacore remove {sid}` and add it with --node {running[0]}"
    elif failed:
        problem = f"{sid} is not started on {node}, because it may run on {', '.join(failed)}, where the check failed"
        remedy = "see the log of hacore there"
    elif missing:
        problem = f"{sid} is not started on {node} before {', '.join(missing)} has reported whether it runs there"
        remedy = f"if that lasts, repair {missing[0]}, or power it off and run `hacore fencing confirm {missing[0]}`"
    else:
        return None
    return Condition(WarningCode.MAY_RUN_ELSEWHERE, sid, problem, remedy)


def _check_health(sid: str, service: ServiceStatus) -> Iterator[Condition]:
    node = service.node
    reason = f": {service.health_reason}" if service.health_reason else ""
    if service.health == UNHEALTHY:
        problem = f"{sid} is unhealthy on {node}, so it is restarted{reason}"
        yield Condition(WarningCode.SERVICE_UNHEALTHY, sid, problem, f"see `hacore logs {sid}`")
    elif service.health == UNKNOWN:
        problem = f"{sid} has a health check that cannot be run on {node}, so a hang would not be noticed{reason}"
        yield Condition(WarningCode.HEALTH_UNKNOWN, sid, problem, f"see `hacore config {sid}`")
    elif service.health == STARTING:
        problem = f"{sid} has been started on {node}, but has not passed its health check yet{reason}"
        yield Condition(WarningCode.HEALTH_PENDING, sid, problem)


def _check_members(sid: str, service: ServiceStatus) -> Iterator[Condition]:
    """Yield the members that cannot be stopped or monitored, and those without which the group runs."""
    for member in service.members:
        subject = f"{member.id} of {sid}"
        if member.problem and member.state != FAILED:
            verb = "stopped, which would block a move" if member.state == STUCK else "monitored"
            problem = f"on {service.node}, {subject} cannot be {verb}: {member.problem}"
            remedy = f"hacore keeps trying; see `hacore logs {member.id}`"
            yield Condition(WarningCode.MEMBER_STUCK, sid, problem, remedy)
        elif service.running and member.state != "running":
            remedy = f"a new member starts with `hacore restart {sid}`"
            yield Condition(WarningCode.MEMBER_PENDING, sid, f"{subject} is not started yet", remedy)


def _check_departure(view: ClusterView, sid: str, service: ServiceStatus) -> Iterator[Condition]:
    """Yield the maintenance that waits for the service, and what has become of its stop or move."""
    node, state = service.node, service.state
    if state not in {"started", "error", "migrate", "relocate"}:
        return
    if state == "error" and service.target:
        problem = (
            f"{sid} may run on {node} or {service.target}, because its node was changed during a live move; "
            "both nodes guard it until it leaves the state error"
        )
        yield Condition(WarningCode.LOCATION_UNCERTAIN, sid, problem)
    yield from _check_move(view, sid, service)
    node_state = view.get_node_state(node)
    if node_state == "maintenance" or (node_state == "online" and node in view.manager.maintenance):
        problem = f"the maintenance of {node} waits for {sid} to leave"
        yield Condition(WarningCode.BLOCKS_MAINTENANCE, sid, problem)
    if state != "started" and service.last_failure and not service.problem:
        yield Condition(WarningCode.LAST_FAILURE, sid, f"last failure of {sid} on {node}: {service.last_failure}")


def _check_move(view: ClusterView, sid: str, service: ServiceStatus) -> Iterator[Condition]:
    """Yield a move that is being aborted, or whose failure the master still counts."""
    record = view.manager.services[sid]
    if record.state == "migrate" and record.cancellation:
        problem = f"the move of {sid} to {record.target} is being aborted, because {record.cancellation}"
        remedy = view.advise_fencing(record.node, f"if that hangs, to recover all services of {record.node}")
        yield Condition(WarningCode.MOVE_CANCELLED, sid, problem, "" if service.busy else remedy)
    is_recent = sid in view.manager.failures.get(record.failed_target, ())
    if record.was_stopped_for_move and is_recent and not (service.failed_move or record.is_move_held):
        reason = record.move_problem or f"see `hacore history {sid}`"
        problem = f"the move of {sid} to {record.failed_target} has failed, and may have interrupted it: {reason}"
        yield Condition(WarningCode.MOVE_INTERRUPTED, sid, problem)


def _check_request(view: ClusterView, sid: str, service: ServiceStatus) -> Iterator[Condition]:
    """Yield the advice for an operator who has just added or changed the service."""
    if absent := view.unsearched_members:
        problem = f"not checked: {', '.join(absent)}, not online"
        yield Condition(WarningCode.NODES_UNCHECKED, sid, problem, f"make sure that {sid} does not run there")
    if service.unmonitored == "no process":
        problem = f"{sid} is not monitored, because it has no process"
        yield Condition(WarningCode.NOT_MONITORED, sid, problem, f"run `hacore set {sid} --health-cmd COMMAND`")


def check_side_effects(view: ClusterView) -> Iterator[Condition]:
    for sid, found in unowned_of(view.snapshot).items():
        node, names = found
        problem = f"{found.describe(sid)}, so {sid} leaves {node} only if that node is reset or switched off"
        options = shlex.join(word for name in (*view.resources[sid].holds, *names) for word in ("--holds", name))
        remedy = f"{found.advice}; if it belongs to {sid}, run `hacore set {sid} {options}`"
        if not view.is_online(node):
            remedy += f"; if {node} is powered off, run `hacore fencing confirm {node}`"
        yield Condition(WarningCode.SIDE_EFFECT, sid, problem, remedy)


def check_node_reports(view: ClusterView) -> Iterator[Condition]:
    """Yield what the nodes have found about services: what a start lacks."""
    snapshot = view.snapshot
    for node in members_of(snapshot):
        for sid, lack in PREREQUISITES_REPORT.read(snapshot, node).items():
            if sid in view.resources and view.rules.allows(sid, node):
                remedy = f"fix that on {node}, unless the service's group provides it; or avoid {node} with a rule"
                yield Condition(WarningCode.START_MAY_FAIL, sid, describe_doubtful_start(node, lack), remedy)


def check_second_copy(view: ClusterView, copy: SecondCopy) -> Iterator[Condition]:
    sid, node, age_s = copy.service, copy.node, max(0.0, view.time_of_day_s - copy.at_s)
    subject = f"{', '.join(copy.members)} in {sid}" if copy.members else sid
    name = f"a second copy of {subject}"
    if copy.state == "stuck":
        reason = copy.problem or "the stop was interrupted"
        problem = f"{name} runs on {node} and CANNOT BE STOPPED: {reason}"
        yield Condition(WarningCode.SECOND_COPY_STUCK, sid, problem, f"stop it there now, or power {node} off")
    elif copy.may_run:
        yield Condition(WarningCode.SECOND_COPY_RUNNING, sid, f"{name} runs on {node}, and is being stopped")
    elif age_s < COPY_WARNING_S:
        end = f"was stopped on {node}" if copy.state == "stopped" else f"ran on {node} until"
        remedy = "check its data, and run `hacore doctor` there for its starter"
        yield Condition(WarningCode.SECOND_COPY_ENDED, sid, f"{name} {end} {format_age(age_s)} ago", remedy)


def check_replica(replica: ReplicaStatus) -> Iterator[Condition]:
    sid, name, device = replica.service, f"the replica of {replica.name} on {replica.node}", replica.device
    if device and device.risk:
        yield Condition(WarningCode.REPLICA_UNSAFE, sid, f"{name} is unsafe: {device.risk}")
    if device and device.is_suspended:
        problem = f"reads and writes of {name} wait for its peer, or for the store"
        yield Condition(WarningCode.REPLICA_SUSPENDED, sid, problem, "check the link, and `hacore doctor`")
    if device and device.link == "split_brain":
        problem = f"{name} has a split brain, and is not replicated"
        yield Condition(WarningCode.REPLICA_SPLIT_BRAIN, sid, problem, "discard the data of the outdated replica")
    elif device and device.link == "resyncing":
        if not device.is_current:
            percent = device.synced_percent or 0
            problem = f"{name} is being resynchronised: {percent} % done"
            yield Condition(WarningCode.REPLICA_RESYNCING, sid, problem)
    elif replica.problem or (device and device.link != "connected"):
        state = f"is {device.link}" if device else f"cannot be inspected: {replica.problem}"
        remedy = "check the link, and `hacore doctor` on both nodes"
        yield Condition(WarningCode.REPLICA_DISCONNECTED, sid, f"{name} {state}", remedy)
    if not replica.is_current:
        problem = f"{name} is outdated, so {sid} cannot start there until it is resynchronised"
        yield Condition(WarningCode.REPLICA_OUTDATED, sid, problem)
