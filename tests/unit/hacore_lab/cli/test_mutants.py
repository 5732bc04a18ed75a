"""``hacore protocol mutants``: the mutants that must be killed, and those of one row."""

from __future__ import annotations

import pytest

from model_check.mutants import required
from model_check.mutants.required import RequiredKill
from model_check.mutants.runner import check_required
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
    output = run_without_cluster(1, "protocol", "mutants")
    assert "service.fence.none: left out\n  missing" in output
    assert "service.fence.fenced: without FENCED\n  killed: SingleOwner is broken" in output
    assert "service.fence.fenced: left out\n  survived" in output
    assert "lrm.active.no_quorum: left out\n  survived" in output, "it violates only another property"
    assert "3 of 4 mutants" in output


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
