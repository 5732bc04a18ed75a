"""A node check in a cluster of real processes: the check tests a file per node."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from hacore.admin.cli.json_output import ErrorKind
from tests.support.cluster_operator import expect_error
from tests.support.clusters.nodes import SECRET
from tests.support.clusters.process_cluster import PATIENT_TIMING, ProcessCluster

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
    file = tmp_path / "cluster.toml"
    file.write_text(f"[every_node.gateway]\nhealth = {{ command = '{command}', interval = 0.5 }}")
    cluster.operator.apply(file)
    cluster.operator.set(SID, needs="gateway")
    cluster.wait_for("the reports", lambda: read_states() == ["passing", "failing", "passing"])
    with expect_error(ErrorKind.REFUSED, "gateway", "node2", "no route"):
        cluster.operator.move(SID, "node2", timeout=60)

    (tmp_path / "node1.down").write_text("no carrier\n")
    cluster.wait_for("the move", lambda: cluster.is_running(SID) and cluster.status().services[SID].node == "node3")
    operator = cluster.operator
    ((name, check),) = operator.status().nodes["node1"].checks.items()
    reason = check.problem or ""
    assert (name, check.state, "node1: no carrier" in reason) == ("gateway", "failing", True)
    assert operator.metrics()['hacore_node_check_passing{check="gateway",node="node1"}'] == 0
    cluster.wait_for("the reason", lambda: any(reason in step.text for step in operator.why(SID).timeline))
    assert reason in operator.why(SID).text
    history = "\n".join(entry.text for entry in operator.history())
    assert reason in history
    assert command in history, "it does not look like a secret, so only the traces hide it"
    assert operator.export()["every_node"]["gateway"]["health"]["command"] == command
