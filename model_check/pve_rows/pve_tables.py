"""The tables and timing of Proxmox VE HA: hacore's tables, with a substitution for each difference."""

from __future__ import annotations

from msgspec.structs import replace

from hacore.core.protocol.table import ALWAYS, Action, Guard, Row, State
from hacore.core.protocol.tables import (
    GRANTED,
    MAINTENANCE_REQUESTED,
    QUORATE,
    SERVICES_MAY_HAVE_MOVED,
    crm_table,
    disarm_table,
    lrm_table,
    node_table,
    service_table,
    worker_table,
)
from hacore.core.protocol.tables.lrm_table import EXIT_REQUESTED
from model_check.pve_rows import substitution
from model_check.pve_rows.substitution import (
    ALL_IN_MODE_DISARM,
    ANY_JOB_READY,
    CHOOSE_ANY_JOB,
    DISARM_WANTED,
    EMIT_EVENTS,
    NODES_ALREADY_STEPPED,
    RECORDS_ACTIVE,
    RESTART_OFFLINE_TIMERS,
    STOP_UNTRIED,
    Substitution,
    with_late_quit,
    without_store_checks,
)

# -------------------------------------------------------------------------------------------- the LRM and its workers

LRM, WORKER = lrm_table.LRM, worker_table.WORKER
EXIT_DRAINS_NODE = lrm_table.EXIT_DRAINS_NODE | (EXIT_REQUESTED & lrm_table.MODE_MAINTENANCE)
DRAIN_REQUESTED = EXIT_DRAINS_NODE | (~EXIT_REQUESTED & MAINTENANCE_REQUESTED)
DISARM_DUE = ~EXIT_REQUESTED & ~MAINTENANCE_REQUESTED & DISARM_WANTED
NOTHING_REQUESTED = ~EXIT_REQUESTED & ~MAINTENANCE_REQUESTED & ~DISARM_WANTED
LOCK_ANSWERED_TEXT = "The store has confirmed the lock, or has not."
MODE_PUBLISHED_TEXT = "The store has confirmed the published mode, or has not."

MODE_GUARDS = {
    lrm_table.SET_MODE_MAINTENANCE: DRAIN_REQUESTED & ~lrm_table.MODE_MAINTENANCE,
    lrm_table.SET_MODE_DISARM: DISARM_DUE & ~lrm_table.MODE_DISARM,
    lrm_table.SET_MODE_ACTIVE: NOTHING_REQUESTED & ~lrm_table.MODE_ACTIVE,
}
"""Outside a shutdown the mode follows the manager status."""


def _publish_mode_row(action: Action, prefix: str) -> Row:
    state, target = {
        "wait": ("wait_for_agent_lock", "wait.publishing"),
        "empty": ("maintenance.empty", "maintenance.empty_publishing"),
    }.get(prefix, (f"{prefix}.working", f"{prefix}.publishing"))
    return Row(f"lrm.{prefix}.{action.name.lower()}", state, MODE_GUARDS[action], target, do=(action,))


def _relock_rows(prefix: str, name: str, granted: str) -> tuple[Row, ...]:
    """Rows that take the lock and open the watchdog again."""
    retaking, answered = f"{prefix}.retaking_lock", f"{prefix}.retake_answered"
    return (
        LRM.copy_row("lrm.wait.take_lock", id=f"lrm.{name}.take_lock", state=retaking, target=answered, guard=ALWAYS),
        Row(f"lrm.{name}.arm", answered, GRANTED, granted, do=(lrm_table.OPEN_WATCHDOG,)),
        Row(f"lrm.{name}.refused", answered, ALWAYS, "lost.round_done"),
    )


def _without_peers(row: Row) -> Row:
    return replace(row, do=tuple(action for action in row.do if action != lrm_table.LIST_PEERS))


