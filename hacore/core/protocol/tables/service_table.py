"""The service table: how the master changes the record of one service.

See :data:`THEORY`, and docs/protocol.md for how the tables work together.
"""

from __future__ import annotations

from hacore.core.protocol.notation import local_action, make_states, read_fact, state_row
from hacore.core.protocol.table import ALWAYS, Action, Guard, Row, Table
from hacore.core.protocol.tables import FENCED, MAINTENANCE_REQUESTED, SERVICES_MAY_HAVE_MOVED

THEORY = """
The master keeps one record per service. In each of its rounds, every record takes steps through this table until no
record changes its state any more. All steps use the documents as they were just read; the result is written in one
transaction by the row ``crm.master.write``.

1. The record is a request to the LRM of its node, identified by its request id. Each change makes a new request id. The
   LRM executes each request once and publishes the outcome under its id; outcomes under other ids are ignored.
2. A change of state keeps only node, maintenance_node and what is known of failed starts; everything else is set by the
   row itself. A command is pending for one round: either a row takes it, or it is refused.
3. A service leaves a node in two ways only. Either its LRM reports that it no longer runs there (request_stop, migrate,
   relocate), or the node was fenced (``fence``, then ``recovery``). The evidence of fencing is the node's lock, held
   for fencing, which the store checks again in the transaction that writes ``recovery``. After a live move whose source
   was fenced, the service can only run on its target, so it is assigned to the target.
4. ``stopped`` means that the service does not run. The state is reached only when an LRM reports it, or from
   ``recovery``. A service in ``error`` may still run, so it leaves that state through ``request_stop`` or ``fence``.
5. ``freeze`` means that the service may run unguarded on its node, and that hacore leaves it alone. The freeze carries
   the generation of the LRM's request that it acknowledges. Only an LRM in mode ``active``, which owns its lock and has
   its watchdog armed, ends the freeze.
6. ``new`` means that no LRM has guarded the service here so far, and that it may run: it was just configured, or has
   just arrived by a live move or as in 10. So it is neither touched nor recovered before the LRM of its node has
   answered its request, because an LRM answers only while it owns its lock and has its watchdog armed. (The LRM's mode
   would not be enough: it may have been published before a crash.) Nor is it frozen, because a frozen service is thawed
   on that mode. A service that was just configured may also run on another node, left there or started by hand. So
   every node checks that, and the service stays ``new`` until it is known to run on no node but its own.
   If its own node is lost, it waits until that node is verified to be off. A power-off from before the service became
   ``new`` there does not count, because the node may have booted since without writing its lock.
7. Neither lock nor watchdog shows whether a frozen service still runs. If its node does not return, there are two ways
   to recover it. Before a reboot, the LRM stops its services and then answers the requests of their frozen records. A
   service that was stopped in this way runs nowhere, and stays so until it is thawed. Any other frozen service waits
   until the node is verified to be off, by its devices or by an operator.
8. A stop that hacore has chosen itself, as for a dependency, is retried after growing pauses. A stop that an operator
   has requested ends in ``error``, and on a healthy node no service leaves that state by itself. If a disabled service
   cannot be stopped, hacore tries again only after another state was requested in the meantime.
9. A start that fails is never given up. Each LRM makes several attempts, then the next node is tried. When every
   available node has failed, a new cycle begins. The LRMs pause before an attempt, longer in each cycle. After a failed
   move the master pauses, because the service runs on and must be monitored meanwhile. If the stop for a move
   has failed, only an operator ends that pause, because each attempt would interrupt the service.
10. Some services are *registered* with one node outside hacore, such as a guest with its configuration file, and can be
    started only there. In a move, the source hands the registration to the target. An LRM takes it only from a node
    that has *released* the service: the node was fenced while it guarded the service, or is off as in 7. Any other node
    that has it is its *holder*: the service may have been moved or started there without hacore, and may run
    unguarded. So it becomes ``new`` there, and if that node is lost, it waits as in 7. Any node may be a holder that is
    not known yet, so a registered service becomes ``new`` whenever its node changes. If that node is lost before its
    LRM has answered, the service moves on without a release: it starts unless that node has the registration.
11. Something that no service owns may have appeared during the start of a service, such as a container. A stop does not
    show its end, and neither does a lock that the LRM has released. So placement finds no other node for the service,
    and its node counts as lost only if its watchdog must be armed, or if it is verified to be off.
12. A disarm in mode ``ignore`` *hands* each frozen service *over* to operators, who may then run it on any node. So
    nothing that was known about the service counts afterwards, and it becomes ``new`` on its configured node.
"""

