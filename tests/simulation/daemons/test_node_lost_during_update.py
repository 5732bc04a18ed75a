"""A node fails while its LRM is being updated: its services are frozen, and it is unknown whether they run."""

from __future__ import annotations

import pytest

from hacore.core.protocol.durations import Timing
from hacore_lab.sim.node_links import fencing_setting
from tests.simulation.daemons.simulated_cluster import SimulatedCluster
from tests.simulation.tracing import traced_in_long_tests

pytestmark = traced_in_long_tests


class LostDuringUpdate(SimulatedCluster):
    """A cluster in which n1 has failed just after its services were frozen."""

    def __init__(self) -> None:
        super().__init__(timing=Timing(reboot_s=45))
        self.interrupt_update("n1")
        assert self.service_state("ct:1") == "freeze"
        self.power_off("n1")


def test_recovery_waits_until_an_operator_confirms_that_the_node_is_off() -> None:
    cluster = LostDuringUpdate()
    cluster.assert_state(cluster.timing.reboot_s + 20, "ct:1", "freeze")
    cluster.confirm_off("n1")
    cluster.wait_for_running("ct:1", within_s=10)
    assert cluster.find_nodes("ct:1") != ["n1"]


@pytest.mark.thorough
@pytest.mark.parametrize("first_attempt", ["works", "fails"])
def test_fence_device_replaces_the_operator_when_the_node_is_overdue(first_attempt: str) -> None:
    """Until then the node may still be in the middle of its update. A power-off that fails is repeated."""
    cluster = LostDuringUpdate()
    cluster.set_settings(fencing=fencing_setting(cluster.nodes))
    reboot_s, devices = cluster.timing.reboot_s, cluster.sim.fence_devices
    devices.behaviours = [first_attempt]
    cluster.assert_state(reboot_s - 10, "ct:1", "freeze")
    cluster.run(30)
    assert cluster.is_running("ct:1") == (first_attempt == "works")
    devices.behaviours = ["works"]
    cluster.wait_for_running("ct:1", within_s=reboot_s)
    assert cluster.find_nodes("ct:1") != ["n1"]


def test_confirmation_is_refused_for_a_node_that_was_just_online() -> None:
    cluster = LostDuringUpdate()
    cluster.confirm_off("n1")
    cluster.wait_until(10, cluster.read_refusals)
    assert "online" in cluster.read_refusals()[0]
    assert cluster.service_state("ct:1") == "freeze"


def test_outdated_confirmation_is_refused() -> None:
    """The confirmation is from before the node returned, and is processed after the node has failed again."""
    cluster = LostDuringUpdate()
    cluster.run(30)
    revision = cluster.sim.store["lock/agent/n1"].revision
    cluster.nodes["n1"].disabled_daemons.clear()
    cluster.boot("n1")
    cluster.wait_for_running("ct:1")
    cluster.power_off("n1")
    cluster.assert_never(8, lambda: cluster.service_state("ct:1") == "recovery")
    cluster.give_command(f"confirm-off n1 {revision}")
    cluster.wait_until(10, cluster.read_refusals)
    assert "has been running since it was confirmed to be off" in cluster.read_refusals()[0]


def test_no_recovery_while_the_cluster_is_disarmed() -> None:
    cluster = LostDuringUpdate()
    cluster.give("disarm-ha freeze", 30)
    cluster.confirm_off("n1")
    cluster.assert_state(30, "ct:1", "freeze")
