"""Explain from the history why a node was fenced or reset, how it got through an outage, or why a service moved.

Each text continues a paragraph about its node or service, and so calls that "it".
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from math import inf

from msgspec import Struct
from msgspec.structs import replace

from hacore.admin.explain.time_text import format_clock, format_moment
from hacore.admin.explain.wording import (
    describe_entry,
    describe_move,
    describe_step,
    describe_takeover,
    explain_chain,
    explain_fencing_cause,
    find_chain,
    find_mark,
    find_takeover,
    has_beginning,
    is_echo,
    is_failover,
    list_fencing_steps,
    write_sentence,
)
from hacore.core.findings.phrases import join_texts
from hacore.node.history.cluster_history import (
    FENCING_STATES,
    PAUSE_EVENT,
    RESET_EVENT,
    SERVICES,
    SHUTDOWN_STOP_EVENT,
    TAKEOVER_EVENT,
    ClusterHistory,
    Entry,
)
from hacore.node.history.observer import KILL_EVENTS, OUTAGE_EVENTS, SILENCE

INCIDENT_S = 60.0
"""Entries that are further apart belong to different incidents."""
EMIT_DELAY_S = 0.5
"""How far apart the times of two records of the same moment may be."""
START_DELAY_S = 10.0
"""How long after the first heartbeat of a node's LRM its CRM may record the start."""
FENCING_EVENTS = (
    "fencing_requested",
    "found_off",
    "power_cut",
    "powered_off",
    "power_off_failed",
    "store_unavailable",
    *OUTAGE_EVENTS,
)
POWER_ON_EVENTS = ("power_on_withheld", "power_on_asked", "powered_on", "power_on_failed")
EXIT_EVENTS = ("service_exited", "service_crash_looping")
DOWN_EVENTS = (*EXIT_EVENTS, PAUSE_EVENT, SHUTDOWN_STOP_EVENT, "services_killed")
"""After these, the service does not run until its next start."""
RESTART_EVENTS = (*DOWN_EVENTS, "member_failed", "operation_failed", "service_state", "changed")
_NODE_INTERRUPTIONS = {
    SHUTDOWN_STOP_EVENT: "after a stop for the shutdown of {node}",
    "services_killed": "after {node} had given up its services",
}


class Evidence(Struct, frozen=True):
    """One step of an explanation, and its time of day."""

    at_s: float
    text: str


class Incident(Struct, frozen=True):
    """A past event: its explanation, its time of day, its course, and the evidence that the history lacks."""

    text: str
    at_s: float
    steps: Sequence[Evidence] = ()
    missing: Sequence[str] = ()


def describe_course(history: ClusterHistory, entries: Iterable[Entry | None], sid: str = "") -> list[Evidence]:
    """Return entries as steps. An entry about several services is described as one about ``sid`` alone."""
    narrowed = (replace(entry, services=[sid]) if sid in entry.services else entry for entry in entries if entry)
    return [Evidence(entry.at_s, describe_step(history, entry)) for entry in narrowed]


def explain_node_past(history: ClusterHistory, node: str, is_marked: bool, now_s: float) -> Incident | None:
    """Explain a node's last fencing, reset, outage or absence. Within one incident, the first of these explains it.

    ``is_marked`` is whether the node is being fenced now.
    """
    signs = history.find(node, "node_started", "lock_renewed")
    latest = explain_fencing(history, node, is_marked, now_s)
    if is_marked:
        return latest and _add_power(history, node, latest)
    for other in filter(None, (_explain_outage(history, node, now_s), _explain_absence(history, node, now_s))):
        begin_s = latest.at_s if latest else -inf
        if other.at_s > begin_s + INCIDENT_S or any(begin_s < sign.at_s < other.at_s for sign in signs):
            latest = other
    return latest and _add_power(history, node, latest)


