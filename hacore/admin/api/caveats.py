"""States the limits of a command's success: what it has left out, what comes later, and what will not last."""

from __future__ import annotations

from collections.abc import Sequence

from hacore.admin.api import outcomes
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.findings import list_findings
from hacore.core.documents.instructions import ArmCluster, list_instructions
from hacore.core.documents.names import join_names
from hacore.core.findings.codes import Findings, WarningCode
from hacore.core.findings.phrases import join_texts


def is_paused(view: ClusterView) -> bool:
    """Whether the cluster is paused, and no queued command ends that."""
    return view.manager.disarm is not None and ArmCluster() not in list_instructions(view.commands)


def warn_of_pause(view: ClusterView) -> Findings:
    """Yield the finding of a pause, during which a request is stored, but not carried out."""
    if is_paused(view):
        yield from (finding for finding in list_findings(view) if finding.code is WarningCode.DISARMED)


def warn_of_later_move(view: ClusterView, sid: str, node: str) -> Findings:
    """Yield a warning if the service will leave the node again, when a node that it prefers can take it."""
    placement = view.state.placement
    if not placement.wants_failback(sid):
        return
    allowed = placement.rules.keep_allowed(sid, frozenset(view.state.node_names))
    preferred = placement.keep_preferred(sid, allowed | {node})
    home = placement.get_home(sid)
    if home != node and home in preferred:
        target, cause = home, f"it has left {home} only for a drain or a shutdown"
    elif node not in preferred:
        target, cause = " or ".join(sorted(preferred)), "its rules rank that higher"
    else:
        return
    problem = f"{sid} will not stay on {node}, but move to {target} as soon as it can run there"
    yield WarningCode.WILL_NOT_STAY(sid, problem, f"to prevent that, run `hacore set {sid} --no-failback`", cause)


def warn_of_repeated_move(view: ClusterView, sid: str, node: str) -> Findings:
    """Yield a warning if the master will begin the move away from the node again, after it was cancelled."""
    if node in view.manager.maintenance:
        problem = f"{sid} will not stay on {node}"
        remedy = f"to prevent another move, run `hacore node resume {node}`"
        yield WarningCode.WILL_NOT_STAY(sid, problem, remedy, f"{node} is being drained")
    else:
        yield from warn_of_later_move(view, sid, node)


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


def describe_return(node: str, view: ClusterView) -> str:
    """Return the sentences for a node whose drain has ended."""
    return join_texts(" ", outcomes.describe_node(node, view), _describe_standstill(view))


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
