"""The wrong protocols. Each lacks one safeguard or assumption, and must violate the property that it names.

`hacore protocol mutants` checks them. If the explorer finds no violation, the model no longer shows why the safeguard
is needed: either the model has lost a fault, or a new safeguard covers the same case. An entry names a small
configuration, and a property that fails early. Where several safeguards prevent the same failure, it removes them all.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import asdict, replace
from functools import partial
from typing import Any

from hacore.core.protocol.notation import phase_row
from hacore.core.protocol.table import ALWAYS, Row, State, Table
from hacore.core.protocol.tables import (
    FENCED,
    MAINTENANCE_REQUESTED,
    QUORATE,
    RESTART_REQUESTED,
    copy_table,
    crm_table,
    gate_table,
    lrm_table,
    part_table,
    replica_table,
    service_table,
    takeover_table,
    watchdog_table,
    worker_table,
)
from hacore.interlock import lease_table
from model_check.checks import table_models
from model_check.checks.requests import check_requests
from model_check.checks.rounds import check_rounds
from model_check.checks.table_models import SeparateModel
from model_check.language.model import Model
from model_check.models import liveness
from model_check.models.configs import ModelConfig, guarded_config
from model_check.models.liveness import LivenessProperty
from model_check.models.multiplexer import SMALL_CONFIG, MultiplexerConfig, build_multiplexer_model
from model_check.models.outlets import build_outlet_model
from model_check.models.pmxcfs import Weakness, build_pmxcfs_model
from model_check.models.pmxcfs_processes import ProcessWeakness, build_process_model
from model_check.models.takeover import build_takeover_model
from model_check.mutants.configs import CONFIGS_BY_NAME
from model_check.pve_rows.pve_tables import SUBSTITUTIONS_BY_NAME
from model_check.pve_rows.substitution import (
    RowEdits,
    change_row,
    copy_row,
    insert_before,
    remove_rows,
    replace_row,
    without_store_checks,
)
from model_check.wrong_protocols import meanings
from model_check.wrong_protocols.interlock import HOLDS, INTERLOCK
from model_check.wrong_protocols.remedies import REMEDIES
from model_check.wrong_protocols.wrong_protocol import RowCheck, WrongProtocol, row_changes

# ------------------------------------------------------------------------------------------------------ the cluster


def two_nodes(events: str, **more: Any) -> ModelConfig:
    """Return a configuration in which only these events happen. By default, a service runs on node 0 at first."""
    return guarded_config("wrong protocol", events, **more)


one_node = partial(two_nodes, nodes=1)
SUSPECTED = one_node("suspect")
PAUSED = one_node("time_passes suspect")
TWO_MASTERS = one_node("suspect", managers=2)
POWERED_OFF = one_node("suspect power_fencing time_passes")
RENEWING = one_node("time_passes suspect", watchdog=2, lock=3)
"""Watchdog and lock outlive several rounds, so that it matters whether a renewal was confirmed."""
EXTENDING = RENEWING.adding("lease_extension")
JOINING = EXTENDING.adding("joining")
RESTARTED = one_node("restart", generations=2)
NEW = one_node("lrm_idle crash already_running suspect", services_running=False)
FAILING = one_node("stop service_dies start_fails stop_fails move", faulty_nodes=0)
UNARMED = one_node("pending_writes lrm_dies watchdog_refuses stop time_passes restart")
STEADY = liveness.UPDATE_CONFIG
NEW_AND_SUSPECTED = two_nodes("already_running suspect", services_running=False)
MOVED = two_nodes("move", faulty_nodes=0)
MOVED_OUTSIDE = MOVED.adding("outside_move")
MOVED_BY_HAND = two_nodes("disarm moves_by_hand", faulty_nodes=0)
FOLLOWED = two_nodes("outside_move suspect", faulty_nodes=2)
LIVE = MOVED.adding("live_migration")
LIVE_AND_BROKEN = LIVE.adding("service_breaks stop_fails")
LIVE_AND_LOST = two_nodes("live_migration move suspect power_fencing")
FLUSHED = CONFIGS_BY_NAME["flushed"].model
SEARCHED = CONFIGS_BY_NAME["searched"].model
IS_GUARDED = service_table.SUCCEEDED & ~service_table.NODE_LOST


def single_edits(sentence: str, *edits: tuple[str, str, ModelConfig]) -> list[WrongProtocol]:
    """Return an entry for each edit, property and configuration. `hacore protocol mutants --row ROW` lists edits."""
    return [WrongProtocol(edit, sentence, violates, config, edit=edit) for edit, violates, config in edits]


def early_recovery(name: str, sentence: str, config: ModelConfig, **change: Any) -> WrongProtocol:
    """Return an entry in which a service is recovered while it can still run, so that it would run twice."""
    return WrongProtocol(name, sentence, "FenceBeforeRecover", config, **change)


CLUSTER = (
    *single_edits(
        "A deadline moves although no renewal was confirmed, and no peer has restarted its count.",
        ("lrm.wait.granted: without GRANTED", "FenceBeforeRecover", two_nodes("suspect")),
        ("lrm.active.confirmed: without GRANTED", "FenceBeforeRecover", RENEWING),
        ("lrm.lost.regained: without GRANTED", "FenceBeforeRecover", RENEWING),
        ("crm.master.extend_lease: does not RESTART_LOCK_COUNT", "FenceBeforeRecover", EXTENDING),
    ),
    *single_edits(
        "A service runs, or can start, without an armed watchdog.",
        ("lrm.wait.take_lock: without ACCEPTED", "NoLateWrite", UNARMED),
        ("lrm.active.no_quorum: left out", "NodeGuarded", two_nodes("suspect")),
        ("lrm.active.exit_frozen: without RELEASABLE", "NodeGuarded", RESTARTED),
        ("lrm.active.exit_frozen: without ~WORKER_RUNNING", "NodeGuarded", RESTARTED),
        ("lrm.active.exit_stopped: without ALL_STOPPED", "NodeGuarded", two_nodes("shutdown suspect")),
        ("lrm.active.disarm: without RELEASABLE", "NodeGuarded", one_node("disarm crash")),
        ("lrm.maintenance.emptied: without RELEASABLE", "NodeGuarded", one_node("maintenance", services_running=False)),
        ("lrm.lost.quit: without RELEASABLE", "NodeGuarded", RESTARTED),
        ("service.freeze.thaw: without LRM_ACTIVE", "NodeGuarded", RESTARTED),
        ("service.new.start: without SUCCEEDED", "NodeGuarded", NEW),
    ),
    *single_edits(
        "A kill replaces the reset, although a process or a pending write is left.",
        ("lrm.lost.killed: without NOTHING_LEFT", "NodeGuarded", FAILING),
        ("lrm.wait.resume: without NOTHING_LEFT", "NodeGuarded", one_node("lrm_dies time_passes")),
        ("lrm.lost.reset_needed: left out", "NoLateWrite", one_node("pending_writes suspect lrm_dies")),
        ("lrm.wait.reset_needed: left out", "NoLateWrite", one_node("pending_writes lrm_dies time_passes stop")),
    ),
    *single_edits(
        "The store accepts a write that arrives late, or from a deposed master.",
        (
            "lrm.active.publish: given without STATUS_UNCHANGED",
            "NodeGuarded",
            RESTARTED.adding("late_requests"),
        ),
        (
            "lrm.lost.release: given without LOCK_OWNED",
            "FenceBeforeRecover",
            PAUSED.adding("late_requests"),
        ),
        ("crm.master.write: given without TOKEN_CURRENT", "OneMaster", TWO_MASTERS),
        ("crm.master.take_agent_lock: given without TOKEN_CURRENT", "OneMaster", TWO_MASTERS),
    ),
    *single_edits(
        "A service is recovered before its node is fenced.",
        ("service.fence.fenced: without FENCED", "SingleOwner", two_nodes("suspect")),
        ("service.fence.moved_live: without FENCED", "OnePlace", LIVE_AND_LOST),
        ("service.freeze.node_off: without NODE_OFF", "FenceBeforeRecover", one_node("disarm suspect")),
    ),
    *single_edits(
        "A service that was moved without hacore leaves its new node, although that node was not off.",
        ("service.new.node_off: without NODE_OFF", "SingleOwner", FOLLOWED),
        ("service.started.follow: leads to fence", "SingleOwner", FOLLOWED),
    ),
    *single_edits(
        "A service that any node may have unnoticed does not count as new on its next node.",
        ("service.recovery.registered: left out", "NodeGuarded", FOLLOWED),
        ("service.relocate.registered: left out", "NodeGuarded", MOVED_OUTSIDE),
        ("service.stopped.registered: left out", "OnePlace", MOVED_OUTSIDE),
        (
            "service.new.lost: without REGISTERED",
            "OnePlace",
            NEW_AND_SUSPECTED,
        ),
    ),
    *single_edits(
        "A service that was handed over to operators does not count as new on the node that they have configured.",
        ("service.freeze.take_back: left out", "NodeGuarded", MOVED_BY_HAND),
        ("service.freeze.take_back: does not ADOPT_CONFIGURED_NODE", "NodeGuarded", MOVED_BY_HAND),
    ),
    *single_edits(
        "A job acts on a service that is frozen, or in the state error.",
        ("worker.begin.error: left out", "ErrorUntouched", one_node("stop stop_fails error_jobs", faulty_nodes=0)),
        ("lrm.active.stop: without SHUTDOWN_REQUESTED", "FrozenUntouched", RESTARTED),
    ),
    *single_edits(
        "A service changes its node before it has ended or arrived.",
        ("service.relocate.done: without SUCCEEDED", "OnePlace", MOVED),
        ("service.migrate.done: without SUCCEEDED", "OnePlace", LIVE),
        ("service.request_stop.done: without SUCCEEDED", "OnePlace", LIVE),
        ("service.migrate.wrong_node: left out", "OnePlace", two_nodes("node_edited live_migration move lrm_dies")),
        ("service.migrate.lost: does not KEEP_TARGET", "OnePlace", LIVE_AND_LOST),
        ("worker.begin.wrong_node: leads to success", "OnePlace", two_nodes("node_edited move", faulty_nodes=0)),
        ("worker.begin.start: without WANT_RUNNING", "OnePlace", MOVED),
        ("worker.begin.hand_over: left out", "OnePlace", MOVED),
        ("worker.stopping.stuck: left out", "OnePlace", LIVE_AND_BROKEN),
        ("worker.cleaning.stuck: left out", "OnePlace", LIVE_AND_BROKEN),
    ),
    WrongProtocol(
        "move.no_flush",
        "A move stops the service, and skips the flush of its writes.",
        "NoLateWrite",
        FLUSHED,
        change_row("worker.begin.hand_over", do=(worker_table.STOP_FOR_RESTART,)),
    ),
    *row_changes(
        FLUSHED,
        "A service counts as ended although its writes have not been flushed.",
        "NoLateWrite",
        change_row("worker.begin.stop", do=(worker_table.STOP_FOR_RESTART,)),
        change_row("worker.begin.clean_up_to_move", do=(worker_table.STOP_FOR_RESTART,)),
        change_row("worker.begin.clean_up_to_move", do=(worker_table.FLUSH_WRITES,)),
        remove_rows("worker.begin.flush"),
        change_row("worker.begin.flush", do=()),
        change_row("worker.begin.flush_to_move", target="success", do=()),
        change_row("worker.stopping.stuck", guard=worker_table.RUNNING),
        change_row("worker.begin.hand_over", guard=worker_table.RUNNING & ~worker_table.BROKEN),
        change_row("worker.begin.clean_up", target="starting", do=(worker_table.START_SERVICE,)),
    ),
    WrongProtocol(
        "move.failed_flush",
        "A live move continues although its cleanup has failed.",
        "NoLateWrite",
        FLUSHED,
        remove_rows("worker.cleaning.stuck"),
    ),
    WrongProtocol(
        "start.no_search",
        "A new service starts without the search for it on the other nodes.",
        "SingleOwner",
        SEARCHED,
        change_row("service.new.start", guard=IS_GUARDED & service_table.WANT_STARTED),
    ),
    *row_changes(
        SEARCHED,
        "A service stops being new before the search has shown that no other node runs it.",
        "SingleOwner",
        change_row("service.new.start", guard=IS_GUARDED & ~service_table.FOUND_ELSEWHERE),
        change_row("service.new.balance", guard=IS_GUARDED & service_table.BETTER_NODE_FOUND),
        change_row("service.new.wait", guard=ALWAYS, do=(service_table.RECORD_ARRIVAL,)),
        change_row("service.new.stop", guard=IS_GUARDED),
    ),
    WrongProtocol(
        "start.recovery_without_search",
        "A new service is recovered from a node that is off, without the search for it on the other nodes.",
        "SingleOwner",
        CONFIGS_BY_NAME["searched, lost"].model,
        change_row("service.new.node_off", guard=service_table.NODE_LOST & service_table.NODE_OFF),
    ),
    early_recovery(
        "short_lock",
        "The lock's lifetime is shorter than watchdog_s + reset_s.",
        one_node("time_passes suspect", lock=1),
    ),
    early_recovery(
        "deadline_from_keepalive",
        "The watchdog's deadline counts from the keep-alive, as is usual, not from the lock renewal before it.",
        RENEWING,
        meaning=meanings.deadline_from_keepalive,
    ),
    early_recovery(
        "start.late_watchdog",
        "An LRM takes its lock before it opens its watchdog, and may pause in between.",
        PAUSED,
        rows=SUBSTITUTIONS_BY_NAME["lock before watchdog"].rows,
    ),
    early_recovery(
        "start.no_recheck",
        "An LRM chooses what to start before it has its lock, and does not read the status again afterwards.",
        SUSPECTED,
        rows=change_row("lrm.wait.needed", do=(lrm_table.CHOOSE_JOB,))
        | replace_row(
            "lrm.wait.granted",
            copy_row("lrm.wait.granted", target="wait.fed"),
            phase_row("lrm.wait.guarded", "wait.fed", lrm_table.ACCEPTED, "active.spawning"),
            phase_row("lrm.wait.too_late", "wait.fed", ALWAYS, "lost.round_done"),
        ),
        states={"lrm": (State("wait.fed", "The multiplexer has answered about the new deadline.", "active"),)},
    ),
    early_recovery(
        "start.rest_of_batch",
        "If a spawn fails, an LRM keeps the other jobs of the batch, and spawns them even after its node was fenced.",
        one_node("batches suspect time_passes", services=2),
        meaning=meanings.keep_rest_of_batch,
    ),
    early_recovery(
        "update.early_active",
        "A restarted LRM publishes mode active before it holds lock and watchdog, so the master thaws its services.",
        one_node("suspect restart"),
        rows=insert_before(
            "lrm.wait.needed",
            phase_row(
                "lrm.wait.set_mode_active",
                "wait_for_agent_lock",
                lrm_table.FROZEN_SERVICES & ~lrm_table.MODE_ACTIVE,
                "wait.publishing",
                lrm_table.SET_MODE_ACTIVE,
            ),
        ),
    ),
    early_recovery(
        "update.any_freeze",
        "An LRM accepts any freeze as the answer to its request for release, even one that the master is ending.",
        RESTARTED.adding("suspect"),
        rows=change_row(
            "lrm.active.exit_frozen", guard=RESTART_REQUESTED & ~lrm_table.ACTIVE_SERVICES & ~lrm_table.WORKER_RUNNING
        ),
    ),
    early_recovery(
        "update.unchecked_release",
        "The store frees a lock on any request, so the late release of an exited LRM frees the lock of its successor.",
        one_node("suspect restart late_requests"),
        rows=SUBSTITUTIONS_BY_NAME["unconditional release"].rows,
    ),
    early_recovery(
        "mark_in_memory",
        "A master takes the lock of a node without marking the node, and recovers its services from memory.",
        SUSPECTED,
        rows=change_row("service.started.lost", guard=service_table.NODE_LOST & FENCED, target="recovery")
        | without_store_checks("lrm.wait.take_lock", lrm_table.LOCK_AVAILABLE)
        | without_store_checks("lrm.lost.take_lock", lrm_table.LOCK_AVAILABLE)
        | without_store_checks("crm.master.write", crm_table.BASIS_CURRENT)
        | without_store_checks("crm.master.take_agent_lock", crm_table.MARK_WRITTEN),
        meaning=meanings.take_lock_unmarked,
    ),
    early_recovery(
        "power.unverified",
        "A master assumes that a node is off because its fence agent has reported success.",
        POWERED_OFF,
        meaning=meanings.trust_agent_report,
    ),
    early_recovery(
        "power.stale",
        "A master relies on an old verification that a node was off, although the node has returned since.",
        POWERED_OFF,
        edit="crm.master.take_powered_off_lock: given without LOCK_UNTOUCHED",
    ),
    early_recovery(
        "power.before_arrival",
        "A master recovers a new service because its node was off, although that node has received it since.",
        two_nodes("suspect confirmed_off outside_move"),
        meaning=meanings.keep_power_offs,
    ),
    early_recovery(
        "store.lost_renewal",
        "The store acknowledges a renewal and loses it, as pmxcfs can. The deadline moves, but not the lock's expiry.",
        RENEWING,
        meaning=meanings.lose_renewals,
    ),
    early_recovery(
        "lease.not_all",
        "An LRM extends its lease although one peer has not agreed.",
        EXTENDING,
        meaning=meanings.ignore_missing_agreements,
    ),
    early_recovery(
        "lease.unlisted",
        "A master that has just joined takes a lock by its own clock, although the LRM has never asked it.",
        JOINING,
        meaning=meanings.ignore_peer_list,
    ),
    early_recovery(
        "lease.unanswered",
        "An LRM does not ask a new peer, because the answer to the renewal that lists it was lost.",
        JOINING.adding("unanswered"),
        meaning=meanings.forget_unanswered_peers,
    ),
    early_recovery(
        "lease.fenced_peer",
        "The last node stops asking its fenced peer before a lock without that peer is confirmed. The peer returns.",
        JOINING,
        meaning=meanings.skip_fenced_peers,
    ),
    early_recovery(
        "lease.old_agreement",
        "An LRM takes the agreement to an earlier request for the answer to its last one.",
        EXTENDING,
        meaning=meanings.count_old_agreements,
    ),
    early_recovery(
        "lease.beyond_grace",
        "An LRM extends its lease beyond the grace period, after which its lock expires on every clock.",
        JOINING.adding("grace_period"),
        meaning=meanings.ignore_grace_period,
    ),
    early_recovery(
        "takeover.unverified",
        "A takeover reports that the lock of a silent node has expired, although that node extends its lease.",
        JOINING.adding("takeover"),
        meaning=meanings.report_without_power_off,
    ),
    WrongProtocol(
        "watchdog.late_close",
        "A call to close the watchdog times out, and takes effect after the LRM has opened the watchdog again.",
        "NodeGuarded",
        one_node("time_passes suspect late_watchdog_calls"),
        meaning=meanings.close_for_any_client,
    ),
    WrongProtocol(
        "repeated_request",
        "An LRM ignores the outcomes that it has published, and so executes a request again.",
        "AckOnce",
        RESTARTED,
        meaning=meanings.ignore_published_outcomes,
    ),
    *single_edits(
        "A node is reset although it is connected and on time.",
        ("service.started.lost: without NODE_LOST", "NoNeedlessReset", STEADY),
        ("lrm.active.confirmed: left out", "NoNeedlessReset", STEADY),
        ("lrm.active.close_to_exit: does not CLOSE_WATCHDOG", "NoNeedlessReset", STEADY),
    ),
    WrongProtocol(
        "short_watchdog",
        "The watchdog expires before the next renewal.",
        "NoNeedlessReset",
        replace(STEADY, watchdog=2, lock=3),
    ),
)

# --------------------------------------------------------------------------------------------------------- liveness


def without_rows(prop: LivenessProperty, name: str, sentence: str, *rows: str) -> WrongProtocol:
    return WrongProtocol(f"liveness.{name}", sentence, prop.name, prop, remove_rows(*rows))


def without_fairness(prop: LivenessProperty, name: str, sentence: str, assumption: str) -> WrongProtocol:
    kept = tuple(other for other in prop.assumptions if other.name != assumption)
    return WrongProtocol(f"fairness.{name}", sentence, prop.name, replace(prop, assumptions=kept))


THAWS = "service.freeze.thaw", "service.freeze.thaw_stop"
LIVENESS = (
    without_rows(liveness.FROZEN_IS_THAWED, "no_thaw", "No row thaws a service after an update.", *THAWS),
    without_rows(liveness.ARMED_IS_THAWED, "no_thaw_when_armed", "No row thaws a service after a disarm.", *THAWS),
    without_rows(
        liveness.FROZEN_IS_THAWED, "never_active", "An LRM never publishes mode active.", "lrm.active.set_mode_active"
    ),
    without_rows(liveness.UPDATE_COMPLETES, "no_freeze", "The master freezes no service.", "service.started.freeze"),
    without_rows(liveness.DISARM_COMPLETES, "no_disarm", "A disarm freezes no service.", "service.started.disarm"),
    without_rows(liveness.FAILED_IS_RECOVERED, "no_fence", "The master takes no node's lock.", "crm.master.fence"),
    without_rows(
        liveness.DEFECTIVE_IS_RECOVERED,
        "mark_ignored",
        "The LRM of a marked node keeps renewing its lock.",
        "lrm.active.fenced",
        "lrm.active.marked",
    ),
    without_rows(
        liveness.STOPPED_IS_RECOVERED,
        "endless_reboot",
        "The master waits for ever for a node that reboots.",
        "service.freeze.not_returned",
    ),
    without_rows(liveness.STARTABLE_RUNS, "no_retry", "A failed start is not repeated.", "service.started.retry"),
    without_rows(liveness.ERROR_ENDS_WITH_NODE, "error_kept", "An error outlasts its node.", "service.error.lost"),
    without_fairness(liveness.MASTER_EMERGES, "crm", "The CRM that holds the manager lock takes no steps.", "CRM 0"),
    without_fairness(liveness.FROZEN_IS_THAWED, "decisions", "The master puts off a decision for ever.", "decisions 0"),
    without_fairness(liveness.UPDATE_COMPLETES, "init", "An LRM that has exited is not started again.", "init"),
    without_fairness(liveness.UPDATE_COMPLETES, "rounds", "Each round of an LRM is late.", "rounds 0"),
    without_fairness(liveness.FAILED_IS_RECOVERED, "time", "Time stands still, so no lock expires.", "time"),
    without_fairness(liveness.FAILED_IS_RECOVERED, "lrm", "The LRM of the other node takes no steps.", "LRM 1"),
)

# ---------------------------------------------------------------------------------------------- the separate models


def in_model(model: SeparateModel, violates: str, *changes: tuple[str, str, RowEdits]) -> list[WrongProtocol]:
    """Return an entry for each name, sentence and change of rows."""
    return [WrongProtocol(name, sentence, violates, model, rows) for name, sentence, rows in changes]


def built_by(model: SeparateModel, build: Callable[[Mapping[str, Table]], Model]) -> SeparateModel:
    return replace(model, build=build)


def multiplexer(config: MultiplexerConfig) -> SeparateModel:
    return built_by(table_models.WATCHDOG_MODEL, partial(build_multiplexer_model, config=config))


def before_deadline_check(row: str) -> RowEdits:
    """Move a row of the multiplexer above the check of the clients' deadlines."""
    return insert_before("watchdog.armed.expire", copy_row(row)) | remove_rows(row)


