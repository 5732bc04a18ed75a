"""The tables and timing of Proxmox VE HA: hacore's tables, with a substitution for each difference."""

from __future__ import annotations

from msgspec.structs import replace

from hacore.core.protocol.notation import make_states, phase_row, state_row
from hacore.core.protocol.table import ALWAYS, Action, Row, State
from hacore.core.protocol.tables import GRANTED, MAINTENANCE_REQUESTED, QUORATE, SERVICES_MAY_HAVE_MOVED, lrm_table
from hacore.core.protocol.tables.crm_table import (
    BASIS_CURRENT,
    CHOOSE_NODE_TO_FENCE,
    CRM,
    LEASE_REQUESTED,
    MARK_WRITTEN,
    TOKEN_CURRENT,
)
from hacore.core.protocol.tables.disarm_table import MOVE_OR_RECOVERY_PENDING
from hacore.core.protocol.tables.lrm_table import (
    ACCEPTED,
    EXIT_FREEZES_SERVICES,
    EXIT_REQUESTED,
    EXIT_STOPS_SERVICES,
    EXIT_WITH_FAILOVER,
    FENCE_REQUESTED,
    IDLE_TIMEOUT,
    LIST_PEERS,
    LOCK_OWNED,
    LRM,
    MODE_ACTIVE,
    MODE_DISARM,
    MODE_MAINTENANCE,
    OPEN_WATCHDOG,
    OUTAGE_ROWS,
    RESUME_ROWS,
    SET_MODE_ACTIVE,
    SET_MODE_DISARM,
    SET_MODE_MAINTENANCE,
    UNGUARDED_SHUTDOWN_ROWS,
    WORKER_RUNNING,
)
from hacore.core.protocol.tables.node_table import LRM_MAINTENANCE, MEMBER, ONLINE, SERVICES_IN_FENCE
from hacore.core.protocol.tables.service_table import (
    ACKNOWLEDGE,
    ANSWERED,
    ASSIGN_HOLDER,
    ASSIGN_TARGET_NODE,
    BETTER_NODE_FOUND,
    CLEAR_FAILURES,
    DISARMING,
    IN_MAINTENANCE,
    LIVE_MIGRATABLE,
    LRM_ACTIVE,
    LRM_RESTARTING,
    MIGRATE_REQUESTED,
    NEW_REQUEST_ID,
    NODE_FOUND,
    NODE_LOST,
    REBALANCE,
    RECORD_FAILURE,
    RECORD_HOME_NODE,
    RECORD_RUNNING,
    REGISTERED,
    RELOCATE_REQUESTED,
    REPORT_BLOCKED,
    SERVICE,
    SET_TARGET,
    START_FAILED,
    SUCCEEDED,
    TAKE_COMMAND,
    WANT_DISABLED,
    WANT_STARTED,
    start_or_stop_rows,
)
from hacore.core.protocol.tables.worker_table import WANT_MONITORED, WANT_STOPPED
from model_check.pve_rows.substitution import (
    ADOPT_CONFIGURED_NODES,
    ALL_IN_MODE_DISARM,
    ANY_JOB_READY,
    BETTER_PREFERRED_NODE_FOUND,
    CHOOSE_ANY_JOB,
    DEFERRED,
    DISARM_WANTED,
    DROP_COMMAND,
    EMIT_CHOSEN_NODE,
    EMIT_EVENTS,
    IGNORING,
    JUST_FENCED,
    KEEP_COMMAND,
    MIGRATE_ANYWHERE_REQUESTED,
    NODES_ALREADY_STEPPED,
    PREFERRED_NODE_FOUND,
    RECORDS_ACTIVE,
    RELOCATE_ANYWHERE_REQUESTED,
    RELOCATIONS_EXHAUSTED,
    RENEW_REQUEST_ID,
    RESTART_OFFLINE_TIMERS,
    STOP_UNTRIED,
    WITHOUT_EVENT,
    Substitution,
    change_row,
    copy_row,
    insert_before,
    remove_rows,
    replace_row,
    with_late_quit,
    without_store_checks,
)

