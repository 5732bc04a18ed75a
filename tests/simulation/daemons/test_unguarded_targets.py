"""A live move waits until the watchdog guards its target, because nothing else would end the service there."""

from hacore.core.protocol.worker_requests import Migrate
from tests.simulation.daemons.simulated_cluster import SimulatedCluster

VM = "vm:101"


def begin_move_to_paused_target(lock_lifetimes: float) -> tuple[SimulatedCluster, float]:
    """Pause the idle LRM of n2 for this multiple of a lock's lifetime, and return the pause in seconds, too."""
    cluster = SimulatedCluster(VM)
    pause_s = lock_lifetimes * cluster.timing.lock_ttl_s
    cluster.record_calls(Migrate)
    cluster.pause("n2", "lrm", pause_s)
    cluster.begin_move(VM, "n2")
    return cluster, pause_s


def test_live_move_begins_when_its_target_is_guarded() -> None:
    cluster, pause_s = begin_move_to_paused_target(0.8)
    cluster.wait_until(2 * pause_s, lambda: cluster.calls)
    assert cluster.nodes["n2"].armed
    cluster.wait_for_start(VM, "n2")


def test_live_move_is_given_up_if_its_target_stays_unguarded() -> None:
    cluster, pause_s = begin_move_to_paused_target(3)
    cluster.wait_for_state(VM, "started", pause_s / 2)
    assert (cluster.calls, cluster.find_nodes(VM)) == ([], ["n1"])