def _add_power(history: ClusterHistory, node: str, incident: Incident) -> Incident:
    """Add what the devices have found, who has cut the machine's power, and who has switched it on, or why not."""
    # What was recorded before the node's last start has ended an earlier incident.
    starts_s = [entry.at_s for entry in history.find(node, "node_started") if entry.at_s < incident.at_s]
    begin_s = max([incident.at_s - INCIDENT_S, *starts_s])
    found = history.find(node, "found_off", "power_cut", "powered_off", TAKEOVER_EVENT, *POWER_ON_EVENTS)
    entries = [entry for entry in found if entry.at_s >= begin_s]
    cuts = [entry for entry in entries if entry.event == "power_cut" or entry.about.get("was_off") == "False"]
    power_ons = [entry for entry in entries if entry.event in POWER_ON_EVENTS]
    findings = [entry for entry in entries if entry.event == "found_off"]
    texts = [describe_entry(history, entry) for entry in findings[-1:]]
    if cuts:
        texts += [describe_entry(history, entry) for entry in (replace(cuts[-1], event="power_cut"), *power_ons[-1:])]
    elif any(entry.about.get("was_off") == "True" for entry in entries):
        texts.append("it was off already, so hacore did not switch it on")
    if not texts:
        return incident
    steps = [*incident.steps, *describe_course(history, power_ons)]
    return replace(incident, text=(incident.text + _join_sentences(texts, node)).lstrip(), steps=steps)


def _explain_absence(history: ClusterHistory, node: str, now_s: float) -> Incident | None:
    """Explain the last time that a node went offline. A node without services is not fenced for that."""
    for entry in reversed(history.find(node, "node_state")):
        is_absence = entry.new_state == "unknown" and "fence" not in entry.states
        if is_absence and not (is_echo(history, entry) or _is_part_of_return(history, entry)):
            at_s = entry.since_s or entry.at_s
            return Incident(
                f"It {entry.about.get('cause', SILENCE)} {format_moment(at_s, now_s)}.",
                at_s,
                describe_course(history, [entry]),
            )
    return None


def _is_part_of_return(history: ClusterHistory, absence: Entry) -> bool:
    """Whether the node was taken for offline between a start of hacore and being online right after that start."""
    # After an outage of the store, the master may notice a reset only now. That once hid the reason for the reset.
    states = history.find(absence.node, "node_state")
    returns_s = [entry.at_s for entry in states if entry.new_state == "online" and entry.revision > absence.revision]
    starts_s = [entry.at_s for entry in history.find(absence.node, "node_started") if entry.at_s < absence.at_s]
    return bool(returns_s and starts_s) and returns_s[0] < starts_s[-1] + START_DELAY_S


# ------------------------------------------------------------------------------------------------------------ fencings


def explain_fencing(history: ClusterHistory, node: str, is_marked: bool, now_s: float) -> Incident | None:
    """Explain the last fencing of a node, or a later reset from which it was back before a master marked it."""
    steps = list_fencing_steps(history, node)
    if is_marked and not (steps and steps[-1].new_state == "fence"):
        return Incident("", now_s, missing=[_describe_lost_mark(node)])
    resets = history.find(node, RESET_EVENT)
    takeovers = history.find(node, TAKEOVER_EVENT)
    # A master marks no node that has no services.
    if takeovers and not is_marked and all(entry.at_s < takeovers[-1].at_s for entry in (*steps, *resets)):
        last = takeovers[-1]
        text = f"It was fenced {format_moment(last.at_s, now_s)}: {describe_takeover(last, 'it')}."
        return Incident(text, last.at_s, [*_describe_last_heartbeat(last), _describe_finding(last)])
    if steps:
        mark = find_mark(history, node, steps[-1].revision)
        first = mark or steps[-1]
        own_reset = mark and _find_reset(history, mark)
        if is_marked or all(reset.at_s <= (first.since_s or first.at_s) or reset == own_reset for reset in resets):
            return _explain_mark(history, steps[-1], mark, "Its fencing began" if is_marked else "It was fenced", now_s)
    if not resets:
        return None
    reset = resets[-1]
    text = f"It was reset {format_moment(reset.at_s, now_s)}.{_join_sentences(_describe_reset(history, reset), node)}"
    return Incident(text, reset.at_s, describe_course(history, _list_reset_entries(history, reset)))


