"""Explain from traces why a node was fenced or a service moved, with the trace lines as evidence."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import dataclass, replace
from itertools import chain
from math import inf

from hacore.documents.schema import STATUS
from hacore.documents.validation import DocumentFilter
from hacore.errors import NotFoundError
from hacore.explain.cluster_history import MOVING_STATES
from hacore.explain.failures import (
    HARMLESS_KINDS,
    FailedAssumption,
    check_clock,
    describe_silent_node,
    find_failed_assumptions,
    find_invalid_documents,
)
from hacore.explain.observer import KILL_EVENTS, OUTAGE_EVENTS, RENEWED_ROWS, list_placement_reasons
from hacore.explain.timeline import StateChange, Timeline
from hacore.explain.trace_evidence import (
    describe_event,
    explain_reset,
    find_kill,
    has_closed_watchdog,
    lrm_lines,
    outage_events,
)
from hacore.explain.wording import Evidence, describe_decisions, evidence, explain_row, join_names
from hacore.protocol.catalog import TABLES
from hacore.protocol.locks import agent_lock_key, heartbeat_key
from hacore.protocol.properties import NO_NEEDLESS_RESET
from hacore.protocol.requests import Document, Snapshot
from hacore.trace.reader import TimedLine, TraceProblem

LOOKBACK_S = 60.0
"""Earlier events are not considered as causes."""
JUST_BEFORE_S = 0.05
FAILURE_EVENTS = frozenset({"operation_failed", "start_failed", "stop_failed", "move_failed"})
"""Events that report a failed action on a service."""


class NotInTraceError(NotFoundError):
    """The trace does not contain what was asked for."""


@dataclass(frozen=True, slots=True)
class Answer:
    """An explanation: a summary, the first failure if there was one, and the course of events."""

    short: str
    at: float
    """The time of the explained event. Other times are shown relative to it."""
    first: FailedAssumption | None
    then: tuple[Evidence, ...]
    date: str = ""
    """When the event happened, in UTC; "" unless the answer is from the store, and ``at`` is a time of day."""
    detail: str = ""
    """The summary of the traces, if ``short`` is from the store and they add to it."""
    missing: tuple[str, ...] = ()
    """The evidence that the answer lacks."""


# --------------------------------------------------------------------------------------------------------- fenced


@dataclass(frozen=True, slots=True)
class FencingEvent:
    """One fencing of a node, as far as the trace shows it."""

    last_renewal: TimedLine | None
    """The last renewal of the node's lock before it."""
    node_end: TimedLine | None
    """When the node went down, by the log of the emulated hardware."""
    mark: StateChange | None
    lock_taken: TimedLine | None
    """When a master took the node's lock for fencing."""
    known_at: float = inf
    """When a master marked the node, if only the cluster's history shows that."""

    @property
    def at(self) -> float:
        moments = (self.node_end, self.mark.moment if self.mark else None, self.lock_taken)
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
        return self.node_end is not None and self.node_end.line.fields["event"] == "watchdog_reset"


def fencing_events(history: Timeline, node: str) -> list[FencingEvent]:
    """Return each time that a master marked the node for fencing, or that its watchdog reset it, in order."""
    marks = _fence_marks(history, node)
    resets = [moment for moment in history.node_ends(node) if moment.line.fields["event"] == "watchdog_reset"]
    found = [_fencing_event(history, node, mark.moment.at, mark) for mark in marks]
    known = {fence.node_end.line.place for fence in found if fence.node_end}
    found += [_fencing_event(history, node, reset.at, None) for reset in resets if reset.line.place not in known]
    return sorted(found, key=lambda fence: fence.at)


def _fence_marks(history: Timeline, node: str) -> list[StateChange]:
    return [step for step in history.node_changes(node) if step.after["state"] == "fence" != step.before["state"]]


