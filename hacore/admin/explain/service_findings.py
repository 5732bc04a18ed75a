"""The findings of one service: whether it runs and is healthy, and those of the modules for its other topics."""

from __future__ import annotations

from msgspec.structs import replace

from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.failure_findings import (
    advise_reading_logs,
    describe_failing_stop,
    describe_failure,
    describe_pause,
    describe_restart,
    describe_unhealthy,
    find_failed_node,
    find_last_failure,
)
from hacore.admin.explain.hold_findings import check_unknown_holds
from hacore.admin.explain.move_findings import check_departure
from hacore.admin.explain.service_outages import mark_outage
from hacore.admin.explain.status_types import MonitoringGap, ServiceStatus
from hacore.admin.explain.stop_findings import check_stop_waits
from hacore.admin.explain.stuck_findings import check_evacuation, check_sparing
from hacore.admin.explain.vocabulary import (
    STORED_SERVICE_WORDS,
    may_run_after_failure,
)
from hacore.admin.explain.wait_findings import check_placement, check_relations, check_start, check_state
from hacore.core.documents.checks import FAILED, STARTING, STUCK, UNHEALTHY, UNKNOWN, UNMONITORED, UNOBSERVED, is_ready
from hacore.core.documents.manager_status import UNREADABLE
from hacore.core.documents.names import join_names
from hacore.core.findings.codes import Finding, Findings, WarningCode
from hacore.core.findings.traits import Source
from hacore.core.manager.remedies import find_stable_run_s
from hacore.core.protocol.reasons import Cause, Reason


def check_service(view: ClusterView, sid: str, service: ServiceStatus) -> list[Finding]:
    """Return the findings of a service. If it is down, those that describe its outage have the same cause."""
    return mark_outage(view, sid, list(_check_topics(view, sid, service)))


def _check_topics(view: ClusterView, sid: str, service: ServiceStatus) -> Findings:
    yield from _check_transition(view, sid, service)
    yield from check_placement(view, sid, service)
    yield from check_relations(view, sid, service)
    if service.conflict:
        yield WarningCode.SERVICE_CONFLICT(sid, service.conflict)
    state_obstacles = list(check_state(view, sid, service))
    yield from state_obstacles
    if not state_obstacles:
        yield from check_start(view, sid, service)
    elif service.state == "freeze" and (stop := describe_failing_stop(view, sid, view.manager.services[sid])):
        yield stop
    yield from check_sparing(view, sid)
    yield from check_evacuation(view, sid, service.node)
    if view.is_crashing(sid):
        loop = view.manager.crash_loops[sid]
        outlook = f"it counts as stable after a run of {find_stable_run_s(loop, view.timing):g} s"
        if loop.is_down:
            outlook = describe_pause(view, sid)
        problem = f"{sid} has failed {loop.crashes} times in a row"
        failure = describe_failure(sid, find_failed_node(view, sid, service.node), problem, loop.first_cause, outlook)
        yield replace(failure, code=WarningCode.CRASH_LOOP)
    yield from _check_health(sid, service)
    yield from check_unknown_holds(view, sid, service)
    yield from check_departure(view, sid, service)
    yield from _check_request(view, sid, service)
    yield from _check_needs(view, sid, service)
    if service.state:
        yield from check_stop_waits(view, sid)


def _check_needs(view: ClusterView, sid: str, service: ServiceStatus) -> Findings:
    """Yield a failing check that a running service needs on its node."""
    if not service.running:
        return
    for name, report in view.state.placement.checks.of_service(sid, service.node).items():
        if report.state == "failing":
            outlook = "services that need this check move as soon as another node passes it"
            problem = f"{sid} runs, but cannot work without {name}"
            check = Source.CHECK.identify(name)
            unmet = WarningCode.NEED_UNMET(sid, problem, outlook=outlook, about=name, caused_by=check)
            yield replace(unmet, is_outage=True)
            return