WANT_STARTED = read_fact(
    "WANT_STARTED",
    "The requested state is started, and neither a shutdown of the cluster nor a dependency stops the service.",
)
WANT_DISABLED = read_fact(
    "WANT_DISABLED", "The requested state is disabled, or a shutdown of the cluster stops the service."
)
SUCCEEDED = read_fact("SUCCEEDED", "The LRM answered this request with success.")
START_FAILED = read_fact(
    "START_FAILED", "The LRM answered this request: the service could not be started here, or does not belong here."
)
WRONG_NODE = read_fact("WRONG_NODE", "The LRM answered this request: the service does not belong on this node.")
FOUND_DOWN = read_fact("FOUND_DOWN", "The LRM answered this request: the service had been running, and was found down.")
UNDETERMINED = read_fact(
    "UNDETERMINED", "The LRM answered this request: it could not be determined whether the service runs."
)
RUNS_NOWHERE_ELSE = read_fact(
    "RUNS_NOWHERE_ELSE",
    "The service has come from another node, or all other nodes, except lost ones whose lock has ended, have "
    "reported for this request that the service does not run there.",
)
CHANGE_HELD_BACK = read_fact(
    "CHANGE_HELD_BACK", "The service's configuration has a change that the master has not admitted."
)
FOUND_ELSEWHERE = read_fact(
    "FOUND_ELSEWHERE",
    "Another node has reported for this request that the service runs there, or that this cannot be determined.",
)
HELD_ELSEWHERE = read_fact(
    "HELD_ELSEWHERE",
    "The LRM answered this request: nothing of the service is left here, and a node that has not released it has it.",
)
REGISTERED = read_fact("REGISTERED", "The service's type can be started only on the node with which it is registered.")
RELEASE_OUTDATED = read_fact(
    "RELEASE_OUTDATED", "A node that the record lists as having released the service is online again."
)
ARRIVED = read_fact("ARRIVED", "The record notes that the service has come from another node.")
FOLLOWED = read_fact("FOLLOWED", "The record notes that the service was moved to its node without hacore.")
HANDED_OVER = read_fact("HANDED_OVER", "The record notes that operators may have moved the frozen service.")
STOP_FAILED = read_fact("STOP_FAILED", "The LRM answered this request: the service could not be stopped or moved.")
CLEANUP_FAILED = read_fact(
    "CLEANUP_FAILED", "The LRM's last problem with the service: it is broken, and could not be stopped."
)
FENCE_IF_STUCK = read_fact(
    "FENCE_IF_STUCK",
    "The service is configured so that its node is fenced if a stop fails there, and the store can spare that node.",
)
ANSWERED = read_fact("ANSWERED", "The LRM has answered this request, with any outcome.")
START_RECORDED = read_fact(
    "START_RECORDED", "The record already shows the service as running, without failed starts or releases."
)
NODE_ONLINE = read_fact("NODE_ONLINE", "The service's node is online.")
NODE_LOST = read_fact(
    "NODE_LOST",
    "The service's node was last seen online longer ago than the offline delay, or its devices report it off, or "
    "it reports a fault for which the rule for remedies permits its fencing, or an operator requests its fencing. "
    "Rule 11 has an exception.",
)
NODE_OVERDUE = read_fact(
    "NODE_OVERDUE",
    "The service's node was last seen online longer ago than a reboot may take, or reports a fault for which the "
    "rule for remedies permits its fencing; or it is lost, and its LRM has published mode shutdown.",
)
NODE_OFF = read_fact(
    "NODE_OFF",
    "The service's node was verified to be off, by its devices or by an operator. Since then, its lock was not "
    "written, and no service has become new there.",
)
IN_MAINTENANCE = read_fact("IN_MAINTENANCE", "The service's node is in maintenance.")
LRM_RESTARTING = read_fact(
    "LRM_RESTARTING", "The LRM of the service's node requests release for a restart: its mode is restart."
)
LRM_ACTIVE = read_fact(
    "LRM_ACTIVE", "The LRM of the service's node is in mode active: it owns its lock, and its watchdog is armed."
)
NEW_RELEASE_REQUESTED = read_fact(
    "NEW_RELEASE_REQUESTED",
    "The LRM of the service's node requests release (mode restart or disarm), with a generation other than the "
    "record's.",
)
DISARMING = read_fact("DISARMING", "A disarm request is being carried out.")
REBALANCE = read_fact("REBALANCE", "The setting rebalance_on_start is true.")
BETTER_NODE_FOUND = read_fact("BETTER_NODE_FOUND", "Placement now chooses another node than the service's own.")
MOVE_PAUSED = read_fact(
    "MOVE_PAUSED",
    "The last move has failed, and the pause after it, which grows, has not ended. After a failed stop of the service "
    "or a companion, the pause lasts until an operator acts.",
)
LIVE_MIGRATABLE = read_fact("LIVE_MIGRATABLE", "The service's type can move while it runs.")
STOP_REQUESTED = read_fact("STOP_REQUESTED", "The pending command is stop.")
MIGRATE_REQUESTED = read_fact(
    "MIGRATE_REQUESTED",
    "The pending command is migrate, to another online node that has room and that the rules allow.",
)
RELOCATE_REQUESTED = read_fact(
    "RELOCATE_REQUESTED",
    "The pending command is relocate, to another online node that has room and that the rules allow.",
)
CONFIGURED_ELSEWHERE = read_fact(
    "CONFIGURED_ELSEWHERE",
    "The resources document places the service on another node than the record does, and no side effect prevents that.",
)
MAY_RUN_AT_TARGET = read_fact(
    "MAY_RUN_AT_TARGET", "The record still names the target of a live move, so the service may already run there."
)
NODE_FOUND = read_fact("NODE_FOUND", "Placement finds a node for the service.")
LACKS_ROOM = read_fact(
    "LACKS_ROOM",
    "The service should run and is known not to. Too little memory is free on its node, which is not lost, or on all "
    "the nodes that could take it from a node in maintenance.",
)
BLOCKED_REPORTED = read_fact("BLOCKED_REPORTED", "The record notes that an obstacle to the start was reported.")
STOP_CHOSEN = read_fact(
    "STOP_CHOSEN", "The configured state is started, so no operator wants the service to stay stopped."
)
STOP_TRIED = read_fact("STOP_TRIED", "The record notes that the service was disabled, but could not be stopped.")

