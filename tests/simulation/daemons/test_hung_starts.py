"""A start that does not return ends at its timeout, and the service goes to another node without a second attempt."""

import pytest

from hacore_lab.sim.cluster_state import list_parts
from hacore_lab.sim.part_faults import ANY
from tests.simulation.daemons.simulated_cluster import SimulatedCluster
from tests.simulation.tracing import traced_in_long_tests

pytestmark = [traced_in_long_tests, pytest.mark.thorough]


@pytest.mark.parametrize("sid", ["ct:1", "group:1"])
def test_hung_start_after_a_crash_is_tried_once(sid: str) -> None:
    cluster = SimulatedCluster(sid)
    part = list_parts(sid)[-1]
    cluster.inject("n1", sid, "start", "times_out", part)
    cluster.crash(sid, part)
    cluster.wait_for_recovery(sid, "n1", 120)
    assert cluster.services.driver_calls["start", "n1", sid, part] == 2
    assert not cluster.list_events("service_crash_looping")


def test_start_that_hangs_everywhere_is_never_given_up() -> None:
    cluster = SimulatedCluster("ct:1")
    cluster.inject(ANY, "ct:1", "start", "times_out")
    cluster.crash("ct:1")
    cluster.wait_until(200, lambda: cluster.read_record("ct:1").get("failed_cycles"))
    assert [cluster.services.driver_calls["start", node, "ct:1", "ct:1"] for node in cluster.nodes] == [2, 1, 1]
    cluster.services.faults.operations.clear()
    cluster.wait_for_running("ct:1", within_s=60)