LRM_SUBSTITUTIONS = (
    Substitution(
        "reset without lock",
        "An LRM that cannot renew its lock, or is marked for fencing, waits for its watchdog. It neither asks its "
        "peers to extend its lease nor kills its services.",
        {
            **{row.id: () for row in lrm_table.OUTAGE_ROWS},
            **{row.id: () for row in crm_table.CRM.rows if crm_table.LEASE_REQUESTED in row.guard.facts()},
            **{
                row.id: replace(row, target="lost.round_done")
                for row in LRM.rows
                if row.target in {"lost.extending", "lost.killing"} and row not in lrm_table.OUTAGE_ROWS
            },
        },
        transforms={"lrm": _without_peers},
    ),
    Substitution(
        "reset after LRM crash",
        "A new LRM cannot take over the watchdog of one that was killed.",
        {row.id: () for row in lrm_table.RESUME_ROWS},
    ),
    Substitution(
        "lock before watchdog",
        "An LRM takes its lock first, then opens the watchdog, then works.",
        {
            "lrm.wait.arm": LRM.copy_row("lrm.wait.take_lock", state="wait.arming", guard=ALWAYS),
            "lrm.wait.take_lock": (),
            "lrm.wait.granted": Row(
                "lrm.wait.arm", "wait.lock_answered", GRANTED, "wait.watchdog_answered", do=(lrm_table.OPEN_WATCHDOG,)
            ),
            "lrm.wait.refused": LRM.copy_row("lrm.wait.refused", do=()),
            "lrm.wait.unarmed": (
                Row("lrm.wait.armed", "wait.watchdog_answered", lrm_table.ACCEPTED, "active.working"),
                LRM.by_id["lrm.wait.unarmed"],
            ),
        },
    ),
    Substitution(
        "unconditional release",
        "The store frees a node's lock without checking that the request comes from its current owner.",
        without_store_checks(LRM, {"lrm.active.exit": (lrm_table.LOCK_OWNED,)}),
    ),
    Substitution(
        "active before locked",
        "An LRM that returns publishes mode active before it holds lock and watchdog, and guards neither frozen "
        "services nor services in error.",
        {
            "lrm.wait.needed": (
                _publish_mode_row(lrm_table.SET_MODE_ACTIVE, "wait"),
                LRM.copy_row("lrm.wait.needed", guard=RECORDS_ACTIVE),
            ),
            "lrm.wait.set_mode_idle": (),
            "lrm.wait.publish": (
                LRM.copy_row("lrm.wait.publish", target="wait.publish_answered"),
                Row("lrm.wait.published", "wait.publish_answered", GRANTED, "wait_for_agent_lock"),
                Row("lrm.wait.not_published", "wait.publish_answered", ALWAYS, "wait.round_done"),
            ),
            "lrm.active.set_mode_active": _publish_mode_row(lrm_table.SET_MODE_ACTIVE, "active"),
        },
        states={"lrm": (State("wait.publish_answered", MODE_PUBLISHED_TEXT, "wait_for_agent_lock"),)},
    ),
    Substitution(
        "any freeze accepted",
        "An LRM that restarts accepts any freeze as the answer to its request, and does not wait for services in "
        "error. It exits in the same way for a reboot that freezes services, without checking that they have stopped.",
        {
            "lrm.active.stop": (
                Row(
                    "lrm.active.hold",
                    "active.working",
                    lrm_table.EXIT_FREEZES_SERVICES & RECORDS_ACTIVE,
                    "active.round_done",
                ),
                LRM.copy_row("lrm.active.stop", guard=lrm_table.EXIT_STOPS_SERVICES & STOP_UNTRIED),
            ),
            "lrm.active.exit_frozen": LRM.copy_row(
                "lrm.active.exit_frozen",
                guard=lrm_table.EXIT_FREEZES_SERVICES & ~RECORDS_ACTIVE & ~lrm_table.WORKER_RUNNING,
            ),
            "lrm.active.exit_stopped_and_frozen": Row(
                "lrm.active.exit_with_failed_stop",
                "active.working",
                lrm_table.EXIT_WITH_FAILOVER & ~lrm_table.WORKER_RUNNING,
                "exited",
                ends_round=True,
                why="a stop has failed, so the watchdog resets the node",
            ),
        },
    ),
    Substitution(
        "exit after lock loss",
        "An LRM that has lost its lock exits as soon as no service is active here, whichever request their freeze "
        "answers.",
        {
            "lrm.lost.quit": (),
            "lrm.lost.end_round": (
                LRM.copy_row("lrm.lost.quit", state="lost.round_done", guard=EXIT_REQUESTED & ~RECORDS_ACTIVE),
                LRM.by_id["lrm.lost.end_round"],
            ),
        },
    ),
    Substitution(
        "disarm before freeze",
        "An LRM releases lock and watchdog as soon as a disarm is requested and no worker runs, before services are "
        "frozen.",
        {
            "lrm.wait.set_mode_disarm": _publish_mode_row(lrm_table.SET_MODE_DISARM, "wait"),
            "lrm.wait.lock_left_behind": (),
            "lrm.wait.release": (),
            "lrm.wait.disarmed": LRM.copy_row("lrm.wait.disarmed", guard=DISARM_DUE),
            "lrm.active.fenced": (
                LRM.by_id["lrm.active.fenced"],
                Row("lrm.active.disarm", "active", QUORATE & DISARM_DUE & ~lrm_table.WORKER_RUNNING, "active.closing"),
            ),
            "lrm.active.set_mode_disarm": _publish_mode_row(lrm_table.SET_MODE_DISARM, "active"),
            "lrm.active.disarm": (),
            "lrm.active.release": LRM.copy_row("lrm.active.release", target="wait_for_agent_lock"),
        },
    ),
    Substitution(
        "silent idle release",
        "An LRM with nothing to do releases lock and watchdog without publishing it: its mode stays active.",
        {
            "lrm.active.begin_round": (
                Row("lrm.active.idle", "active", QUORATE & lrm_table.IDLE_TIMEOUT, "active.closing"),
                LRM.by_id["lrm.active.begin_round"],
            ),
            "lrm.active.set_mode_idle": (),
            "lrm.active.idle": (),
        },
    ),
    Substitution(
        "early maintenance release",
        "An LRM in maintenance releases lock and watchdog as soon as no service is active here, even if services are "
        "frozen or in error. Unguarded, it keeps stopped services stopped, and takes its lock again when needed.",
        {
            "lrm.wait.set_mode_maintenance": _publish_mode_row(lrm_table.SET_MODE_MAINTENANCE, "wait"),
            "lrm.wait.maintenance": (),
            "lrm.active.guarded": (
                Row(
                    "lrm.active.maintain",
                    "active.deadline_answered",
                    lrm_table.ACCEPTED & QUORATE & DRAIN_REQUESTED,
                    "maintenance.working",
                ),
                LRM.by_id["lrm.active.guarded"],
            ),
            "lrm.active.set_mode_maintenance": _publish_mode_row(lrm_table.SET_MODE_MAINTENANCE, "active"),
            "lrm.active.maintain": (),
            "lrm.maintenance.begin_round": (
                Row(
                    "lrm.maintenance.disarm",
                    "maintenance",
                    QUORATE & DISARM_DUE & ~RECORDS_ACTIVE & ~lrm_table.WORKER_RUNNING,
                    "maintenance.disarming",
                ),
                LRM.copy_row(
                    "lrm.maintenance.close",
                    id="lrm.maintenance.disarm_close",
                    state="maintenance.disarming",
                    target="maintenance.disarmed",
                ),
                LRM.copy_row(
                    "lrm.maintenance.release",
                    id="lrm.maintenance.disarm_release",
                    state="maintenance.disarmed",
                    target="wait_for_agent_lock",
                ),
                LRM.by_id["lrm.maintenance.begin_round"],
            ),
            "lrm.maintenance.over": (
                *(_publish_mode_row(action, "maintenance") for action in MODE_GUARDS),
                LRM.copy_row(
                    "lrm.maintenance.over", guard=~DRAIN_REQUESTED & ~RECORDS_ACTIVE & ~lrm_table.WORKER_RUNNING
                ),
            ),
            "lrm.maintenance.emptied": LRM.copy_row(
                "lrm.maintenance.emptied", guard=~RECORDS_ACTIVE & ~lrm_table.WORKER_RUNNING
            ),
            "lrm.empty.over": (
                *(_publish_mode_row(action, "empty") for action in MODE_GUARDS),
                Row("lrm.empty.fenced", "maintenance.empty", lrm_table.FENCE_REQUESTED, "lost.round_done"),
                Row("lrm.empty.disarm", "maintenance.empty", DISARM_DUE & ~RECORDS_ACTIVE, "wait_for_agent_lock"),
                Row("lrm.empty.needed", "maintenance.empty", RECORDS_ACTIVE, "maintenance.retaking_lock"),
                Row("lrm.empty.over", "maintenance.empty", ~DRAIN_REQUESTED, "back.retaking_lock"),
                LRM.copy_row(
                    "lrm.maintenance.job",
                    id="lrm.empty.job",
                    state="maintenance.empty",
                    target="empty.spawning",
                    why="stopped services are kept stopped",
                ),
                LRM.copy_row(
                    "lrm.maintenance.spawn", id="lrm.empty.spawn", state="empty.spawning", target="maintenance.empty"
                ),
                LRM.copy_row(
                    "lrm.wait.publish",
                    id="lrm.empty.publish",
                    state="maintenance.empty_publishing",
                    target="maintenance.empty_publish_answered",
                ),
                Row("lrm.empty.published", "maintenance.empty_publish_answered", GRANTED, "maintenance.empty"),
                Row(
                    "lrm.empty.not_published",
                    "maintenance.empty_publish_answered",
                    ALWAYS,
                    "maintenance.empty_round_done",
                ),
                *_relock_rows("maintenance", "needed", "maintenance.deadline_answered"),
                *_relock_rows("back", "back", "active.deadline_answered"),
            ),
        },
        states={
            "lrm": tuple(
                State(name, sentence, "maintenance")
                for name, sentence in (
                    ("maintenance.disarming", "A disarm is requested: about to close the watchdog."),
                    ("maintenance.disarmed", "The watchdog is closed: about to free the lock and wait."),
                    ("maintenance.retaking_lock", "Services need guarding: about to take the lock."),
                    ("maintenance.retake_answered", LOCK_ANSWERED_TEXT),
                    ("back.retaking_lock", "Maintenance is over: about to take the lock."),
                    ("back.retake_answered", LOCK_ANSWERED_TEXT),
                    ("empty.spawning", "About to start a worker."),
                    ("maintenance.empty_publishing", "About to publish a mode."),
                    ("maintenance.empty_publish_answered", MODE_PUBLISHED_TEXT),
                )
            )
        },
    ),
    Substitution(
        "unguarded migration target",
        "A live move begins even if the target's LRM does not guard its node yet.",
        {
            f"lrm.{state}.job": LRM.copy_row(f"lrm.{state}.job", guard=guard & ANY_JOB_READY, do=(CHOOSE_ANY_JOB,))
            for state, guard in (("active", ~EXIT_REQUESTED | EXIT_DRAINS_NODE), ("maintenance", QUORATE))
        },
    ),
    Substitution(
        "late LRM shutdown check",
        "An LRM that holds neither lock nor watchdog checks for a shutdown request at the end of its round, not at the "
        "beginning, and stops no services.",
        with_late_quit(LRM, "wait", "wait.round_done")
        | with_late_quit(LRM, "empty", "maintenance.empty_round_done")
        | {row.id: () for row in lrm_table.UNGUARDED_SHUTDOWN_ROWS},
    ),
)

