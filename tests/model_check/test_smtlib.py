"""cvc5 reads the exported obligations, and confirms only those that hold."""

from __future__ import annotations

import json
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from model_check.proof.induction import ProofVerdict
from model_check.proof.smtlib import SmtLibWriter
from model_check.proof.theorem import make_prover
from tests.model_check.changed_tables import change_row
from tests.support.processes import run_captured
from tests.support.protocol_command import run_protocol
from tools import confirm_proof


def confirm(directory: Path) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, confirm_proof.__file__, str(directory)]
    return run_captured(command)


@pytest.mark.thorough
def test_each_obligation_of_a_row_is_confirmed(tmp_path: Path) -> None:
    answer = run_protocol("prove", "lrm.wait.take_lock", "--json", "--smtlib", tmp_path)
    count = json.loads(answer.stdout)["proved"]
    done = confirm(tmp_path)
    assert done.stdout.endswith(f" confirms {count} of {count} obligations\n")
    assert done.returncode == 0


@pytest.mark.thorough
def test_broken_table_is_refuted_although_its_proof_is_claimed(tmp_path: Path) -> None:
    prover = make_prover(["lrm.lost.release"], tables=lambda: change_row("lrm.lost.release", given=()))
    refuted = next(each for each in prover.prove(invariants=["LateRequestsChecked"]) if each.counterexample)
    SmtLibWriter(prover, tmp_path).write(replace(refuted, verdict=ProofVerdict.PROVED, used=(refuted.invariant,)))
    done = confirm(tmp_path)
    assert (done.returncode, done.stdout.split()[1]) == (1, "sat")


def test_missing_and_invalid_files_confirm_nothing(tmp_path: Path) -> None:
    assert confirm(tmp_path).returncode == 2
    (tmp_path / "empty.smt2").touch()
    (tmp_path / "invalid.smt2").write_text("(set-logic ALL)(assert undeclared)(check-sat)")
    assert "confirms 0 of 2" in confirm(tmp_path).stdout


def test_export_is_not_mixed_with_other_files(tmp_path: Path) -> None:
    (tmp_path / "earlier.smt2").touch()
    answer = run_protocol("prove", "--smtlib", tmp_path)
    assert answer.exit_code == 2
    assert "is not empty" in answer.output
