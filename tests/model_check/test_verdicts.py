"""No "proved" for a change that the model leaves out, and no "violated" without a run."""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path

import pytest
from click.testing import CliRunner

from hacore.admin.cli import main
from hacore.core.protocol.catalog import TABLES, export
from hacore.core.protocol.table import Table
from hacore.core.protocol.tables.service_table import FOLLOWED, MOVE_PAUSED, NODE_LOST, WANT_STARTED
from model_check.checks.proof import search_violation, summarise_proof
from model_check.checks.safeguards import check_safeguards
from model_check.checks.table_loader import load_tables
from model_check.mutants.configs import CONFIGS_BY_NAME
from model_check.proof.invariants import INVARIANTS
from model_check.proof.theorem import make_prover
from model_check.report.outcome import Verdict
from tests.model_check.changed_tables import change_row, remove_rows
from tests.support.protocol_command import run_protocol

SERVICE = TABLES["service"]
LEFT_OUT = "disarm.disarming.defer"


def write_tables(tables: Mapping[str, Table], directory: Path) -> Path:
    path = directory / "tables.json"
    path.write_text(json.dumps({name: export(table) for name, table in tables.items()}))
    return path


@pytest.mark.parametrize(
    ("tables", "named"),
    [
        (change_row(LEFT_OUT, target="disarming"), LEFT_OUT),
        (change_row("service.stopped.start", guard=WANT_STARTED), "service.stopped.start"),
        (remove_rows("service.stopped.end_releases"), "service.stopped.end_releases"),
        (remove_rows(LEFT_OUT), LEFT_OUT),
    ],
)
def test_change_outside_the_model_is_not_proved(tables: Mapping[str, Table], named: str) -> None:
    check = check_safeguards(tables)
    assert check.verdict is Verdict.NOT_PROVED
    assert f" {named}" in check.problem


def test_other_changes_are_left_to_the_proof(tmp_path: Path) -> None:
    narrowed = change_row("service.new.balance", guard=SERVICE.by_id["service.new.balance"].guard & ~MOVE_PAUSED)
    for tables in (
        TABLES,
        change_row(LEFT_OUT, why="new"),
        load_tables(write_tables(narrowed, tmp_path)),
    ):
        assert check_safeguards(tables).problem == ""


@pytest.mark.thorough
def test_command_claims_no_proof_of_a_row_outside_the_model(tmp_path: Path) -> None:
    path = write_tables(change_row(LEFT_OUT, target="disarming"), tmp_path)
    answer = run_protocol("check", "--quick", "-q", "--only", "prove", "--tables", path)
    assert answer.exit_code == 4, answer.output
    assert LEFT_OUT in answer.output
    assert "Proved" not in answer.output


@pytest.mark.thorough
def test_command_claims_no_proof_if_a_row_breaks_one_of_its_assumptions(tmp_path: Path) -> None:
    path = write_tables(remove_rows("power.off.starter"), tmp_path)
    answer = run_protocol("check", "--quick", "-q", "--only", "prove", "--tables", path)
    assert answer.exit_code == 12, answer.output
    assert "NoRiskyPowerOn" in answer.output


@pytest.mark.thorough
def test_failed_induction_is_a_violation_only_with_a_run() -> None:
    tables = change_row("lrm.lost.release", given=())
    invariant = next(each for each in INVARIANTS if each.name == "LateRequestsChecked")
    proof = make_prover(["lrm.lost.release"], tables=lambda: tables).prove(invariants=[invariant.name])
    check = summarise_proof(proof, "invariants", "", {})
    assert invariant.sentence in check.problem

    without_run = search_violation(check, tables, [CONFIGS_BY_NAME["one emptied"]], print)
    assert (without_run.verdict, without_run.violations) == (Verdict.NOT_PROVED, ())

    with_run = search_violation(check, tables, [CONFIGS_BY_NAME["one isolated, late"]], print)
    assert (with_run.verdict, with_run.violations[0].property) == (Verdict.SAFETY, "FenceBeforeRecover")
    assert any("CHANGED" in step.sentence for step in with_run.violations[0].steps)


@pytest.mark.thorough
def test_recovery_from_a_holder_without_a_power_off_is_a_violation() -> None:
    tables = change_row("service.new.node_off", guard=FOLLOWED & NODE_LOST)
    prover = make_prover(["crm.master.write service.new.node_off"], tables=lambda: tables)
    check = summarise_proof(prover.prove(invariants=["FenceBeforeRecover"]), "invariants", "", {})
    assert check.verdict is Verdict.NOT_PROVED

    (violation,) = search_violation(check, tables, [CONFIGS_BY_NAME["followed"]], print).violations
    assert violation.property == "FenceBeforeRecover"
    assert any("is moved to node 1 without hacore" in step.sentence for step in violation.steps)


@pytest.mark.slow
def test_command_searches_for_the_run(tmp_path: Path) -> None:
    path = write_tables(change_row("lrm.lost.release", given=()), tmp_path)
    answer = CliRunner().invoke(main, ["protocol", "check", "--quick", "--only", "prove", "--tables", str(path)])
    assert answer.exit_code == 12, answer.output
    assert "Consequence: " in answer.output
