"""A node that has lost the network of an address gives the address up, and is no standby for it."""

import pytest

from hacore.core.documents.node_reports import REACH_REPORT, Lack
from hacore.core.documents.resources import Resource
from hacore.core.documents.rules import Rule, StartOrder
from hacore.core.protocol.worker_requests import Start
from tests.simulation.daemons.simulated_cluster import SimulatedCluster, prefer, together

SID = "ip:public"
SERVER = "ct:server"
CLIENTS = "198.51.100.0/24"
LOST = Lack("this node has lost the network", is_per_node=True, is_network=True)


def report_reach(cluster: SimulatedCluster, node: str, reached: list[str], cut_off: list[str]) -> None:
    cluster.sim.write(REACH_REPORT.key(node), {CLIENTS: {"reached": reached, "cut_off": cut_off}})


def test_verdict_outlasts_the_third_node_and_the_master_and_ends_with_evidence() -> None:
    cluster = SimulatedCluster(SID)
    report_reach(cluster, "n1", ["n2"], ["n3"])
    report_reach(cluster, "n3", [], [])
    cluster.wait_until(10, lambda: cluster.status.get("lost_networks") == {"n3": [CLIENTS]})
    cluster.power_off("n1")
    report_reach(cluster, "n2", [], [])
    cluster.kill("n2", "crm")
    cluster.assert_never(60, lambda: not cluster.status.get("lost_networks"))
    report_reach(cluster, "n2", ["n3"], [])
    cluster.wait_until(10, lambda: not cluster.status.get("lost_networks"))


def cut_off(cluster: SimulatedCluster, node: str) -> None:
    observer, other = sorted(cluster.nodes.keys() - {node})
    report_reach(cluster, observer, [other], [node])
    cluster.services.lacks[node, SID] = LOST


def test_address_leaves_with_its_companion_and_does_not_return_to_its_preferred_node() -> None:
    cluster = SimulatedCluster(SID)
    cluster.add(SERVER)
    cluster.set_rules(near=together(SID, SERVER), home=prefer(SID, "n1"))
    cut_off(cluster, "n1")
    cluster.wait_for_recovery(SID, "n1")
    cluster.wait_for_recovery(SERVER, "n1")
    cluster.assert_running(200, SID, SERVER)


def test_address_stays_until_another_node_is_ready() -> None:
    cluster = SimulatedCluster(SID)
    cluster.add(SERVER)
    for node in ("n2", "n3"):
        cluster.services.lacks[node, SID] = Lack("the program ip is missing")
    cluster.run(5)
    cut_off(cluster, "n1")
    cluster.assert_uninterrupted(60)
    del cluster.services.lacks["n3", SID]
    cluster.wait_for_start(SID, "n3")
    assert cluster.find_nodes(SERVER) == ["n1"]


def test_address_leaves_later_if_its_first_stop_fails() -> None:
    cluster = SimulatedCluster(SID)
    cluster.block_stops(SID)
    cut_off(cluster, "n1")
    cluster.wait_until(30, lambda: cluster.read_record(SID).get("failed_target"))
    cluster.services.stuck.clear()
    cluster.wait_for_recovery(SID, "n1", cluster.timing.failback_delay_s + 30)


def fail_on_only_standby(**rules: Rule) -> SimulatedCluster:
    """Return a cluster in which the address runs on n1, cannot start on n2, and lacks something on n3."""
    cluster = SimulatedCluster(SID)
    cluster.add(SERVER)
    cluster.set_rules(**rules)
    cluster.services.lacks["n3", SID] = Lack("the program ip is missing", is_per_node=True)
    cluster.services.missing_images.update({("n2", SID), ("n3", SID)})
    cluster.give_command(f"relocate {SID} n2")
    cluster.wait_until(30, lambda: SID in cluster.status.get("failed_starts", ()))
    cluster.wait_for_start(SID, "n1", 60)
    cluster.run(5)
    return cluster


@pytest.mark.parametrize("order", [{}, {"order": StartOrder([SID], [SERVER])}], ids=["together", "ordered"])
def test_address_leaves_for_a_node_on_which_an_old_start_has_failed(order: dict[str, Rule]) -> None:
    cluster = fail_on_only_standby(near=together(SID, SERVER), **order)
    cluster.services.missing_images.remove(("n2", SID))
    cut_off(cluster, "n1")
    cluster.wait_for_start(SID, "n2", cluster.timing.failback_delay_s + 30)
    cluster.wait_for_start(SERVER, "n2", 30)


@pytest.mark.thorough
def test_address_that_cannot_start_elsewhere_waits_longer_before_each_attempt() -> None:
    cluster = fail_on_only_standby(near=together(SID, SERVER))
    cluster.record_calls(Start)
    cut_off(cluster, "n1")
    cluster.wait_until(600, lambda: cluster.list_nodes(Start, SID).count("n1") == 3)
    first_s, second_s, third_s = (call.at_s for call in cluster.list_calls(Start, SID) if call.node == "n1")
    assert second_s - first_s >= 120
    assert third_s - second_s >= 240
    assert cluster.list_nodes(Start, SERVER) == []


def test_other_lacks_move_no_running_service() -> None:
    cluster = SimulatedCluster(SID)
    cluster.configure(SERVER, Resource("n1"))
    cluster.wait_for_running(SERVER)
    cluster.services.lacks["n1", SERVER] = Lack("its image is missing", is_per_node=True)
    cut_off(cluster, "n1")
    cluster.assert_running(60, SERVER)


def test_old_report_of_a_stalled_lrm_prevents_no_verdict() -> None:
    cluster = SimulatedCluster(SID)
    report_reach(cluster, "n2", ["n1", "n3"], [])
    cluster.run(5)
    cluster.pause("n2", "lrm", 1000)
    report_reach(cluster, "n1", ["n2"], ["n3"])
    report_reach(cluster, "n3", [], [])
    cluster.wait_until(90, lambda: cluster.status.get("lost_networks") == {"n3": [CLIENTS]})
    assert cluster.status["nodes"]["n2"] == "online"