def _fencing_event(history: Timeline, node: str, at: float, mark: StateChange | None) -> FencingEvent:
    taken = (
        min(
            (moment for moment in history.fencing_commits(node) if moment.at >= at),
            key=lambda moment: moment.at,
            default=None,
        )
        if mark
        else None
    )
    # An end before the previous fencing belongs to that fencing.
    since = max([at - LOOKBACK_S, *(moment.at for moment in history.fencing_commits(node) if moment.at < at)])
    ends = [moment for moment in history.node_ends(node) if moment.at > since]
    ended = history.last_before(ends, taken.at if taken else at)
    kept = [moment for moment in history.commits(agent_lock_key(node), node) if moment.line.daemon == "lrm"]
    if taken and not ended:  # with a wrong clock, the lock is taken before the reset that the mark has caused
        limit = min([taken.at + LOOKBACK_S, *(moment.at for moment in kept if moment.at > taken.at)])
        resets = (end for end in ends if end.line.fields["event"] == "watchdog_reset")
        ended = next((reset for reset in resets if reset.at < limit), None)
    first = min([at, *(moment.at for moment in [ended] if moment)])
    return FencingEvent(history.last_before(kept, first), ended, mark, taken)


def needless_resets(history: Timeline) -> Iterator[TraceProblem]:
    """Check NoNeedlessReset: yield resets of nodes on which nothing had failed, and which no master had marked."""
    for node in history.nodes:
        for fence in fencing_events(history, node):
            reset = fence.node_end if fence.is_reset else None
            if reset and not _has_been_marked(history, node, reset.at) and root_cause(history, node, fence) is None:
                yield TraceProblem.at(
                    NO_NEEDLESS_RESET, f"{node} was reset, although nothing on it had failed", reset.line
                )


def _has_been_marked(history: Timeline, node: str, at: float) -> bool:
    """Return whether a master had marked the node since it booted."""
    boot = max((moment.at for moment in history.node_ends(node) if moment.at < at), default=-inf)
    return any(boot < mark.moment.at < at for mark in _fence_marks(history, node))


def explain_fencing(history: Timeline, node: str) -> Answer:
    """Explain the last fencing of a node. Raises NotInTraceError."""
    found = fencing_events(history, node)
    if node not in (*history.nodes, *history.missing_nodes) and not history.node_changes(node):
        raise NotInTraceError(f"the trace has no node {node}, only {', '.join(history.nodes)}")
    if not found:
        advice = f"; run `hacore why outage {node}`" if outage_events(history, node, -inf, inf) else ""
        raise _deny(history, f"{node} was not fenced", f"fencing of {node}", advice)
    count = f" (the last of {len(found)} times)" if len(found) > 1 else ""
    return _explain_fencing(history, node, found[-1], count)


def _deny(history: Timeline, denial: str, event: str, advice: str) -> NotInTraceError:
    """Return the error for an event that the traces lack. Only the traces of all nodes show that it did not happen."""
    if missing := history.missing_nodes:
        return NotInTraceError(f"the traces show no {event}, but those of {join_names(missing)} are missing")
    return NotInTraceError(f"{denial} during the trace{advice}")


def explain_fencing_at(history: Timeline, node: str, marked_at: float) -> Answer:
    """Explain from a node's own trace what failed before a mark of which the traces have no line."""
    return _explain_fencing(
        history, node, replace(_fencing_event(history, node, marked_at, None), known_at=marked_at), ""
    )


def explain_all_fencings(history: Timeline, node: str) -> Iterator[Answer]:
    """Explain each fencing of a node, the last one first."""
    return (_explain_fencing(history, node, fence, "") for fence in reversed(fencing_events(history, node)))


def _explain_fencing(history: Timeline, node: str, fence: FencingEvent, count: str) -> Answer:
    first = _find_cause(history, node, fence)
    unknown = "the trace does not show why" if node in history.nodes else "its trace, which could show why, is missing"
    because = f", because {first.text}" if first else f", and {unknown}"
    if stuck := _find_stuck_services(history, node, fence):
        because = f", because {', '.join(stuck)} could not be stopped there (--fence-if-stuck)"
    how = (
        first.text
        if first and first.kind in {"power", "shutdown", "machine"}
        else _describe_end(history, node, fence, because)
    )
    short = f"{node} was fenced{count}: {how}."
    return Answer(
        short, fence.at, first, tuple(sorted(_describe_course(history, node, fence), key=lambda evidence: evidence.at))
    )


