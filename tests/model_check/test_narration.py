"""Counterexamples of real explorations fold their ordinary start, and name the one cause of a step."""

from __future__ import annotations

import pytest

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.tables import crm_table, lrm_table, service_table
from model_check.checks.safety import build_checked_model, explore_config
from model_check.checks.table_models import TABLE_MODELS
from model_check.language.ground import GroundModel
from model_check.models import hold_use
from model_check.models.configs import QUICK_CONFIGS
from model_check.models.interlock import build_interlock_model
from model_check.models.interlock.config import PROOF_CONFIG
from model_check.report.causes import Situation, describe_fact
from model_check.report.formats import format_violation
from model_check.report.narration import abridge
from model_check.report.ordinary_start import MILESTONES, START_STEPS
from model_check.report.outcome import Step, Violation
from model_check.wrong_protocols.catalogue import WRONG_PROTOCOLS

FAILOVER = next(config for config in QUICK_CONFIGS if config.name == "failover")


def find_run(name: str) -> Violation:
    violation = next(wrong for wrong in WRONG_PROTOCOLS if wrong.name == name).find_violation()
    assert violation
    return violation


def format_abridged(violation: Violation) -> str:
    return " ".join(" ".join(format_violation(abridge(violation))).split())


@pytest.mark.thorough
def test_start_is_folded_and_the_cause_is_named_whatever_the_target_of_the_row() -> None:
    service = TABLES["service"]
    lost = service.copy_row("service.started.lost", target="recovery")
    (violation,) = explore_config(FAILOVER, {**TABLES, "service": service.replace_rows({lost.id: lost})}).violations
    text = format_abridged(violation)
    assert "1-19 An ordinary start: node 0 arms its watchdog, takes its lock and guards the new service 0; CRM" in text
    assert "lrm.wait.arm" not in text
    assert "recovery for service 0, because the heartbeat of node 0 is late, although the node is alive." in text
    assert "offline delay" not in text
    unabridged = "\n".join(format_violation(violation))
    assert "lrm.wait.arm" in unabridged
    assert "An ordinary start" not in unabridged


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("name", "is_folded", "shown"),
    [
        ("lrm.wait.granted: without GRANTED", False, "lrm.wait.take_lock (refused)"),
        ("start.late_watchdog", False, "lrm.wait.take_lock"),  # a changed row of the start
        ("lrm.active.no_quorum: left out", True, "lrm.active.job start"),  # it fires instead of the removed row
        ("crm.master.write: given without TOKEN_CURRENT", False, "crm.wait.campaign(m=0)"),  # it deposes a master
        ("repeated_request", True, "lrm.active.job start"),
        ("short_watchdog", True, "world.time_passes"),
        ("start.no_search", True, "world.service_runs_elsewhere"),
        ("interlock.close_at_risk", True, "lease.guarding.close"),
        ("hold.early_lapse", True, "hold.taken.lapse"),
        ("watchdog.no_feeding", True, "world.time_passes"),
        ("takeover.recovering.decide: if OTHERS_OFF", True, "takeover.stopped.continue (fails)"),
    ],
)
def test_fold_ends_before_the_first_step_that_matters(name: str, is_folded: bool, shown: str) -> None:
    violation = find_run(name)
    abridged = abridge(violation)
    assert bool(abridged.folded) is is_folded
    assert any(step.name.startswith(shown) for step in abridged.steps)
    assert abridged.steps[0].number > abridged.folded
    assert not any(step.marks for step in violation.steps[: abridged.folded])


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("name", "cause"),
    [
        ("liveness.no_fence", "because node 0 has crashed."),
        ("liveness.mark_ignored", "because node 0 reports a defect."),
        ("service.freeze.node_off: without NODE_OFF", "because the heartbeat of node 0 is late"),
    ],
)
def test_suspicion_is_explained_by_what_has_happened_to_the_node(name: str, cause: str) -> None:
    assert cause in format_abridged(find_run(name))


@pytest.mark.thorough
def test_crash_is_no_cause_once_the_node_has_booted() -> None:
    ground = GroundModel(build_checked_model(FAILOVER, TABLES))
    instances = {instance.name: instance for instance in ground.instances}
    situation = Situation(ground.decode(ground.initial), FAILOVER)
    causes = []
    for name in ("world.node_crashes(n=0)", "lrm.wait.needed(n=1)", "lrm.wait.needed(n=0)"):
        situation.advance(Step(1, name, instances[name].action.row, {}), instances[name])
        causes.append(situation.find_cause(TABLES["service"].by_id["service.stopped.lost"], {"s": 0}))
    assert causes == [*["node 0 has crashed"] * 2, "the heartbeat of node 0 is late, although the node is alive"]


def test_guard_that_does_not_need_the_suspicion_gets_no_such_cause() -> None:
    situation, service = Situation({}, FAILOVER), TABLES["service"]
    either = service.copy_row("service.started.lost", guard=service_table.NODE_LOST | service_table.WANT_STARTED)
    assert situation.find_cause(either, {"s": 0}) == ""
    assert situation.find_cause(service.by_id["service.freeze.thaw"], {"s": 0}) == ""


@pytest.mark.parametrize(
    ("values", "cause"),
    [
        ({"node_state[1]": "fence"}, "the master has marked node 1 for fencing"),
        ({"node_state[1]": "online", "state[0]": "fence"}, "a service of node 1 is in state fence"),
    ],
)
def test_fields_choose_among_the_causes_of_a_fact(values: dict[str, str], cause: str) -> None:
    row = next(row for row in TABLES["lrm"].rows if row.guard == lrm_table.FENCE_REQUESTED)
    assert Situation(values, FAILOVER).find_cause(row, {"n": 1}) == cause


def test_long_list_of_causes_is_not_recited() -> None:
    row = next(row for row in TABLES["crm"].rows if row.guard == crm_table.FENCE_LOCK_DUE)
    assert Situation({}, FAILOVER).find_cause(row, {"m": 0}) == "FENCE_LOCK_DUE holds"
    assert describe_fact(service_table.NODE_LOST) == ""


@pytest.mark.thorough
def test_each_step_of_a_start_is_an_action_with_the_parameters_that_its_summary_names() -> None:
    models = [
        build_checked_model(FAILOVER, TABLES),
        build_interlock_model(PROOF_CONFIG, TABLES),
        hold_use.build_hold_model(hold_use.PROVED_HOLDS, TABLES),
        *(model.build(TABLES) for model in TABLE_MODELS),
    ]
    actions = [action for model in models for action in model.actions]
    assert not START_STEPS - {action.name for action in actions}
    for action in actions:
        binding = {param.args[0]: 0 for param in action.params}
        assert "{" not in " ".join(MILESTONES.get(action.name, ())).format_map(binding)
