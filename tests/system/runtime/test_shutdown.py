"""Orderly shutdowns of real processes. A service reports `down` only if it has received SIGTERM."""

import os
import signal
import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from hacore.admin.machine.processes import lock_holder_pid
from hacore.core.documents.lrm_status import lrm_of
from hacore.core.findings.codes import WarningCode
from hacore_lab.local.sqlite import store_path
from tests.support.clusters.nodes import MAX_WAIT_S
from tests.support.clusters.process_cluster import ProcessCluster
from tests.support.lrm_reports import list_reported
from tests.system.runtime.running_clusters import (
    run_cluster,
)

pytestmark = pytest.mark.slow


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[ProcessCluster]:
    with run_cluster(tmp_path) as cluster:
        yield cluster
        assert cluster.list_resets() == []


def signal_node(cluster: ProcessCluster, node: str, number: int) -> None:
    pid = lock_holder_pid(cluster.home(node) / "node.lock")
    assert pid
    os.kill(pid, number)


def shut_down(cluster: ProcessCluster, node: str) -> None:
    """Shut the node down, and check that each of its services was stopped in order."""
    sids = sorted(sid for sid, where in find_nodes(cluster).items() if where == node)
    signal_node(cluster, node, signal.SIGTERM)
    cluster.wait_for("the shutdown", lambda: cluster.host_status()[node]["power"] == "off")
    assert sids
    assert sorted(event["sid"] for event in cluster.detector_events("down") if event["node"] == node) == sids


def find_nodes(cluster: ProcessCluster) -> dict[str, str]:
    return {sid: node for sid, (node, _) in cluster.running_services().items()}


def test_services_return_after_a_shutdown_of_a_disarmed_node_and_of_the_cluster(cluster: ProcessCluster) -> None:
    before = find_nodes(cluster)
    cluster.operator.pause(timeout=60)
    shut_down(cluster, "node1")
    cluster.set_power("node1", "on")
    cluster.wait_for("the node", lambda: cluster.status().nodes["node1"] == "online")
    cluster.operator.shutdown()
    assert (cluster.running_services(), len(cluster.detector_events("down"))) == ({}, len(before))
    assert cluster.operator.warnings(WarningCode.SHUT_DOWN)
    cluster.set_power("node3", "off")
    cluster.set_power("node3", "on")
    cluster.settle()
    assert find_nodes(cluster) == before
    assert not any(list_reported(lrm_of(cluster.read(), node), "exits") for node in cluster.nodes)


def test_cluster_shutdown_is_explained_and_cancelled(cluster: ProcessCluster) -> None:
    before = find_nodes(cluster)
    cluster.operator.shutdown()
    assert WarningCode.SHUT_DOWN in cluster.operator.why().obstacles
    cluster.operator.shutdown(cancel=True)
    cluster.settle()
    assert find_nodes(cluster) == before


@pytest.mark.parametrize("daemons_left", [3, 2, 0])
def test_shutdown_during_a_reload_has_the_services_recovered(cluster: ProcessCluster, daemons_left: int) -> None:
    """A new timing is applied by such a reload."""
    before = set(cluster.daemon_pids("node1"))
    signal_node(cluster, "node1", signal.SIGUSR2)
    cluster.wait_for("the reload", lambda: len(before.intersection(cluster.daemon_pids("node1"))) <= daemons_left)
    shut_down(cluster, "node1")
    cluster.wait_for_failover("node1")


def test_shutdown_during_a_reload_stops_the_services_without_the_store(cluster: ProcessCluster) -> None:
    cluster.operator.pause(timeout=60)
    before = set(cluster.daemon_pids("node1"))
    with closing(sqlite3.connect(store_path(cluster.directory), timeout=MAX_WAIT_S)) as connection:
        connection.execute("ALTER TABLE documents RENAME TO away")
        signal_node(cluster, "node1", signal.SIGUSR2)
        cluster.wait_for("the reload", lambda: before.isdisjoint(cluster.daemon_pids("node1")))
        shut_down(cluster, "node1")
        connection.execute("ALTER TABLE away RENAME TO documents")