def _describe_end(history: Timeline, node: str, fence: FencingEvent, because: str) -> str:
    """Describe how the node's services ended. ``because``: the clause that names the cause."""
    if fence.is_reset:
        obstacle = explain_reset(history, node, *fence.span)
        return f"its watchdog reset it{because}" + (f"; {obstacle}" if obstacle else "")
    events = outage_events(history, node, *fence.span)
    kill = find_kill(events)
    how = "it gave up its services without a reset" if has_closed_watchdog(history, kill) else "it was lost"
    return f"{how}{because}" + (f"; {describe_event(history, kill).text}" if kill else "")


def _find_stuck_services(history: Timeline, node: str, fence: FencingEvent) -> list[str]:
    """Return the services whose failed stop made the master mark the node."""
    return [
        change.subject
        for change in history.changes
        if fence.mark and change.moment == fence.mark.moment and change.after.get("node") == node
        if any(row.target == "fence" and "FENCE_IF_STUCK" in facts for row, facts in change.rows)
    ]


def root_cause(history: Timeline, node: str, fence: FencingEvent) -> FailedAssumption | None:
    """Return what failed first on the node before it was fenced; None if nothing did."""
    found = _failures_before(history, node, fence)
    return next(iter([failure for failure in found if failure.kind not in HARMLESS_KINDS] or found), None)


def _find_cause(history: Timeline, node: str, fence: FencingEvent) -> FailedAssumption | None:
    """Return the root cause, or else what explains a fencing but justifies no reset: an invalid document, or a
    shutdown during which the machine still ran."""
    shutdowns = (
        FailedAssumption("shutdown", moment.at, f"{node} was shut down cleanly", (moment.line.place,))
        for moment in history.between(node, "lrm", fence.span[0] - JUST_BEFORE_S, fence.at)
        if moment.line.row == "lrm.active.exit_stopped"
    )
    return root_cause(history, node, fence) or next(
        chain(find_invalid_documents(history, node, *fence.span), shutdowns), None
    )


def _failures_before(history: Timeline, node: str, fence: FencingEvent) -> list[FailedAssumption]:
    """Return what failed on the node since it was last healthy: since its last lock renewal, heartbeat or keepalive."""
    beat = history.last_before(history.commits(heartbeat_key(node), node), fence.at)
    fed = _last_feed(history, node, fence)
    healthy = [moment.at for moment in (fence.last_renewal, beat, fed) if moment]
    earliest = fence.at - LOOKBACK_S
    begin = earliest if fence.is_reset and not fed else max(min(healthy, default=fence.at), earliest)
    found = find_failed_assumptions(history, node, begin - JUST_BEFORE_S, fence.at)
    found += _fencing_commands(history, node, begin, fence.at + JUST_BEFORE_S)  # reported after the node was marked
    starved = list(_unfed_watchdog(history, node, fence))
    if starved or any(failure.kind in {"power", "shutdown"} for failure in found):  # the silence is a consequence
        found = [failure for failure in found if failure.kind != "silent"]
    deciding = {node, *([fence.mark.moment.line.node] if fence.mark else [])}
    clocks = [
        evidence
        for each in sorted(deciding)
        for evidence in check_clock(history, each, fence.at - LOOKBACK_S, fence.at)
    ]
    return sorted([*found, *starved, *clocks], key=lambda failure: failure.at)


def _fencing_commands(history: Timeline, node: str, begin: float, end: float) -> Iterator[FailedAssumption]:
    """Yield the commands of operators to fence the node, which the masters have reported."""
    for master in history.nodes:
        for moment in history.between(master, "crm", begin, end):
            is_request = moment.line.fields.get("event") == "fencing_requested"
            if is_request and moment.line.fields["about"]["node"] == node:
                text = f"an operator requested that {node} be fenced"
                yield FailedAssumption("operator", moment.at, text, (moment.line.place,))


