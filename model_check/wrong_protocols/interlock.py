"""The wrong protocols of the interlock: tables without a safeguard, and code that breaks a rule of the model."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

from hacore.core.protocol.table import ALWAYS
from hacore.interlock import hold_table as hold
from hacore.interlock import lease_table as lease
from hacore.interlock import lock_table as lock
from hacore.interlock import owner_table as owner
from model_check.checks.table_models import SeparateModel
from model_check.models.hold_use import EXPLORED_HOLDS, HoldWeakness, build_hold_model
from model_check.models.interlock import build_interlock_model
from model_check.models.interlock.config import (
    ADOPTION,
    EXTENSION,
    FAILOVER,
    KILL,
    LIVE_MOVE,
    UPDATE,
    Event,
    InterlockConfig,
    Weakness,
)
from model_check.pve_rows.substitution import RowEdits, change_row, remove_rows
from model_check.wrong_protocols.wrong_protocol import WrongProtocol

KILLED = replace(UPDATE, events=UPDATE.events | Event.KILL)
FENCED_TARGET = replace(LIVE_MOVE, other_events=Event.FENCE)
RESTARTED_TARGET = replace(
    LIVE_MOVE,
    events=Event.MOVE | Event.POWER_OFF,
    other_events=Event.LATE_RECORD | Event.RESTART | Event.KILL | Event.FENCE | Event.RELEASE,
)
TWO_BY_HAND = replace(ADOPTION, nodes=2)


def wrong(name: str, sentence: str, violates: str, config: InterlockConfig, rows: RowEdits) -> WrongProtocol:
    model = SeparateModel("interlock", partial(build_interlock_model, config), config.sentence, {})
    return WrongProtocol(f"interlock.{name}", sentence, violates, model, rows)


def early_recovery(name: str, sentence: str, config: InterlockConfig, rows: RowEdits) -> WrongProtocol:
    return wrong(name, sentence, "FenceBeforeRecover", config, rows)


def broken_rule(weakness: Weakness, violates: str, config: InterlockConfig) -> WrongProtocol:
    return wrong(weakness.name.lower(), weakness.value, violates, replace(config, weakness=weakness), {})


def shared_hold(name: str, sentence: str, rows: RowEdits, weakness: HoldWeakness | None = None) -> WrongProtocol:
    build = partial(build_hold_model, replace(EXPLORED_HOLDS, weakness=weakness))
    model = SeparateModel("holds", build, "Two services want one hold.", {})
    return WrongProtocol(f"hold.{name}", sentence, "OneHolder", model, rows)


WRONG_TABLES = (
    early_recovery(
        "close_at_risk",
        "The watchdog closes while a service is at risk.",
        UPDATE,
        change_row("lease.guarding.close", guard=lease.CLOSE_ASKED),
    ),
    early_recovery(
        "feed_without_lock",
        "The deadline moves without a confirmed lock.",
        UPDATE,
        change_row("lease.clear.feed", guard=lease.FEED_ASKED),
    ),
    early_recovery(
        "extend_alone",
        "The deadline moves without the agreement of all peers.",
        EXTENSION,
        change_row("lease.guarding.extend", guard=lease.EXTENSION_ASKED),
    ),
    early_recovery(
        "forget_deadline",
        "A new process takes an inherited deadline for none.",
        UPDATE,
        change_row("lease.unknown.inherited", target="clear"),
    ),
    early_recovery(
        "unverified_kill",
        "A kill counts although it is not verified.",
        KILLED,
        change_row("lease.killing.killed", guard=ALWAYS),
    ),
    early_recovery(
        "release_while_guarding",
        "A node releases its lock although its lease is not clear.",
        UPDATE,
        change_row("lock.held.release", guard=lock.RELEASE_ASKED & lock.HELD_BY_NODE),
    ),
    early_recovery(
        "fence_at_once",
        "A master takes a lock that has not expired.",
        FAILOVER,
        change_row("lock.held.fence", guard=lock.FENCING_ASKED),
    ),
    early_recovery(
        "fence_frozen",
        "The fencing of a node frees a frozen record.",
        UPDATE,
        change_row("owner.frozen.release", guard=owner.OWNER_FENCED | owner.OWNER_OFF),
    ),
    early_recovery(
        "guarded_arrival",
        "A record that passes to the target of a move is guarded, although the target may have no watchdog.",
        FENCED_TARGET,
        change_row("owner.guarded.pass_on", target="guarded"),
    ),
    early_recovery(
        "ignore_target",
        "A record becomes free although its service may have moved.",
        LIVE_MOVE,
        remove_rows("owner.guarded.pass_on"),
    ),
    early_recovery(
        "withdraw_early",
        "The target is withdrawn although a move may succeed.",
        LIVE_MOVE,
        change_row("owner.guarded.withdraw", guard=owner.MINE & owner.MOVING & ~owner.MOVE_WANTED),
    ),
    early_recovery(
        "guarded_adoption",
        "The record of a new service is guarded, although its node may have no watchdog.",
        ADOPTION,
        change_row("owner.absent.reserve", target="guarded"),
    ),
    early_recovery(
        "start_unguarded",
        "A node gives permits although it does not guard.",
        UPDATE,
        change_row("owner.guarded.run", guard=owner.MINE),
    ),
    wrong(
        "forget_elsewhere",
        "Any interlock removes a guarded record, although its node may still give permits.",
        "SingleOwner",
        TWO_BY_HAND,
        change_row("owner.guarded.forget", guard=owner.UNMANAGED),
    ),
    wrong(
        "release_unverified",
        "A node frees a record without a verification.",
        "NoLateWrite",
        KILL,
        change_row("owner.guarded.release", guard=owner.MINE & ~owner.RUN_WANTED),
    ),
)
BROKEN_RULES = (
    broken_rule(Weakness.MOVE_WITH_START_PERMIT, "SingleOwner", LIVE_MOVE),
    broken_rule(Weakness.KILL_DESPITE_ORPHAN, "FenceBeforeRecover", KILLED),
    broken_rule(Weakness.TARGET_NOT_AT_RISK, "FenceBeforeRecover", RESTARTED_TARGET),
    broken_rule(Weakness.UNFLUSHED_END, "NoLateWrite", KILL),
    broken_rule(Weakness.EARLY_START_BY_HAND, "SingleOwner", TWO_BY_HAND),
)
INTERLOCK = (*WRONG_TABLES, *BROKEN_RULES)

WRONG_HOLD_TABLES = (
    shared_hold(
        "early_lapse",
        "A service takes the record of another one that may still run.",
        change_row("hold.taken.lapse", guard=~hold.OWN),
    ),
    shared_hold(
        "release_unverified",
        "A node releases a record without a verification.",
        change_row("hold.taken.release", guard=hold.OWN & hold.OWNED_HERE),
    ),
    shared_hold(
        "release_elsewhere",
        "A node releases a record on the evidence of an earlier stay.",
        change_row("hold.taken.release", guard=hold.OWN & hold.UNUSED_HERE),
    ),
    shared_hold(
        "release_foreign",
        "A service that does not use a hold releases the record of another one.",
        change_row("hold.taken.release", guard=hold.OWNED_HERE & hold.UNUSED_HERE),
    ),
    shared_hold(
        "use_foreign",
        "A service may use a hold whose record names another one.",
        change_row("hold.taken.use", guard=hold.OWNED_HERE & hold.USE_WANTED),
    ),
    shared_hold(
        "use_elsewhere",
        "A request of an earlier stay is granted, and so displaces the process's view of the present one.",
        change_row("hold.taken.use", guard=hold.OWN & hold.USE_WANTED),
    ),
)
HOLDS = (*WRONG_HOLD_TABLES, *(shared_hold(rule.name.lower(), rule.value, {}, rule) for rule in HoldWeakness))
