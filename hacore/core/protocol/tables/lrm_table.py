"""The LRM's table: when the LRM may start, stop and move services on its node, and when it may release them.

See :data:`THEORY`, and docs/protocol.md for how the tables work together.
"""

from __future__ import annotations

from itertools import combinations

from hacore.core.protocol.notation import (
    device_action,
    device_fact,
    local_action,
    local_fact,
    make_states,
    phase_row,
    read_fact,
    service_action,
    store_action,
    store_fact,
)
from hacore.core.protocol.table import ALWAYS, Guard, Row, State, Table
from hacore.core.protocol.tables import (
    GRANTED,
    HEARTBEAT,
    MAINTENANCE_REQUESTED,
    QUORATE,
    RESTART_REQUESTED,
    SHUTDOWN_REQUESTED,
)

THEORY = """
One local resource manager (LRM) runs on each node. It starts, stops and moves services, but only while it is
*guarded*: it owns the node's lock, and the watchdog will reset the node before that lock can expire.

1. Guarding begins in a fixed order: open the watchdog, take the lock, set the watchdog's deadline, counted from that
   lock request, **read the status again**, and only then act on it. A pause of any length between two of these steps is
   harmless: either the watchdog has fired, or the LRM still owns the lock, or nothing was started.
2. The deadline is absolute: the clock *before* the renewal was sent, plus the watchdog time. So a renewal that took
   long leaves correspondingly less time.
3. Each round renews the lock, moves the deadline, reads the documents and works. When the store does not confirm the
   renewal, the LRM tries to retake the lock, and asks its peers to *extend its lease*. The lock lists these peers, and
   only their clocks count for its expiry. So the agreement of all peers is as good as a renewal. That means all that
   the lock *may* list, because a renewal without an answer may have been written. Meanwhile the LRM only restarts
   services that it already runs: without its answer or its end, no master can have given them to another node.
4. When the deadline comes close nevertheless, or the master has marked this node (or a service on it) for fencing, the
   LRM kills its services. It closes the watchdog only if it has verified that nothing is left, and if a kill is as good
   as a reset. A kill is not if a service can survive it unnoticed, or if the kernel can still deliver a write to shared
   storage. In all other cases the watchdog resets the node.
5. To be released from guarding while services run (package update, disarm), the LRM publishes a request with a new
   *generation* and waits until each of its services is frozen **with that generation**. An older freeze answers an
   older request and does not count. The publication of the request must be confirmed, with no attempt to publish
   another mode since: otherwise a delayed ``active`` of this LRM could take effect after it has released its services.
6. An LRM that returns takes its lock for frozen services too, and publishes mode ``active`` only from a state in which
   it owns the lock and its watchdog is armed. The master thaws services on ``active`` only. So no service is ever both
   thawed and unguarded.
7. In ``wait_for_agent_lock`` the LRM holds neither lock nor watchdog and runs no service that is not frozen, so it can
   always exit safely from there.
8. A decision based on a document that was read, and the effect that follows from it, are two rows, because the document
   may change between them.
9. If an LRM is killed, the next one ends the commands that its workers have left, and takes over its deadline. It then
   continues as if it had lost the lock: it must retake the lock, or kill the services, before that deadline. Once a
   reset is needed, no LRM takes over the deadline, because what the kill has left can no longer be seen.
10. A shutdown stops the services in every state. Without the store, the stops last at most as long as the lease, and a
    kill then verifies that nothing is left. Frozen services are guarded again first, so that the master learns of their
    stop. If that is impossible, as during a disarm, they are stopped without lock and watchdog. Such a stop starts
    nothing, and is reported only for a frozen service, which nothing but a thaw starts again. If a stop is overdue,
    the LRM drains its node instead, so that the master can move the other services. If the remaining stops keep
    failing, the LRM gives up as at the end of its lease: a node that shuts down has nothing to spare.
11. An LRM that cannot open its watchdog reports that defect, and keeps trying. The master treats its node as lost. The
    same holds if the node's disk or a job hangs.
"""

