"""Random scenarios with the imitation of Proxmox VE HA: every run ends, and no service runs on two nodes.

There are no disarms.
"""

from collections.abc import Iterator
from unittest.mock import patch

import pytest
from hypothesis import HealthCheck, given, settings

from hacore_lab.sim.cluster_state import Services
from hacore_lab.sim.scenario_format import NodeAtStart, Scenario, ServiceAtStart
from tests.pve.lockstep_simulator import DaemonSlot, LockstepSimulator
from tests.simulation.simulator.scenarios import NODES, SIDS, random_scenarios


def find_duplicates(running: dict[str, set[str]]) -> Iterator[str]:
    """Yield the services that run on more than one node."""
    return (sid for sid in SIDS if sum(sid in here for here in running.values()) > 1)


class CheckedSimulator(LockstepSimulator):
    """Checks after every round that no service runs on two nodes."""

    def _run_round(self, slot: DaemonSlot) -> None:
        super()._run_round(slot)
        duplicates = [*find_duplicates(self.hardware.services.running)]
        assert not duplicates, f"at {self.hardware.now_s} s: {self.scenario.commands}"


def run(scenario: Scenario) -> None:
    """Run a scenario. Raises ScenarioError if it does not end."""
    CheckedSimulator(scenario).run()


@settings(max_examples=4, suppress_health_check=[*HealthCheck])
@given(random_scenarios())
def test_no_service_runs_on_two_nodes(scenario: Scenario) -> None:
    run(scenario)


@pytest.mark.slow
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
