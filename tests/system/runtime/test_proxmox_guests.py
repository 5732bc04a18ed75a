"""Guests in a cluster of real processes, with stand-ins for Proxmox's programs."""

import os
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from hacore.admin.api.store_access import update
from hacore.core.documents.document_keys import RESOURCES
from hacore.core.documents.resources import Resource
from hacore.core.findings.codes import WarningCode
from tests.support.cluster_operator import quote
from tests.support.clusters.process_cluster import ProcessCluster
from tests.support.fake_proxmox import FakeProxmox
from tests.support.own_namespaces import in_own_namespaces, run_shell

pytestmark = pytest.mark.slow

SID = "vm:100"
TIMING = {"round_s": 0.3, "monitor_s": 1.0, "call_timeout_s": 1.0, "hardware_s": 4.0, "offline_s": 6.0}


class GuestCluster(ProcessCluster):
    """The guest begins on node1. A node without power is offline in Proxmox, so only hacore's evidence protects it."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory, timing=TIMING)
        self.proxmox = FakeProxmox(directory)
        for number in "123":
            (self.proxmox.pve / f"nodes/pve{number}").rename(self.proxmox.pve / f"nodes/node{number}")
        self.proxmox.write_members()
        run_shell(f"cd {directory}; mkdir etc; ln -s $PWD/pve etc; mount -t overlay -o lowerdir=etc:/etc none /etc")
        run_shell(
            f"cd {directory}; rmdir log; mount -t tmpfs none /var/log; mkdir /var/log/vzdump; ln -s /var/log/vzdump log"
        )
        os.environ["PATH"] = f"{directory}/bin:{os.environ['PATH']}"
        update(self.store, RESOURCES, lambda _: {SID: Resource("node1")})

    def set_power(self, node: str, to: str) -> None:
        super().set_power(node, to)
        self.proxmox.write_members(offline=node if to == "off" else "")

    def migrate_in_proxmox(self, target: str) -> None:
        (config,) = self.proxmox.pve.glob("nodes/*/*/100.conf")
        config.rename(self.proxmox.pve / f"nodes/{target}/qemu-server/100.conf")

    def wait_for_record(self, state: str, node: str) -> None:
        def is_reached() -> bool:
            record = self.status().services.get(SID)
            return bool(record and (record.state, record.node, record.running) == (state, node, state == "started"))

        self.wait_for(f"{state} on {node}", is_reached)


@contextmanager
def run_cluster(directory: Path) -> Iterator[GuestCluster]:
    with closing(GuestCluster(directory)) as cluster:
        cluster.bring_up()
        cluster.wait_for_record("started", "node1")
        yield cluster


@in_own_namespaces
def test_guest_is_not_taken_from_an_unreachable_node(tmp_path: Path) -> None:
    with run_cluster(tmp_path) as cluster:
        nodes_with = cluster.proxmox.nodes_with
        cluster.set_power("node3", "off")
        cluster.migrate_in_proxmox("node3")

        def asks_for_confirmation() -> bool:
            remedies = [warning.remedy for warning in cluster.operator.status().warnings]
            return any("`hacore node fence node3 --already-off`" in remedy for remedy in remedies)

        cluster.wait_for("a reaction", lambda: nodes_with(SID) != ["node3"] or asks_for_confirmation())
        assert nodes_with(SID) == ["node3"]
        cluster.proxmox.write("state.100", "stopped")
        cluster.operator.fence("node3", already_off=True, no_wait=True)
        cluster.wait_for("the recovery", lambda: cluster.is_running(SID))
        assert nodes_with(SID) == [cluster.status().services[SID].node] != ["node3"]


@in_own_namespaces
def test_guest_is_followed_and_then_moved_and_recovered(tmp_path: Path) -> None:
    with run_cluster(tmp_path) as cluster:
        cluster.migrate_in_proxmox("node3")
        cluster.wait_for_record("started", "node3")
        assert cluster.proxmox.calls() == ["qm start 100"]

        cluster.operator.set(SID, state="stopped")
        cluster.wait_for_record("stopped", "node3")
        cluster.migrate_in_proxmox("node1")
        cluster.wait_for_record("stopped", "node1")
        for node, restart in (("node3", True), ("node2", False)):
            cluster.operator.move(SID, node, restart=restart)
            cluster.wait_for_record("stopped", node)
            assert cluster.proxmox.nodes_with(SID) == [node]
        cluster.operator.set(SID, state="started")
        cluster.wait_for_record("started", "node2")
        assert cluster.proxmox.nodes_with(SID) == ["node2"]

        cluster.proxmox.write("start.does", '[ "${HACORE_NODE##*/}" = node3 ] || exit 1')
        cluster.set_power("node2", "off")
        cluster.proxmox.write("state.100", "stopped")
        cluster.wait_for_record("started", "node3")
        assert cluster.proxmox.nodes_with(SID) == ["node3"]


def find_operation(cluster: ProcessCluster) -> str | None:
    """Return the operation of Proxmox VE that `hacore status` shows for the guest."""
    busy = cluster.operator.status().services[SID].busy
    return busy.operation if busy else None


@in_own_namespaces
def test_backup_is_waited_for_and_its_stale_lock_is_removed(tmp_path: Path) -> None:
    with run_cluster(tmp_path) as cluster:
        proxmox = cluster.proxmox
        with proxmox.run_backup(SID, "stopped"):
            cluster.wait_for("the lock", lambda: find_operation(cluster) == "backup")
            cluster.operator.move(SID, "node2", no_wait=True)
            cluster.wait_for_warning(WarningCode.WAITS_FOR_OPERATION, SID, "backup")
            assert proxmox.calls() == ["qm start 100"]
        cluster.wait_for_record("started", "node2")
        assert cluster.operator.status().services[SID].exits == 0

        proxmox.config(SID).write_text("lock: backup\n")
        cluster.wait_for_warning(WarningCode.SERVICE_LOCKED, SID, "qm unlock 100")
        cluster.set_power("node2", "off")
        proxmox.write("state.100", "stopped")
        cluster.wait_for("the recovery", lambda: proxmox.state(SID) == "running" and cluster.is_running(SID))
        assert proxmox.config(SID).read_text() == ""


@in_own_namespaces
def test_guest_with_local_disks_moves_only_with_them(tmp_path: Path) -> None:
    with run_cluster(tmp_path) as cluster:
        proxmox = cluster.proxmox
        proxmox.config(SID).write_text("scsi0: local-zfs:vm-100-disk-0\n")
        for node, restart in (("node2", False), ("node3", True)):
            cluster.operator.move(SID, node, restart=restart)
            cluster.wait_for_record("started", node)
        assert [call.split()[3] for call in proxmox.calls("migrate")] == ["node2", "node3"]

        cluster.set_power("node3", "off")
        proxmox.write("state.100", "stopped")
        cluster.wait_for_warning(WarningCode.SERVICE_PROBLEM, SID, quote("its disks are on ") + "node3")
        cluster.set_power("node3", "on")
        cluster.wait_for("the start", lambda: proxmox.state(SID) == "running")
        assert proxmox.nodes_with(SID) == ["node3"]
