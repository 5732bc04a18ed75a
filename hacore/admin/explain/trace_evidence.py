"""What only traces show about a fencing, an outage or a move: what failed first on the node, and what followed there.

Decisions and events are not described here: :mod:`hacore.admin.explain.why` has them as entries. All times are those of
the timeline.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from itertools import chain, takewhile
from math import inf

from hacore.admin.explain.failures import (
    HARMLESS_KINDS,
    FailedAssumption,
    FailureKind,
    check_clock,
    describe_silent_node,
    find_failed_assumptions,
    find_invalid_documents,
)
from hacore.admin.explain.timeline import RESET_EVENT, Timeline, TracedEntry
from hacore.admin.explain.wording import Evidence, describe_entry, evidence, explain_row
from hacore.core.errors import NotFoundError
from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.locks import agent_lock_key, heartbeat_key
from hacore.core.protocol.properties import NO_NEEDLESS_RESET
from hacore.node.history.observer import KILL_EVENTS, OUTAGE_EVENTS, RENEWED_ROWS
from hacore.node.trace.reader import TimedLine, TraceProblem

LOOKBACK_S = 60.0
"""Earlier events are not considered as causes."""
JUST_BEFORE_S = 0.05
CLOCK_ERROR_S = 0.1
"""By how much an answer may seem to precede its request, because the two are timed on different nodes."""
FAILED_ACTION_EVENTS = frozenset({"operation_failed", "start_failed", "stop_failed", "move_failed"})
"""Events that report a failed action on a service."""


class NotInTraceError(NotFoundError):
    """The trace does not contain what was asked for."""


@dataclass(frozen=True, slots=True)
class TraceFindings:
    """What traces add to an answer: the first failure, a summary, and further steps."""

    first: FailedAssumption | None = None
    summary: str = ""
    steps: tuple[Evidence, ...] = ()


def _to_evidence(failure: FailedAssumption) -> Evidence:
    return Evidence(failure.at, failure.text, failure.lines)


# ------------------------------------------------------------------------------------------------------------ fencings


@dataclass(frozen=True, slots=True)
class FencingEvent:
    """One fencing of a node, as far as the trace shows it."""

    last_renewal: TimedLine | None
    """The last renewal of the node's lock before it."""
    node_end: TimedLine | None
    """When the node went down, by the log of the emulated hardware."""
    mark: TimedLine | None
    lock_taken: TimedLine | None
    """When a master took the node's lock for fencing."""
    known_at: float = inf
    """The time of the explained entry, of which the traces need not have a line."""

    @property
    def at(self) -> float:
        moments = (self.node_end, self.mark, self.lock_taken)
        return min([self.known_at, *(moment.at for moment in moments if moment)])

    @property
    def span(self) -> tuple[float, float]:
        """The time from the last renewal until the node's services had ended, in which its LRM may have reacted."""
        end = self.node_end or self.lock_taken
        begin = self.last_renewal.at if self.last_renewal else self.at - LOOKBACK_S
        return begin, end.at if end else self.known_at + LOOKBACK_S

    @property
    def is_reset(self) -> bool:
        """Whether the node's watchdog reset it."""
        return self.node_end is not None and self.node_end.line.fields["event"] == RESET_EVENT


def _list_fencing_events(timeline: Timeline, node: str) -> list[FencingEvent]:
    """Return each time that a master marked the node for fencing, or that its watchdog reset it."""
    found = [_find_fencing_event(timeline, node, mark.at, mark) for mark in _list_marks(timeline, node)]
    known = {fence.node_end.line.place for fence in found if fence.node_end}
    resets = [end for end in timeline.node_ends(node) if end.line.fields["event"] == RESET_EVENT]
    return found + [_find_fencing_event(timeline, node, end.at, None) for end in resets if end.line.place not in known]


def _list_marks(timeline: Timeline, node: str) -> list[TimedLine]:
    changes = timeline.node_changes(node)
    return [step.moment for step in changes if step.after["state"] == "fence" != step.before["state"]]