class ShortLeadConfig(MultiplexerConfig):
    """The multiplexer returns to the hardware's short timeout one tick too late."""

    @property
    def long_lead_s(self) -> int:
        return super().long_lead_s - 1


SHORT_TIMEOUT = multiplexer(MultiplexerConfig(watchdog_s=3, hardware_s=2))
NO_SECOND_CHECK = remove_rows("watchdog.armed.fed_late")
"""That row also limits the effect of a feeding that is late because the table is wrong."""

MULTIPLEXER = (
    *in_model(
        SHORT_TIMEOUT,
        "ResetInTime",
        (
            "watchdog.feed_first",
            "The multiplexer feeds before it checks the deadlines.",
            before_deadline_check("watchdog.armed.feed") | NO_SECOND_CHECK,
        ),
        (
            "watchdog.feed_late",
            "The multiplexer feeds after a deadline.",
            change_row("watchdog.armed.expire", do=(watchdog_table.FEED_HARDWARE,), target="armed") | NO_SECOND_CHECK,
        ),
        ("watchdog.no_expiry", "No deadline expires.", remove_rows("watchdog.armed.expire") | NO_SECOND_CHECK),
        ("watchdog.no_second_check", "The multiplexer trusts the kernel after a late feeding.", NO_SECOND_CHECK),
        ("watchdog.late_move", "A late keep-alive counts.", before_deadline_check("watchdog.armed.move_deadline")),
        ("watchdog.late_removal", "A late close counts.", before_deadline_check("watchdog.armed.remove_client")),
        (
            "watchdog.late_admission",
            "The multiplexer admits a client whose deadline has passed.",
            change_row("watchdog.opening.admit", guard=watchdog_table.HARDWARE_OPEN),
        ),
    ),
    *in_model(
        table_models.WATCHDOG_MODEL,
        "ResetInTime",
        ("watchdog.long_kept", "A long timeout is not cut short.", remove_rows("watchdog.armed.end_long_timeout")),
        (
            "watchdog.long_always",
            "The multiplexer uses the long timeout even close to a deadline.",
            change_row("watchdog.armed.feed_long", guard=watchdog_table.FEED_DUE),
        ),
    ),
    WrongProtocol(
        "watchdog.short_lead",
        "The multiplexer uses the long timeout for one tick more.",
        "ResetInTime",
        multiplexer(ShortLeadConfig(**asdict(SMALL_CONFIG))),
    ),
    *in_model(
        SHORT_TIMEOUT,
        "StaysArmed",
        ("watchdog.late_disarm", "A late close disarms the hardware.", before_deadline_check("watchdog.armed.close")),
        (
            "watchdog.first_close",
            "A close disarms the hardware although another client is open.",
            change_row("watchdog.armed.close", guard=watchdog_table.CLOSE_REQUESTED),
        ),
        (
            "watchdog.vanished",
            "The multiplexer forgets a client that has vanished.",
            change_row("watchdog.armed.client_vanished", do=(watchdog_table.REMOVE_CLIENT,)),
        ),
        (
            "watchdog.no_hardware",
            "The multiplexer admits a client without the hardware.",
            change_row("watchdog.opening.admit", guard=ALWAYS)
            | remove_rows("watchdog.opening.late", "watchdog.opening.fail"),
        ),
    ),
    *in_model(
        SHORT_TIMEOUT,
        "NoEarlyReset",
        ("watchdog.no_feeding", "The multiplexer never feeds.", remove_rows("watchdog.armed.feed")),
        ("watchdog.no_resume", "A new multiplexer abandons the old clients.", remove_rows("watchdog.closed.resume")),
    ),
    WrongProtocol(
        "watchdog.refused_move",
        "The multiplexer moves a deadline, and reports a refusal.",
        "LastDeadlineCounts",
        SHORT_TIMEOUT,
        change_row("watchdog.armed.move_deadline", do=(watchdog_table.MOVE_DEADLINE, watchdog_table.REFUSE)),
    ),
)


