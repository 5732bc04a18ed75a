"""The tables have their structural properties, and a deliberately broken table is detected."""

from collections.abc import Callable
from copy import copy
from typing import Any

import pytest
from msgspec.structs import force_setattr, replace

from hacore.core.protocol.catalog import TABLES, declared_names
from hacore.core.protocol.table import ALWAYS, Action, Scope, Table
from hacore.core.protocol.tables import RESTART_REQUESTED, crm_table, lrm_table
from hacore.core.protocol.tables.crm_table import CRM
from hacore.core.protocol.tables.lrm_table import LRM
from tests.unit.protocol.table_properties import (
    Problems,
    find_active_published_elsewhere,
    find_double_effects,
    find_effects_on_read_facts,
    find_endless_rounds,
    find_exits_while_active,
    find_feeds_without_lock,
    find_fences_before_write,
    find_fences_without_mark,
    find_masters_without_lock,
    find_premature_campaigns,
    find_releases_before_close,
    find_spawns_on_stale_read,
    find_unarmed_lock_requests,
    find_unconditional_lock_requests,
    find_unconfirmed_masters,
    find_undecided_power_offs,
    find_undocumented_names,
    find_unguarded_active,
    find_unguarded_spawns,
    find_unjustified_closes,
    find_unreachable_states,
    find_work_before_mark_check,
    find_writes_without_token,
)

TABLE_PROPERTIES = (
    find_effects_on_read_facts,
    find_double_effects,
    find_unreachable_states,
    find_undocumented_names,
)
LRM_PROPERTIES = (
    find_feeds_without_lock,
    find_unguarded_spawns,
    find_unguarded_active,
    find_spawns_on_stale_read,
    find_work_before_mark_check,
    find_active_published_elsewhere,
    find_unjustified_closes,
    find_releases_before_close,
    find_unconditional_lock_requests,
    find_unarmed_lock_requests,
)
CRM_PROPERTIES = (
    find_writes_without_token,
    find_fences_without_mark,
    find_fences_before_write,
    find_undecided_power_offs,
    find_masters_without_lock,
    find_premature_campaigns,
    find_unconfirmed_masters,
)
PROPERTIES: list[tuple[Callable[[Table], Problems], Table]] = [
    *((check, table) for check in TABLE_PROPERTIES for table in TABLES.values()),
    *((find_endless_rounds, table) for table in TABLES.values() if table.name in {"crm", "lrm", "worker", "watchdog"}),
    *((check, LRM) for check in LRM_PROPERTIES),
    *((check, CRM) for check in CRM_PROPERTIES),
]


@pytest.mark.parametrize(
    ("check", "table"), PROPERTIES, ids=lambda value: getattr(value, "__name__", getattr(value, "name", ""))
)
def test_table_has_the_property(check: Callable[[Table], Problems], table: Table) -> None:
    assert check(table) == []


def test_lrm_does_not_release_frozen_services_that_may_be_thawed() -> None:
    assert find_exits_while_active(LRM) == []


def test_row_id_means_one_row_in_all_tables() -> None:
    ids = [row.id for table in TABLES.values() for row in table.rows]
    assert sorted(ids) == sorted(set(ids))


def test_every_effect_is_declared_with_its_sentence() -> None:
    effects = [each for each in declared_names() if isinstance(each, Action) and each.scope is not Scope.LOCAL]
    assert {row.effect for table in TABLES.values() for row in table.rows if row.effect} == {*effects}
    assert [each.name for each in effects if len(each.sentence.split()) < 3] == []


# ------------------------------------------------------------------------------------------- broken copies are found


def change_row(row: str, **changes: Any) -> Table:
    """The table with one row changed, without the checks that a table makes itself."""
    table = TABLES[row.partition(".")[0]]
    rows = tuple(replace(each, **changes) if each.id == row else each for each in table.rows)
    assert row in table.by_id
    changed = copy(table)
    force_setattr(changed, "rows", rows)
    return changed