# ---------------------------------------------------------------------------------------------------------- facts
FENCE_REQUESTED = read_fact(
    "FENCE_REQUESTED", "A service of this node is in state fence, or the master has marked this node."
)
ACTIVE_SERVICES = read_fact(
    "ACTIVE_SERVICES",
    "A record whose node or target is this node is in a state other than stopped, freeze, request_start and recovery "
    "(a service in error may still run, so it is guarded too).",
)
FROZEN_SERVICES = read_fact("FROZEN_SERVICES", "A record of this node is in state freeze.")
RELEASABLE = read_fact(
    "RELEASABLE",
    "Every record whose node or target is this node is stopped, waits in request_start or recovery, or is frozen "
    "with the generation that this LRM has published.",
)
NOTHING_GUARDED = read_fact(
    "NOTHING_GUARDED",
    "The interlock guards nothing, no worker runs, all outcomes are published, and every record whose node or target "
    "is this node is as for RELEASABLE, or new and unanswered.",
)
DISARM_REQUESTED = read_fact("DISARM_REQUESTED", "The manager status holds a disarm request.")
POLICY_FREEZE = read_fact(
    "POLICY_FREEZE",
    "The shutdown policy freezes services for the kind of shutdown requested, and they are not being moved instead.",
)
POLICY_MIGRATE = read_fact(
    "POLICY_MIGRATE",
    "The shutdown policy moves services away before a shutdown, or a stop for it is overdue, or a failover must wait "
    "for a side effect that no service owns; and they can move.",
)
MODE_ACTIVE = read_fact("MODE_ACTIVE", "This LRM's published mode is active.")
MODE_IDLE = read_fact("MODE_IDLE", "This LRM's published mode is idle.")
MODE_RESTART = read_fact("MODE_RESTART", "This LRM's published mode is restart.")
MODE_SHUTDOWN = read_fact("MODE_SHUTDOWN", "This LRM's published mode is shutdown.")
MODE_MAINTENANCE = read_fact("MODE_MAINTENANCE", "This LRM's published mode is maintenance.")
MODE_DISARM = read_fact("MODE_DISARM", "This LRM's published mode is disarm.")
NO_FREEZE_PENDING = read_fact(
    "NO_FREEZE_PENDING",
    "Every record of this node is as for RELEASABLE, new, in error, being moved, or being recovered: the master will "
    "not freeze any more services here.",
)
LOCK_LEFT_BEHIND = read_fact("LOCK_LEFT_BEHIND", "The node's lock is still this node's own.")
WATCHDOG_DEFECT = read_fact("WATCHDOG_DEFECT", "This node reports that it cannot open its watchdog.")
JOB_READY = read_fact("JOB_READY", "A record of this node needs a worker, and a worker may be started.")
STOP_READY = read_fact("STOP_READY", "A service here is not yet stopped for the shutdown, and a worker may be started.")
IDLE_TIMEOUT = read_fact("IDLE_TIMEOUT", "No record of this node and no worker for more rounds than the limit.")

ACCEPTED = local_fact("ACCEPTED", "The multiplexer has accepted the last request.")
WORKER_RUNNING = local_fact(
    "WORKER_RUNNING",
    "A worker is running, or the interlock must still verify the end of a service or freeze its record.",
)
RELEASE_PUBLISHED = local_fact(
    "RELEASE_PUBLISHED", "This LRM's last attempt to publish was a request for release, and the store has confirmed it."
)
ROUND_LATE = local_fact(
    "ROUND_LATE",
    "The round has worked for round_s, or has worked and has no time for more calls: the lock must be renewed.",
)
RESULTS_NEW = local_fact(
    "RESULTS_NEW",
    "The outcomes of some finished workers are not yet published, or the LRM has not yet reported that it stopped a "
    "frozen service for the shutdown, or its status is wrong about whether the node is leaving.",
)
ALL_STOPPED = local_fact("ALL_STOPPED", "Every service of this node has been stopped for the shutdown.")
GUARD_ATTEMPTS_LEFT = local_fact(
    "GUARD_ATTEMPTS_LEFT",
    "Since the shutdown was requested, the LRM was unguarded for only a few rounds, and began no stop in them.",
)
SERVICES_LEFT = local_fact(
    "SERVICES_LEFT", "A service may run here, and no attempt to stop it for the shutdown has ended."
)
STOPS_UNREPORTED = read_fact(
    "STOPS_UNREPORTED",
    "A frozen service was stopped for the shutdown a few rounds ago at most, and that is not published. No earlier LRM "
    "has left a deadline, and no disarm lets operators move services.",
)
RESUME_DUE = local_fact(
    "RESUME_DUE",
    "An earlier client may have left a deadline with the multiplexer, and this round has not tried to take it over.",
)
NOTHING_LEFT = local_fact("NOTHING_LEFT", "Everything that was just to be ended is verified to have ended.")
RESET_NEEDED = local_fact(
    "RESET_NEEDED",
    "Since the node booted, an LRM had to kill its services while the node was marked, or while one of them was not "
    "declared safe to kill, or a finding vetoed that declaration.",
)
PEERS_KNOWN = local_fact(
    "PEERS_KNOWN",
    "Since the watchdog was opened, this process has set a deadline for a confirmed lock that lists peers.",
)
PEERS_AGREED = device_fact(
    "PEERS_AGREED",
    "All peers have agreed to the open request: those of the last confirmed lock, and of each lock request since.",
)
KILL_DUE = device_fact("KILL_DUE", "At most kill_s are left until the watchdog's deadline.")
UPKEEP_READY = device_fact(
    "UPKEEP_READY",
    "A service is due for a check, and the last job that this process chose for it was to start or to check it. "
    "No renewal is due.",
)
STOP_DUE = device_fact(
    "STOP_DUE", "The node shuts down, its services will not move away, and a worker may be started to stop one of them."
)
STOPS_DONE = device_fact(
    "STOPS_DONE",
    "The node shuts down, all services that it had when the documents were last read are stopped, and no worker runs.",
)
STOPS_FAILED = device_fact(
    "STOPS_FAILED",
    "The node shuts down, its services will not move away, and all stops that have not succeeded keep failing or hang.",
)