SET_TARGET = local_action("SET_TARGET", "The record's target becomes the node that placement chooses.")
TAKE_COMMAND = local_action(
    "TAKE_COMMAND", "The record takes target and timeout from the pending command, which is then removed."
)
WANT_STOP = local_action("WANT_STOP", "The requested state becomes stopped.")
ASSIGN_TARGET_NODE = local_action(
    "ASSIGN_TARGET_NODE", "The target becomes the service's node, in the record and in the resources document."
)
ASSIGN_HOLDER = local_action("ASSIGN_HOLDER", "The holder becomes the service's node, and the record notes why.")
KEEP_TARGET = local_action("KEEP_TARGET", "The record keeps its target.")
ASSIGN_FOUND_NODE = local_action(
    "ASSIGN_FOUND_NODE",
    "The node that placement chooses becomes the service's node, in the record and in the resources document.",
)
ADOPT_CONFIGURED_NODE = local_action(
    "ADOPT_CONFIGURED_NODE", "The record's node becomes the one that the resources document names."
)
RECORD_RUNNING = local_action(
    "RECORD_RUNNING", "The record shows the service as running, and its failed starts and releases are cleared."
)
RECORD_FAILURE = local_action("RECORD_FAILURE", "The node is added to the record's failed nodes.")
RECORD_FAILED_MOVE = local_action(
    "RECORD_FAILED_MOVE", "The record notes the target and the reason, and placement avoids that node."
)
RECORD_FAILED_STOP = local_action(
    "RECORD_FAILED_STOP", "The record counts a failed stop, so the LRM pauses longer before the next one."
)
RECORD_FAILED_CYCLE = local_action(
    "RECORD_FAILED_CYCLE",
    "The record counts a cycle in which every available node has failed, and its failed nodes are cleared.",
)
CLEAR_FAILURES = local_action("CLEAR_FAILURES", "The record's failed nodes and cycles are cleared.")
NEW_REQUEST_ID = local_action(
    "NEW_REQUEST_ID", "The record gets a new request id, and no longer shows the service as running."
)
ACKNOWLEDGE = local_action("ACKNOWLEDGE", "The record takes over the generation that its LRM has published.")
REPORT_BLOCKED = local_action("REPORT_BLOCKED", "Report that no node was found for the service.")
REPORT_FOUND_ELSEWHERE = local_action(
    "REPORT_FOUND_ELSEWHERE", "Report that the service runs, or may run, on another node."
)
RECORD_BLOCKED = local_action("RECORD_BLOCKED", "The record notes that an obstacle to the start was reported.")
RECORD_ARRIVAL = local_action("RECORD_ARRIVAL", "The record notes that the service has come from another node.")
RECORD_RELEASE = local_action(
    "RECORD_RELEASE", "The record lists the node that the service leaves as having released it."
)
END_RELEASES = local_action("END_RELEASES", "The record no longer lists online nodes as having released it.")
RECORD_HANDOVER = local_action("RECORD_HANDOVER", "The record notes that operators may move the service.")
RECORD_FOLLOWED = local_action(
    "RECORD_FOLLOWED", "The record notes that the service was moved to its node without hacore."
)
RECORD_STOP_TRIED = local_action(
    "RECORD_STOP_TRIED", "The record notes that the service was disabled, but could not be stopped."
)
CLEAR_STOP_TRIED = local_action(
    "CLEAR_STOP_TRIED", "The record's note of the failed stop is removed, so the stop may be tried again."
)
RECORD_HOME_NODE = local_action("RECORD_HOME_NODE", "The record holds the node in maintenance as the one to return to.")

