"""The answers of ``hacore why`` from the store, which are the same on every node, and what traces add to them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from math import inf

import msgspec

from hacore.api.history import (
    describe_entry,
    describe_fencing,
    describe_gaps,
    describe_move,
    explain_chain,
    find_chain,
    find_mark,
    format_time,
    has_beginning,
    is_failover,
    list_fencing_steps,
    list_rows,
)
from hacore.documents.schema import members_of, resources_of, status_of
from hacore.errors import NotFoundError
from hacore.explain.cluster_history import FAILOVERS, FENCING_STATES, MOVES, NODES, SERVICES, ClusterHistory, Entry
from hacore.explain.failures import describe_reboot
from hacore.explain.observer import OUTAGE_EVENTS
from hacore.explain.timeline import Timeline
from hacore.explain.why import LOOKBACK_S, Answer, explain_fencing_at
from hacore.explain.wording import Evidence, describe_rows, join_names
from hacore.linux.clock import time_of_day_s
from hacore.protocol.requests import Snapshot

EMIT_DELAY_S = 0.5
"""How far an event may be from the line of the action that the event reports."""
START_DELAY_S = 10.0
"""How long after the first heartbeat of a node's LRM its CRM may record the start."""
FAILURE_EVENTS = ("service_exited", "start_failed", "stop_failed", "move_failed", "operation_failed", "member_failed")
FENCING_EVENTS = ("fencing_requested", "powered_off", "power_off_failed", "store_unavailable", *OUTAGE_EVENTS)
RESULT_BY_EVENT = {
    "services_killed": "stayed up without a reset",
    "reset_needed": "needed a reset",
    "kill_failed": "needed a reset",
}


@dataclass(frozen=True)
class RecordedAnswer:
    """An answer from the store. Its times are times of day."""

    answer: Answer
    witness: str = ""
    """The node whose own trace would show what failed first; "" if nothing has failed."""
    mark: Entry | None = None
    """The decision that has marked ``witness`` for fencing."""


def _make_answer(short: str, at_s: float, then: Iterable[Evidence], missing: Iterable[str] = ()) -> Answer:
    course = tuple(sorted(dict.fromkeys(then), key=lambda step: step.at))
    return Answer(short, at_s, None, course, format_time(at_s), missing=tuple(missing))


def _to_evidence(history: ClusterHistory, entry: Entry) -> Evidence:
    """Describe an entry; a decision with all its rows, in the same words as from a trace."""
    if not (rows := list_rows(entry)):
        actor = f"{entry.user}@{entry.host} " if entry.user else ""
        return Evidence(entry.at_s, actor + describe_entry(history, entry))
    what = describe_rows(rows, entry.about.get("moved_to", ""))
    return Evidence(entry.at_s, f"the master on {entry.host} changed {', '.join(entry.services) or entry.node} {what}")


def _narrow(entry: Entry, sid: str) -> Entry:
    return msgspec.structs.replace(entry, services=[sid])


def _deny(history: ClusterHistory, what: str, advice: str, *keys: str) -> NotFoundError:
    gaps = "".join(f"; it lacks {gap}" for gap in describe_gaps(history, 0.0, *keys))
    return NotFoundError(f"the history has no {what}{gaps}{advice}")


def _require_member(documents: Snapshot, node: str) -> None:
    if node not in members_of(documents):
        raise NotFoundError(f"the cluster has no node {node}, only {', '.join(members_of(documents))}")


def require_service(documents: Snapshot, sid: str) -> None:
    resources = resources_of(documents)
    if sid not in {*resources, *status_of(documents).services}:
        for group in (name for name, resource in resources.items() if sid in resource.member_ids()):
            raise NotFoundError(f"{sid} is a member of {group}; name the group instead")
        raise NotFoundError(f"the cluster has no service {sid}; `hacore status` lists the services")


# ---------------------------------------------------------------------------------------------------------- fenced