LOCK_AVAILABLE = store_fact("LOCK_AVAILABLE", "The node's lock is as it was read: free, or this node's own.")
LOCK_OWNED = store_fact("LOCK_OWNED", "The node's lock is as this LRM last wrote it: same owner and token.")
NO_FENCE_MARK = store_fact(
    "NO_FENCE_MARK", "The manager status is as it was read: this node is not marked for fencing."
)
STATUS_UNCHANGED = store_fact("STATUS_UNCHANGED", "This LRM's status document is as it was read.")

# -------------------------------------------------------------------------------------------------------- actions
OPEN_WATCHDOG = device_action("OPEN_WATCHDOG", "Become a client of the multiplexer, deadline: now + watchdog_s.")
KEEP_ALIVE = device_action("KEEP_ALIVE", "Move the deadline to watchdog_s after the last lock request was sent.")
CLOSE_WATCHDOG = device_action("CLOSE_WATCHDOG", "Stop being a client of the multiplexer.")
TAKE_LOCK = store_action("TAKE_LOCK", "Take the node's lock with a new token; read the clock before sending.")
RENEW_LOCK = store_action("RENEW_LOCK", "Renew the node's lock; read the clock before sending.")
RELEASE_LOCK = store_action("RELEASE_LOCK", "Free the node's lock, and keep its token.")
PUBLISH = store_action("PUBLISH", "Write this LRM's status: mode, generation, and outcomes by request id.")
SPAWN_WORKER = service_action("SPAWN_WORKER", "Start a worker for each chosen job.")
STOP_UNGUARDED = service_action(
    "STOP_UNGUARDED", "Begin the stops for the shutdown that are due, without lock and watchdog."
)
END_ORPHANS = service_action("END_ORPHANS", "End the commands that the workers of a killed LRM have left.")
RESUME_WATCHDOG = device_action("RESUME_WATCHDOG", "Take over the deadline of a vanished client, unchanged.")
ASK_PEERS = device_action(
    "ASK_PEERS", "Repeat the open request to extend the lease, or read the clock and send a new one."
)
EXTEND_DEADLINE = device_action(
    "EXTEND_DEADLINE", "Move the deadline to watchdog_s after the open request was first sent; close it."
)
KILL_SERVICES = service_action(
    "KILL_SERVICES", "End all workers, kill all services of this node, and verify that nothing is left."
)

LIST_PEERS = local_action("LIST_PEERS", "From now on, list the nodes that are online as the lock's peers.")
CHOOSE_UPKEEP = local_action("CHOOSE_UPKEEP", "Remember a job that starts such a service unless it runs.")
SET_MODE_ACTIVE = local_action("SET_MODE_ACTIVE", "The mode to publish is active.")
SET_MODE_IDLE = local_action("SET_MODE_IDLE", "The mode to publish is idle.")
SET_MODE_RESTART = local_action("SET_MODE_RESTART", "The mode to publish is restart, with a new generation.")
SET_MODE_SHUTDOWN = local_action("SET_MODE_SHUTDOWN", "The mode to publish is shutdown.")
SET_MODE_MAINTENANCE = local_action("SET_MODE_MAINTENANCE", "The mode to publish is maintenance.")
SET_MODE_DISARM = local_action("SET_MODE_DISARM", "The mode to publish is disarm, with a new generation.")
CHOOSE_JOB = local_action("CHOOSE_JOB", "Remember the jobs that have waited longest, or one live move.")
CHOOSE_STOP = local_action("CHOOSE_STOP", "Remember a service that must be stopped for the shutdown.")

# -------------------------------------------------------------------------------------------------- named guards
EXIT_REQUESTED = RESTART_REQUESTED | SHUTDOWN_REQUESTED
EXIT_STOPS_SERVICES = ~RESTART_REQUESTED & SHUTDOWN_REQUESTED & ~POLICY_MIGRATE
EXIT_FREEZES_SERVICES = RESTART_REQUESTED | (SHUTDOWN_REQUESTED & POLICY_FREEZE)
EXIT_WITH_FAILOVER = EXIT_STOPS_SERVICES & ~POLICY_FREEZE
"""Services are stopped here, and started on other nodes at once."""
EXIT_DRAINS_NODE = ~RESTART_REQUESTED & SHUTDOWN_REQUESTED & POLICY_MIGRATE
DRAIN_REQUESTED = EXIT_DRAINS_NODE | (~EXIT_REQUESTED & MAINTENANCE_REQUESTED)
CAN_DRAIN = DRAIN_REQUESTED & ~FROZEN_SERVICES
"""Frozen services cannot be moved: the LRM must publish ``active`` first, so that the master thaws them."""
DRAIN_OVER = MODE_MAINTENANCE & ~MAINTENANCE_REQUESTED
"""The node was resumed, or has booted after a drain. The master returns its services as soon as the mode changes."""
DISARM_DUE = DISARM_REQUESTED & ((~EXIT_REQUESTED & ~MAINTENANCE_REQUESTED) | (DRAIN_REQUESTED & FROZEN_SERVICES))
RELEASED_FOR_RESTART = RELEASE_PUBLISHED & ~SHUTDOWN_REQUESTED
NOTHING_REQUESTED = ~EXIT_REQUESTED & ~MAINTENANCE_REQUESTED & ~DISARM_REQUESTED
SHOULD_BE_ACTIVE = NOTHING_REQUESTED | (~DISARM_REQUESTED & DRAIN_REQUESTED & FROZEN_SERVICES)