MAY_START_PART = part_table.RUN_REQUESTED & ~part_table.STOPS_ONLY & part_table.EARLIER_READY
NODE_TABLES = (
    *row_changes(
        table_models.GATE_MODEL,
        "A service gets a job while it has another one.",
        "OneJobPerService",
        remove_rows("gate.due.working"),
        change_row("gate.due.second_copy", target="delayed"),
    ),
    *row_changes(
        table_models.GATE_MODEL,
        "A start gets past a pause, the start order or a failing node check.",
        "NoEarlyStart",
        change_row("gate.due.crashed", guard=gate_table.UNANSWERED & gate_table.CRASH_PAUSE),
        remove_rows("gate.due.start_order"),
        remove_rows("gate.due.failed"),
        change_row("gate.delayed.check", do=()),
    ),
    *row_changes(
        table_models.GATE_MODEL,
        "A live move begins although no watchdog guards its target.",
        "NoEarlyMove",
        remove_rows("gate.due.target"),
    ),
    *row_changes(
        table_models.PART_MODEL,
        "A part counts as ended although it may run.",
        "EndedOnlyIfAllParts",
        change_row("part.running.absent", guard=part_table.SEEN_ABSENT),
        change_row("part.unknown.absent", guard=~part_table.RECORDED),
        remove_rows("part.stopped.no_answer"),
        change_row("part.unknown.up", do=()),
        change_row("part.stopped.pending", do=()),
        change_row("part.stuck.pending", do=()),
        change_row("part.launching.refused", guard=part_table.ACTION_FAILED),
        change_row("part.stopping.failed", target="stopped"),
        change_row("part.stuck.absent", guard=part_table.SEEN_ABSENT),
        change_row("part.stopping.wait", guard=ALWAYS, target="stopped"),
    ),
    *row_changes(
        table_models.PART_MODEL,
        "A part starts or stops without waiting for the other parts.",
        "PartsKeepOrder",
        change_row("part.running.stop", guard=part_table.END_REQUESTED),
        change_row("part.failed.stop", guard=part_table.LATER_ENDED),
        change_row("part.stopped.start", guard=part_table.RUN_REQUESTED & part_table.LATER_ENDED),
        change_row("part.stopped.start", guard=part_table.RUN_REQUESTED & part_table.EARLIER_READY),
        change_row("part.stopped.restore", guard=part_table.RUN_REQUESTED & part_table.RESTORABLE),
        change_row("part.stopped.restore", guard=part_table.EARLIER_READY & part_table.RESTORABLE),
        change_row("part.failed.clear", guard=part_table.RESTORABLE),
        change_row("part.stopped.start", guard=MAY_START_PART & part_table.LATER_ENDED),
        change_row("part.launching.done", target="running"),
        change_row("part.failed.up", guard=part_table.SEEN_STARTING),
    ),
    *row_changes(
        table_models.PART_MODEL,
        "A part is stopped while its start is in progress.",
        "OneActionPerPart",
        change_row("part.stopped.start", target="starting"),
    ),
    *row_changes(
        table_models.COPY_MODEL,
        "An LRM stops a service that may be no second copy.",
        "OnlyCopiesStopped",
        remove_rows("copy.found.wait"),
        remove_rows("copy.found.unmanaged"),
        change_row("copy.found.belongs_here", guard=copy_table.HAS_WORKER),
    ),
    *row_changes(
        table_models.COPY_MODEL,
        "An LRM leaves a second copy running.",
        "CopyIsStopped",
        remove_rows("copy.searching.found"),
        remove_rows("copy.stopping.stuck"),
    ),
    *row_changes(
        table_models.COPY_MODEL,
        "The stop of a second copy overlaps with a worker of the same service.",
        "StopExcludesWorkers",
        change_row("copy.found.belongs_here", guard=copy_table.BELONGS_HERE),
        change_row("copy.found.stop", do=(copy_table.STOP_COPY,)),
        change_row("copy.stopping.stuck", guard=ALWAYS),
    ),
)

