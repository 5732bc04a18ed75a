"""Describe events and the entries of the history in sentences, for `why`, `history`, the page and notifications.

A sentence gives the cause that was recorded, in the words of :mod:`hacore.admin.explain.vocabulary`. Only
:func:`describe_step` uses the protocol's terms.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection

from msgspec.structs import replace

from hacore.admin.explain.time_text import format_clock, format_time
from hacore.admin.explain.vocabulary import STORED_NODE_WORDS, STORED_SERVICE_WORDS, format_command
from hacore.core.documents.names import join_names
from hacore.core.findings.phrases import join_texts
from hacore.core.protocol.reasons import Cause
from hacore.core.protocol.store_requests import HISTORY
from hacore.node.history.cluster_history import MOVING_STATES, TAKEOVER_EVENT, ClusterHistory, Entry
from hacore.node.history.event_types import EVENTS, format_event
from hacore.node.history.observer import SILENCE

SENTENCES = {
    "document_error": "a part of the configuration is invalid, and is left out: {problem}",
    "round_interrupted": "hacore on {node} had an unexpected error, and continues: {problem}",
    "trace_incomplete": "the trace of {node} is incomplete: {problem}",
    "interlock_refused": "a bug in hacore has asked for an unsafe step on {node}, which was refused: {request}",
    "record_overruled": "{subject} may start on {host}, although its preliminary owner record named {owner}",
    "store_unavailable": "the store did not answer {node}: {reason}",
    "store_slow": "the store answers {node} slowly, in {took_s} s",
    "store_recovered": "the store answers {node} in time again",
    "watchdog_state expired": "the watchdog is about to reset {node}",
    "watchdog_resumed": "the process that feeds the watchdog of {node} was killed, and was back in time",
    "daemon_state master": "{node} makes the cluster's decisions now",
    "daemon_state lost_manager_lock": "{node} no longer makes the cluster's decisions",
    "daemon_state lost_agent_lock": "{node} has lost its permission to run services",
    "node_started": "hacore started on {node}",
    "master_changed": "{node} became master{in_place}",
    "lock_renewed": "{node} is in contact with the store again",
    "lease_extended": "{node} lost contact with the store, and {peers} agreed that it keeps its services",
    "store_migrated": "{node} converted the store to format {format}, which ends the way back to the previous release",
    "lrm_resumed": "hacore crashed on {node}, and was back in time",
    "services_killed": "{node} killed {services}, because {why_killed}",
    "reset_needed": "{node} had to give up {services}, because {why_killed}; a kill was not enough: {reasons}",
    "kill_failed": "{node} had to kill {services}, because {why_killed}, but could not verify that this worked",
    "node_reset": "the watchdog reset {node}, because {cause}",
    "node_check failing": "the check {check} fails on {node}: {problem}",
    "node_check unknown": "the check {check} cannot be run on {node}: {problem}",
    "node_check passing": "the check {check} passes on {node}",
    "fencing_requested": "an operator requested that {node} be fenced",
    "evacuation_started": "{subject} cannot be stopped on {node}, so the healthy services leave before its fencing",
    "node_spared": "{subject} cannot be stopped on {node}, which is not fenced, because {reason}",
    "fence_done": "{node} was fenced: nothing runs there any more",
    "found_off": "the fence devices reported that {node} is off, so hacore did not wait for its return",
    "powered_off": "the fence devices verified that {node} is off",
    "power_off_failed": "the fence devices could not verify that {node} is off: {reason}",
    "power_cut": "hacore on {host} cut the power of {node}",
    "power_on_withheld": "hacore did not switch {node} on again, because {reason}",
    "power_on_asked": "hacore on {host} asked the fence devices to switch {node} on again",
    "powered_on": "hacore on {host} switched {node} on again",
    "power_on_failed": "hacore on {host} could not switch {node} on again: {reason}",
    "disarmed": "the cluster is paused",
    "disarm_withdrawn": "the cluster was resumed before its pause began",
    "rearmed": "the cluster is resumed",
    "cluster_shutdown": "the cluster shuts down, so all services are stopped",
    "cluster_resumed": "the shutdown of the cluster has ended, so the services start again",
    "command_refused": "`hacore {command}` was refused: {reason}",
    "service_held_back": "the new configuration of {subject} takes no effect: {reason}",
    "already_running": "{subject} is not started on {node}, because it may already run on {elsewhere}",
    "service_removed": "{subject} is no longer managed",
    "service_recovered": "{subject} moves from {node}, which was lost, to {target}",
    "service_followed": "{subject} was moved from {node} to {target} without hacore",
    "service_unlocked": "a stale lock of the guest {subject} was removed: {lock}",
    "recovery_blocked": "{subject} is waiting: no node can take it from {node}",
    "rebalance": "{subject} is moving to {target}, to even out the load",
    "move_cancelled": "the move of {subject} to {target} is cancelled: {reason}",
    "move_failed": "{subject} could not move from {node} to {target}",
    "service_started": "{subject} started on {node}",
    "service_exited": "{subject} failed on {node}",
    "stopped_for_shutdown": "{subject} was stopped for the shutdown of {node}",
    "service_paused": "{subject} is down on {node} during its {lock}",
    "service_unobserved": "the state of {subject} on {node} is unknown: {problem}",
    "outage_reported": "hacore on {host} reported an outage of {subject}: {problem}",
    "service_crash_looping": "{subject} keeps failing on {node}",
    "start_failed": "{subject} could not be started on {node}",
    "start_aborted": "an operator's stop or move ended the start of {subject} on {node}",
    "stop_forced": "{part} was killed on {node}, because {reason}",
    "stop_failed": "{subject} could not be stopped on {node}",
    "operation_failed": "{subject} had a problem on {node}: {problem}",
    "operation_aborted": "the {lock} of {subject} was aborted for the shutdown of {node}",
    "member_failed": "{member} of {subject} failed on {node}",
    "wrong_node": "{subject} cannot be started on {node}, which does not have it",
    "second_copy found": "a second copy of {subject} was found on {node}",
    "second_copy stopped": "the second copy of {subject} on {node} was stopped",
    "second_copy stuck": "the second copy of {subject} on {node} cannot be stopped: {problem}",
    "second_copy gone": "the second copy of {subject} on {node} has ended",
    "replica_state": "the replica of {replica} on {node} is {to}; current: {current}",
}
"""By event, or by event and new state. Other events are described by their meaning in the log."""
OWN_NODE_SENTENCES = {
    "found": "{subject} was started on {node} without hacore",
    "stopped": "hacore stopped {subject} on {node}, because something else had started it",
    "stuck": "{subject} was started on {node} without hacore, and cannot be stopped: {problem}",
    "gone": "{subject} no longer needs to be stopped on {node}",
}
"""Those of the event ``second_copy`` on the service's own node, where no other copy runs, by the new state."""

