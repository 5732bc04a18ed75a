"""Describe rows, decisions and the entries of the history in sentences.

The reasons of decisions come from the tables: a row's ``why``, and the sentences of the facts in its guard.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from datetime import UTC, datetime

from msgspec.structs import replace

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.requests import HISTORY
from hacore.core.protocol.table import And, Fact, Guard, Not, Or, Row
from hacore.node.history.cluster_history import MOVING_STATES, TAKEOVER_EVENT, ClusterHistory, Entry
from hacore.node.history.event_types import EVENTS, format_event
from hacore.node.history.observer import FiredRows

NEGATIONS = {
    "MEMBER": "the node is no longer a member",
    "ONLINE": "the node's heartbeat has stopped, or announces its departure",
    "WANT_STARTED": "the requested state is not started, or the cluster is shut down",
}
"""By fact: its opposite, if that can be the only reason of a decision. Other facts that did not hold are not named."""

SENTENCES = {
    "node_started": "hacore started on {node}, with the boot id {boot}",
    "lock_renewed": "the LRM of {node} renewed its lock again",
    "lease_extended": "{peers} extended the lease of {node}",
    "lrm_resumed": "the LRM of {node} resumed: it took over the watchdog's deadline in time",
    "services_killed": "the LRM of {node} killed {services} ({why_killed})",
    "reset_needed": "the LRM of {node} had to give up {services} ({why_killed}), and a kill was not enough: {reasons}",
    "kill_failed": "the LRM of {node} could not verify the end of {services}, which it had to kill ({why_killed})",
    "node_reset": "the watchdog of {node} reset the machine, because {cause}",
    "store_unavailable": "the store did not answer {node}: {reason}",
    "service_started": "{subject} runs on {node}",
    "member_failed": "member failed: {member} on {node}",
    "replica_state": "the replica of {replica} on {node} is {to}; current: {current}",
    "fencing_requested": "an operator requested that {node} be fenced",
    "powered_off": "the fencing devices verified that {node} is off",
}
"""By event. Other events are described by their meaning in the log."""


def join_names(names: Sequence[str]) -> str:
    """Format names as ``a``, ``a and b``, or ``a, b and c``."""
    return " and ".join([", ".join(names[:-1]), names[-1]] if len(names) > 1 else names)


def lower_first(sentence: str) -> str:
    """Format a sentence as a part of another one."""
    return (sentence[0] if sentence[1:2].isupper() else sentence[0].lower()) + sentence[1:].rstrip(".")


def explain_row(row: Row, facts: Iterable[str]) -> str:
    """Explain why a row fired: the facts that held, the row's ``why``, and its id."""
    held = set(facts)
    reasons = [
        lower_first(fact.sentence) if holds else NEGATIONS.get(fact.name, "")
        for fact, holds in _literals(row.guard)
        if (fact.name in held) is holds
    ]
    text = "; ".join(dict.fromkeys(filter(None, [*reasons, row.why]))) or "nothing else to do"
    return f"{text} [{row.id}]"


def _literals(guard: Guard, holds: bool = True) -> Iterator[tuple[Fact, bool]]:
    """Yield the facts of a guard, and whether it requires that they hold."""
    match guard:
        case Fact():
            yield guard, holds
        case Not():
            yield from _literals(guard.inner, not holds)
        case And() | Or():
            yield from _literals(guard.left, holds)
            yield from _literals(guard.right, holds)


def describe_rows(fired: FiredRows, new_node: str) -> str:
    """Describe the states through which rows have led, and why they fired."""
    rows = [(row, facts) for row, facts in fired if row.state != row.target] or fired
    way = " to ".join([rows[0][0].state, *(row.target for row, _ in rows)])
    where = f" on {new_node}" if new_node else ""
    return f"from {way}{where}: {'; then: '.join(explain_row(row, facts) for row, facts in rows)}"


# --------------------------------------------------------------------------------------------------------- entries


def format_time(at_s: float) -> str:
    """Format a time of day in UTC, so that it reads the same on every node."""
    return f"{datetime.fromtimestamp(at_s, UTC):%Y-%m-%d %H:%M:%S} UTC"


