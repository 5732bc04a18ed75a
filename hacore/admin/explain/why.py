"""Answers ``hacore why`` in one paragraph: the present state, the findings that explain it, and the last incident."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence

from msgspec import Struct

from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.failure_findings import advise_reading_logs, find_failed_node
from hacore.admin.explain.findings import find_obstacles, list_findings
from hacore.admin.explain.incidents import Evidence, Incident, describe_course, explain_node_past, explain_service_past
from hacore.admin.explain.service_outages import drop_explained_transitions
from hacore.admin.explain.summary import summarize
from hacore.admin.explain.time_text import format_moment
from hacore.admin.explain.vocabulary import NodeState, ServiceState, find_node_state, find_service_state
from hacore.admin.explain.wording import FAILURE_EVENTS, describe_gaps, write_sentence
from hacore.core.documents.document_keys import RESOURCES
from hacore.core.documents.names import join_names
from hacore.core.errors import NotFoundError
from hacore.core.findings.codes import Finding, WarningCode
from hacore.core.findings.phrases import join_texts
from hacore.core.findings.traits import Severity, Subject
from hacore.node.history.cluster_history import FAILOVERS, MOVES, NODES, SERVICES, ClusterHistory
from hacore.spelling import suggest_closest

MAX_SUBJECTS_PER_CODE = 3
"""The answer for the whole cluster only names further subjects with the same finding."""
OPENINGS = {
    ServiceState.STOPPED: "{sid} is stopped",
    ServiceState.UNMONITORED: "{sid} was started on {node}, but no process, health check or hold shows that it works",
    ServiceState.WAITING: "{sid} is waiting",
    ServiceState.MOVING: "{sid} is moving from {node} to {target}",
    ServiceState.FAILED: "{sid} has FAILED on {node}",
    ServiceState.UNKNOWN: "it is unknown whether {sid} runs on {node}",
    ServiceState.UNMANAGED: "{sid} is unmanaged",
}


class Answer(Struct, frozen=True):
    """The result of ``Cluster.why``."""

    text: str
    """The whole answer, in one paragraph."""
    state: str | None
    """What the service or the node is now; None for the cluster."""
    obstacles: tuple[str, ...]
    """The codes of the findings that it waits for."""
    at_s: float
    """When the explained incident happened, or else the time of the question; in seconds since 1970."""
    timeline: tuple[Evidence, ...]
    """The course of events, in the protocol's terms."""
    missing: tuple[str, ...]
    """The evidence that the answer lacks."""


def explain(view: ClusterView, history: ClusterHistory, subject: str = "") -> Answer:
    """Explain the state of a service, of a node, or with "" of the cluster. Raises NotFoundError."""
    if not subject:
        return _explain_cluster(view)
    if subject in view.services:
        return _explain_service(view, history, subject)
    if subject in view.nodes:
        return _explain_node(view, history, subject)
    if any(part.blocks or part.document == RESOURCES for part in view.invalid):
        hiding = [finding for finding in list_findings(view) if finding.code is WarningCode.INVALID_DOCUMENT]
        sentences = _describe(f"no valid document names {subject}", hiding)
        return _build_answer(view, sentences, ServiceState.UNKNOWN, hiding, Incident("", view.time_of_day_s))
    raise NotFoundError(advise_name(view, subject))


def advise_name(view: ClusterView, name: str) -> str:
    """Return the error for a name that is neither a service nor a node."""
    for sid, resource in view.resources.items():
        if name in resource.list_part_ids(sid):
            return f"{name} is a member of {sid}; run `hacore why {sid}`"
    advice = suggest_closest(name, [*view.services, *view.nodes], "`hacore status` lists them")
    return f"the cluster has no service or node {name}; {advice}"


def _build_answer(
    view: ClusterView, sentences: Sequence[str], state: str | None, obstacles: Iterable[Finding], past: Incident
) -> Answer:
    text = " ".join(write_sentence(sentence, view.nodes) for sentence in sentences if sentence)
    codes = tuple(dict.fromkeys(obstacle.code.value for obstacle in obstacles))
    timeline = sorted(dict.fromkeys(past.steps), key=lambda step: step.at_s)
    return Answer(text, state, codes, past.at_s, tuple(timeline), tuple(past.missing))


def _describe(
    opening: str, findings: Iterable[Finding], subject: str = "", past: str = "", stated: Sequence[Finding] = ()
) -> list[str]:
    """Return the opening, the past, and for each subject its problems, what comes next, and what to do.

    The problems of ``subject`` come first. Those that the opening has ``stated`` only add their advice.
    """
    sentences = [opening, past]
    described = list(stated)
    by_subject = {subject: list[Finding]()}
    for finding in findings:
        by_subject.setdefault(finding.subject, []).append(finding)
    for group in by_subject.values():
        for finding in group:
            if finding not in stated:
                is_known = any(map(finding.repeats_cause_of, described))
                sentences.append(finding.problem if is_known else finding.reason)
                described.append(finding)
        advice = {"Next": [finding.outlook for finding in group], "Do": [finding.remedy for finding in group]}
        for label, texts in advice.items():
            if text := join_texts("; ", *dict.fromkeys(texts)):
                sentences.append(f"{label}: {text}")
    return sentences


