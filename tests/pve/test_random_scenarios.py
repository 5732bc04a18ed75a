"""Random scenarios with the imitation of Proxmox VE HA: every run ends, and no service runs on two nodes.

There are no disarms.
"""

from unittest.mock import patch

import pytest
from hypothesis import HealthCheck, given, settings

from hacore_lab.sim.cluster_state import Services
from hacore_lab.sim.scenario_format import NodeAtStart, Scenario, ServiceAtStart
from tests.pve.lockstep_simulator import LockstepSimulator
from tests.simulation.simulator.scenarios import NODES, random_scenarios


def run(scenario: Scenario) -> None:
    """Run a scenario. Raises ScenarioError if it does not end."""
    simulator = LockstepSimulator(scenario)
    simulator.run()
    assert "SingleOwner" not in simulator.hardware.violation_log.violations, scenario.commands


@settings(max_examples=4, suppress_health_check=[*HealthCheck])
@given(random_scenarios())
def test_no_service_runs_on_two_nodes(scenario: Scenario) -> None:
    run(scenario)


@pytest.mark.search
@pytest.mark.timeout(3600)
@settings(max_examples=500, suppress_health_check=[*HealthCheck])
@given(random_scenarios())
def test_no_service_runs_on_two_nodes_in_many_scenarios(scenario: Scenario) -> None:
    run(scenario)


def test_services_that_survive_a_power_loss_are_detected() -> None:
    """They would run on the dead node and where they are recovered."""
    scenario = Scenario(
        dict.fromkeys(NODES, NodeAtStart()),
        [[f"power {node} on" for node in NODES], ["power n3 off"]],
        services={"vm:1": ServiceAtStart("n3", "started")},
    )
    run(scenario)
    with patch.object(Services, "end_all"), pytest.raises(AssertionError, match="power n3 off"):
        run(scenario)
