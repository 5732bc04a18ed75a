"""Whether a service is down, and whose fault that is: its own, or that of its node, a check or another service.

A service has several findings during one outage. They get one cause, so that an operator reads of one problem.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from msgspec.structs import replace

from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.vocabulary import NodeState, ServiceState, find_node_state, find_service_state, is_outdated
from hacore.core.findings.codes import Finding, WarningCode
from hacore.core.findings.traits import Role, Severity, Source

_DOWN_STATES = frozenset({ServiceState.WAITING, ServiceState.UNKNOWN, ServiceState.STOPPED})
_PASSING_STATES = frozenset({ServiceState.STARTING, ServiceState.STOPPING, ServiceState.MOVING})


def mark_outage(view: ClusterView, sid: str, findings: list[Finding]) -> list[Finding]:
    """Return the findings of a service. If it is down, those that describe that are marked, and have its cause."""
    if not _is_down(view, sid):
        return findings
    outage = [finding for finding in findings if finding.code.role is Role.PART]
    # Without a master, each service has its last known state, which would read like a present one.
    if not (outage or is_outdated(view)):
        outage = drop_explained_transitions(
            [finding for finding in findings if finding.code.severity is Severity.DELAY]
        )
    if not outage:
        outage = [_describe_state(view, sid)]
        # That replaces the last known transition, unless an operator can still act on it, as by aborting a move.
        others = [finding for finding in findings if finding.code is not WarningCode.IN_TRANSITION or finding.remedy]
        findings = [*outage, *others]
    only_waits = all(finding.code is WarningCode.WAITS_FOR_SERVICE for finding in outage)
    is_outage = not _is_passing(view, _follow_waits(view, sid) if only_waits else sid)
    cause = _find_outage_cause(view, sid, outage)
    return [
        replace(finding, caused_by=cause, is_outage=is_outage) if finding in outage else finding for finding in findings
    ]


def _is_down(view: ClusterView, sid: str) -> bool:
    """Whether the service has failed, or should run and is not even on its way."""
    state = find_service_state(view, sid)
    return state is ServiceState.FAILED or (view.services[sid].requested == "started" and state in _DOWN_STATES)


def _is_passing(view: ClusterView, sid: str) -> bool:
    """Whether the service is in a normal step: its own start, stop or move, or a restart of hacore."""
    service = view.services[sid]
    state = find_service_state(view, sid)
    if service.state == "freeze":
        return state is ServiceState.UNKNOWN and view.is_online(service.node)
    return state in _PASSING_STATES


def _describe_state(view: ClusterView, sid: str) -> Finding:
    state = find_service_state(view, sid)
    text = f"it is unknown whether {sid} runs" if state is ServiceState.UNKNOWN else f"{sid} is {state.label}"
    return WarningCode.IN_TRANSITION(sid, text, about=state)


def _find_outage_cause(view: ClusterView, sid: str, outage: Sequence[Finding]) -> str:
    """Return the id of what keeps the service down; "" if that lies in the service itself."""
    node = view.services[sid].node
    if is_outdated(view):
        return Source.CLUSTER.value
    if view.is_absent(node):
        return Source.MACHINE.identify(node)
    if any(finding.code.traits.source is Source.SERVICE for finding in outage):
        return ""
    if outage[0].caused_by:
        return outage[0].caused_by
    if node in view.nodes and find_node_state(view, node) in {NodeState.FAULTY, NodeState.STOPPING}:
        return Source.MACHINE.identify(node)
    return _find_general_stop(view)


def _find_general_stop(view: ClusterView) -> str:
    """Return the id of the problem for which no service is started; "" if there is none."""
    if view.is_shut_down:
        return WarningCode.SHUT_DOWN.value
    return WarningCode.DISARMED.value if view.manager.disarm else ""


def drop_explained_transitions(findings: Collection[Finding]) -> list[Finding]:
    """Return the findings, with a service's transition only if no other finding explains it."""
    explained = {finding.subject for finding in findings if finding.code is not WarningCode.IN_TRANSITION}
    return [
        finding
        for finding in findings
        if finding.code is not WarningCode.IN_TRANSITION or finding.subject not in explained
    ]


# ------------------------------------------------------------------------------------------- waits for other services


def find_wait_cause(view: ClusterView, sid: str, required: str) -> str:
    """Return the id of what keeps a service waiting for others. ``required`` names these, if it cannot do without."""
    last = _follow_waits(view, sid)
    if last == sid:  # the others are stopped on request, or do not exist
        return Source.AWAITED.identify(required) if required else ""
    if not _is_passing(view, last):
        return Source.SERVICE.identify(last)
    service = view.services[last]
    return Source.MACHINE.identify(service.node) if service.state == "freeze" else Source.AWAITED.identify(last)


def _follow_waits(view: ClusterView, sid: str) -> str:
    """Return the service for which this one waits in the end, because that is down or on its way; otherwise ``sid``."""
    seen = {sid}  # a stop that a former rule has caused may close a cycle
    while (awaited := _find_awaited(view, sid)) and awaited not in seen:
        sid = awaited
        seen.add(sid)
        if find_service_state(view, sid) is not ServiceState.WAITING or view.services[sid].state == "recovery":
            break
    return sid


def _find_awaited(view: ClusterView, sid: str) -> str:
    """Return a service for which this one waits directly: one that is down, or else one that is on its way."""
    names = {view.manager.dependent_stops.get(sid, "")}
    if view.services[sid].start_order or sid in view.manager.dependent_stops:
        names.update(view.rules.direct_prerequisites.get(sid, ()))
    others = sorted(name for name in names if name in view.services)
    down = [other for other in others if _is_down(view, other)]
    passing = [other for other in others if _is_passing(view, other)]
    return next(iter(down or passing), "")


# ---------------------------------------------------------------------------------------- findings of other makers


def link_consequences(findings: Sequence[Finding]) -> list[Finding]:
    """Link the findings whose codes have the role CONSEQUENCE to the failure of their service, if it is down."""
    failures = (finding for finding in findings if finding.code.traits.source is Source.SERVICE)
    interrupted = {failure.subject for failure in failures if failure.is_outage}

    def link(finding: Finding) -> Finding:
        if finding.code.role is Role.CONSEQUENCE and finding.subject in interrupted and not finding.caused_by:
            return replace(finding, caused_by=Source.SERVICE.identify(finding.subject))
        return finding

    return [link(finding) for finding in findings]