WORKER_SUBSTITUTIONS = (
    Substitution(
        "single-call move",
        "A move is a single call, which stops the service here and starts it on the target.",
        {
            "worker.begin.arrived": (
                Row("worker.begin.stopped", "begin", worker_table.WANT_STOPPED, "success"),
                WORKER.by_id["worker.begin.arrived"],
            ),
            "worker.begin.move": WORKER.copy_row("worker.begin.move", guard=ALWAYS),
            "worker.begin.hand_over": (),
            "worker.begin.flush_to_move": (),
            "worker.begin.flush": (),
            "worker.begin.send": (),
            "worker.begin.idle": (),
        },
    ),
)


SERVICE = service_table.SERVICE
_STATES_WITH_ENTRY_PHASE = ("started", "request_stop", "stopped")
_COMMANDABLE_STATES = ("started", "stopped")
_THAW_GUARD = service_table.LRM_ACTIVE & ~service_table.DISARMING
_FREEZABLE_STATES = ("request_start", "request_start_balance", "started", "request_stop", "stopped")


# ------------------------------------------------------------------- the CRM: services, nodes, the master and fencing


def _row(state: str, name: str, guard: Guard, target: str, *do: Action) -> Row:
    return Row(f"service.{state}.{name}", state, guard, target, do=do)


