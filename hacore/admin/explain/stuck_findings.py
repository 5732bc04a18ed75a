"""The findings of a service that cannot be stopped, and whether its node is fenced for that."""

from __future__ import annotations

from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.failure_findings import describe_evacuation, find_last_failure
from hacore.core.findings.codes import Finding, Findings, WarningCode
from hacore.core.findings.phrases import Remedy, advise_command, join_remedies, join_texts
from hacore.core.manager.remedies import explain_sparing_for_stop


def check_sparing(view: ClusterView, sid: str) -> Findings:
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


def check_evacuation(view: ClusterView, sid: str, node: str) -> Findings:
    """Yield that the node of a failed service is about to be fenced, because its stop fails, or why it is not."""
    stuck = view.manager.stuck.get(node)
    if stuck is None or sid not in stuck.services:
        return
    if stuck.obstacle:
        text = f"{sid} cannot be stopped, but {node} is not fenced"
        yield WarningCode.SERVICE_PROBLEM(sid, text, view.advise_fencing(node, "to recover it now"), stuck.obstacle)
    else:
        outlook = describe_evacuation(node)
        text = f"{sid} has failed, and cannot be stopped, so {node} is going to be fenced"
        yield WarningCode.SERVICE_PROBLEM(sid, text, outlook=outlook)


def describe_error(view: ClusterView, sid: str) -> Finding:
    service = view.services[sid]
    places = join_texts(" or ", service.node, service.target)
    failure = find_last_failure(view, sid)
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