REQUESTS = row_changes(
    RowCheck("requests", check_requests),
    "The interlock opens the watchdog although the LRM has asked for something else.",
    "OnlyOnRequest",
    change_row("lease.clear.open", guard=~lease_table.CLOSE_ASKED),
)

ROUND_CHECK = RowCheck("rounds", check_rounds)
ROUNDS = row_changes(
    ROUND_CHECK,
    "A daemon does not end its round.",
    "RoundsEnd",
    change_row("lrm.wait.maintenance", guard=MAINTENANCE_REQUESTED | lrm_table.MODE_IDLE),
    change_row("lrm.active.not_published", target="active.working"),
    change_row("lrm.lost.exit", ends_round=False),
    change_row("crm.master.not_written", target="master.deciding"),
    change_row("gate.due.ready", ends_round=False),
    change_row("takeover.watching.current", ends_round=False),
    change_row("takeover.copied.failed", ends_round=False),
    change_row("watchdog.opening.admit", ends_round=False),
)
ROUNDS += row_changes(
    ROUND_CHECK,
    "A daemon ignores the request to exit.",
    "ExitsOnRequest",
    remove_rows("crm.master.quit"),
    remove_rows("lrm.empty.quit"),
)

OUTDATED = ~replica_table.RECORDED_CURRENT
REPLICAS = (
    *row_changes(
        table_models.REPLICA_MODEL,
        "A node promotes its replica without the evidence that it is current.",
        "NoOutdatedPromotion",
        change_row("replica.begin.outdated", guard=OUTDATED & ~replica_table.FOR_START),
        change_row("replica.begin.outdated", guard=OUTDATED & (replica_table.FOR_START | replica_table.FOR_CLAIM)),
        change_row("replica.begin.unread", target="done"),
        change_row("replica.recording.write", given=()),
        remove_rows("replica.inspecting.diskless"),
        change_row("replica.answered.unconfirmed", target="done"),
    ),
    *row_changes(
        table_models.REPLICA_MODEL,
        "A node writes alone although its peer may have done so.",
        "NoSplitBrain",
        change_row("replica.begin.outdated", guard=OUTDATED & ~replica_table.FOR_CLAIM),
        change_row("replica.claiming.write", given=(replica_table.ASSIGNMENT_UNCHANGED,)),
    ),
    *in_model(
        table_models.REPLICA_MODEL,
        "NoOutdatedPromotion",
        (
            "replica.peer_not_inspected",
            "A node records its peer as current without inspecting it.",
            change_row("replica.inspecting.connected", guard=ALWAYS) | remove_rows("replica.inspecting.accurate"),
        ),
        (
            "replica.no_rewrite",
            "A repeated claim writes nothing.",
            insert_before(
                "replica.claiming.foreign",
                Row("replica.claiming.skip", "claiming", replica_table.RECORD_ACCURATE, "done"),
            ),
        ),
    ),
    WrongProtocol(
        "replica.late_read",
        "A node reads the record only after it has inspected the device.",
        "NoOutdatedPromotion",
        table_models.REPLICA_MODEL,
        change_row("replica.inspecting.connected", target="reading")
        | insert_before(
            "replica.recording.write",
            Row("replica.reading.outdated", "reading", ~QUORATE | OUTDATED, "refused"),
            Row("replica.reading.current", "reading", ALWAYS, "recording", do=(replica_table.REMEMBER_RECORD,)),
        ),
        {"replica": (State("reading", "The device was inspected, and the record is read."),)},
    ),
)

