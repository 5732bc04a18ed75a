"""The findings of services, of their second copies, and of their replicas."""

from __future__ import annotations

import shlex
from itertools import filterfalse
from math import inf

from msgspec.structs import replace

from hacore.admin.explain.cluster_view import (
    ClusterView,
    ReplicaStatus,
    SecondCopy,
    ServiceStatus,
    describe_evacuation,
    describe_failure,
)
from hacore.admin.explain.vocabulary import (
    REQUEST_WORDS,
    STORED_SERVICE_WORDS,
    find_node_state,
    is_stopped_for_reboot,
    may_run_after_failure,
)
from hacore.core.documents.checks import FAILED, STARTING, STUCK, UNHEALTHY, UNKNOWN, UNMONITORED, UNOBSERVED, is_ready
from hacore.core.documents.lrm_status import JobWait
from hacore.core.documents.manager_status import UNREADABLE, ServiceRecord
from hacore.core.documents.names import join_names
from hacore.core.documents.node_reports import (
    COPY_WARNING_S,
    HANGS_REPORT,
    describe_defects,
    sizes_of,
)
from hacore.core.documents.resources import NOTHING
from hacore.core.documents.unowned import Unowned, describe_missing, unowned_of
from hacore.core.findings.codes import (
    OFFLINE_STATES,
    Finding,
    Findings,
    Remedy,
    WarningCode,
    advise_command,
    format_age,
    join_remedies,
    join_texts,
)
from hacore.core.manager.placement.filters import ROOM, STRICT_RULE, get_reason
from hacore.core.manager.remedies import explain_sparing_for_stop, find_retry_wait_s, find_stable_run_s
from hacore.core.manager.start_order import STOPPING_STATES, describe_requirement, find_awaited_stops
from hacore.core.protocol.reasons import Cause, Reason
from hacore.core.protocol.service_results import NO_HOLDS, HoldState


def check_service(view: ClusterView, sid: str, service: ServiceStatus) -> Findings:
    yield from _check_transition(view, sid, service)
    yield from _check_placement(view, sid, service)
    yield from _check_relations(view, sid, service)
    if service.conflict:
        yield WarningCode.SERVICE_CONFLICT(sid, service.conflict)
    state_obstacles = list(_check_state(view, sid, service))
    yield from state_obstacles
    if not state_obstacles:
        yield from _check_start(view, sid, service)
    elif service.state == "freeze" and (stop := view.describe_failing_stop(sid, view.manager.services[sid])):
        yield stop
    yield from _check_sparing(view, sid)
    yield from _check_evacuation(view, sid, service.node)
    if view.is_crashing(sid):
        loop = view.manager.crash_loops[sid]
        outlook = f"it counts as stable after a run of {find_stable_run_s(loop, view.timing):g} s"
        if loop.is_down:
            outlook = view.describe_pause(sid)
        failure = describe_failure(sid, f"{sid} has failed {loop.crashes} times in a row", loop.first_cause, outlook)
        yield replace(failure, code=WarningCode.CRASH_LOOP)
    yield from _check_health(sid, service)
    yield from _check_unknown_holds(view, sid, service)
    yield from _check_departure(view, sid, service)
    yield from _check_request(view, sid, service)
    yield from _check_needs(view, sid, service)


def _check_needs(view: ClusterView, sid: str, service: ServiceStatus) -> Findings:
    """Yield a failing check that a running service needs on its node."""
    if not service.running:
        return
    for name, report in view.state.placement.checks.of_service(sid, service.node).items():
        if report.state == "failing":
            outlook = "services that need this check move as soon as another node passes it"
            yield WarningCode.NEED_UNMET(
                sid, f"{sid} runs, but cannot work without {name}", "", "", outlook, about=name
            )
            return