# -------------------------------------------------------------------------------------------- the LRM and its workers

EXIT_DRAINS_NODE = lrm_table.EXIT_DRAINS_NODE | (EXIT_REQUESTED & MODE_MAINTENANCE)
DRAIN_REQUESTED = EXIT_DRAINS_NODE | (~EXIT_REQUESTED & MAINTENANCE_REQUESTED)
DISARM_DUE = ~EXIT_REQUESTED & ~MAINTENANCE_REQUESTED & DISARM_WANTED
NOTHING_REQUESTED = ~EXIT_REQUESTED & ~MAINTENANCE_REQUESTED & ~DISARM_WANTED
LOCK_ANSWERED_TEXT = "The store has confirmed the lock, or has not."
MODE_PUBLISHED_TEXT = "The store has confirmed the published mode, or has not."

MODE_GUARDS = {
    SET_MODE_MAINTENANCE: DRAIN_REQUESTED & ~MODE_MAINTENANCE,
    SET_MODE_DISARM: DISARM_DUE & ~MODE_DISARM,
    SET_MODE_ACTIVE: NOTHING_REQUESTED & ~MODE_ACTIVE,
}
"""Outside a shutdown the mode follows the manager status."""


def _publish_mode_row(action: Action, prefix: str) -> Row:
    state, target = {
        "wait": ("wait_for_agent_lock", "wait.publishing"),
        "empty": ("maintenance.empty", "maintenance.empty_publishing"),
    }.get(prefix, (f"{prefix}.working", f"{prefix}.publishing"))
    return phase_row(f"lrm.{prefix}.{action.name.lower()}", state, MODE_GUARDS[action], target, action)


def _relock_rows(prefix: str, name: str, granted: str) -> tuple[Row, ...]:
    """Rows that take the lock and open the watchdog again."""
    retaking, answered = f"{prefix}.retaking_lock", f"{prefix}.retake_answered"
    return (
        copy_row("lrm.wait.take_lock", id=f"lrm.{name}.take_lock", state=retaking, target=answered, guard=ALWAYS),
        phase_row(f"lrm.{name}.arm", answered, GRANTED, granted, OPEN_WATCHDOG),
        phase_row(f"lrm.{name}.refused", answered, ALWAYS, "lost.round_done"),
    )


def _without_peers(row: Row) -> Row:
    return replace(row, do=tuple(action for action in row.do if action != LIST_PEERS))