NODE_OFFLINE = ~NODE_ONLINE & ~IN_MAINTENANCE
"""The node's heartbeat has stopped. The node counts as lost only after the offline delay, or if it is off."""

LRM_GUARDS = LRM_ACTIVE & ~NODE_LOST
"""The LRM's mode is active and its node is not lost; otherwise the thawed service would be fenced at once."""

LRM_TOOK_OVER = SUCCEEDED & ~NODE_LOST & RUNS_NOWHERE_ELSE
"""The LRMs' answers to a record in ``new``: from now on its own LRM guards the service, which runs on no other node."""

STATES = make_states(
    {
        "new": "Just configured, or just arrived: it may run unguarded, so the LRM of its node must guard it first.",
        "request_start": "Does not run, and must be started: a node is chosen.",
        "request_start_balance": "Must be started, and moves to a better node first.",
        "started": "Must run on its node.",
        "request_stop": "Must be stopped on its node.",
        "stopped": "Does not run.",
        "migrate": "Moves to the target while it runs.",
        "relocate": "Is stopped, and moves to the target.",
        "freeze": "Left alone while its LRM restarts or the cluster is disarmed.",
        "fence": "Its node is lost: waits until that node is fenced.",
        "recovery": "It has ended on its node: waits for a new one.",
        "error": "Could not be stopped: left alone until an operator disables it or its node is fenced.",
    }
)


def start_or_stop_rows(state: str, name: str, guard: Guard, *do: Action, why: str = "") -> tuple[Row, Row]:
    """Two rows: to ``started`` if that is the requested state, otherwise to ``request_stop``."""
    return (
        state_row(f"service.{state}.{name}", guard & WANT_STARTED, "started", *do, why=why),
        state_row(f"service.{state}.{name}_stop", guard, "request_stop", *do, why=why),
    )


