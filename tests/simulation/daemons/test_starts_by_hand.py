"""Simulated nodes report each stop of one of their own services that something else has started, and no other stop."""

import pytest

from hacore.admin.api.status_reader import build_status
from hacore.admin.explain.cluster_view import ClusterView
from hacore.core.documents.document_keys import machine_key
from hacore.core.documents.resources import Resource
from hacore.core.findings.codes import WarningCode
from hacore.core.protocol.properties import SERVICES_GUARDED
from tests.simulation.daemons.simulated_cluster import SimulatedCluster

SID, NODE = "ct:1", "n1"
GUEST = "guest:1"
COPY_CODES = {WarningCode.SECOND_COPY_RUNNING, WarningCode.SECOND_COPY_ENDED}


def list_reports(cluster: SimulatedCluster) -> list[str]:
    return [entry["to"] for entry in cluster.sim.events.entries if entry["event"] == "second_copy"]


def list_codes(cluster: SimulatedCluster) -> list[WarningCode]:
    status = build_status(ClusterView(cluster.snapshot, cluster.sim.now))
    return [warning.code for warning in status.warnings if warning.code in COPY_CODES]


def wait_for_reports(cluster: SimulatedCluster, *states: str) -> None:
    cluster.wait_until(90, lambda: list_reports(cluster) == [*states])
    cluster.run(15)
    assert list_reports(cluster) == [*states]


@pytest.fixture
def cluster() -> SimulatedCluster:
    cluster = SimulatedCluster(SID)
    cluster.stop(SID)
    return cluster


def test_each_start_of_a_stopped_service_is_reported(cluster: SimulatedCluster) -> None:
    for count in (1, 2):
        cluster.start_by_hand(SID, NODE)
        wait_for_reports(cluster, *["found", "stopped"] * count)
    assert cluster.find_nodes(SID) == []
    assert list_codes(cluster) == [WarningCode.SECOND_COPY_ENDED]
    assert [(copy.node, copy.count) for copy in cluster.read_status().second_copies] == [(NODE, 2)]


@pytest.mark.parametrize("mode", ["freeze", "ignore"])
def test_start_during_a_pause_is_reported(cluster: SimulatedCluster, mode: str) -> None:
    cluster.disarm(mode)
    cluster.start_by_hand(SID, NODE)
    cluster.give("arm-ha")
    wait_for_reports(cluster, "found", "stopped")
    assert cluster.find_nodes(SID) == []


@pytest.mark.parametrize("end", ["stopped", "gone"])
def test_failed_stop_is_reported_until_the_service_ends(cluster: SimulatedCluster, end: str) -> None:
    cluster.block_stops(SID)
    cluster.start_by_hand(SID, NODE)
    wait_for_reports(cluster, "found", "stuck")
    assert list_codes(cluster) == [WarningCode.SECOND_COPY_RUNNING]
    cluster.wait_until(10, lambda: not cluster.get_daemon(NODE, "lrm").machine.services.running)  # between two tries
    cluster.services.stuck.clear()
    if end == "gone":
        cluster.stop_by_hand(SID, NODE)
    wait_for_reports(cluster, "found", "stuck", end)


def test_power_loss_ends_the_warning_about_a_failed_stop(cluster: SimulatedCluster) -> None:
    cluster.block_stops(SID)
    cluster.start_by_hand(SID, NODE)
    wait_for_reports(cluster, "found", "stuck")
    cluster.power_off(NODE)
    cluster.sim.write(machine_key(NODE), {"instance": "next boot"})
    cluster.boot(NODE)
    wait_for_reports(cluster, "found", "stuck", "gone")
    assert list_codes(cluster) == [WarningCode.SECOND_COPY_ENDED]


def test_last_stop_of_a_shutdown_is_in_the_history(cluster: SimulatedCluster) -> None:
    cluster.start_by_hand(SID, NODE)
    cluster.shut_down(NODE)
    wait_for_reports(cluster, "found", "stopped")


def test_ordinary_stops_are_not_reported(cluster: SimulatedCluster) -> None:
    cluster.request(SID, "started")
    cluster.wait_for_running(SID)
    cluster.crash(SID)
    cluster.run(15)
    cluster.move(SID, "n2")
    cluster.wait_for_running(SID)
    cluster.stop(SID)
    wait_for_reports(cluster)


@pytest.mark.parametrize("state", ["started", "stopped"])
def test_stop_of_an_adopted_service_is_not_reported(cluster: SimulatedCluster, state: str) -> None:
    cluster.request(SID, "ignored")
    cluster.run(10)
    cluster.start_by_hand(SID, NODE)
    cluster.configure(SID, Resource(NODE, state=state))
    cluster.wait_for_state(SID, state)
    cluster.stop(SID)
    wait_for_reports(cluster)
    assert cluster.find_nodes(SID) == []


def make_idle_cluster(sid: str, cause: str = "boot") -> SimulatedCluster:
    """Return a cluster in which the service is stopped on NODE, which has no lock."""
    cluster = SimulatedCluster(sid, "ct:2")
    cluster.request(sid, "disabled")
    cluster.wait_for_state(sid, "stopped")
    if cause == "drain":
        cluster.give_command(f"enable-node-maintenance {NODE}")
    else:
        cluster.reset(NODE)
    cluster.run(10)
    assert not cluster.nodes[NODE].armed
    return cluster


@pytest.mark.parametrize("cause", ["drain", "boot"])
@pytest.mark.parametrize("sid", [SID, "group:1"])
def test_node_without_its_lock_stops_its_own_stopped_service(sid: str, cause: str) -> None:
    cluster = make_idle_cluster(sid, cause)
    cluster.nodes[NODE].copies.add(sid)
    wait_for_reports(cluster, "found", "stopped")
    assert (cluster.nodes[NODE].copies, cluster.nodes[NODE].armed) == (set(), False)
    assert [copy.is_on_own_node for copy in cluster.read_status().second_copies] == [True]
    cluster.request(sid, "started")
    cluster.wait_for_running(sid)


def start_guest(cluster: SimulatedCluster, node: str) -> None:
    cluster.sim.checker.disabled_properties = frozenset({SERVICES_GUARDED})  # until the search has found it
    cluster.services.owners[GUEST] = node
    cluster.start_by_hand(GUEST, node)


@pytest.mark.parametrize("node", [NODE, "n3"])
def test_stopped_guest_of_a_node_without_its_lock_is_stopped_where_it_is_started(node: str) -> None:
    cluster = make_idle_cluster(GUEST)
    start_guest(cluster, node)
    wait_for_reports(cluster, "found", "stopped")
    assert cluster.find_nodes(GUEST) == []
    cluster.request(GUEST, "started")
    cluster.wait_for_start(GUEST, node)
    cluster.assert_running(40, GUEST)


def test_backup_of_a_stopped_guest_is_left_alone() -> None:
    cluster = make_idle_cluster(GUEST)
    cluster.set_lock(GUEST, "backup")
    start_guest(cluster, NODE)
    cluster.assert_never(40, lambda: list_reports(cluster))
