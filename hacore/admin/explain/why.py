"""Answers ``hacore why`` in one paragraph: the present state, the conditions that explain it, and the last incident."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.codes import Condition, Severity, Subject, WarningCode
from hacore.admin.explain.conditions import find_conditions, find_obstacles
from hacore.admin.explain.incidents import Evidence, Incident, describe_course, explain_node_past, explain_service_past
from hacore.admin.explain.summary import summarize
from hacore.admin.explain.vocabulary import (
    NodeState,
    ServiceState,
    find_node_state,
    find_service_state,
    may_run_after_failure,
)
from hacore.admin.explain.wording import FAILURE_EVENTS, describe_gaps, format_moment, join_names, write_sentence
from hacore.core.documents.schema import RESOURCES
from hacore.core.errors import NotFoundError
from hacore.node.history.cluster_history import FAILOVERS, MOVES, NODES, SERVICES, ClusterHistory
from hacore.spelling import suggest_closest

MAX_SUBJECTS_PER_CODE = 3
"""The answer for the whole cluster only names further subjects with the same condition."""
OPENINGS = {
    ServiceState.STOPPED: "{sid} is stopped",
    ServiceState.WAITING: "{sid} is waiting",
    ServiceState.MOVING: "{sid} is moving from {node} to {target}",
    ServiceState.FAILED: "{sid} has FAILED on {node}",
    ServiceState.UNKNOWN: "it is unknown whether {sid} runs on {node}",
    ServiceState.UNMANAGED: "{sid} is unmanaged",
}


@dataclass(frozen=True, slots=True)
class Answer:
    """The result of ``Cluster.why``."""

    text: str
    """The whole answer, in one paragraph."""
    state: str | None
    """What the service or the node is now; None for the cluster."""
    obstacles: tuple[str, ...]
    """The codes of the conditions that it waits for."""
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
        hiding = [it for it in find_conditions(view) if it.code is WarningCode.INVALID_DOCUMENT]
        sentences = _describe(f"no valid document names {subject}", hiding)
        return _build_answer(view, sentences, ServiceState.UNKNOWN, hiding, Incident("", view.time_of_day_s))
    raise NotFoundError(advise_name(view, subject))


def advise_name(view: ClusterView, name: str) -> str:
    """Return the error for a name that is neither a service nor a node."""
    for group in (sid for sid, resource in view.resources.items() if name in resource.part_ids()):
        return f"{name} is a member of {group}; run `hacore why {group}`"
    advice = suggest_closest(name, [*view.services, *view.nodes], "`hacore status` lists them")
    return f"the cluster has no service or node {name}; {advice}"


def _build_answer(
    view: ClusterView, sentences: Sequence[str], state: str | None, obstacles: Iterable[Condition], past: Incident
) -> Answer:
    """Return an answer that has the incident after the first sentence, which names the subject."""
    opening, *others = (write_sentence(sentence, view.nodes) for sentence in sentences)
    text = " ".join(filter(None, [opening, past.text, *others]))
    codes = tuple(dict.fromkeys(obstacle.code.value for obstacle in obstacles))
    timeline = sorted(dict.fromkeys(past.steps), key=lambda step: step.at_s)
    return Answer(text, state, codes, past.at_s, tuple(timeline), tuple(past.missing))


def _describe(opening: str, conditions: Iterable[Condition]) -> list[str]:
    """Return the opening, and for each condition its reason, what comes next, and what to do. No cause is repeated."""
    sentences, causes = [opening], set[str]()
    for condition in dict.fromkeys(conditions):
        reason = condition.problem if condition.cause in causes else condition.reason
        if condition.problem == opening:
            sentences[0] = reason
        elif not condition.problem.startswith(f"{opening} or "):  # such as "drained or being drained"
            sentences.append(reason)
        causes.add(condition.cause)
        advice = {"Next": condition.outlook, "Do": condition.remedy}
        sentences += [f"{label}: {text}" for label, text in advice.items() if text]
    return sentences


def _explain_service(view: ClusterView, history: ClusterHistory, sid: str) -> Answer:
    service, state, obstacles = view.services[sid], find_service_state(view, sid), find_obstacles(view, sid)
    now_s, template = view.time_of_day_s, OPENINGS.get(state, "{sid} is {state} on {node}")
    if state is ServiceState.FAILED and service.failed_cycles and not may_run_after_failure(view, sid):
        template = "{sid} has FAILED"  # its node is only that of the next attempt
    opening, advice = template.format(sid=sid, state=state, node=service.node, target=service.target), []
    if state in {ServiceState.STOPPED, ServiceState.UNMANAGED} and service.requested not in {"started", None}:
        opening += f", as requested{_describe_request(history, sid, now_s)}"
        advice.append(f"to start it, run `hacore start {sid}`")
    if state is ServiceState.RUNNING:
        advice += [f"unexpected exits so far: {service.exits}; see `hacore logs {sid}`"] if service.exits else []
        gaps = describe_gaps(history, 0.0, FAILOVERS, MOVES, SERVICES)
        past = explain_service_past(history, view.snapshot, sid, now_s) or Incident("", now_s, missing=gaps)
    else:
        failures = history.find(sid, "operation_failed", *FAILURE_EVENTS)[-2:]
        past = Incident("", now_s, describe_course(history, [*history.find(sid, "service_state")[-1:], *failures], sid))
    # The opening says that the service is in transition; only a move has a remedy.
    reasons = [it for it in obstacles if it.code is not WarningCode.IN_TRANSITION or it.remedy]
    warnings = [it for it in find_conditions(view) if it.code.is_warning and it.is_about(Subject.SERVICE, sid)]
    return _build_answer(view, [*_describe(opening, [*reasons, *warnings]), *advice], state, obstacles, past)


def _describe_request(history: ClusterHistory, sid: str, now_s: float) -> str:
    """Return who has last changed the requested state, and when; "" if that is unknown."""
    for entry in reversed(history.find(sid, "added", "changed")):
        if "state" in entry.about:
            return f" by {entry.user}@{entry.host} {format_moment(entry.at_s, now_s)}"
    return ""


def _explain_node(view: ClusterView, history: ClusterHistory, node: str) -> Answer:
    state, conditions = find_node_state(view, node), find_conditions(view)
    own = [it for it in conditions if it.code.severity is Severity.OUTDATED or it.is_about(Subject.NODE, node)]
    opening = f"the state of {node} is unknown" if state is NodeState.UNKNOWN else f"{node} is {state}"
    gaps = describe_gaps(history, 0.0, FAILOVERS, NODES)
    nothing = Incident("No fencing, reset or outage of it is known.", view.time_of_day_s, missing=gaps)
    past = explain_node_past(history, view.snapshot, node, view.time_of_day_s) or nothing
    return _build_answer(view, _describe(opening, own), state, [it for it in own if it.code.is_waited_for], past)


def _explain_cluster(view: ClusterView) -> Answer:
    obstacles, states = find_obstacles(view), {sid: find_service_state(view, sid) for sid in view.services}
    warnings = [it for it in find_conditions(view) if it.code.is_warning and not it.code.is_waited_for]
    conditions = [*obstacles, *warnings]
    subjects: dict[WarningCode, dict[str, None]] = {}
    for condition in conditions:
        subjects.setdefault(condition.code, {})[condition.subject] = None
    first = {code: list(names)[:MAX_SUBJECTS_PER_CODE] for code, names in subjects.items()}
    shown = [it for it in conditions if it.subject in first[it.code]]
    # A transition is named only if nothing else explains it.
    explained = {it.subject for it in shown if it.code is not WarningCode.IN_TRANSITION}
    reasons = [it for it in shown if it.code is not WarningCode.IN_TRANSITION or it.subject not in explained]
    sentences = _describe(summarize(view, states).text, reasons)
    if others := {it.subject for it in conditions if it.subject not in first[it.code]}:
        sentences.append(f"there are such reasons for {join_names(sorted(others))}, too")
    if not obstacles:
        sentences.append("the cluster waits for nothing")
    return _build_answer(view, sentences, None, obstacles, Incident("", view.time_of_day_s))