def _explain_mark(history: ClusterHistory, last: Entry, mark: Entry | None, opening: str, now_s: float) -> Incident:
    """Explain a fencing from its mark, unless the history lacks that, to its ``last`` recorded decision."""
    node = last.node
    first = mark or last
    decisions = [
        entry
        for entry in history.find(node, "node_state", "service_state")
        if entry.revision >= first.revision and FENCING_STATES.intersection(entry.states)
    ]
    fate = list[str]()
    missing = []
    if mark is None:
        missing.append(_describe_lost_mark(node))
    elif takeover := find_takeover(history, mark):  # the master's decisions had to wait for the store
        first = last = takeover
    elif not (fate := _describe_fate(history, mark)) and not _find_return(history, mark):
        missing.append(f"the records of {node} itself, which it adds to the history when it is back")
    text = f"{opening} {format_moment(last.at_s, now_s)}{explain_fencing_cause(history, mark)}."
    course = [*_describe_circumstances(history, mark), *describe_course(history, decisions)]
    return Incident(text + _join_sentences(fate, node), first.at_s, course, missing)


def _join_sentences(texts: Iterable[str], node: str) -> str:
    return "".join(f" {write_sentence(text, [node])}" for text in texts)


def _describe_lost_mark(node: str) -> str:
    return f"the decision to fence {node}, of which there is no record"


def _find_end_s(history: ClusterHistory, mark: Entry) -> float:
    """Return the time after which a marked node's entries are no longer about that fencing."""
    back = _find_return(history, mark)
    return min(mark.at_s + INCIDENT_S, back.at_s + EMIT_DELAY_S if back else inf)


def _list_own_events(history: ClusterHistory, mark: Entry) -> list[Entry]:
    """Return what was recorded about a marked node from its last heartbeat to its return."""
    begin_s = (mark.since_s or mark.at_s) - EMIT_DELAY_S
    end_s = _find_end_s(history, mark)
    return [entry for entry in history.find(mark.node, *FENCING_EVENTS) if begin_s <= entry.at_s <= end_s]


def _find_reset(history: ClusterHistory, mark: Entry) -> Entry | None:
    """Return the reset that has ended the boot in which a node was marked; None if the node has recorded none.

    Its entry may be older than the last heartbeat, because the daemons run until the hardware's timeout has passed.
    """
    last_seen_s = mark.since_s or mark.at_s
    # The nodes of a local cluster keep their boot id, so only a start separates their boots.
    starts_s = [entry.at_s for entry in history.find(mark.node, "node_started") if entry.at_s <= last_seen_s]
    begin_s = max([last_seen_s - INCIDENT_S, *starts_s])
    end_s = _find_end_s(history, mark)
    resets = (entry for entry in history.find(mark.node, RESET_EVENT) if begin_s <= entry.at_s <= end_s)
    return next((entry for entry in resets if mark.boot in {"", entry.boot}), None)


def _list_reset_entries(history: ClusterHistory, reset: Entry) -> list[Entry]:
    """Return the entry of a reset; before it, that of the LRM's kill if that was the last thing to happen."""
    entries = history.find(reset.node, *KILL_EVENTS, "lock_renewed", "node_started")
    earlier = (entry for entry in entries if 0 <= reset.at_s - entry.at_s < INCIDENT_S)
    last = max(earlier, key=lambda entry: entry.at_s, default=None)
    return [last, reset] if last and last.event in KILL_EVENTS else [reset]


def _describe_reset(history: ClusterHistory, reset: Entry) -> list[str]:
    """Describe a reset with the kill that it has followed, and whether it is about the node's last boot."""
    texts = [describe_entry(history, entry) for entry in _list_reset_entries(history, reset)]
    boots = {entry.boot for entry in history.find(reset.node, "node_started") if entry.at_s > reset.at_s}
    if len(boots - {reset.boot}) > 1:
        texts.append(f"it has gone down again since, for an unknown reason; see `hacore history {reset.node}`")
    return texts


def _find_return(history: ClusterHistory, mark: Entry) -> Entry | None:
    """Return the first sign of the node after its mark: a start of hacore, or else its heartbeat."""
    later = [
        entry for entry in history.find(mark.node, "node_started", "node_state") if entry.revision >= mark.revision
    ]
    online = next((entry for entry in later if entry.new_state == "online" and not is_echo(history, entry)), None)
    start = next((entry for entry in later if entry.event == "node_started"), None)
    if start and online and start.revision > online.revision and start.at_s > online.at_s + START_DELAY_S:
        return online
    return start or online


