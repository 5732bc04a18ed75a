"""The findings of moves that have failed, wait, or are still to come."""

from __future__ import annotations

from msgspec.structs import replace

from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.failure_findings import describe_evacuation, foresee_fencing
from hacore.admin.explain.status_types import ServiceStatus
from hacore.admin.explain.vocabulary import (
    find_node_state,
)
from hacore.core.documents.manager_status import ServiceRecord
from hacore.core.findings.codes import Finding, Findings, WarningCode
from hacore.core.findings.phrases import Remedy, advise_command, format_age, join_texts
from hacore.core.findings.traits import Source
from hacore.core.manager.placement.filters import ROOM, STRICT_RULE, get_reason
from hacore.core.manager.remedies import find_retry_wait_s, find_stable_run_s
from hacore.core.protocol.reasons import Cause, Reason


def check_departure(view: ClusterView, sid: str, service: ServiceStatus) -> Findings:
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
        yield _describe_drain_wait(view, sid, service)
    if record.state in {"migrate", "relocate"} and service.last_failure and not service.problem:
        yield WarningCode.LAST_FAILURE(
            sid, f"the last operation on {sid} has failed on {node}", cause=service.last_failure
        )


def _describe_drain_wait(view: ClusterView, sid: str, service: ServiceStatus) -> Finding:
    node = service.node
    problem = f"{sid} has not left {node}, which is being drained"
    machine = Source.MACHINE.identify(node)
    rejections = explain_rejections(view, sid)
    if rejections is None:
        return WarningCode.BLOCKS_MAINTENANCE(sid, problem, about=node, caused_by=machine)
    remedy = Remedy()
    if not service.shortage:
        is_forbidden = get_reason(view.rejections[sid], STRICT_RULE)
        fix = "change that rule with `hacore edit`" if is_forbidden else "make another node available"
        remedy = advise_command(f"{fix}, or run", f"stop {sid}", f", or end the drain with `hacore node resume {node}`")
    blocked = WarningCode.BLOCKS_MAINTENANCE(sid, problem, remedy, rejections.text, caused_by=machine)
    return replace(blocked, failure=rejections)


def describe_held_move(view: ClusterView, sid: str, record: ServiceRecord) -> Finding:
    node = record.node
    target = record.failed_target
    command = f"node drain {node}" if node in view.manager.maintenance else f"move {sid} {target} --restart"
    outlook = f"it stays on {node} until you act"
    if node in view.manager.list_evacuated():
        outlook = describe_evacuation(node)
    elif not view.is_running(sid) and (fencing := foresee_fencing(view, sid)):
        outlook = "" if sid in view.problems else f"it is started again on {node}; {fencing}"  # a failure states that
    return WarningCode.MOVE_FAILED(
        sid,
        f"{sid} could not be stopped for its move to {target}",
        join_texts("; ", record.move_advice, f"fix the cause, then run `hacore {command}`"),
        cause=record.move_problem,
        outlook=outlook,
    )


def describe_delayed_return(view: ClusterView, sid: str, node: str) -> Finding:
    """Return the finding of a service that the master is going to move to the node, when its delays have ended."""
    causes = []
    conditions = []
    caused_by = Source.MACHINE.identify(node)
    companions = view.rules.companions(sid)
    if crashing := next(filter(view.is_crashing, (sid, *companions)), ""):
        stable_s = find_stable_run_s(view.manager.crash_loops[crashing], view.timing)
        causes.append(f"{crashing} has crashed recently")
        conditions.append(f"{crashing} has run for {format_age(stable_s)} without a crash")
        caused_by = Source.SERVICE.identify(crashing)
    if counts := view.manager.failures.get(node):
        fault = f"{node} was offline" if "" in counts else f"a service or a check has failed on {node}"
        waits_s = [view.timing.failback_wait_s(max(counts.values()))]
        waits_s += [find_retry_wait_s(counts[other]) for other in companions if other in counts]
        causes.append(f"{fault} recently")
        conditions.append(f"{node} has worked for up to {format_age(max(waits_s))} without a failure")
    condition = ", and ".join(conditions) or "the starts and moves before it have ended"
    return WarningCode.RETURN_DELAYED(
        sid,
        f"{sid} has not returned to {node} yet",
        f"to return now, run `hacore move {sid} {node}`",
        ", and ".join(causes),
        outlook=f"it returns when {condition}",
        about="" if crashing else node,
        caused_by=caused_by,
    )


def explain_rejections(view: ClusterView, sid: str) -> Reason | None:
    """Return why the nodes cannot take a service that needs one, apart from memory; None if one can."""
    if sid not in view.rejections:
        return None
    reasons = [rejection.reason for rejection in view.rejections[sid] if rejection.filter is not ROOM]
    for name, node in view.nodes.items():
        if node.member and node.state != "online":
            reasons.append(f"{name} is {find_node_state(view, name)}")
    return Reason(Cause.OTHER, sid, "; ".join(reasons)) if reasons else None
