"""Answers ``hacore why waiting``: the obstacles among the conditions, and a service's last entries in the history."""

from __future__ import annotations

from collections.abc import Sequence

from hacore.admin.explain.cluster_view import ClusterView, ServiceStatus
from hacore.admin.explain.codes import Condition, Subject, WarningCode
from hacore.admin.explain.conditions import find_conditions, find_obstacles
from hacore.admin.explain.why import Answer, Evidence, build_answer, describe_course, require_service
from hacore.admin.explain.wording import join_names
from hacore.core.documents.schema import RESOURCES
from hacore.node.history.cluster_history import ClusterHistory

MAX_SUBJECTS_PER_CODE = 3
"""The answer for the whole cluster only names further subjects with the same condition."""
FAILURE_EVENTS = ("service_exited", "start_failed", "stop_failed", "move_failed", "operation_failed", "member_failed")


def explain_waiting(view: ClusterView, history: ClusterHistory, sid: str) -> Answer:
    """Explain what a service, or with "" the cluster, waits for. Raises NotFoundError.

    The obstacles are the summary. The steps are the service's last decision and failures, and the warnings that nothing
    waits for.
    """
    may_hide_services = any(part.blocks or part.document == RESOURCES for part in view.invalid)
    if sid and not may_hide_services:
        require_service(view.snapshot, sid)
    steps = [
        Evidence(view.time_of_day_s, f"warning: {condition.text}")
        for condition in find_conditions(view)
        if condition.code.is_warning and not condition.code.is_waited_for
        if not sid or condition.is_about(Subject.SERVICE, sid)
    ]
    if sid:
        last_entries = [*history.find(sid, "service_state")[-1:], *history.find(sid, *FAILURE_EVENTS)[-2:]]
        steps += describe_course(history, last_entries, sid)
    return build_answer(_summarise(view, sid), view.time_of_day_s, steps)


def _summarise(view: ClusterView, sid: str) -> str:
    obstacles = find_obstacles(view, sid)
    if not sid:
        reasons = "; ".join(_abbreviate(obstacles))
        return f"the cluster waits: {reasons}." if reasons else "the cluster waits for nothing."
    if obstacles:
        return f"{sid} waits: {'; '.join(obstacle.text for obstacle in obstacles)}."
    return f"{sid} waits for nothing: {_describe_settled(sid, view.services.get(sid))}."


def _abbreviate(obstacles: Sequence[Condition]) -> list[str]:
    """Return the texts; beyond MAX_SUBJECTS_PER_CODE subjects with the same code, only their names."""
    subjects: dict[WarningCode, dict[str, None]] = {}
    for obstacle in obstacles:
        subjects.setdefault(obstacle.code, {})[obstacle.subject] = None
    first = {code: list(names)[:MAX_SUBJECTS_PER_CODE] for code, names in subjects.items()}
    texts = [obstacle.text for obstacle in obstacles if obstacle.subject in first[obstacle.code]]
    if others := {obstacle.subject for obstacle in obstacles if obstacle.subject not in first[obstacle.code]}:
        texts.append(f"there are such reasons for {join_names(sorted(others))}, too")
    return texts


def _describe_settled(sid: str, service: ServiceStatus | None) -> str:
    if service is None:
        return "no valid document names it; see `hacore status`"
    if service.state is None:
        return "it is ignored, as requested"
    if service.requested != "started":
        return f"it is stopped, as requested; to start it, run `hacore start {sid}`"
    if service.exits:
        return f"it runs on {service.node}; unexpected exits so far: {service.exits}; see `hacore logs {sid}`"
    return f"it runs on {service.node}"
