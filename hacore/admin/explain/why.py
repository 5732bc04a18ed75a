"""Explain why a node was fenced, how it got through an outage, or why a service moved.

An explanation has two steps. First the :class:`Incident` is found among entries, which are from the history in the
store or else from traces. It has the summary and the course of events, so these are the same from both. Then
:func:`explain` adds what only traces have: the lines that show each step, and what failed first.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum, auto
from math import inf

import msgspec

from hacore.admin.explain.failures import FailedAssumption, describe_reboot
from hacore.admin.explain.timeline import EMIT_DELAY_S, RESET_EVENT, Timeline
from hacore.admin.explain.trace_evidence import (
    LOOKBACK_S,
    NotInTraceError,
    TraceFindings,
    describe_downtime,
    examine_fencing,
    examine_outage,
    find_first_run,
    list_unmarked_resets,
    member_events,
    refuse_traced_part,
)
from hacore.admin.explain.wording import (
    Evidence,
    describe_entry,
    describe_fencing,
    describe_gaps,
    describe_move,
    describe_step,
    explain_chain,
    find_chain,
    find_mark,
    format_time,
    has_beginning,
    is_failover,
    join_names,
    list_fencing_steps,
)
from hacore.core.documents.schema import members_of, resources_of, status_of
from hacore.core.documents.validation import DocumentFilter
from hacore.core.errors import NotFoundError
from hacore.core.protocol.requests import Snapshot
from hacore.node.history.cluster_history import FAILOVERS, FENCING_STATES, MOVES, NODES, SERVICES, ClusterHistory, Entry
from hacore.node.history.observer import KILL_EVENTS, MOVE_REQUEST_FACTS, OUTAGE_EVENTS

START_DELAY_S = 10.0
"""How long after the first heartbeat of a node's LRM its CRM may record the start."""
FAILURE_EVENTS = ("service_exited", "start_failed", "stop_failed", "move_failed", "operation_failed", "member_failed")
FENCING_EVENTS = ("fencing_requested", "powered_off", "power_off_failed", "store_unavailable", *OUTAGE_EVENTS)
RESULT_BY_KILL = {
    "services_killed": "gave up its services, and needed no reset",
    "reset_needed": "needed a reset",
    "kill_failed": "needed a reset",
}


class Question(StrEnum):
    """What can be explained, by the word after ``hacore why``."""

    FENCED = auto()
    MOVED = auto()
    OUTAGE = auto()


NOUNS = {Question.FENCED: "fencing", Question.MOVED: "move", Question.OUTAGE: "outage"}
DOCUMENTS_BY_QUESTION = {
    Question.FENCED: (FAILOVERS,),
    Question.MOVED: (FAILOVERS, MOVES),
    Question.OUTAGE: (FAILOVERS, NODES),
}
"""The documents of the history that have such incidents."""


@dataclass(frozen=True, slots=True)
class Answer:
    """An explanation: a summary, the first failure if there was one, and the course of events."""

    short: str
    at: float
    """The time of the explained event. Other times are shown relative to it."""
    first: FailedAssumption | None
    then: tuple[Evidence, ...]
    date: str = ""
    """When the event happened, in UTC; "" unless ``at`` is a time of day."""
    detail: str = ""
    """What traces add to the summary."""
    missing: tuple[str, ...] = ()
    """The evidence that the answer lacks."""

    def shift(self, offset_s: float) -> Answer:
        """Return the answer with its times on a clock that is ``offset_s`` ahead."""
        first = self.first and replace(self.first, at=self.first.at + offset_s)
        then = tuple(replace(step, at=step.at + offset_s) for step in self.then)
        return replace(self, at=self.at + offset_s, first=first, then=then)


@dataclass(frozen=True)
class Incident:
    """A fencing, a move or an outage, as entries show it."""

    question: Question
    subject: str
    short: str
    entry: Entry
    """The explained entry."""
    course: Sequence[Entry]
    span_s: tuple[float, float]
    """From the last sign of a healthy node, or the first decision, to the last step; as times of day."""
    missing: Sequence[str] = ()
    witness: str = ""
    """The node whose own trace would show what failed first; "" if nothing has failed."""
    mark: Entry | None = None
    """The decision that has marked ``witness`` for fencing."""
    start: Entry | None = None
    """The start of the service after its move."""

    def covers(self, at_s: float) -> bool:
        """Return whether the incident was in progress at a time of day."""
        return self.span_s[0] - EMIT_DELAY_S <= at_s <= self.span_s[1] + EMIT_DELAY_S