LRM_SUBSTITUTIONS = (
    Substitution(
        "reset without lock",
        "An LRM that cannot renew its lock, or is marked for fencing, waits for its watchdog. It neither asks its "
        "peers to extend its lease nor kills its services.",
        remove_rows(*OUTAGE_ROWS, *(row for row in CRM.rows if LEASE_REQUESTED in row.guard.facts()))
        | {
            row.id: replace(row, target="lost.round_done")
            for row in LRM.rows
            if row.target in {"lost.extending", "lost.killing"} and row not in OUTAGE_ROWS
        },
        transforms={"lrm": _without_peers},
    ),
    Substitution(
        "reset after LRM crash",
        "A new LRM cannot take over the watchdog of one that was killed.",
        remove_rows(*RESUME_ROWS),
    ),
    Substitution(
        "lock before watchdog",
        "An LRM takes its lock first, then opens the watchdog, then works.",
        remove_rows("lrm.wait.take_lock")
        | replace_row("lrm.wait.arm", copy_row("lrm.wait.take_lock", state="wait.arming", guard=ALWAYS))
        | replace_row(
            "lrm.wait.granted",
            phase_row("lrm.wait.arm", "wait.lock_answered", GRANTED, "wait.watchdog_answered", OPEN_WATCHDOG),
        )
        | change_row("lrm.wait.refused", do=())
        | insert_before(
            "lrm.wait.unarmed", phase_row("lrm.wait.armed", "wait.watchdog_answered", ACCEPTED, "active.working")
        ),
    ),
    Substitution(
        "unconditional release",
        "The store frees a node's lock without checking that the request comes from its current owner.",
        without_store_checks("lrm.active.exit", LOCK_OWNED),
    ),
    Substitution(
        "active before locked",
        "An LRM that returns publishes mode active before it holds lock and watchdog, and guards neither frozen "
        "services nor services in error.",
        remove_rows("lrm.wait.set_mode_idle")
        | replace_row(
            "lrm.wait.needed",
            _publish_mode_row(SET_MODE_ACTIVE, "wait"),
            copy_row("lrm.wait.needed", guard=RECORDS_ACTIVE),
        )
        | replace_row(
            "lrm.wait.publish",
            copy_row("lrm.wait.publish", target="wait.publish_answered"),
            phase_row("lrm.wait.published", "wait.publish_answered", GRANTED, "wait_for_agent_lock"),
            phase_row("lrm.wait.not_published", "wait.publish_answered", ALWAYS, "wait.round_done"),
        )
        | replace_row("lrm.active.set_mode_active", _publish_mode_row(SET_MODE_ACTIVE, "active")),
        states={"lrm": (State("wait.publish_answered", MODE_PUBLISHED_TEXT, "wait_for_agent_lock"),)},
    ),
    Substitution(
        "any freeze accepted",
        "An LRM that restarts accepts any freeze as the answer to its request, and does not wait for services in "
        "error. It exits in the same way for a reboot that freezes services, without checking that they have stopped.",
        replace_row(
            "lrm.active.stop",
            phase_row("lrm.active.hold", "active.working", EXIT_FREEZES_SERVICES & RECORDS_ACTIVE, "active.round_done"),
            copy_row("lrm.active.stop", guard=EXIT_STOPS_SERVICES & STOP_UNTRIED),
        )
        | change_row("lrm.active.exit_frozen", guard=EXIT_FREEZES_SERVICES & ~RECORDS_ACTIVE & ~WORKER_RUNNING)
        | replace_row(
            "lrm.active.exit_stopped_and_frozen",
            phase_row(
                "lrm.active.exit_with_failed_stop",
                "active.working",
                EXIT_WITH_FAILOVER & ~WORKER_RUNNING,
                "exited",
                ends_round=True,
                why="a stop has failed, so the watchdog resets the node",
            ),
        ),
    ),
    Substitution(
        "exit after lock loss",
        "An LRM that has lost its lock exits as soon as no service is active here, whichever request their freeze "
        "answers.",
        remove_rows("lrm.lost.quit")
        | insert_before(
            "lrm.lost.end_round",
            copy_row("lrm.lost.quit", state="lost.round_done", guard=EXIT_REQUESTED & ~RECORDS_ACTIVE),
        ),
    ),
    Substitution(
        "disarm before freeze",
        "An LRM releases lock and watchdog as soon as a disarm is requested and no worker runs, before services are "
        "frozen.",
        remove_rows("lrm.wait.lock_left_behind", "lrm.wait.release", "lrm.active.disarm")
        | replace_row("lrm.wait.set_mode_disarm", _publish_mode_row(SET_MODE_DISARM, "wait"))
        | change_row("lrm.wait.disarmed", guard=DISARM_DUE)
        | replace_row(
            "lrm.active.fenced",
            copy_row("lrm.active.fenced"),
            phase_row("lrm.active.disarm", "active", QUORATE & DISARM_DUE & ~WORKER_RUNNING, "active.closing"),
        )
        | replace_row("lrm.active.set_mode_disarm", _publish_mode_row(SET_MODE_DISARM, "active"))
        | change_row("lrm.active.release", target="wait_for_agent_lock"),
    ),
    Substitution(
        "silent idle release",
        "An LRM with nothing to do releases lock and watchdog without publishing it: its mode stays active.",
        remove_rows("lrm.active.set_mode_idle", "lrm.active.idle")
        | insert_before(
            "lrm.active.begin_round", phase_row("lrm.active.idle", "active", QUORATE & IDLE_TIMEOUT, "active.closing")
        ),
    ),
    Substitution(
        "early maintenance release",
        "An LRM in maintenance releases lock and watchdog as soon as no service is active here, even if services are "
        "frozen or in error. Unguarded, it keeps stopped services stopped, and takes its lock again when needed.",
        remove_rows("lrm.wait.maintenance", "lrm.active.maintain")
        | replace_row("lrm.wait.set_mode_maintenance", _publish_mode_row(SET_MODE_MAINTENANCE, "wait"))
        | insert_before(
            "lrm.active.guarded",
            phase_row(
                "lrm.active.maintain",
                "active.deadline_answered",
                ACCEPTED & QUORATE & DRAIN_REQUESTED,
                "maintenance.working",
            ),
        )
        | replace_row("lrm.active.set_mode_maintenance", _publish_mode_row(SET_MODE_MAINTENANCE, "active"))
        | insert_before(
            "lrm.maintenance.begin_round",
            phase_row(
                "lrm.maintenance.disarm",
                "maintenance",
                QUORATE & DISARM_DUE & ~RECORDS_ACTIVE & ~WORKER_RUNNING,
                "maintenance.disarming",
            ),
            copy_row(
                "lrm.maintenance.close",
                id="lrm.maintenance.disarm_close",
                state="maintenance.disarming",
                target="maintenance.disarmed",
            ),
            copy_row(
                "lrm.maintenance.release",
                id="lrm.maintenance.disarm_release",
                state="maintenance.disarmed",
                target="wait_for_agent_lock",
            ),
        )
        | replace_row(
            "lrm.maintenance.over",
            *(_publish_mode_row(action, "maintenance") for action in MODE_GUARDS),
            copy_row("lrm.maintenance.over", guard=~DRAIN_REQUESTED & ~RECORDS_ACTIVE & ~WORKER_RUNNING),
        )
        | change_row("lrm.maintenance.emptied", guard=~RECORDS_ACTIVE & ~WORKER_RUNNING)
        | replace_row(
            "lrm.empty.over",
            *(_publish_mode_row(action, "empty") for action in MODE_GUARDS),
            phase_row("lrm.empty.fenced", "maintenance.empty", FENCE_REQUESTED, "lost.round_done"),
            phase_row("lrm.empty.disarm", "maintenance.empty", DISARM_DUE & ~RECORDS_ACTIVE, "wait_for_agent_lock"),
            phase_row("lrm.empty.needed", "maintenance.empty", RECORDS_ACTIVE, "maintenance.retaking_lock"),
            phase_row("lrm.empty.over", "maintenance.empty", ~DRAIN_REQUESTED, "back.retaking_lock"),
            copy_row(
                "lrm.maintenance.job",
                id="lrm.empty.job",
                state="maintenance.empty",
                target="empty.spawning",
                why="stopped services are kept stopped",
            ),
            copy_row("lrm.maintenance.spawn", id="lrm.empty.spawn", state="empty.spawning", target="maintenance.empty"),
            copy_row(
                "lrm.wait.publish",
                id="lrm.empty.publish",
                state="maintenance.empty_publishing",
                target="maintenance.empty_publish_answered",
            ),
            phase_row("lrm.empty.published", "maintenance.empty_publish_answered", GRANTED, "maintenance.empty"),
            phase_row(
                "lrm.empty.not_published", "maintenance.empty_publish_answered", ALWAYS, "maintenance.empty_round_done"
            ),
            *_relock_rows("maintenance", "needed", "maintenance.deadline_answered"),
            *_relock_rows("back", "back", "active.deadline_answered"),
        ),
        states={
            "lrm": make_states(
                {
                    "maintenance.disarming": "A disarm is requested: about to close the watchdog.",
                    "maintenance.disarmed": "The watchdog is closed: about to free the lock and wait.",
                    "maintenance.retaking_lock": "Services need guarding: about to take the lock.",
                    "maintenance.retake_answered": LOCK_ANSWERED_TEXT,
                    "back.retaking_lock": "Maintenance is over: about to take the lock.",
                    "back.retake_answered": LOCK_ANSWERED_TEXT,
                    "empty.spawning": "About to start a worker.",
                    "maintenance.empty_publishing": "About to publish a mode.",
                    "maintenance.empty_publish_answered": MODE_PUBLISHED_TEXT,
                },
                within="maintenance",
            )
        },
    ),
    Substitution(
        "unguarded migration target",
        "A live move begins even if the target's LRM does not guard its node yet.",
        {
            f"lrm.{state}.job": copy_row(f"lrm.{state}.job", guard=guard & ANY_JOB_READY, do=(CHOOSE_ANY_JOB,))
            for state, guard in (("active", ~EXIT_REQUESTED | EXIT_DRAINS_NODE), ("maintenance", QUORATE))
        },
    ),
    Substitution(
        "late LRM shutdown check",
        "An LRM that holds neither lock nor watchdog checks for a shutdown request at the end of its round, not at the "
        "beginning, and stops no services.",
        with_late_quit("lrm.wait", "wait.round_done")
        | with_late_quit("lrm.empty", "maintenance.empty_round_done")
        | remove_rows(*UNGUARDED_SHUTDOWN_ROWS),
    ),
)