def fence_if_stuck_row(state: str) -> Row:
    """A row that has the node fenced, because the service could not be stopped there, or may run on."""
    return state_row(
        f"service.{state}.fence",
        (STOP_FAILED | UNDETERMINED) & FENCE_IF_STUCK,
        "fence",
        why="the node's end is the end of the service",
    )


def follow_row(state: str) -> Row:
    """A row that assigns the service to the node to which it was moved without hacore."""
    return state_row(
        f"service.{state}.follow",
        HELD_ELSEWHERE,
        "new",
        ASSIGN_HOLDER,
        RECORD_ARRIVAL,
        why="it may run there, so that node's LRM must guard it",
    )


def arrival_row(state: str, guard: Guard, *do: Action) -> Row:
    """A row that assigns a registered service to another node. It precedes the rows for all other services."""
    return state_row(
        f"service.{state}.registered",
        guard & REGISTERED,
        "new",
        *do,
        RECORD_ARRIVAL,
        why="it may run there without hacore, so that node's LRM must guard it before the node's lock is any evidence",
    )


def move_rows(state: str, *first_rows: Row) -> tuple[Row, ...]:
    """Rows of a service that is being moved: the LRM of the source node reports the outcome.

    ``first_rows`` must take the outcomes ``success`` and ``wrong_node``.
    """
    keep_target = (KEEP_TARGET,) if state == "migrate" else ()  # where it may run already
    record_failure = () if state == "request_start_balance" else (RECORD_FAILED_MOVE,)  # that move is not repeated
    return (
        *first_rows,
        *((fence_if_stuck_row(state),) if state == "relocate" else ()),
        *start_or_stop_rows(state, "failed", ANSWERED, *record_failure, why="it stays where it is"),
        state_row(f"service.{state}.lost", NODE_LOST, "fence", *keep_target),
        state_row(f"service.{state}.wait", ALWAYS, state),
    )


def cold_move_rows(state: str) -> tuple[Row, ...]:
    """Rows of a service that does not run while it moves."""
    return move_rows(
        state,
        follow_row(state),
        arrival_row(state, SUCCEEDED, ASSIGN_TARGET_NODE),
        *start_or_stop_rows(
            state, "done", SUCCEEDED, ASSIGN_TARGET_NODE, why="the source's LRM reports that it no longer runs there"
        ),
        state_row(f"service.{state}.wrong_node", WRONG_NODE, "error", why="where it runs is not known"),
    )


def move_command_rows(state: str) -> tuple[Row, ...]:
    """Rows that take a pending command to move the service."""
    return (
        state_row(f"service.{state}.migrate", MIGRATE_REQUESTED & LIVE_MIGRATABLE, "migrate", TAKE_COMMAND),
        state_row(f"service.{state}.relocate", MIGRATE_REQUESTED | RELOCATE_REQUESTED, "relocate", TAKE_COMMAND),
    )