PAIRS = (
    *row_changes(
        table_models.TAKEOVER_MODEL,
        "A machine continues the store alone although its peer may do so, too.",
        "OneStore",
        remove_rows("takeover.watching.alone"),
        change_row("takeover.alone.resume", guard=ALWAYS),
        change_row("takeover.recovering.decide", guard=takeover_table.STEP_DONE),
        change_row("takeover.leaving.forget", do=(takeover_table.COPY_DATA,)),
        change_row("takeover.forgotten.continue", guard=ALWAYS),
        change_row("takeover.switched.continue", guard=ALWAYS),
    ),
    *row_changes(
        table_models.TAKEOVER_MODEL,
        "A machine continues although it has failed to hold its etcd member.",
        "TrueConfirmation",
        change_row("takeover.recovering.decide", guard=takeover_table.OTHERS_OFF),
        change_row("takeover.held.continue", guard=ALWAYS),
    ),
    *row_changes(
        table_models.TAKEOVER_MODEL,
        "A machine takes over although its etcd member may be outdated.",
        "NoLostWrite",
        remove_rows("takeover.watching.maybe_old"),
    ),
    *row_changes(
        table_models.TAKEOVER_MODEL,
        "A machine continues although its confirmation has failed.",
        "ForcedInPrivate",
        change_row("takeover.confirmed.continue", guard=ALWAYS),
    ),
    WrongProtocol(
        "takeover.late_hold",
        "A machine switches its peer off before it holds its own etcd member.",
        "OneStore",
        table_models.TAKEOVER_MODEL,
        change_row("takeover.suspecting.hold", do=(takeover_table.SWITCH_PEER_OFF,))
        | change_row("takeover.held.continue", do=(takeover_table.HOLD_MEMBER,)),
    ),
    WrongProtocol(
        "takeover.no_write_barrier",
        "No barrier follows a write.",
        "NoLostWrite",
        built_by(table_models.TAKEOVER_MODEL, lambda _: build_takeover_model(has_write_barrier=False)),
    ),
    WrongProtocol(
        "takeover.no_probe_barrier",
        "No barrier follows a probe.",
        "NoLostWrite",
        built_by(table_models.TAKEOVER_MODEL, lambda _: build_takeover_model(has_probe_barrier=False)),
    ),
)


