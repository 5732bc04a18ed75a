"""Answers ``hacore why`` in one paragraph: the present state, the conditions that explain it, and the last incident."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from difflib import get_close_matches

from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.codes import Condition, Severity, Subject, WarningCode
from hacore.admin.explain.conditions import find_conditions, find_obstacles
from hacore.admin.explain.incidents import Evidence, Incident, describe_course, explain_node_past, explain_service_past
from hacore.admin.explain.vocabulary import NodeState, ServiceState, find_node_state, find_service_state
from hacore.admin.explain.wording import FAILURE_EVENTS, describe_gaps, format_moment, join_names, write_sentence
from hacore.core.documents.schema import RESOURCES
from hacore.core.errors import NotFoundError
from hacore.node.history.cluster_history import FAILOVERS, MOVES, NODES, SERVICES, ClusterHistory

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
        sentences = [f"no valid document names {subject}", *_describe(hiding)]
        return _build_answer(view, sentences, ServiceState.UNKNOWN, hiding, Incident("", view.time_of_day_s))
    raise NotFoundError(advise_name(view, subject))


def advise_name(view: ClusterView, name: str) -> str:
    """Return the error for a name that is neither a service nor a node."""
    for group in (sid for sid, resource in view.resources.items() if name in resource.part_ids()):
        return f"{name} is a member of {group}; run `hacore why {group}`"
    known = {sid.partition(":")[2]: sid for sid in view.services} | {it: it for it in (*view.services, *view.nodes)}
    similar = get_close_matches(name, known, n=1)
    advice = f"did you mean {known[similar[0]]}?" if similar else "`hacore status` lists them"
    return f"the cluster has no service or node {name}; {advice}"


def _build_answer(
    view: ClusterView, sentences: Iterable[str], state: str | None, obstacles: Iterable[Condition], past: Incident
) -> Answer:
    opening, *reasons = dict.fromkeys(sentences)
    if not (reasons and reasons[0].startswith(opening)):
        reasons.insert(0, opening)
    text = " ".join([*(write_sentence(it, view.nodes) for it in reasons), past.text]).strip()
    codes = tuple(dict.fromkeys(obstacle.code.value for obstacle in obstacles))
    timeline = sorted(dict.fromkeys(past.steps), key=lambda step: step.at_s)
    return Answer(text, state, codes, past.at_s, tuple(timeline), tuple(past.missing))


def _describe(conditions: Sequence[Condition]) -> list[str]:
    return [condition.text for condition in conditions]


def _list_warnings(view: ClusterView, kind: Subject, name: str) -> list[Condition]:
    return [it for it in find_conditions(view) if it.code.is_warning and it.is_about(kind, name)]


def _explain_service(view: ClusterView, history: ClusterHistory, sid: str) -> Answer:
    service, state, obstacles = view.services[sid], find_service_state(view, sid), find_obstacles(view, sid)
    opening = OPENINGS.get(state, "{sid} is {state} on {node}")
    sentences = [opening.format(sid=sid, state=state, node=service.node, target=service.target)]
    # The opening has the state already.
    reasons = [it for it in obstacles if it.code is not WarningCode.IN_TRANSITION or state is ServiceState.MOVING]
    sentences += _describe([*reasons, *_list_warnings(view, Subject.SERVICE, sid)])
    if state in {ServiceState.STOPPED, ServiceState.UNMANAGED} and service.requested not in {"started", None}:
        sentences[0] += f", as requested{_describe_request(history, sid, view.time_of_day_s)}"
        sentences.append(f"to start it, run `hacore start {sid}`")
    if state is ServiceState.RUNNING:
        sentences += [f"unexpected exits so far: {service.exits}; see `hacore logs {sid}`"] if service.exits else []
        past = explain_service_past(history, view.snapshot, sid, view.time_of_day_s)
        gaps = describe_gaps(history, 0.0, FAILOVERS, MOVES, SERVICES)
        return _build_answer(view, sentences, state, obstacles, past or Incident("", view.time_of_day_s, missing=gaps))
    entries = [*history.find(sid, "service_state")[-1:], *history.find(sid, "operation_failed", *FAILURE_EVENTS)[-2:]]
    steps = describe_course(history, entries, sid)
    return _build_answer(view, sentences, state, obstacles, Incident("", view.time_of_day_s, steps))


def _describe_request(history: ClusterHistory, sid: str, now_s: float) -> str:
    """Return who has last changed the requested state, and when; "" if that is unknown."""
    for entry in reversed(history.find(sid, "added", "changed")):
        if "state" in entry.about:
            return f" by {entry.user}@{entry.host} {format_moment(entry.at_s, now_s)}"
    return ""


def _explain_node(view: ClusterView, history: ClusterHistory, node: str) -> Answer:
    state, conditions = find_node_state(view, node), list(find_conditions(view))
    own = [it for it in conditions if it.code.severity is Severity.OUTDATED or it.is_about(Subject.NODE, node)]
    opening = f"the state of {node} is unknown" if state is NodeState.UNKNOWN else f"{node} is {state}"
    none = "No fencing, reset or outage of it is known."
    past = explain_node_past(history, view.snapshot, node, view.time_of_day_s) or Incident(
        none, view.time_of_day_s, missing=describe_gaps(history, 0.0, FAILOVERS, NODES)
    )
    return _build_answer(view, [opening, *_describe(own)], state, [it for it in own if it.code.is_waited_for], past)


def _explain_cluster(view: ClusterView) -> Answer:
    obstacles, states = find_obstacles(view), {sid: find_service_state(view, sid) for sid in view.services}
    sentences = []
    for state in ServiceState:
        if sids := [sid for sid in states if states[sid] is state]:
            is_counted = state is ServiceState.RUNNING or len(sids) > MAX_SUBJECTS_PER_CODE
            names = f"{len(sids)} of {len(states)} services" if is_counted else join_names(sids)
            verb = "are" if sids[1:] else "is"
            sentences.append(f"{names} {verb} {state.label}")
    warnings = [it for it in find_conditions(view) if it.code.is_warning and not it.code.is_waited_for]
    reasons = _abbreviate([it for it in (*obstacles, *warnings) if it.code is not WarningCode.IN_TRANSITION])
    sentences = ["; ".join(sentences) or "there are no services", *reasons]
    if not obstacles:
        sentences.append("the cluster waits for nothing")
    return _build_answer(view, sentences, None, obstacles, Incident("", view.time_of_day_s))


def _abbreviate(conditions: Sequence[Condition]) -> list[str]:
    """Return the texts; beyond MAX_SUBJECTS_PER_CODE subjects with the same code, only their names."""
    subjects: dict[WarningCode, dict[str, None]] = {}
    for condition in conditions:
        subjects.setdefault(condition.code, {})[condition.subject] = None
    first = {code: list(names)[:MAX_SUBJECTS_PER_CODE] for code, names in subjects.items()}
    texts = _describe([it for it in conditions if it.subject in first[it.code]])
    if others := {it.subject for it in conditions if it.subject not in first[it.code]}:
        texts.append(f"there are such reasons for {join_names(sorted(others))}, too")
    return texts