ROW_REASONS = {
    "service.started.error": "it could not be started, or not be cleaned up after a failure",
    "service.request_stop.failed": "it could not be stopped",
    "stuck": "it could not be stopped",
    "wrong_node": "it is not known where it runs",
    "balance": "another node suited it better for its start",
    "move": "another node suited it better",
    "move_live": "another node suited it better",
    "follow": "it was moved without hacore",
    "take_back": "it was moved by hand during a pause",
    "service.stopped.registered": "its configuration names that node",
    "node_off": "its node was verified to be off",
    "not_returned": "its node did not return from a reboot in time",
    "freeze": "hacore is restarting on that node",
}
"""Why a row fires, by its id or the last part of that, for the decisions that have no recorded cause."""
FAILURE_EVENTS = (
    "service_exited",
    "service_crash_looping",
    "start_failed",
    "start_aborted",
    "stop_failed",
    "move_failed",
    "member_failed",
)
"""Their reason is in the event ``operation_failed`` before them."""
INTERNAL_EVENTS = frozenset({"master_changed", "fencing_requested", "rebalance"})
"""Their effects have entries of their own."""


def write_sentence(text: str, nodes: Collection[str]) -> str:
    """Return a text with a capital and a period. A leading name, such as one of ``nodes``, keeps its case."""
    first = text.partition(" ")[0]
    if first.isalpha() and first not in {"hacore", "etcd", *nodes}:
        text = text[0].upper() + text[1:]
    return text.rstrip(".") + "."


def describe_gaps(history: ClusterHistory, since_s: float, *keys: str) -> list[str]:
    """Describe which of these documents have dropped entries that are not older than ``since_s``."""
    return [
        f"some entries about {key.removeprefix(HISTORY)} until {format_time(until_s)}, which the history has dropped"
        for key in keys
        if (until_s := history.dropped_until_s.get(key)) and until_s >= since_s
    ]


def is_internal(history: ClusterHistory, entry: Entry) -> bool:
    """Whether an entry is only a step of the protocol: its result or its cause has an entry of its own."""
    if entry.event == "node_state":
        return is_echo(history, entry)
    if entry.event != "service_state" or entry.moved_to:
        return entry.event in INTERNAL_EVENTS
    if entry.new_state == "request_stop":
        return not entry.cause or entry.code is Cause.REQUESTED
    if entry.new_state == "freeze":
        return not _explain_decision(entry)
    return entry.new_state not in {"stopped", "error"}


def is_echo(history: ClusterHistory, entry: Entry) -> bool:
    """Whether the state of a lost node has changed, although the node has written no heartbeat since.

    A master judges by when it has seen a heartbeat first. So a node may count as online again just after its fencing.
    """
    if not entry.since_s or "fence" in entry.states:
        return False
    return any(
        other.since_s == entry.since_s and other.revision < entry.revision and other.new_state in {"unknown", "fence"}
        for other in history.find(entry.node, "node_state")
    )