def _check_sparing(view: ClusterView, sid: str) -> Findings:
    """Yield why a failed stop of the service does not have its node fenced, although that is configured."""
    resource = view.resources.get(sid)
    record = view.manager.services.get(sid)
    if not (resource and resource.fence_if_stuck and record) or record.state in {"fence", "recovery"}:
        return
    node = record.node
    problem = view.lrms[record.node].problems.get(sid)
    is_stuck = record.state == "error" or record.failed_stops or record.is_move_held or (problem and problem.is_cleanup)
    if is_stuck and (reason := explain_sparing_for_stop(view.snapshot, view.manager, view.votes, node)):
        text = f"{sid} has --fence-if-stuck, but {node} is not fenced"
        yield WarningCode.SERVICE_PROBLEM(sid, text, view.advise_fencing(node, "to recover it now"), reason)


def _check_evacuation(view: ClusterView, sid: str, node: str) -> Findings:
    """Yield that the node of a failed service is about to be fenced, because its stop fails, or why it is not."""
    stuck = view.manager.stuck.get(node)
    if stuck is None or sid not in stuck.services:
        return
    if stuck.obstacle:
        text = f"{sid} cannot be stopped, but {node} is not fenced"
        yield WarningCode.SERVICE_PROBLEM(sid, text, view.advise_fencing(node, "to recover it now"), stuck.obstacle)
    else:
        outlook = describe_evacuation(node)
        yield WarningCode.SERVICE_PROBLEM(sid, f"{sid} has failed, and cannot be stopped on {node}", outlook=outlook)


def _check_transition(view: ClusterView, sid: str, service: ServiceStatus) -> Findings:
    """Yield in which state a service is that is not as requested, and why it is down or may be."""
    node = service.node
    state = service.state
    requested = service.requested
    if state is None or state == UNREADABLE or (state == "stopped" and requested in {"stopped", "disabled"}):
        return
    if not state == requested == "started":
        now = "about to be stopped or released" if state == "started" else STORED_SERVICE_WORDS[state]
        place = f"from {node} to {service.target}" if now == "moving" else f"on {node}"
        remedy = f"to abort the move, run `hacore move {sid} --cancel`" if state == "migrate" else ""
        problem = f"{sid} is {now}" if state in {"fence", "recovery"} else f"{sid} is {now} {place}"
        yield WarningCode.IN_TRANSITION(sid, problem, remedy)
    elif not service.running:
        yield WarningCode.IN_TRANSITION(sid, f"{sid} should run on {node}, but is not confirmed to run")
    reason = view.evidence[sid].reason if service.observed else ""
    if state == "started" and not view.is_online(node):
        yield WarningCode.STEP_PENDING(
            sid,
            f"{sid} may be down",
            cause=f"{node} has stopped responding",
            outlook=f"unless {node} returns, it is fenced",
            about=node,
        )
    elif service.observed and (failure := view.evidence[sid].failure):
        outlook = "" if may_run_after_failure(view, sid) else view.describe_restart(sid)  # its stop comes first
        yield describe_failure(sid, f"{sid} is down on {node}", failure, outlook)
    elif crash := _find_early_crash(view, sid):
        yield describe_failure(sid, f"{sid} is not ready on {node}, and has crashed during its start", crash)
    elif cause := reason or view.explain_unobserved_start(sid):
        yield _describe_doubt(view, sid, service, cause)


def _find_early_crash(view: ClusterView, sid: str) -> Reason | None:
    """Return why a group was repaired before all its members were ready, while they are still not; else None."""
    record = view.manager.services[sid]
    lrm = view.lrms[record.node]
    id_ = record.request_id
    if record.state != "started" or record.running or lrm.results.get(id_) != "success":
        return None
    loop = lrm.crash_loops.get(id_)
    return None if not loop or loop.is_looping or is_ready(lrm.health.get(id_, {})) else loop.first_cause


def _describe_doubt(view: ClusterView, sid: str, service: ServiceStatus, cause: str) -> Finding:
    """Return the warning for a service that may be down."""
    node = service.node
    outlook = ""
    problem = f"it is unknown whether {sid} runs on {node}"
    remedy = "if that lasts, run `hacore doctor` there"
    parts = view.lrms[node].health.get(service.request_id or "", {})
    if service.state == "recovery":
        problem = f"it is unknown whether {sid} runs"
        remedy = "check that in Proxmox VE"
    elif view.has_current_report(node) and any(part.state == UNOBSERVED for part in parts.values()):
        outlook = f"{node} is checking that"
        remedy = f"see `hacore logs {sid}`"
    is_own_cause = service.state == "recovery" or view.has_current_report(node)
    return WarningCode.REPORT_OUTDATED(sid, problem, remedy, cause, outlook, about="" if is_own_cause else node)


