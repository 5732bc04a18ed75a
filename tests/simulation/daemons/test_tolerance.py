"""Services survive what the timing promises: outages of the network, pauses, and a slow store."""

from __future__ import annotations

import pytest

from hacore.core.protocol.durations import PRESETS, Timing
from hacore.node.config.store_backends import EtcdBackend
from hacore_lab.sim.faults.fault_injection import assign_round_robin
from hacore_lab.sim.node_links import fencing_setting
from hacore_lab.sim.simulator import Simulator
from tests.simulation.daemons.simulated_cluster import SimulatedCluster, list_seeds

SEEDS = list_seeds(4)
SERVICES = assign_round_robin(6, 3)


class EtcdCluster(SimulatedCluster):
    """A cluster with etcd's timing, whose nodes have not booted yet."""

    def __init__(self, seed: int, preset: str) -> None:
        self.attach(Simulator(seed, timing=Timing.from_settings({**EtcdBackend.timing, **PRESETS[preset]})))


class BusyCluster(EtcdCluster):
    """A cluster with the preset `fast` that has started 120 services. Its LRMs take 0.15 s per new thread."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed, "fast")
        self.sim.thread_start_s = 0.15
        self.sim.start_cluster({f"proc:s{number}": f"n{number % 3 + 1}" for number in range(120)})
        self.wait_for_processes()

    def wait_for_processes(self) -> None:
        self.wait_until(120, lambda: sum(len(node.running) for node in self.nodes.values()) == 120)


def start_cluster(
    seed: int, preset: str = "default", *, delay_s: float = 0.0, adapts: bool = True, **settings: str
) -> EtcdCluster:
    """Return a cluster after a minute at most, at a moment of a round that depends on the seed."""
    cluster = EtcdCluster(seed, preset)
    sim = cluster.sim
    sim.store_delay_s, sim.adapts_timeouts = delay_s, adapts
    sim.start_cluster(SERVICES, **settings)
    sim.run(60, lambda: cluster.is_running(*SERVICES))
    sim.run(2 + sim.rng.random())
    return cluster


@pytest.mark.thorough
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("names", ["n1 n2 n3", "n1", "n2", "n3"])
@pytest.mark.parametrize("preset", ["default", pytest.param("switch-reboot", marks=pytest.mark.slow)])
def test_outage_is_survived(seed: int, names: str, preset: str) -> None:
    cluster = start_cluster(seed, preset)
    cluster.cut_briefly(cluster.timing.outage_s, *names.split())
    assert not cluster.is_disturbed(cluster.timing.outage_s + 2 * cluster.timing.failover_s)


@pytest.mark.parametrize("seed", SEEDS)
def test_outage_is_survived_although_the_store_returns_later(seed: int) -> None:
    cluster = start_cluster(seed)
    cluster.cut_briefly(cluster.timing.outage_s, *cluster.nodes)
    cluster.lose_store()
    assert not cluster.is_disturbed(cluster.timing.failover_s)


@pytest.mark.parametrize(("preset", "duration_s"), [("fast", 8), ("default", 13)])
def test_longer_outage_kills_the_services(preset: str, duration_s: float) -> None:
    """The outage is longer than the lease, even if it begins just after a renewal."""
    cluster = start_cluster(0, preset)
    cluster.cut_briefly(duration_s, *cluster.nodes)
    assert cluster.is_disturbed(duration_s)


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("preset", ["default", "fast"])
def test_pause_is_survived_unless_the_preset_is_fast(seed: int, preset: str) -> None:
    cluster = start_cluster(seed, preset)
    for daemon in cluster.nodes[f"n{seed % 3 + 1}"].daemons.values():
        cluster.sim.pause(daemon, PRESETS["default"]["pause_s"])
    assert cluster.is_disturbed(cluster.timing.failover_s) == (preset == "fast")


@pytest.mark.thorough
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("behaviour", ["works", "fails", "late"])
@pytest.mark.parametrize("fault", ["cut n1 n2 n3", "cut n1", "cut n2", "cut n3", "pause n1", "pause n2", "pause n3"])
def test_outage_and_pause_are_survived_with_fence_devices(seed: int, behaviour: str, fault: str) -> None:
    cluster = start_cluster(seed)
    cluster.set_settings(fencing=fencing_setting(cluster.nodes))
    cluster.sim.fence_devices.behaviours = [behaviour]
    cluster.run(cluster.timing.heartbeat_s)
    kind, *names = fault.split()
    if kind == "cut":
        cluster.cut_briefly(cluster.timing.outage_s, *names)
    else:
        for daemon in cluster.nodes[names[0]].daemons.values():
            cluster.sim.pause(daemon, cluster.timing.pause_s)
    assert not cluster.is_disturbed(cluster.timing.outage_s + cluster.timing.failover_s)
    assert not cluster.list_events("found_off", "fence_started", "power_off_asked")


@pytest.mark.thorough
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("delay_s", [0.3, 0.55])
def test_services_start_and_fail_over_on_a_slow_store(seed: int, delay_s: float) -> None:
    cluster = start_cluster(seed, delay_s=delay_s)
    cluster.power_off(cluster.find_master())
    assert not cluster.is_disturbed(60)
    assert cluster.is_running(*SERVICES)


def test_fixed_timeout_starts_nothing_on_a_slow_store() -> None:
    cluster = start_cluster(0, delay_s=0.3, adapts=False)
    assert not any(node.running for node in cluster.nodes.values())


@pytest.mark.parametrize("seed", SEEDS)
def test_store_that_becomes_slow_disturbs_nothing_while_a_peer_is_down(seed: int) -> None:
    cluster = start_cluster(seed)
    cluster.power_off("n3")
    cluster.sim.store_delay_s = 0.55
    assert not cluster.is_disturbed(60)


@pytest.mark.thorough
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("delay_s", [0.55, 1.1])
def test_long_calls_do_not_prevent_lease_extension(seed: int, delay_s: float) -> None:
    cluster = start_cluster(seed, delay_s=delay_s)
    cluster.lose_store()
    assert not cluster.is_disturbed(60)


@pytest.mark.thorough
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize(("preset", "delay_s"), [("default", 0.55), ("fast", 0.15)])
def test_long_calls_leave_time_to_kill_the_services(seed: int, preset: str, delay_s: float) -> None:
    cluster = start_cluster(seed, preset, delay_s=delay_s, if_isolated="kill")
    cluster.cut("n2")
    cluster.run(2 * cluster.timing.failover_s)
    node = cluster.nodes["n2"]
    assert (node.running, node.boot_number, node.powered) == (set(), 1, True)


@pytest.mark.thorough
@pytest.mark.parametrize("seed", SEEDS)
def test_busy_nodes_keep_their_locks_during_starts_a_failover_and_an_outage(seed: int) -> None:
    cluster = BusyCluster(seed)
    cluster.power_off("n3")
    cluster.wait_for_processes()
    cluster.lose_store()
    assert not cluster.is_disturbed(20)
    assert not cluster.count_resets()


@pytest.mark.thorough
def test_busy_node_keeps_its_lock_while_it_stops_many_copies() -> None:
    cluster = BusyCluster(0)
    node = cluster.nodes["n3"]
    node.copies.update(sorted(cluster.nodes["n1"].running))
    cluster.sim.reload(node)  # the next LRM searches for all services at once
    cluster.wait_until(120, lambda: not node.copies)
    assert (node.boot_number, node.powered) == (1, True)
