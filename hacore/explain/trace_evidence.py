"""Describe what an LRM did without its lock: it had its lease extended, killed its services, or resumed."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Mapping
from itertools import takewhile

from hacore.explain.observer import KILL_EVENTS, OUTAGE_EVENTS
from hacore.explain.timeline import Timeline
from hacore.explain.wording import Evidence, evidence, join_names
from hacore.trace.reader import TimedLine

CLOCK_ERROR_S = 0.1
"""By how much an answer may seem to precede its request, because the two are timed on different nodes."""


def lrm_lines(history: Timeline, node: str, begin: float, end: float) -> list[TimedLine]:
    return history.between(node, "lrm", begin, end)


def outage_events(history: Timeline, node: str, begin: float, end: float) -> dict[str, TimedLine]:
    """Return the first event of each kind in :data:`OUTAGE_EVENTS` between two times, in order."""
    found: dict[str, TimedLine] = {}
    for moment in lrm_lines(history, node, begin, end):
        if moment.line.fields.get("event") in OUTAGE_EVENTS:
            found.setdefault(moment.line.fields["event"], moment)
    return found


def find_kill(events: Mapping[str, TimedLine]) -> TimedLine | None:
    """Return the one of :func:`outage_events` that shows the result of a kill."""
    return next((events[name] for name in KILL_EVENTS if name in events), None)


def describe_event(history: Timeline, moment: TimedLine) -> Evidence:
    """Describe one of :data:`OUTAGE_EVENTS`; a kill with its reasons."""
    node, event, about = moment.line.node, moment.line.fields["event"], moment.line.fields["about"]
    if event == "lrm_resumed":
        return evidence(moment, f"the LRM of {node} resumed: it took over the watchdog's deadline in time")
    if event == "lease_extended":
        return evidence(moment, f"{join_names(about['peers'])} extended the lease of {node}")
    services, reasons = join_names(about["services"]), _kill_reasons(history, moment)
    if event == "services_killed":
        result = f"killed {services or 'its workers'}"
    elif event == "reset_needed":
        result = f"had to give up {services or 'its services'}"
    elif any(
        line.read_revision >= 0 and line.t <= moment.line.t for line in history.run_by_line[moment.line.place].lines
    ):
        result = f"could not verify the end of {services or 'its workers'}, which it had to kill"
    else:
        result = "had restarted and could not read from the store which services it had to kill"
    text = f"the LRM of {node} {result} ({'; '.join(reason.text for reason in reasons)})"
    if event == "reset_needed":
        text += f", and a kill was not enough: {'; '.join(about['reasons'])}"
    return Evidence(moment.at, text, (moment.line.place, *(place for reason in reasons for place in reason.lines)))


def _kill_reasons(history: Timeline, kill: TimedLine) -> list[Evidence]:
    node, about = kill.line.node, kill.line.fields["about"]
    if about["marked"]:
        return [Evidence(kill.at, f"the master had marked {node} for fencing")]
    if not about["missing_peers"]:
        return [Evidence(kill.at, "no extension was possible: since its start, it had not listed peers in its lock")]
    earlier = (moment for moment in reversed(history.by_daemon[node, "lrm"]) if moment.at <= kill.at)
    since_deadline = takewhile(lambda moment: moment.line.request != "KeepAlive", earlier)
    asked = [moment.at for moment in since_deadline if moment.line.request == "AskPeers"]
    if not asked:
        return [Evidence(kill.at, "its deadline was too close to ask for an extension")]
    return [_explain_missing_peer(history, peer, min(asked) - CLOCK_ERROR_S, kill) for peer in about["missing_peers"]]


def _explain_missing_peer(history: Timeline, peer: str, asked_at: float, kill: TimedLine) -> Evidence:
    node = kill.line.node
    if (peer, "crm") not in history.by_daemon:
        return Evidence(kill.at, f"{peer} did not agree to extend the lease, and its trace is not here")
    answer = next((moment for moment in lease_answers(history, peer, node) if asked_at <= moment.at <= kill.at), None)
    if answer is None:
        if any(kill.at >= moment.at >= asked_at for moment in history.by_daemon[peer, "crm"]):
            return Evidence(kill.at, f"the request to extend the lease did not reach {peer}")
        return Evidence(kill.at, f"the CRM of {peer} was not running, so it did not extend the lease")
    if is_agreement(answer):
        return evidence(answer, f"the agreement of {peer} did not arrive in time")
    if "REQUESTER_MARKED" in answer.line.fields["facts"]:
        return evidence(answer, f"{peer} refused to extend the lease, because {node} was marked for fencing")
    return evidence(answer, f"{peer} refused to extend the lease after isolation_s, because it reached the store")


def lease_answers(history: Timeline, peer: str, node: str) -> Iterator[TimedLine]:
    """Yield the rows by which the CRM of ``peer`` agreed or refused to extend the lease of ``node``."""
    requesters: deque[str] = deque()
    for moment in history.by_daemon.get((peer, "crm"), []):
        if moment.line.request == "CollectLeaseRequests":
            requesters = deque(message["node"] for message in moment.line.fields["answer"])
        elif "LEASE_REQUESTED" in moment.line.fields.get("facts", ()) and requesters and requesters.popleft() == node:
            yield moment


def is_agreement(answer: TimedLine) -> bool:
    return answer.line.row.endswith(".extend_lease")


def has_closed_watchdog(history: Timeline, kill: TimedLine | None) -> bool:
    """Return whether there is a kill, and the LRM closed its watchdog in time after it."""
    if kill is None:
        return False
    lines = history.run_by_line[kill.line.place].lines
    close = next((line for line in lines if line.request == "CloseWatchdog" and line.t >= kill.line.t), None)
    return close is not None and close.answer("Accepted") is not None


def explain_reset(history: Timeline, node: str, begin: float, end: float) -> str:
    """Return why the LRM did not prevent the reset at ``end``; "" if it made no attempt since ``begin``."""
    events, moments = outage_events(history, node, begin, end), lrm_lines(history, node, begin, end)
    rows = {moment.line.row for moment in moments}
    if "services_killed" in events:
        return "its LRM had killed the services, but did not close the watchdog in time"
    if kill := find_kill(events):
        return describe_event(history, kill).text
    if "lrm.lost.kill" in rows:
        return "its LRM was still killing the services"
    if "lrm_resumed" in events:
        return ""
    if "lrm.wait.orphans_left" in rows:
        return "the new LRM could not end the commands of the killed one, so it did not take over the watchdog"
    return "the multiplexer did not pass the deadline on to the new LRM" if "lrm.wait.not_resumed" in rows else ""