def _check_placement(view: ClusterView, sid: str, service: ServiceStatus) -> Findings:
    """Yield why no node takes the service, or starts it."""
    for wait in filter(None, (service.node_check, service.replica_wait)):
        yield WarningCode.NO_SUITABLE_NODE(sid, f"{sid} waits for a suitable node", cause=wait)
    if service.shortage:
        step = f"leave {service.node}" if service.state == "started" else "start"
        remedy = "to make room, run `hacore stop` or `hacore move` for another service"
        size = sizes_of(view.snapshot, view.resources).services.get(sid)
        if size and all(size.maxmem > (candidate.memory_limit_bytes or inf) for candidate in view.nodes.values()):
            remedy = "no node has that much; lower its memory with `hacore edit`, or add a larger node"
        yield WarningCode.NO_ROOM(sid, f"{sid} cannot {step}", remedy, cause=service.shortage)
    running = filter(view.is_running, view.rules.companions(sid))
    if service.running and (apart := [other for other in running if view.services[other].node != service.node]):
        yield WarningCode.RULE_UNMET(
            sid,
            f"{sid} runs on {service.node} without {', '.join(apart)}, although they must stay together",
            f"to see what prevents the move, run `hacore move {apart[0]} {service.node} --dry-run`",
        )
    if cause := _explain_rejections(view, sid):
        yield WarningCode.NODE_UNSUITABLE(sid, f"no other node can take {sid}", cause=cause)


def _explain_rejections(view: ClusterView, sid: str) -> str:
    """Return why the nodes cannot take a service that needs one, apart from memory; "" if one can."""
    if sid not in view.rejections:
        return ""
    reasons = [rejection.reason for rejection in view.rejections[sid] if rejection.filter is not ROOM]
    absent = (name for name, node in view.nodes.items() if node.member and node.state != "online")
    return "; ".join([*reasons, *(f"{name} is {find_node_state(view, name)}" for name in absent)])


def _check_relations(view: ClusterView, sid: str, service: ServiceStatus) -> Findings:
    """Yield the stops that dependencies cause or delay, and the unwanted neighbors."""
    advice = f"to see its rules, run `hacore status {sid}`"
    if required := view.manager.dependent_stops.get(sid):
        problem = f"{sid} must stop"
        cause = f"it requires {required}, which has ended or is about to"
        about = ""
        if service.state == "stopped":
            problem = describe_requirement(sid, required)
            cause = ""
            about = required
        yield WarningCode.WAITS_FOR_SERVICE(
            sid, problem, cause=cause, outlook=f"{sid} starts when {required} runs again", about=about
        )
    is_stopping = (service.state in STOPPING_STATES or service.restart == "requested") and not service.busy
    if is_stopping and (waits_s := find_awaited_stops(view.manager, sid, view.rules.required_by)):
        yield WarningCode.WAITS_FOR_DEPENDENTS(
            sid, f"{sid} stops after {join_names(waits_s)}, or after a wait of {max(waits_s.values()):g} s", advice
        )
    if sid in view.shared_nodes:
        yield WarningCode.RULE_UNMET(sid, f"{sid} {view.shared_nodes[sid]}", advice)


