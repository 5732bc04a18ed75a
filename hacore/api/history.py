"""The cluster's history in sentences: decisions with their reasons, events on nodes, and changes by operators."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime

from hacore.drivers.stores import HISTORY, Store
from hacore.errors import ArgumentError
from hacore.explain.cluster_history import MOVING_STATES, ClusterHistory, Entry, read_history
from hacore.explain.event_types import EVENTS, format_event
from hacore.explain.observer import FiredRows
from hacore.explain.wording import explain_row, join_names, lower_first
from hacore.protocol.catalog import TABLES

SENTENCES = {
    "node_started": "hacore started on {node}, with the boot id {boot}",
    "lock_renewed": "the LRM of {node} renewed its lock again",
    "lease_extended": "{peers} extended the lease of {node}",
    "lrm_resumed": "the LRM of {node} resumed: it took over the watchdog's deadline in time",
    "services_killed": "the LRM of {node} killed {services} ({why_killed})",
    "reset_needed": "the LRM of {node} had to give up {services} ({why_killed}), and a kill was not enough: {reasons}",
    "kill_failed": "the LRM of {node} could not verify the end of {services}, which it had to kill ({why_killed})",
    "store_unavailable": "the store did not answer {node}: {reason}",
    "service_started": "{subject} runs on {node}",
    "member_failed": "member failed: {member} on {node}",
    "replica_state": "the replica of {replica} on {node} is {to}; current: {current}",
    "fencing_requested": "an operator requested that {node} be fenced",
    "powered_off": "the fencing devices verified that {node} is off",
}
"""By event. Other events are described by their meaning in the log."""


@dataclass(frozen=True)
class HistoryEntry:
    """A decision of a master, an event on a node, or a change by an operator."""

    time: str
    """In UTC, by the clock of ``host``."""
    at_s: float
    """The same in seconds since 1970."""
    host: str
    """The node that has recorded the entry, or the host name of the operator's machine."""
    user: str | None
    """The operator's login name; None for the entries of daemons."""
    event: str
    services: list[str]
    nodes: list[str]
    """The nodes that the entry is about; for a move, the old and the new one."""
    text: str


@dataclass(frozen=True)
class HistoryReport:
    """The result of ``Cluster.history``."""

    entries: list[HistoryEntry]
    """The oldest first."""
    omitted: int
    """How many earlier entries exceed the limit."""
    missing: list[str]
    """Which entries of the requested time were dropped, because the history is bounded."""


def report_history(store: Store, subject: str, since_s: float, limit: int | None) -> HistoryReport:
    """See ``Cluster.history``."""
    if limit is not None and limit < 1:
        raise ArgumentError(f"limit is {limit}, but must be at least 1")
    history = read_history(store)
    found = [
        entry
        for entry in history.entries
        if entry.at_s >= since_s and subject in {"", *entry.services, *_list_nodes(entry)}
    ]
    shown = found[-limit:] if limit else found
    begin_s = shown[0].at_s if len(shown) < len(found) else since_s
    missing = describe_gaps(history, begin_s, *history.dropped_until_s)
    return HistoryReport([_publish(history, entry) for entry in shown], len(found) - len(shown), missing)


def _publish(history: ClusterHistory, entry: Entry) -> HistoryEntry:
    text, nodes = describe_entry(history, entry), _list_nodes(entry)
    return HistoryEntry(
        format_time(entry.at_s), entry.at_s, entry.host, entry.user or None, entry.event, entry.services, nodes, text
    )


def _list_nodes(entry: Entry) -> list[str]:
    return [node for node in (entry.node, entry.about.get("moved_to")) if node]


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


# ------------------------------------------------------------------------------------------------------- sentences


def describe_entry(history: ClusterHistory, entry: Entry) -> str:
    """Describe an entry in one sentence, with its reason."""
    about = entry.about
    if entry.user:
        return _describe_change(entry)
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
    subject = f"{', '.join(entry.services)} on {entry.node}" if entry.services else entry.node
    meaning = lower_first(EVENTS[entry.event].meaning) if entry.event in EVENTS else "an event of another version"
    return f"{subject}: {meaning} ({format_event(entry.event, about)})"


def _join(names: str) -> str:
    return join_names(names.split(", "))


def _describe_change(entry: Entry) -> str:
    verb = "requested" if entry.event == "command" else entry.event
    values = ", ".join(f"{path} {text}" for path, text in entry.about.items() if path)
    return f"{verb} {entry.about.get('', '')}" + (f": {values}" if values else "")


def _explain_kill(entry: Entry) -> str:
    if entry.about.get("marked") == "True":
        return f"the master had marked {entry.node} for fencing"
    peers = _join(entry.about.get("missing_peers", ""))
    return (
        f"it could not renew its lock, and {peers or 'no peer'} {'did not extend' if peers else 'extended'} its lease"
    )


def _describe_decision(entry: Entry) -> str:
    if entry.event == "node_state" and entry.states[-1:] == ["fence"]:
        return f"{entry.node} was marked for fencing, {entry.about.get('cause', 'for an unknown reason')}"
    if entry.event == "node_state" and entry.states[:1] == ["fence"]:
        return f"{entry.node} was fenced: nothing runs there any more"
    subject = f"{', '.join(entry.services)} on {entry.node}" if entry.services else entry.node
    return f"{subject} changed from {' to '.join(entry.states)}: {_explain_decision(entry)}"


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
    return any("fence" in entry.states for entry in chain)


def explain_chain(history: ClusterHistory, chain: list[Entry]) -> str:
    """Return why a service has moved; "" if the history lacks that."""
    if is_failover(chain):
        return describe_fencing(chain[-1].node, find_mark(history, chain[-1].node, chain[-1].revision))
    return _explain_decision(chain[0]) if has_beginning(chain) else ""


def list_fencing_steps(history: ClusterHistory, node: str) -> list[Entry]:
    """Return the decisions that have marked the node for fencing, or have ended its fencing."""
    return [entry for entry in history.find(node, "node_state") if "fence" in entry.states]


def find_mark(history: ClusterHistory, node: str, revision: int) -> Entry | None:
    """Return the mark of the node's last fencing until a revision; None if the history lacks it."""
    steps = [entry for entry in list_fencing_steps(history, node) if entry.revision <= revision]
    return next((entry for entry in reversed(steps[-2:]) if entry.states[-1] == "fence"), None)


def describe_fencing(node: str, mark: Entry | None, verb: str = "was") -> str:
    return f"{node} {verb} fenced" + (f", {mark.about['cause']}" if mark and "cause" in mark.about else "")
