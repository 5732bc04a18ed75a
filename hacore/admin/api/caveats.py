"""The warnings of a command that succeeds, but whose effect comes only later, or will not last."""

from __future__ import annotations

from hacore.admin.explain.cluster_view import ClusterView
from hacore.core.documents.instructions import ArmCluster, list_instructions
from hacore.core.findings.codes import Findings, WarningCode


def is_paused(view: ClusterView) -> bool:
    """Whether the cluster is paused, and no queued command ends that."""
    return view.manager.disarm is not None and ArmCluster() not in list_instructions(view.commands)


def warn_of_pause(view: ClusterView) -> Findings:
    """Yield the finding of a pause, during which a request is stored, but not carried out."""
    if is_paused(view):
        from hacore.admin.explain.findings import list_findings  # a command that does not wait starts faster without it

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