def describe_gaps(history: ClusterHistory, since_s: float, *keys: str) -> list[str]:
    """Describe which of these documents have dropped entries that are not older than ``since_s``."""
    return [
        f"some entries about {key.removeprefix(HISTORY)} until {format_time(until_s)}, which the history has dropped"
        for key in keys
        if (until_s := history.dropped_until_s.get(key)) and until_s >= since_s
    ]


def describe_step(history: ClusterHistory, entry: Entry) -> str:
    """Describe an entry as a step of an explanation: a decision with all its rows, a change with its user."""
    if rows := list_rows(entry):
        subject = ", ".join(entry.services) or entry.node
        return f"the master on {entry.host} changed {subject} {describe_rows(rows, entry.about.get('moved_to', ''))}"
    actor = f"{entry.user}@{entry.host} " if entry.user else ""
    return actor + describe_entry(history, entry)


def describe_entry(history: ClusterHistory, entry: Entry) -> str:
    """Describe an entry in one sentence, with its reason."""
    about = entry.about
    if entry.user or entry.event == TAKEOVER_EVENT:
        return describe_takeover(entry, entry.node) if entry.event == TAKEOVER_EVENT else _describe_change(entry)
    if "moved_to" in about:
        return "; ".join(_describe_moves(history, entry))
    if entry.event in {"service_state", "node_state"}:
        return _describe_decision(entry)
    if entry.event == "master_changed":
        return f"{entry.node} became master" + (f" in place of {about['previous']}" if about.get("previous") else "")
    if entry.event in SENTENCES:
        fields = {"subject": ", ".join(entry.services), "node": entry.node, "why_killed": _explain_kill(entry)}
        named = {"services": about.get("services") or "its workers", "peers": _join(about.get("peers", ""))}
        return SENTENCES[entry.event].format_map(defaultdict(str, about | fields | named))
    meaning = lower_first(EVENTS[entry.event].meaning) if entry.event in EVENTS else "an event of another version"
    return f"{_name_subject(entry)}: {meaning} ({format_event(entry.event, about)})"


def _name_subject(entry: Entry) -> str:
    return f"{', '.join(entry.services)} on {entry.node}" if entry.services else entry.node


def _join(names: str) -> str:
    return join_names(names.split(", "))


def _describe_change(entry: Entry) -> str:
    verb = "requested" if entry.event == "command" else entry.event
    values = ", ".join(f"{path} {text}" for path, text in entry.about.items() if path)
    return f"{verb} {entry.about.get('', '')}" + (f": {values}" if values else "")


def _explain_kill(entry: Entry) -> str:
    if entry.about.get("marked") == "True":
        return f"the master had marked {entry.node} for fencing"
    if peers := _join(entry.about.get("missing_peers", "")):
        return f"it could not renew its lock, and {peers} did not extend its lease"
    return "it could not renew its lock, and no peer extended its lease"


def _describe_decision(entry: Entry) -> str:
    if entry.event == "node_state" and entry.states[-1:] == ["fence"]:
        return f"{entry.node} was marked for fencing, {entry.about.get('cause', 'for an unknown reason')}"
    if entry.event == "node_state" and entry.states[:1] == ["fence"]:
        return f"{entry.node} was fenced: nothing runs there any more"
    return f"{_name_subject(entry)} changed from {' to '.join(entry.states)}: {_explain_decision(entry)}"


def _explain_decision(entry: Entry) -> str:
    if any("RUNS_NOWHERE_ELSE" in facts for _, facts in entry.rows[:1]) and "cause" not in entry.about:
        return "it is new on this node, and runs on no other one"  # the row's own explanation takes four lines
    reasons = [explain_row(row, facts) for row, facts in list_rows(entry)[:1]]
    return entry.about.get("cause") or "".join(reasons) or "by rows of another version"


def list_rows(entry: Entry) -> FiredRows:
    """Return the rows of a decision, as far as this version's tables have them."""
    rows = TABLES["service" if entry.services else "node"].by_id
    return [(rows[row], frozenset(facts)) for row, facts in entry.rows if row in rows]