def _describe_fate(history: ClusterHistory, mark: Entry) -> list[str]:
    """Return the sentences that the node's own entries add: how its services ended, and whether it has booted."""
    if reset := _find_reset(history, mark):
        return _describe_reset(history, reset)
    own_events = _list_own_events(history, mark)
    texts = [describe_entry(history, entry) for entry in own_events if entry.event in KILL_EVENTS]
    was_cut = any(entry.event == "power_cut" for entry in own_events)
    back = _find_return(history, mark)
    if mark.boot and back and back.boot not in {"", mark.boot} and not was_cut:
        texts.append(
            "the whole machine went down, as in a power loss: it has booted since, and has no record of a reset"
        )
    return texts[-2:]


def _describe_circumstances(history: ClusterHistory, mark: Entry | None) -> list[Evidence]:
    """Return a marked node's last heartbeat, the election of a master in its place, its own events, and its return."""
    if mark is None:
        return []
    elections = [
        entry
        for entry in history.find(mark.host, "master_changed")
        if entry.about.get("previous") == mark.node and mark.since_s <= entry.at_s <= mark.at_s
    ]
    own_events = [*_list_own_events(history, mark), _find_reset(history, mark)]
    steps = describe_course(history, [*elections, *own_events, _find_return(history, mark)])
    if takeover := find_takeover(history, mark):
        steps.append(_describe_finding(takeover))
    return steps + _describe_last_heartbeat(mark)


def _describe_last_heartbeat(entry: Entry) -> list[Evidence]:
    return [Evidence(entry.since_s, f"{entry.node} wrote its heartbeat for the last time")] if entry.since_s else []


def _describe_finding(takeover: Entry) -> Evidence:
    return Evidence(takeover.at_s, takeover.about.get("finding", f"{takeover.user} confirmed that it was off"))


# --------------------------------------------------------------------------------------------------------------- moves


def explain_service_past(history: ClusterHistory, sid: str, node: str, now_s: float) -> Incident | None:
    """Explain the last move or restart of a service that runs on ``node``, whichever is later."""
    entries = history.find(sid, "service_started", *RESTART_EVENTS)
    ends = [index for index, entry in enumerate(entries) if entry.event == "service_started" or entry.moved_to]
    if not ends:
        return None
    start, *later = entries[ends[-1] :]
    has_ended = any(entry.event in DOWN_EVENTS or {"fence", "stopped"} & {*entry.states} for entry in later)
    if has_ended or (start.moved_to or start.node) != node:  # the history lags behind the state
        return Incident("", now_s, missing=["its latest start, which has not reached the history"])
    if start.moved_to:
        return explain_move(history, sid, start, now_s)
    when = format_moment(start.at_s, now_s)
    if len(ends) == 1:
        return Incident(f"It was started {when}.", start.at_s, describe_course(history, [start]))
    previous, *course = entries[ends[-2] : ends[-1] + 1]
    cause = _explain_restart(course)
    if not cause and previous.moved_to:
        return explain_move(history, sid, previous, now_s)
    if not cause and any(previous.at_s < entry.at_s < start.at_s for entry in history.find(node, "node_started")):
        cause = f"after hacore had started on {node}"
    if not cause and (problem := _find_problem(course, start)):  # the worker that has found the failure has started it
        cause = f"because it had failed: {problem}"
    text = join_texts(", ", f"It was started again {when}", cause)
    missing = [] if cause else ["the reason for that start, of which there is no record"]
    return Incident(f"{text}.", start.at_s, describe_course(history, course, sid), missing)


def _find_problem(course: Sequence[Entry], end: Entry) -> str:
    """Return the first problem of the last incident before ``end``; "" if there is none."""
    problems = [entry for entry in course if entry.event == "operation_failed" and entry.at_s <= end.at_s]
    # A monitor may have had a passing error days before the crash.
    recent = (entry for entry in problems if problems[-1].at_s - entry.at_s < INCIDENT_S)
    return next((entry.about.get("problem", "") for entry in recent), "")


def _explain_restart(course: Sequence[Entry]) -> str:
    """Return why a service was started again, or "". ``course`` has its entries since the start before."""
    for entry in course:
        if entry.event in {*EXIT_EVENTS, "member_failed"}:
            member = entry.about.get("member")
            subject = f"its member {member}" if member and member not in entry.services else "it"
            return join_texts(": ", f"because {subject} had failed", _find_problem(course, entry))
        if cause := _explain_interruption(entry):
            return cause
    return ""


