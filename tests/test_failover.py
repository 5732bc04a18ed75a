"""One failover of real processes, as part of ``make test``. tests/system has the other faults."""

from contextlib import closing
from pathlib import Path

import pytest

from hacore.core.findings.codes import WarningCode
from hacore_lab.local.demo import TIMING
from tests.support.cluster_operator import select_subjects
from tests.support.clusters.process_cluster import ProcessCluster


@pytest.mark.timed
def test_services_run_elsewhere_after_a_power_loss(tmp_path: Path) -> None:
    with closing(ProcessCluster(tmp_path, timing=TIMING)) as cluster:
        cluster.settle()
        node = cluster.running_services()["proc:web"][0]
        cluster.set_power(node, "off")
        cluster.wait_for("recovery from a power loss", lambda: cluster.has_failed_over(node))
        assert cluster.status().nodes[node] == "unknown"
        assert cluster.host_status()[node]["power"] == "off"
        assert cluster.master().owner != node
        assert select_subjects(cluster.operator.doctor(), WarningCode.NODE_OFFLINE) == [node]
        assert cluster.operator.set_power(node, "on").changed
        cluster.wait_for("the node to boot", lambda: cluster.host_status()[node]["pid"])
        cluster.restart_lrm(node)  # harmless before the LRM runs
        cluster.wait_for("the node to return", cluster.is_settled)
        assert cluster.hardware_events("node_died") == []
        assert cluster.detector_events("overlap") == []
