"""The watchdog multiplexer's table satisfies what the cluster model assumes of it, and weakened tables do not."""

from __future__ import annotations

from dataclasses import asdict, replace
from functools import partial

import pytest

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.properties import RESET_IN_TIME
from hacore.core.protocol.table import ALWAYS, Row, Table
from hacore.core.protocol.tables import watchdog_table
from model_check.checks.table_models import WATCHDOG_MODEL
from model_check.explore import explore
from model_check.language.ground import GroundModel
from model_check.models.multiplexer import SMALL_CONFIG, MultiplexerConfig, build_multiplexer_model
from model_check.report.outcome import Check, Verdict
from model_check.tla.cross_check import count_with_tlc

TABLE = watchdog_table.WATCHDOG
ROWS = TABLE.by_id
TINY_CONFIG = MultiplexerConfig(watchdog_s=2, hardware_s=2)


LOOK_AFTER_FEEDING = "watchdog.armed.fed_late"
"""It also limits the effect of a feeding that is late because the table is wrong."""


def change_row(row: str, table: Table = TABLE, **changes: object) -> Table:
    return table.replace_rows({row: TABLE.copy_row(row, **changes)})


def without_rows(*rows: str) -> Table:
    return TABLE.replace_rows(dict.fromkeys(rows, ()))


def before_deadline_check(row: str, table: Table = TABLE) -> Table:
    """Move a row above the checks of the clients' deadlines."""
    expire = ROWS["watchdog.armed.expire"]
    return table.replace_rows({expire.id: (ROWS[row], expire), row: ()})


def explore_mux(table: Table = TABLE, config: MultiplexerConfig = SMALL_CONFIG) -> Check:
    return replace(WATCHDOG_MODEL, build=partial(build_multiplexer_model, config=config)).explore({TABLE.name: table})


@pytest.mark.slow  # `make check` explores the same model
def test_table_is_safe_and_each_row_fires() -> None:
    check = WATCHDOG_MODEL.explore(TABLES)
    assert (check.verdict, check.problem) == (Verdict.PASSED, "")
    assert set(check.fired) == set(ROWS)
    assert all(check.fired.values())


WEAKENED_TABLES = {
    "feeds without a look at the deadlines": (
        before_deadline_check("watchdog.armed.feed", without_rows(LOOK_AFTER_FEEDING)),
        "ResetInTime",
    ),
    "feeds after a deadline": (
        change_row(
            "watchdog.armed.expire",
            without_rows(LOOK_AFTER_FEEDING),
            do=(watchdog_table.FEED_HARDWARE,),
            target="armed",
        ),
        "ResetInTime",
    ),
    "takes a keep-alive that is too late": (before_deadline_check("watchdog.armed.move_deadline"), "ResetInTime"),
    "forgets a client on a close that is too late": (
        before_deadline_check("watchdog.armed.remove_client"),
        "ResetInTime",
    ),
    "disarms on a close that is too late": (before_deadline_check("watchdog.armed.close"), "StaysArmed"),
    "disarms although another client is open": (
        change_row("watchdog.armed.close", guard=watchdog_table.CLOSE_REQUESTED),
        "StaysArmed",
    ),
    "forgets who vanished": (
        change_row("watchdog.armed.client_vanished", do=(watchdog_table.REMOVE_CLIENT,)),
        "StaysArmed",
    ),
    "never expires": (without_rows("watchdog.armed.expire", LOOK_AFTER_FEEDING), "ResetInTime"),
    "admits without the hardware": (
        TABLE.replace_rows(
            {
                "watchdog.opening.admit": Row(
                    "watchdog.opening.admit",
                    "opening",
                    ALWAYS,
                    "armed",
                    do=(watchdog_table.ADMIT_CLIENT, watchdog_table.ACCEPT),
                    ends_round=True,
                ),
                "watchdog.opening.late": (),
                "watchdog.opening.fail": (),
            }
        ),
        "StaysArmed",
    ),
    "moves a deadline and refuses to": (
        change_row("watchdog.armed.move_deadline", do=(watchdog_table.MOVE_DEADLINE, watchdog_table.REFUSE)),
        "LastDeadlineCounts",
    ),
    "trusts the kernel after a late feeding": (without_rows(LOOK_AFTER_FEEDING), "ResetInTime"),
    "admits a client whose deadline has passed": (
        change_row("watchdog.opening.admit", guard=watchdog_table.HARDWARE_OPEN),
        "ResetInTime",
    ),
    "abandons the clients of a killed process": (without_rows("watchdog.closed.resume"), "NoEarlyReset"),
    "never feeds": (without_rows("watchdog.armed.feed"), "NoEarlyReset"),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", WEAKENED_TABLES)
def test_weakened_table_is_found(name: str) -> None:
    table, property_name = WEAKENED_TABLES[name]
    config = replace(TINY_CONFIG, watchdog_s=3)  # a deadline can lie beyond the hardware's timeout
    ground = GroundModel(build_multiplexer_model({TABLE.name: table}, config))
    found = explore(ground, invariants=[property_name])
    assert found.violated is not None


class ShortLeadConfig(MultiplexerConfig):
    @property
    def long_lead_s(self) -> int:
        return super().long_lead_s - 1


@pytest.mark.slow
@pytest.mark.parametrize(
    ("table", "config"),
    [
        (without_rows("watchdog.armed.end_long_timeout"), SMALL_CONFIG),
        (change_row("watchdog.armed.feed_long", guard=watchdog_table.FEED_DUE), SMALL_CONFIG),
        (TABLE, ShortLeadConfig(**asdict(SMALL_CONFIG))),
    ],
    ids=["keeps it until the next feeding", "always uses it", "uses it for a tick longer"],
)
def test_long_timeout_too_near_a_deadline_is_found(table: Table, config: MultiplexerConfig) -> None:
    check = explore_mux(table, config=config)
    assert [violation.property for violation in check.violations] == ["ResetInTime"]


@pytest.mark.thorough
def test_violation_comes_with_a_counterexample() -> None:
    table, _ = WEAKENED_TABLES["feeds without a look at the deadlines"]
    check = explore_mux(table)
    assert check.verdict is Verdict.SAFETY
    (violation,) = check.violations
    assert (violation.property, violation.sentence) == RESET_IN_TIME
    assert "watchdog.armed.feed" in {step.row for step in violation.steps}


@pytest.mark.slow
def test_bound_on_the_time_to_reset_is_tight() -> None:
    """The bound is tight: twice the hardware's timeout, and not a tick less."""
    assert explore_mux(config=TINY_CONFIG).verdict is Verdict.PASSED
    check = explore_mux(config=replace(TINY_CONFIG, margin_s=-1))
    assert [violation.property for violation in check.violations] == ["ResetInTime"]


@pytest.mark.slow
def test_explorer_and_tlc_agree() -> None:
    model = build_multiplexer_model(config=replace(TINY_CONFIG, clients=1))
    ground = GroundModel(model)
    assert count_with_tlc(ground) == explore(ground).counts