WORKER_SUBSTITUTIONS = (
    Substitution(
        "single-call move",
        "A move is a single call, which stops the service here and starts it on the target.",
        remove_rows(
            "worker.begin.hand_over",
            "worker.begin.flush_to_move",
            "worker.begin.flush",
            "worker.begin.send",
            "worker.begin.idle",
        )
        | insert_before("worker.begin.arrived", state_row("worker.begin.stopped", WANT_STOPPED, "success"))
        | change_row("worker.begin.move", guard=ALWAYS),
    ),
)


_STATES_WITH_ENTRY_PHASE = ("started", "request_stop", "stopped")
_COMMANDABLE_STATES = ("started", "stopped")
_THAW_GUARD = LRM_ACTIVE & ~DISARMING
_FREEZABLE_STATES = ("request_start", "request_start_balance", "started", "request_stop", "stopped")


# ------------------------------------------------------------------- the CRM: services, nodes, the master and fencing


def _enter_by_phase(row: Row) -> Row:
    """Enter a state that can be frozen through a phase which checks whether the service must be frozen at once."""
    enters = row.target in _STATES_WITH_ENTRY_PHASE and not row.state.endswith(".entered")
    return replace(row, target=f"{row.target}.entered") if enters else row


def _entry_phase_rows(state: str) -> tuple[Row, ...]:
    return (
        state_row(f"service.{state}.entered.freeze", LRM_RESTARTING, "freeze", ACKNOWLEDGE),
        state_row(f"service.{state}.entered.stay", ALWAYS, state),
    )