# ----------------------------------------------------------------------------------------------- moves and fencings


def _describe_moves(history: ClusterHistory, move: Entry) -> Iterator[str]:
    """Yield one sentence for all services that have moved for the same reason."""
    by_cause: dict[str, list[str]] = {}
    for sid in move.services:
        by_cause.setdefault(explain_chain(history, find_chain(history, sid, move)), []).append(sid)
    return (describe_move(", ".join(sids), move, cause) for cause, sids in by_cause.items())


def describe_move(subject: str, move: Entry, cause: str) -> str:
    return f"{subject} moved from {move.node} to {move.about['moved_to']}" + (f": {cause}" if cause else "")


def find_chain(history: ClusterHistory, sid: str, move: Entry) -> list[Entry]:
    """Return the decisions about a service from the beginning of a move to its end, as far as they are recorded."""
    chain = [move]
    for entry in reversed(history.find(sid, "service_state")):
        if entry.revision < chain[0].revision:
            is_previous = entry.states[-1:] == chain[0].states[:1] and entry.node == move.node
            if not is_previous or has_beginning(chain):
                break
            chain.insert(0, entry)
    return chain


def has_beginning(chain: list[Entry]) -> bool:
    """Whether the chain has the decision that began the move."""
    return MOVING_STATES.isdisjoint(chain[0].states[:1])


def is_failover(chain: list[Entry]) -> bool:
    """Whether the service has waited for the fencing of its node."""
    return any("fence" in entry.states for entry in chain)


def explain_chain(history: ClusterHistory, chain: list[Entry]) -> str:
    """Return why a service has moved; "" if the history lacks that."""
    if is_failover(chain):
        return describe_fencing(history, chain[-1].node, find_mark(history, chain[-1].node, chain[-1].revision))
    return _explain_decision(chain[0]) if has_beginning(chain) else ""


def list_fencing_steps(history: ClusterHistory, node: str) -> list[Entry]:
    """Return the decisions that have marked the node for fencing, or have ended its fencing."""
    return [entry for entry in history.find(node, "node_state") if "fence" in entry.states]


def find_mark(history: ClusterHistory, node: str, revision: int) -> Entry | None:
    """Return the mark of the node's last fencing until a revision; None if the history lacks it."""
    steps = [entry for entry in list_fencing_steps(history, node) if entry.revision <= revision]
    mark = next((entry for entry in reversed(steps[-2:]) if entry.states[-1] == "fence"), None)
    takeover = find_takeover(history, mark)  # it has replaced the node's heartbeat before the master could read that
    return replace(mark, since_s=takeover.since_s) if mark and takeover else mark


def find_takeover(history: ClusterHistory, mark: Entry | None) -> Entry | None:
    """Return the takeover that has led to a mark for fencing: the node has not been back in between."""
    if mark is None:
        return None
    for entry in reversed(history.find(mark.node, TAKEOVER_EVENT, "node_started", "node_state")):
        if entry.revision < mark.revision and entry.states[-1:] != ["unknown"]:
            return entry if entry.event == TAKEOVER_EVENT else None
    return None


def describe_fencing(history: ClusterHistory, node: str, mark: Entry | None, verb: str = "was") -> str:
    if takeover := find_takeover(history, mark):
        return f"{node} {verb} fenced: {describe_takeover(takeover, 'it')}"
    return f"{node} {verb} fenced" + (f", {mark.about['cause']}" if mark and "cause" in mark.about else "")


def describe_takeover(entry: Entry, subject: str) -> str:
    """Describe why a machine has continued the store without a node, and since when that node has been missed.

    ``subject`` names the node.
    """
    about = entry.about
    since = f" (last heartbeat at {format_time(entry.since_s)})" if entry.since_s else ""
    if "fault" in about:
        return f"{subject} {about['fault']}{since}; {about.get('finding')}, and {entry.host} took over"
    confirmation = f"{entry.user} confirmed with `hacore cluster recover` that {subject} was off"
    return f"the operator {confirmation}{since}, and {entry.host} continued the store alone"