def _enter_by_phase(row: Row) -> Row:
    """Enter a state that can be frozen through a phase which checks whether the service must be frozen at once."""
    enters = row.target in _STATES_WITH_ENTRY_PHASE and not row.state.endswith(".entered")
    return replace(row, target=f"{row.target}.entered") if enters else row


def _entry_phase_rows(state: str) -> tuple[Row, ...]:
    return (
        _row(f"{state}.entered", "freeze", service_table.LRM_RESTARTING, "freeze", service_table.ACKNOWLEDGE),
        _row(f"{state}.entered", "stay", ALWAYS, state),
    )


def _drop_command_on_change(row: Row) -> Row:
    """Make a row that changes the state drop the pending command."""
    # The pending command is part of the record: a change of state drops it.
    changes = row.state.partition(".")[0] != row.target.partition(".")[0]
    return (
        replace(row, do=(*row.do, substitution.DROP_COMMAND))
        if changes and service_table.TAKE_COMMAND not in row.do
        else row
    )


def _limit_relocations(row: Row) -> Row:
    """Let a service whose start has failed move on only as often as max_relocate allows."""
    moves_on = row.id.startswith("service.started.start_elsewhere")
    return replace(row, guard=row.guard & ~substitution.RELOCATIONS_EXHAUSTED) if moves_on else row


