"""The findings of what a service holds on its node, declared or not."""

from __future__ import annotations

import shlex

from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.status_types import ServiceStatus
from hacore.core.documents.hold_names import NOTHING
from hacore.core.documents.names import join_names
from hacore.core.documents.unowned import Unowned, describe_missing, unowned_of
from hacore.core.findings.codes import Findings, WarningCode
from hacore.core.findings.phrases import Remedy, advise_command, join_remedies, join_texts
from hacore.core.protocol.service_results import HoldState


def check_side_effects(view: ClusterView) -> Findings:
    """Yield the undeclared side effects and the missing holds that keep services on their nodes."""
    for sid, found in unowned_of(view.snapshot).items():
        node = found.node
        code = WarningCode.HOLD_MISSING
        cause = found.describe(sid)
        remedy = Remedy(found.advise(sid))
        if found.names:
            code = WarningCode.SIDE_EFFECT
            cause, remedy = _explain_side_effects(view, sid, found)
        if not view.is_online(node):
            confirmation = advise_command(f"if {node} is powered off, run", f"node fence {node} --already-off")
            remedy = join_remedies(remedy, confirmation)
        yield code(sid, f"{sid} leaves {node} only if that node is reset or switched off", remedy, cause=cause)


def _explain_side_effects(view: ClusterView, sid: str, found: Unowned) -> tuple[str, Remedy]:
    """Return the cause, and a remedy with the complete declaration. That leaves out what was never seen."""
    kept = [name for name in view.resources[sid].holds if name not in {NOTHING, *found.missing}]
    options = " ".join(f"--holds {shlex.quote(name)}" for name in [*kept, *found.names])
    declaration = f"run `hacore set {sid} {options}`"
    cause = found.describe(sid)
    if found.missing:
        cause += f"; {describe_missing(sid, found.missing, found.node)}"
    if starter := view.lrms[found.node].get_report(sid).holds.starter:
        cause += f"; {starter.text}, so it could run twice after a failover"
        declaration = join_texts("; then ", starter.advice, declaration)
    return cause, Remedy(f"{found.advise(sid)}; if it belongs to {sid}, {declaration}", (found.command,))


def check_unknown_holds(view: ClusterView, sid: str, service: ServiceStatus) -> Findings:
    states = view.lrms[service.node].get_report(sid).holds.states
    declared = view.resources[sid].holds if service.running and sid in view.resources else []
    if unknown := [name for name in declared if states.get(name) is HoldState.UNKNOWN]:
        yield WarningCode.HOLD_UNKNOWN(
            sid,
            f"it is unknown whether {sid} still has {join_names(unknown)}, so a failure would not be noticed",
            f"check that on {service.node}; for a container, start its engine",
        )
