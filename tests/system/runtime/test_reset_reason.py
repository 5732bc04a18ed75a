"""A node that was reset brings the reason to the history, with real processes."""

import os
import re
import signal
from pathlib import Path

import pytest

from hacore.node.history.cluster_history import RESET_EVENT
from hacore.node.history.observer import SILENCE
from hacore.node.history.reset_record import SAVED_EVENTS, get_entry_path
from tests.support.cluster_operator import quote
from tests.support.clusters.process_cluster import ProcessCluster
from tests.system.runtime.running_clusters import (
    OUTAGE_TIMING,
    block_writes,
    run_cluster,
)


def list_steps(cluster: ProcessCluster) -> list[str]:
    """Return the evidence that `hacore why` has for the last incident of node2."""
    return [step.text for step in cluster.operator.why("node2").timeline]


@pytest.mark.timed
@pytest.mark.timeout(300)
def test_reason_outlasts_the_reset_and_is_not_given_for_a_power_loss(tmp_path: Path) -> None:
    with run_cluster(tmp_path, timing=OUTAGE_TIMING) as cluster:
        cluster.operator.add("proc:plain", node="node2", command="sleep 1000")
        with block_writes(cluster):  # so the LRM's entry cannot reach the store before the reset
            os.kill(cluster.daemon_pid("node2", "crm"), signal.SIGSTOP)
            cluster.wait_for("the reset", lambda: "node2" in cluster.list_resets())
        cluster.wait_for("the entry", lambda: cluster.operator.history("node2", event=RESET_EVENT))
        (reset,) = cluster.operator.history("node2", event=RESET_EVENT)
        cluster.wait_for("the explanation", lambda: reset.text in list_steps(cluster))
        assert "proc:plain " + quote("is not declared safe to kill") in cluster.operator.why("node2").text
        paths = [get_entry_path(cluster.home("node2"), event) for event in SAVED_EVENTS]
        cluster.wait_for("the files to be removed", lambda: not any(map(Path.exists, paths)))

        cluster.operator.add("proc:later", node="node2", command="sleep 1000", timeout=80)
        cluster.set_power("node2", "off")
        cluster.wait_for("the failover", lambda: cluster.status().services["proc:later"].node != "node2")
        cluster.set_power("node2", "on")
        cluster.wait_for("the return", lambda: cluster.status().nodes["node2"] == "online")
        assert reset.text not in list_steps(cluster)
        fencing = quote("It was fenced") + rf" at [^,]*, after it {SILENCE} at [\d:]+\.$"
        assert re.search(fencing, cluster.operator.why("node2").text)
        assert cluster.operator.history("node2", event=RESET_EVENT) == [reset]
