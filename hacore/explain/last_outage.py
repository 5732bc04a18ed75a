"""Explain the last time that a node's LRM was without its lock, and what became of the node's services."""

from __future__ import annotations

from math import inf

from hacore.explain.decisions import JUST_BEFORE_S, Answer, NotInTraceError
from hacore.explain.failure_detection import HARMLESS_KINDS, find_failed_assumptions, find_invalid_documents
from hacore.explain.history.observer import KILL_EVENTS, OUTAGE_EVENTS, RENEWED_ROWS
from hacore.explain.outages import describe_event, lrm_lines, outage_events
from hacore.explain.trace_history import History
from hacore.explain.wording import Evidence, evidence
from hacore.trace.merge import TimedLine


def explain_outage(history: History, node: str) -> Answer:
    """Explain the last extension of the node's lease, kill of its services, or resumed LRM. Raises NotInTraceError."""
    if node in history.missing_nodes:
        raise NotInTraceError(f"the trace of {node} is missing; run this command there, or add that trace with --trace")
    if node not in history.nodes:
        raise NotInTraceError(f"the trace has no node {node}, only {', '.join(history.nodes)}")
    moments = lrm_lines(history, node, -inf, inf)
    last = history.last_before((moment for moment in moments if moment.line.fields.get("event") in OUTAGE_EVENTS), inf)
    if last is None:
        raise NotInTraceError(
            f"the LRM of {node} had no lease extended, killed no services and did not resume during the trace; "
            f"for a reset, run `hacore why fenced {node}`"
        )
    renewals = [moment for moment in moments if moment.line.row in RENEWED_ROWS]
    before = history.last_before(renewals, last.at)
    begin = (before or moments[0]).at
    ends = [*renewals, *history.node_ends(node), *(moment for moment in moments if moment.line.boot != last.line.boot)]
    ends += [
        moment
        for moment in moments
        if moment.line.request == "CloseWatchdog" and moment.line.answer("Accepted") is not None
    ]
    end = min((moment for moment in ends if moment.at >= last.at), key=lambda moment: moment.at, default=None)
    failures = find_failed_assumptions(history, node, begin - JUST_BEFORE_S, last.at)
    invalid = find_invalid_documents(history, node, begin - JUST_BEFORE_S, last.at)
    failures = sorted([*failures, *invalid], key=lambda failure: failure.at)
    first = next((failure for failure in failures if failure.kind not in HARMLESS_KINDS), None)
    events = [describe_event(history, moment) for moment in outage_events(history, node, begin, last.at).values()]
    result = _describe_result(last, end, (end.at if end else history.end) - begin)
    then = [
        *([evidence(before, f"the LRM of {node} renewed its lock")] if before else []),
        *(Evidence(failure.at, failure.text, failure.lines) for failure in failures),
        *events,
        *([evidence(end, result)] if end else []),
    ]
    short = (
        f"{result}: {'; '.join(evidence.text for evidence in dict.fromkeys((first, *invalid, *events)) if evidence)}."
    )
    return Answer(short, last.at, first, tuple(sorted(then, key=lambda evidence: evidence.at)))


def _describe_result(last: TimedLine, end: TimedLine | None, duration_s: float) -> str:
    node, has_killed = last.line.node, last.line.fields["event"] in KILL_EVENTS
    if end is None:
        return f"{node} has not renewed its lock for {duration_s:.1f} s"
    if end.line.daemon == "hardware" or end.line.boot != last.line.boot:
        return f"{node} was reset" if end.line.fields.get("event") == "watchdog_reset" else f"{node} went down"
    if has_killed or end.line.row not in RENEWED_ROWS:
        return f"{node} stayed up without a reset"
    return f"{node} kept its services, and renewed its lock again after {duration_s:.1f} s"
