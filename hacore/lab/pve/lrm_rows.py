"""Differences of the LRM and its workers in Proxmox VE HA."""

from __future__ import annotations

from dataclasses import replace

from hacore.lab.pve.substitution import (
    ANY_JOB_READY,
    CHOOSE_ANY_JOB,
    DISARM_WANTED,
    RECORDS_ACTIVE,
    STOP_UNTRIED,
    Substitution,
    with_late_quit,
    without_store_checks,
)
from hacore.protocol.table import ALWAYS, Action, Row, State
from hacore.protocol.tables import GRANTED, MAINTENANCE_REQUESTED, QUORATE, crm_table, lrm_table, worker_table
from hacore.protocol.tables.lrm_table import EXIT_REQUESTED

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
            "worker.begin.send": (),
            "worker.begin.idle": (),
        },
    ),
)
