"""The findings of standbys, by the rule in :mod:`hacore.core.manager.standbys`."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping

from msgspec.structs import replace

from hacore.admin.explain.cluster_view import ClusterView
from hacore.core.documents.names import join_names
from hacore.core.findings.codes import Finding, Findings, WarningCode
from hacore.core.findings.phrases import advise_command, join_remedies
from hacore.core.manager.standbys import Prospect, Readiness, Standby
from hacore.core.protocol.reasons import Reason


def check_standbys(view: ClusterView) -> Findings:
    """Yield at most one warning per service, and the findings that it leaves out as advice."""
    for sid in sorted(view.resources):
        standbys = view.standbys.get(sid, {})
        unready = {node: standby for node, standby in standbys.items() if standby.readiness is Readiness.NOT_READY}
        # While the service fails to start, its own warning names these nodes, and no drill is possible.
        is_repeated = sid in view.problems and all(
            standby.prospect is Prospect.START_FAILED for standby in unready.values()
        )
        if unready and not is_repeated:
            yield _describe_unready(sid, unready, is_any_left=len(unready) < len(standbys))
        for node in sorted(view.state.node_names - unready.keys()):
            standby = view.state.placement.standbys.judge(sid, node)
            is_shown = standby.has_finding and standby.prospect is not Prospect.START_FAILED
            if is_shown and view.rules.allows(sid, node):
                remedy = f"fix that on {node}, or avoid {node} with a rule"
                yield WarningCode.START_MAY_FAIL(sid, standby.describe(node), remedy)


def _describe_unready(sid: str, unready: Mapping[str, Standby], *, is_any_left: bool) -> Finding:
    nodes_by_reason = defaultdict[Reason, list[str]](list)
    for node, standby in unready.items():
        nodes_by_reason[replace(standby.reason, advice="")].append(node)  # advice may name its node
    cause = "; ".join(f"on {join_names(nodes)}, {reason.describe(sid)}" for reason, nodes in nodes_by_reason.items())
    fixes = [unready[nodes[0]].reason.advice or "fix that there" for nodes in nodes_by_reason.values()]
    remedy = join_remedies(*dict.fromkeys(fixes), f"then run `hacore drill {sid}`")
    if any(standby.prospect is Prospect.START_FAILED for standby in unready.values()):
        dismissal = advise_command("to count failed starts as repaired without an outage, run", f"node dismiss {sid}")
        remedy = join_remedies(remedy, dismissal)
    if is_any_left:
        warning = WarningCode.STANDBY_NOT_READY(sid, f"{sid} cannot fail over to {join_names(unready)}", remedy, cause)
    else:
        warning = WarningCode.NO_STANDBY(sid, f"{sid} has no standby", remedy, cause)
    return replace(warning, failure=next(iter(unready.values())).reason)