def _move_command_rows(state: str) -> dict[str, Row]:
    return {
        f"service.{state}.migrate": SERVICE.copy_row(f"service.{state}.migrate", guard=service_table.MIGRATE_REQUESTED),
        f"service.{state}.relocate": SERVICE.copy_row(
            f"service.{state}.relocate", guard=service_table.RELOCATE_REQUESTED
        ),
    }


def _list_disarm_rows(state: str) -> tuple[Row, Row]:
    """Return the rows that keep a service in its state while a disarm is deferred, or in mode ignore."""
    actions = (substitution.KEEP_COMMAND,) if state in _COMMANDABLE_STATES else ()
    return (
        _row(state, "deferred", substitution.DEFERRED, state, *actions),
        _row(state, "ignored", substitution.IGNORING, state),
    )


def _list_arm_rows(state: str) -> tuple[Row, Row]:
    """Return the rows that end a disarm. After mode ignore, each record gets its configured node, and nothing else."""
    arm, adopt = disarm_table.DISARM.by_id[f"disarm.{state}.arm"], substitution.ADOPT_CONFIGURED_NODES
    return Row(f"{arm.id}_after_moves", state, arm.guard & SERVICES_MAY_HAVE_MOVED, "armed", do=(adopt, *arm.do)), arm


SERVICE_SUBSTITUTIONS = (
    Substitution(
        "new assumed stopped",
        "A new service is assumed not to run, and is started or stopped at once.",
        {
            "service.new.balance": (),
            "service.new.start": _row("new", "start", service_table.WANT_STARTED, "request_start"),
            "service.new.stop": _row("new", "stop", ALWAYS, "request_stop", substitution.WITHOUT_EVENT),
            "service.new.found_elsewhere": (),
            "service.new.wait": (),
            "service.new.node_off": (),
            **{row.id: () for row in service_table.SERVICE.rows if service_table.ASSIGN_HOLDER in row.do},
            **{row.id: () for row in SERVICE.rows if service_table.REGISTERED in row.guard.facts()},
        },
        states={"service": (State("new", "Just configured.", "request_start"),)},
    ),
    Substitution(
        "immediate freeze",
        "While an LRM restarts, a service is frozen at the end of its step, after any other change of that step.",
        {
            "service.started.freeze": (*_entry_phase_rows("started"), *_entry_phase_rows("request_stop")),
            "service.stopped.freeze": _entry_phase_rows("stopped"),
        },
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
        {
            "service.freeze.hand_over": (),
            "service.freeze.take_back": (),
            **{f"disarm.{state}.arm": _list_arm_rows(state) for state in ("disarming", "disarmed")},
        },
        first_rows=tuple(row for state in (*_FREEZABLE_STATES, "freeze", "error") for row in _list_disarm_rows(state)),
    ),
    Substitution(
        "freeze without generation",
        "A freeze for a disarm takes precedence over all other steps, and does not carry the generation of an LRM's "
        "request. No freeze is ever renewed.",
        {
            **{f"service.{state}.disarm": () for state in _FREEZABLE_STATES if state != "request_stop"},
            "service.stopped.disarm_lost": (),
            "service.request_stop.freeze": (),
            "service.freeze.acknowledge": (),
        },
        first_rows=tuple(
            _row(state, "disarm", service_table.DISARMING, "freeze", substitution.WITHOUT_EVENT)
            for state in _FREEZABLE_STATES
        ),
    ),
    Substitution(
        "thaw on lost node",
        "A service is thawed on the mode of its LRM alone, even if its node is lost.",
        {
            "service.freeze.thaw": SERVICE.copy_row(
                "service.freeze.thaw", guard=_THAW_GUARD & service_table.WANT_STARTED
            ),
            "service.freeze.thaw_stop": SERVICE.copy_row("service.freeze.thaw_stop", guard=_THAW_GUARD),
        },
    ),
    Substitution(
        "stopped for ever by a reboot",
        "Services that are stopped for a reboot wait for their node, even if it never returns.",
        {"service.freeze.not_returned": ()},
    ),
    Substitution(
        "move without fencing",
        "If a node in maintenance is lost, its started services move away without fencing, if another node is "
        "available.",
        {
            "service.fence.wait": (
                SERVICE.by_id["service.fence.wait"],
                _row("fence.onward", "stop", ~service_table.WANT_STARTED, "request_stop"),
                _row(
                    "fence.onward",
                    "move_live",
                    service_table.BETTER_NODE_FOUND & service_table.LIVE_MIGRATABLE,
                    "migrate",
                    service_table.SET_TARGET,
                ),
                _row("fence.onward", "move", service_table.BETTER_NODE_FOUND, "relocate", service_table.SET_TARGET),
                _row("fence.onward", "stay", ALWAYS, "fence"),
            ),
            "service.started.lost": (
                _row(
                    "started",
                    "lost_maintained",
                    service_table.NODE_LOST & service_table.IN_MAINTENANCE,
                    "fence.onward",
                    service_table.RECORD_HOME_NODE,
                ),
                SERVICE.by_id["service.started.lost"],
            ),
        },
        states={"service": (State("fence.onward", "Its node was lost during maintenance.", "fence"),)},
    ),
    Substitution(
        "fencing evidence in memory",
        "Only the master that fenced a node, and only in that round, has the evidence for it. The node's lock is left "
        "to expire.",
        {
            **without_store_checks(crm_table.CRM, {"crm.master.take_agent_lock": (crm_table.MARK_WRITTEN,)}),
            **{
                f"node.{state}.fence": node_table.NODE.copy_row(
                    f"node.{state}.fence", guard=node_table.SERVICES_IN_FENCE
                )
                for state in ("unknown", "online", "maintenance", "gone")
            },
            "node.fence.done": node_table.NODE.copy_row("node.fence.done", do=()),
            "service.fence.fenced": SERVICE.copy_row("service.fence.fenced", guard=substitution.JUST_FENCED),
        },
    ),
    Substitution(
        "migration target ignored",
        "If the source of a live move is lost, the service is recovered on any node, though it may run on its target.",
        {
            "service.migrate.lost": SERVICE.copy_row("service.migrate.lost", do=()),
            "service.migrate.wrong_node": SERVICE.copy_row("service.migrate.wrong_node", target="error", do=()),
            "service.fence.moved_live": (),
        },
    ),
    Substitution(
        "migrated assumed guarded",
        "After a live move the service counts as started on its target, even if the LRM there does not guard it.",
        {
            "service.migrate.done": service_table.start_or_stop_rows(
                "migrate", "done", service_table.SUCCEEDED, service_table.ASSIGN_TARGET_NODE
            )
        },
    ),
    Substitution(
        "error assumed stopped",
        "A disabled service in error counts as stopped, although it was not stopped.",
        {
            "service.request_stop.stuck": (),
            "service.request_stop.retry": (),
            "service.error.disabled": _row(
                "error", "disabled", service_table.WANT_DISABLED, "stopped", service_table.CLEAR_FAILURES
            ),
            "service.error.changed": (),
        },
    ),
    Substitution(
        "failed starts given up",
        "A service that has failed to start on max_relocate other nodes ends in error. Retries have no pause.",
        {
            "service.started.retry": (
                _row(
                    "started",
                    "give_up",
                    service_table.START_FAILED & substitution.RELOCATIONS_EXHAUSTED,
                    "error",
                    service_table.RECORD_FAILURE,
                ),
                SERVICE.copy_row(
                    "service.started.retry", do=(service_table.RECORD_FAILURE, service_table.NEW_REQUEST_ID)
                ),
            ),
            "service.stopped.start": SERVICE.copy_row("service.stopped.start", do=()),
            "service.started.pause_move": (),
        },
        transforms={"service": _limit_relocations},
    ),
    Substitution(
        "error kept on lost node",
        "A service in error is left alone, even if its node is lost. A service that cannot be monitored is in error.",
        {
            "service.error.lost": (),
            "service.started.error": SERVICE.copy_row(
                "service.started.error", guard=service_table.ANSWERED & ~service_table.SUCCEEDED
            ),
        },
    ),
    Substitution(
        "repeated start requests",
        "A started service gets a new request id after each answer, so that it is started again if it is down. Workers "
        "do not monitor running services.",
        {
            "service.started.record_start": SERVICE.copy_row(
                "service.started.record_start",
                guard=service_table.SUCCEEDED & ~service_table.BETTER_NODE_FOUND,
                do=(service_table.RECORD_RUNNING, substitution.RENEW_REQUEST_ID),
            ),
            "service.started.found_down": (),
            "worker.begin.found_down": worker_table.WORKER.copy_row(
                "worker.begin.found_down", guard=worker_table.WANT_MONITORED, target="success"
            ),
            "worker.begin.crash_looping": (),
            "worker.begin.restart": (),
            "worker.stopping.restart": (),
        },
    ),
    Substitution(
        "any type migrated",
        "A migrate command always starts a live move, whatever the service's type. So does a failed start.",
        {
            **_move_command_rows("started"),
            **_move_command_rows("stopped"),
            "service.started.start_elsewhere": (
                _row(
                    "started",
                    "start_elsewhere_live",
                    service_table.START_FAILED & service_table.BETTER_NODE_FOUND & service_table.LIVE_MIGRATABLE,
                    "migrate",
                    service_table.RECORD_FAILURE,
                    service_table.SET_TARGET,
                ),
                SERVICE.by_id["service.started.start_elsewhere"],
            ),
        },
    ),
    Substitution(
        "commands kept in record",
        "A pending command is part of the record: it waits while the node is offline, and a change of state drops it.",
        {
            "service.started.node_offline": SERVICE.copy_row(
                "service.started.node_offline", do=(substitution.KEEP_COMMAND,)
            )
        },
        transforms={"service": _drop_command_on_change},
    ),
    Substitution(
        "placement reported",
        "The node selected for a start is reported, and in every round the lack of a node for a service.",
        {
            "service.request_start.balance": SERVICE.copy_row(
                "service.request_start.balance", do=(service_table.SET_TARGET, substitution.EMIT_CHOSEN_NODE)
            ),
            "service.request_start.start": (
                _row("request_start", "selected", service_table.REBALANCE, "started", substitution.EMIT_CHOSEN_NODE),
                SERVICE.by_id["service.request_start.start"],
            ),
            "service.recovery.disabled": SERVICE.copy_row(
                "service.recovery.disabled", do=(service_table.REPORT_BLOCKED, service_table.CLEAR_FAILURES)
            ),
            "service.recovery.blocked": _row("recovery", "blocked", ALWAYS, "recovery", service_table.REPORT_BLOCKED),
            "service.recovery.wait": (),
        },
    ),
    Substitution(
        "highest priority only",
        "Only the online nodes of the highest priority are considered for a service, even if none of them can take it. "
        "A command may move it to any node, even against a strict rule.",
        facts={
            service_table.BETTER_NODE_FOUND: substitution.BETTER_PREFERRED_NODE_FOUND,
            service_table.NODE_FOUND: substitution.PREFERRED_NODE_FOUND,
            service_table.MIGRATE_REQUESTED: substitution.MIGRATE_ANYWHERE_REQUESTED,
            service_table.RELOCATE_REQUESTED: substitution.RELOCATE_ANYWHERE_REQUESTED,
        },
    ),
)