def _check_state(view: ClusterView, sid: str, service: ServiceStatus) -> Findings:
    """Yield why the service's state keeps it from being started or moved."""
    node = service.node
    state = service.state
    manager = view.manager
    is_start_due = (state, service.requested) == ("stopped", "started") and not (manager.shutdown or manager.disarm)
    if state == "error":
        yield _describe_error(view, sid)
    elif state == UNREADABLE:
        yield WarningCode.SERVICE_UNREADABLE(
            sid, f"{sid} is left alone", cause="its configuration or its stored state is invalid"
        )
    elif state == "fence":
        yield WarningCode.WAITS_FOR_FENCING(
            sid,
            f"{sid} waits for {node} to be fenced, because it may still run there",
            outlook="it is recovered after that",
            about=node,
        )
    elif state == "recovery" and not (service.shortage or service.node_check or service.replica_wait):
        yield WarningCode.NO_SUITABLE_NODE(
            sid,
            f"{sid} cannot be recovered",
            "bring a node back, or change the rules with `hacore edit`",
            cause=_explain_rejections(view, sid) or "no allowed node is online",
            outlook=f"{sid} starts as soon as a node can take it",
            about="" if view.rejections.get(sid) else node,
        )
    elif is_stopped_for_reboot(view, sid) or (is_start_due and node in manager.awaited_nodes):
        yield WarningCode.STOPPED_FOR_REBOOT(
            sid,
            f"{sid} was stopped for a reboot of {node}",
            outlook=f"the services of {node} start elsewhere if it does not return in time",
            about=node,
        )
    elif state == "freeze" and not manager.disarm:
        yield WarningCode.SERVICE_FROZEN(
            sid,
            f"{sid} is neither monitored nor recovered",
            _advise_thaw(view, node),
            cause=f"hacore has not finished its restart on {node}",
            about=node,
        )
    elif state is None and service.requested != "ignored" and not service.conflict:
        yield WarningCode.SERVICE_UNPROCESSED(sid, f"{sid} has not been taken up by the cluster yet")
    elif state == "new" and _is_unavailable(view, node):
        yield _describe_absent_node(view, sid, service)
        # The advised confirmation releases it only when the other nodes have searched for it.
        if any(_is_unavailable(view, other) for other, report in service.found.items() if not report):
            yield from _check_other_nodes(sid, service, None)


def _is_unavailable(view: ClusterView, node: str) -> bool:
    """Whether the node is unknown, offline or faulty."""
    if node not in view.nodes or view.nodes[node].state in OFFLINE_STATES:
        return True
    return bool(describe_defects(view.snapshot, node) or HANGS_REPORT.read(view.snapshot, node))


def _advise_repair(node: str) -> Remedy:
    return advise_command(f"if that lasts, repair {node}, or power it off and run", f"node fence {node} --already-off")


def _advise_thaw(view: ClusterView, node: str) -> Remedy:
    """Return what ends the freeze of a service whose LRM cannot do that; no advice if it can."""
    if _is_unavailable(view, node) or view.nodes[node].lock.owner != node:
        return _advise_repair(node)
    blocker = view.restart_blockers.get(node)
    if not blocker:
        return Remedy()
    error = _describe_error(view, blocker)
    return Remedy(f"that restart waits, because {error.text}", error.commands)


def _describe_error(view: ClusterView, sid: str) -> Finding:
    service = view.services[sid]
    places = join_texts(" or ", service.node, service.target)
    failure = view.find_last_failure(sid)
    cause = failure.describe(sid) if failure else ""
    if service.target:
        cause = join_texts("; ", "its node was changed during a live move", cause)
    remedy = advise_command("fix the cause, then run", f"stop {sid}", "; start it again afterwards")
    outlook = "nothing, until you act"
    if service.requested == "disabled" and not view.manager.services[sid].stop_tried:
        remedy = Remedy()
        outlook = "the stop is tried again"
    if failure:
        remedy = join_remedies(failure.advice, remedy)
    return WarningCode.SERVICE_ERROR(
        sid, f"{sid} could not be stopped, and may still run on {places}", remedy, cause, outlook
    )


def _describe_absent_node(view: ClusterView, sid: str, service: ServiceStatus) -> Finding:
    """Return why a new service is not started on a node that is offline or unknown."""
    node = service.node
    if node not in view.nodes:
        remedy = advise_command("run", f"remove {sid} --leave-running", " and add it on another node")
        name = node or "its node"
        return WarningCode.NO_SUITABLE_NODE(
            sid, f"{sid} is not started", remedy, cause=f"{name} is not a node of this cluster"
        )
    return WarningCode.WAITS_FOR_NODE(
        sid,
        f"{sid} waits for {node}, where it may already run",
        advise_command(f"if {node} is off, run", f"node fence {node} --already-off"),
        about="" if service.followed else node,
    )