def describe_step(history: ClusterHistory, entry: Entry) -> str:
    """Describe an entry for --verbose: a decision with its stored states, its rows, and the facts that held."""
    if not entry.rows:
        return describe_entry(history, entry)
    where = f" on {entry.moved_to}" if entry.moved_to else ""
    cause = entry.cause and f", {entry.cause}"
    rows = "; ".join(" ".join([row, *facts]) for row, facts in entry.rows)
    subject = entry.node if entry.event == "node_state" else ", ".join(entry.services)
    return f"the master on {entry.host} changed {subject} from {' to '.join(entry.states)}{where}{cause} [{rows}]"


def describe_entry(history: ClusterHistory, entry: Entry) -> str:
    """Describe an entry in one sentence, with its reason."""
    if entry.event == TAKEOVER_EVENT:
        return describe_takeover(entry, entry.node)
    if entry.user:
        return f"{entry.user}@{entry.host} {_describe_change(entry)}"
    if entry.moved_to:
        return _describe_moves(history, entry)
    if entry.event == "node_state":
        return _describe_node_state(entry)
    if entry.event == "service_state":
        word = STORED_SERVICE_WORDS.get(entry.new_state, "unknown")
        verb = "are" if entry.services[1:] else "is"
        return join_texts(": ", f"{', '.join(entry.services)} on {entry.node} {verb} {word}", _explain_decision(entry))
    return _describe_event(entry)


def _describe_change(entry: Entry) -> str:
    subject = entry.about.get("", "")
    if entry.event == "command":
        # The stored form of a command is its words. 0.3.0 stores two steps of the setup in the same field.
        return subject if subject.startswith(("joined ", "restored ")) else f"ran `hacore {format_command(subject)}`"
    if entry.code is Cause.NODE_UPDATE:
        return f"ended {subject}" if entry.event == "removed" else f"began {subject}"
    is_restart = entry.event == "changed" and "restart_version" in entry.about
    if is_restart and entry.about.keys() == {"", "restart_version"}:
        return f"requested a restart of {subject}"
    return f"{entry.event} {subject}" + (", and requested its restart" if is_restart else "")


def _describe_event(entry: Entry) -> str:
    about = entry.about
    subject = ", ".join(entry.services)
    sentence = SENTENCES.get(f"{entry.event} {entry.new_state}") or SENTENCES.get(entry.event)
    if entry.event == "member_failed" and about.get("member") == subject:  # a service with an address or a disk
        sentence = SENTENCES["service_exited"]
    if "own_node" in about:
        sentence = OWN_NODE_SENTENCES.get(entry.new_state)
    if sentence:
        fields = {
            "subject": subject,
            "part": join_texts(" of ", about.get("member"), subject),
            "node": entry.node,
            "host": entry.host,
            "why_killed": _explain_kill(entry),
            "services": about.get("services") or "its services",
            "in_place": f" in place of {about['previous']}" if about.get("previous") else "",
            "peers": join_names([peer for peer in about.get("peers", "").split(", ") if peer != entry.node]),
            "command": format_command(about.get("command", "")),
            "problem": join_texts("; ", about.get("problem"), about.get("advice")),
        }
        sentence += " ({times} times)" if "times" in about else ""
        sentence += ": {problem}" if entry.event in FAILURE_EVENTS and "problem" in about else ""
        return sentence.format_map(defaultdict(str, about | fields))
    meaning = EVENTS[entry.event].meaning.rstrip(".") if entry.event in EVENTS else "an event of another version"
    place = f"{subject} on {entry.node}" if subject else entry.node
    return f"{place}: {meaning} ({format_event(entry.event, about)})"


def _explain_kill(entry: Entry) -> str:
    if entry.about.get("marked") == "True":
        return "it was being fenced"
    if entry.about.get("failed_stops") == "True":
        return "their stops for its shutdown kept failing"
    peers = join_names((entry.about.get("missing_peers") or "the other nodes").split(", "))
    return f"it had lost contact with the store, and got no agreement from {peers}"


def _describe_node_state(entry: Entry) -> str:
    if entry.new_state == "fence":
        return f"{entry.node} is being fenced{explain_mark(entry)}"
    if entry.about.get("from") == "fence":
        return SENTENCES["fence_done"].format(node=entry.node)
    if entry.new_state == "unknown":
        since = f" at {format_clock(entry.since_s)}" if entry.since_s else ""
        return f"{entry.node} {entry.about.get('cause', SILENCE)}{since}"
    return f"{entry.node} is {STORED_NODE_WORDS.get(entry.new_state, 'unknown')}"


