"""Services survive what the timing promises: outages of the network, pauses, and a slow store."""

from __future__ import annotations

from functools import partial

import pytest

from hacore.core.protocol.durations import PRESETS, Timing
from hacore.node.config.store_backends import EtcdBackend
from hacore_lab.sim.faults.fault_injection import assign_round_robin
from hacore_lab.sim.operators import Operator
from hacore_lab.sim.simulator import Simulator
from tests.simulation.daemons.simulated_cluster import list_seeds

SEEDS = list_seeds(4)
SERVICES = assign_round_robin(6, 3)


def start_cluster(
    seed: int, preset: str = "default", *, delay_s: float = 0.0, adapts: bool = True, **settings: str
) -> Simulator:
    """Return a cluster with etcd's timing after a minute at most, at a moment of a round that depends on the seed."""
    sim = Simulator(seed, timing=Timing.from_settings({**EtcdBackend.timing, **PRESETS[preset]}))
    sim.store_delay_s, sim.adapts_timeouts = delay_s, adapts
    sim.start_cluster(SERVICES, **settings)
    sim.run(60, lambda: Operator(sim).is_running(*SERVICES))
    sim.run(2 + sim.rng.random())
    return sim


def is_disturbed(sim: Simulator, duration_s: float) -> bool:
    """Run the cluster, and return whether a service stops meanwhile."""
    before = {name: node.running.copy() for name, node in sim.nodes.items() if node.powered}
    assert all(before.values())
    return sim.run(duration_s, lambda: any(not sids <= sim.nodes[name].running for name, sids in before.items()))


def cut_network(sim: Simulator, names: str, duration_s: float) -> None:
    for name in names.split():
        sim.cut(name)
        sim.schedule(duration_s, partial(sim.heal, name))


@pytest.mark.thorough
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("names", ["n1 n2 n3", "n1", "n2", "n3"])
@pytest.mark.parametrize("preset", ["default", pytest.param("switch-reboot", marks=pytest.mark.slow)])
def test_outage_is_survived(seed: int, names: str, preset: str) -> None:
    sim = start_cluster(seed, preset)
    cut_network(sim, names, sim.timing.outage_s)
    assert not is_disturbed(sim, sim.timing.outage_s + 2 * sim.timing.failover_s)


@pytest.mark.parametrize("seed", SEEDS)
def test_outage_is_survived_although_the_store_returns_later(seed: int) -> None:
    sim = start_cluster(seed)
    cut_network(sim, "n1 n2 n3", sim.timing.outage_s)
    for node in sim.nodes.values():
        node.store_fails = True
    assert not is_disturbed(sim, sim.timing.failover_s)


@pytest.mark.parametrize(("preset", "duration_s"), [("fast", 8), ("default", 12)])
def test_longer_outage_kills_the_services(preset: str, duration_s: float) -> None:
    sim = start_cluster(0, preset)
    cut_network(sim, "n1 n2 n3", duration_s)
    assert is_disturbed(sim, duration_s)


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("preset", ["default", "fast"])
def test_pause_is_survived_unless_the_preset_is_fast(seed: int, preset: str) -> None:
    sim = start_cluster(seed, preset)
    for daemon in sim.nodes[f"n{seed % 3 + 1}"].daemons.values():
        sim.pause(daemon, PRESETS["default"]["pause_s"])
    assert is_disturbed(sim, sim.timing.failover_s) == (preset == "fast")


@pytest.mark.thorough
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("delay_s", [0.3, 0.55])
def test_services_start_and_fail_over_on_a_slow_store(seed: int, delay_s: float) -> None:
    sim = start_cluster(seed, delay_s=delay_s)
    sim.power_off(Operator(sim).find_master(), "power")
    assert not is_disturbed(sim, 60)
    assert Operator(sim).is_running(*SERVICES)


def test_fixed_timeout_starts_nothing_on_a_slow_store() -> None:
    sim = start_cluster(0, delay_s=0.3, adapts=False)
    assert not any(node.running for node in sim.nodes.values())


@pytest.mark.parametrize("seed", SEEDS)
def test_store_that_becomes_slow_disturbs_nothing_while_a_peer_is_down(seed: int) -> None:
    sim = start_cluster(seed)
    sim.power_off("n3", "power")
    sim.store_delay_s = 0.55
    assert not is_disturbed(sim, 60)


@pytest.mark.thorough
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("delay_s", [0.55, 1.1])
def test_long_calls_do_not_prevent_lease_extension(seed: int, delay_s: float) -> None:
    sim = start_cluster(seed, delay_s=delay_s)
    for node in sim.nodes.values():
        node.store_fails = True
    assert not is_disturbed(sim, 60)


@pytest.mark.thorough
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize(("preset", "delay_s"), [("default", 0.55), ("fast", 0.15)])
def test_long_calls_leave_time_to_kill_the_services(seed: int, preset: str, delay_s: float) -> None:
    sim = start_cluster(seed, preset, delay_s=delay_s, if_isolated="kill")
    sim.cut("n2")
    sim.run(2 * sim.timing.failover_s)
    assert (sim.nodes["n2"].running, sim.nodes["n2"].boot_number, sim.nodes["n2"].powered) == (set(), 1, True)


def start_busy_cluster(seed: int) -> tuple[Simulator, dict[str, str]]:
    """Return a cluster with the preset `fast` that has just got 120 services. Its LRMs take 0.15 s per new thread."""
    sim = Simulator(seed, timing=Timing.from_settings({**EtcdBackend.timing, **PRESETS["fast"]}))
    sim.thread_start_s = 0.15
    services = {f"proc:s{number}": f"n{number % 3 + 1}" for number in range(120)}
    sim.start_cluster(services)
    return sim, services


@pytest.mark.thorough
@pytest.mark.parametrize("seed", SEEDS)
def test_busy_nodes_keep_their_locks_during_starts_a_failover_and_an_outage(seed: int) -> None:
    sim, services = start_busy_cluster(seed)
    assert sim.run(120, lambda: sum(len(node.running) for node in sim.nodes.values()) == len(services))
    sim.power_off("n3", "power")
    assert sim.run(120, lambda: sum(len(node.running) for node in sim.nodes.values()) == len(services))
    for node in sim.nodes.values():
        node.store_fails = True
    assert not is_disturbed(sim, 20)
    assert [node.boot_number for node in sim.nodes.values()] == [1, 1, 1]


@pytest.mark.thorough
def test_busy_node_keeps_its_lock_while_it_stops_many_copies() -> None:
    sim, services = start_busy_cluster(0)
    assert sim.run(120, lambda: sum(len(node.running) for node in sim.nodes.values()) == len(services))
    node = sim.nodes["n3"]
    node.copies.update(sorted(sim.nodes["n1"].running))
    sim.reload(node)  # the next LRM searches for all services at once
    assert sim.run(120, lambda: not node.copies)
    assert (node.boot_number, node.powered) == (1, True)
