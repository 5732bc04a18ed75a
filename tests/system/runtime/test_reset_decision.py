"""A node that gives up its services stays up only if no write can be pending, and announces that in advance."""

import errno
import os
import signal
import socket
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from unittest.mock import patch

import pytest

from hacore.drivers.services import ServiceError
from hacore.drivers.services.effects import storage_flush
from hacore.linux.clock import now_s
from hacore.protocol.requests import CollectOutcomes, FindResetReasons, Job, Spawn
from tests.support.clusters.process_cluster import ProcessCluster, run_hacore
from tests.support.file_server import mount_file_server
from tests.support.needs import needs, needs_fuse
from tests.support.own_namespaces import in_own_namespaces, run_shell
from tests.support.watchdog_machine import ROOT, wait_until
from tests.system.runtime.test_outages import OUTAGE_TIMING, count_events
from tests.system.runtime.test_service_killer import Node

STORAGE_CLIENT = """
import pathlib, socket, sys, time
connection = socket.create_connection((sys.argv[1], 7000))
while not pathlib.Path("isolated").exists(): time.sleep(0.01)
connection.send(b"late write")
pathlib.Path("sent").touch()
time.sleep(1000)
"""
READ_RECORD = """
import pathlib, sys
from hacore.runtime.containment import ResetRecord
print(ResetRecord(pathlib.Path(sys.argv[1])).reasons)
"""


def find_reasons(node: Node, *jobs: Job) -> tuple[str, ...]:
    return node.killer.find_reset_reasons(FindResetReasons(jobs, now_s() + 60))


@needs_fuse
@in_own_namespaces
@pytest.mark.timed
def test_node_is_reset_only_with_shared_storage_and_as_announced(tmp_path: Path) -> None:
    def add(sid: str, node: str, *options: str) -> str:
        return run_hacore(cluster.directory, "add", sid, "--node", node, "--command", "sleep 1000", *options).stderr

    def is_reset_when_fenced(node: str) -> bool:
        cluster.run_ok("fencing", "off", node, "--yes", "--wait", "60")
        was_reset = bool(cluster.hardware_events("watchdog_reset"))
        assert count_events(cluster, node, "services_killed") == (not was_reset)
        return was_reset

    with closing(ProcessCluster(tmp_path, timing=OUTAGE_TIMING)) as cluster:
        cluster.settle()
        assert "warning" not in add("proc:plain", "node3")
        cluster.wait_for(
            "the forecast",
            lambda: "node3 kills its services and stays up" in run_hacore(cluster.directory, "doctor").stdout,
        )
        assert not is_reset_when_fenced("node3")

        cluster.run_ok("set", "proc:plain", "--no-shared-storage")
        mount_file_server(tmp_path / "share")
        reason = f"is reset if it is isolated, because proc:writer may have pending writes to {tmp_path}/share"
        assert f"warning: node1 {reason}" in add("proc:writer", "node1")
        assert reason in run_hacore(cluster.directory, "plan", "relocate", "proc:writer", "node2").stdout
        assert "hacore set proc:writer --no-shared-storage" in run_hacore(cluster.directory, "doctor").stdout
        assert not is_reset_when_fenced("node2")
        assert is_reset_when_fenced("node1")


@needs_fuse
@in_own_namespaces
def test_reason_outlasts_its_evidence_and_the_lrm_but_not_the_node(tmp_path: Path) -> None:
    node, job = Node(tmp_path), Job("kill", "proc:it", "request_stop", {"command": "sleep 1000"})
    assert find_reasons(node, job) == ()
    mount_file_server(tmp_path / "share")
    (reason,) = find_reasons(node, job)
    run_shell(f"umount {tmp_path}/share")
    assert find_reasons(node, job) == find_reasons(Node(tmp_path)) == (reason,)
    assert subprocess.check_output([sys.executable, "-c", READ_RECORD, tmp_path], cwd=ROOT) == b"()\n"


def test_service_that_cannot_be_examined_requires_a_reset(tmp_path: Path) -> None:
    node = Node(tmp_path)
    (reason,) = find_reasons(node, Job("kill", "future:it", "request_stop", {}, shared_storage=False))
    assert reason.startswith("future:it is not contained")
    node.workers.trace.close()


@pytest.mark.parametrize(("server", "client"), [("192.0.2.1", "192.0.2.2"), ("2001:db8::1", "2001:db8::2")])
@needs("nft")
@in_own_namespaces
def test_unsent_data_of_a_killed_service_never_arrives(tmp_path: Path, server: str, client: str) -> None:
    at_once = "nodad" if ":" in client else ""  # a tentative IPv6 address cannot be the source of a route
    run_shell(f"ip address add {client} dev lo {at_once}; ip route add local {server} dev lo src {client}")
    with socket.socket(socket.AF_INET6) as listener:
        listener.bind(("::", 7000))
        listener.listen()
        node = Node(tmp_path)
        node.start("proc:it", {"command": [sys.executable, "-c", STORAGE_CLIENT, server], "directory": str(tmp_path)})
        connection, _ = listener.accept()
    run_shell("nft 'add table inet cut; add chain inet cut in { type filter hook input priority 0; policy drop; }'")
    (tmp_path / "isolated").touch()
    wait_until((tmp_path / "sent").exists)
    assert node.kill({"proc:it": {}})
    run_shell("nft delete table inet cut")
    # An aborted connection answers the probe with a reset; any other delivers its data.
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 1)
    with pytest.raises(ConnectionResetError):
        print(connection.recv(100))


@needs_fuse
@in_own_namespaces
def test_stop_fails_while_a_file_server_does_not_answer(tmp_path: Path) -> None:
    def stop(sid: str, *, shared_storage: bool) -> str:
        node.workers.collect_outcomes(CollectOutcomes())
        node.workers.spawn(Spawn(Job("2", sid, "request_stop", config, shared_storage=shared_storage)))
        wait_until(lambda: bool(node.workers.peek_outcomes()))
        return node.workers.peek_outcomes()[0].code

    node, config, server = Node(tmp_path), {"command": "sleep 1000"}, mount_file_server(tmp_path / "share")
    node.start("proc:writer", config)
    node.start("proc:local", config)
    server.send_signal(signal.SIGSTOP)
    with patch.object(storage_flush, "FLUSH_TIMEOUT_S", 0.3):
        assert stop("proc:local", shared_storage=False) == "success"
        assert [stop("proc:writer", shared_storage=True) for _ in range(2)] == ["stuck", "stuck"]
    server.send_signal(signal.SIGCONT)
    assert stop("proc:writer", shared_storage=True) == "success"


@needs_fuse
@in_own_namespaces
def test_timeout_of_a_soft_mount_is_no_answer(tmp_path: Path) -> None:
    with patch.dict(os.environ, STATFS_ERRNO=str(errno.ESTALE)):
        mount_file_server(tmp_path / "stale")
    storage_flush.flush_shared_file_systems("proc:writer")
    with patch.dict(os.environ, STATFS_ERRNO=str(errno.EIO)):
        mount_file_server(tmp_path / "soft")
    with pytest.raises(ServiceError, match="soft, which does not answer"):
        storage_flush.flush_shared_file_systems("proc:writer")