def outlets_without(safeguard: str, name: str, sentence: str) -> WrongProtocol:
    model = built_by(table_models.OUTLET_MODEL, lambda _: build_outlet_model(**{safeguard: False}))
    return WrongProtocol(f"outlets.{name}", sentence, "TruePowerOff", model)


def pmxcfs_with(weakness: Weakness) -> WrongProtocol:
    others = {Weakness.SHORT_FIRST_BARRIER: "FreshAnswers", Weakness.MINORITY_OVERWRITES: "OneHistory"}
    model = built_by(table_models.PMXCFS_MODEL, lambda _: build_pmxcfs_model(weakness))
    violates = others.get(weakness, "ConfirmedIsDurable")
    return WrongProtocol(f"pmxcfs.{weakness.name.lower()}", f"{weakness.capitalize()}.", violates, model)


def restarts_with(weakness: ProcessWeakness) -> WrongProtocol:
    model = built_by(table_models.RESTARTS_MODEL, lambda _: build_process_model(weakness))
    return WrongProtocol(f"pmxcfs.restarts.{weakness.name.lower()}", f"{weakness.capitalize()}.", "FreshAnswers", model)


WITHOUT_TABLES = (
    outlets_without("switches_all_first", "early_query", "An outlet is queried before all are switched off."),
    outlets_without("orders_power_on", "unordered_power_on", "A power-on switches the outlets in any order."),
    outlets_without("orders_queries", "unordered_queries", "The outlets are queried in any order."),
    *map(pmxcfs_with, Weakness),
    *map(restarts_with, ProcessWeakness),
)

WRONG_PROTOCOLS = (
    *CLUSTER,
    *LIVENESS,
    *MULTIPLEXER,
    *NODE_TABLES,
    *REQUESTS,
    *ROUNDS,
    *REPLICAS,
    *PAIRS,
    *INTERLOCK,
    *HOLDS,
    *REMEDIES,
    *WITHOUT_TABLES,
)
WRONG_PROTOCOLS_BY_NAME = {protocol.name: protocol for protocol in WRONG_PROTOCOLS}