def _find_span_s(entries: Iterable[Entry | None]) -> tuple[float, float]:
    times_s = [at_s for entry in entries if entry for at_s in (entry.at_s, entry.since_s or entry.at_s)]
    return min(times_s), max(times_s)


# --------------------------------------------------------------------------------------------------- the last incident


def find_in_history(
    history: ClusterHistory, documents: Snapshot, question: Question, subject: str, now_s: float
) -> Incident:
    """Return the last such incident in the store. ``documents`` are the current valid ones. Raises NotFoundError."""
    if incident := _find_last(history, documents, question, subject, now_s):
        return incident
    if question is Question.MOVED:
        require_service(documents, subject)
    elif subject not in members_of(documents):
        raise NotFoundError(f"the cluster has no node {subject}, only {', '.join(members_of(documents))}")
    gaps = describe_gaps(history, 0.0, *DOCUMENTS_BY_QUESTION[question])
    lacks = "".join(f"; it lacks {gap}" for gap in gaps)
    raise NotFoundError(
        f"the history has no {NOUNS[question]} of {subject}{lacks}{_advise(history, question, subject)}"
    )


def find_in_traces(timeline: Timeline, question: Question, subject: str) -> Incident:
    """Return the last such incident in traces. Raises NotInTraceError."""
    history, documents = timeline.history, DocumentFilter().apply(timeline.snapshot())
    found = [_find_last(history, documents, question, subject, timeline.to_time_of_day_s(timeline.end))]
    if question is Question.FENCED:
        found += list_resets(timeline, subject)
    if last := max(filter(None, found), key=lambda incident: incident.entry.at_s, default=None):
        return last
    missing, nodes = timeline.missing_nodes, timeline.nodes
    if question is Question.MOVED:
        if subject not in status_of(documents).services and not history.find(subject, "service_state"):
            refuse_traced_part(timeline, subject)
            raise NotInTraceError(f"the trace has no service {subject}; `hacore status` lists the services")
    elif subject not in (*nodes, *missing):
        raise NotInTraceError(f"the trace has no node {subject}, only {', '.join(nodes)}")
    if question is Question.OUTAGE:
        if subject in missing:
            raise NotInTraceError(f"the trace of {subject} is missing; run this command there, or add it with --trace")
    elif missing:  # any node may have been master
        raise NotInTraceError(
            f"the traces show no {NOUNS[question]} of {subject}, but those of {join_names(missing)} are missing"
        )
    raise NotInTraceError(f"the traces show no {NOUNS[question]} of {subject}{_advise(history, question, subject)}")


def _find_last(
    history: ClusterHistory, documents: Snapshot, question: Question, subject: str, now_s: float
) -> Incident | None:
    match question:
        case Question.FENCED:
            return _find_last_fencing(history, documents, subject, now_s)
        case Question.MOVED:
            return _find_last_move(history, documents, subject)
        case Question.OUTAGE:
            return _find_last_outage(history, subject)


def _advise(history: ClusterHistory, question: Question, subject: str) -> str:
    """Return which question to ask in place of one without an incident, as the end of a sentence."""
    match question:
        case Question.FENCED:
            return f"; run `hacore why outage {subject}`" if history.find(subject, *OUTAGE_EVENTS) else ""
        case Question.MOVED:
            return f"; if it should move, run `hacore why waiting {subject}`"
        case Question.OUTAGE:
            return f"; an outage that ends in a reset may not be recorded, so run `hacore why fenced {subject}`"