STATES = (
    State("wait_for_agent_lock", "Holds neither lock nor watchdog; runs no service that is not frozen."),
    *make_states(
        {
            "wait.orphans_answered": "The commands of a killed LRM have ended, or have not.",
            "wait.resume_answered": "The multiplexer has passed on a deadline, or has not.",
            "wait.publishing": "About to publish a mode.",
            "wait.releasing": "About to free a lock that was left behind.",
            "wait.arming": "Services need guarding: about to open the watchdog.",
            "wait.watchdog_answered": "The multiplexer has answered.",
            "wait.lock_answered": "The store has confirmed the lock, or has not.",
            "wait.round_done": "The round is done.",
        },
        within="wait_for_agent_lock",
    ),
    State("active", "Owns the lock, the watchdog is armed: a round begins."),
    *make_states(
        {
            "active.renewing": "About to renew the lock.",
            "active.lock_answered": "The store has confirmed the lock, or has not.",
            "active.deadline_answered": "The multiplexer has accepted or refused the new deadline.",
            "active.working": "Guarded: carries out the master's requests.",
            "active.spawning": "About to start a worker.",
            "active.publishing": "About to publish mode and outcomes.",
            "active.publish_answered": "The store has confirmed the publication, or has not.",
            "active.closing": "Released: about to close the watchdog and wait.",
            "active.releasing": "The watchdog is closed: about to free the lock and wait.",
            "active.closing_to_exit": "Released: about to close the watchdog and exit.",
            "active.releasing_to_exit": "The watchdog is closed: about to free the lock and exit.",
            "active.round_done": "The round is done.",
        },
        within="active",
    ),
    State("maintenance", "Guarded as in active, while services move away: a round begins."),
    *make_states(
        {
            "maintenance.renewing": "About to renew the lock.",
            "maintenance.lock_answered": "The store has confirmed the lock, or has not.",
            "maintenance.deadline_answered": "The multiplexer has accepted or refused the new deadline.",
            "maintenance.working": "Guarded: carries out the master's requests.",
            "maintenance.spawning": "About to start a worker.",
            "maintenance.publishing": "About to publish outcomes.",
            "maintenance.publish_answered": "The store has confirmed the publication, or has not.",
            "maintenance.closing": "All services have moved away: about to close the watchdog.",
            "maintenance.releasing": "The watchdog is closed: about to free the lock.",
            "maintenance.round_done": "The round is done.",
            "maintenance.empty": "Holds neither lock nor watchdog, and runs no services, until maintenance is over.",
            "maintenance.empty_round_done": "The round is done.",
        },
        within="maintenance",
    ),
    State("lost_agent_lock", "The lock is not confirmed: services keep running only while peers extend the lease."),
    *make_states(
        {
            "lost.retaking_lock": "About to take the lock again.",
            "lost.retake_answered": "The store has confirmed the lock, or has not.",
            "lost.closing_to_exit": "Nothing here needs guarding: about to close the watchdog and exit.",
            "lost.extending": "The store has not confirmed the lock: have the peers agreed?",
            "lost.deadline_answered": "The multiplexer has accepted or refused the new deadline.",
            "lost.working": "The lease is extended: keeps the running services running.",
            "lost.spawning": "About to start a worker.",
            "lost.stopping": "About to start a worker that stops a service for the shutdown.",
            "lost.killing": "The lease ends: about to kill all services.",
            "lost.kill_answered": "Nothing is left of the services, or something may be.",
            "lost.releasing": "The watchdog is closed: about to free the lock and wait.",
            "lost.round_done": "The round is done.",
        },
        within="lost_agent_lock",
    ),
    State("exited", "The process has exited in an orderly way.", final=True),
)


def renewal_rows(state: str) -> tuple[Row, ...]:
    """Rows that begin a guarded round: check for a fence mark, renew the lock, move the watchdog's deadline."""
    renewing = f"{state}.renewing"
    lock_answered = f"{state}.lock_answered"
    deadline_answered = f"{state}.deadline_answered"
    working = f"{state}.working"
    return (
        phase_row(
            f"lrm.{state}.fenced",
            state,
            FENCE_REQUESTED,
            "lost.round_done",
            why="the master waits for the end of this node's services",
        ),
        phase_row(f"lrm.{state}.begin_round", state, ALWAYS, renewing),
        phase_row(
            f"lrm.{state}.renew_lock", renewing, ALWAYS, lock_answered, LIST_PEERS, RENEW_LOCK, given=(LOCK_OWNED,)
        ),
        phase_row(f"lrm.{state}.confirmed", lock_answered, GRANTED, deadline_answered, KEEP_ALIVE),
        phase_row(f"lrm.{state}.unconfirmed", lock_answered, ALWAYS, "lost.extending", why="no answer counts as no"),
        phase_row(f"lrm.{state}.guarded", deadline_answered, ACCEPTED, working),
        phase_row(
            f"lrm.{state}.deadline_passed",
            deadline_answered,
            ALWAYS,
            "lost.round_done",
            why="the old deadline has passed: the node will be reset",
        ),
    )