def _unfed_watchdog(history: Timeline, node: str, fence: FencingEvent) -> Iterator[FailedAssumption]:
    """Detect a watchdog that fired before the LRM's deadline: the multiplexer had stopped feeding it.

    If the LRM and the CRM were silent as well, the whole node had stopped responding.
    """
    until, mux_lines = last_deadline(history, node, fence), history.by_daemon.get((node, "watchdog"), [])
    if not (until and fence.node_end and fence.is_reset and fence.node_end.at < until.at):
        return
    lasts = [
        history.last_before(history.by_daemon.get((node, daemon), []), fence.node_end.at) for daemon in ("lrm", "crm")
    ]
    last_seen = max((moment.at for moment in lasts if moment), default=fence.node_end.at)
    timing = history.run_by_line[until.line.place].timing
    last = history.last_before(mux_lines, fence.node_end.at)
    lines = tuple(moment.line.place for moment in (last, *lasts, fence.node_end, until) if moment)
    early = f"the watchdog fired {until.at - fence.node_end.at:.2f} s before the LRM's deadline"
    if timing and fence.node_end.at - last_seen > timing.heartbeat_s:
        yield FailedAssumption("silent", last_seen, f"{describe_silent_node(node)}; {early}", lines)
    else:
        text = f"the multiplexer of {node} stopped feeding the watchdog: killed, crashed or paused; {early}"
        yield FailedAssumption("multiplexer", last.at if last else fence.at, text, lines)


def _describe_course(history: Timeline, node: str, fence: FencingEvent) -> Iterator[Evidence]:
    if fence.last_renewal:
        yield evidence(fence.last_renewal, f"the LRM of {node} renewed its lock for the last time")
    until = last_deadline(history, node, fence)
    events = outage_events(history, node, *fence.span)
    yield from (describe_event(history, moment) for moment in events.values())
    if until and until.at <= fence.at and not has_closed_watchdog(history, events.get("services_killed")):
        yield evidence(until, f"the watchdog deadline of the LRM of {node} passed: the watchdog is no longer fed")
    for failure in _failures_before(history, node, fence):
        yield Evidence(failure.at, failure.text, failure.lines)
    yield from _lost_lock_rows(history, node, fence)
    beat = history.last_before(
        history.commits(heartbeat_key(node), node), fence.mark.moment.at if fence.mark else fence.at
    )
    if beat:
        yield evidence(beat, f"{node} wrote its heartbeat for the last time")
    if fence.node_end and fence.is_reset:  # any other end is among the failures
        yield evidence(fence.node_end, f"the watchdog reset {node}: everything on it ended")
    if fence.mark:
        yield from describe_decisions([fence.mark])
        changes = [
            step for sid in history.document(STATUS).get("services", {}) for step in history.service_changes(sid)
        ]
        yield from describe_decisions(
            step for step in changes if step.before.get("node") == node and _is_related(step, fence)
        )
    if fence.lock_taken:
        yield evidence(
            fence.lock_taken, f"the master on {fence.lock_taken.line.node} took the lock of {node} for fencing"
        )


def _is_related(step: StateChange, fence: FencingEvent) -> bool:
    end = fence.lock_taken.at + 5.0 if fence.lock_taken else fence.at + LOOKBACK_S
    begin = fence.mark.moment.at if fence.mark else fence.at
    return begin <= step.moment.at <= end and step.before.get("state") != step.after.get("state")


def _last_feed(history: Timeline, node: str, fence: FencingEvent) -> TimedLine | None:
    """Return when the LRM last gave the multiplexer a new deadline."""
    accepted = (
        moment
        for moment in history.by_daemon.get((node, "lrm"), [])
        if moment.line.request in {"KeepAlive", "OpenWatchdog"} and moment.line.answer("Accepted") is not None
    )
    return history.last_before(accepted, fence.node_end.at if fence.node_end else fence.at)


