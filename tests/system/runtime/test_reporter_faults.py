"""The reporter of a real node: it publishes, and neither its death nor its hang disturbs a service or a reload."""

import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from hacore.core.documents.findings_report import REPORTER_PURPOSE
from hacore.core.findings.codes import WarningCode
from tests.support.clusters.process_cluster import ProcessCluster

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[ProcessCluster]:
    """A cluster in which the reporter of node1 cannot write to its state disk."""
    cluster = ProcessCluster(tmp_path)
    cluster.bring_up()
    cluster.wait_for("everything to settle", cluster.is_settled)
    running = cluster.running_services()
    cluster.wait_for("the first write", (cluster.home("node1") / "space-probe").exists)
    (cluster.home("node1") / "space-probe").unlink()
    (cluster.home("node1") / "space-probe").mkdir()
    cluster.wait_for_warning(WarningCode.DISK_FULL, "node1")
    yield cluster
    assert cluster.running_services() == running
    assert cluster.list_resets() == []
    cluster.close()


def test_killed_reporter_is_replaced(cluster: ProcessCluster) -> None:
    daemons = cluster.daemon_pids("node1")
    cluster.send_signal(cluster.daemon_pid("node1", "reporter"), signal.SIGKILL)
    (cluster.home("node1") / "space-probe").rmdir()
    cluster.wait_for("the end of the warning", lambda: not cluster.operator.warnings(WarningCode.DISK_FULL))
    assert cluster.daemon_pids("node1") == daemons


def test_hanging_reporter_is_a_warning_that_a_reload_ends(cluster: ProcessCluster) -> None:
    def list_failures() -> list[str]:
        return [warning.problem for warning in cluster.operator.warnings(WarningCode.SAFETY_TASK_FAILED).values()]

    cluster.send_signal(cluster.daemon_pid("node1", "reporter"), signal.SIGSTOP)
    cluster.wait_for("the warning", list_failures, within_s=300)
    assert REPORTER_PURPOSE in list_failures()[0]
    assert not cluster.operator.warnings(WarningCode.DISK_FULL)
    cluster.send_signal(cluster.host_status()["node1"]["pid"], signal.SIGUSR2)
    cluster.wait_for("the end of the warning", lambda: not list_failures())
    cluster.wait_for_warning(WarningCode.DISK_FULL, "node1")
