"""The reachability check reports rows that never fire, and events that never happen."""

from __future__ import annotations

from dataclasses import replace

import pytest

from hacore.core.protocol.catalog import TABLES
from model_check.checks.reachability import UNREACHABLE_ROWS, check_reachability
from model_check.checks.safety import explore_config
from model_check.models import MODELLED_TABLES
from model_check.models.configs import DEFAULT_CONFIGS, LONG_CONFIGS, QUICK_CONFIGS
from model_check.models.properties import REACHABILITY_PROPERTIES
from model_check.report.outcome import Check, Verdict
from tests.model_check.changed_tables import remove_rows
from tests.model_check.passed_checks import assert_passed

ROWS = {row for name in MODELLED_TABLES for row in TABLES[name].by_id}
CONFIGS_BY_NAME = {config.name: config for config in LONG_CONFIGS}


def fake_checks(*without: str, level: tuple[object, ...] = QUICK_CONFIGS) -> list[Check]:
    """Make results of explorations that show all that they must, except that the rows ``without`` never fire."""
    later = {row for config in LONG_CONFIGS if config not in level for row in config.new_rows}
    fired = {row: 1 for row in ROWS - UNREACHABLE_ROWS.keys() - later if row not in without}
    return [
        Check(
            "explore",
            config.name,
            "",
            fired=dict(fired),
            reached=dict.fromkeys(config.reaches, True),
        )
        for config in LONG_CONFIGS
        if config in level
    ]


def judge(checks: list[Check]) -> tuple[Verdict, str]:
    """Return the verdict and the problem of the quick level."""
    check = check_reachability(QUICK_CONFIGS, checks, TABLES)
    return check.verdict, check.problem


@pytest.mark.parametrize("level", [QUICK_CONFIGS, DEFAULT_CONFIGS, LONG_CONFIGS], ids=["quick", "default", "long"])
def test_complete_level_passes(level: tuple) -> None:  # type: ignore[type-arg]
    check = check_reachability(level, fake_checks(level=level), TABLES)
    assert_passed(check)
    assert check.figures["events"] == len(REACHABILITY_PROPERTIES)


def test_row_that_never_fires_is_reported() -> None:
    assert judge(fake_checks("lrm.wait.take_lock")) == (Verdict.LIVENESS, "lrm.wait.take_lock never fires")


def test_rows_of_slower_levels_are_not_required() -> None:
    row = CONFIGS_BY_NAME["idle"].new_rows[0]
    assert judge(fake_checks(row)) == (Verdict.PASSED, "")
    check = check_reachability(DEFAULT_CONFIGS, fake_checks(row, level=DEFAULT_CONFIGS), TABLES)
    assert (check.verdict, set(check.problem.splitlines())) == (
        Verdict.LIVENESS,
        {f"{row} never fires in idle", f"{row} never fires"},
    )


def test_event_that_never_happens_is_reported() -> None:
    checks = fake_checks()
    checks[0].reached["recovery"] = False
    assert judge(checks) == (Verdict.LIVENESS, f"never in failover: {REACHABILITY_PROPERTIES['recovery'].sentence}")


def test_listed_row_that_fires_is_reported() -> None:
    checks = fake_checks()
    checks[0].fired["worker.begin.arrived"] = 3
    assert judge(checks) == (Verdict.BROKEN, "worker.begin.arrived fires, but is listed as unreachable")


def test_unfinished_explorations_leave_the_result_open() -> None:
    checks = fake_checks("lrm.wait.take_lock")
    checks[0] = replace(checks[0], verdict=Verdict.SAFETY)
    assert judge(checks) == (Verdict.BROKEN, "not known, because these did not finish: failover")


def test_listed_rows_and_events_exist() -> None:
    assert UNREACHABLE_ROWS.keys() <= ROWS
    adds = [row for config in LONG_CONFIGS for row in config.new_rows]
    assert set(adds) <= ROWS - UNREACHABLE_ROWS.keys()
    assert len(set(adds)) == len(adds), "a row is added by one configuration"
    assert not any(config.new_rows for config in QUICK_CONFIGS)
    assert {name for config in QUICK_CONFIGS for name in config.reaches} == REACHABILITY_PROPERTIES.keys()


@pytest.mark.thorough
def test_configuration_fires_its_new_rows() -> None:
    check = explore_config(CONFIGS_BY_NAME["reboot"], TABLES)
    assert all(check.fired[row] for row in CONFIGS_BY_NAME["reboot"].new_rows)


@pytest.mark.thorough
def test_tables_that_prevent_updates_reach_none() -> None:
    tables = remove_rows("lrm.active.exit_frozen", "lrm.lost.quit")
    assert explore_config(CONFIGS_BY_NAME["steady"], tables).reached == {"update": False, "thaw": True}
