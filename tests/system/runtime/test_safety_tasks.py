"""A real node warns while a background task fails that safety needs."""

from pathlib import Path

from hacore.core.findings.codes import WarningCode
from hacore.node.config.machine import state_path
from tests.system.runtime.running_clusters import run_cluster


def test_failing_search_for_shared_storage_is_a_warning_until_it_works_again(tmp_path: Path) -> None:
    with run_cluster(tmp_path) as cluster:

        def list_warned_nodes() -> list[str]:
            warnings = cluster.operator.status().warnings
            return [warning.subject for warning in warnings if warning.code is WarningCode.SAFETY_TASK_FAILED]

        services = cluster.running_services()
        record = state_path(cluster.directory, "node2") / "shared-storage"
        record.unlink(missing_ok=True)
        record.mkdir()
        cluster.wait_for("the warning", lambda: list_warned_nodes() == ["node2"])
        record.rmdir()
        cluster.wait_for("the end of the warning", lambda: not list_warned_nodes())
        assert cluster.running_services() == services
