"""The disk with the nodes' state is full, read-only, or does not answer: no node is reset, and daemons can restart."""

import errno
import os
import signal
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from hacore.core.documents.node_reports import describe_hang
from hacore.core.findings.codes import WarningCode
from hacore.core.protocol.job_requests import Facility
from hacore_lab.local.demo import TIMING
from tests.support.clusters.process_cluster import ProcessCluster
from tests.support.machine import freeze_file_system
from tests.support.needs import needs
from tests.support.processes import run_command, try_command
from tests.support.read_only_directory import make_read_only
from tests.system.runtime.running_clusters import (
    run_cluster,
)

pytestmark = [needs("mkfs.ext4", "fsfreeze", "/dev/loop-control", namespaces=True), pytest.mark.slow, pytest.mark.timed]

DISK_BYTES = 32 * 1024 * 1024
FROZEN_S = 12.0
"""Longer than a lock of this cluster lives, and than its watchdogs wait."""


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Path]:
    """A file system of its own for the state of all nodes. Their output goes elsewhere, as it does to the journal."""
    image, mount = tmp_path / "image", tmp_path / "cluster" / "nodes"
    mount.mkdir(parents=True)
    with image.open("wb") as file:
        file.truncate(DISK_BYTES)
    run_command("mkfs.ext4", "-q", image)
    run_command("mount", "-o", "loop", image, mount)
    for node in ("node1", "node2", "node3"):
        (mount / node).mkdir(mode=0o700)
        (mount / node / "console.log").symlink_to(tmp_path / f"{node}.log")
    try:
        yield mount
    finally:
        run_command("umount", "--lazy", mount)


@pytest.fixture
def cluster(disk: Path) -> Iterator[ProcessCluster]:
    """A settled cluster; at the end, no node was reset, and no service was restarted."""
    with run_cluster(disk.parents[1], timing=TIMING) as cluster:
        running = cluster.running_services()
        yield cluster
        cluster.wait_for("everything to settle", cluster.is_settled)
        assert cluster.running_services() == running
        assert cluster.list_resets() == []


def restart_daemons(cluster: ProcessCluster) -> None:
    """Kill a CRM, restart an LRM in an orderly way, and wait until all is well again."""
    crm, lrm = cluster.daemon_pid("node1", "crm"), cluster.daemon_pid("node2", "lrm")
    cluster.send_signal(crm, signal.SIGKILL)
    cluster.restart_lrm("node2")
    cluster.wait_for("another CRM", lambda: cluster.daemon_pids("node1", "crm") not in ([], [crm]))
    cluster.wait_for("another LRM", lambda: cluster.daemon_pids("node2", "lrm") not in ([], [lrm]))
    cluster.wait_for("everything to settle", cluster.is_settled)


def test_disk_that_does_not_answer(cluster: ProcessCluster, disk: Path) -> None:
    with freeze_file_system(disk):
        restart_daemons(cluster)
        time.sleep(FROZEN_S)
        cluster.wait_for_warning(WarningCode.NODE_HANGING, "node1", describe_hang(Facility.STATE_DISK))
        assert cluster.is_settled()


def test_full_disk(cluster: ProcessCluster, disk: Path) -> None:
    filler = disk / "filler"
    fill = try_command("dd", "if=/dev/zero", f"of={filler}", "bs=4k")
    assert "No space left" in fill.stderr
    restart_daemons(cluster)
    filler.unlink()


def test_read_only_disk(cluster: ProcessCluster, disk: Path) -> None:
    """The kernel makes a file system read-only after an error of its disk."""
    with make_read_only(disk):
        restart_daemons(cluster)
        cluster.wait_for_warning(WarningCode.DISK_FULL, "node1", os.strerror(errno.EROFS))
