"""The findings of services that cannot be started, monitored or stopped."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from hacore.admin.explain.run_evidence import EvidenceView
from hacore.admin.explain.status_types import ServiceStatus
from hacore.core.documents.manager_status import ServiceRecord
from hacore.core.documents.names import join_names
from hacore.core.documents.node_reports import (
    ServiceProblem,
    find_failed_check,
    find_problem,
)
from hacore.core.findings.codes import Finding, WarningCode
from hacore.core.findings.phrases import Remedy, join_remedies, join_texts
from hacore.core.manager.remedies import explain_sparing_for_stop
from hacore.core.manager.standbys import Readiness
from hacore.core.protocol.reasons import Cause, Reason


def find_failures(view: EvidenceView) -> dict[str, Finding]:
    """Return, by service, why it cannot be started or monitored at present."""
    lrms = {node: view.lrms[node] for node in view.manager.nodes}
    problems = {}
    for sid, record in view.manager.services.items():
        if record.state == "new":
            if failed_check := find_failed_check(view.snapshot, view.manager, sid, record):
                node, reason = failed_check
                text = f"{sid} is not started, because it is unknown whether it runs already"
                remedy = "if the service is configured wrongly, run `hacore edit`"  # it has no output yet
                failure = describe_failure(sid, node, text, reason, "the check is repeated", remedy=remedy)
                problems[sid] = replace(failure, cause=f"the check of {sid} fails on {node}: {failure.cause}")
        elif stop := describe_failing_stop(view, sid, record):
            problems[sid] = stop
        elif problem := find_problem(lrms, record, sid):
            problems[sid] = _describe_problem(view, sid, problem, record)
        elif record.state in {"request_stop", "stopped"}:  # the record keeps its failed nodes
            continue
        elif record.failed_nodes or (record.failed_cycles and record.state == "started"):
            last_node = find_failed_node(view, sid, record.node)
            problems[sid] = describe_failure(sid, last_node, describe_attempts(view, sid, record.failed_nodes))
    return problems


def describe_attempts(view: EvidenceView, sid: str, nodes: Sequence[str]) -> str:
    """Return that the service did not work on these nodes; without any, that it worked nowhere."""
    where = join_names(dict.fromkeys(nodes))
    if view.is_crashing(sid):  # the master counts crashes as failed starts, but the service has run
        return f"{sid} has failed on " + (where or "every node that was tried")
    return f"{sid} could not be started on " + (where or "any node")


def describe_restart(view: EvidenceView, sid: str) -> str:
    """Return the outlook of a service that is down; "" if the warning of its crash loop states the pause."""
    return "" if view.is_crashing(sid) and view.manager.crash_loops[sid].is_down else describe_pause(view, sid)


def describe_pause(view: EvidenceView, sid: str) -> str:
    """Return that the service is started again, and after which pause, if its node has reported one."""
    pause_s = view.get_pause_s(sid, Cause.CRASH_PAUSE)
    return f"it is started again after a pause of {pause_s:g} s" if pause_s else "it is started again"


def describe_failing_stop(view: EvidenceView, sid: str, record: ServiceRecord) -> Finding | None:
    """Return why the service cannot be stopped for the shutdown of its node; None if no such stop has failed."""
    lrm = view.lrms[record.node]
    problem = lrm.problems.get(sid)
    if not (problem and problem.is_for_shutdown and view.has_current_report(record.node)) or lrm.mode == "active":
        return None
    text = f"{sid} cannot be stopped for the shutdown of {record.node}"
    outlook = f"the stop is retried, and {record.node} is reset if it keeps failing"
    return replace(describe_stuck(view, sid, text, problem.reason), outlook=outlook)


def find_last_failure(view: EvidenceView, sid: str) -> Reason | None:
    """Return why the last operation on the service has failed on its node; None if it has not."""
    problem = view.lrms[view.manager.services[sid].node].problems.get(sid)
    return problem.reason if problem else None


def describe_stuck(view: EvidenceView, sid: str, text: str, cause: Reason | None) -> Finding:
    """Return the finding of a service whose stop has failed, and is repeated."""
    node = view.manager.services[sid].node
    problem = f"{text}, and may still run"
    if node in view.manager.list_evacuated():  # an operator's fencing would end the healthy services
        return describe_failure(sid, node, problem, cause, describe_evacuation(node))
    remedy = view.advise_fencing(node, "to recover it elsewhere")
    outlook = join_texts("; ", "the stop is retried", foresee_fencing(view, sid))
    return describe_failure(sid, node, problem, cause, outlook, remedy=remedy)


def foresee_fencing(view: EvidenceView, sid: str) -> str:
    """Return that the node of a service that is down is fenced if its stop keeps failing; "" if that is not expected.

    The master decides that only after ``STUCK_AFTER_S``: see :mod:`hacore.core.manager.evacuation`.
    """
    manager = view.manager
    record = manager.services[sid]
    node = record.node
    is_wanted = sid in view.resources and view.resources[sid].state == "started" and record.state == "started"
    if not (is_wanted and view.state.settings.recover_stuck) or manager.disarm or manager.shutdown:
        return ""
    if node in manager.stuck:  # the master's verdict has a finding of its own
        return ""
    if not any(standby.readiness is Readiness.READY for standby in view.standbys.get(sid, {}).values()):
        return ""
    if explain_sparing_for_stop(view.snapshot, manager, view.votes, node, manager.overcome_failures):
        return ""
    return f"if its stop keeps failing, the healthy services leave {node}, and {node} is fenced"


def describe_unhealthy(sid: str, service: ServiceStatus) -> Finding:
    """Return the finding of a service whose health check has failed."""
    reason = Reason(Cause.UNHEALTHY, sid, service.health_reason or "")
    node = service.node
    failure = describe_failure(sid, node, f"{sid} fails its health check on {node}", reason, "it is restarted")
    return replace(failure, code=WarningCode.SERVICE_UNHEALTHY)


def describe_evacuation(node: str) -> str:
    """Return the next step for a node on which a failed service cannot be stopped."""
    return f"{node} is fenced when its healthy services have left"


def find_failed_node(view: EvidenceView, sid: str, own: str) -> str:
    """Return the node of the service's last known failure. Of nodes that only count exits, its ``own`` comes first."""
    if record := view.manager.services.get(sid):
        if problem := find_problem({node: view.lrms[node] for node in view.manager.nodes}, record, sid):
            return problem.node
        if record.failed_nodes:
            return record.failed_nodes[-1]
    return next((node for node in (own, *view.manager.nodes) if view.lrms[node].get_report(sid).exits), own)


