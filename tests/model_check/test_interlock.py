"""The interlock is proved safe, its model is not vacuous, and neither check passes a wrong table or a broken rule."""

from dataclasses import replace
from functools import cache

import pytest

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import ALWAYS
from hacore.interlock import lock_table, owner_table
from model_check.cache import ResultCache
from model_check.checks.interlock import (
    UNPROVED_ROWS,
    check_interlock_reachability,
    explore_holds,
    explore_interlock,
    make_hold_prover,
    make_interlock_prover,
    prove_interlock,
)
from model_check.checks.runner import CheckRun, Level, TableSource
from model_check.checks.safeguards import check_safeguards
from model_check.models.interlock import INTERLOCK_TABLES, build_interlock_model
from model_check.models.interlock.config import FAILOVER, PROOF_CONFIG, SMALL_CONFIGS, UPDATE, Weakness
from model_check.models.interlock.invariants import list_goals
from model_check.proof.induction import ProofVerdict, Prover
from model_check.report.outcome import Check, Verdict
from model_check.report.sequence_diagram import draw_counterexample
from model_check.wrong_protocols.interlock import BROKEN_RULES, WRONG_TABLES
from model_check.wrong_protocols.wrong_protocol import WrongProtocol
from tests.model_check.changed_tables import build_wrong_tables, change_row, remove_rows
from tests.model_check.passed_checks import assert_passed

NO_CACHE = ResultCache(False)


@cache
def explore_all() -> list[Check]:
    return [explore_interlock(config, TABLES, None) for config in SMALL_CONFIGS]


def is_refuted(prover: Prover) -> bool:
    return any(obligation.verdict is ProofVerdict.REFUTED for obligation in prover.prove())


def test_properties_are_proved() -> None:
    check = prove_interlock(TABLES, NO_CACHE)
    assert_passed(check)
    assert check.figures["proved"] == check.figures["obligations"]
    assert list(make_interlock_prover().model.invariants) == ["SingleOwner", "FenceBeforeRecover", "NoLateWrite"]


def test_only_the_rows_that_overrule_are_outside_the_proof() -> None:
    rows = {row for name in INTERLOCK_TABLES for row in TABLES[name].by_id}
    actions = [*make_interlock_prover().model.actions, *make_hold_prover().model.actions]
    assert rows - {action.row for action in actions} == UNPROVED_ROWS


def test_rows_outside_the_proof_cannot_change_unnoticed() -> None:
    eager = change_row("owner.frozen.overrule", guard=~owner_table.COUNTING & owner_table.RUN_WANTED)
    assert check_safeguards(eager).verdict is Verdict.NOT_PROVED


def test_each_row_fires_and_each_goal_is_reached() -> None:
    assert_passed(check_interlock_reachability([*explore_all(), explore_holds(TABLES, None)], TABLES))
    goals = list_goals(build_interlock_model(PROOF_CONFIG, TABLES).state())
    assert {goal for check in explore_all() for goal in check.reached} == goals.keys()


def test_interlock_that_never_fences_is_safe_but_does_not_pass() -> None:
    tables = remove_rows("lock.held.fence", "lock.free.fence")
    explored = explore_interlock(FAILOVER, tables, None)
    assert_passed(explored)
    check = check_interlock_reachability([explored], tables)
    assert check.verdict is Verdict.LIVENESS
    assert "never in interlock failover: failover" in check.problem
    assert "lock.fencing.unfence never fires" in check.problem


def test_stricter_table_is_proved() -> None:
    patient = change_row("lock.held.fence", guard=lock_table.FENCING_ASKED & lock_table.LEASE_EXPIRED)
    assert_passed(prove_interlock(patient, NO_CACHE))


def test_counterexample_is_explained_and_drawn() -> None:
    tables = change_row("lock.held.fence", guard=ALWAYS)
    check = explore_interlock(UPDATE, tables, None)
    (violation,) = check.violations
    assert (check.verdict, violation.property) == (Verdict.SAFETY, "FenceBeforeRecover")
    assert any("CHANGED: the guard of lock.held.fence" in step.sentence for step in violation.steps)
    assert "owner record" in draw_counterexample(violation, tables)


def test_wrong_table_fails_the_check() -> None:
    assert prove_interlock(build_wrong_tables("interlock.fence_frozen"), NO_CACHE).verdict is Verdict.NOT_PROVED


@pytest.mark.slow
@pytest.mark.parametrize("wrong", WRONG_TABLES, ids=lambda wrong: wrong.name)
def test_proof_refutes_each_wrong_table(wrong: WrongProtocol) -> None:
    assert is_refuted(make_interlock_prover(tables=wrong.build_tables()))


@pytest.mark.slow
@pytest.mark.parametrize("weakness", Weakness, ids=lambda weakness: weakness.name.lower())
def test_proof_needs_each_rule(weakness: Weakness) -> None:
    assert is_refuted(make_interlock_prover(config=replace(PROOF_CONFIG, weakness=weakness)))


def test_each_weakness_has_a_mutant() -> None:
    assert [wrong.sentence for wrong in BROKEN_RULES] == [weakness.value for weakness in Weakness]


def test_quick_check_and_upgrade_include_the_interlock() -> None:
    def list_jobs(old: TableSource | None) -> set[tuple[str, str]]:
        return {(job.group, job.name) for job in CheckRun(Level.QUICK, TableSource(), old, NO_CACHE).list_jobs()}

    assert list_jobs(None) >= {("explore", FAILOVER.title), ("reachability", "interlock"), ("prove", "interlock")}
    assert list_jobs(None) >= {("explore", "interlock holds"), ("prove", "interlock holds")}
    assert list_jobs(TableSource()) >= {("upgrade", "interlock"), ("upgrade", "interlock holds")}
