"""Random scenarios with the profile ``pve``: every run ends, and no service runs on two nodes. There are no disarms."""

from collections.abc import Iterator
from unittest.mock import patch

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from hacore.pve.lockstep.daemon_slots import DaemonSlot
from hacore.pve.lockstep.simulator import LockstepSimulator
from hacore.sim.scenario import NodeAtStart, Scenario, ServiceAtStart
from hacore.sim.services import Services

NODES = ("n1", "n2", "n3")
SIDS = ("vm:1", "ct:2", "fa:0110")

nodes, sids = st.sampled_from(NODES), st.sampled_from(SIDS)
commands = st.one_of(
    st.builds("power {} {}".format, nodes, st.sampled_from(["on", "off"])),
    st.builds("network {} {}".format, nodes, st.sampled_from(["on", "off"])),
    st.builds("{} {}".format, st.sampled_from(["reboot", "shutdown", "restart-lrm"]), nodes),
    st.builds("crm {} {}-node-maintenance".format, nodes, st.sampled_from(["enable", "disable"])),
    st.builds("service {} {}".format, sids, st.sampled_from(["started", "stopped", "disabled", "stop 0"])),
    st.builds("service {} {} {}".format, sids, st.sampled_from(["migrate", "relocate"]), nodes),
    st.builds("cfs {} update {}".format, nodes, st.sampled_from(["work", "fail"])),
    st.builds("delay {}".format, st.sampled_from([50, 200])),
)


@st.composite
def scenarios(draw: st.DrawFn) -> Scenario:
    """Draw a scenario, which powers on all nodes first. A minimal failing one can be saved as a scenario file."""
    services = {sid: ServiceAtStart(draw(nodes), draw(st.sampled_from(["started", "stopped"]))) for sid in SIDS}
    later = draw(st.lists(st.lists(commands, min_size=1, max_size=2), max_size=4))
    policy = draw(st.sampled_from(["conditional", "freeze", "failover", "migrate"]))
    return Scenario(
        dict.fromkeys(NODES, NodeAtStart()),
        [[f"power {node} on" for node in NODES], *later],
        services=services,
        settings={"ha": {"shutdown_policy": policy}},
    )


def find_duplicates(running: dict[str, set[str]]) -> Iterator[str]:
    """Yield the services that run on more than one node."""
    return (sid for sid in SIDS if sum(sid in here for here in running.values()) > 1)


class CheckedSimulator(LockstepSimulator):
    """Checks after every round that no service runs on two nodes."""

    def _run_round(self, slot: DaemonSlot) -> None:
        super()._run_round(slot)
        assert not [*find_duplicates(self.hardware.services.running)], f"at {self.now_s} s: {self.scenario.commands}"


def run(scenario: Scenario) -> None:
    """Run a scenario. Raises ScenarioError if it does not end."""
    CheckedSimulator(scenario).run()


@settings(max_examples=8, suppress_health_check=[*HealthCheck])
@given(scenarios())
def test_no_service_runs_on_two_nodes(scenario: Scenario) -> None:
    run(scenario)


@pytest.mark.slow
@pytest.mark.timeout(3600)
@settings(max_examples=500, suppress_health_check=[*HealthCheck])
@given(scenarios())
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