def last_deadline(history: Timeline, node: str, fence: FencingEvent) -> TimedLine | None:
    """Return the last deadline that the LRM gave the multiplexer, with the line that shows it."""
    fed = _last_feed(history, node, fence)
    return TimedLine(fed.at + fed.line.fields["deadline_s"] - fed.line.t, fed.line) if fed else None


def _lost_lock_rows(history: Timeline, node: str, fence: FencingEvent) -> Iterator[Evidence]:
    """Yield the rows by which the node's LRM lost its lock."""
    begin = fence.last_renewal.at if fence.last_renewal else fence.at - LOOKBACK_S
    for moment in history.by_daemon.get((node, "lrm"), []):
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


# ----------------------------------------------------------------------------------------------------------- moved


def explain_move(history: Timeline, sid: str) -> Answer:
    """Explain the last move of a service to another node. Raises NotInTraceError."""
    steps = history.service_changes(sid)
    moves = _find_moves(steps)
    if not moves:
        if not steps and sid not in history.document(STATUS).get("services", {}):
            refuse_group_member(history, sid)
            raise NotInTraceError(f"the trace has no service {sid}; `hacore status` lists the services")
        raise _deny(history, f"{sid} did not move", f"move of {sid}", f"; if it should, run `hacore why waiting {sid}`")
    count = f" (the last of {len(moves)} times)" if len(moves) > 1 else ""
    return _explain_move(history, steps, moves[-1], count)


def explain_all_moves(history: Timeline, sid: str) -> Iterator[Answer]:
    """Explain each move of a service, the last one first."""
    steps = history.service_changes(sid)
    return (_explain_move(history, steps, move, "") for move in reversed(_find_moves(steps)))


def _find_moves(steps: list[StateChange]) -> list[int]:
    """Return the indices of the steps that change the service's node."""
    nodes = [(step.before.get("node"), step.after.get("node")) for step in steps]
    return [number for number, (before, after) in enumerate(nodes) if before and after and before != after]


def _explain_move(history: Timeline, steps: list[StateChange], last: int, count: str) -> Answer:
    sid, start = steps[last].subject, last
    while start and steps[start].before.get("state") in MOVING_STATES:
        start -= 1
    chain = steps[start : last + 1]
    source, target = chain[-1].before["node"], chain[-1].after["node"]
    row, facts = next((step for step in reversed(chain[0].rows) if step[0].target in MOVING_STATES), chain[0].rows[0])
    fence = next(
        (event for event in reversed(fencing_events(history, source)) if event.at <= chain[-1].moment.at), None
    )
    first, reasons = None, list(_move_reasons(history, chain[0], facts, target))
    because = "; ".join(reason.text for reason in reasons) or explain_row(row, facts)
    if any(step.after.get("state") == "recovery" or step.before.get("state") == "fence" for step in chain) and fence:
        first = _find_cause(history, source, fence)
        because = f"{source} was fenced" + (f", because {first.text}" if first else "")
        because += "" if first or source in history.nodes else "; its trace, which could show why, is missing"
    then = [*reasons, *describe_decisions(chain)]
    if fence and first:
        then.append(Evidence(first.at, first.text, first.lines))
        then += (describe_event(history, moment) for moment in outage_events(history, source, *fence.span).values())
        if fence.node_end and fence.is_reset:
            then.append(evidence(fence.node_end, f"the watchdog reset {source}: everything on it ended"))
    short = f"{sid} moved from {source} to {target}{count}: {because}."
    for started in _first_start(history, sid, target, chain[-1].moment.at):
        then += [started, *member_events(history, sid, chain[0].moment.at, started.at)]
        short += _describe_downtime(history, chain[-1], first, started.at) if first else ""
    return Answer(short, chain[-1].moment.at, first, tuple(sorted(then, key=lambda evidence: evidence.at)))