def _check_start(view: ClusterView, sid: str, service: ServiceStatus) -> Findings:
    """Yield the first reason why the service is not started or moved, and whether it needs a restart."""
    busy = service.busy
    failure = view.problems.get(sid)
    record = view.manager.services.get(sid)
    is_kept_down = service.state == "started" and busy and busy.is_paused
    is_request_open = service.outcome is None or service.restart == "requested" or is_kept_down
    left_alone = f"{sid} is left alone on {service.node}"
    if elsewhere := list(_check_other_nodes(sid, service, failure)):
        yield from elsewhere
    elif busy and not busy.is_in_progress:
        yield WarningCode.SERVICE_LOCKED(
            sid, f"{left_alone}, because it has the lock '{busy.operation}'", busy.advice or "unlock it"
        )
    elif busy and is_request_open:
        reset = view.advise_fencing(service.node, "if it hangs")
        remedy = join_remedies("if dpkg asks a question there, answer it", reset) if busy.is_upgrade else ""
        yield WarningCode.WAITS_FOR_OPERATION(sid, f"{left_alone} until its {busy.operation} has ended", remedy)
    elif record and record.failed_stops:
        yield view.describe_stuck(sid, f"{sid} cannot be stopped on {service.node}", view.find_last_failure(sid))
    elif failure:
        yield failure
    elif service.start_order:
        yield _describe_start_order(view, sid, service.start_order)
    elif service.wait and not (service.node_check or service.observed == "down" or view.is_crashing(sid)):
        yield _describe_wait(sid, service.node, service.wait)
    elif service.returns_to and not service.failed_move:
        yield _describe_delayed_return(view, sid, service.returns_to)
    if record and record.is_move_held:  # it may have caused a later problem, so both are shown
        yield _describe_held_move(view, sid, record)
    elif record and service.failed_move:
        yield WarningCode.MOVE_FAILED(
            sid,
            f"{sid} could not be moved to {record.failed_target}",
            join_texts("; ", record.move_advice, f"to try now, run `hacore move {sid} {service.returns_to}`"),
            cause=service.failed_move,
            outlook="the move is retried after a pause",
        )
    if busy and busy.is_in_progress and not is_request_open:
        yield WarningCode.STEP_PENDING(sid, f"{left_alone} until its {busy.operation} has ended")
    if service.restart == "needed" and not service.conflict:
        yield WarningCode.RESTART_NEEDED(
            sid, f"{sid} still runs with its old configuration", f"run `hacore restart {sid}`"
        )


def _describe_wait(sid: str, node: str, wait: JobWait) -> Finding:
    outlook = f"it continues after a pause of {wait.pause_s:g} s" if wait.pause_s else ""
    return WarningCode.STEP_PENDING(sid, f"{sid} waits on {node}", cause=wait.reason.describe(sid), outlook=outlook)


def _describe_delayed_return(view: ClusterView, sid: str, node: str) -> Finding:
    counts = view.manager.failures[node]
    cause = f"{node} was offline recently" if "" in counts else f"a service or a check has failed on {node} recently"
    waits_s = [view.timing.failback_wait_s(max(counts.values()))]
    waits_s += [find_retry_wait_s(counts[other]) for other in view.rules.companions(sid) if other in counts]
    wait = format_age(max(waits_s))
    return WarningCode.RETURN_DELAYED(
        sid,
        f"{sid} has not returned to {node} yet",
        f"to return now, run `hacore move {sid} {node}`",
        cause,
        outlook=f"it returns when {node} has worked for up to {wait} without a failure",
        about=node,
    )


