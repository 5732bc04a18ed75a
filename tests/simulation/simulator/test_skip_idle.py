"""Skipping idle time changes nothing."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from hacore_lab.sim import skip_idle
from hacore_lab.sim.faults.fault_injection import TIMING, FaultRun
from hacore_lab.sim.simulator import Simulator
from hacore_lab.sim.skip_idle import advance
from tests.simulation.daemons.simulated_cluster import SIDS, SimulatedCluster
from tests.simulation.tracing import traced_in_long_tests

pytestmark = traced_in_long_tests


@pytest.mark.thorough
@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.search) for seed in range(1, 50))])
def test_simulated_idle_time_changes_nothing(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """This holds for every state after faults: maintenance, services in error or frozen, a disarmed cluster."""
    idle_times_s = []

    def simulate_idle_time(sim: Simulator, duration_s: float) -> None:
        before = skip_idle.state_fingerprint(sim)
        sim.run(min(duration_s, 60.0))
        assert skip_idle.state_fingerprint(sim) == before
        idle_times_s.append(duration_s)

    monkeypatch.setattr(skip_idle, "skip_idle_time", simulate_idle_time)
    timing = replace(TIMING, crash_window_s=10.0, max_start_pause_s=5.0)
    FaultRun(seed, duration_s=400.0, timing=timing).run()
    assert len(idle_times_s) > 1


def test_failover_after_idle_time_takes_as_long_as_ever() -> None:
    """The cluster was idle for more than a week, which is skipped."""
    cluster = SimulatedCluster(timing=TIMING)
    advance(cluster.sim, 1e6)
    assert cluster.sim.skipped_s > 1e6 - 30
    assert cluster.boot_numbers() == [1, 1, 1]
    sid, name = cluster.find_service_off_master()
    cluster.power_off(name)
    assert TIMING.lock_ttl_s < cluster.wait_for_running(sid, within_s=60) <= TIMING.failover_s + 0.5
    assert cluster.is_running(*SIDS)


@pytest.mark.thorough
@pytest.mark.parametrize("event", ["cut", "failover", "hang"])
def test_time_with_pending_events_is_not_skipped(event: str) -> None:
    cluster = SimulatedCluster(timing=TIMING)
    sid, name = cluster.find_service_off_master()
    if event == "cut":
        cluster.cut(name)
        cluster.sim.schedule(300, cluster.heal, name)
    elif event == "failover":
        cluster.power_off(name)
    else:
        cluster.services.hanging.add(sid)
        cluster.give_command(f"relocate {sid} {cluster.find_master()}")
    advance(cluster.sim, 24.0)
    assert cluster.sim.skipped_s == 0
    advance(cluster.sim, 1000.0)
    assert cluster.sim.skipped_s > 500


@pytest.mark.thorough
def test_isolation_is_not_skipped_while_peers_extend_the_lease() -> None:
    cluster = SimulatedCluster(timing=replace(TIMING, isolation_s=30.0))
    sid, name = cluster.find_service_off_master()
    cluster.nodes[name].store_refuses = True
    advance(cluster.sim, 50.0)
    assert cluster.find_nodes(sid) not in ([], [name])


def test_outage_of_the_store_is_skipped() -> None:
    cluster = SimulatedCluster(timing=TIMING)
    for node in cluster.nodes.values():
        node.store_refuses = True
    advance(cluster.sim, 1000.0)
    assert cluster.sim.skipped_s > 900
    cluster.assert_running(10, *SIDS)
