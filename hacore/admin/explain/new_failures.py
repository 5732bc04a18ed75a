"""The failures of a service since a command has begun. Two views show these even if a later attempt has succeeded."""

from __future__ import annotations

from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.failure_findings import describe_failure, describe_unhealthy, foresee_fencing
from hacore.core.documents.checks import STARTING, UNHEALTHY
from hacore.core.documents.lrm_status import LrmStatus
from hacore.core.documents.node_reports import find_last_reason
from hacore.core.findings.codes import Findings
from hacore.core.findings.phrases import join_texts

_NO_REPORT = LrmStatus()


def is_serving(view: ClusterView, sid: str) -> bool:
    """Whether the service runs, after a restart if one is requested, and no health check objects or is awaited."""
    service = view.services[sid]
    return service.running and service.restart != "requested" and service.health not in {STARTING, UNHEALTHY}


def has_old_results(sid: str, view: ClusterView) -> bool:
    """Whether the node's report is about earlier health checks of the service."""
    return view.lrms[view.services[sid].node].get_report(sid).check_version != view.resources[sid].check_version


def list_new_failures(before: ClusterView, view: ClusterView, sid: str) -> Findings:
    """Yield the failures that the nodes have reported since ``before``, of a service that should run."""
    service = view.services[sid]
    node = service.node
    exits = view.lrms[node].get_report(sid).exits - before.lrms.get(node, _NO_REPORT).get_report(sid).exits
    was_serving = sid in before.services and is_serving(before, sid)
    is_restart = sid in before.resources and view.resources[sid].restart_version > before.resources[sid].restart_version
    # A restart often follows a crash that the node has yet to report. That one says nothing about the new run.
    is_former_run = is_restart and view.lrms[node].get_report(sid).version < view.resources[sid].restart_version
    had_unreported_end = is_restart and sid in before.evidence and not was_serving
    former_exits = 1 if is_former_run or had_unreported_end else 0
    if not service.running:  # otherwise the problem may be that of an earlier move
        yield from _list_new_problems(before, view, sid, counts_crashes=not is_former_run or exits > former_exits)
    if service.restart == "requested":  # the other reports are about the former run
        return
    was_unhealthy = sid in before.services and before.services[sid].health == UNHEALTHY
    if service.health == UNHEALTHY and not (was_unhealthy or has_old_results(sid, view)):
        yield describe_unhealthy(sid, service)
    if exits > former_exits:
        when = "" if was_serving else " just after its start"
        loop = view.manager.crash_loops.get(sid)
        is_first = not (former_exits or sid in before.manager.crash_loops)  # a loop keeps only its first cause
        yield describe_failure(
            sid, node, f"{sid} has failed on {node}{when}", loop.first_cause if loop and is_first else None
        )


def _list_new_problems(before: ClusterView, view: ClusterView, sid: str, *, counts_crashes: bool) -> Findings:
    """Yield the operations that have failed. Without ``counts_crashes``, only starts, stops and checks count."""
    record = view.manager.services[sid]
    is_retried = record.has_failed_starts or view.services[sid].outcome == "unknown"
    for node, lrm in view.lrms.items():
        problem = lrm.problems.get(sid)
        is_new = problem != before.lrms.get(node, _NO_REPORT).problems.get(sid)
        if problem and is_new and (counts_crashes or is_retried or problem.tries):
            yield describe_failure(sid, node, f"{sid} has failed on {node}", problem.reason)


def explain_failed_move(view: ClusterView, sid: str, target: str) -> str:
    """Return how the move of a service to the target has ended, as the predicate of a sentence about that move."""
    record = view.manager.services[sid]
    if record.failed_target == target and record.move_problem:
        fencing = foresee_fencing(view, sid) if record.is_move_held and not view.is_running(sid) else ""
        return join_texts("; ", f"failed on {record.node}: {record.move_problem}", record.move_advice, fencing)
    for node in (record.node, target):
        if reason := find_last_reason(view.snapshot, sid, node):
            return f"failed on {node}: {reason}"
    return f"failed, was undone, or gave way to a recovery; see `hacore why {sid}`"
