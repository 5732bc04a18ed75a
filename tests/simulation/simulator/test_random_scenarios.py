"""With hacore's tables, random scenarios are safe, converge, and pass the trace check."""

import pytest
from hypothesis import HealthCheck, given, settings

from hacore_lab.sim.scenario_format import NodeAtStart, Scenario, ServiceAtStart
from tests.simulation.simulator.scenarios import NODES, random_scenarios, run_with_hacore


@pytest.mark.thorough
@settings(max_examples=2, suppress_health_check=[*HealthCheck])
@given(random_scenarios())
def test_random_scenario_is_safe_and_converges(scenario: Scenario) -> None:
    run_with_hacore(scenario)


def test_cluster_without_power_has_converged() -> None:
    commands = [[f"power {node} {power}" for node in NODES] for power in ("on", "off")]
    services = {"vm:1": ServiceAtStart("n1", "started")}
    run_with_hacore(Scenario(dict.fromkeys(NODES, NodeAtStart()), commands, services=services))


@pytest.mark.search
@pytest.mark.timeout(3600)
@settings(max_examples=100, suppress_health_check=[*HealthCheck])
@given(random_scenarios())
def test_many_random_scenarios_are_safe_and_converge(scenario: Scenario) -> None:
    run_with_hacore(scenario)
