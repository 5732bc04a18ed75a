"""A node that was reset brings the reason to the history, with real processes."""

import os
import re
import signal
from pathlib import Path

import pytest

from hacore.node.history.cluster_history import RESET_EVENT
from hacore.node.history.history_store import read_history
from hacore.node.history.reset_record import SAVED_EVENTS, get_entry_path
from tests.system.runtime.running_clusters import (
    OUTAGE_TIMING,
    block_writes,
    run_cluster,
)


@pytest.mark.timed
@pytest.mark.timeout(300)
def test_reason_outlasts_the_reset_and_is_not_given_for_a_power_loss(tmp_path: Path) -> None:
    with run_cluster(tmp_path, timing=OUTAGE_TIMING) as cluster:
        cluster.run_ok("add", "proc:plain", "--node", "node2", "--command", "sleep 1000")
        with block_writes(cluster):  # so the LRM's entry cannot reach the store before the reset
            os.kill(cluster.daemon_pid("node2", "crm"), signal.SIGSTOP)
            cluster.wait_for("the reset", lambda: "node2" in cluster.list_resets())
        reset = "watchdog reset node2"
        cluster.wait_for_output(reset, "why", "node2")
        assert "proc:plain is not declared safe to kill" in cluster.ask("why", "node2")
        paths = [get_entry_path(cluster.home("node2"), event) for event in SAVED_EVENTS]
        cluster.wait_for("the files to be removed", lambda: not any(map(Path.exists, paths)))

        cluster.run_ok("add", "proc:later", "--node", "node2", "--command", "sleep 1000", "--timeout", "80")
        cluster.set_power("node2", "off")
        cluster.wait_for("the failover", lambda: cluster.status().services["proc:later"].node != "node2")
        cluster.set_power("node2", "on")
        cluster.wait_for("the return", lambda: cluster.status().nodes["node2"] == "online")
        assert re.search(
            r"It was fenced at [^,]*, after it stopped answering at [\d:]+\.$", cluster.ask("why", "node2")
        )
        assert len(read_history(cluster.store).find("node2", RESET_EVENT)) == 1
        assert reset in cluster.ask("history", "node2", "--limit", "1000")