START_ROWS = (
    state_row(
        "service.new.balance",
        LRM_TOOK_OVER & WANT_STARTED & REBALANCE & ~ARRIVED & BETTER_NODE_FOUND,
        "request_start_balance",
        SET_TARGET,
        why="if it runs already, it stays",
    ),
    state_row(
        "service.new.start",
        LRM_TOOK_OVER & WANT_STARTED & ~LACKS_ROOM,
        "started",
        why="from now on it is guarded; request_start would mean that it does not run",
    ),
    state_row("service.new.stop", LRM_TOOK_OVER, "request_stop"),
    state_row(
        "service.new.found_elsewhere",
        FOUND_ELSEWHERE & ~BLOCKED_REPORTED,
        "new",
        REPORT_FOUND_ELSEWHERE,
        RECORD_BLOCKED,
        why="a start would run it twice",
    ),
    state_row(
        "service.new.node_off",
        NODE_LOST & NODE_OFF & ~DISARMING & (FOLLOWED | REGISTERED | RUNS_NOWHERE_ELSE),
        "recovery",
        why="the node's lock is no evidence, because its LRM has never guarded the service",
    ),
    state_row(
        "service.new.lost",
        NODE_LOST & REGISTERED & ARRIVED & ~FOLLOWED & ~DISARMING & NODE_FOUND,
        "new",
        ASSIGN_FOUND_NODE,
        NEW_REQUEST_ID,
        why="the node has not released it, so the next node starts it only if it is not registered with this one",
    ),
    state_row(
        "service.new.wait", ALWAYS, "new", why="if its node is lost, there is no way to determine whether it runs there"
    ),
    state_row(
        "service.request_start.no_room",
        LACKS_ROOM & (DISARMING | (~BETTER_NODE_FOUND & ~STOP_REQUESTED)),
        "request_start",
        why="it waits until a node has room; it is not frozen, because a thaw would start it",
    ),
    state_row("service.request_start.disarm", DISARMING, "freeze", ACKNOWLEDGE),
    state_row(
        "service.request_start.balance",
        (REBALANCE | LACKS_ROOM) & BETTER_NODE_FOUND,
        "request_start_balance",
        SET_TARGET,
    ),
    state_row("service.request_start.start", ALWAYS, "started"),
    state_row("service.request_start_balance.disarm", DISARMING, "freeze", ACKNOWLEDGE),
    *cold_move_rows("request_start_balance"),
)

STARTED_ROWS = (
    follow_row("started"),
    state_row("service.started.lost", NODE_LOST, "fence"),
    state_row("service.started.disarm", DISARMING, "freeze", ACKNOWLEDGE),
    state_row("service.started.node_offline", NODE_OFFLINE, "started", why="it may come back in time"),
    state_row("service.started.stop", ~WANT_STARTED, "request_stop"),
    *move_command_rows("started"),
    state_row("service.started.command_stop", STOP_REQUESTED, "request_stop", TAKE_COMMAND, WANT_STOP),
    state_row(
        "service.started.freeze",
        LRM_RESTARTING,
        "freeze",
        ACKNOWLEDGE,
        why="the answer to the LRM's request for release",
    ),
    state_row(
        "service.started.start_elsewhere",
        START_FAILED & BETTER_NODE_FOUND,
        "relocate",
        RECORD_FAILURE,
        SET_TARGET,
        why="it does not run, so it cannot move live",
    ),
    state_row(
        "service.started.retry",
        START_FAILED,
        "started",
        RECORD_FAILED_CYCLE,
        NEW_REQUEST_ID,
        why="no other node is left, so all may be tried again, after a longer pause",
    ),
    state_row("service.started.found_down", FOUND_DOWN, "started", NEW_REQUEST_ID, why="the LRM starts it again"),
    state_row(
        "service.started.fence",
        (STOP_FAILED | (UNDETERMINED & CLEANUP_FAILED)) & FENCE_IF_STUCK,
        "fence",
        why="it must be stopped before it can start again, and the node's end is the end of the service",
    ),
    state_row(
        "service.started.error",
        ANSWERED & ~SUCCEEDED & ~UNDETERMINED,
        "error",
        why="if it cannot be monitored, it may run well: it keeps its state, and its LRM continues to check",
    ),
    state_row("service.started.record_start", SUCCEEDED & ~START_RECORDED, "started", RECORD_RUNNING),
    state_row("service.started.pause_move", MOVE_PAUSED, "started"),
    state_row(
        "service.started.drain_live",
        BETTER_NODE_FOUND & LIVE_MIGRATABLE & IN_MAINTENANCE,
        "migrate",
        RECORD_HOME_NODE,
        SET_TARGET,
    ),
    state_row("service.started.drain", BETTER_NODE_FOUND & IN_MAINTENANCE, "relocate", RECORD_HOME_NODE, SET_TARGET),
    state_row("service.started.move_live", BETTER_NODE_FOUND & LIVE_MIGRATABLE, "migrate", SET_TARGET),
    state_row("service.started.move", BETTER_NODE_FOUND, "relocate", SET_TARGET),
    state_row("service.started.stay", ALWAYS, "started"),
)