def require_service(documents: Snapshot, sid: str) -> None:
    """Raise NotFoundError unless the service is configured, or the master still has its record."""
    resources = resources_of(documents)
    if sid not in {*resources, *status_of(documents).services}:
        for group in (name for name, resource in resources.items() if sid in resource.part_ids()):
            raise NotFoundError(f"{sid} is a member of {group}; name the group instead")
        raise NotFoundError(f"the cluster has no service {sid}; `hacore status` lists the services")


def list_incidents(history: ClusterHistory, event: str, sid: str, node: str) -> Iterator[Incident]:
    """Yield the incidents to which an event of a service or a node may belong: the most specific and latest first."""
    if event in OUTAGE_EVENTS:
        yield from (_build_outage(history, entry) for entry in reversed(_list_outage_events(history, node)))
    yield from (_build_move(history, sid, move) for move in reversed(_list_moves(history, sid)))
    yield from (_build_fencing(history, step) for step in reversed(list_fencing_steps(history, node)))


# ------------------------------------------------------------------------------------------------------------ fencings


def _find_last_fencing(history: ClusterHistory, documents: Snapshot, node: str, now_s: float) -> Incident | None:
    steps, is_marked = list_fencing_steps(history, node), status_of(documents).nodes.get(node) == "fence"
    if is_marked and not (steps and steps[-1].states[-1] == "fence"):
        short, present = f"{describe_fencing(node, None, 'is being')}.", Entry(now_s, "", "node_state", node=node)
        return Incident(Question.FENCED, node, short, present, (), (now_s, now_s), [_describe_lost_mark(node)], node)
    return _build_fencing(history, steps[-1], "is being" if is_marked else "was") if steps else None


def _build_fencing(history: ClusterHistory, step: Entry, verb: str = "was") -> Incident:
    """Return the fencing that begins or ends with a decision."""
    node, mark = step.node, find_mark(history, step.node, step.revision)
    first = mark or step
    later = [entry.revision for entry in list_fencing_steps(history, node) if entry.revision > first.revision]
    next_mark = min((revision for revision in later if find_mark(history, node, revision) != mark), default=inf)
    decisions = [
        entry
        for entry in history.find(node, "node_state", "service_state")
        if first.revision <= entry.revision < next_mark and not FENCING_STATES.isdisjoint(entry.states)
    ]
    return Incident(
        Question.FENCED,
        node,
        f"{describe_fencing(node, mark, verb)}.{_describe_fate(history, mark)}",
        first,
        [*_list_circumstances(history, mark), *decisions],
        _find_span_s(decisions),
        missing=[] if mark else [_describe_lost_mark(node)],
        witness=node,
        mark=mark,
    )


def list_resets(timeline: Timeline, node: str) -> Iterator[Incident]:
    """Yield the fencings that only emulated hardware has recorded, because the node was back before its mark."""
    for traced in list_unmarked_resets(timeline, node):
        short = f"{node} was fenced: its watchdog reset it."
        yield Incident(Question.FENCED, node, short, traced.entry, (), _find_span_s([traced.entry]), witness=node)


def _describe_lost_mark(node: str) -> str:
    return f"the decision that marked {node} for fencing, of which there is no record"


def _list_own_events(history: ClusterHistory, mark: Entry) -> list[Entry]:
    """Return what was recorded about a marked node from its last heartbeat to its return."""
    begin_s, back = (mark.since_s or mark.at_s) - EMIT_DELAY_S, _find_return(history, mark)
    end_s = min(mark.at_s + LOOKBACK_S, back.at_s + EMIT_DELAY_S if back else inf)
    return [entry for entry in history.find(mark.node, *FENCING_EVENTS) if begin_s <= entry.at_s <= end_s]


def _find_return(history: ClusterHistory, mark: Entry) -> Entry | None:
    """Return the first sign of the node after its mark: a start of hacore, or else its heartbeat."""
    later = [
        entry for entry in history.find(mark.node, "node_started", "node_state") if entry.revision >= mark.revision
    ]
    online = next((entry for entry in later if entry.states[-1:] == ["online"]), None)
    start = next((entry for entry in later if entry.event == "node_started"), None)
    if start and online and start.revision > online.revision and start.at_s > online.at_s + START_DELAY_S:
        return online
    return start or online