def advise_reading_logs(sid: str, node: str) -> str:
    """Return the advice to read a log. It names the node, because a failing service may have moved on by then."""
    return f"see `hacore logs {sid} --node {node}`"


def _advise_on_failure(sid: str, node: str, reason: Reason | None) -> str:
    """Return what to do about a service that does not work. Without any other advice, that is to read its log."""
    if reason and reason.advice:
        return reason.advice
    advice = advise_reading_logs(sid, node)
    if reason and reason.code is Cause.UNHEALTHY:  # the log has nothing about a check of the wrong address
        return f"if the health check is wrong, correct it with `hacore edit`; otherwise {advice}"
    return advice


def describe_failure(
    sid: str, node: str, text: str, reason: Reason | None = None, outlook: str = "", *, remedy: str | Remedy = ""
) -> Finding:
    """Return the finding of a service that has failed on the node. ``remedy`` follows the advice of the reason."""
    cause = ""
    if reason:
        cause = reason.describe(sid)
    if reason and reason.advice:
        remedy = join_remedies(reason.advice, remedy)
    finding = WarningCode.SERVICE_PROBLEM(sid, text, remedy or _advise_on_failure(sid, node, reason), cause, outlook)
    return replace(finding, failure=reason)


def _describe_problem(view: EvidenceView, sid: str, problem: ServiceProblem, record: ServiceRecord) -> Finding:
    """Return what is wrong with the service, and what hacore does about it."""
    node = problem.node
    reason = problem.reason
    if problem.is_cleanup:
        return describe_stuck(view, sid, f"{sid} has failed on {node}, cannot be stopped", reason)
    if problem.failed_at_s is None:
        return describe_failure(
            sid, node, f"{sid} cannot be monitored on {node}", reason, "it is left alone, and checked again"
        )
    fencing = foresee_fencing(view, sid) if record.is_move_held else ""  # the stop for that move has failed
    if not problem.has_start_failed:
        outlook = join_texts("; ", describe_restart(view, sid), fencing)
        return describe_failure(sid, node, f"{sid} has failed on {node}", reason, outlook)
    nodes = [] if record.failed_cycles else [*record.failed_nodes, node]
    pause_s = view.get_pause_s(sid, Cause.RETRY_PAUSE)
    left_s = problem.failed_at_s + pause_s - view.time_of_day_s
    if pause_s and left_s >= 1:
        outlook = f"another attempt in {left_s:.0f} s"
    elif view.is_crashing(sid):
        outlook = ""  # a pause may come first, which the warning of the crash loop states
    else:
        outlook = "another attempt follows"
    outlook = join_texts("; ", outlook, fencing)
    failure = describe_failure(sid, node, describe_attempts(view, sid, nodes), reason, outlook)
    return failure if {*nodes} == {node} else replace(failure, cause=f"on {node}, {failure.cause}")
