"""Chooses the question of ``hacore why`` that explains an event, and answers it for the time of that event."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import asdict, replace
from math import inf
from typing import Any

from hacore.trace.explain.decisions import LOOKBACK_S, Answer, NotInTraceError, explain_all_fencings, explain_all_moves
from hacore.trace.explain.failure_detection import ASSUMPTIONS
from hacore.trace.explain.last_outage import explain_outage
from hacore.trace.explain.outages import OUTAGE_EVENTS
from hacore.trace.explain.pending import explain_pending
from hacore.trace.explain.wording import describe_decisions
from hacore.trace.history import History
from hacore.web.trace_index import Event, TraceSummary

EMIT_DELAY_S = 0.5
"""How far an event may be from the line of the action that the event reports."""


def load_around(summary: TraceSummary, event: Event, *, with_sequel: bool = True) -> tuple[History, float]:
    """Return the history around an event, and the event's time in it. Raises TraceError or NotInTraceError."""
    at_s, span_s = summary.event_date_s(event), LOOKBACK_S + summary.timing.failover_with_master_s
    history = summary.load_history(at_s - span_s, at_s + span_s if with_sequel else at_s)
    for moment in history.by_daemon.get((event.node, event.daemon), []):
        if moment.line.t == event.t:
            return history, moment.at
    raise NotInTraceError("the traces no longer contain this event")


def covers(answer: Answer, at: float) -> bool:
    """Whether a time lies within the course of events of an answer."""
    times = [answer.at, *(sentence.at for sentence in answer.then)]
    return min(times) - EMIT_DELAY_S <= at <= max(times) + EMIT_DELAY_S


def explain_event(summary: TraceSummary, event: Event) -> dict[str, Any]:
    """Explain the outage, move or fencing that an event is part of; otherwise, what was pending at its time."""
    if event.decided_by:
        raise NotInTraceError(
            f"the master on {event.decided_by} made this change, and the reasons are in the traces of that node; "
            "open its status page, or copy its traces to this machine"
        )
    history, at = load_around(summary, event)
    for question, answer in _find_answers(history, event):
        if covers(answer, at):
            return _report(question, answer)
    history, at = load_around(summary, event, with_sequel=False)
    if event.name in OUTAGE_EVENTS:  # another outage has followed
        return _report(f"outage {event.node}", explain_outage(history, event.node))
    sid = event.about.get("sid", "")
    try:
        answer = explain_pending(history, sid)
    except NotInTraceError:  # the service was removed
        sid, answer = "", explain_pending(history)
    subject = event.about.get("sid") or event.about.get("node")
    decisions = describe_decisions([change for change in history.changes if change.subject == subject][-1:])
    then = tuple(sorted(dict.fromkeys((*answer.then, *decisions)), key=lambda sentence: sentence.at))
    return _report(f"waiting {sid}", replace(answer, short=f"At that moment, {answer.short}", then=then))


def explain_present(summary: TraceSummary, sid: str) -> dict[str, Any]:
    """Explain what a service, or with "" the cluster, waits for at the end of the traces."""
    end_s = max((seen_s for _, seen_s in summary.machines), default=0.0)
    history = summary.load_history(end_s - LOOKBACK_S - summary.timing.failover_with_master_s, inf)
    return {**_report(f"waiting {sid}", explain_pending(history, sid)), "end_s": end_s}


def _find_answers(history: History, event: Event) -> Iterator[tuple[str, Answer]]:
    """Yield questions about the subject of an event with their answers, the most specific first."""
    sid, node = event.about.get("sid"), event.about.get("node", event.node)
    if event.name in OUTAGE_EVENTS:
        with suppress(NotInTraceError):
            yield f"outage {node}", explain_outage(history, node)
    if sid:
        yield from ((f"moved {sid}", answer) for answer in explain_all_moves(history, sid))
    yield from ((f"fenced {node}", answer) for answer in explain_all_fencings(history, node))


def _report(question: str, answer: Answer) -> dict[str, Any]:
    first = ASSUMPTIONS[answer.first.kind] if answer.first else None
    return {**asdict(answer), "command": f"hacore why {question}".strip(), "first": first}