def work_rows(state: str, job_guard: Guard) -> tuple[Row, ...]:
    """Rows that publish outcomes and start workers; the status is read again before each step."""
    working = f"{state}.working"
    spawning = f"{state}.spawning"
    publishing = f"{state}.publishing"
    publish_answered = f"{state}.publish_answered"
    round_done = f"{state}.round_done"
    return (
        phase_row(f"lrm.{state}.report", working, RESULTS_NEW, publishing),
        phase_row(f"lrm.{state}.job", working, job_guard, spawning, CHOOSE_JOB),
        phase_row(f"lrm.{state}.spawn", spawning, ALWAYS, working, SPAWN_WORKER),
        phase_row(f"lrm.{state}.publish", publishing, ALWAYS, publish_answered, PUBLISH, given=(STATUS_UNCHANGED,)),
        phase_row(f"lrm.{state}.published", publish_answered, GRANTED, working),
        phase_row(
            f"lrm.{state}.not_published",
            publish_answered,
            ALWAYS,
            round_done,
            why="publish again in the next round, on what is read then",
        ),
        phase_row(f"lrm.{state}.end_round", round_done, ALWAYS, state, HEARTBEAT, ends_round=True),
    )


RESUME_ROWS = (
    phase_row("lrm.wait.end_orphans", "wait_for_agent_lock", RESUME_DUE, "wait.orphans_answered", END_ORPHANS),
    phase_row(
        "lrm.wait.reset_needed",
        "wait.orphans_answered",
        RESET_NEEDED,
        "wait_for_agent_lock",
        why="with the deadline, this LRM could regain the lock and prevent the reset",
    ),
    phase_row(
        "lrm.wait.resume",
        "wait.orphans_answered",
        NOTHING_LEFT,
        "wait.resume_answered",
        RESUME_WATCHDOG,
        why="no service is started any more without this LRM",
    ),
    phase_row("lrm.wait.orphans_left", "wait.orphans_answered", ALWAYS, "wait_for_agent_lock"),
    phase_row(
        "lrm.wait.resumed", "wait.resume_answered", ACCEPTED, "lost_agent_lock", LIST_PEERS, why="services may run here"
    ),
    phase_row("lrm.wait.not_resumed", "wait.resume_answered", ALWAYS, "wait_for_agent_lock"),
)

UNGUARDED_SHUTDOWN_ROWS = (
    phase_row(
        "lrm.wait.guard_to_stop",
        "wait_for_agent_lock",
        SHUTDOWN_REQUESTED & GUARD_ATTEMPTS_LEFT & QUORATE & FROZEN_SERVICES & ~DISARM_REQUESTED,
        "wait.arming",
        why="the shutdown policy applies to frozen services, too",
    ),
    phase_row(
        "lrm.wait.await_store",
        "wait_for_agent_lock",
        SHUTDOWN_REQUESTED & GUARD_ATTEMPTS_LEFT & ~QUORATE & SERVICES_LEFT,
        "wait.round_done",
    ),
    phase_row(
        "lrm.wait.stop",
        "wait_for_agent_lock",
        SHUTDOWN_REQUESTED & SERVICES_LEFT,
        "wait.round_done",
        STOP_UNGUARDED,
        why="otherwise the init system would kill them",
    ),
    phase_row(
        "lrm.wait.report_stops",
        "wait_for_agent_lock",
        QUORATE & STOPS_UNREPORTED,
        "wait.publishing",
        why="if this node does not return, these services need no confirmation that it is off",
    ),
)

