"""A hold is proved to have one user, and neither check passes a wrong table or a broken rule."""

from dataclasses import replace

import pytest

from hacore.core.protocol.catalog import TABLES
from hacore.interlock import hold_table
from model_check.cache import ResultCache
from model_check.checks.interlock import check_interlock_reachability, explore_holds, make_hold_prover, prove_holds
from model_check.models.hold_use import PROVED_HOLDS, HoldWeakness
from model_check.proof.induction import ProofVerdict
from model_check.report.outcome import Verdict
from model_check.report.sequence_diagram import draw_counterexample
from model_check.wrong_protocols.interlock import HOLDS, WRONG_HOLD_TABLES
from model_check.wrong_protocols.wrong_protocol import WrongProtocol
from tests.model_check.changed_tables import build_wrong_tables, change_row, remove_rows
from tests.model_check.passed_checks import assert_passed

NO_CACHE = ResultCache(False)


def test_one_holder_is_proved() -> None:
    check = prove_holds(TABLES, NO_CACHE)
    assert_passed(check)
    assert check.figures["proved"] == check.figures["obligations"]
    assert list(make_hold_prover().model.invariants) == ["OneHolder"]


def test_stricter_table_is_proved() -> None:
    guard = ~hold_table.OWN & hold_table.HOLDER_ENDED & hold_table.USE_WANTED
    assert_passed(prove_holds(change_row("hold.taken.lapse", guard=guard), NO_CACHE))


def test_table_that_never_releases_is_safe_but_does_not_pass() -> None:
    tables = remove_rows("hold.taken.release")
    explored = explore_holds(tables, None)
    assert_passed(explored)
    problem = check_interlock_reachability([explored], tables).problem
    assert "never in interlock holds: use of a released hold" in problem


def test_counterexample_is_explained_and_drawn() -> None:
    tables = build_wrong_tables("hold.early_lapse")
    check = explore_holds(tables, None)
    (violation,) = check.violations
    assert (check.verdict, violation.property) == (Verdict.SAFETY, "OneHolder")
    assert any("CHANGED: the guard of hold.taken.lapse" in step.sentence for step in violation.steps)
    assert "hold record" in draw_counterexample(violation, tables)


@pytest.mark.slow
@pytest.mark.parametrize("wrong", HOLDS, ids=lambda wrong: wrong.name)
def test_explorer_finds_each_violation(wrong: WrongProtocol) -> None:
    violation = wrong.find_violation()
    assert violation is not None
    assert violation.property == "OneHolder"


@pytest.mark.slow
@pytest.mark.parametrize("wrong", WRONG_HOLD_TABLES, ids=lambda wrong: wrong.name)
def test_proof_refutes_each_wrong_table(wrong: WrongProtocol) -> None:
    assert prove_holds(wrong.build_tables(), NO_CACHE).verdict is Verdict.NOT_PROVED


@pytest.mark.slow
@pytest.mark.parametrize("weakness", HoldWeakness, ids=lambda weakness: weakness.name.lower())
def test_proof_needs_each_rule(weakness: HoldWeakness) -> None:
    prover = make_hold_prover(config=replace(PROVED_HOLDS, weakness=weakness))
    assert any(obligation.verdict is ProofVerdict.REFUTED for obligation in prover.prove())
