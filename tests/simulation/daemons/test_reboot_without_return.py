"""A node does not return from an orderly reboot. Its services were stopped before it, so they can start elsewhere."""

from __future__ import annotations

import pytest

from hacore.core.protocol.durations import Timing
from tests.simulation.daemons.simulated_cluster import SIDS, SimulatedCluster
from tests.simulation.tracing import traced_in_long_tests

pytestmark = traced_in_long_tests
TIMING = Timing(reboot_s=45)
"""Shorter than the default, but longer than any failover."""


def reboot_node(returns_after_s: float | None) -> tuple[SimulatedCluster, str, str]:
    """Reboot a node that is not master. Returns the cluster, one of the node's services, and the node."""
    cluster = SimulatedCluster(timing=TIMING)
    sid, name = cluster.find_service_off_master()
    cluster.nodes[name].is_defective = True
    cluster.shut_down(name, "reboot")
    cluster.wait_for_power_off(name, 60)
    assert cluster.service_state(sid) == "freeze"
    if returns_after_s is not None:
        cluster.nodes[name].is_defective = False
        cluster.sim.schedule(returns_after_s, cluster.boot, name)
    return cluster, sid, name


def test_services_start_elsewhere_when_the_node_is_overdue() -> None:
    cluster, sid, name = reboot_node(returns_after_s=None)
    reboot_s = cluster.timing.reboot_s
    waited_s = cluster.wait_for_all(reboot_s + 30)
    assert waited_s > reboot_s - 5
    assert cluster.find_nodes(sid) != [name]


def test_services_wait_for_a_node_that_returns_in_time() -> None:
    cluster, sid, name = reboot_node(returns_after_s=TIMING.reboot_s - 10)
    cluster.wait_for_all(TIMING.reboot_s + 20)
    assert cluster.find_nodes(sid) == [name]


@pytest.mark.thorough
def test_node_that_returns_late_does_not_start_its_services_again() -> None:
    """The simulator checks that no service runs on two nodes."""
    cluster, *_ = reboot_node(returns_after_s=TIMING.reboot_s)
    cluster.run(2 * TIMING.reboot_s)
    assert cluster.is_running(*SIDS)


@pytest.mark.thorough
@pytest.mark.parametrize("state", ["stopped", "disabled"])
def test_services_that_must_not_run_stay_stopped(state: str) -> None:
    cluster, sid, _ = reboot_node(returns_after_s=None)
    cluster.request(sid, state)
    cluster.run(cluster.timing.reboot_s + 30)
    assert cluster.service_state(sid) == "stopped"
    assert cluster.find_nodes(sid) == []