def _check_transition(view: ClusterView, sid: str, service: ServiceStatus) -> Findings:
    """Yield in which state a service is that is not as requested, and why it is down or may be."""
    node = service.node
    state = service.state
    requested = service.requested
    if state is None or state == UNREADABLE or (state == "stopped" and requested in {"stopped", "disabled"}):
        return
    if not state == requested == "started":
        now = "about to be stopped or released" if state == "started" else STORED_SERVICE_WORDS[state]
        place = f"from {node} to {service.target}" if state in {"migrate", "relocate"} else f"on {node}"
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
            caused_by=Source.MACHINE.identify(node),
        )
    elif service.observed and (failure := view.evidence[sid].failure):
        outlook = "" if may_run_after_failure(view, sid) else describe_restart(view, sid)  # its stop comes first
        yield describe_failure(sid, node, f"{sid} is down on {node}", failure, outlook)
    elif service.observed and view.evidence[sid].pending_parts:
        yield _describe_repair(view, sid, node)
    elif crash := _find_early_crash(view, sid):
        yield describe_failure(sid, node, f"{sid} is not ready on {node}, and has crashed during its start", crash)
    elif cause := reason or view.explain_unobserved_start(sid):
        yield _describe_doubt(view, sid, service, cause)


def _describe_repair(view: ClusterView, sid: str, node: str) -> Finding:
    """Return the finding of a service whose parts are restarted in place. Their wait is no cause."""
    parts = join_names([part or sid for part in view.evidence[sid].pending_parts])
    loop = view.manager.crash_loops.get(sid)
    failure = find_last_failure(view, sid) or (loop.first_cause if loop else None)
    outlook = f"it counts as running when the start of {parts} has ended"
    if view.get_pause_s(sid, Cause.CRASH_PAUSE):
        outlook = describe_restart(view, sid)
    return describe_failure(sid, node, f"{sid} is being started again on {node}", failure, outlook)


def _find_early_crash(view: ClusterView, sid: str) -> Reason | None:
    """Return why a group was repaired before all its members were ready, while they are still not; else None."""
    record = view.manager.services[sid]
    lrm = view.lrms[record.node]
    id_ = record.request_id
    if record.state != "started" or record.running or lrm.get_answer(id_).result != "success":
        return None
    loop = lrm.get_answer(id_).crash_loop
    return None if not loop or loop.is_looping or is_ready(lrm.get_answer(id_).health) else loop.first_cause


def _describe_doubt(view: ClusterView, sid: str, service: ServiceStatus, cause: str) -> Finding:
    """Return the warning for a service that may be down."""
    node = service.node
    outlook = ""
    problem = f"it is unknown whether {sid} runs on {node}"
    remedy = "if that lasts, run `hacore doctor` there"
    parts = view.lrms[node].get_answer(service.request_id or "").health
    if service.state == "recovery":
        problem = f"it is unknown whether {sid} runs"
        remedy = "check that in Proxmox VE"
    elif view.has_current_report(node) and any(part.state == UNOBSERVED for part in parts.values()):
        outlook = f"{node} is checking that"
        remedy = advise_reading_logs(sid, node)
    if service.state == "recovery" or view.has_current_report(node):
        return WarningCode.REPORT_OUTDATED(sid, problem, remedy, cause, outlook)
    return WarningCode.REPORT_OUTDATED(sid, problem, remedy, cause, about=node, caused_by=Source.MACHINE.identify(node))


def _check_health(sid: str, service: ServiceStatus) -> Findings:
    """Yield the result of the health check, the members that cannot be stopped or monitored, and absent members."""
    node = service.node
    cause = service.health_reason or ""
    if service.health == UNHEALTHY:
        yield describe_unhealthy(sid, service)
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
                advise_reading_logs(member.id, node),
                cause=member.problem,
                outlook="hacore keeps trying",
                item=member.id,
            )
        elif service.running and member.state not in {"running", UNMONITORED}:
            yield WarningCode.STEP_PENDING(
                sid, f"{subject} is not started yet", f"a new member starts with `hacore restart {sid}`", item=member.id
            )


def _check_request(view: ClusterView, sid: str, service: ServiceStatus) -> Findings:
    """Yield the advice for an operator who has just added or changed the service."""
    if absent := view.unsearched_nodes:
        yield WarningCode.NODES_UNCHECKED(
            sid,
            f"hacore is not online on {', '.join(absent)}, so it cannot check whether {sid} runs there already",
            "make sure that it does not",
        )
    if service.unmonitored is MonitoringGap.NO_PROCESS:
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
