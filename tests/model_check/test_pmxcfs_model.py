"""Clients of pmxcfs see the store that the cluster model assumes, and each precaution and assumption is needed."""

import pytest

from model_check.checks.pmxcfs import explore_pmxcfs, explore_pmxcfs_processes, prove_pmxcfs
from model_check.explore import explore
from model_check.language.ground import GroundModel
from model_check.language.model import every, has_passed
from model_check.models.pmxcfs import Weakness, build_pmxcfs_model
from model_check.models.pmxcfs_processes import NODE, ProcessWeakness, build_process_model
from model_check.report.outcome import Verdict

OTHER_PROPERTIES = {Weakness.SHORT_FIRST_BARRIER: "FreshAnswers", Weakness.MINORITY_OVERWRITES: "OneHistory"}


def test_clients_of_pmxcfs_are_proved_to_see_a_linearizable_store() -> None:
    check = prove_pmxcfs()
    assert (check.verdict, check.problem) == (Verdict.PASSED, "")


@pytest.mark.thorough
def test_properties_hold_although_writes_are_lost_or_late() -> None:
    model = build_pmxcfs_model()
    ground, c = GroundModel(model), model.state()
    is_answered = (c.phase[0] == "answered") & (c.confirmed[0] == 1)
    cases = {
        "a lost write passes its barrier": (c.phase[0] == "check") & (c.fate[c.candidate[0]] == "lost"),
        "a write can take effect late": (c.fate[1] == "private") & (c.head == c.fork) & has_passed(c.earliest_rejoin),
        "a write is confirmed after another was lost": is_answered & (c.fate[2] == "lost"),
        "two writes are confirmed": is_answered & (c.revision[1] == 2),
    }
    found = explore(ground, sometimes={name: ground.encode_expr(case) for name, case in cases.items()}, keep=False)
    assert (found.complete, found.violated) == (True, None)
    assert dict(found.seen) == dict.fromkeys(cases, True)


@pytest.mark.slow
@pytest.mark.parametrize("weakness", Weakness, ids=lambda weakness: weakness.name)
def test_each_weakness_of_pmxcfs_breaks_a_property(weakness: Weakness) -> None:
    (violation,) = explore_pmxcfs(weakness).violations
    assert violation.property == OTHER_PROPERTIES.get(weakness, "ConfirmedIsDurable")


@pytest.mark.slow
@pytest.mark.parametrize("weakness", Weakness, ids=lambda weakness: weakness.name)
def test_each_weakness_refutes_the_proof(weakness: Weakness) -> None:
    assert prove_pmxcfs(weakness).verdict is Verdict.NOT_PROVED


@pytest.mark.slow
def test_properties_hold_although_processes_stop_and_start() -> None:
    model = build_process_model()
    ground, c = GroundModel(model), model.state()
    cases = {
        "a confirmed head is undone everywhere": c.was_answered[1] & every(NODE, lambda n: c.stored_head[n] == 0),
        "a write is confirmed after another was lost": c.was_answered[1] & (c.revision[1] == c.revision[2]),
        "two writes are confirmed": c.was_answered[1] & c.was_answered[2],
    }
    found = explore(ground, sometimes={name: ground.encode_expr(case) for name, case in cases.items()}, keep=False)
    assert (found.complete, found.violated) == (True, None)
    assert dict(found.seen) == dict.fromkeys(cases, True)


@pytest.mark.slow
@pytest.mark.parametrize("weakness", ProcessWeakness, ids=lambda weakness: weakness.name)
def test_each_weakness_with_restarts_breaks_a_property(weakness: ProcessWeakness) -> None:
    assert "FreshAnswers" in {violation.property for violation in explore_pmxcfs_processes(weakness).violations}
