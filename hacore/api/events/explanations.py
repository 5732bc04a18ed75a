"""Chooses the question of ``hacore why`` that explains an event, and answers it for the time of that event."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from math import inf
from typing import NamedTuple

from hacore.api.events.index import RecentEvent, TraceSummary
from hacore.api.events.recorded import add_traces, covers, describe_alone, explain_recorded
from hacore.api.events.waiting import add_present_traces, explain_waiting
from hacore.api.status_reader import ClusterMonitor
from hacore.explain.cluster_history import Entry
from hacore.explain.observer import OUTAGE_EVENTS
from hacore.explain.pending import explain_pending
from hacore.explain.timeline import Timeline
from hacore.explain.why import (
    LOOKBACK_S,
    Answer,
    NotInTraceError,
    explain_all_fencings,
    explain_all_moves,
    explain_outage,
)
from hacore.explain.wording import describe_decisions
from hacore.trace.reader import TraceError


class Explanation(NamedTuple):
    """An answer, and the words after ``hacore`` that ask for it."""

    question: str
    answer: Answer


class Fencing(NamedTuple):
    """The history around the event that marks a node for fencing."""

    history: Timeline
    marked_at: float
    answer: Answer | None
    """Why the node was fenced; None without the master's traces."""


def _load_around(summary: TraceSummary, event: RecentEvent, *, with_sequel: bool = True) -> tuple[Timeline, float]:
    """Return the history around an event, and the event's time in it. Raises TraceError or NotInTraceError."""
    at_s, span_s = summary.event_date_s(event), LOOKBACK_S + summary.timing.failover_with_master_s
    history = summary.load_history(at_s - span_s, at_s + span_s if with_sequel else at_s)
    if event.entry and (at := history.from_time_of_day(at_s)) > -inf:
        return history, at
    for moment in history.by_daemon.get((event.node, event.daemon), []):
        if moment.line.t == event.t:
            return history, moment.at
    raise NotInTraceError("the traces no longer contain this event")


def explain_event(summary: TraceSummary, event: RecentEvent) -> Explanation:
    """Explain the outage, move or fencing that an event is part of; otherwise, what was pending at its time.

    Raises TraceError or NotInTraceError.
    """
    if event.entry:
        return _explain_entry(summary, event, event.entry)
    history, at = _load_around(summary, event)
    for explanation in _find_explanations(history, event):
        if covers(explanation.answer, at):
            return explanation
    history, at = _load_around(summary, event, with_sequel=False)
    if event.name in OUTAGE_EVENTS:  # another outage has followed
        return Explanation(f"why outage {event.node}", explain_outage(history, event.node))
    sid = event.about.get("sid", "")
    try:
        answer = explain_pending(history, sid)
    except NotInTraceError:  # the service was removed
        sid, answer = "", explain_pending(history)
    subject = event.about.get("sid") or event.about.get("node")
    decisions = describe_decisions([change for change in history.changes if change.subject == subject][-1:])
    then = tuple(sorted(dict.fromkeys((*answer.then, *decisions)), key=lambda sentence: sentence.at))
    return Explanation(f"why waiting {sid}", replace(answer, short=f"At that moment, {answer.short}", then=then))


def _explain_entry(summary: TraceSummary, event: RecentEvent, entry: Entry) -> Explanation:
    """Explain the move, fencing or outage that an entry of the history is part of; otherwise, describe the entry."""
    recorded = explain_recorded(summary.history, entry)
    if recorded is None:
        subject = event.about.get("sid") or event.about.get("node", "")
        return Explanation(f"history {subject}", describe_alone(summary.history, entry))
    question, answer = recorded
    try:
        traces, _ = _load_around(summary, event)
    except (TraceError, NotInTraceError, OSError):
        return Explanation(question, add_traces(answer, None, ()))
    candidates = (found.answer for found in _find_explanations(traces, event) if found.question == question)
    return Explanation(question, add_traces(answer, traces, candidates))


def explain_present(summary: TraceSummary, sid: str) -> Explanation:
    """Explain what a service, or with "" the cluster, waits for at the end of the traces."""
    return Explanation(f"why waiting {sid}", explain_pending(_load_end(summary), sid))


def explain_stored_present(summary: TraceSummary, monitor: ClusterMonitor, sid: str) -> Explanation:
    """Explain the same from the store, and add what the traces show. Raises StoreError or NotFoundError."""
    (unchecked, has_master), traces = monitor.documents(), None
    answer = explain_waiting(summary.history, unchecked, sid, has_master=has_master)
    with suppress(TraceError, OSError):
        traces = _load_end(summary)
    return Explanation(f"why waiting {sid}", add_present_traces(answer, traces, sid, unchecked))


def _load_end(summary: TraceSummary) -> Timeline:
    return summary.load_history(summary.end_s - LOOKBACK_S - summary.timing.failover_with_master_s, inf)


def load_fencing(summary: TraceSummary, event: RecentEvent) -> Fencing:
    """Return the fencing that begins with the event. Raises TraceError or NotInTraceError."""
    history, at = _load_around(summary, event)
    answers = explain_all_fencings(history, event.subject_node)
    return Fencing(history, at, next((answer for answer in answers if covers(answer, at)), None))


def _find_explanations(history: Timeline, event: RecentEvent) -> Iterator[Explanation]:
    """Yield questions about the subject of an event with their answers, the most specific first."""
    sid, node = event.about.get("sid"), event.subject_node
    if event.name in OUTAGE_EVENTS:
        with suppress(NotInTraceError):
            yield Explanation(f"why outage {node}", explain_outage(history, node))
    if sid:
        yield from (Explanation(f"why moved {sid}", answer) for answer in explain_all_moves(history, sid))
    yield from (Explanation(f"why fenced {node}", answer) for answer in explain_all_fencings(history, node))