def _drop_command_on_change(row: Row) -> Row:
    """Make a row that changes the state drop the pending command."""
    changes = row.state.partition(".")[0] != row.target.partition(".")[0]
    return replace(row, do=(*row.do, DROP_COMMAND)) if changes and TAKE_COMMAND not in row.do else row


def _limit_relocations(row: Row) -> Row:
    """Let a service whose start has failed move on only as often as max_relocate allows."""
    moves_on = row.id.startswith("service.started.start_elsewhere")
    return replace(row, guard=row.guard & ~RELOCATIONS_EXHAUSTED) if moves_on else row


def _list_disarm_rows(state: str) -> tuple[Row, Row]:
    """Return the rows that keep a service in its state while a disarm is deferred, or in mode ignore."""
    actions = (KEEP_COMMAND,) if state in _COMMANDABLE_STATES else ()
    return (
        state_row(f"service.{state}.deferred", DEFERRED, state, *actions),
        state_row(f"service.{state}.ignored", IGNORING, state),
    )


def _list_arm_rows(state: str) -> tuple[Row, Row]:
    """Return the rows that end a disarm. After mode ignore, each record gets its configured node, and nothing else."""
    arm = copy_row(f"disarm.{state}.arm")
    guard = arm.guard & SERVICES_MAY_HAVE_MOVED
    return state_row(f"{arm.id}_after_moves", guard, "armed", ADOPT_CONFIGURED_NODES, *arm.do), arm


