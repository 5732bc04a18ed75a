"""An owner record must not keep a service down that the master's protocol would bring back."""

import pytest

from tests.simulation.daemons.simulated_cluster import SimulatedCluster

LATE, SLOW = "ct:late", "ct:slow"


@pytest.mark.parametrize("seed", range(3))
def test_service_whose_start_is_requested_during_a_shutdown_fails_over(seed: int) -> None:
    cluster = SimulatedCluster(LATE, SLOW, seed=seed)
    node = cluster.read_record(LATE)["node"]
    cluster.move(SLOW, node)
    cluster.stop(LATE)
    cluster.nodes[node].worker_delays_s[SLOW] = 3.0
    cluster.shut_down(node)
    cluster.run(1)
    cluster.change(LATE, state="started")
    cluster.wait_for_state(LATE, "started")
    assert cluster.read_record(LATE)["node"] == node
    cluster.wait_for_power_off(node)
    cluster.nodes[node].is_defective = True
    cluster.wait_for_move(LATE, node, 60)


def test_dead_node_is_fenced_for_the_record_of_a_guest_that_has_left_it() -> None:
    guest = "guest:1"
    cluster = SimulatedCluster(guest, "ct:2")
    cluster.power_off("n1")
    cluster.on_row("n3/lrm", "lrm.active.publish", lambda _: cluster.sim.schedule(0.0, cluster.power_off, "n3"))
    cluster.wait_for_start(guest, "n2", 60)
    assert cluster.list_event_nodes("fence_done") == ["n1", "n3"]