CRM, NODE, DISARM = crm_table.CRM, node_table.NODE, disarm_table.DISARM

MANAGER_SUBSTITUTIONS = (
    Substitution(
        "no fencing token",
        "The store accepts the writes of a former master.",
        without_store_checks(CRM, {"crm.master.write": (crm_table.TOKEN_CURRENT, crm_table.BASIS_CURRENT)}),
    ),
    Substitution(
        "offline timers restarted",
        "A new master restarts the timers that measure how long nodes have been offline.",
        {
            f"crm.{state}.elected": CRM.copy_row(f"crm.{state}.elected", target="master", do=(RESTART_OFFLINE_TIMERS,))
            for state in ("wait", "standby")
        },
    ),
    Substitution(
        "late CRM shutdown check",
        "A CRM checks for a shutdown request only after trying to take the manager lock, and waits for no other node.",
        with_late_quit(CRM, "wait", "wait.round_done")
        | with_late_quit(CRM, "standby", "standby.round_done")
        | {f"crm.{part}.depart": () for part in ("wait", "standby", "master")},
    ),
    Substitution(
        "unwritten changes reported",
        "A master reports the changes that it has observed, even if it has written nothing.",
        {
            "crm.master.fence": CRM.copy_row("crm.master.fence", do=(EMIT_EVENTS, crm_table.CHOOSE_NODE_TO_FENCE)),
            "crm.master.done": CRM.copy_row("crm.master.done", do=(EMIT_EVENTS,)),
        },
    ),
    Substitution(
        "one node check per round",
        "The states of nodes, and of a deferred disarm, are updated only once per round.",
        {
            **{
                f"node.{row}": NODE.copy_row(f"node.{row}", guard=guard & ~NODES_ALREADY_STEPPED)
                for row, guard in (
                    ("unknown.online", node_table.ONLINE),
                    ("unknown.gone", ~node_table.MEMBER),
                    ("online.maintenance", node_table.ONLINE & node_table.LRM_MAINTENANCE),
                    ("maintenance.back", node_table.ONLINE & ~node_table.LRM_MAINTENANCE),
                )
            },
            "disarm.deferred.start": DISARM.copy_row(
                "disarm.deferred.start", guard=~disarm_table.MOVE_OR_RECOVERY_PENDING & ~NODES_ALREADY_STEPPED
            ),
        },
    ),
    Substitution(
        "maintenance by last mode",
        "A node stays in maintenance while it is off, and is online for a moment if it returns in another mode.",
        {
            "node.unknown.maintenance": (),
            "node.maintenance.lost": NODE.copy_row(
                "node.maintenance.lost", guard=~node_table.ONLINE & ~node_table.LRM_MAINTENANCE
            ),
            "service.stopped.lost": SERVICE.copy_row(
                "service.stopped.lost", guard=service_table.NODE_LOST & ~service_table.IN_MAINTENANCE
            ),
        },
    ),
    Substitution(
        "disarmed before locks are free",
        "The cluster counts as disarmed once all LRMs have published mode disarm, even if they still hold their locks.",
        {"disarm.disarming.done": DISARM.copy_row("disarm.disarming.done", guard=ALL_IN_MODE_DISARM)},
    ),
)


# -------------------------------------------------------------------------------------------------- the whole variant

SUBSTITUTIONS = (*LRM_SUBSTITUTIONS, *WORKER_SUBSTITUTIONS, *MANAGER_SUBSTITUTIONS, *SERVICE_SUBSTITUTIONS)
"""Everything that Proxmox VE HA does differently."""

SUBSTITUTIONS_BY_NAME = {substitution.name: substitution for substitution in SUBSTITUTIONS}