SERVICE_SUBSTITUTIONS = (
    Substitution(
        "new assumed stopped",
        "A new service is assumed not to run, and is started or stopped at once.",
        remove_rows(
            "service.new.balance",
            "service.new.found_elsewhere",
            "service.new.wait",
            "service.new.node_off",
            *(row for row in SERVICE.rows if ASSIGN_HOLDER in row.do),
            *(row for row in SERVICE.rows if REGISTERED in row.guard.facts()),
        )
        | replace_row("service.new.start", state_row("service.new.start", WANT_STARTED, "request_start"))
        | replace_row("service.new.stop", state_row("service.new.stop", ALWAYS, "request_stop", WITHOUT_EVENT)),
        states={"service": (State("new", "Just configured.", "request_start"),)},
    ),
    Substitution(
        "immediate freeze",
        "While an LRM restarts, a service is frozen at the end of its step, after any other change of that step.",
        replace_row("service.started.freeze", *_entry_phase_rows("started"), *_entry_phase_rows("request_stop"))
        | replace_row("service.stopped.freeze", *_entry_phase_rows("stopped")),
        states={
            "service": tuple(
                State(f"{state}.entered", "Is its LRM restarting?", state) for state in _STATES_WITH_ENTRY_PHASE
            ),
        },
        transforms={"service": _enter_by_phase},
    ),
    Substitution(
        "ignore mode without freeze",
        "While a disarm is deferred, only moves and recoveries in progress continue. A disarm in mode ignore freezes "
        "no services.",
        remove_rows("service.freeze.hand_over", "service.freeze.take_back")
        | {f"disarm.{state}.arm": _list_arm_rows(state) for state in ("disarming", "disarmed")},
        first_rows=tuple(row for state in (*_FREEZABLE_STATES, "freeze", "error") for row in _list_disarm_rows(state)),
    ),
    Substitution(
        "freeze without generation",
        "A freeze for a disarm takes precedence over all other steps, and does not carry the generation of an LRM's "
        "request. No freeze is ever renewed.",
        remove_rows(
            *(f"service.{state}.disarm" for state in _FREEZABLE_STATES if state != "request_stop"),
            "service.stopped.disarm_lost",
            "service.request_stop.freeze",
            "service.freeze.acknowledge",
        ),
        first_rows=tuple(
            state_row(f"service.{state}.disarm", DISARMING, "freeze", WITHOUT_EVENT) for state in _FREEZABLE_STATES
        ),
    ),
    Substitution(
        "thaw on lost node",
        "A service is thawed on the mode of its LRM alone, even if its node is lost.",
        change_row("service.freeze.thaw", guard=_THAW_GUARD & WANT_STARTED)
        | change_row("service.freeze.thaw_stop", guard=_THAW_GUARD),
    ),
    Substitution(
        "stopped for ever by a reboot",
        "Services that are stopped for a reboot wait for their node, even if it never returns.",
        remove_rows("service.freeze.not_returned"),
    ),
    Substitution(
        "move without fencing",
        "If a node in maintenance is lost, its started services move away without fencing, if another node is "
        "available.",
        replace_row(
            "service.fence.wait",
            copy_row("service.fence.wait"),
            state_row("service.fence.onward.stop", ~WANT_STARTED, "request_stop"),
            state_row("service.fence.onward.move_live", BETTER_NODE_FOUND & LIVE_MIGRATABLE, "migrate", SET_TARGET),
            state_row("service.fence.onward.move", BETTER_NODE_FOUND, "relocate", SET_TARGET),
            state_row("service.fence.onward.stay", ALWAYS, "fence"),
        )
        | insert_before(
            "service.started.lost",
            state_row("service.started.lost_maintained", NODE_LOST & IN_MAINTENANCE, "fence.onward", RECORD_HOME_NODE),
        ),
        states={"service": (State("fence.onward", "Its node was lost during maintenance.", "fence"),)},
    ),
    Substitution(
        "fencing evidence in memory",
        "Only the master that fenced a node, and only in that round, has the evidence for it. The node's lock is left "
        "to expire.",
        without_store_checks("crm.master.take_agent_lock", MARK_WRITTEN)
        | {
            f"node.{state}.fence": copy_row(f"node.{state}.fence", guard=SERVICES_IN_FENCE)
            for state in ("unknown", "online", "maintenance", "gone")
        }
        | change_row("node.fence.done", do=())
        | change_row("service.fence.fenced", guard=JUST_FENCED),
    ),
    Substitution(
        "migration target ignored",
        "If the source of a live move is lost, the service is recovered on any node, though it may run on its target.",
        remove_rows("service.fence.moved_live")
        | change_row("service.migrate.lost", do=())
        | change_row("service.migrate.wrong_node", target="error", do=()),
    ),
    Substitution(
        "migrated assumed guarded",
        "After a live move the service counts as started on its target, even if the LRM there does not guard it.",
        replace_row("service.migrate.done", *start_or_stop_rows("migrate", "done", SUCCEEDED, ASSIGN_TARGET_NODE)),
    ),
    Substitution(
        "error assumed stopped",
        "A disabled service in error counts as stopped, although it was not stopped.",
        remove_rows("service.request_stop.stuck", "service.request_stop.retry", "service.error.changed")
        | replace_row(
            "service.error.disabled", state_row("service.error.disabled", WANT_DISABLED, "stopped", CLEAR_FAILURES)
        ),
    ),
    Substitution(
        "failed starts given up",
        "A service that has failed to start on max_relocate other nodes ends in error. Retries have no pause.",
        remove_rows("service.started.pause_move")
        | replace_row(
            "service.started.retry",
            state_row("service.started.give_up", START_FAILED & RELOCATIONS_EXHAUSTED, "error", RECORD_FAILURE),
            copy_row("service.started.retry", do=(RECORD_FAILURE, NEW_REQUEST_ID)),
        )
        | change_row("service.stopped.start", do=()),
        transforms={"service": _limit_relocations},
    ),
    Substitution(
        "error kept on lost node",
        "A service in error is left alone, even if its node is lost. A service that cannot be monitored is in error.",
        remove_rows("service.error.lost") | change_row("service.started.error", guard=ANSWERED & ~SUCCEEDED),
    ),
    Substitution(
        "repeated start requests",
        "A started service gets a new request id after each answer, so that it is started again if it is down. Workers "
        "do not monitor running services.",
        remove_rows(
            "service.started.found_down",
            "worker.begin.crash_looping",
            "worker.begin.restart",
            "worker.stopping.restart",
        )
        | change_row(
            "service.started.record_start", guard=SUCCEEDED & ~BETTER_NODE_FOUND, do=(RECORD_RUNNING, RENEW_REQUEST_ID)
        )
        | change_row("worker.begin.found_down", guard=WANT_MONITORED, target="success"),
    ),
    Substitution(
        "any type migrated",
        "A migrate command always starts a live move, whatever the service's type. So does a failed start.",
        change_row("service.started.migrate", guard=MIGRATE_REQUESTED)
        | change_row("service.started.relocate", guard=RELOCATE_REQUESTED)
        | change_row("service.stopped.migrate", guard=MIGRATE_REQUESTED)
        | change_row("service.stopped.relocate", guard=RELOCATE_REQUESTED)
        | insert_before(
            "service.started.start_elsewhere",
            state_row(
                "service.started.start_elsewhere_live",
                START_FAILED & BETTER_NODE_FOUND & LIVE_MIGRATABLE,
                "migrate",
                RECORD_FAILURE,
                SET_TARGET,
            ),
        ),
    ),
    Substitution(
        "commands kept in record",
        "A pending command is part of the record: it waits while the node is offline, and a change of state drops it.",
        change_row("service.started.node_offline", do=(KEEP_COMMAND,)),
        transforms={"service": _drop_command_on_change},
    ),
    Substitution(
        "placement reported",
        "The node selected for a start is reported, and in every round the lack of a node for a service.",
        remove_rows("service.recovery.wait")
        | change_row("service.request_start.balance", do=(SET_TARGET, EMIT_CHOSEN_NODE))
        | insert_before(
            "service.request_start.start",
            state_row("service.request_start.selected", REBALANCE, "started", EMIT_CHOSEN_NODE),
        )
        | change_row("service.recovery.disabled", do=(REPORT_BLOCKED, CLEAR_FAILURES))
        | replace_row(
            "service.recovery.blocked", state_row("service.recovery.blocked", ALWAYS, "recovery", REPORT_BLOCKED)
        ),
    ),
    Substitution(
        "highest priority only",
        "Only the online nodes of the highest priority are considered for a service, even if none of them can take it. "
        "A command may move it to any node, even against a strict rule.",
        facts={
            BETTER_NODE_FOUND: BETTER_PREFERRED_NODE_FOUND,
            NODE_FOUND: PREFERRED_NODE_FOUND,
            MIGRATE_REQUESTED: MIGRATE_ANYWHERE_REQUESTED,
            RELOCATE_REQUESTED: RELOCATE_ANYWHERE_REQUESTED,
        },
    ),
)


