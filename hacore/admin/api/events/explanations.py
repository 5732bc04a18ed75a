"""Chooses the question of ``hacore why`` that explains an event, and answers it for the time of that event."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from itertools import chain
from math import inf
from typing import NamedTuple

from hacore.admin.api.events.index import RecentEvent, TraceSummary
from hacore.admin.api.status_reader import ClusterMonitor
from hacore.admin.explain.pending import explain_pending, explain_waiting
from hacore.admin.explain.timeline import Timeline
from hacore.admin.explain.trace_evidence import LOOKBACK_S, NotInTraceError
from hacore.admin.explain.why import Answer, Incident, Question, describe_alone, explain, list_incidents, list_resets
from hacore.admin.explain.wording import describe_decisions
from hacore.node.history.cluster_history import Entry
from hacore.node.trace.reader import TraceError


class Explanation(NamedTuple):
    """An answer, and the words after ``hacore`` that ask for it."""

    question: str
    answer: Answer


class Fencing(NamedTuple):
    """The traces around the event that marks a node for fencing. All times are those of the timeline."""

    timeline: Timeline
    marked_at: float
    answer: Answer | None
    """Why the node was fenced; None without the master's traces."""


def _load_around(summary: TraceSummary, event: RecentEvent, *, with_sequel: bool = True) -> tuple[Timeline, float]:
    """Return the traces around an event, and the event's time in them. Raises TraceError or NotInTraceError."""
    at_s, span_s = summary.event_date_s(event), LOOKBACK_S + summary.timing.failover_with_master_s
    timeline = summary.load_timeline(at_s - span_s, at_s + span_s if with_sequel else at_s)
    if event.entry and (at := timeline.from_time_of_day(at_s)) > -inf:
        return timeline, at
    for moment in timeline.by_daemon.get((event.node, event.daemon), []):
        if moment.line.t == event.t:
            return timeline, moment.at
    raise NotInTraceError("the traces no longer contain this event")


def explain_event(summary: TraceSummary, event: RecentEvent) -> Explanation:
    """Explain the outage, move or fencing that an event is part of; otherwise, what was pending at its time.

    Raises TraceError or NotInTraceError.
    """
    if event.entry:
        return _explain_entry(summary, event, event.entry)
    timeline, _ = _load_around(summary, event)
    if incident := next(_find_traced_incidents(summary, event, timeline), None):
        return Explanation(_format_question(incident), explain(timeline.history, incident, timeline))
    return _explain_moment(summary, event)


def _explain_moment(summary: TraceSummary, event: RecentEvent) -> Explanation:
    """Explain what the service of an event, or else the cluster, was waiting for at its time."""
    timeline, _ = _load_around(summary, event, with_sequel=False)
    sid = event.about.get("sid", "")
    try:
        answer = explain_pending(timeline, sid)
    except NotInTraceError:  # the service was removed
        sid, answer = "", explain_pending(timeline)
    subject = event.about.get("sid") or event.about.get("node")
    decisions = describe_decisions([change for change in timeline.changes if change.subject == subject][-1:])
    then = tuple(sorted(dict.fromkeys((*answer.then, *decisions)), key=lambda sentence: sentence.at))
    return Explanation(f"why waiting {sid}", replace(answer, short=f"At that moment, {answer.short}", then=then))


def _explain_entry(summary: TraceSummary, event: RecentEvent, entry: Entry) -> Explanation:
    """Explain the move, fencing or outage that an entry of the history is part of; otherwise, describe the entry."""
    history, sid = summary.history, event.about.get("sid", "")
    incidents = list_incidents(history, entry.event, sid, entry.node)
    incident = next((incident for incident in incidents if entry in incident.course), None)
    if incident is None:
        subject = sid or entry.node
        return Explanation(f"history {subject}", describe_alone(history, entry))
    timeline = None
    with suppress(TraceError, NotInTraceError, OSError):
        timeline, _ = _load_around(summary, RecentEvent.of(history, incident.entry))
    return Explanation(_format_question(incident), explain(history, incident, timeline))


def _find_traced_incidents(summary: TraceSummary, event: RecentEvent, timeline: Timeline) -> Iterator[Incident]:
    """Yield the incidents in the traces that have the subject of an event and its time, the most specific first."""
    node, at_s = event.subject_node, summary.event_date_s(event)
    incidents = list_incidents(timeline.history, event.name, event.about.get("sid", ""), node)
    return (incident for incident in chain(incidents, list_resets(timeline, node)) if incident.covers(at_s))


def _format_question(incident: Incident) -> str:
    return f"why {incident.question} {incident.subject}"


def explain_present(summary: TraceSummary, sid: str) -> Explanation:
    """Explain what a service, or with "" the cluster, waits for at the end of the traces."""
    return Explanation(f"why waiting {sid}", explain_pending(_load_end(summary), sid))


def explain_stored_present(summary: TraceSummary, monitor: ClusterMonitor, sid: str) -> Explanation:
    """Explain the same from the store, and add what the traces show. Raises StoreError or NotFoundError."""
    view, traces = monitor.view(), None
    with suppress(TraceError, OSError):
        traces = _load_end(summary)
    return Explanation(f"why waiting {sid}", explain_waiting(view, summary.history, sid, traces))


def _load_end(summary: TraceSummary) -> Timeline:
    return summary.load_timeline(summary.end_s - LOOKBACK_S - summary.timing.failover_with_master_s, inf)


def load_fencing(summary: TraceSummary, event: RecentEvent) -> Fencing:
    """Return the fencing that begins with the event. Raises TraceError or NotInTraceError."""
    timeline, at = _load_around(summary, event)
    for incident in _find_traced_incidents(summary, event, timeline):
        if incident.question is Question.FENCED:
            answer = explain(timeline.history, incident, timeline)
            return Fencing(timeline, at, answer.shift(timeline.locate(incident.entry) - answer.at))
    return Fencing(timeline, at, None)
