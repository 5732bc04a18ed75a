"""A node fails while its LRM is being updated: its services are frozen, and it is unknown whether they run."""

from __future__ import annotations

import pytest

from hacore.core.documents.schema import SETTINGS
from hacore.core.protocol.durations import Timing
from hacore_lab.sim.node_links import fencing_setting
from tests.simulation.daemons.simulated_cluster import SimulatedCluster
from tests.simulation.tracing import traced_in_long_tests

pytestmark = traced_in_long_tests


class LostDuringUpdate(SimulatedCluster):
    """A cluster in which n1 has failed just after its services were frozen."""

    def __init__(self) -> None:
        super().__init__(timing=Timing(reboot_s=45))
        self.sim.nodes["n1"].disabled_daemons.add("lrm")
        self.sim.send_signal(self.sim.nodes["n1"], "lrm", "restart")
        self.wait_until(30, lambda: "lrm" not in self.sim.nodes["n1"].daemons)
        assert self.operator.service_state("ct:1") == "freeze"
        self.sim.power_off("n1", "power")

    def read_refusals(self) -> list[str]:
        return [refusal["reason"] for refusal in self.operator.status.get("refusals", [])]


def test_recovery_waits_until_an_operator_confirms_that_the_node_is_off() -> None:
    cluster = LostDuringUpdate()
    cluster.assert_never(cluster.sim.timing.reboot_s + 20, lambda: cluster.operator.service_state("ct:1") != "freeze")
    cluster.operator.confirm_off("n1")
    cluster.wait_until(10, lambda: cluster.operator.is_running("ct:1"))
    assert cluster.operator.find_nodes("ct:1") != ["n1"]


@pytest.mark.thorough
@pytest.mark.parametrize("first_attempt", ["works", "fails"])
def test_fence_device_replaces_the_operator_when_the_node_is_overdue(first_attempt: str) -> None:
    """Until then the node may still be in the middle of its update. A power-off that fails is repeated."""
    cluster = LostDuringUpdate()
    cluster.sim.write(SETTINGS, {"fencing": fencing_setting(cluster.sim.nodes)})
    reboot_s, devices = cluster.sim.timing.reboot_s, cluster.sim.handler.fence_devices
    devices.behaviours = [first_attempt]
    cluster.assert_never(reboot_s - 10, lambda: cluster.operator.service_state("ct:1") != "freeze")
    cluster.sim.run(30)
    assert cluster.operator.is_running("ct:1") == (first_attempt == "works")
    devices.behaviours = ["works"]
    cluster.wait_until(reboot_s, lambda: cluster.operator.is_running("ct:1"))
    assert cluster.operator.find_nodes("ct:1") != ["n1"]


def test_confirmation_is_refused_for_a_node_that_was_just_online() -> None:
    cluster = LostDuringUpdate()
    cluster.operator.confirm_off("n1")
    cluster.wait_until(10, lambda: bool(cluster.read_refusals()))
    assert "online" in cluster.read_refusals()[0]
    assert cluster.operator.service_state("ct:1") == "freeze"


def test_outdated_confirmation_is_refused() -> None:
    """The confirmation is from before the node returned, and is processed after the node has failed again."""
    cluster = LostDuringUpdate()
    cluster.sim.run(30)
    revision = cluster.sim.store["lock/agent/n1"].revision
    cluster.sim.nodes["n1"].disabled_daemons.clear()
    cluster.sim.boot("n1")
    cluster.wait_until(30, lambda: cluster.operator.is_running("ct:1"))
    cluster.sim.power_off("n1", "power")
    cluster.assert_never(8, lambda: cluster.operator.service_state("ct:1") == "recovery")
    cluster.operator.give_command(f"confirm-off n1 {revision}")
    cluster.wait_until(10, lambda: bool(cluster.read_refusals()))
    assert "has been running since it was confirmed to be off" in cluster.read_refusals()[0]


def test_no_recovery_while_the_cluster_is_disarmed() -> None:
    cluster = LostDuringUpdate()
    cluster.operator.give_command("disarm-ha freeze")
    cluster.sim.run(30)
    cluster.operator.confirm_off("n1")
    cluster.assert_never(30, lambda: cluster.operator.service_state("ct:1") != "freeze")