def _describe_start_order(view: ClusterView, sid: str, problem: str) -> Finding:
    """Return the finding of a start that waits for other services."""
    earlier = sorted(filterfalse(view.is_running, view.rules.direct_prerequisites.get(sid, ())))
    requires_all = all(sid in view.rules.required_by.get(other, ()) for other in earlier)
    about = " ".join(earlier) if requires_all else ""  # otherwise its wait may have a limit of its own
    for other in earlier:
        if other in view.resources and (state := view.resources[other].state) != "started":
            cause = f"{other} is {REQUEST_WORDS[state]}"
            return WarningCode.WAITS_FOR_SERVICE(sid, problem, f"run `hacore start {other}`", cause, about=about)
    remedy = f"if that lasts, run `hacore why {earlier[0]}`" if earlier else ""
    return WarningCode.WAITS_FOR_SERVICE(sid, problem, remedy, about=about)


def _describe_held_move(view: ClusterView, sid: str, record: ServiceRecord) -> Finding:
    node = record.node
    target = record.failed_target
    command = f"node drain {node}" if node in view.manager.maintenance else f"move {sid} {target} --restart"
    return WarningCode.MOVE_FAILED(
        sid,
        f"{sid} could not be stopped for its move to {target}",
        join_texts("; ", record.move_advice, f"fix the cause, then run `hacore {command}`"),
        cause=record.move_problem,
        outlook=f"it stays on {node} until you act",
    )


def _check_other_nodes(sid: str, service: ServiceStatus, failure: Finding | None) -> Findings:
    """Yield which report of another node keeps a new service from starting, and the ``failure`` of a node's check."""
    running, failed, missing = (
        [node for node, report in service.found.items() if report == answer] for answer in ("running", "unknown", "")
    )
    problem = f"{sid} is not started on {service.node}"
    about = ""
    remedy: str | Remedy
    if running:
        cause = f"{sid} already runs on {', '.join(running)}"
        remedy = f"stop it on {', '.join(running)}, or run `hacore remove {sid}` and add it with --node {running[0]}"
    elif failed and failure:
        cause = f"it may run on {', '.join(failed)}, and {failure.cause}"
        yield replace(failure, code=WarningCode.MAY_RUN_ELSEWHERE, problem=problem, cause=cause)
        return
    elif failed:
        cause = f"it may run on {', '.join(failed)}, where the check failed"
        remedy = "run `hacore doctor` there"
    elif missing:
        cause = f"{', '.join(missing)} has not reported yet whether it runs there"
        remedy = _advise_repair(missing[0])
        about = " ".join([service.node, *missing])
    else:
        return
    yield WarningCode.MAY_RUN_ELSEWHERE(sid, problem, remedy, cause, about=about)
    if failure:
        yield failure


def _check_health(sid: str, service: ServiceStatus) -> Findings:
    """Yield the result of the health check, the members that cannot be stopped or monitored, and absent members."""
    node = service.node
    cause = service.health_reason or ""
    if service.health == UNHEALTHY:
        reason = Reason(Cause.UNHEALTHY, sid, cause)
        failure = describe_failure(sid, f"{sid} fails its health check on {node}", reason, "it is restarted")
        yield replace(failure, code=WarningCode.SERVICE_UNHEALTHY)
    elif service.health == UNKNOWN:
        yield WarningCode.HEALTH_UNKNOWN(
            sid,
            f"{sid} has a health check that cannot be run on {node}, so a hang would not be noticed",
            "fix the check with `hacore edit`",
            cause,
        )
    elif service.health == STARTING:
        yield WarningCode.STEP_PENDING(
            sid, f"{sid} has been started on {node}, but has not passed its health check yet", cause=cause
        )
    if not service.state == service.requested == "started":
        return
    for member in service.members:
        subject = sid if member.id == sid else f"{member.id} of {sid}"
        if member.problem and member.state != FAILED:
            verb = "stopped, which would block a move" if member.state == STUCK else "monitored"
            yield WarningCode.MEMBER_STUCK(
                sid,
                f"on {service.node}, {subject} cannot be {verb}",
                f"see `hacore logs {member.id}`",
                cause=member.problem,
                outlook="hacore keeps trying",
            )
        elif service.running and member.state not in {"running", UNMONITORED}:
            yield WarningCode.STEP_PENDING(
                sid, f"{subject} is not started yet", f"a new member starts with `hacore restart {sid}`"
            )