def _describe_fate(history: ClusterHistory, mark: Entry | None) -> str:
    """Return the sentences that the node's own entries add: how its services ended, and whether it has booted."""
    if mark is None:
        return ""
    texts = [describe_entry(history, entry) for entry in _list_own_events(history, mark) if entry.event in KILL_EVENTS]
    back, boot = _find_return(history, mark), mark.about.get("boot")
    if boot and back and back.about.get("boot", boot) != boot:
        texts.append(describe_reboot(mark.node))
    return "".join(f" {text[0].upper()}{text[1:]}." for text in texts[-2:])


def _list_circumstances(history: ClusterHistory, mark: Entry | None) -> list[Entry]:
    """Return the election of a new master in place of a marked node, the node's own events, and its return."""
    if mark is None:
        return []
    elections = [
        entry
        for entry in history.find(mark.host, "master_changed")
        if entry.about.get("previous") == mark.node and mark.since_s <= entry.at_s <= mark.at_s
    ]
    return [entry for entry in (*elections, *_list_own_events(history, mark), _find_return(history, mark)) if entry]


# --------------------------------------------------------------------------------------------------------------- moves


def _list_moves(history: ClusterHistory, sid: str) -> list[Entry]:
    return [
        entry for entry in history.find(sid, "service_state") if "moved_to" in entry.about and sid in entry.services
    ]


def _find_last_move(history: ClusterHistory, documents: Snapshot, sid: str) -> Incident | None:
    if not (moves := _list_moves(history, sid)):
        return None
    incident, record = _build_move(history, sid, moves[-1]), status_of(documents).services.get(sid)
    if record is None or record.node == moves[-1].about["moved_to"]:
        return incident
    missing = [*incident.missing, f"how {sid} got to {record.node} later, of which there is no record"]
    return replace(incident, short=f"{incident.short} It is on {record.node} now.", missing=missing)


def _build_move(history: ClusterHistory, sid: str, move: Entry) -> Incident:
    """Return the move of a service that ends with a decision."""
    chain, source, start = find_chain(history, sid, move), move.node, _find_start(history, sid, move)
    witness = source if is_failover(chain) else ""
    mark = find_mark(history, source, move.revision) if witness else None
    steps = [entry for entry in (_find_trigger(history, sid, chain), mark, *chain, start) if entry]
    short = f"{describe_move(sid, move, explain_chain(history, chain))}."
    if mark and start and 0 < mark.since_s < start.at_s:
        short += f" It ran again {start.at_s - mark.since_s:.1f} s after the last heartbeat of {source}."
    missing = [] if has_beginning(chain) else ["the decision that began the move, of which there is no record"]
    if witness and not mark:
        missing.append(_describe_lost_mark(source))
    course = [*_list_circumstances(history, mark), *steps]
    return Incident(Question.MOVED, sid, short, move, course, _find_span_s(steps), missing, witness, mark, start)


def _find_trigger(history: ClusterHistory, sid: str, chain: list[Entry]) -> Entry | None:
    """Return the operator's command or the failed start that began a move; None for any other cause."""
    facts = {fact for _, held in chain[0].rows for fact in held}
    if facts & MOVE_REQUEST_FACTS:
        found = [entry for entry in history.find(sid, "command") if entry.node == chain[-1].about["moved_to"]]
    elif "START_FAILED" in facts:
        found = [entry for entry in history.find(sid, "start_failed") if entry.node == chain[0].node]
    else:
        return None
    earlier_moves = (move.revision for move in _list_moves(history, sid) if move.revision < chain[0].revision)
    since = max(earlier_moves, default=0)
    return next((entry for entry in reversed(found) if since <= entry.revision < chain[0].revision), None)


def _find_start(history: ClusterHistory, sid: str, move: Entry) -> Entry | None:
    """Return the start of a service that followed its move; None if there was none, or it may have been dropped."""
    for entry in history.find(sid, "service_started", "service_state"):
        if entry.revision >= move.revision and entry.states[-1:] != ["started"]:
            is_first = history.dropped_until_s.get(SERVICES, 0.0) < move.at_s
            return entry if entry.event == "service_started" and is_first else None
    return None


