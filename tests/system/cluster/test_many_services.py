"""Three real nodes run 1,000 services."""

import time
from collections.abc import Callable
from pathlib import Path

import pytest

from hacore.core.protocol.durations import PRESETS
from tests.support.clusters.namespace_cluster import NamespaceCluster
from tests.support.etcd.member import needs_etcd
from tests.support.etcd.network import needs_namespaces
from tests.support.waiting import wait_for

pytestmark = [needs_etcd, needs_namespaces, pytest.mark.timed, pytest.mark.slow]


@pytest.mark.timeout(1800)
def test_isolated_node_kills_its_services_without_a_reset(tmp_path: Path) -> None:
    """The kill gets 12 s, because all nodes share this machine. With a scan per service it would take minutes."""

    def wait_idly(what: str, condition: Callable[[], bool]) -> None:
        wait_for(what, condition, 600, interval_s=2, describe=cluster.format_timeline)  # it reads all services

    with NamespaceCluster(tmp_path, {**PRESETS["default"], "watchdog_s": 60.0}, if_isolated="kill").run() as cluster:
        cluster.services |= {f"proc:s{number}": cluster.nodes[number % 3] for number in range(3, 1000)}
        cluster.configure({sid: cluster.make_service(sid, node) for sid, node in cluster.services.items()})
        wait_idly("all starts", lambda: len(cluster.running_services()) == 1000)
        time.sleep(cluster.timing().search_s)  # new services are examined more often
        node = max({*cluster.nodes} - {cluster.master().owner})
        healthy = {sid: at for sid, at in cluster.running_services().items() if at[0] != node}
        cluster.unplug(node)
        time.sleep(cluster.timing().watchdog_s)  # looking for the services would take processor time from the kill
        wait_idly("the failover", lambda: cluster.has_failed_over(node))
        assert healthy.items() <= cluster.running_services().items(), cluster.format_timeline()
        assert "lrm.lost.kill" in {line.get("row") for line in cluster.trace(node, "lrm")}
        assert cluster.list_resets() == []
