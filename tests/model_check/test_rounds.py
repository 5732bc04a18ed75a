"""Each round of a daemon ends."""

from __future__ import annotations

import pytest

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.notation import local_fact
from hacore.core.protocol.table import Action
from model_check.checks.rounds import PROGRESS, check_rounds
from model_check.report.outcome import Verdict
from model_check.wrong_protocols.catalogue import ROUNDS
from model_check.wrong_protocols.wrong_protocol import WrongProtocol
from tests.model_check.changed_tables import add_waiting_state, change_row
from tests.model_check.passed_checks import assert_passed


def test_rounds_of_hacore_end() -> None:
    assert_passed(check_rounds(TABLES))


@pytest.mark.parametrize("wrong", ROUNDS, ids=lambda wrong: wrong.name)
def test_endless_cycle_is_shown_as_a_run_with_the_changed_row(wrong: WrongProtocol) -> None:
    tables = wrong.build_tables()
    check = check_rounds(tables)
    assert check.verdict is Verdict.LIVENESS
    (violation,) = check.violations
    (changed,) = wrong.rows
    table = tables[changed.partition(".")[0]]
    rows = [table.by_id[step.row] for step in (*violation.steps, *violation.cycle, *violation.cycle[:1])]
    assert [row.state for row in rows] == [table.initial, *(row.target for row in rows[:-1])]
    assert violation.property == wrong.violates
    assert any(table.by_id[step.row].ends_round for step in violation.cycle) == (wrong.violates == "ExitsOnRequest")
    assert any(changed in step.marks for step in (*violation.steps, *violation.cycle))


def test_new_state_that_waits_within_a_round_is_refused() -> None:
    tables = add_waiting_state("lrm.active.renew_lock", until=local_fact("APPROVED", "An operator has agreed."))
    (violation,) = check_rounds(tables).violations
    assert [step.row for step in violation.cycle] == ["lrm.waiting.wait"]


def test_answer_outlasts_a_new_state() -> None:
    assert_passed(check_rounds(add_waiting_state("lrm.active.publish")))


def test_round_may_end_a_step_later() -> None:
    assert_passed(check_rounds(change_row("takeover.held.returned", ends_round=False)))


@pytest.mark.thorough
@pytest.mark.parametrize("action", PROGRESS, ids=str)
def test_each_assumption_of_progress_is_needed(action: Action, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delitem(PROGRESS, action)
    assert check_rounds(TABLES).verdict is Verdict.LIVENESS