def _check_departure(view: ClusterView, sid: str, service: ServiceStatus) -> Findings:
    """Yield a move that is being aborted or has failed recently, and the drain that waits for the service."""
    if service.state not in {"started", "error", "migrate", "relocate"}:
        return
    node = service.node
    record = view.manager.services[sid]
    if record.state == "migrate" and record.cancellation:
        remedy = "" if service.busy else view.advise_fencing(node, f"if that hangs, to recover all services of {node}")
        yield WarningCode.MOVE_CANCELLED(
            sid, f"the move of {sid} to {record.target} is being aborted", remedy, record.cancellation
        )
    is_recent = sid in view.manager.failures.get(record.failed_target, ())
    if record.was_stopped_for_move and is_recent and not (service.failed_move or record.is_move_held):
        yield WarningCode.MOVE_INTERRUPTED(
            sid,
            f"the move of {sid} to {record.failed_target} has failed, and may have interrupted it",
            f"see `hacore history {sid}`",
            record.move_problem,
            event=record.request_id,
        )
    if view.get_node_state(node) == "maintenance" or (view.is_online(node) and node in view.manager.maintenance):
        cause = _explain_rejections(view, sid)
        remedy = ""
        if cause and not service.shortage:
            is_forbidden = get_reason(view.rejections[sid], STRICT_RULE)
            fix = "change that rule with `hacore edit`" if is_forbidden else "make another node available"
            remedy = advise_command(
                f"{fix}, or run", f"stop {sid}", f", or end the drain with `hacore node resume {node}`"
            )
        problem = f"{sid} has not left {node}, which is being drained"
        yield WarningCode.BLOCKS_MAINTENANCE(sid, problem, remedy, cause, about="" if cause else node)
    if record.state in {"migrate", "relocate"} and service.last_failure and not service.problem:
        yield WarningCode.LAST_FAILURE(
            sid, f"the last operation on {sid} has failed on {node}", cause=service.last_failure
        )


def _check_request(view: ClusterView, sid: str, service: ServiceStatus) -> Findings:
    """Yield the advice for an operator who has just added or changed the service."""
    if absent := view.unsearched_nodes:
        yield WarningCode.NODES_UNCHECKED(
            sid,
            f"hacore is not online on {', '.join(absent)}, so it cannot check whether {sid} runs there already",
            "make sure that it does not",
        )
    if service.unmonitored == "no process":
        yield WarningCode.NOT_MONITORED(
            sid,
            f"{sid} is not monitored, because it has no process",
            f"run `hacore set {sid} --health-command COMMAND`, or declare what it starts with --holds",
        )
    elif members := [member.id for member in service.members if member.state == UNMONITORED]:
        yield WarningCode.NOT_MONITORED(
            sid,
            f"a failure of {join_names(members)} in {sid} would not be noticed, because no process shows it",
            f"run `hacore set {sid} --health-command COMMAND`, or declare what it starts with --holds",
        )


def check_side_effects(view: ClusterView) -> Findings:
    """Yield the undeclared side effects and the missing holds that keep services on their nodes."""
    for sid, found in unowned_of(view.snapshot).items():
        node = found.node
        code = WarningCode.HOLD_MISSING
        cause = found.describe(sid)
        remedy = Remedy(found.advise(sid))
        if found.names:
            code = WarningCode.SIDE_EFFECT
            cause, remedy = _explain_side_effects(view, sid, found)
        if not view.is_online(node):
            confirmation = advise_command(f"if {node} is powered off, run", f"node fence {node} --already-off")
            remedy = join_remedies(remedy, confirmation)
        yield code(sid, f"{sid} leaves {node} only if that node is reset or switched off", remedy, cause=cause)


