"""A service that fails on a full, read-only or damaged file system says so. The file systems are real."""

from __future__ import annotations

import os
from pathlib import Path
from unittest.mock import patch

import pytest

from hacore.core.documents.own_causes import drop_event_output
from hacore.core.protocol.reasons import Cause, Reason
from hacore.services import file_system_faults, stable_names
from hacore.services.data_search import DataSearch
from hacore.services.local_host import open_service
from tests.support.needs import needs
from tests.support.own_namespaces import in_own_namespaces, run_shell
from tests.support.waiting import wait_for_threads, wait_until
from tests.system.runtime.worker_node import install_agent
from tests.system.services.disk_node import make_node

pytestmark = needs("mkfs.ext4", "mkfs.xfs", "mkfs.btrfs", "losetup", "/dev/loop-control")

SID = "proc:it"
FILL = "fallocate -l 200M big 2> /dev/null || true; cat /dev/zero > rest 2> /dev/null || true; sync -f ."
FAIL = "echo it cannot write; exit 1"
STOP = f"run `hacore stop {SID}`, and after its success `hacore set {SID} --state unmanaged`"


@pytest.mark.parametrize(
    ("mkfs", "size", "script", "fault"),
    [
        ("mkfs.ext4 -q", "32M", FILL, "is full"),
        ("mkfs.ext4 -q -N 32", "32M", "touch $(seq 100) 2> /dev/null || true", "is full (no inode is free)"),
        pytest.param("mkfs.xfs -q", "300M", FILL, "is full", marks=pytest.mark.thorough),
        pytest.param("mkfs.btrfs -q", "300M", FILL, "is full", marks=pytest.mark.thorough),
    ],
)
@in_own_namespaces
def test_start_on_a_full_disk(tmp_path: Path, mkfs: str, size: str, script: str, fault: str) -> None:
    with make_node(tmp_path, mkfs, size) as node:
        node.prepare(script)
        node.attach(FAIL)
        reason = node.fail()
        assert not node.is_mounted
        assert (reason.code, reason.output) == (Cause.FILE_SYSTEM, "it cannot write")
        work = f"on one node only, mount {node.device}, free space or enlarge it, and unmount it"
        assert reason.advice == f"{STOP}; {work}; then run `hacore start {SID}`"
        event = [event for event in node.events if event.event == "operation_failed"][-1]
        assert drop_event_output(event.event, event.fields)["problem"].startswith(
            f"the file system on {node.point} {fault}"
        )


@in_own_namespaces
def test_disk_that_is_nearly_full_is_not_blamed(tmp_path: Path) -> None:
    with make_node(tmp_path, "mkfs.ext4 -q -m 0") as node:
        node.prepare(f"{FILL}; truncate -s -600K big; sync -f .; df . | grep -Eq ' 9[789]%'")
        node.attach(FAIL)
        reason = node.fail()
        assert reason.code is not Cause.FILE_SYSTEM
        assert reason.output == "it cannot write"


@pytest.mark.parametrize(
    ("mkfs", "size", "damage", "checker"),
    [
        ("mkfs.ext4 -q -b 1024", "32M", "seek=2 count=1", "e2fsck -fn"),
        ("mkfs.xfs -q", "300M", "seek=1 count=100", "xfs_repair -n"),
        pytest.param(
            "mkfs.btrfs -q", "300M", "seek=1024 count=110000", "btrfs check --readonly", marks=pytest.mark.thorough
        ),
    ],
)
@in_own_namespaces
def test_damaged_disk_cannot_be_mounted(tmp_path: Path, mkfs: str, size: str, damage: str, checker: str) -> None:
    with make_node(tmp_path, mkfs, size) as node:
        run_shell(f"dd if=/dev/zero of={node.device} bs=1k {damage} conv=fsync status=none")
        node.attach("exec sleep 1000")
        reason = node.fail()
        assert reason.code is Cause.FILE_SYSTEM
        assert "damaged" in reason.text.partition(": ")[0]
        assert "may have more information" not in reason.describe()
        assert f"see `dmesg` on node1; {STOP}; on one node only, while no node has it mounted" in reason.advice
        assert f"`{checker} {node.device}`" in reason.advice


@pytest.mark.parametrize(
    ("errors", "fault"), [("continue", "is damaged"), ("remount-ro", "is damaged, and has become read-only")]
)
@in_own_namespaces
def test_crash_on_a_declared_mount_with_an_error(tmp_path: Path, errors: str, fault: str) -> None:
    with make_node(tmp_path, f"mkfs.ext4 -q -e {errors}") as node:
        holds = (f"mount:{node.point}",)
        node.config = {
            "command": f"mount {node.device} {node.point}; until test -e {tmp_path}/crash; do sleep 0.1; done; {FAIL}"
        }
        node.config |= {"stop_timeout_s": 0.1}
        assert node.run("started", holds=holds).code == "success"
        wait_until(lambda: node.is_mounted)
        attributes = Path("/sys/fs/ext4", Path(node.device).name)
        (attributes / "trigger_fs_error").write_text("test")
        wait_until(lambda: int((attributes / "last_error_time").read_text()))
        (tmp_path / "crash").touch()
        node.fail("watch", holds=holds)
        failure = next(event.fields for event in node.events if event.event == "operation_failed")
        assert failure["problem"].startswith(f"the file system on {node.point} {fault}: ")
        assert f"on node1 only, while no node has it mounted, run `e2fsck -fn {node.device}`" in failure["advice"]