def explain_last_fencing(history: ClusterHistory, documents: Snapshot, node: str) -> RecordedAnswer:
    """Explain the last fencing of a node. ``documents`` are the current valid ones. Raises NotFoundError."""
    steps, is_marked = list_fencing_steps(history, node), status_of(documents).nodes.get(node) == "fence"
    if is_marked and not (steps and steps[-1].states[-1] == "fence"):
        short = f"{describe_fencing(node, None, 'is being')}."
        return RecordedAnswer(_make_answer(short, time_of_day_s(), (), [_describe_lost_mark(node)]), node)
    if not steps:
        _require_member(documents, node)
        advice = f"; run `hacore why outage {node}`" if history.find(node, *OUTAGE_EVENTS) else ""
        raise _deny(history, f"fencing of {node}", advice, FAILOVERS)
    return explain_fencing_step(history, steps[-1], "is being" if is_marked else "was")


def explain_fencing_step(history: ClusterHistory, step: Entry, verb: str = "was") -> RecordedAnswer:
    """Explain the fencing that begins or ends with a decision."""
    node, mark = step.node, find_mark(history, step.node, step.revision)
    first = mark or step
    later = [entry.revision for entry in list_fencing_steps(history, node) if entry.revision > first.revision]
    next_mark = min((revision for revision in later if find_mark(history, node, revision) != mark), default=inf)
    decisions = [
        entry
        for entry in history.find(node, "node_state", "service_state")
        if first.revision <= entry.revision < next_mark and not FENCING_STATES.isdisjoint(entry.states)
    ]
    then = [*_describe_failure(history, mark), *(_to_evidence(history, entry) for entry in decisions)]
    short = f"{describe_fencing(node, mark, verb)}.{_describe_fate(history, mark)}"
    return RecordedAnswer(
        _make_answer(short, first.at_s, then, [] if mark else [_describe_lost_mark(node)]), node, mark
    )


def _describe_lost_mark(node: str) -> str:
    return f"the decision that marked {node} for fencing, which the history lacks"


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
    texts = [
        describe_entry(history, entry) for entry in _list_own_events(history, mark) if entry.event in RESULT_BY_EVENT
    ]
    back, boot = _find_return(history, mark), mark.about.get("boot")
    if boot and back and back.about.get("boot", boot) != boot:
        texts.append(describe_reboot(mark.node))
    return "".join(f" {text[0].upper()}{text[1:]}." for text in texts[-2:])


def _describe_failure(history: ClusterHistory, mark: Entry | None) -> Iterator[Evidence]:
    """Yield the last heartbeat before a mark, the election of a new master, the node's own events, and its return."""
    if mark is None:
        return
    if mark.since_s:
        yield Evidence(mark.since_s, f"{mark.node} wrote its heartbeat for the last time")
    elections = [
        entry
        for entry in history.find(mark.host, "master_changed")
        if entry.about.get("previous") == mark.node and mark.since_s <= entry.at_s <= mark.at_s
    ]
    entries = (*elections, *_list_own_events(history, mark), _find_return(history, mark))
    yield from (_to_evidence(history, entry) for entry in entries if entry)


# ----------------------------------------------------------------------------------------------------------- moved


def explain_last_move(history: ClusterHistory, documents: Snapshot, sid: str) -> RecordedAnswer:
    """Explain the last move of a service. ``documents`` are the current valid ones. Raises NotFoundError."""
    moves = [entry for entry in history.find(sid, "service_state") if "moved_to" in entry.about]
    if not moves:
        require_service(documents, sid)
        raise _deny(history, f"move of {sid}", f"; if it should move, run `hacore why waiting {sid}`", FAILOVERS, MOVES)
    recorded, record = explain_move_entry(history, sid, moves[-1]), status_of(documents).services.get(sid)
    if record is None or record.node == moves[-1].about["moved_to"]:
        return recorded
    missing = (*recorded.answer.missing, f"how {sid} got to {record.node} later, which the history lacks")
    short = f"{recorded.answer.short} It is on {record.node} now."
    return replace(recorded, answer=replace(recorded.answer, short=short, missing=missing))