MANAGER_SUBSTITUTIONS = (
    Substitution(
        "no fencing token",
        "The store accepts the writes of a former master.",
        without_store_checks("crm.master.write", TOKEN_CURRENT, BASIS_CURRENT),
    ),
    Substitution(
        "offline timers restarted",
        "A new master restarts the timers that measure how long nodes have been offline.",
        {
            f"crm.{state}.elected": copy_row(f"crm.{state}.elected", target="master", do=(RESTART_OFFLINE_TIMERS,))
            for state in ("wait", "standby")
        },
    ),
    Substitution(
        "late CRM shutdown check",
        "A CRM checks for a shutdown request only after trying to take the manager lock, and waits for no other node.",
        with_late_quit("crm.wait", "wait.round_done")
        | with_late_quit("crm.standby", "standby.round_done")
        | remove_rows(*(f"crm.{part}.depart" for part in ("wait", "standby", "master"))),
    ),
    Substitution(
        "unwritten changes reported",
        "A master reports the changes that it has observed, even if it has written nothing.",
        change_row("crm.master.fence", do=(EMIT_EVENTS, CHOOSE_NODE_TO_FENCE))
        | change_row("crm.master.done", do=(EMIT_EVENTS,)),
    ),
    Substitution(
        "one node check per round",
        "The states of nodes, and of a deferred disarm, are updated only once per round.",
        change_row("node.unknown.online", guard=ONLINE & ~NODES_ALREADY_STEPPED)
        | change_row("node.unknown.gone", guard=~MEMBER & ~NODES_ALREADY_STEPPED)
        | change_row("node.online.maintenance", guard=ONLINE & LRM_MAINTENANCE & ~NODES_ALREADY_STEPPED)
        | change_row("node.maintenance.back", guard=ONLINE & ~LRM_MAINTENANCE & ~NODES_ALREADY_STEPPED)
        | change_row("disarm.deferred.start", guard=~MOVE_OR_RECOVERY_PENDING & ~NODES_ALREADY_STEPPED),
    ),
    Substitution(
        "maintenance by last mode",
        "A node stays in maintenance while it is off, and is online for a moment if it returns in another mode.",
        remove_rows("node.unknown.maintenance")
        | change_row("node.maintenance.lost", guard=~ONLINE & ~LRM_MAINTENANCE)
        | change_row("service.stopped.lost", guard=NODE_LOST & ~IN_MAINTENANCE),
    ),
    Substitution(
        "disarmed before locks are free",
        "The cluster counts as disarmed once all LRMs have published mode disarm, even if they still hold their locks.",
        change_row("disarm.disarming.done", guard=ALL_IN_MODE_DISARM),
    ),
)


# -------------------------------------------------------------------------------------------------- the whole variant

SUBSTITUTIONS = (*LRM_SUBSTITUTIONS, *WORKER_SUBSTITUTIONS, *MANAGER_SUBSTITUTIONS, *SERVICE_SUBSTITUTIONS)
"""Everything that Proxmox VE HA does differently."""

SUBSTITUTIONS_BY_NAME = {substitution.name: substitution for substitution in SUBSTITUTIONS}