def _explain_interruption(entry: Entry) -> str:
    """Return how an entry has interrupted a service that had not failed; "" if it has not."""
    if entry.event == PAUSE_EVENT:
        return f"after it had been down for its {entry.about.get('lock')} since {format_clock(entry.at_s)}"
    if entry.event == "changed" and "restart_version" in entry.about:
        return f"because {entry.user}@{entry.host} requested a restart"
    if entry.states[:2] == ["started", "request_stop"] and entry.cause:
        return f"after a stop: {entry.cause}"
    if "fence" in entry.states:
        return f"after {entry.node} had been fenced"
    return _NODE_INTERRUPTIONS.get(entry.event, "").format(node=entry.node)


def explain_move(history: ClusterHistory, sid: str, move: Entry, now_s: float) -> Incident:
    """Explain the move of a service that the decision ``move`` has completed."""
    chain = find_chain(history, sid, move)
    start = _find_start(history, sid, move)
    mark = find_mark(history, move.node, move.revision) if is_failover(chain) else None
    text = describe_move("It", move, explain_chain(history, chain), f" {format_moment(move.at_s, now_s)}") + "."
    if mark and start and 0 < mark.since_s < start.at_s:
        text += f" It ran again {start.at_s - mark.since_s:.1f} s after the last answer of {move.node}."
    missing = [] if has_beginning(chain) else ["the decision that began the move, of which there is no record"]
    if is_failover(chain) and not mark:
        missing.append(_describe_lost_mark(move.node))
    # An operator's command or a failed start just before the move is a part of its course.
    earlier = [
        entry
        for entry in history.find(sid, "command", "start_failed", "service_state")
        if entry.revision < chain[0].revision
    ]
    trigger = [
        entry for entry in earlier[-1:] if entry.event != "service_state" and chain[0].at_s - entry.at_s < INCIDENT_S
    ]
    steps = describe_course(history, [*trigger, mark, *chain, start], sid)
    return Incident(text, move.at_s, _describe_circumstances(history, mark) + steps, missing)


def _find_start(history: ClusterHistory, sid: str, move: Entry) -> Entry | None:
    """Return the start of a service that followed its move; None if there was none, or it may have been dropped."""
    for entry in history.find(sid, "service_started", "service_state"):
        if entry.revision >= move.revision and entry.new_state != "started":
            is_first = history.dropped_until_s.get(SERVICES, 0.0) < move.at_s
            return entry if entry.event == "service_started" and is_first else None
    return None


# ------------------------------------------------------------------------------------------------------------- outages


def _explain_outage(history: ClusterHistory, node: str, now_s: float) -> Incident | None:
    """Explain the last time that a node's LRM had its lease extended, gave up its services, or resumed."""
    entries = sorted(history.find(node, *OUTAGE_EVENTS, "lock_renewed"), key=lambda entry: entry.at_s)
    last = next((entry for entry in reversed(entries) if entry.event in OUTAGE_EVENTS), None)
    if last is None:
        return None
    since_s = last.since_s  # the entries of one outage have the time of the same renewal, unless the LRM is new
    course = [
        entry for entry in entries if entry.since_s == since_s and (since_s or 0 <= entry.at_s - last.at_s < INCIDENT_S)
    ]
    missing = []
    if last.event in KILL_EVENTS:
        result = "gave up its services without a reset" if last.event == "services_killed" else "needed a reset"
    elif course[-1].event == "lock_renewed":
        duration = f" of {course[-1].at_s - since_s:.1f} s" if since_s else ""
        result = f"kept its services through an outage{duration}"
    else:
        result = "had an outage"
        missing = ["the end of the outage, of which there is no record"]
    events = "; ".join(describe_entry(history, entry) for entry in course if entry.event in OUTAGE_EVENTS)
    steps = describe_course(history, course)
    if since_s:
        steps.append(Evidence(since_s, f"the LRM of {node} renewed its lock"))
    return Incident(f"It {result} {format_moment(last.at_s, now_s)}: {events}.", last.at_s, steps, missing)