def explain_move_entry(history: ClusterHistory, sid: str, move: Entry) -> RecordedAnswer:
    """Explain the move of a service that ends with a decision."""
    chain, source = find_chain(history, sid, move), move.node
    mark = find_mark(history, source, move.revision) if is_failover(chain) else None
    started = _find_start(history, sid, move)
    commands = [entry for entry in history.find(sid, "command") if entry.revision < chain[0].revision]
    requests = commands[-1:] if chain[0].about.get("cause") == "an operator requested it" else []
    entries = filter(None, (*requests, mark, *(_narrow(entry, sid) for entry in chain), started))
    then = [*_describe_failure(history, mark), *(_to_evidence(history, entry) for entry in entries)]
    short = f"{describe_move(sid, move, explain_chain(history, chain))}."
    if mark and started and 0 < mark.since_s < started.at_s:
        short += f" It ran again {started.at_s - mark.since_s:.1f} s after the last heartbeat of {source}."
    missing = [] if has_beginning(chain) else ["the decision that began the move, which the history lacks"]
    missing += [_describe_lost_mark(source)] if is_failover(chain) and not mark else []
    return RecordedAnswer(_make_answer(short, move.at_s, then, missing), source if is_failover(chain) else "", mark)


def _find_start(history: ClusterHistory, sid: str, move: Entry) -> Entry | None:
    """Return the start of a service that followed its move; None if there was none, or it may have been dropped."""
    for entry in history.find(sid, "service_started", "service_state"):
        if entry.revision >= move.revision and entry.states[-1:] != ["started"]:
            is_first = history.dropped_until_s.get(SERVICES, 0.0) < move.at_s
            return entry if entry.event == "service_started" and is_first else None
    return None


# ---------------------------------------------------------------------------------------------------------- outage


def explain_last_outage(history: ClusterHistory, documents: Snapshot, node: str) -> RecordedAnswer:
    """Explain the last outage of a node's LRM. ``documents`` are the current valid ones. Raises NotFoundError."""
    events = sorted(history.find(node, *OUTAGE_EVENTS), key=lambda entry: entry.at_s)
    if not events:
        _require_member(documents, node)
        advice = f"; a node cannot record an outage that ends in its reset, so run `hacore why fenced {node}`"
        raise _deny(history, f"outage of {node}", advice, FAILOVERS, NODES)
    recorded = explain_outage_entry(history, events[-1])
    marks = [entry for entry in list_fencing_steps(history, node) if entry.states[-1] == "fence"]
    if marks and marks[-1].at_s > events[-1].at_s + LOOKBACK_S:
        short = f"{recorded.answer.short} It was fenced later; run `hacore why fenced {node}`."
        return replace(recorded, answer=replace(recorded.answer, short=short))
    return recorded


def explain_outage_entry(history: ClusterHistory, event: Entry) -> RecordedAnswer:
    """Explain the outage to which one of OUTAGE_EVENTS belongs."""
    node, since_s = event.node, event.since_s
    entries = [  # the entries of one outage have the time of the same renewal
        entry
        for entry in sorted(history.find(node, *OUTAGE_EVENTS, "lock_renewed"), key=lambda entry: entry.at_s)
        if entry.since_s == since_s and (since_s or 0 <= entry.at_s - event.at_s < LOOKBACK_S)
    ]
    events = [entry for entry in entries if entry.event in OUTAGE_EVENTS]
    missing, result = [], RESULT_BY_EVENT.get(events[-1].event)
    if not result and entries[-1].event == "lock_renewed":
        duration = f" after {entries[-1].at_s - since_s:.1f} s" if since_s else ""
        result = f"kept its services, and renewed its lock again{duration}"
    elif not result:
        result, missing = "did not renew its lock in time", ["the end of the outage, which the history lacks"]
    then = [_to_evidence(history, entry) for entry in entries]
    then += [Evidence(since_s, f"the LRM of {node} renewed its lock")] if since_s else []
    short = f"{node} {result}: {'; '.join(describe_entry(history, entry) for entry in events)}."
    return RecordedAnswer(_make_answer(short, events[-1].at_s, then, missing), node)


