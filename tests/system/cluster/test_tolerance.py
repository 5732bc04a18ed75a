"""Real nodes with etcd's default timing survive an outage of the network, a pause, and slow networks and disks."""

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from benchmarks.pacemaker.clusters import HacoreCluster
from benchmarks.pacemaker.trials import Run, take_all_cpu
from hacore.core.protocol.durations import PRESETS
from tests.support.clusters.namespace_cluster import NamespaceCluster
from tests.support.clusters.outages import expect_impact
from tests.support.etcd.member import needs_etcd
from tests.support.etcd.network import needs_namespaces
from tests.support.needs import needs, needs_priority

pytestmark = [needs_etcd, needs_namespaces, pytest.mark.timed, pytest.mark.slow]
DEFAULT = PRESETS["default"]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NamespaceCluster]:
    with NamespaceCluster(tmp_path_factory.mktemp("tolerant"), DEFAULT).run() as started:
        yield started


def test_outage_of_the_whole_network(cluster: NamespaceCluster) -> None:
    with expect_impact(cluster):
        cluster.unplug_all_briefly(DEFAULT["outage_s"])
    for node in cluster.nodes:
        log = cluster.machines[node].read_journal()
        assert "lrm: store_unavailable reason=http://" in log
        assert "lrm: store_recovered" in log


def test_pause_of_the_node_with_the_etcd_leader(cluster: NamespaceCluster) -> None:
    with expect_impact(cluster):
        cluster.suspend_briefly(cluster.etcd_leader()[0], DEFAULT["pause_s"])


@pytest.mark.search
def test_failover_of_the_etcd_leader_while_packets_are_lost(cluster: NamespaceCluster) -> None:
    leader, _ = cluster.etcd_leader()
    cluster.net.lose_packets(5)
    cluster.fail_over(leader, cluster.power_off)


@needs("curl", "/dev/net/tun")
@pytest.mark.search
def test_failover_of_the_etcd_leader_with_a_long_round_trip(tmp_path: Path) -> None:
    with NamespaceCluster(tmp_path, DEFAULT, has_second_network=False).run() as distant:
        distant.net.delay_packets(0.12)
        request = ["curl", "-s", "--noproxy", "*", "-o", os.devnull, "-w", "%{time_connect}", distant.urls[1]]
        assert float(subprocess.check_output([*distant.net.command_prefix(0), *request])) >= 0.12
        distant.fail_over(distant.etcd_leader()[0], distant.power_off)


@needs_priority
@pytest.mark.search
def test_service_that_takes_all_cpu(tmp_path: Path) -> None:
    """The preset is ``fast``, which has the least time to spare."""
    with HacoreCluster(tmp_path, PRESETS["fast"]).run() as busy:
        assert take_all_cpu(Run(busy, 0, 1)) == {"interrupted": 0}
        assert busy.list_resets() == []


@needs("strace")
@pytest.mark.search
def test_failover_of_the_etcd_leader_on_slow_disks(tmp_path: Path) -> None:
    with NamespaceCluster(tmp_path, DEFAULT, fsync_delay_s=0.1).run() as slow:
        slow.fail_over(slow.etcd_leader()[0], slow.power_off)