def swap_rows(table: Table, one: str, other: str) -> Table:
    """The table with two rows swapped."""
    of = {one: table.by_id[other], other: table.by_id[one]}
    return replace(table, rows=tuple(of.get(row.id, row) for row in table.rows))


UNDOCUMENTED_ACTION = replace(lrm_table.OPEN_WATCHDOG, sentence="")
BROKEN_TABLES: list[tuple[Callable[[Table], Problems], Table, str]] = [
    (
        find_effects_on_read_facts,
        change_row("lrm.active.job", do=(lrm_table.CHOOSE_JOB, lrm_table.SPAWN_WORKER)),
        "lrm.active.job",
    ),
    (
        find_double_effects,
        change_row("lrm.active.close", do=(lrm_table.CLOSE_WATCHDOG, lrm_table.RELEASE_LOCK)),
        "lrm.active.close",
    ),
    (find_unreachable_states, change_row("lrm.lost.quit", target="lost.round_done"), "lost.closing_to_exit"),
    (
        find_endless_rounds,
        change_row("crm.master.end_round", target="master.round_done", ends_round=False),
        "master.round_done",
    ),
    (find_undocumented_names, change_row("lrm.wait.arm", do=(UNDOCUMENTED_ACTION,)), "OPEN_WATCHDOG"),
    (find_feeds_without_lock, change_row("lrm.active.confirmed", guard=ALWAYS), "lrm.active.confirmed"),
    (
        find_feeds_without_lock,
        change_row("lrm.wait.refused", target="active.deadline_answered"),
        "lrm.wait.refused",
    ),
    (find_unguarded_spawns, change_row("lrm.active.guarded", guard=~lrm_table.ACCEPTED), "lrm.active.spawn"),
    (find_unguarded_spawns, change_row("lrm.active.unconfirmed", target="active.working"), "lrm.active.spawn"),
    (
        find_unguarded_spawns,
        change_row("lrm.wait.granted", target="active.working", do=()),
        "lrm.maintenance.spawn",
    ),
    (find_unguarded_spawns, change_row("lrm.active.end_round", target="active.working"), "lrm.active.spawn"),
    (
        find_unguarded_active,
        change_row("lrm.active.deadline_passed", target="active.working"),
        "lrm.active.set_mode_active",
    ),
    (
        find_unguarded_active,
        change_row("lrm.wait.set_mode_idle", do=(lrm_table.SET_MODE_ACTIVE,)),
        "lrm.wait.set_mode_idle",
    ),
    (
        find_spawns_on_stale_read,
        change_row("lrm.active.spawn", state="active.publish_answered"),
        "lrm.active.publish",
    ),
    (find_spawns_on_stale_read, change_row("lrm.active.guarded", target="active.spawning"), "lrm.active.guarded"),
    (
        find_work_before_mark_check,
        change_row("lrm.active.marked", guard=lrm_table.WORKER_RUNNING),
        "active.working",
    ),
    (
        find_work_before_mark_check,
        swap_rows(LRM, "lrm.maintenance.no_quorum", "lrm.maintenance.over"),
        "maintenance.working",
    ),
    (
        find_work_before_mark_check,
        change_row("lrm.lost.no_quorum", target="lost.retaking_lock"),
        "lrm.lost.no_quorum",
    ),
    (
        find_active_published_elsewhere,
        change_row("lrm.wait.set_mode_disarm", do=(lrm_table.SET_MODE_ACTIVE,)),
        "lrm.wait.set_mode_disarm",
    ),
    (
        find_unjustified_closes,
        change_row("lrm.active.exit_frozen", guard=RESTART_REQUESTED & ~lrm_table.WORKER_RUNNING),
        "lrm.active.exit_frozen",
    ),
    (
        find_unjustified_closes,
        change_row("lrm.active.disarm", guard=lrm_table.DISARM_DUE & lrm_table.RELEASABLE),
        "lrm.active.disarm",
    ),
    (find_unjustified_closes, change_row("lrm.active.idle", guard=~lrm_table.EXIT_REQUESTED), "lrm.active.idle"),
    (
        find_unjustified_closes,
        change_row("lrm.lost.not_regained", do=(lrm_table.CLOSE_WATCHDOG,)),
        "lrm.lost.take_lock",
    ),
    (find_unjustified_closes, change_row("lrm.lost.retry", target="lost.closing_to_exit"), "lrm.lost.retry"),
    (
        find_exits_while_active,
        change_row("lrm.active.set_mode_restart", guard=lrm_table.MODE_RESTART),
        "lrm.active.exit_frozen",
    ),
    (
        find_exits_while_active,
        change_row("lrm.active.set_mode_disarm", guard=lrm_table.MODE_DISARM),
        "lrm.active.disarm",
    ),
    (find_releases_before_close, change_row("lrm.active.disarm", target="active.releasing"), "lrm.active.release"),
    (
        find_unconditional_lock_requests,
        change_row("lrm.lost.take_lock", given=(lrm_table.LOCK_AVAILABLE,)),
        "lrm.lost.take_lock",
    ),
    (find_unconditional_lock_requests, change_row("lrm.active.exit", given=()), "lrm.active.exit"),
    (find_unconditional_lock_requests, change_row("lrm.active.publish", given=()), "lrm.active.publish"),
    (find_unarmed_lock_requests, change_row("lrm.wait.take_lock", guard=ALWAYS), "lrm.wait.take_lock"),
    (find_unarmed_lock_requests, change_row("lrm.wait.arm", do=()), "lrm.wait.take_lock"),
    (
        find_writes_without_token,
        change_row("crm.master.write", given=(crm_table.BASIS_CURRENT,)),
        "crm.master.write",
    ),
    (find_writes_without_token, change_row("crm.master.retire", given=()), "crm.master.retire"),
    (
        find_fences_without_mark,
        change_row("crm.master.take_agent_lock", given=(crm_table.TOKEN_CURRENT, crm_table.AGENT_LOCK_SEEN)),
        "crm.master.take_agent_lock",
    ),
    (
        find_fences_without_mark,
        change_row("crm.master.take_powered_off_lock", given=(crm_table.TOKEN_CURRENT, crm_table.MARK_WRITTEN)),
        "crm.master.take_powered_off_lock",
    ),
    (find_fences_before_write, swap_rows(CRM, "crm.master.choose_changes", "crm.master.fence"), "master.deciding"),
    (
        find_fences_before_write,
        swap_rows(CRM, "crm.master.choose_changes", "crm.master.choose_power_off"),
        "master.deciding",
    ),
    (
        find_undecided_power_offs,
        change_row("crm.master.choose_power_off", guard=ALWAYS),
        "crm.master.choose_power_off",
    ),
    (
        find_masters_without_lock,
        change_row("crm.standby.lost_election", target="master"),
        "crm.standby.lost_election",
    ),
    (find_masters_without_lock, change_row("crm.lost.forget", target="master"), "crm.lost.forget"),
    (find_premature_campaigns, change_row("crm.wait.campaign", guard=ALWAYS), "crm.wait.campaign"),
    (find_premature_campaigns, change_row("crm.standby.campaign", given=()), "crm.standby.campaign"),
    (
        find_unconfirmed_masters,
        change_row("crm.master.unconfirmed", target="master.deciding"),
        "master.deciding",
    ),
]


@pytest.mark.parametrize(
    ("check", "table", "where"),
    BROKEN_TABLES,
    ids=lambda value: getattr(value, "__name__", value if isinstance(value, str) else "-"),
)
def test_violation_is_detected(check: Callable[[Table], Problems], table: Table, where: str) -> None:
    assert where in check(table)


def test_every_property_has_a_table_that_violates_it() -> None:
    assert {check for check, _ in PROPERTIES} | {find_exits_while_active} == {check for check, _, _ in BROKEN_TABLES}
