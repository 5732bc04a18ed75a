"""A mounted file server that no service uses stops answering, on real processes and a real FUSE mount."""

import os
import signal
from contextlib import closing
from pathlib import Path
from unittest.mock import patch

from hacore.admin.cli.json_output import ErrorKind
from hacore.core.documents.resources import Resource
from hacore.core.findings.codes import Finding, WarningCode
from hacore.core.operations.driver import Config
from hacore.core.protocol.job_requests import Outcome
from hacore.linux.procfs import read_file
from hacore.services import pending_writes
from hacore.services.execution import helper_process
from hacore.services.service_processes import ServiceProcesses
from tests.support.cluster_operator import expect_error, quote
from tests.support.clusters.process_cluster import ProcessCluster
from tests.support.file_server import mount_file_server
from tests.support.needs import needs_fuse
from tests.support.own_namespaces import in_own_namespaces
from tests.support.waiting import wait_until
from tests.system.runtime.worker_node import SLEEP, WorkerNode

pytestmark = needs_fuse

SID = "proc:writer"


def run_job(home: Path, state: str, config: Config = SLEEP) -> Outcome:
    """Return the outcome of one job. Each job gets new workers, as in a new process of the LRM."""
    return WorkerNode(home).run(state, config, SID)


def start_and_crash(home: Path) -> None:
    assert run_job(home, "started").code == "success"
    ServiceProcesses(home, SID).kill()


@in_own_namespaces
def test_next_lrm_reports_no_stop_before_the_flush(tmp_path: Path) -> None:
    server = mount_file_server(tmp_path / "backup")
    server.send_signal(signal.SIGSTOP)
    with patch.multiple(pending_writes, TIMEOUT_S=0.3, MIN_ANSWER_S=0.3):
        start_and_crash(tmp_path)
        assert run_job(tmp_path, "watch").code == "down"
        missing = {"command": ["/no/such/program"]}  # a start that fails must not erase the record
        assert run_job(tmp_path, "started", missing).code == "failed"
        outcome = run_job(tmp_path, "request_stop", missing)
    assert outcome.code == "stuck"
    assert "backup, which does not answer" in str(outcome.problem)
    server.send_signal(signal.SIGCONT)
    assert run_job(tmp_path, "request_stop", missing).code == "success"
    assert not [*tmp_path.glob("services/*.flush")]


@in_own_namespaces
def test_flush_is_not_postponed_if_that_cannot_be_recorded(tmp_path: Path) -> None:
    server = mount_file_server(tmp_path / "backup")
    start_and_crash(tmp_path)
    (tmp_path / "services/proc%3Awriter.flush.new").mkdir()
    server.send_signal(signal.SIGSTOP)
    with patch.multiple(pending_writes, TIMEOUT_S=0.3, MIN_ANSWER_S=0.3):
        assert run_job(tmp_path, "watch").code == "unknown"
    server.send_signal(signal.SIGCONT)
    assert run_job(tmp_path, "watch").code == "down"


def count_requests() -> int:
    """Return how many processes wait for a file server."""
    return [read_file(str(path)) for path in Path("/proc").glob("[0-9]*/comm")].count(b"stat\n")


@in_own_namespaces
def test_watch_leaves_one_process_if_its_request_cannot_be_killed(tmp_path: Path) -> None:
    with patch.dict(os.environ, STATFS_HANGS="1"):
        server = mount_file_server(tmp_path / "backup")
    with (
        patch.multiple(pending_writes, WATCH_TIMEOUT_S=0.3, MIN_ANSWER_S=0.3),
        patch.multiple(helper_process, GRACE_S=0.1, KILL_WAIT_S=0.1),
    ):
        try:
            while not count_requests():  # on a busy machine, the timeout may precede the request
                assert pending_writes.find_hanging_mounts(tmp_path, ()) == [f"{tmp_path}/backup"]
            with patch.object(pending_writes, "WATCH_TIMEOUT_S", 600):  # no further request is sent, so none waits
                for _ in range(3):
                    assert pending_writes.find_hanging_mounts(tmp_path, ()) == [f"{tmp_path}/backup"]
            assert count_requests() == 1
        finally:
            server.kill()
    wait_until(lambda: not pending_writes.find_hanging_mounts(tmp_path, ()))


def list_warnings(cluster: ProcessCluster) -> list[Finding]:
    return list(cluster.operator.warnings(WarningCode.MOUNT_HANGING).values())


@in_own_namespaces
def test_cluster_warns_restarts_and_moves_after_an_exemption(tmp_path: Path) -> None:
    server = mount_file_server(tmp_path / "backup")
    with closing(ProcessCluster(tmp_path)) as cluster:
        cluster.configure({SID: Resource("node1", config=cluster.make_service(SID, "node1").config)})
        cluster.settle()
        server.send_signal(signal.SIGSTOP)
        cluster.wait_for("the warning", lambda: len(list_warnings(cluster)) == len(cluster.nodes))
        assert f"`hacore cluster set exempt_mounts={tmp_path}/backup`" in list_warnings(cluster)[0].remedy

        with expect_error(ErrorKind.REFUSED, SID + quote(" would stay down")):
            cluster.operator.move(SID, "node2")
        cluster.kill_until_restart(SID)
        cluster.operator.restart(SID, timeout=120)
        assert cluster.running_services()[SID][0] == "node1"

        cluster.operator.set_settings({"exempt_mounts": f"{tmp_path}/backup/"})
        cluster.wait_for("the end of the warning", lambda: not list_warnings(cluster))
        cluster.operator.move(SID, "node2", timeout=120)
        assert not cluster.list_resets()
