"""The sentences with which a command reports that its goal is reached."""

from __future__ import annotations

from collections.abc import Iterable

from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.status_types import MonitoringGap
from hacore.admin.explain.vocabulary import REQUEST_WORDS
from hacore.core.documents.names import join_names

MAX_NAMED = 5
"""The outcome of a change counts the services in a state, if there are more than this."""


def describe_services(sids: Iterable[str], view: ClusterView) -> str:
    """Return the sentence for services that are in their requested states."""
    words = {**REQUEST_WORDS, "started": "running"}
    states = {sid: words[view.resources[sid].state] for sid in sids}
    for sid, state in states.items():
        if state == "running" and view.services[sid].unmonitored is MonitoringGap.NO_PROCESS:
            states[sid] = "unmonitored"
    if len(states) == 1:
        ((sid, state),) = states.items()
        required_by = view.resources.keys() & view.dependents.get(sid, ())
        dependents = sorted(other for other in required_by if view.resources[other].state == "started")
        if state == "stopped" and dependents:
            return f"{sid} is stopped. That also stops {join_names(dependents)}, until `hacore start {sid}`."
        if state == "unmonitored":
            return _describe_unmonitored(sid, view.services[sid].node)
        return f"{sid} is running on {view.services[sid].node}." if state == "running" else f"{sid} is {state}."
    clauses = []
    for state in sorted({*states.values()}):
        names = sorted(sid for sid in states if states[sid] == state)
        subject = join_names(names) if len(names) <= MAX_NAMED else f"{len(names)} services of the file"
        verb = "is" if len(names) == 1 else "are"
        clauses.append(f"{subject} {verb} {state}")
    return f"{', and '.join(clauses)}." if clauses else ""


def _describe_unmonitored(sid: str, node: str) -> str:
    return f"{sid} was started on {node}, but nothing shows whether it works."


def describe_move(sid: str, view: ClusterView) -> str:
    """Return the sentence for a service whose move has ended."""
    service = view.services[sid]
    if service.state == "stopped":
        return f"{sid} is stopped, and is assigned to {service.node}."
    if service.unmonitored is MonitoringGap.NO_PROCESS:
        return _describe_unmonitored(sid, service.node)
    return f"{sid} is running on {service.node}." if service.running else f"{sid} stays on {service.node}."


def describe_node(node: str, view: ClusterView) -> str:
    """Return the sentences for a node that is online."""
    sids = [sid for sid, service in view.services.items() if service.node == node and service.running]
    text = f"{node} is online, and runs {', '.join(sids)}." if sids else f"{node} is online."
    if late := [sid for sid, service in view.services.items() if service.returns_to == node]:
        text += f" {', '.join(late)} will return later; `hacore status` shows why, and when."
    return text
