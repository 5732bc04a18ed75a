"""Changes that the commands refuse are safe if they are written directly. The simulator fails on any double run."""

import pytest

from hacore.core.documents.document_keys import MEMBERS
from hacore.core.documents.resources import Resource
from tests.simulation.daemons.simulated_cluster import SimulatedCluster
from tests.simulation.tracing import traced_in_long_tests

pytestmark = traced_in_long_tests
SID = "vm:1"
"""Runs on n1."""


def add_again(cluster: SimulatedCluster, node: str) -> None:
    cluster.configure(SID, None)
    cluster.sim.run(3, lambda: not cluster.service_state(SID))
    cluster.configure(SID, Resource(node))


@pytest.fixture
def cluster() -> SimulatedCluster:
    """A cluster whose master is not on n1."""
    cluster = SimulatedCluster(SID, "ct:2", "ct:3")
    if cluster.find_master() == "n1":
        cluster.pause("n1", "crm", 30)
        cluster.run(40)
    return cluster


def test_service_removed_during_fencing_starts_only_after_its_end(cluster: SimulatedCluster) -> None:
    cluster.block_stops(SID)
    cluster.cut("n1")
    cluster.wait_for_state(SID, "fence")
    add_again(cluster, "n2")
    cluster.wait_for_node(SID, "n2", 60)


def test_service_removed_just_after_its_node_is_cut_off_needs_a_confirmation(cluster: SimulatedCluster) -> None:
    """The node may have read the removal, and closed its watchdog."""
    cluster.cut("n1")
    add_again(cluster, "n2")
    cluster.assert_never(60, lambda: "n2" in cluster.find_nodes(SID))
    cluster.power_off("n1")
    cluster.confirm_off("n1")
    cluster.wait_for_node(SID, "n2")


def test_service_removed_while_frozen_is_not_forgotten(cluster: SimulatedCluster) -> None:
    cluster.interrupt_update("n1")
    assert cluster.service_state(SID) == "freeze"
    cluster.cut("n1")
    add_again(cluster, "n2")
    cluster.assert_runs_on(60, SID, "n1")
    cluster.configure(SID, None)
    cluster.power_off("n1")
    cluster.confirm_off("n1")
    cluster.wait_until(20, lambda: not cluster.service_state(SID))


@pytest.mark.parametrize("node", ["n1", "n3"])
def test_service_removed_during_a_live_move_runs_once(cluster: SimulatedCluster, node: str) -> None:
    cluster.services.hanging.add(SID)
    cluster.give(f"migrate {SID} n2", 4)
    cluster.services.hanging.clear()
    add_again(cluster, node)
    cluster.run(40)
    assert cluster.find_nodes(SID) == ["n2"]


def test_service_removed_before_its_live_move_loses_its_record(cluster: SimulatedCluster) -> None:
    cluster.give_command(f"migrate {SID} n2")
    cluster.wait_for_state(SID, "migrate", 10)
    cluster.configure(SID, None)
    cluster.wait_until(20, lambda: not cluster.service_state(SID))


def test_running_service_whose_node_is_edited_stays_guarded(cluster: SimulatedCluster) -> None:
    cluster.configure(SID, Resource("n2"))
    cluster.assert_runs_on(30, SID, "n1")
    cluster.cut("n1")
    cluster.wait_for_running(SID, within_s=60)


@pytest.mark.thorough
@pytest.mark.parametrize("delay_s", [0, 20])
@pytest.mark.parametrize("members", [["n2", "n3"], ["n1"], []])
def test_node_removed_with_its_services_is_still_fenced(
    cluster: SimulatedCluster, members: list[str], delay_s: int
) -> None:
    cluster.sim.write(MEMBERS, members)
    cluster.assert_runs_on(delay_s, SID, "n1")
    cluster.cut("n1")
    cluster.wait_for_move(SID, "n1", 60)
