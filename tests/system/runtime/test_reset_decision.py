"""A node that gives up its services stays up only if they are declared safe to kill, and no finding vetoes that."""

import os
import signal
import socket
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.protocol.requests import CollectOutcomes, FindResetReasons, Job, Spawn
from hacore.linux import shared_storage
from hacore.linux.clock import now_s
from hacore.services import pending_writes
from tests.support.clusters.process_cluster import ProcessCluster
from tests.support.file_server import mount_file_server
from tests.support.needs import needs, needs_fuse
from tests.support.own_namespaces import in_own_namespaces, run_shell
from tests.support.waiting import wait_until
from tests.support.watchdog_machine import ROOT
from tests.system.runtime.test_outages import OUTAGE_TIMING, block_writes, count_events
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
from hacore.node.runtime.service_killer import ResetRecord
print(ResetRecord(pathlib.Path(sys.argv[1])).reasons)
"""


DECLARED = Job("kill", "proc:it", "request_stop", {"command": "sleep 1000"}, is_safe_to_kill=True)


def find_reasons(node: Node, *jobs: Job) -> tuple[str, ...]:
    return node.killer.find_reset_reasons(FindResetReasons(jobs, now_s() + 60))


def list_resets(cluster: ProcessCluster) -> list[str]:
    return sorted(event["node"] for event in cluster.hardware_events("watchdog_reset"))


@needs_fuse
@in_own_namespaces
@pytest.mark.timed
def test_only_nodes_with_undeclared_or_vetoed_services_are_reset(tmp_path: Path) -> None:
    """All nodes lose their leases: node1 has an undeclared service, and storage vetoes a declaration on node2."""

    def add(sid: str, node: str, *options: str) -> None:
        cluster.run_ok("add", sid, "--node", node, "--command", "sleep 1000", *options)

    with closing(ProcessCluster(tmp_path, timing=OUTAGE_TIMING, if_isolated="kill")) as cluster:
        mount_file_server(tmp_path / "share")
        cluster.settle()
        add("proc:plain", "node1", "--no-shared-storage")
        add("proc:writer", "node2", "--if-isolated", "kill")
        record = cluster.directory / "nodes/node3/shared-storage"
        cluster.wait_for("the search for storage", lambda: record.exists() and "/share" in record.read_text())

        with block_writes(cluster):
            os.kill(cluster.daemon_pid("node1", "crm"), signal.SIGSTOP)
            cluster.wait_for("the kill", lambda: count_events(cluster, "node3", "services_killed"))
            cluster.wait_for("the resets", lambda: list_resets(cluster) == ["node1", "node2"])
        assert not count_events(cluster, "node3", "reset_needed")


@pytest.mark.slow
@pytest.mark.timed
def test_fencing_off_resets_a_node_whose_services_are_declared_safe_to_kill(tmp_path: Path) -> None:
    with closing(ProcessCluster(tmp_path, timing=OUTAGE_TIMING, if_isolated="kill")) as cluster:
        cluster.settle()
        cluster.run_ok("node", "fence", "node2", "--yes", "--timeout", "60")
        assert list_resets(cluster) == ["node2"]


@in_own_namespaces
def test_undeclared_service_requires_a_reset(tmp_path: Path) -> None:
    node = Node(tmp_path)
    assert find_reasons(node, DECLARED) == ()
    undeclared = replace(DECLARED, sid="proc:other", is_safe_to_kill=False, shared_storage=False)
    assert find_reasons(node, DECLARED, undeclared) == ("proc:other is not declared safe to kill",)


@needs_fuse
@in_own_namespaces
def test_reason_outlasts_its_evidence_and_the_lrm_but_not_the_node(tmp_path: Path) -> None:
    node = Node(tmp_path)
    mount_file_server(tmp_path / "share")
    (reason,) = find_reasons(node, DECLARED)
    run_shell(f"umount {tmp_path}/share")
    assert find_reasons(node, DECLARED) == find_reasons(Node(tmp_path)) == (reason,)
    assert subprocess.check_output([sys.executable, "-c", READ_RECORD, tmp_path], cwd=ROOT) == b"()\n"


@needs_fuse
@in_own_namespaces
def test_storage_that_an_earlier_lrm_has_seen_requires_a_reset(tmp_path: Path) -> None:
    mount_file_server(tmp_path / "share")
    Node(tmp_path).killer.record_storage(NodeDuties.of_started("node1", []))
    wait_until((tmp_path / "shared-storage").exists)
    run_shell(f"umount {tmp_path}/share")
    (reason,) = find_reasons(Node(tmp_path), DECLARED)
    assert f"{tmp_path}/share" in reason


def test_service_that_cannot_be_examined_requires_a_reset(tmp_path: Path) -> None:
    node = Node(tmp_path)
    (reason,) = find_reasons(node, replace(DECLARED, sid="future:it", shared_storage=False))
    assert reason.startswith("future:it may not be contained: its check failed")
    node.workers.trace.close()


def test_examination_that_hangs_requires_a_reset(tmp_path: Path) -> None:
    """The examination reads the configuration of the last start, and a pipe in its place blocks like a dead disk."""
    node, job = Node(tmp_path), replace(DECLARED, shared_storage=False)
    node.workers.started.write(job.sid, job.config)
    (record,) = (path for path in tmp_path.rglob("proc*") if path.is_file())
    record.unlink()
    os.mkfifo(record)
    reasons = node.killer.find_reset_reasons(FindResetReasons((job,), now_s() + 0.1))
    record.write_bytes(b"")
    assert reasons == ("proc:it may not be contained: its check took too long",)
    node.workers.trace.close()


def test_storage_that_cannot_be_examined_requires_a_reset(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(shared_storage, "SYSFS", tmp_path / "unmounted")
    node = Node(tmp_path)
    assert find_reasons(node, replace(DECLARED, shared_storage=False)) == ()
    (reason,) = find_reasons(node, DECLARED)
    assert reason.startswith("proc:it may have pending writes to storage that cannot be examined")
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
    with patch.multiple(pending_writes, TIMEOUT_S=0.3, MIN_ANSWER_S=0.3):
        assert stop("proc:local", shared_storage=False) == "success"
        assert [stop("proc:writer", shared_storage=True) for _ in range(2)] == ["stuck", "stuck"]
    server.send_signal(signal.SIGCONT)
    assert stop("proc:writer", shared_storage=True) == "success"
