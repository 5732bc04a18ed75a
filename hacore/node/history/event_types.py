"""The events that daemons emit: what each means, how severe it is, and how it reads as a line."""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum
from typing import Any

ERROR, WARNING, NOTICE, INFO = 3, 4, 5, 6
"""Severities as in syslog: needs action; a problem that is being handled; worth knowing; everything else."""


class EventType(Enum):
    """An event by its name: what it means, which fields it may have, and its severity unless STATE_SEVERITY has one."""

    def __init__(self, meaning: str, fields: str, severity: int = INFO) -> None:
        self.meaning, self.fields, self.severity = meaning, fields, severity

    # every daemon
    daemon_state = "The CRM or LRM changed its state.", "from to"
    document_error = "A part of a document is invalid, and was left out.", "problem", ERROR
    round_interrupted = "An unexpected error interrupted a round; the LRM continues.", "problem", ERROR
    trace_incomplete = "A request could not be written to the trace.", "request problem", WARNING
    store_unavailable = "Calls to the store have been failing for six rounds.", "reason", WARNING
    store_slow = "Calls to the store have been exceeding call_timeout_s for six rounds.", "took_s", WARNING
    store_recovered = "The store has answered all calls in time for six rounds.", "", NOTICE
    watchdog_state = "The watchdog multiplexer changed its state.", "from to"
    watchdog_resumed = (
        "The watchdog multiplexer was killed, and a new one continues with its clients.",
        "clients",
        WARNING,
    )
    store_migrated = "The master has converted the store, because all nodes are updated.", "format", NOTICE
    # locks
    lock_acquired = "The daemon took the lock.", "lock"
    lock_kept = "The daemon took the lock, which its node owned already.", "lock"
    lock_released = "The CRM stops, and released the manager lock.", "lock"
    lock_released_idle = "The CRM released the manager lock, because nothing is configured.", "lock"
    lease_extended = (
        "The LRM cannot renew its lock; peers extend its lease, so its services keep running.",
        "peers",
        WARNING,
    )
    services_killed = (
        "The lease ends: the LRM killed its services, which are declared safe to kill, and the machine stays up.",
        "services marked missing_peers failed_stops",
        ERROR,
    )
    reset_needed = (
        "The LRM must give up its services, and a kill may not be enough, so the watchdog will reset the machine.",
        "services marked missing_peers failed_stops reasons",
        ERROR,
    )
    kill_failed = (
        "The LRM could not verify the end of its services, so the watchdog will reset the machine.",
        "services marked missing_peers failed_stops",
        ERROR,
    )
    lrm_resumed = "The LRM was killed, and a new one took over its deadline in time.", "", WARNING
    interlock_refused = "The interlock refused an unsafe request of its daemon, which is a bug.", "request node", ERROR
    record_overruled = (
        "The owner records do not count yet, and one of them would have prevented a start.",
        "sid state owner target",
        WARNING,
    )
    # nodes and fencing
    node_state = "The master changed the state of a node.", "node from to"
    node_check = (
        "A check of this node is `failing`, is `unknown` because it cannot be run, or no longer is.",
        "check to problem",
    )
    node_removed = "The master forgot a node that is no longer a member.", "node"
    fencing_requested = "An operator requested that a node be fenced.", "node", NOTICE
    evacuation_started = (
        "A failed service cannot be stopped, so its node is fenced when its healthy services have moved.",
        "sid node",
        WARNING,
    )
    node_spared = "A failed service cannot be stopped, but its node is not fenced.", "sid node reason", ERROR
    fence_started = "The master began to fence a node that is lost.", "node"
    fence_done = "The node is fenced: its services can be recovered.", "node", NOTICE
    found_off = "The node missed a renewal, and its fencing devices report that it is off, so it is lost.", "node"
    power_off_asked = "The node's fencing devices were asked to switch it off.", "node"
    powered_off = "The fencing devices verified that the node is off.", "node was_off", NOTICE
    power_off_failed = (
        "The fencing devices could not verify that the node is off; its lock must expire.",
        "node reason",
        ERROR,
    )
    power_cut = "This level of the node's fencing devices switched it off while it had power.", "node level"
    power_on_withheld = "The master does not switch the node on again, or not yet.", "node reason"
    power_on_asked = "The node's fencing devices were asked to switch it on again.", "node"
    powered_on = "The fencing devices verified that the node is on again.", "node"
    power_on_failed = "The fencing devices could not verify that the node is on again.", "node reason", ERROR
    # decisions of the master about services
    service_added = "A service is managed from now on.", "sid node"
    service_held_back = (
        "A new service or a change takes no effect, because something could run twice.",
        "sid reason",
        WARNING,
    )
    already_running = (
        "A new service is not started, because it runs, or may run, on other nodes.",
        "sid node elsewhere",
        WARNING,
    )
    service_removed = "A service is no longer managed.", "sid reason"
    service_state = "The master changed the state of a service.", "sid node from to target timeout"
    service_recovered = "A service moves from its fenced or lost node to another.", "sid node target", NOTICE
    service_followed = (
        "A guest was moved without hacore, and is assigned to the node that has it.",
        "sid node target",
        WARNING,
    )
    service_unlocked = "A recovered guest had a stale lock, which was removed.", "sid lock"
    recovery_blocked = "No node can take a service of a fenced node.", "sid node", ERROR
    failback = "A service returns to its node after maintenance.", "sid node"
    move_cancelled = "The service's node is asked to abort a live move.", "sid target reason", NOTICE
    rebalance = "A service moves, to even out the load.", "how sid target before after"
    command_refused = "The master refused an operator's command.", "id command reason", WARNING
    disarmed = "The cluster is disarmed: no watchdog is armed.", ""
    disarm_withdrawn = "The cluster was armed again before it was disarmed.", ""
    rearmed = "The cluster is armed again.", ""
    cluster_shutdown = "The master stops all services, for a shutdown of the cluster.", ""
    cluster_resumed = "The shutdown of the cluster has ended, so the services start again.", ""
    # an LRM's work on a service
    service_starting = "The service is being started.", "sid"
    service_started = "The service was started, or its failed members were.", "sid"
    service_exited = "The service ended unexpectedly; it is started again.", "sid", WARNING
    service_crash_looping = (
        "The service ended unexpectedly once more; it is tried on another node, if there is one.",
        "sid",
        ERROR,
    )
    start_failed = "The service could not be started.", "sid", WARNING
    start_retried = "The start will be tried again.", "sid tries"
    start_given_up = "The start will not be tried again on this node.", "sid tries"
    start_aborted = "An operator's stop or move has ended the start or the repair.", "sid"
    service_stopping = "The service is being stopped.", "sid timeout"
    service_stopped = (
        "The service was stopped. With `for_shutdown`, that was for its node's shutdown.",
        "sid for_shutdown",
    )
    stop_forced = (
        "The service or a member was killed during its stop, by hacore, by systemd or by its engine.",
        "sid member reason",
        WARNING,
    )
    stop_failed = "The service could not be stopped.", "sid", ERROR
    member_starting = "A member of the group is being started.", "sid member"
    member_started = "A member of the group was started.", "sid member"
    member_failed = "A member of the group has failed, while others run.", "sid member", WARNING
    member_stopping = "A member of the group is being stopped.", "sid member"
    member_stopped = "A member of the group was stopped.", "sid member"
    move_started = "The service is being moved.", "sid how target"
    move_finished = "The service was moved.", "sid how target"
    operation_aborted = "A backup or other operation was aborted for a shutdown.", "sid lock", WARNING
    move_failed = "The service could not be moved.", "sid how target", WARNING
    second_copy = (
        "A service that hacore has not started here was `found`, was `stopped`, is `stuck`, or is `gone` without "
        "hacore's stop. With `own_node`, the service belongs on this node.",
        "sid to own_node problem advice",
        NOTICE,
    )
    replica_state = (
        "The link of this node's replica has changed, or the nodes whose replica is current.",
        "sid replica to current",
        NOTICE,
    )
    wrong_node = "A start was requested on a node that does not have the service.", "sid", WARNING
    operation_failed = "A start, stop, move or check of the service failed.", "sid problem advice", WARNING