def explain_mark(mark: Entry | None) -> str:
    """Return why a node was marked for fencing, as a clause that begins with a comma; "" if the history lacks that."""
    if not (mark and mark.cause):
        return ""
    if mark.since_s and mark.code is Cause.NODE_SILENT:
        return f", {mark.cause} at {format_clock(mark.since_s)}"
    return f", {mark.cause}"


def _explain_decision(entry: Entry) -> str:
    reasons = (ROW_REASONS.get(row) or ROW_REASONS.get(row.rpartition(".")[2]) for row, _ in entry.rows)
    return entry.cause or next(filter(None, reasons), "")


# ----------------------------------------------------------------------------------------------- moves and fencings


def _describe_moves(history: ClusterHistory, move: Entry) -> str:
    """Return one clause for all services that have moved for the same reason."""
    by_cause = defaultdict(list)
    for sid in move.services:
        by_cause[explain_chain(history, find_chain(history, sid, move))].append(sid)
    return "; ".join(describe_move(", ".join(sids), move, cause) for cause, sids in by_cause.items())


def describe_move(subject: str, move: Entry, cause: str, when: str = "") -> str:
    return join_texts(": ", f"{subject} moved from {move.node} to {move.moved_to}{when}", cause)


def find_chain(history: ClusterHistory, sid: str, move: Entry) -> list[Entry]:
    """Return the decisions about a service from the beginning of a move to its end, as far as they are recorded."""
    chain = [move]
    for entry in map(_skip_arrival, reversed(history.find(sid, "service_state"))):
        if entry.revision < chain[0].revision:
            is_previous = entry.new_state == chain[0].about.get("from") and entry.node == move.node
            if not is_previous or has_beginning(chain):
                break
            chain.insert(0, entry)
    return chain


def _skip_arrival(entry: Entry) -> Entry:
    """Return the last step of a decision that ends one move and may begin the next, as for a failback."""
    if not (entry.moved_to and "via" in entry.about):
        return entry
    last_step = {"from": entry.about["via"].rpartition(" ")[2], "via": "", "moved_to": ""}
    return replace(entry, node=entry.moved_to, about=entry.about | last_step, rows=entry.rows[-1:])


def has_beginning(chain: list[Entry]) -> bool:
    """Whether the chain has the decision that began the move."""
    return chain[0].about.get("from") not in MOVING_STATES


def is_failover(chain: list[Entry]) -> bool:
    """Whether the service has waited for the fencing of its node."""
    return any("fence" in entry.states for entry in chain)


def explain_chain(history: ClusterHistory, chain: list[Entry]) -> str:
    """Return why a service has moved; "" if the history lacks that."""
    if is_failover(chain):
        node = chain[-1].node
        return f"{node} was fenced{explain_fencing_cause(history, find_mark(history, node, chain[-1].revision))}"
    return _explain_decision(chain[0]) if has_beginning(chain) else ""


def list_fencing_steps(history: ClusterHistory, node: str) -> list[Entry]:
    """Return the decisions that have marked the node for fencing, or have ended its fencing."""
    return [entry for entry in history.find(node, "node_state") if "fence" in entry.states]


def find_mark(history: ClusterHistory, node: str, revision: int) -> Entry | None:
    """Return the mark of the node's last fencing until a revision; None if the history lacks it."""
    steps = [entry for entry in list_fencing_steps(history, node) if entry.revision <= revision]
    for mark in reversed(steps[-2:]):
        if mark.new_state == "fence":
            # A takeover has replaced the node's heartbeat before the master could read that.
            return replace(mark, since_s=(find_takeover(history, mark) or mark).since_s)
    return None


def find_takeover(history: ClusterHistory, mark: Entry) -> Entry | None:
    """Return the takeover that has led to a mark for fencing: the node has not been back in between."""
    for entry in reversed(history.find(mark.node, TAKEOVER_EVENT, "node_started", "node_state")):
        if entry.revision < mark.revision and entry.new_state != "unknown":
            return entry if entry.event == TAKEOVER_EVENT else None
    return None


def explain_fencing_cause(history: ClusterHistory, mark: Entry | None) -> str:
    """Return the clause that follows "was fenced"."""
    takeover = mark and find_takeover(history, mark)
    return f": {describe_takeover(takeover, 'it')}" if takeover else explain_mark(mark)


def describe_takeover(entry: Entry, subject: str) -> str:
    """Describe why a machine has continued the store without a node, and since when that node has been missed.

    ``subject`` names the node.
    """
    about = entry.about
    since = f" (last answer at {format_clock(entry.since_s)})" if entry.since_s else ""
    if "fault" in about:
        return f"{subject} {about['fault']}{since}; {about.get('finding')}, and {entry.host} took over"
    confirmation = f"{entry.user} confirmed with `hacore cluster recover` that {subject} was off"
    return f"the operator {confirmation}{since}, and {entry.host} continued the store alone"