WAIT_ROWS = (
    phase_row(
        "lrm.wait.quit",
        "wait_for_agent_lock",
        EXIT_REQUESTED,
        "exited",
        ends_round=True,
        why="neither lock nor watchdog is held",
    ),
    phase_row("lrm.wait.no_quorum", "wait_for_agent_lock", ~QUORATE, "wait.round_done"),
    phase_row(
        "lrm.wait.set_mode_disarm",
        "wait_for_agent_lock",
        DISARM_REQUESTED & ~(MODE_DISARM & RELEASE_PUBLISHED),
        "wait.publishing",
        SET_MODE_DISARM,
        why="a delayed write by an earlier process run may still take effect; after this one it cannot",
    ),
    phase_row(
        "lrm.wait.lock_left_behind",
        "wait_for_agent_lock",
        DISARM_REQUESTED & NOTHING_GUARDED & LOCK_LEFT_BEHIND,
        "wait.releasing",
        why="its release was lost, or the node was reset; services here are frozen or untouched, so freeing it is safe",
    ),
    phase_row("lrm.wait.disarmed", "wait_for_agent_lock", DISARM_REQUESTED, "wait.round_done"),
    phase_row(
        "lrm.wait.fenced", "wait_for_agent_lock", FENCE_REQUESTED, "wait.round_done", why="not before the fence is done"
    ),
    phase_row(
        "lrm.wait.needed",
        "wait_for_agent_lock",
        ACTIVE_SERVICES | FROZEN_SERVICES | WATCHDOG_DEFECT | DRAIN_OVER,
        "wait.arming",
        why="only a watchdog that has been opened ends the report of its defect, or lets services return after a drain",
    ),
    phase_row(
        "lrm.wait.set_mode_maintenance",
        "wait_for_agent_lock",
        MAINTENANCE_REQUESTED & ~MODE_MAINTENANCE,
        "wait.publishing",
        SET_MODE_MAINTENANCE,
    ),
    phase_row("lrm.wait.maintenance", "wait_for_agent_lock", MAINTENANCE_REQUESTED, "maintenance.empty"),
    phase_row(
        "lrm.wait.set_mode_idle",
        "wait_for_agent_lock",
        ~MODE_IDLE,
        "wait.publishing",
        SET_MODE_IDLE,
        why="no service here is frozen, so this cannot cause a thaw",
    ),
    phase_row("lrm.wait.idle", "wait_for_agent_lock", ALWAYS, "wait.round_done"),
    phase_row("lrm.wait.publish", "wait.publishing", ALWAYS, "wait.round_done", PUBLISH, given=(STATUS_UNCHANGED,)),
    phase_row("lrm.wait.release", "wait.releasing", ALWAYS, "wait.round_done", RELEASE_LOCK, given=(LOCK_OWNED,)),
    phase_row(
        "lrm.wait.arm",
        "wait.arming",
        ALWAYS,
        "wait.watchdog_answered",
        OPEN_WATCHDOG,
        why="open the watchdog before taking the lock",
    ),
    phase_row(
        "lrm.wait.take_lock",
        "wait.watchdog_answered",
        ACCEPTED,
        "wait.lock_answered",
        LIST_PEERS,
        TAKE_LOCK,
        given=(LOCK_AVAILABLE, NO_FENCE_MARK),
    ),
    phase_row(
        "lrm.wait.unarmed", "wait.watchdog_answered", ALWAYS, "wait.round_done", why="without a watchdog nothing starts"
    ),
    phase_row("lrm.wait.granted", "wait.lock_answered", GRANTED, "active.deadline_answered", KEEP_ALIVE),
    phase_row(
        "lrm.wait.refused", "wait.lock_answered", ALWAYS, "wait.round_done", CLOSE_WATCHDOG, why="nothing was started"
    ),
    phase_row("lrm.wait.end_round", "wait.round_done", ALWAYS, "wait_for_agent_lock", HEARTBEAT, ends_round=True),
)