STOP_ROWS = (
    follow_row("request_stop"),
    state_row("service.request_stop.done", SUCCEEDED, "stopped", why="its LRM reports that it does not run"),
    fence_if_stuck_row("request_stop"),
    state_row(
        "service.request_stop.stuck",
        ANSWERED & WANT_DISABLED,
        "error",
        RECORD_STOP_TRIED,
        why="otherwise error and request_stop would alternate without end",
    ),
    state_row(
        "service.request_stop.retry",
        ANSWERED & STOP_CHOSEN,
        "request_stop",
        RECORD_FAILED_STOP,
        NEW_REQUEST_ID,
        why="in error, a short fault would keep the service down until an operator acts",
    ),
    state_row("service.request_stop.failed", ANSWERED, "error"),
    state_row("service.request_stop.lost", NODE_LOST, "fence"),
    state_row("service.request_stop.freeze", DISARMING | LRM_RESTARTING, "freeze", ACKNOWLEDGE),
    state_row("service.request_stop.wait", ALWAYS, "request_stop"),
    follow_row("stopped"),
    arrival_row("stopped", CONFIGURED_ELSEWHERE, ADOPT_CONFIGURED_NODE),
    state_row(
        "service.stopped.configured_elsewhere",
        CONFIGURED_ELSEWHERE,
        "stopped",
        ADOPT_CONFIGURED_NODE,
        NEW_REQUEST_ID,
        why="it does not run, so its node can simply be changed",
    ),
    state_row(
        "service.stopped.disarm_lost",
        DISARMING & (NODE_LOST | NODE_OFFLINE) & ~SERVICES_MAY_HAVE_MOVED,
        "stopped",
        why="a freeze would forget that it does not run, and no LRM would end that freeze",
    ),
    state_row("service.stopped.disarm", DISARMING, "freeze", ACKNOWLEDGE),
    *move_command_rows("stopped"),
    state_row(
        "service.stopped.end_releases",
        REGISTERED & RELEASE_OUTDATED,
        "stopped",
        END_RELEASES,
        why="it may stay stopped for months, and can be started on that node without hacore again",
    ),
    state_row("service.stopped.disabled", WANT_DISABLED, "stopped"),
    state_row("service.stopped.lost", NODE_LOST & ~IN_MAINTENANCE & ~MAINTENANCE_REQUESTED, "fence"),
    state_row(
        "service.stopped.start",
        WANT_STARTED & ~CHANGE_HELD_BACK,
        "request_start",
        CLEAR_FAILURES,
        why="an operator who requests a start does not wait for the pause after earlier failures",
    ),
    state_row("service.stopped.freeze", LRM_RESTARTING, "freeze", ACKNOWLEDGE),
    state_row("service.stopped.stay", ALWAYS, "stopped"),
)

MOVE_ROWS = (
    *move_rows(
        "migrate",
        state_row(
            "service.migrate.done",
            SUCCEEDED,
            "new",
            ASSIGN_TARGET_NODE,
            RECORD_ARRIVAL,
            why="it runs on the target, and only the target's LRM can confirm that it guards the service",
        ),
        state_row(
            "service.migrate.wrong_node",
            WRONG_NODE,
            "migrate",
            NEW_REQUEST_ID,
            why="it was removed for a moment, and an earlier attempt may have moved it, so the LRM looks again",
        ),
    ),
    *cold_move_rows("relocate"),
)

FREEZE_ROWS = (
    state_row(
        "service.freeze.hand_over", DISARMING & SERVICES_MAY_HAVE_MOVED & ~HANDED_OVER, "freeze", RECORD_HANDOVER
    ),
    state_row(
        "service.freeze.take_back",
        HANDED_OVER & ~DISARMING,
        "new",
        ADOPT_CONFIGURED_NODE,
        RECORD_FOLLOWED,
        why="a thaw would trust a mode that the LRM may have published before the service was started there by hand",
    ),
    state_row(
        "service.freeze.node_off",
        NODE_LOST & NODE_OFF & ~DISARMING,
        "recovery",
        why="if it ran unguarded, it ended when its node was switched off",
    ),
    state_row(
        "service.freeze.not_returned",
        NODE_OVERDUE & SUCCEEDED & ~DISARMING & ~CONFIGURED_ELSEWHERE,
        "recovery",
        why="its LRM has stopped it before the reboot, and only a thaw or a move by hand can start it again",
    ),
    state_row(
        "service.freeze.acknowledge",
        NEW_RELEASE_REQUESTED,
        "freeze",
        ACKNOWLEDGE,
        NEW_REQUEST_ID,
        why="each request for release is answered by its own generation",
    ),
    *start_or_stop_rows(
        "freeze", "thaw", LRM_GUARDS & ~DISARMING, why="its LRM owns its lock and has its watchdog armed again"
    ),
    state_row("service.freeze.stay", ALWAYS, "freeze"),
)