EVENTS = EventType.__members__
"""All events that daemons emit."""

STATE_SEVERITY = {
    ("node_state", "fence"): ERROR,
    ("service_state", "error"): ERROR,
    ("second_copy", "found"): ERROR,
    ("second_copy", "stuck"): ERROR,
    ("replica_state", "split_brain"): ERROR,
    ("replica_state", "suspended"): ERROR,
    ("watchdog_state", "expired"): ERROR,
    ("daemon_state", "lost_agent_lock"): WARNING,
    ("daemon_state", "lost_manager_lock"): WARNING,
    ("node_state", "unknown"): WARNING,
    ("node_check", "failing"): WARNING,
    ("node_check", "unknown"): WARNING,
    ("node_check", "passing"): NOTICE,
    ("daemon_state", "master"): NOTICE,
    ("node_state", "online"): NOTICE,
}
"""The severity of a state change, by its event and the new state."""


def severity(event: str, fields: Mapping[str, Any]) -> int:
    """Return the severity of an event."""
    default = EVENTS[event].severity if event in EVENTS else INFO
    return STATE_SEVERITY.get((event, str(fields.get("to"))), default)


def format_event(event: str, fields: Mapping[str, Any]) -> str:
    """Format an event as one line."""
    return " ".join([event, *(f"{key}={' '.join(str(value).split())}" for key, value in fields.items())])