def list_last_changes(history: ClusterHistory, sid: str) -> list[Entry]:
    """Return the last decision about a service, and its last failures."""
    return [*history.find(sid, "service_state")[-1:], *history.find(sid, *FAILURE_EVENTS)[-2:]]


def _narrow(entry: Entry, sid: str) -> Entry:
    """Return an entry about several services as one about ``sid`` alone."""
    return msgspec.structs.replace(entry, services=[sid]) if sid in entry.services else entry


# ------------------------------------------------------------------------------------------------------------- outages


def _list_outage_events(history: ClusterHistory, node: str) -> list[Entry]:
    return sorted(history.find(node, *OUTAGE_EVENTS), key=lambda entry: entry.at_s)


def _find_last_outage(history: ClusterHistory, node: str) -> Incident | None:
    if not (events := _list_outage_events(history, node)):
        return None
    incident = _build_outage(history, events[-1])
    marks = [entry for entry in list_fencing_steps(history, node) if entry.states[-1] == "fence"]
    if marks and marks[-1].at_s > events[-1].at_s + LOOKBACK_S:
        return replace(incident, short=f"{incident.short} It was fenced later; run `hacore why fenced {node}`.")
    return incident


def _build_outage(history: ClusterHistory, event: Entry) -> Incident:
    """Return the outage to which one of OUTAGE_EVENTS belongs."""
    node, since_s = event.node, event.since_s
    course = [  # the entries of one outage have the time of the same renewal
        entry
        for entry in sorted(history.find(node, *OUTAGE_EVENTS, "lock_renewed"), key=lambda entry: entry.at_s)
        if entry.since_s == since_s and (since_s or 0 <= entry.at_s - event.at_s < LOOKBACK_S)
    ]
    events = [entry for entry in course if entry.event in OUTAGE_EVENTS]
    missing, result = [], RESULT_BY_KILL.get(events[-1].event)
    if not result and course[-1].event == "lock_renewed":
        duration = f" after {course[-1].at_s - since_s:.1f} s" if since_s else ""
        result = f"kept its services, and renewed its lock again{duration}"
    elif not result:
        result, missing = "did not renew its lock in time", ["the end of the outage, of which there is no record"]
    short = f"{node} {result}: {'; '.join(describe_entry(history, entry) for entry in events)}."
    return Incident(Question.OUTAGE, node, short, events[-1], course, _find_span_s(course), missing, node)


# ------------------------------------------------------------------------------------------------------------- answers


def explain(history: ClusterHistory, incident: Incident, timeline: Timeline | None) -> Answer:
    """Explain an incident of ``history`` in times of day, with what the traces add, and name what is missing."""
    at_s, findings, offset_s = incident.entry.at_s, TraceFindings(), 0.0
    gap = _describe_missing_trace(incident, timeline)
    if timeline and (at := timeline.locate(incident.entry)) > -inf:
        offset_s = at_s - at
        if not gap or incident.witness not in timeline.nodes:  # half of a trace would show a node that fell silent
            findings = _examine(incident, timeline)
    steps = list(_describe_last_sign(incident))
    steps += describe_course(history, incident.course, incident.subject, timeline, offset_s)
    steps += (replace(step, at=step.at + offset_s) for step in findings.steps)
    first = findings.first and replace(findings.first, at=findings.first.at + offset_s)
    then = tuple(sorted(dict.fromkeys(steps), key=lambda step: step.at))
    missing = (*incident.missing, gap) if gap else tuple(incident.missing)
    return Answer(incident.short, at_s, first, then, format_time(at_s), findings.summary, missing)


def describe_course(
    history: ClusterHistory, entries: Iterable[Entry], subject: str, timeline: Timeline | None, offset_s: float
) -> Iterator[Evidence]:
    """Yield entries as steps. One that the traces have gets its lines, and its time there plus ``offset_s``."""
    for entry in entries:
        text = describe_step(history, _narrow(entry, subject))
        traced = timeline.find_entry(entry) if timeline else None
        yield Evidence(traced.at + offset_s, text, traced.lines) if traced else Evidence(entry.at_s, text)


