"""A node check in a cluster of real processes: the check tests a file per node."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.clusters.process_cluster import PATIENT_TIMING, SECRET, ProcessCluster

SID = "proc:web"


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[ProcessCluster]:
    cluster = ProcessCluster(tmp_path, timing={**PATIENT_TIMING, "round_s": 0.3})
    cluster.configure({SID: cluster.make_service(SID, "node1")})
    cluster.bring_up()
    yield cluster
    cluster.close()  # also replays the traces, and searches them for the secret


@pytest.mark.slow
def test_service_leaves_a_node_whose_check_fails(cluster: ProcessCluster, tmp_path: Path) -> None:
    def read_states() -> list[str]:
        reports = (cluster.read()[f"checks/node{number}"].value or {} for number in (1, 2, 3))
        return [report.get("gateway", {}).get("state", "") for report in reports]

    cluster.wait_for_start(SID)
    (tmp_path / "node2.down").write_text("no route\n")
    command = f"! cat {tmp_path}/$HACORE_NODE_NAME.down 2> /dev/null # {SECRET}"
    cluster.run_ok("cluster", "rule", "gateway", SID, "--check-command", command, "--check-interval", "0.5")
    cluster.wait_for("the reports", lambda: read_states() == ["passing", "failing", "passing"])
    refused = cluster.run_hacore("move", SID, "node2", "--timeout", "60")
    assert "the check gateway fails on node2: no route" in refused.stdout + refused.stderr

    (tmp_path / "node1.down").write_text("no carrier\n")
    cluster.wait_for("the move", lambda: cluster.is_running(SID) and cluster.status().services[SID].node == "node3")
    reason = "the check gateway fails on node1: no carrier (exit code 1)"
    status = cluster.read_status()
    assert status["nodes"]["node1"]["checks"] == {"gateway": {"state": "failing", "problem": reason}}
    assert 'hacore_node_check_passing{check="gateway",node="node1"} 0' in cluster.ask("cluster", "metrics")
    cluster.wait_for("the reason", lambda: reason in cluster.ask("why", SID).partition("It moved")[2])
    history = cluster.ask("history")
    assert reason in history
    assert command in history, "it does not look like a secret, so only the traces hide it"
    assert command in cluster.ask("export")