def describe_last_changes(history: ClusterHistory, sid: str) -> list[Evidence]:
    """Describe the last decision about a service, and its last failures."""
    last = [*history.find(sid, "service_state")[-1:], *history.find(sid, *FAILURE_EVENTS)[-2:]]
    return [_to_evidence(history, _narrow(entry, sid)) for entry in last]


# ------------------------------------------------------------------------------------------------------- any entry


def explain_recorded(history: ClusterHistory, entry: Entry) -> tuple[str, RecordedAnswer] | None:
    """Explain the move, fencing or outage that an entry is part of, with the words after ``hacore`` that ask for it."""
    if entry.event in OUTAGE_EVENTS:
        return f"why outage {entry.node}", explain_outage_entry(history, entry)
    for sid in entry.services[:1]:
        for move in history.find(sid, "service_state"):
            if "moved_to" in move.about and entry in find_chain(history, sid, move):
                return f"why moved {sid}", explain_move_entry(history, sid, move)
    steps = [step for step in list_fencing_steps(history, entry.node) if step.revision <= entry.revision]
    if steps and not FENCING_STATES.isdisjoint(entry.states):
        return f"why fenced {entry.node}", explain_fencing_step(history, steps[-1])
    return None


def describe_alone(history: ClusterHistory, entry: Entry) -> Answer:
    """Describe an entry that is part of no move, fencing or outage."""
    return _make_answer(f"{describe_entry(history, entry)}.", entry.at_s, [_to_evidence(history, entry)])


# ---------------------------------------------------------------------------------------------------------- traces


def covers(answer: Answer, at: float) -> bool:
    """Whether a time lies within the course of events of an answer."""
    times = [answer.at, *(sentence.at for sentence in answer.then)]
    return min(times) - EMIT_DELAY_S <= at <= max(times) + EMIT_DELAY_S


def add_traces(recorded: RecordedAnswer, traces: Timeline | None, candidates: Iterable[Answer]) -> Answer:
    """Add what traces show of the same event, or name the trace that is missing. ``candidates`` are their answers."""
    answer, node, mark = recorded.answer, recorded.witness, recorded.mark
    missing = f"the trace of {node}, which shows what failed there; run this command on {node}, or add it with --trace"
    if traces is None:
        return _add_missing(answer, missing) if node else answer
    at = traces.from_time_of_day(answer.at)
    traced = next((candidate for candidate in candidates if covers(candidate, at)), None)
    if node in traces.nodes:
        is_complete = traces.has_heartbeat(node, mark.since_s) if mark and mark.since_s else traced is not None
        if not is_complete:
            return _add_missing(answer, f"the lines of that time in the trace of {node}, which were lost or rotated")
        if mark and not traced:
            traced = explain_fencing_at(traces, node, traces.from_time_of_day(mark.at_s))
    elif node:
        answer = _add_missing(answer, missing)
    if traced is None:
        return answer
    detail = traced.short.removeprefix(f"{answer.short.partition(': ')[0]}: ") if traced.first else ""
    return merge_answers(answer, traced, answer.at - at, detail)


def _add_missing(answer: Answer, text: str) -> Answer:
    return replace(answer, missing=(*answer.missing, text))


def merge_answers(answer: Answer, traced: Answer, offset_s: float, detail: str) -> Answer:
    """Add the evidence of ``traced``, whose times are ``offset_s`` before the time of day."""
    steps = [replace(step, at=step.at + offset_s) for step in traced.then]
    known = {step.text for step in steps}
    then = sorted([*steps, *(step for step in answer.then if step.text not in known)], key=lambda step: step.at)
    first = traced.first and replace(traced.first, at=traced.first.at + offset_s)
    return replace(answer, first=first, then=tuple(then), detail=detail)


def describe_missing_traces(nodes: list[str]) -> tuple[str, ...]:
    return (f"the traces of {join_names(nodes)}, which show what the daemons do there",) if nodes else ()