def _find_fencing_event(timeline: Timeline, node: str, at: float, mark: TimedLine | None) -> FencingEvent:
    """Return the fencing with a mark or a reset at this time. ``mark`` is the line of the mark, if it is known."""
    takeovers = timeline.fencing_commits(node)
    renewals = [moment for moment in timeline.commits(agent_lock_key(node), node) if moment.line.daemon == "lrm"]
    taken = next((moment for moment in takeovers if moment.at >= at), None) if mark else None
    until = taken.at if taken else at
    # An end before the previous fencing belongs to that fencing.
    since = max([at - LOOKBACK_S, *(moment.at for moment in takeovers if moment.at < at)])
    ends = [moment for moment in timeline.node_ends(node) if moment.at > since]
    ended = timeline.last_before(ends, until)
    if ends and not ended:
        # The reset follows if the lock is never taken, or is taken too early by a wrong clock.
        limit = min([until + LOOKBACK_S, *(moment.at for moment in renewals if moment.at > until)])
        ended = ends[0] if ends[0].line.fields["event"] == RESET_EVENT and ends[0].at < limit else None
    first = min(at, ended.at) if ended else at
    return FencingEvent(timeline.last_before(renewals, first), ended, mark, taken)


def list_unmarked_resets(timeline: Timeline, node: str) -> list[TracedEntry]:
    """Return the resets of a node for which the traces have no mark for fencing, in order."""
    ends = (fence.node_end for fence in _list_fencing_events(timeline, node) if not fence.mark)
    places = {end.line.place for end in ends if end}
    return [traced for traced in timeline.entries if traced.line.place in places]


def needless_resets(timeline: Timeline) -> Iterator[TraceProblem]:
    """Check NoNeedlessReset: yield resets of nodes on which nothing had failed, and which no master had marked."""
    for node in timeline.nodes:
        for fence in _list_fencing_events(timeline, node):
            reset = fence.node_end if fence.is_reset else None
            if (
                reset
                and not _has_been_marked(timeline, node, reset.at)
                and _find_root_cause(timeline, node, fence) is None
            ):
                yield TraceProblem.at(
                    NO_NEEDLESS_RESET, f"{node} was reset, although nothing on it had failed", reset.line
                )


def _has_been_marked(timeline: Timeline, node: str, at: float) -> bool:
    """Return whether a master had marked the node since it booted."""
    boot = max((moment.at for moment in timeline.node_ends(node) if moment.at < at), default=-inf)
    return any(boot < mark.at < at for mark in _list_marks(timeline, node))


def examine_fencing(timeline: Timeline, node: str, at: float, mark: TimedLine | None) -> TraceFindings:
    """Return what failed on a node that was marked or reset at this time, and how its services ended."""
    fence = replace(_find_fencing_event(timeline, node, at, mark), known_at=at)
    first = None if _is_for_stuck_service(timeline, node, fence) else _find_cause(timeline, node, fence)
    return TraceFindings(first, _describe_end(timeline, node, fence, first), tuple(_list_steps(timeline, node, fence)))


def _describe_end(timeline: Timeline, node: str, fence: FencingEvent, first: FailedAssumption | None) -> str:
    """Describe how and why the node's services ended; "" if the traces show neither."""
    if first and first.kind in {FailureKind.POWER, FailureKind.SHUTDOWN, FailureKind.MACHINE}:
        return f"{first.text}."
    kill = find_kill(outage_events(timeline, node, *fence.span))
    reaction = describe_event(timeline, kill).text if kill else ""
    if fence.is_reset:
        how, reaction = "its watchdog reset it", _explain_reset(timeline, node, *fence.span)
    elif _has_closed_watchdog(timeline, kill):
        how = "it gave up its services without a reset"
    elif first or kill:
        how = "it was lost"
    else:
        return ""
    if first:
        how += f", because {first.text}"
    return f"{how}; {reaction}." if reaction else f"{how}."


