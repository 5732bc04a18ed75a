"""An examination, a kill or a barrier that fails or is incomplete never counts as passed.

tests/unit/node/runtime/test_kill_verdict.py has the cases that need no real driver, file or process.
"""

from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from hacore.core.evidence.observations import Unknown
from hacore.core.protocol.job_requests import EndOrphans
from hacore.linux import disk_flush, procfs, shared_storage
from hacore.services import pending_writes
from hacore.services.service_processes import service_file
from tests.system.runtime.worker_node import DECLARED, WorkerNode

LOCAL = replace(DECLARED, shared_storage=False)


# ------------------------------------------------------------------------------------------------------ containment


@pytest.mark.parametrize("suffix", [".started", ".footprint"])
def test_unreadable_record_requires_a_reset(node: WorkerNode, suffix: str) -> None:
    node.workers.started.write(LOCAL.sid, LOCAL.config)
    assert node.find_reasons(LOCAL) == ()
    service_file(node.home, LOCAL.sid, suffix).write_text("x")
    assert "its check failed" in node.find_only_reason(LOCAL)


def test_service_is_also_examined_as_it_was_started(node: WorkerNode, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("OCF_ROOT")
    job = replace(LOCAL, sid="ocf:it", config={"agent": "heartbeat:IPaddr2", "parameters": {"ip": "192.0.2.1"}})
    assert node.find_reasons(job) == ()
    node.workers.started.write(job.sid, {"agent": "unknown:agent"})
    assert "no kernel check" in node.find_only_reason(job)


def test_service_without_a_driver_is_neither_contained_nor_killed(node: WorkerNode) -> None:
    job = replace(LOCAL, sid="future:it")
    assert not node.kill_all(job)
    assert node.find_only_reason(job).startswith("future:it may not be contained: its check failed")


def test_storage_that_cannot_be_examined_counts_against_writers(
    node: WorkerNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(shared_storage, "SYSFS", node.home / "unmounted")
    assert (node.find_reasons(LOCAL), node.kill_all(LOCAL), node.kill_all(DECLARED)) == ((), True, False)
    assert node.find_only_reason(DECLARED).startswith(
        "proc:it may have pending writes to storage that cannot be examined"
    )


# ------------------------------------------------------------------------------------------------------------- kill


def test_nothing_has_ended_while_processes_cannot_be_listed(node: WorkerNode, monkeypatch: pytest.MonkeyPatch) -> None:
    assert (node.kill_all(), node.killer.end_orphans(EndOrphans())) == (True, True)
    monkeypatch.setattr(procfs, "pids", Mock(side_effect=OSError("too many open files")))
    assert (node.kill_all(), node.killer.end_orphans(EndOrphans())) == (False, False)


def test_kill_fails_if_the_agent_is_missing_after_a_start(node: WorkerNode) -> None:
    job = replace(LOCAL, sid="ocf:it", config={"agent": "no:such"})
    assert node.kill_all(job)
    node.workers.started.write(job.sid, job.config)
    assert not node.kill_all(job)


# ---------------------------------------------------------------------------------------------------------- storage


def test_unreadable_list_of_earlier_storage_requires_a_reset(node: WorkerNode) -> None:
    (node.home / "shared-storage").mkdir()
    assert "storage that cannot be examined" in node.find_only_reason(DECLARED)


def test_unreadable_mount_table_requires_a_reset(node: WorkerNode, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(procfs, "read_mounts", lambda _: [])
    assert "cannot read the mount table" in node.find_only_reason(DECLARED)
    assert not shared_storage.is_local("/")


def test_writes_may_be_pending_if_the_mount_table_is_unreadable(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(procfs, "read_mounts", lambda _: [])
    assert "cannot read the mount table" in str(pending_writes.observe_storage("proc:it"))


def test_disk_is_not_flushed_if_the_helper_fails(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pending_writes, "list_raw_disks", lambda _: [shared_storage.RawDisk(tmp_path / "absent")])
    monkeypatch.setattr(pending_writes, "TIMEOUT_S", 0.0)
    monkeypatch.setattr(pending_writes, "MIN_ANSWER_S", 60.0)
    monkeypatch.setattr(disk_flush, "__file__", str(tmp_path / "uninstalled.py"))
    assert [type(found) for found in pending_writes.observe_storage("proc:it")] == [Unknown]