@in_own_namespaces
def test_disk_that_becomes_read_only(tmp_path: Path) -> None:
    with make_node(tmp_path) as node:
        node.attach("exec sleep 1000")
        assert node.run("started").code == "success"
        run_shell(f"mount -o remount,ro {node.point}")
        reason = node.fail("watch")
        assert reason.text.startswith(f"the file system on {node.point} is read-only: ")
        assert reason.advice.startswith(f"see `dmesg` on node1; if the fault returns, {STOP}")


@pytest.mark.parametrize(("command", "is_blamed"), [(FAIL, False), ("touch file", True)])
@in_own_namespaces
def test_intended_read_only_mount_is_blamed_only_for_a_write(tmp_path: Path, command: str, is_blamed: bool) -> None:
    with make_node(tmp_path) as node:
        run_shell(f"mount -o ro {node.device} {node.point}")
        node.config = {"command": command, "directory": str(node.point), "environment": {"LC_ALL": "C"}}
        assert (node.fail().code is Cause.NODE_FILE_SYSTEM) == is_blamed


@in_own_namespaces
def test_agent_with_its_data_on_a_full_local_disk(tmp_path: Path) -> None:
    with make_node(tmp_path) as node:
        run_shell(f"mount {node.device} {node.point}; cd {node.point}; mkdir db; {FILL}")
        os.environ["OCF_ROOT"] = str(tmp_path)
        install_agent(tmp_path, "pgsql", f"case $1 in monitor) exit 7;; start) {FAIL};; esac")
        node.sid = "ocf:db"
        node.config = {"agent": "test:pgsql", "parameters": {"pgdata": f"{node.point}/db"}}
        reason = node.fail()
        assert reason.text.startswith(f"the file system on {node.point} is full: ")
        assert "it cannot write" in reason.describe()
        assert reason.advice == f"on node1, free space in {node.point}, or enlarge it"
        assert reason.code is Cause.NODE_FILE_SYSTEM


@in_own_namespaces
def test_crash_after_files_were_seen_on_a_local_disk_that_is_full_now(tmp_path: Path) -> None:
    with make_node(tmp_path) as node:
        run_shell(f"mount -t tmpfs tmpfs /srv; mkdir /srv/app; mount {node.device} /srv/app")  # /tmp has no data
        wait = f"until test -e {tmp_path}/crash; do sleep 0.1; done"
        node.config = {"command": f"exec 3> /srv/app/records; {wait}; {FAIL}"}
        assert node.run("started").code == "success"
        search = DataSearch(open_service(SID, node.config, node.home, "node1"), node.home)
        wait_until(lambda: search.find_local(()))
        run_shell(f"cd /srv/app; {FILL}; touch {tmp_path}/crash")
        reason = node.fail("watch", is_start_withheld=True)
        assert reason.text.startswith("the file system on /srv/app is full: its main process has ended")
        assert reason.output == "it cannot write"


@in_own_namespaces
def test_examination_that_hangs_leaves_the_reason_and_the_cleanup_alone(tmp_path: Path) -> None:
    with make_node(tmp_path) as node:
        file_system_faults.ANSWER_WAIT_S = 0.2
        run_shell(f"printf '#!/bin/sh\\nexec sleep 1000' > {tmp_path}/df; chmod +x {tmp_path}/df")
        node.prepare(FILL)
        os.environ["PATH"] = f"{tmp_path}:{os.environ['PATH']}"
        node.attach(FAIL)
        reason = node.fail()
        assert (reason.code is Cause.FILE_SYSTEM, reason.output, node.is_mounted) == (False, "it cannot write", False)


@in_own_namespaces
def test_examination_that_is_late_opens_no_disk(tmp_path: Path) -> None:
    with make_node(tmp_path) as node:
        node.attach("exec sleep 1000")
        service = open_service(SID, node.config, node.home, "node1")
        reason = Reason(Cause.FAILED, SID, f"mount: {node.point}: can't read superblock")
        file_system_faults.ANSWER_WAIT_S = 0.0
        with patch.object(stable_names, "run", wraps=stable_names.run) as run:
            file_system_faults.add_file_system_fault(
                service, service.parts[0], reason, node.home, "node1", is_hurried=False
            )
            wait_for_threads("file systems")
        run.assert_not_called()


@in_own_namespaces
def test_requested_stop_examines_nothing(tmp_path: Path) -> None:
    with make_node(tmp_path) as node:
        node.prepare(FILL)
        node.attach(f"until test -e {tmp_path}/crash; do sleep 0.1; done")
        assert node.run("started").code == "success"
        (tmp_path / "crash").touch()
        wait_until(lambda: open_service(SID, node.config, node.home, "node1").observe()[-1].state != "running")
        assert node.run("request_stop").code == "success"
        assert "is full" not in repr(node.events)
