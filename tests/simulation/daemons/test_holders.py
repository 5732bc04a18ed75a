"""A guest that was moved without hacore to a node that is lost waits until that node is verified to be off."""

from dataclasses import replace

from hacore.documents.schema import SETTINGS
from hacore.protocol.requests import CollectOutcomes, Request
from hacore.protocol.timing import Timing
from hacore.sim.handlers.fence_devices import fencing_setting
from hacore.sim.state.processes import Process
from tests.simulation.daemons.simulated_cluster import SimulatedCluster
from tests.simulation.tracing import traced_in_long_tests

pytestmark = traced_in_long_tests
SID = "vm:1"


def move_to_n3(cluster: SimulatedCluster) -> None:
    """Simulated services have no holder, so it is added to the outcome here, as a real host does."""

    def add_holder(lrm: Process, request: Request[object]) -> None:
        if isinstance(request, CollectOutcomes):
            lrm.outcomes = [replace(end, holder="n3") if end.code == "down" else end for end in lrm.outcomes]

    cluster.sim.run(5)
    cluster.sim.before_request = add_holder
    cluster.sim.nodes["n1"].running.discard(SID)
    cluster.wait_until(30, lambda: cluster.operator.service_state(SID) == "new")


def test_only_a_confirmation_after_the_move_counts() -> None:
    cluster = SimulatedCluster(SID)
    cluster.sim.power_off("n3", "power")
    cluster.sim.run(20)
    cluster.operator.confirm_off("n3")
    move_to_n3(cluster)
    cluster.assert_never(40, lambda: cluster.operator.service_state(SID) != "new")
    cluster.operator.confirm_off("n3")
    cluster.wait_until(10, lambda: cluster.operator.is_running(SID))


def test_fencing_device_replaces_the_confirmation() -> None:
    cluster = SimulatedCluster(SID, timing=Timing(reboot_s=30))
    cluster.sim.write(SETTINGS, {"fencing": fencing_setting(cluster.sim.nodes)})
    cluster.sim.cut("n3")
    move_to_n3(cluster)
    cluster.wait_until(600, lambda: cluster.operator.is_running(SID))
    assert not cluster.sim.nodes["n3"].powered
