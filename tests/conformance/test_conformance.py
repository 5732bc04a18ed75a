"""In simulated runs, each fact and step of the real daemons agrees with its formula in the proved model.

After a disagreement, fix the code, or the model and its proof, or add the case to limits.py. Map a new field of the
model in documents.py or in a monitor; otherwise it keeps the value that the model's actions give it.
"""

from __future__ import annotations

from collections.abc import Callable

import pytest

from hacore.core.protocol.catalog import TABLES
from model_check.language.expr import FALSE, TRUE
from tests.conformance.compared_run import compare_run
from tests.conformance.comparison import Comparison
from tests.conformance.formulas import load_formulas
from tests.conformance.limits import (
    CONSTANT_FACTS,
    DIFFERENCES,
    OPEN_FACTS,
    UNCOMPARED_FIELDS,
    list_names,
)
from tests.conformance.scenarios import SCENARIOS, ComparedCluster

pytestmark = pytest.mark.thorough
SLOW_SEEDS = 100


@pytest.mark.parametrize("seed", [1, 2])
def test_random_run_agrees_with_the_model(seed: int) -> None:
    compare_run(seed, Comparison(DIFFERENCES))


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_scenario_agrees_with_the_model(scenario: Callable[[ComparedCluster], None]) -> None:
    scenario(ComparedCluster(Comparison(DIFFERENCES)))


def test_open_and_constant_facts_are_listed() -> None:
    facts = load_formulas().facts.items()
    assert {name for name, it in facts if it.may is TRUE and it.must is FALSE} == list_names(OPEN_FACTS)
    assert {name for name, it in facts if it.may is FALSE or it.must is TRUE} == list_names(CONSTANT_FACTS)


@pytest.fixture(scope="module")
def compared() -> Comparison:
    """What was compared in all scenarios and many seeds."""
    comparison = Comparison(DIFFERENCES)
    for scenario in SCENARIOS:
        scenario(ComparedCluster(comparison))
    for seed in range(SLOW_SEEDS):
        compare_run(seed, comparison)
    return comparison


@pytest.mark.slow
def test_each_compared_fact_is_seen_true_and_false(compared: Comparison) -> None:
    names = load_formulas().facts.keys() - list_names(OPEN_FACTS) - list_names(CONSTANT_FACTS)
    assert {(name, value) for name in names for value in (True, False)} - compared.facts == set()


@pytest.mark.slow
def test_each_field_is_compared_or_listed(compared: Comparison) -> None:
    assert load_formulas().fields.keys() - compared.fields == list_names(UNCOMPARED_FIELDS)


@pytest.mark.slow
def test_each_action_is_compared(compared: Comparison) -> None:
    rows = [row for table in load_formulas().semantics for row in TABLES[table].rows]
    seen = {action.name for row in rows if row.id in compared.rows for action in row.do}
    assert {action.name for row in rows for action in row.do} - seen == set()


@pytest.mark.slow
def test_each_known_difference_occurs(compared: Comparison) -> None:
    assert [difference.reason for difference in DIFFERENCES if difference not in compared.differences] == []