ACTIVE_ROWS = (
    *renewal_rows("active"),
    phase_row(
        "lrm.active.no_quorum",
        "active.working",
        ~QUORATE,
        "active.round_done",
        why="act only on documents that were just read",
    ),
    phase_row("lrm.active.marked", "active.working", FENCE_REQUESTED, "lost.round_done"),
    phase_row(
        "lrm.active.round_late",
        "active.working",
        ROUND_LATE,
        "active.round_done",
        why="however slow the store, renew first",
    ),
    phase_row(
        "lrm.active.set_mode_restart",
        "active.working",
        EXIT_FREEZES_SERVICES & ~(MODE_RESTART & RELEASE_PUBLISHED),
        "active.publishing",
        SET_MODE_RESTART,
        why="a request that the master answers by freezing the services",
    ),
    phase_row(
        "lrm.active.set_mode_shutdown",
        "active.working",
        EXIT_WITH_FAILOVER & ~MODE_SHUTDOWN,
        "active.publishing",
        SET_MODE_SHUTDOWN,
    ),
    phase_row(
        "lrm.active.set_mode_maintenance",
        "active.working",
        CAN_DRAIN & ~MODE_MAINTENANCE,
        "active.publishing",
        SET_MODE_MAINTENANCE,
    ),
    phase_row(
        "lrm.active.set_mode_disarm",
        "active.working",
        DISARM_DUE & ~(MODE_DISARM & RELEASE_PUBLISHED),
        "active.publishing",
        SET_MODE_DISARM,
    ),
    phase_row(
        "lrm.active.set_mode_idle",
        "active.working",
        NOTHING_REQUESTED & IDLE_TIMEOUT & ~MODE_IDLE,
        "active.publishing",
        SET_MODE_IDLE,
        why="published before the release: a service configured from now on is left alone until an LRM guards it",
    ),
    phase_row("lrm.active.idle", "active.working", NOTHING_REQUESTED & IDLE_TIMEOUT, "active.closing"),
    phase_row(
        "lrm.active.set_mode_active",
        "active.working",
        SHOULD_BE_ACTIVE & ~MODE_ACTIVE,
        "active.publishing",
        SET_MODE_ACTIVE,
        why="lock and watchdog are held: now the master may thaw the services",
    ),
    phase_row("lrm.active.maintain", "active.working", CAN_DRAIN, "maintenance.working"),
    phase_row("lrm.active.stop", "active.working", EXIT_STOPS_SERVICES & STOP_READY, "active.spawning", CHOOSE_STOP),
    *work_rows("active", ~EXIT_STOPS_SERVICES & JOB_READY),
    phase_row(
        "lrm.active.stops_failed",
        "active.working",
        EXIT_STOPS_SERVICES & STOPS_FAILED,
        "lost.killing",
        why="otherwise neither the shutdown nor the services that it has ended would go on",
    ),
    phase_row(
        "lrm.active.exit_frozen",
        "active.working",
        RESTART_REQUESTED & RELEASABLE & ~WORKER_RUNNING,
        "active.closing_to_exit",
        why="the freeze is acknowledged: services keep running, and hacore leaves them alone",
    ),
    phase_row(
        "lrm.active.exit_stopped",
        "active.working",
        EXIT_WITH_FAILOVER & ALL_STOPPED & ~WORKER_RUNNING,
        "active.closing_to_exit",
        why="nothing runs here: the lock is freed at once, so services can start on other nodes",
    ),
    phase_row(
        "lrm.active.exit_stopped_and_frozen",
        "active.working",
        EXIT_STOPS_SERVICES & POLICY_FREEZE & NO_FREEZE_PENDING & ALL_STOPPED & ~WORKER_RUNNING,
        "active.closing_to_exit",
        why="a reboot: services are stopped here, and frozen until this node returns",
    ),
    phase_row("lrm.active.disarm", "active.working", DISARM_DUE & RELEASABLE & ~WORKER_RUNNING, "active.closing"),
    phase_row("lrm.active.done", "active.working", ALWAYS, "active.round_done"),
    phase_row("lrm.active.close", "active.closing", ALWAYS, "active.releasing", CLOSE_WATCHDOG),
    phase_row("lrm.active.release", "active.releasing", ALWAYS, "wait.round_done", RELEASE_LOCK, given=(LOCK_OWNED,)),
    phase_row("lrm.active.close_to_exit", "active.closing_to_exit", ALWAYS, "active.releasing_to_exit", CLOSE_WATCHDOG),
    phase_row(
        "lrm.active.exit",
        "active.releasing_to_exit",
        ALWAYS,
        "exited",
        RELEASE_LOCK,
        given=(LOCK_OWNED,),
        ends_round=True,
    ),
)

MAINTENANCE_ROWS = (
    *renewal_rows("maintenance"),
    phase_row("lrm.maintenance.no_quorum", "maintenance.working", ~QUORATE, "maintenance.round_done"),
    phase_row("lrm.maintenance.marked", "maintenance.working", FENCE_REQUESTED, "lost.round_done"),
    phase_row("lrm.maintenance.round_late", "maintenance.working", ROUND_LATE, "maintenance.round_done"),
    phase_row("lrm.maintenance.over", "maintenance.working", ~CAN_DRAIN, "active.working"),
    *work_rows("maintenance", JOB_READY),
    phase_row(
        "lrm.maintenance.emptied",
        "maintenance.working",
        RELEASABLE & ~WORKER_RUNNING,
        "maintenance.closing",
        why="nothing runs here",
    ),
    phase_row("lrm.maintenance.done", "maintenance.working", ALWAYS, "maintenance.round_done"),
    phase_row("lrm.maintenance.close", "maintenance.closing", ALWAYS, "maintenance.releasing", CLOSE_WATCHDOG),
    phase_row(
        "lrm.maintenance.release",
        "maintenance.releasing",
        ALWAYS,
        "maintenance.empty_round_done",
        RELEASE_LOCK,
        given=(LOCK_OWNED,),
    ),
    phase_row("lrm.empty.quit", "maintenance.empty", EXIT_REQUESTED, "exited", ends_round=True, why="no lock is held"),
    phase_row("lrm.empty.no_quorum", "maintenance.empty", ~QUORATE, "maintenance.empty_round_done"),
    phase_row(
        "lrm.empty.over",
        "maintenance.empty",
        ~MAINTENANCE_REQUESTED | DISARM_REQUESTED | ACTIVE_SERVICES | FROZEN_SERVICES,
        "wait_for_agent_lock",
        why="the next step is decided in the state that holds neither lock nor watchdog",
    ),
    phase_row("lrm.empty.stay", "maintenance.empty", ALWAYS, "maintenance.empty_round_done"),
    phase_row(
        "lrm.empty.end_round", "maintenance.empty_round_done", ALWAYS, "maintenance.empty", HEARTBEAT, ends_round=True
    ),
)

