"""Liveness properties hold for hacore's tables, and are violated if an assumption or a row is missing."""

from __future__ import annotations

import pytest

from hacore.core.protocol.catalog import TABLES
from model_check.checks.liveness import (
    check_liveness,
    describe_liveness,
)
from model_check.checks.safety import explore_config
from model_check.language.ground import GroundModel
from model_check.models import build_cluster_model
from model_check.models.configs import QUICK_CONFIGS
from model_check.models.liveness import (
    ARMED_IS_THAWED,
    DEFAULT_PROPERTIES,
    FAILED_IS_RECOVERED,
    FROZEN_IS_THAWED,
    MASTER_EMERGES,
    QUICK_PROPERTIES,
)
from model_check.report.outcome import Check, Verdict
from model_check.wrong_protocols.catalogue import WRONG_PROTOCOLS_BY_NAME
from model_check.wrong_protocols.wrong_protocol import WrongProtocol
from tests.model_check.changed_tables import remove_rows
from tests.model_check.passed_checks import assert_passed

CONFIGS_BY_NAME = {config.name: config for config in QUICK_CONFIGS}
STEADY = CONFIGS_BY_NAME["steady"]
RESETTING = [wrong for wrong in WRONG_PROTOCOLS_BY_NAME.values() if wrong.violates == "NoNeedlessReset" and wrong.edit]


# ---------------------------------------------------------------------------------------------------------- liveness


@pytest.mark.thorough
def test_fulfilled_property_passes() -> None:
    check = check_liveness(FROZEN_IS_THAWED, TABLES)
    assert (check.verdict, check.problem, check.violations) == (Verdict.PASSED, "", ())


def test_description_lists_the_assumptions() -> None:
    sentence = describe_liveness(FROZEN_IS_THAWED)
    assert all(assumption.sentence in sentence for assumption in FROZEN_IS_THAWED.assumptions)
    assert "Time passes, unless the LRM of a connected node must end a round first." in sentence


def test_property_whose_precondition_never_holds_fails_the_check() -> None:
    check = check_liveness(FAILED_IS_RECOVERED, remove_rows("lrm.wait.needed"))
    assert (check.verdict, check.problem) == (Verdict.LIVENESS, "its precondition never holds")


@pytest.mark.thorough
def test_liveness_violation_is_reported_with_its_cycle() -> None:
    check = check_liveness(FROZEN_IS_THAWED, WRONG_PROTOCOLS_BY_NAME["liveness.no_thaw"].build_tables())
    assert check.verdict is Verdict.LIVENESS
    (violation,) = check.violations
    assert violation.property == "FrozenIsThawed"
    assert [step.number for step in (*violation.steps, *violation.cycle)] == list(
        range(1, len(violation.steps) + len(violation.cycle) + 1)
    )
    assert is_cycle(check)
    acts = {step.row.partition(".")[0] for step in violation.cycle}
    assert {"lrm", "crm"} <= acts, "fair daemons keep acting"
    assert "world.time_passes" in {step.name for step in violation.cycle}


def is_cycle(check: Check) -> bool:
    """Whether every change of the cycle is undone within it."""
    (violation,) = check.violations
    now: dict[str, str] = {}
    first: dict[str, str] = {}
    for step in violation.cycle:
        for name, (old, new) in step.changes.items():
            assert now.get(name, old) == old
            first.setdefault(name, old)
            now[name] = new
    return now == first


def test_levels_are_nested_and_names_are_unique() -> None:
    assert set(QUICK_PROPERTIES) < set(DEFAULT_PROPERTIES)
    assert len({prop.name for prop in DEFAULT_PROPERTIES}) == len(DEFAULT_PROPERTIES)


@pytest.mark.thorough
def test_liveness_never_relies_on_faults_or_operators() -> None:
    for prop in (MASTER_EMERGES, ARMED_IS_THAWED):
        ground = GroundModel(build_cluster_model(prop.config, TABLES))
        groups = [group for assumption in prop.assumptions for group in assumption.groups(ground, TABLES)]
        for group in groups:
            names = {instance.action.name for instance in ground.instances if group.instances(instance)}
            events = {name for name in names if name.startswith("world.")}
            assert events <= {"world.time_passes", "world.watchdog_resets", "world.lrm_starts"}
            if group.strong:
                assert not names & {f"crm.master.choose_changes disarm.{row}" for row in COMMAND_ROWS}


COMMAND_ROWS = ("armed.request", "deferred.arm", "disarming.arm", "disarmed.arm")


# --------------------------------------------------------------------------------------------------- NoNeedlessReset


@pytest.mark.thorough
def test_connected_nodes_are_not_reset() -> None:
    check = explore_config(STEADY, TABLES)
    assert_passed(check)
    assert check.reached == {"update": True, "thaw": True}
    assert check.fired["lrm.active.deadline_passed"] > 0, "fault episodes do lead to resets"


@pytest.mark.slow
@pytest.mark.parametrize("wrong", RESETTING, ids=lambda wrong: wrong.name)
def test_tables_that_reset_connected_nodes_fail(wrong: WrongProtocol) -> None:
    check = explore_config(STEADY, wrong.build_tables())
    assert [violation.property for violation in check.violations] == ["NoNeedlessReset"]
    justified = [
        step.changes["reset_justified[0]"][1]
        for step in check.violations[0].steps
        if "reset_justified[0]" in step.changes
    ]
    assert justified[-1:] in ([], ["no"])


def test_fault_episode_fields_exist_only_with_fault_episodes() -> None:
    model = build_cluster_model(CONFIGS_BY_NAME["failover"], TABLES)
    assert not {"fault", "round_due", "reset_justified"} & model.fields.keys()
    assert not any(action.name.startswith("world.node_is") for action in model.actions)
    assert {"fault", "round_due", "reset_justified"} <= build_cluster_model(STEADY, TABLES).fields.keys()