def _is_for_stuck_service(timeline: Timeline, node: str, fence: FencingEvent) -> bool:
    """Return whether a failed stop made the master mark the node. No failure of the node is the cause then."""
    return any(
        row.target == "fence" and "FENCE_IF_STUCK" in facts
        for change in timeline.changes
        if fence.mark and change.moment.line is fence.mark.line and change.after.get("node") == node
        for row, facts in change.rows
    )


def _find_root_cause(timeline: Timeline, node: str, fence: FencingEvent) -> FailedAssumption | None:
    """Return what failed first on the node before it was fenced; None if nothing did."""
    found = _failures_before(timeline, node, fence)
    return next(iter([failure for failure in found if failure.kind not in HARMLESS_KINDS] or found), None)


def _find_cause(timeline: Timeline, node: str, fence: FencingEvent) -> FailedAssumption | None:
    """Return the root cause, or else what explains a fencing but justifies no reset: an invalid document, or a
    shutdown during which the machine still ran."""
    shutdowns = (
        FailedAssumption(FailureKind.SHUTDOWN, moment.at, f"{node} was shut down cleanly", (moment.line.place,))
        for moment in timeline.between(node, "lrm", fence.span[0] - JUST_BEFORE_S, fence.at)
        if moment.line.row == "lrm.active.exit_stopped"
    )
    return _find_root_cause(timeline, node, fence) or next(
        chain(find_invalid_documents(timeline, node, *fence.span), shutdowns), None
    )


def _failures_before(timeline: Timeline, node: str, fence: FencingEvent) -> list[FailedAssumption]:
    """Return what failed on the node since it was last healthy: since its last lock renewal, heartbeat or keepalive."""
    beat = timeline.last_before(timeline.commits(heartbeat_key(node), node), fence.at)
    fed = _last_feed(timeline, node, fence)
    healthy = [moment.at for moment in (fence.last_renewal, beat, fed) if moment]
    earliest = fence.at - LOOKBACK_S
    begin = earliest if fence.is_reset and not fed else max(min(healthy, default=fence.at), earliest)
    found = find_failed_assumptions(timeline, node, begin - JUST_BEFORE_S, fence.at)
    found += _fencing_commands(timeline, node, begin, fence.at + JUST_BEFORE_S)  # reported after the node was marked
    starved = list(_unfed_watchdog(timeline, node, fence))
    if starved or any(
        failure.kind in {FailureKind.POWER, FailureKind.SHUTDOWN} for failure in found
    ):  # the silence is a consequence
        found = [failure for failure in found if failure.kind != FailureKind.SILENT]
    deciding = {node, *([fence.mark.line.node] if fence.mark else [])}
    clocks = [
        evidence
        for each in sorted(deciding)
        for evidence in check_clock(timeline, each, fence.at - LOOKBACK_S, fence.at)
    ]
    return sorted([*found, *starved, *clocks], key=lambda failure: failure.at)


def _fencing_commands(timeline: Timeline, node: str, begin: float, end: float) -> Iterator[FailedAssumption]:
    """Yield the commands of operators to fence the node, which the masters have reported."""
    for master in timeline.nodes:
        for moment in timeline.between(master, "crm", begin, end):
            is_request = moment.line.fields.get("event") == "fencing_requested"
            if is_request and moment.line.fields["about"]["node"] == node:
                text = f"an operator requested that {node} be fenced"
                yield FailedAssumption(FailureKind.OPERATOR, moment.at, text, (moment.line.place,))