RECOVER = (ASSIGN_FOUND_NODE, RECORD_RELEASE)

FENCE_ROWS = (
    state_row(
        "service.fence.moved_live",
        FENCED & MAY_RUN_AT_TARGET,
        "new",
        ASSIGN_TARGET_NODE,
        RECORD_RELEASE,
        RECORD_ARRIVAL,
        why="it no longer runs on its source; if it runs at all, it runs on its target",
    ),
    state_row("service.fence.fenced", FENCED, "recovery", why="whatever ran on that node has ended"),
    state_row("service.fence.wait", ALWAYS, "fence"),
    arrival_row("recovery", NODE_FOUND, *RECOVER),
    state_row("service.recovery.start", NODE_FOUND & WANT_STARTED, "started", *RECOVER),
    state_row("service.recovery.stop", NODE_FOUND, "request_stop", *RECOVER),
    state_row("service.recovery.disabled", WANT_DISABLED, "stopped"),
    state_row("service.recovery.blocked", ~BLOCKED_REPORTED, "recovery", REPORT_BLOCKED, RECORD_BLOCKED),
    state_row(
        "service.recovery.wait", ALWAYS, "recovery", why="no node is available now: placement tries again next round"
    ),
)

ERROR_ROWS = (
    state_row(
        "service.error.lost", NODE_LOST, "fence", KEEP_TARGET, why="whatever still runs there ends with its node"
    ),
    state_row(
        "service.error.disabled",
        WANT_DISABLED & ~STOP_TRIED,
        "request_stop",
        CLEAR_FAILURES,
        why="it may run: its LRM must confirm that it does not",
    ),
    state_row("service.error.changed", STOP_TRIED & ~WANT_DISABLED, "error", CLEAR_STOP_TRIED),
    state_row("service.error.stay", ALWAYS, "error"),
)

SERVICE = Table(
    "service",
    THEORY,
    STATES,
    (*START_ROWS, *STARTED_ROWS, *STOP_ROWS, *MOVE_ROWS, *FREEZE_ROWS, *FENCE_ROWS, *ERROR_ROWS),
    assumptions=(
        ~(WANT_STARTED & WANT_DISABLED),
        ~(SUCCEEDED & (START_FAILED | FOUND_DOWN)),
        ~(START_FAILED & FOUND_DOWN),
        ~(STOP_FAILED & (SUCCEEDED | START_FAILED | FOUND_DOWN)),
        ~(WRONG_NODE & ~START_FAILED),
        ~(RUNS_NOWHERE_ELSE & FOUND_ELSEWHERE),
        ~(UNDETERMINED & (SUCCEEDED | START_FAILED | FOUND_DOWN | STOP_FAILED)),
        ~((SUCCEEDED | START_FAILED | FOUND_DOWN | STOP_FAILED | UNDETERMINED) & ~ANSWERED),
        ~(STOP_REQUESTED & (MIGRATE_REQUESTED | RELOCATE_REQUESTED)),
        ~(MIGRATE_REQUESTED & RELOCATE_REQUESTED),
        ~(NODE_LOST & NODE_ONLINE),
        ~(NODE_OVERDUE & ~NODE_LOST),
        ~(NODE_ONLINE & IN_MAINTENANCE),
        ~(LRM_ACTIVE & (LRM_RESTARTING | NEW_RELEASE_REQUESTED)),
    ),
)