LOST_ROWS = (
    phase_row("lrm.lost.no_quorum", "lost_agent_lock", ~QUORATE, "lost.extending"),
    phase_row("lrm.lost.fenced", "lost_agent_lock", FENCE_REQUESTED, "lost.killing"),
    phase_row(
        "lrm.lost.quit",
        "lost_agent_lock",
        EXIT_REQUESTED & RELEASABLE & ~WORKER_RUNNING & (~FROZEN_SERVICES | RELEASED_FOR_RESTART),
        "lost.closing_to_exit",
        why="while services may run here, or the master may thaw them, the LRM stays",
    ),
    phase_row("lrm.lost.retry", "lost_agent_lock", ALWAYS, "lost.retaking_lock"),
    phase_row(
        "lrm.lost.take_lock",
        "lost.retaking_lock",
        ALWAYS,
        "lost.retake_answered",
        TAKE_LOCK,
        given=(LOCK_AVAILABLE, NO_FENCE_MARK),
    ),
    phase_row("lrm.lost.regained", "lost.retake_answered", GRANTED, "active.deadline_answered", KEEP_ALIVE),
    phase_row("lrm.lost.not_regained", "lost.retake_answered", ALWAYS, "lost.extending"),
    phase_row("lrm.lost.exit", "lost.closing_to_exit", ALWAYS, "exited", CLOSE_WATCHDOG, ends_round=True),
    phase_row("lrm.lost.end_round", "lost.round_done", ALWAYS, "lost_agent_lock", HEARTBEAT, ends_round=True),
)

OUTAGE_ROWS = (
    phase_row(
        "lrm.lost.extend",
        "lost.extending",
        PEERS_AGREED,
        "lost.deadline_answered",
        EXTEND_DEADLINE,
        why="every node whose clock counts for the lock has restarted its count",
    ),
    phase_row("lrm.lost.give_up", "lost.extending", KILL_DUE, "lost.killing"),
    phase_row(
        "lrm.lost.stopped", "lost.extending", STOPS_DONE, "lost.killing", why="the kill verifies that nothing is left"
    ),
    phase_row("lrm.lost.stops_failed", "lost.extending", STOPS_FAILED, "lost.killing"),
    phase_row("lrm.lost.stop", "lost.extending", STOP_DUE, "lost.stopping", CHOOSE_STOP),
    phase_row("lrm.lost.spawn_stop", "lost.stopping", ALWAYS, "lost.extending", SPAWN_WORKER),
    phase_row("lrm.lost.ask_peers", "lost.extending", PEERS_KNOWN, "lost.round_done", ASK_PEERS),
    phase_row("lrm.lost.no_peers", "lost.extending", ALWAYS, "lost.round_done"),
    phase_row("lrm.lost.extended", "lost.deadline_answered", ACCEPTED, "lost.working"),
    phase_row("lrm.lost.not_extended", "lost.deadline_answered", ALWAYS, "lost.extending"),
    phase_row("lrm.lost.upkeep", "lost.working", UPKEEP_READY, "lost.spawning", CHOOSE_UPKEEP),
    phase_row("lrm.lost.done", "lost.working", ALWAYS, "lost.extending"),
    phase_row("lrm.lost.spawn", "lost.spawning", ALWAYS, "lost.working", SPAWN_WORKER),
    phase_row("lrm.lost.kill", "lost.killing", ALWAYS, "lost.kill_answered", KILL_SERVICES),
    phase_row(
        "lrm.lost.reset_needed",
        "lost.kill_answered",
        RESET_NEEDED,
        "lost.killing",
        ends_round=True,
        why="only a reset discards pending writes, and ends a service that is not contained",
    ),
    phase_row(
        "lrm.lost.killed",
        "lost.kill_answered",
        NOTHING_LEFT,
        "lost.releasing",
        CLOSE_WATCHDOG,
        why="a reset would end nothing more, so the machine stays up",
    ),
    phase_row(
        "lrm.lost.not_killed",
        "lost.kill_answered",
        ALWAYS,
        "lost.killing",
        ends_round=True,
        why="try again until the watchdog resets the node",
    ),
    phase_row(
        "lrm.lost.release",
        "lost.releasing",
        ALWAYS,
        "wait.round_done",
        RELEASE_LOCK,
        given=(LOCK_OWNED,),
        why="the master need not wait until the lock expires",
    ),
)

MODE_FACTS = (MODE_ACTIVE, MODE_IDLE, MODE_RESTART, MODE_SHUTDOWN, MODE_MAINTENANCE, MODE_DISARM)

LRM = Table(
    "lrm",
    THEORY,
    STATES,
    (*RESUME_ROWS, *UNGUARDED_SHUTDOWN_ROWS, *WAIT_ROWS, *ACTIVE_ROWS, *MAINTENANCE_ROWS, *LOST_ROWS, *OUTAGE_ROWS),
    assumptions=(
        *(~(one & other) for one, other in combinations(MODE_FACTS, 2)),
        ~(POLICY_FREEZE & POLICY_MIGRATE),
        ~(RELEASABLE & ACTIVE_SERVICES),
        ~(RELEASABLE & ~NO_FREEZE_PENDING),
        ~(QUORATE & RELEASE_PUBLISHED & MODE_ACTIVE),
        ~(IDLE_TIMEOUT & (WORKER_RUNNING | FROZEN_SERVICES)),
    ),
)