def _unfed_watchdog(timeline: Timeline, node: str, fence: FencingEvent) -> Iterator[FailedAssumption]:
    """Detect a watchdog that fired before the LRM's deadline: the multiplexer had stopped feeding it.

    If the LRM and the CRM were silent as well, the whole node had stopped responding.
    """
    until, mux_lines = _last_deadline(timeline, node, fence), timeline.by_daemon.get((node, "watchdog"), [])
    if not (until and fence.node_end and fence.is_reset and fence.node_end.at < until.at):
        return
    lasts = [
        timeline.last_before(timeline.by_daemon.get((node, daemon), []), fence.node_end.at) for daemon in ("lrm", "crm")
    ]
    last_seen = max((moment.at for moment in lasts if moment), default=fence.node_end.at)
    timing = timeline.run_by_line[until.line.place].timing
    last = timeline.last_before(mux_lines, fence.node_end.at)
    lines = tuple(moment.line.place for moment in (last, *lasts, fence.node_end, until) if moment)
    early = f"the watchdog fired {until.at - fence.node_end.at:.2f} s before the LRM's deadline"
    if timing and fence.node_end.at - last_seen > timing.heartbeat_s:
        yield FailedAssumption(FailureKind.SILENT, last_seen, f"{describe_silent_node(node)}; {early}", lines)
    else:
        text = f"the multiplexer of {node} stopped feeding the watchdog: killed, crashed or paused; {early}"
        yield FailedAssumption(FailureKind.MULTIPLEXER, last.at if last else fence.at, text, lines)


def _list_steps(timeline: Timeline, node: str, fence: FencingEvent) -> Iterator[Evidence]:
    """Yield what happened on the node from the last renewal of its lock until a master took the lock."""
    if fence.last_renewal:
        yield evidence(fence.last_renewal, f"the LRM of {node} renewed its lock for the last time")
    until, events = _last_deadline(timeline, node, fence), outage_events(timeline, node, *fence.span)
    yield from _list_outage_steps(timeline, events)
    ended_at = fence.node_end.at if fence.node_end else fence.at
    if until and until.at <= ended_at and not _has_closed_watchdog(timeline, events.get("services_killed")):
        yield evidence(until, f"the watchdog deadline of the LRM of {node} passed: the watchdog is no longer fed")
    yield from map(_to_evidence, _failures_before(timeline, node, fence))
    yield from _lost_lock_rows(timeline, node, fence)
    if fence.node_end and fence.is_reset:  # any other end is among the failures
        yield evidence(fence.node_end, f"the watchdog reset {node}: everything on it ended")
    if taken := fence.lock_taken:
        yield evidence(taken, f"the master on {taken.line.node} took the lock of {node} for fencing")


def _last_feed(timeline: Timeline, node: str, fence: FencingEvent) -> TimedLine | None:
    """Return when the LRM last gave the multiplexer a new deadline."""
    accepted = (
        moment
        for moment in timeline.by_daemon.get((node, "lrm"), [])
        if moment.line.request in {"KeepAlive", "OpenWatchdog"} and moment.line.answer("Accepted") is not None
    )
    return timeline.last_before(accepted, fence.node_end.at if fence.node_end else fence.at)


def _last_deadline(timeline: Timeline, node: str, fence: FencingEvent) -> TimedLine | None:
    """Return the last deadline that the LRM gave the multiplexer, with the line that shows it."""
    fed = _last_feed(timeline, node, fence)
    return TimedLine(fed.at + fed.line.fields["deadline_s"] - fed.line.t, fed.line) if fed else None


def _lost_lock_rows(timeline: Timeline, node: str, fence: FencingEvent) -> Iterator[Evidence]:
    """Yield the rows by which the node's LRM lost its lock."""
    begin = fence.last_renewal.at if fence.last_renewal else fence.at - LOOKBACK_S
    for moment in timeline.by_daemon.get((node, "lrm"), []):
        row = TABLES["lrm"].by_id.get(moment.line.row)
        if (
            row
            and begin <= moment.at <= fence.at
            and _public_state(row.target) == "lost_agent_lock" != _public_state(row.state)
        ):
            yield evidence(
                moment, f"the LRM of {node} considered its lock lost: {explain_row(row, moment.line.fields['facts'])}"
            )


def _public_state(state: str) -> str:
    return TABLES["lrm"].states_by_name[state].public_name


