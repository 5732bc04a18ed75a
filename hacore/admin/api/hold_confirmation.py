"""Compare a declaration with what its service really has. Only the service's node can, so commands wait for it."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from math import inf
from typing import TypeAlias

from hacore.admin.api.configuration import Draft
from hacore.admin.api.goals import Goal, Obstacles, explain_findings
from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.hold_findings import check_side_effects
from hacore.core.documents.hold_names import NOTHING
from hacore.core.errors import OperationFailedError
from hacore.core.findings.codes import WarningCode
from hacore.core.protocol.service_results import NO_HOLDS, HoldsReport

LATE_HOLD_S = 30.0
"""How long after its start a new service may take to create its holds, until the command that has added it fails."""

Proposals: TypeAlias = Mapping[str, Sequence[str]]
"""By service: the holds that it is about to declare."""


def list_proposals(draft: Draft) -> Proposals:
    """Return the new holds of the services that keep running as they are."""
    proposals = {}
    for sid, new in draft.services.items():
        old = draft.old.services.get(sid)
        if old is None or old.config != new.config:  # a new definition gets its holds with the next start
            continue
        added = [name for name in new.holds if name not in {NOTHING, *old.holds}]
        if added and new.state == "started" and draft.before.is_running(sid):
            proposals[sid] = added
    return proposals


def examine_proposals(proposals: Proposals, view: ClusterView) -> Obstacles:
    """Wait until the nodes have examined the holds. Fails if a service lacks one."""
    for sid, names in proposals.items():
        report = _read_report(view, sid)
        if missing := [name for name in names if name in report.missing]:
            raise OperationFailedError(explain_lack(view, sid, missing))
        if view.is_running(sid) and not report.states.keys() >= {*names}:
            yield f"waiting for {view.services[sid].node} to check whether {sid} has {' and '.join(names)}"


def list_lacking(view: ClusterView, sid: str) -> list[str]:
    """Return the declared holds that a service lacks which was found running."""
    report = _read_report(view, sid)
    return report.missing if report.is_adopted else []


def explain_lack(view: ClusterView, sid: str, names: Sequence[str]) -> str:
    """Return why a declaration is refused."""
    node = view.services[sid].node
    return (
        f"{sid} runs on {node} without {' and '.join(names)}, so a stop would not find what it really holds; look "
        f"the name up on {node}, as with `docker compose ls`, `podman ps`, `virsh list`, `findmnt` or `ip address`"
    )


def _read_report(view: ClusterView, sid: str) -> HoldsReport:
    record = view.manager.services.get(sid)
    return view.lrms[record.node].get_report(sid).holds if record else NO_HOLDS


def match_declarations(sids: Collection[str]) -> Goal:
    """Return the goal that these new services, once started, have all that they declare, and nothing else."""
    began_s = inf

    def check(view: ClusterView) -> Obstacles:
        nonlocal began_s
        began_s = min(began_s, view.time_of_day_s)
        findings = [finding for finding in check_side_effects(view) if finding.subject in sids]
        is_late = view.time_of_day_s - began_s >= LATE_HOLD_S
        if findings and (is_late or any(finding.code is WarningCode.SIDE_EFFECT for finding in findings)):
            # Nothing is stopped or removed, because a side effect may belong to no service.
            raise OperationFailedError(f"{explain_findings(findings)}. The service stays configured.")
        for finding in findings:
            yield f"waiting for {' and '.join(_read_report(view, finding.subject).missing)} of {finding.subject}"

    return check