def _explain_service(view: ClusterView, history: ClusterHistory, sid: str) -> Answer:
    service = view.services[sid]
    state = find_service_state(view, sid)
    obstacles = find_obstacles(view, sid)
    warnings = [
        finding for finding in list_findings(view) if finding.code.is_warning and finding.is_about(Subject.SERVICE, sid)
    ]
    reasons = [finding for finding in dict.fromkeys([*obstacles, *warnings]) if not _is_implied(finding, obstacles)]
    now_s = view.time_of_day_s
    template = OPENINGS.get(state, "{sid} is {state} on {node}")
    if state is ServiceState.FAILED and any(finding.is_about(Subject.SERVICE, sid) for finding in reasons):
        template = "{sid} has FAILED"  # the reasons name the nodes
    opening = template.format(sid=sid, state=state, node=service.node, target=service.target)
    stated = [
        finding for finding in reasons if finding.is_about(Subject.SERVICE, sid) and state in finding.code.traits.states
    ][:1]
    if stated:
        opening = f"FAILED: {stated[0].reason}" if state is ServiceState.FAILED else stated[0].reason
    advice = []
    if service.action:
        advice.append(f"time so far for the {service.action.describe()}")
    if state in {ServiceState.STOPPED, ServiceState.UNMANAGED} and service.requested not in {"started", None}:
        opening += f", as requested{_describe_request(history, sid, now_s)}"
        advice.append(f"to start it, run `hacore start {sid}`")
    if state is ServiceState.UNMONITORED:
        advice.append(f"to monitor it, run `hacore set {sid} --health-command COMMAND`")
    if state in {ServiceState.RUNNING, ServiceState.UNMONITORED}:
        if service.exits and not view.is_crashing(sid):
            logs = advise_reading_logs(sid, find_failed_node(view, sid, service.node))
            advice.append(f"unexpected exits so far: {service.exits}; {logs}")
        gaps = describe_gaps(history, 0.0, FAILOVERS, MOVES, SERVICES)
        past = explain_service_past(history, sid, service.node, now_s) or Incident("", now_s, missing=gaps)
    else:
        failures = history.find(sid, "operation_failed", *FAILURE_EVENTS)[-2:]
        past = Incident("", now_s, describe_course(history, [*history.find(sid, "service_state")[-1:], *failures], sid))
    sentences = _describe(opening, reasons, sid, past.text, stated)
    return _build_answer(view, [*sentences, *advice], state, obstacles, past)


def _is_implied(finding: Finding, others: Iterable[Finding]) -> bool:
    """Whether the answer for a service says that anyway. Its opening has the transition."""
    if finding.remedy:
        return False
    if finding.code is WarningCode.NODE_UNSUITABLE:
        return any(other != finding and finding.repeats_cause_of(other) for other in others)
    if finding.code is WarningCode.NODE_FENCING and not finding.cause:
        return any(other.code is WarningCode.WAITS_FOR_FENCING for other in others)
    return finding.code is WarningCode.IN_TRANSITION


def _describe_request(history: ClusterHistory, sid: str, now_s: float) -> str:
    """Return who has last changed the requested state, and when; "" if that is unknown."""
    for entry in reversed(history.find(sid, "added", "changed")):
        if "state" in entry.about:
            return f" by {entry.user}@{entry.host} {format_moment(entry.at_s, now_s)}"
    return ""


def _explain_node(view: ClusterView, history: ClusterHistory, node: str) -> Answer:
    state = find_node_state(view, node)
    findings = list_findings(view)
    own = [
        finding
        for finding in findings
        if finding.code.severity is Severity.OUTDATED or finding.is_about(Subject.NODE, node)
    ]
    opening = f"the state of {node} is unknown" if state is NodeState.UNKNOWN else f"{node} is {state}"
    gaps = describe_gaps(history, 0.0, FAILOVERS, NODES)
    nothing = Incident("" if own else "No fencing, reset or outage of it is known.", view.time_of_day_s, missing=gaps)
    past = explain_node_past(history, node, view.nodes[node].state == "fence", view.time_of_day_s) or nothing
    stated = [finding for finding in own if state in finding.code.traits.states][:1]
    sentences = _describe(stated[0].reason if stated else opening, own, node, past.text, stated)
    return _build_answer(view, sentences, state, [finding for finding in own if finding.code.is_waited_for], past)


def _explain_cluster(view: ClusterView) -> Answer:
    obstacles = find_obstacles(view)
    states = {sid: find_service_state(view, sid) for sid in view.services}
    findings = list_findings(view)
    warnings = [finding for finding in findings if finding.code.is_warning and not finding.code.is_waited_for]
    described = defaultdict[WarningCode, set[str]](set)
    shown = []
    others = set()
    for finding in obstacles + warnings:
        if len(described[finding.code] | {finding.subject}) > MAX_SUBJECTS_PER_CODE:
            others.add(finding.subject)
        else:
            described[finding.code].add(finding.subject)
            shown.append(finding)
    summary = summarize(view, states, findings)
    # A pause, or else a shutdown, is the reason that the summary gives for its negative verdict.
    summarized = None
    if summary.can_lose_node is False and (view.manager.disarm or view.manager.shutdown):
        summarized = WarningCode.DISARMED if view.manager.disarm else WarningCode.SHUT_DOWN
    stated = [finding for finding in shown if finding.code is summarized]
    sentences = _describe(summary.text, drop_explained_transitions(shown), stated=stated)
    if others:
        sentences.append(f"there are such reasons for {join_names(sorted(others))}, too")
    if not obstacles:
        sentences.append("the cluster waits for nothing")
    return _build_answer(view, sentences, None, obstacles, Incident("", view.time_of_day_s))