def _has_closed_watchdog(timeline: Timeline, kill: TimedLine | None) -> bool:
    """Return whether there is a kill, and the LRM closed its watchdog in time after it."""
    if kill is None:
        return False
    lines = timeline.run_by_line[kill.line.place].lines
    close = next((line for line in lines if line.request == "CloseWatchdog" and line.t >= kill.line.t), None)
    return close is not None and close.answer("Accepted") is not None


def _explain_reset(timeline: Timeline, node: str, begin: float, end: float) -> str:
    """Return why the LRM did not prevent the reset at ``end``; "" if it made no attempt since ``begin``."""
    events, moments = outage_events(timeline, node, begin, end), timeline.between(node, "lrm", begin, end)
    rows = {moment.line.row for moment in moments}
    if "services_killed" in events:
        return "its LRM had killed the services, but did not close the watchdog in time"
    if kill := find_kill(events):
        return describe_event(timeline, kill).text
    if "lrm.lost.kill" in rows:
        return "its LRM was still killing the services"
    if "lrm_resumed" in events:
        return ""
    if "lrm.wait.orphans_left" in rows:
        return "the new LRM could not end the commands of the killed one, so it did not take over the watchdog"
    return "the multiplexer did not pass the deadline on to the new LRM" if "lrm.wait.not_resumed" in rows else ""


# ------------------------------------------------------------------------------------------------------------- outages


def examine_outage(timeline: Timeline, last: TracedEntry) -> TraceFindings:
    """Return what failed on a node before the last event of an outage, and how the outage ended."""
    node = last.line.node
    moments = timeline.by_daemon[node, "lrm"]
    before = timeline.last_before((moment for moment in moments if moment.line.row in RENEWED_ROWS), last.at)
    begin, end = (before or moments[0]).at, _find_outage_end(timeline, last)
    invalid = find_invalid_documents(timeline, node, begin - JUST_BEFORE_S, last.at)
    failures = [*find_failed_assumptions(timeline, node, begin - JUST_BEFORE_S, last.at), *invalid]
    harmful = (failure for failure in failures if failure.kind not in HARMLESS_KINDS)
    first = min(harmful, key=lambda failure: failure.at, default=None)
    events = outage_events(timeline, node, begin, last.at)
    result = _describe_result(last, end, (end.at if end else timeline.end) - begin)
    steps = [*map(_to_evidence, failures), *_list_outage_steps(timeline, events)]
    if before and not last.entry.since_s:  # a new LRM cannot record the last renewal of its predecessor
        steps.append(evidence(before, f"the LRM of {node} renewed its lock"))
    if end and end.line.row not in RENEWED_ROWS:
        steps.append(evidence(end, result))
    reasons = [failure.text for failure in dict.fromkeys((first, *invalid)) if failure]
    if kill := find_kill(events):
        reasons += [reason.text for reason in _list_kill_reasons(timeline, kill)]
    summary = f"{result}: {'; '.join(reasons)}." if reasons else f"{result}."
    return TraceFindings(first, summary, tuple(steps))


def _find_outage_end(timeline: Timeline, last: TimedLine) -> TimedLine | None:
    """Return the first line from ``last`` on that shows a renewed lock, a closed watchdog, or the end of the node."""
    ends = timeline.node_ends(last.line.node)
    for moment in timeline.between(last.line.node, "lrm", last.at, inf):
        line = moment.line
        has_closed = line.request == "CloseWatchdog" and line.answer("Accepted") is not None
        if has_closed or line.row in RENEWED_ROWS or line.boot != last.line.boot:
            ends.append(moment)
    return min((end for end in ends if end.at >= last.at), key=lambda end: end.at, default=None)


def _describe_result(last: TimedLine, end: TimedLine | None, duration_s: float) -> str:
    node, has_killed = last.line.node, last.line.fields["event"] in KILL_EVENTS
    if end is None:
        return f"{node} has not renewed its lock for {duration_s:.1f} s"
    if end.line.daemon == "hardware" or end.line.boot != last.line.boot:
        return f"{node} was reset" if end.line.fields.get("event") == RESET_EVENT else f"{node} went down"
    if has_killed or end.line.row not in RENEWED_ROWS:
        return f"{node} stayed up without a reset"
    return f"{node} kept its services, and renewed its lock again after {duration_s:.1f} s"