def _explain_side_effects(view: ClusterView, sid: str, found: Unowned) -> tuple[str, Remedy]:
    """Return the cause, and a remedy with the complete declaration. That leaves out what was never seen."""
    kept = [name for name in view.resources[sid].holds if name not in {NOTHING, *found.missing}]
    options = " ".join(f"--holds {shlex.quote(name)}" for name in [*kept, *found.names])
    declaration = f"run `hacore set {sid} {options}`"
    cause = found.describe(sid)
    if found.missing:
        cause += f"; {describe_missing(sid, found.missing, found.node)}"
    if starter := view.lrms[found.node].holds.get(sid, NO_HOLDS).starter:
        cause += f"; {starter.text}, so it could run twice after a failover"
        declaration = join_texts("; then ", starter.advice, declaration)
    return cause, Remedy(f"{found.advise(sid)}; if it belongs to {sid}, {declaration}", (found.command,))


def _check_unknown_holds(view: ClusterView, sid: str, service: ServiceStatus) -> Findings:
    states = view.lrms[service.node].holds.get(sid, NO_HOLDS).states
    declared = view.resources[sid].holds if service.running and sid in view.resources else []
    if unknown := [name for name in declared if states.get(name) is HoldState.UNKNOWN]:
        yield WarningCode.HOLD_UNKNOWN(
            sid,
            f"it is unknown whether {sid} still has {join_names(unknown)}, so a failure would not be noticed",
            f"check that on {service.node}; for a container, start its engine",
        )


def check_second_copy(view: ClusterView, copy: SecondCopy) -> Findings:
    sid = copy.service
    node = copy.node
    age_s = view.time_of_day_s - copy.at_s
    subject = f"{', '.join(copy.members)} in {sid}" if copy.members else sid
    name = f"a second copy of {subject}"
    remedy = "check its data, and run `hacore doctor` there to find what has started it"
    if copy.is_on_own_node:
        name = f"{subject}, which hacore had not started,"
        remedy = f"check its data; to work on it by hand, first run `hacore set {sid} --state unmanaged`"
    if copy.state == "stuck":
        yield WarningCode.SECOND_COPY_RUNNING(
            sid,
            f"{name} runs on {node} and CANNOT BE STOPPED",
            join_remedies(f"stop it there now, or power {node} off", copy.advice),
            cause=copy.problem or "the stop was interrupted",
        )
    elif copy.may_run:
        yield WarningCode.SECOND_COPY_RUNNING(sid, f"{name} runs on {node}, and is being stopped")
    elif age_s < COPY_WARNING_S:
        end = f"was stopped on {node}" if copy.state == "stopped" else f"ran on {node} until"
        advice = join_remedies(remedy, advise_command("to end this warning, run", f"node dismiss {sid}"))
        problem = f"{name} {end} {format_age(age_s)} ago"
        yield WarningCode.SECOND_COPY_ENDED(sid, problem, advice, event=f"{node} {copy.count}")


def check_replica(replica: ReplicaStatus) -> Findings:
    sid = replica.service
    name = f"the replica of {replica.name} on {replica.node}"
    device = replica.device
    if device and device.risk:
        yield WarningCode.REPLICA_UNSAFE(sid, f"{name} is unsafe", cause=device.risk)
    if device and device.is_suspended:
        yield WarningCode.REPLICA_SUSPENDED(
            sid,
            f"reads and writes of {name} wait for its peer, or for the store",
            "check the link, and `hacore doctor`",
        )
    if device and device.link == "split_brain":
        yield WarningCode.REPLICA_SPLIT_BRAIN(
            sid, f"{name} has a split brain, and is not replicated", "discard the data of the outdated replica"
        )
    elif replica.problem or (device and device.link not in {"connected", "resyncing"}):
        state = f"is {device.link}" if device else f"cannot be inspected: {replica.problem}"
        yield WarningCode.REPLICA_DISCONNECTED(
            sid, f"{name} {state}", "check the link, and `hacore doctor` on both nodes"
        )
    outlook = ""
    if device and device.link == "resyncing" and not device.is_current:
        percent = device.synced_percent or 0
        outlook = f"it is being resynchronised: {percent} % done"
    if outlook or not replica.is_current:
        yield WarningCode.REPLICA_OUTDATED(
            sid, f"{name} is outdated, so {sid} cannot start there until it is resynchronised", outlook=outlook
        )