def explain_traced(timeline: Timeline, incident: Incident) -> Answer:
    """Explain an incident of the traces, and name all nodes whose traces are missing."""
    answer = explain(timeline.history, incident, timeline)
    others = [node for node in timeline.missing_nodes if node != incident.witness]
    return replace(answer, missing=(*answer.missing, *describe_missing_traces(others)))


def describe_alone(history: ClusterHistory, entry: Entry) -> Answer:
    """Describe an entry that is part of no incident."""
    step = Evidence(entry.at_s, describe_step(history, entry))
    return Answer(f"{describe_entry(history, entry)}.", entry.at_s, None, (step,), format_time(entry.at_s))


def describe_missing_traces(nodes: list[str]) -> tuple[str, ...]:
    """Return the traces of these nodes as missing evidence; nothing without nodes."""
    return (f"the traces of {join_names(nodes)}, which show what the daemons do there",) if nodes else ()


def _describe_last_sign(incident: Incident) -> Iterator[Evidence]:
    """Yield the last heartbeat before a mark, or the last renewal before an outage."""
    if incident.mark and incident.mark.since_s:
        yield Evidence(incident.mark.since_s, f"{incident.witness} wrote its heartbeat for the last time")
    elif incident.question is Question.OUTAGE and incident.entry.since_s:
        yield Evidence(incident.entry.since_s, f"the LRM of {incident.witness} renewed its lock")


def _describe_missing_trace(incident: Incident, timeline: Timeline | None) -> str:
    """Return what is missing of the trace of the node that has failed; "" if nothing."""
    node, mark = incident.witness, incident.mark
    if not node:
        return ""
    if timeline is None or node not in timeline.nodes:
        return f"the trace of {node}, which shows what failed there; run this command on {node}, or add it with --trace"
    if mark and mark.since_s:
        is_complete = timeline.has_heartbeat(node, mark.since_s)
    elif incident.question is Question.OUTAGE:
        is_complete = timeline.find_entry(incident.entry) is not None
    else:  # without a mark, the time of the failure is not known
        is_complete = True
    return "" if is_complete else f"the lines of that time in the trace of {node}, which were lost or rotated"


def _examine(incident: Incident, timeline: Timeline) -> TraceFindings:
    """Return what only the traces show about an incident."""
    match incident.question:
        case Question.FENCED:
            return _examine_witness(incident, timeline)
        case Question.MOVED:
            return _examine_move(incident, timeline)
        case Question.OUTAGE:
            traced = timeline.find_entry(incident.entry)
            return examine_outage(timeline, traced) if traced else TraceFindings()


def _examine_witness(incident: Incident, timeline: Timeline) -> TraceFindings:
    """Return what failed on the node that was fenced, if there is one."""
    node, mark = incident.witness, incident.mark
    if incident.entry.event == RESET_EVENT:
        return examine_fencing(timeline, node, timeline.locate(incident.entry), None)
    if node and not mark and timeline.find_entry(incident.entry):  # the store has lost the mark
        mark = find_mark(timeline.history, node, incident.entry.revision)
    if mark and (at := timeline.locate(mark)) > -inf:
        return examine_fencing(timeline, node, at, timeline.find_entry(mark))
    return TraceFindings()


def _examine_move(incident: Incident, timeline: Timeline) -> TraceFindings:
    """Return what failed on the old node of a service, the time until it ran again, and the steps of a group."""
    sid, move, start = incident.subject, incident.entry, incident.start
    findings = _examine_witness(incident, timeline)
    first, steps = findings.first, findings.steps
    summary = f"{incident.witness} was fenced, because {first.text}." if first else ""
    moved_at, started_at = timeline.locate(move), None
    if start:
        started_at = timeline.locate(start)
    elif seen := find_first_run(timeline, sid, move.about["moved_to"], moved_at):  # a live migration has no start
        started_at, steps = seen.at, (*steps, seen)
    if started_at is not None:
        steps += tuple(member_events(timeline, sid, moved_at - (move.at_s - incident.span_s[0]), started_at))
        if first:
            summary += f" {describe_downtime(timeline, incident.witness, first, started_at)}"
    return TraceFindings(first, summary, steps)