def outage_events(timeline: Timeline, node: str, begin: float, end: float) -> dict[str, TracedEntry]:
    """Return the node's first entry of each kind in :data:`OUTAGE_EVENTS` between two times, in order."""
    found: dict[str, TracedEntry] = {}
    for traced in timeline.entries:
        if traced.entry.event in OUTAGE_EVENTS and traced.entry.node == node and begin <= traced.at <= end:
            found.setdefault(traced.entry.event, traced)
    return found


def find_kill(events: Mapping[str, TracedEntry]) -> TracedEntry | None:
    """Return the one of :func:`outage_events` that shows the result of a kill."""
    return next((events[name] for name in KILL_EVENTS if name in events), None)


def describe_event(timeline: Timeline, traced: TracedEntry) -> Evidence:
    """Describe an entry of the traces, with its lines."""
    return Evidence(traced.at, describe_entry(timeline.history, traced.entry), traced.lines)


def _list_outage_steps(timeline: Timeline, events: Mapping[str, TracedEntry]) -> Iterator[Evidence]:
    """Yield the events of an outage, which a reset may have kept from the store, and the reasons for a kill."""
    if kill := find_kill(events):
        yield from _list_kill_reasons(timeline, kill)
    yield from (describe_event(timeline, traced) for traced in events.values())


def _list_kill_reasons(timeline: Timeline, kill: TimedLine) -> Iterator[Evidence]:
    """Yield why the lease was not extended, and why a new LRM could not kill. The entry of the kill has neither."""
    node, about = kill.line.node, kill.line.fields["about"]
    earlier = [line for line in timeline.run_by_line[kill.line.place].lines if line.t <= kill.line.t]
    if kill.line.fields["event"] == "kill_failed" and all(line.read_revision < 0 for line in earlier):
        text = f"the LRM of {node} had restarted and could not read from the store which services it had to kill"
        yield evidence(kill, text)
    if about["marked"]:
        return
    if not about["missing_peers"]:
        yield evidence(kill, "no extension was possible: since its start, the LRM had not listed peers in its lock")
        return
    latest_first = reversed(timeline.between(node, "lrm", -inf, kill.at))
    since_deadline = takewhile(lambda moment: moment.line.request != "KeepAlive", latest_first)
    if asked := [moment.at for moment in since_deadline if moment.line.request == "AskPeers"]:
        for peer in about["missing_peers"]:
            yield _explain_missing_peer(timeline, peer, min(asked) - CLOCK_ERROR_S, kill)
    else:
        yield evidence(kill, f"the deadline of {node} was too close to ask for an extension")


def _explain_missing_peer(timeline: Timeline, peer: str, asked_at: float, kill: TimedLine) -> Evidence:
    node = kill.line.node
    if (peer, "crm") not in timeline.by_daemon:
        return Evidence(kill.at, f"{peer} did not agree to extend the lease, and its trace is not here")
    answer = next((moment for moment in lease_answers(timeline, peer, node) if asked_at <= moment.at <= kill.at), None)
    if answer is None:
        if any(kill.at >= moment.at >= asked_at for moment in timeline.by_daemon[peer, "crm"]):
            return Evidence(kill.at, f"the request to extend the lease did not reach {peer}")
        return Evidence(kill.at, f"the CRM of {peer} was not running, so it did not extend the lease")
    if is_agreement(answer):
        return evidence(answer, f"the agreement of {peer} did not arrive in time")
    if "REQUESTER_MARKED" in answer.line.fields["facts"]:
        return evidence(answer, f"{peer} refused to extend the lease, because {node} was marked for fencing")
    return evidence(answer, f"{peer} refused to extend the lease after isolation_s, because it reached the store")


