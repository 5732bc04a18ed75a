"""The tables have their structural properties, and a deliberately broken table is detected."""

from collections.abc import Callable
from copy import copy
from typing import Any

import pytest
from msgspec.structs import force_setattr, replace

from hacore.core.protocol.catalog import TABLES, declared_names
from hacore.core.protocol.table import ALWAYS, Action, Scope, Table
from hacore.core.protocol.tables import RESTART_REQUESTED
from hacore.core.protocol.tables.crm_table import AGENT_LOCK_SEEN, BASIS_CURRENT, CRM, MARK_WRITTEN, TOKEN_CURRENT
from hacore.core.protocol.tables.lrm_table import (
    ACCEPTED,
    CHOOSE_JOB,
    CLOSE_WATCHDOG,
    DISARM_DUE,
    EXIT_REQUESTED,
    LOCK_AVAILABLE,
    LRM,
    MODE_DISARM,
    MODE_RESTART,
    OPEN_WATCHDOG,
    RELEASABLE,
    RELEASE_LOCK,
    SET_MODE_ACTIVE,
    SPAWN_WORKER,
    WORKER_RUNNING,
)
from tests.unit.core.protocol.table_properties import (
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

Check = Callable[[Table], Problems]
Violation = tuple[Table, str]
"""A broken table, and the row or name that a check must find in it."""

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
PROPERTIES: list[tuple[Check, Table]] = [
    *((check, table) for check in TABLE_PROPERTIES for table in TABLES.values()),
    *((find_endless_rounds, table) for table in TABLES.values() if table.name in {"crm", "lrm", "worker", "watchdog"}),
    *((check, LRM) for check in LRM_PROPERTIES),
    *((check, CRM) for check in CRM_PROPERTIES),
]


@pytest.mark.parametrize(
    ("check", "table"), PROPERTIES, ids=lambda value: getattr(value, "__name__", getattr(value, "name", ""))
)
def test_table_has_the_property(check: Check, table: Table) -> None:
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


def change_row(row: str, where: str = "", **changes: Any) -> Violation:
    """Change one row, without the checks that a table makes itself. By default, that row must be found."""
    table = TABLES[row.partition(".")[0]]
    rows = tuple(replace(each, **changes) if each.id == row else each for each in table.rows)
    assert row in table.by_id
    changed = copy(table)
    force_setattr(changed, "rows", rows)
    return changed, where or row


def swap_rows(one: str, other: str, where: str) -> Violation:
    table = TABLES[one.partition(".")[0]]
    of = {one: table.by_id[other], other: table.by_id[one]}
    return replace(table, rows=tuple(of.get(row.id, row) for row in table.rows)), where


UNDOCUMENTED_ACTION = replace(OPEN_WATCHDOG, sentence="")
BROKEN_TABLES: dict[Check, list[Violation]] = {
    find_effects_on_read_facts: [change_row("lrm.active.job", do=(CHOOSE_JOB, SPAWN_WORKER))],
    find_double_effects: [change_row("lrm.active.close", do=(CLOSE_WATCHDOG, RELEASE_LOCK))],
    find_unreachable_states: [change_row("lrm.lost.quit", "lost.closing_to_exit", target="lost.round_done")],
    find_endless_rounds: [
        change_row("crm.master.end_round", "master.round_done", target="master.round_done", ends_round=False)
    ],
    find_undocumented_names: [change_row("lrm.wait.arm", "OPEN_WATCHDOG", do=(UNDOCUMENTED_ACTION,))],
    find_feeds_without_lock: [
        change_row("lrm.active.confirmed", guard=ALWAYS),
        change_row("lrm.wait.refused", target="active.deadline_answered"),
    ],
    find_unguarded_spawns: [
        change_row("lrm.active.guarded", "lrm.active.spawn", guard=~ACCEPTED),
        change_row("lrm.active.unconfirmed", "lrm.active.spawn", target="active.working"),
        change_row("lrm.wait.granted", "lrm.maintenance.spawn", target="active.working", do=()),
        change_row("lrm.active.end_round", "lrm.active.spawn", target="active.working"),
    ],
    find_unguarded_active: [
        change_row("lrm.active.deadline_passed", "lrm.active.set_mode_active", target="active.working"),
        change_row("lrm.wait.set_mode_idle", do=(SET_MODE_ACTIVE,)),
    ],
    find_spawns_on_stale_read: [
        change_row("lrm.active.spawn", "lrm.active.publish", state="active.publish_answered"),
        change_row("lrm.active.guarded", target="active.spawning"),
    ],
    find_work_before_mark_check: [
        change_row("lrm.active.marked", "active.working", guard=WORKER_RUNNING),
        swap_rows("lrm.maintenance.no_quorum", "lrm.maintenance.over", "maintenance.working"),
        change_row("lrm.lost.no_quorum", target="lost.retaking_lock"),
    ],
    find_active_published_elsewhere: [change_row("lrm.wait.set_mode_disarm", do=(SET_MODE_ACTIVE,))],
    find_unjustified_closes: [
        change_row("lrm.active.exit_frozen", guard=RESTART_REQUESTED & ~WORKER_RUNNING),
        change_row("lrm.active.disarm", guard=DISARM_DUE & RELEASABLE),
        change_row("lrm.active.idle", guard=~EXIT_REQUESTED),
        change_row("lrm.lost.not_regained", "lrm.lost.take_lock", do=(CLOSE_WATCHDOG,)),
        change_row("lrm.lost.retry", target="lost.closing_to_exit"),
    ],
    find_exits_while_active: [
        change_row("lrm.active.set_mode_restart", "lrm.active.exit_frozen", guard=MODE_RESTART),
        change_row("lrm.active.set_mode_disarm", "lrm.active.disarm", guard=MODE_DISARM),
    ],
    find_releases_before_close: [change_row("lrm.active.disarm", "lrm.active.release", target="active.releasing")],
    find_unconditional_lock_requests: [
        change_row("lrm.lost.take_lock", given=(LOCK_AVAILABLE,)),
        change_row("lrm.active.exit", given=()),
        change_row("lrm.active.publish", given=()),
    ],
    find_unarmed_lock_requests: [
        change_row("lrm.wait.take_lock", guard=ALWAYS),
        change_row("lrm.wait.arm", "lrm.wait.take_lock", do=()),
    ],
    find_writes_without_token: [
        change_row("crm.master.write", given=(BASIS_CURRENT,)),
        change_row("crm.master.retire", given=()),
    ],
    find_fences_without_mark: [
        change_row("crm.master.take_agent_lock", given=(TOKEN_CURRENT, AGENT_LOCK_SEEN)),
        change_row("crm.master.take_powered_off_lock", given=(TOKEN_CURRENT, MARK_WRITTEN)),
    ],
    find_fences_before_write: [
        swap_rows("crm.master.choose_changes", "crm.master.fence", "master.deciding"),
        swap_rows("crm.master.choose_changes", "crm.master.choose_power_off", "master.deciding"),
    ],
    find_undecided_power_offs: [change_row("crm.master.choose_power_off", guard=ALWAYS)],
    find_masters_without_lock: [
        change_row("crm.standby.lost_election", target="master"),
        change_row("crm.lost.forget", target="master"),
    ],
    find_premature_campaigns: [
        change_row("crm.wait.campaign", guard=ALWAYS),
        change_row("crm.standby.campaign", given=()),
    ],
    find_unconfirmed_masters: [change_row("crm.master.unconfirmed", "master.deciding", target="master.deciding")],
}


@pytest.mark.parametrize("check", BROKEN_TABLES)
def test_violation_is_detected(check: Check) -> None:
    for table, where in BROKEN_TABLES[check]:
        assert where in check(table)


def test_every_property_has_a_table_that_violates_it() -> None:
    assert {check for check, _ in PROPERTIES} | {find_exits_while_active} == set(BROKEN_TABLES)
