"""The sentences with which a command reports that its goal is reached, and what it has left out."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from hacore.admin.api.caveats import is_paused
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.status_types import MonitoringGap
from hacore.admin.explain.vocabulary import REQUEST_WORDS
from hacore.core.documents.names import join_names
from hacore.core.findings.phrases import join_texts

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


def describe_return(node: str, view: ClusterView) -> str:
    """Return the sentences for a node whose drain has ended."""
    sids = [sid for sid, service in view.services.items() if service.node == node and service.running]
    text = f"{node} is online, and runs {', '.join(sids)}." if sids else f"{node} is online."
    if late := [sid for sid, service in view.services.items() if service.returns_to == node]:
        text += f" {', '.join(late)} will return later; `hacore status` shows why, and when."
    return join_texts(" ", text, _describe_standstill(view))


def describe_drain(node: str, view: ClusterView) -> str:
    """Return the sentences for a drained node, with the services that hacore has left alone there."""
    unmanaged = [sid for sid, entry in view.resources.items() if entry.state == "ignored" and entry.node == node]
    left = sorted({*unmanaged, *view.manager.left_running.get(node, ())})
    if not left:
        return f"{node} is drained, and runs no services until `hacore node resume {node}`."
    return (
        f"{node} is drained, and gets no services until `hacore node resume {node}`. "
        f"But {join_names(left)} may still run there, because hacore moves only managed services."
    )


def describe_resumption(headline: str, view: ClusterView) -> str:
    """Return the sentences for a cluster that is not paused."""
    return join_texts(" ", headline, _describe_standstill(view))


def _describe_standstill(view: ClusterView) -> str:
    if view.manager.shutdown:
        return "But the cluster is shut down, so no service runs until `hacore cluster shutdown --cancel`."
    if is_paused(view):
        return "But the cluster is paused, so no service returns until `hacore cluster resume`."
    return ""


def describe_fencing(node: str, sids: Sequence[str], view: ClusterView) -> str:
    """Return the sentence for a fenced node. ``sids`` ran there before, and run again."""
    if returned := [sid for sid in sids if view.services[sid].node == node]:
        return f"{node} was fenced, is back, and runs {join_names(returned)} again."
    return f"{node} is fenced, and its services have left it."