def _describe_downtime(history: Timeline, move: StateChange, failure: FailedAssumption, started_at: float) -> str:
    """Describe how long a recovery took. Only a power loss ends a service at the moment of the failure."""
    took_s, timing = started_at - failure.at, history.run_by_line[move.moment.line.place].timing
    if failure.kind != "power" or timing is None:
        return f" It ran again {took_s:.1f} s after the first failure."
    limit_s = timing.failover_with_master_s
    return f" It was down for {took_s:.1f} s; a failover takes up to {limit_s:.1f} s plus the start (`hacore timing`)."


def _move_reasons(history: Timeline, begin: StateChange, facts: Collection[str], target: str) -> Iterator[Evidence]:
    """Yield the reasons for a move that the row itself does not show.

    These are a failed start, the end of a maintenance, and the service's rules as the master had read them.
    """
    sid, source = begin.subject, begin.before["node"]
    if "START_FAILED" in facts:
        yield from last_service_failure(history, sid, source, begin.moment.at)
    elif "BETTER_NODE_FOUND" in facts and "IN_MAINTENANCE" not in facts:
        reads = [
            moment for moment in history.by_daemon[begin.moment.line.node, "crm"] if moment.line.read_revision >= 0
        ]
        read = max((moment for moment in reads if moment.at <= begin.moment.at), key=lambda moment: moment.at)
        documents = read.line.answer("Snapshot")["documents"]
        seen = DocumentFilter().apply(Snapshot({key: Document(**raw) for key, raw in documents.items()}, 0))
        yield from (evidence(read, text) for text in list_placement_reasons(sid, begin.before, target, seen))


def last_service_failure(history: Timeline, sid: str, node: str, before: float) -> Iterator[Evidence]:
    """Yield the last failed action on a service on a node, with the error message reported just before."""
    found = [
        moment
        for moment in history.by_daemon.get((node, "lrm"), [])
        if moment.at <= before
        and moment.line.fields.get("event") in FAILURE_EVENTS
        and moment.line.fields["about"]["sid"] == sid
    ]
    for moment in found[-1:]:
        problems = [
            moment.line.fields["about"]["problem"] for moment in found[-2:] if "problem" in moment.line.fields["about"]
        ]
        text = f"{moment.line.fields['event'].replace('_', ' ')}: {sid} on {node}"
        yield evidence(moment, ": ".join([text, *(problem.removeprefix(f"{sid}: ") for problem in problems[-1:])]))


def member_events(history: Timeline, sid: str, since: float, until: float) -> Iterator[Evidence]:
    """Yield the starts, stops and failures of a group's members in this time."""
    for moment in history.moments:
        event, about = moment.line.fields.get("event", ""), moment.line.fields.get("about", {})
        if since <= moment.at <= until and event.startswith("member_") and about["sid"] == sid:
            yield evidence(moment, f"{event.replace('_', ' ')}: {about['member']} on {moment.line.node}")


def last_member_failure(history: Timeline, sid: str) -> Iterator[Evidence]:
    """Yield the last failure of a member of this group, and the stops and starts since."""
    failures = (moment for moment in history.moments if moment.line.fields.get("event") == "member_failed")
    if last := history.last_before((moment for moment in failures if moment.line.fields["about"]["sid"] == sid), inf):
        yield from member_events(history, sid, last.at, history.end)


def refuse_group_member(history: Timeline, sid: str) -> None:
    """Raise NotInTraceError if an event names ``sid`` as the member of a group; traces hide the configuration."""
    for moment in reversed(history.moments):
        about = moment.line.fields.get("about", {})
        if about.get("member") == sid:
            raise NotInTraceError(f"{sid} is a member of {about['sid']}; name the group instead")


def _first_start(history: Timeline, sid: str, node: str, after: float) -> Iterator[Evidence]:
    """Yield when the service was first found running on its new node."""
    for moment in history.by_daemon.get((node, "lrm"), []):
        line = moment.line
        if moment.at >= after and line.worker and line.worker[0] == sid and line.observed_state == "running":
            yield evidence(moment, f"{sid} runs on {node}")
            return


def explain_outage(history: Timeline, node: str) -> Answer:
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