def lease_answers(timeline: Timeline, peer: str, node: str) -> Iterator[TimedLine]:
    """Yield the rows by which the CRM of ``peer`` agreed or refused to extend the lease of ``node``."""
    requesters: deque[str] = deque()
    for moment in timeline.by_daemon.get((peer, "crm"), []):
        if moment.line.request == "CollectLeaseRequests":
            requesters = deque(message["node"] for message in moment.line.fields["answer"])
        elif "LEASE_REQUESTED" in moment.line.fields.get("facts", ()) and requesters and requesters.popleft() == node:
            yield moment


def is_agreement(answer: TimedLine) -> bool:
    return answer.line.row.endswith(".extend_lease")


# ------------------------------------------------------------------------------------------------------------ services


def find_first_run(timeline: Timeline, sid: str, node: str, after: float) -> Evidence | None:
    """Return when a probe first found the service running on the node; None if none did."""
    for moment in timeline.between(node, "lrm", after, inf):
        line = moment.line
        if line.worker and line.worker[0] == sid and line.observed_state == "running":
            return evidence(moment, f"{sid} runs on {node}")
    return None


def describe_downtime(timeline: Timeline, node: str, failure: FailedAssumption, started_at: float) -> str:
    """Describe how long the recovery from a failure of the node took."""
    took_s = started_at - failure.at
    last = timeline.last_before(timeline.by_daemon.get((node, "lrm"), []), failure.at)
    timing = timeline.run_by_line[last.line.place].timing if last else None
    if failure.kind != FailureKind.POWER or timing is None:  # only a power loss ends a service at once
        return f"It ran again {took_s:.1f} s after the first failure."
    limit_s = timing.failover_with_master_s
    return f"It was down for {took_s:.1f} s; a failover takes up to {limit_s:.1f} s plus the start (`hacore timing`)."


def last_service_failure(timeline: Timeline, sid: str, node: str, before: float) -> Iterator[Evidence]:
    """Yield the last failed action on a service on a node, with the error message reported just before."""
    found = [
        moment
        for moment in timeline.by_daemon.get((node, "lrm"), [])
        if moment.at <= before
        and moment.line.fields.get("event") in FAILED_ACTION_EVENTS
        and moment.line.fields["about"]["sid"] == sid
    ]
    for moment in found[-1:]:
        problems = [
            moment.line.fields["about"]["problem"] for moment in found[-2:] if "problem" in moment.line.fields["about"]
        ]
        text = f"{moment.line.fields['event'].replace('_', ' ')}: {sid} on {node}"
        yield evidence(moment, ": ".join([text, *(problem.removeprefix(f"{sid}: ") for problem in problems[-1:])]))


def member_events(timeline: Timeline, sid: str, since: float, until: float) -> Iterator[Evidence]:
    """Yield the starts, stops and failures of a group's parts in this time."""
    for moment in timeline.moments:
        event, about = moment.line.fields.get("event", ""), moment.line.fields.get("about", {})
        if since <= moment.at <= until and event.startswith("member_") and about["sid"] == sid:
            yield evidence(moment, f"{event.replace('_', ' ')}: {about['member']} on {moment.line.node}")


def last_member_failure(timeline: Timeline, sid: str) -> Iterator[Evidence]:
    """Yield the last failure of a part of this group, and the stops and starts since."""
    failures = (moment for moment in timeline.moments if moment.line.fields.get("event") == "member_failed")
    if last := timeline.last_before((moment for moment in failures if moment.line.fields["about"]["sid"] == sid), inf):
        yield from member_events(timeline, sid, last.at, timeline.end)


def refuse_traced_part(timeline: Timeline, sid: str) -> None:
    """Raise NotInTraceError if an event names ``sid`` as a part of a group; traces hide the configuration."""
    for moment in reversed(timeline.moments):
        about = moment.line.fields.get("about", {})
        if about.get("member") == sid:
            raise NotInTraceError(f"{sid} is a member of {about['sid']}; name the group instead")
