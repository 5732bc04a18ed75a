"""``hacore protocol mutants``: the mutants that must be killed, and those of one row."""

from __future__ import annotations

import pytest

from hacore_lab.cli.protocol_commands import MutantReport
from model_check.mutants import required
from model_check.mutants.required import RequiredKill
from model_check.mutants.runner import check_required
from tests.support.json_answers import ask
from tests.unit.admin.cli.fake_cluster import run_without_cluster


@pytest.mark.thorough
def test_listed_mutant_must_exist_and_violate_its_property(monkeypatch: pytest.MonkeyPatch) -> None:
    kills = (
        RequiredKill("service.fence.none: left out", "SingleOwner", "suspect"),
        RequiredKill("service.fence.fenced: without FENCED", "SingleOwner", "suspect"),
        RequiredKill("service.fence.fenced: left out", "SingleOwner", "suspect"),
        RequiredKill("lrm.active.no_quorum: left out", "OneMaster", "suspect"),
    )
    monkeypatch.setattr(required, "REQUIRED_KILLS", kills)
    mutants = ask(MutantReport, 1, "protocol", "mutants").mutants
    verdicts = {}
    for mutant in mutants:
        verdicts[mutant.mutant] = mutant.is_killed, bool(mutant.steps), mutant.reason.split()[0].strip(":")
    assert verdicts == {
        kills[0].mutant: (False, False, "missing"),
        kills[1].mutant: (True, True, "killed"),
        kills[2].mutant: (False, False, "survived"),
        kills[3].mutant: (False, False, "survived"),  # it violates only another property
    }


@pytest.mark.slow
def test_guided_search_joins_its_runs() -> None:
    (result,) = check_required([RequiredKill("lrm.wait.take_lock: without ACCEPTED", "NoLateWrite", "one unarmed")])
    assert result.is_killed
    assert [step.number for step in result.steps] == list(range(1, len(result.steps) + 1))
    assert "lrm.wait.take_lock" in {step.row for step in result.steps}


@pytest.mark.slow
def test_counterexample_of_a_row() -> None:
    output = run_without_cluster(0, "protocol", "mutants", "--row", "lrm.active.exit_frozen")
    assert "lrm.active.exit_frozen: without RELEASABLE\n  killed: NodeGuarded is broken" in output
    assert "lrm.active.close_to_exit(n=0)  " in output
    assert "lrm.active.exit_frozen: left out\n  survived" in output
