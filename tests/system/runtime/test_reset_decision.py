"""A node that gives up its services stays up only if they are declared safe to kill, and no finding vetoes that."""

import os
import signal
import socket
import subprocess
from contextlib import closing
from pathlib import Path
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from hacore.core.daemons.assignments import NodeDuties
from hacore.services import pending_writes
from tests.support.clusters.process_cluster import ProcessCluster
from tests.support.file_server import mount_file_server
from tests.support.needs import needs, needs_fuse
from tests.support.own_namespaces import in_own_namespaces, run_shell
from tests.support.processes import python_words
from tests.support.waiting import wait_until
from tests.support.watchdog_machine import ROOT
from tests.system.runtime.running_clusters import (
    OUTAGE_TIMING,
    block_writes,
    count_events,
    run_cluster,
)
from tests.system.runtime.worker_node import DECLARED, WorkerNode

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


@needs_fuse
@in_own_namespaces
@pytest.mark.timed
def test_only_nodes_with_undeclared_or_vetoed_services_are_reset(tmp_path: Path) -> None:
    """All nodes lose their leases: node1 has an undeclared service, and storage vetoes a declaration on node2."""

    with closing(ProcessCluster(tmp_path, timing=OUTAGE_TIMING, if_isolated="kill")) as cluster:
        mount_file_server(tmp_path / "share")
        cluster.settle()
        cluster.operator.add("proc:plain", node="node1", command="sleep 1000", shared_storage=False)
        cluster.operator.add("proc:writer", node="node2", command="sleep 1000", if_isolated="kill")
        record = cluster.directory / "nodes/node3/shared-storage"
        cluster.wait_for("the search for storage", lambda: record.exists() and "/share" in record.read_text())

        with block_writes(cluster):
            os.kill(cluster.daemon_pid("node1", "crm"), signal.SIGSTOP)
            cluster.wait_for("the kill", lambda: count_events(cluster, "node3", "services_killed"))
            cluster.wait_for("the resets", lambda: sorted(cluster.list_resets()) == ["node1", "node2"])
        assert not count_events(cluster, "node3", "reset_needed")


@pytest.mark.slow
@pytest.mark.timed
def test_fencing_off_resets_a_node_whose_services_are_declared_safe_to_kill(tmp_path: Path) -> None:
    with run_cluster(tmp_path, timing=OUTAGE_TIMING, if_isolated="kill") as cluster:
        cluster.operator.fence("node2", timeout=60)
        assert cluster.list_resets() == ["node2"]


@needs_fuse
@in_own_namespaces
def test_reason_outlasts_its_evidence_and_the_lrm_but_not_the_node(tmp_path: Path) -> None:
    node = WorkerNode(tmp_path)
    assert node.find_reasons(DECLARED) == ()
    mount_file_server(tmp_path / "share")
    (reason,) = node.find_reasons(DECLARED)
    run_shell(f"umount {tmp_path}/share")
    assert node.find_reasons(DECLARED) == WorkerNode(tmp_path).find_reasons() == (reason,)
    assert subprocess.check_output(python_words(READ_RECORD, tmp_path), cwd=ROOT) == b"()\n"


@needs_fuse
@in_own_namespaces
def test_storage_that_an_earlier_lrm_has_seen_requires_a_reset(tmp_path: Path) -> None:
    mount_file_server(tmp_path / "share")
    WorkerNode(tmp_path).killer.record_storage(NodeDuties.of_started("node1", []))
    wait_until((tmp_path / "shared-storage").exists)
    run_shell(f"umount {tmp_path}/share")
    assert f"{tmp_path}/share" in WorkerNode(tmp_path).find_only_reason(DECLARED)


@pytest.mark.parametrize(("server", "client"), [("192.0.2.1", "192.0.2.2"), ("2001:db8::1", "2001:db8::2")])
@needs("nft")
@in_own_namespaces
def test_unsent_data_of_a_killed_service_never_arrives(tmp_path: Path, server: str, client: str) -> None:
    at_once = "nodad" if ":" in client else ""  # a tentative IPv6 address cannot be the source of a route
    run_shell(f"ip address add {client} dev lo {at_once}; ip route add local {server} dev lo src {client}")
    with socket.socket(socket.AF_INET6) as listener:
        listener.bind(("::", 7000))
        listener.listen()
        node = WorkerNode(tmp_path)
        node.run("started", {"command": python_words(STORAGE_CLIENT, server), "directory": str(tmp_path)})
        connection, _ = listener.accept()
    run_shell("nft 'add table inet cut; add chain inet cut in { type filter hook input priority 0; policy drop; }'")
    (tmp_path / "isolated").touch()
    wait_until((tmp_path / "sent").exists)
    assert node.kill_all(replace(DECLARED, config={}))
    run_shell("nft delete table inet cut")
    # An aborted connection answers the probe with a reset; any other delivers its data.
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 1)
    with pytest.raises(ConnectionResetError):
        print(connection.recv(100))


@needs_fuse
@in_own_namespaces
def test_stop_fails_while_a_file_server_does_not_answer(tmp_path: Path) -> None:
    node, server = WorkerNode(tmp_path), mount_file_server(tmp_path / "share")
    node.run("started")
    node.run("started", sid="proc:local")
    server.send_signal(signal.SIGSTOP)
    with patch.multiple(pending_writes, TIMEOUT_S=0.3, MIN_ANSWER_S=0.3):
        assert node.run("request_stop", sid="proc:local", shared_storage=False).code == "success"
        assert [node.run("request_stop").code for _ in range(2)] == ["stuck", "stuck"]
    server.send_signal(signal.SIGCONT)
    assert node.run("request_stop").code == "success"
