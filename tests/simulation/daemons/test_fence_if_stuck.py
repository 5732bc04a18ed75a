"""A service cannot be stopped. If it is configured so, its node is fenced, and the service ends with it."""

from __future__ import annotations

import pytest

from hacore.core.documents.resources import Resource
from tests.simulation.daemons.simulated_cluster import SimulatedCluster
from tests.simulation.tracing import traced_in_long_tests

pytestmark = traced_in_long_tests


def make_cluster(*, fence_if_stuck: bool) -> SimulatedCluster:
    """Return a cluster in which ct:1 on n1 cannot be stopped."""
    cluster = SimulatedCluster()
    cluster.configure("ct:1", Resource("n1", fence_if_stuck=fence_if_stuck))
    cluster.block_stops("ct:1")
    return cluster


@pytest.mark.thorough
@pytest.mark.parametrize("fence_if_stuck", [False, True])
def test_stop(fence_if_stuck: bool) -> None:
    cluster = make_cluster(fence_if_stuck=fence_if_stuck)
    cluster.request("ct:1", "stopped")
    cluster.run(60)
    assert cluster.service_state("ct:1") == ("stopped" if fence_if_stuck else "error")
    assert cluster.find_nodes("ct:1") == ([] if fence_if_stuck else ["n1"])
    assert cluster.nodes["n1"].boot_number == (2 if fence_if_stuck else 1)


def test_move() -> None:
    cluster = make_cluster(fence_if_stuck=True)
    cluster.give_command("relocate ct:1 n2")
    cluster.wait_for_reboot("n1", 60)
    cluster.wait_for_all()
    assert cluster.find_nodes("ct:1") != ["n1"]


@pytest.mark.parametrize("if_isolated", ["default", "reset"])
def test_service_can_require_a_reset(if_isolated: str) -> None:
    cluster = SimulatedCluster()
    cluster.set_settings(if_isolated="kill")
    cluster.configure("ct:1", Resource("n1", if_isolated=if_isolated))
    cluster.run(2)
    cluster.sim.disturb(cluster.nodes["n1"])
    cluster.cut("n1")
    cluster.run(20)
    assert cluster.find_nodes("ct:1") in (["n2"], ["n3"])
    assert cluster.nodes["n1"].boot_number == (2 if if_isolated == "reset" else 1)
