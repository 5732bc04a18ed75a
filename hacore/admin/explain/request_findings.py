"""The findings that matter for one request: a change, a move, or the maintenance of a node."""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING

from hacore.admin.explain.cluster_view import ClusterView
from hacore.core.documents.document_codec import dump
from hacore.core.documents.node_reports import list_working_levels
from hacore.core.evidence.reset import covers_crash
from hacore.core.findings.codes import Findings, WarningCode

if TYPE_CHECKING:
    from hacore.core.manager.dry_run import Plan


def warn_of_other_nodes(named: Collection[str], node_names: Collection[str]) -> Findings:
    """Yield a warning if a cluster file names other nodes than the cluster has."""
    if named and {*named} != {*node_names}:
        yield WarningCode.NODES_DIFFER(
            "",
            f"the file has the nodes {', '.join(named)}, but the cluster has {', '.join(node_names)}",
            "change the file, or see `hacore node --help`",
        )


def warn_of_doubtful_starts(expected: Plan) -> Findings:
    """Yield a warning for each service whose new node has reported to lack something, such as its image."""
    return (WarningCode.START_MAY_FAIL(*entry) for entry in expected.doubtful_starts.items())


def warn_of_stranded(expected: Plan) -> Findings:
    """Yield a warning for each service that would not leave a node in maintenance."""
    for sid, reason in expected.stranded.items():
        code = WarningCode.NO_ROOM if sid in expected.shortages else WarningCode.BLOCKS_MAINTENANCE
        yield code(sid, f"{sid} {reason}")


def warn_of_return(expected: Plan, sid: str, node: str) -> Findings:
    """Yield a warning if the service would move to the node, but not stay there."""
    arrives = any((event.fields.get("sid"), event.fields.get("target")) == (sid, node) for event in expected.events)
    if arrives and expected.nodes[sid] != node:
        yield WarningCode.WILL_NOT_STAY(
            sid,
            f"{sid} will not stay on {node}, but move to {expected.nodes[sid]}",
            f"if it prefers that node, see `hacore export`, or run `hacore set {sid} --no-failback`",
        )


def explain_no_power_off(view: ClusterView, node: str) -> str:
    """Return why a pair could not verify that the node is off after a crash; "" if it could, or the cluster is none."""
    if not view.is_pair or covers_crash(levels := dump(list_working_levels(view.snapshot, node))):
        return ""
    return f"the working fence devices of {node} cover no crash" if levels else f"{node} has no working fence device"


def warn_of_quorum(view: ClusterView, node: str) -> Findings:
    """Yield a warning if etcd would lose its quorum with the machine of ``node``, and no takeover would follow."""
    health = view.etcd
    effect = f"without {node} nothing is recovered"
    if not (health and health.has_quorum_without(())) or health.has_quorum_without(view.list_voters_on(node)):
        return
    if not view.is_pair:
        cause = f"it has only {len(health.members)} of 3 members"
        if down := ", ".join(etcd_member.name for etcd_member in health.members if etcd_member.problem):
            cause = f"its member {down} fails its check from this machine"
        effect += ", and unless it is shut down in order, all services may be killed"
    elif len(health.members) == 1:
        cause = "the other machine has no voting member"
    elif not view.state.settings.fencing.get(node):
        cause = f"a takeover needs a fence device for {node}"
    elif view.manager.disarm:
        cause = "there is no takeover while the cluster is paused"
    else:
        return
    yield WarningCode.NEEDED_FOR_QUORUM(node, f"etcd needs {node} for its quorum, because {cause}; {effect}")
