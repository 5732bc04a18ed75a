"""A real node that is alive, but whose LRM cannot do its work: it is out of processes, or has lost a thread."""

import os
import signal
from pathlib import Path

import pytest

from hacore.admin.explain.vocabulary import ServiceState
from hacore.core.findings.codes import WarningCode
from hacore.linux.procfs import descendants
from tests.support.clusters.process_cluster import ProcessCluster
from tests.support.process_limit import forbid_new_processes, needs_process_limit
from tests.system.runtime.running_clusters import (
    run_cluster,
)

pytestmark = [pytest.mark.slow, pytest.mark.timed]

TIMING = {"round_s": 0.5, "monitor_s": 2.0, "call_timeout_s": 0.5, "hardware_s": 2.0}

FAILING_EXIT_WATCHER = """
import os, sys
if "lrm" in sys.orig_argv and os.environ.get("HACORE_REQUEST") is not None:
    from hacore.node.reports.monitoring import ExitWatcher
    ExitWatcher._give_notice = lambda *_: 1 / 0
"""
"""A sitecustomize.py with which the thread that waits for exits ends at the first one."""


class InterruptedCluster(ProcessCluster):
    def check_traces(self) -> None:
        """Check nothing: a round that an exception interrupts neither follows the tables nor can be replayed."""


def check_failover_of_killed_service(cluster: ProcessCluster, sid: str, warning: WarningCode) -> None:
    """Kill the service. It must be shown as unknown, and then run elsewhere, after a reset of only its node."""

    def is_shown_as_unknown() -> bool:
        status = cluster.operator.status()
        warnings = {(condition.code, condition.subject) for condition in status.warnings}
        is_unknown = status.services[sid].observed == "unknown"
        return is_unknown and {(WarningCode.REPORT_OUTDATED, sid), (warning, node)} <= warnings

    node, pid = cluster.running_services()[sid]
    os.kill(pid, signal.SIGKILL)
    cluster.wait_for("the service to be shown as unknown", is_shown_as_unknown)
    assert not cluster.operator.metrics().get(f'hacore_service_running{{service="{sid}"}}')
    assert cluster.operator.why(sid).state != ServiceState.RUNNING
    cluster.wait_for_failover(node)
    assert cluster.list_resets() == [node]


@needs_process_limit
@pytest.mark.parametrize("is_master", [True, False])
@pytest.mark.once
def test_node_that_is_out_of_processes_loses_its_services(tmp_path: Path, is_master: bool) -> None:
    with run_cluster(tmp_path, InterruptedCluster, boot_s=600.0, timing=TIMING) as cluster:
        cluster.operator.set_settings({"hang_limit": "15s"})
        master = cluster.operator.status().master.node
        sid, (node, _) = min(it for it in cluster.running_services().items() if (it[1][0] == master) == is_master)
        main = cluster.host_status()[node]["pid"]
        with forbid_new_processes([main, *descendants(main)]):
            check_failover_of_killed_service(cluster, sid, WarningCode.NODE_DEFECTIVE)


def test_node_whose_lrm_has_lost_a_thread_loses_its_services(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "sitecustomize.py").write_text(FAILING_EXIT_WATCHER)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    with run_cluster(tmp_path, boot_s=600.0, timing=TIMING) as cluster:
        cluster.operator.set_settings({"hang_limit": "15s"})
        check_failover_of_killed_service(cluster, min(cluster.running_services()), WarningCode.NODE_HANGING)
