"""Three real nodes run 1,000 services."""

from contextlib import closing
from pathlib import Path

import pytest

from hacore.core.protocol.durations import PRESETS
from tests.support.clusters.many_services import start_and_isolate
from tests.support.clusters.namespace_cluster import NamespaceCluster
from tests.support.etcd.member import needs_etcd
from tests.support.etcd.network import needs_namespaces

pytestmark = [needs_etcd, needs_namespaces, pytest.mark.timed, pytest.mark.slow]


@pytest.mark.timeout(1800)
def test_isolated_node_kills_its_services_without_a_reset(tmp_path: Path) -> None:
    """The kill gets 12 s, because all nodes share this machine. With a scan per service it would take minutes."""
    with closing(NamespaceCluster(tmp_path, {**PRESETS["default"], "watchdog_s": 60.0}, if_isolated="kill")) as cluster:
        cluster.start()
        print(start_and_isolate(cluster, 1000))
        assert cluster.hardware_events("watchdog_reset") == []
