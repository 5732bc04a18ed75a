"""An examination, a kill or a barrier that fails or is incomplete never counts as passed.

test_reset_decision.py and test_service_killer.py have the cases in which the examination or an agent hangs.
"""

import threading
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from hacore.core.evidence.observations import Observations, Processes, Unknown
from hacore.core.operations.driver import Containment, NotInstalledError
from hacore.core.protocol.requests import EndOrphans, FindResetReasons, Job, KillServices, Start
from hacore.linux import disk_flush, procfs, shared_storage
from hacore.linux.clock import now_s
from hacore.services import pending_writes
from hacore.services.proc import ProcessDriver
from hacore.services.service_processes import service_file
from tests.system.runtime.test_reset_decision import DECLARED, find_reasons
from tests.system.runtime.test_service_killer import Node

LOCAL = replace(DECLARED, shared_storage=False)


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    node = Node(tmp_path)
    yield node
    node.workers.trace.close()


def kill(node: Node, *jobs: Job, within_s: float = 60.0) -> bool:
    return node.killer.kill(KillServices(jobs, now_s() + within_s))


def fail_listing() -> list[int]:
    raise OSError("too many open files")


# ------------------------------------------------------------------------------------------------------ containment


@pytest.mark.parametrize("suffix", [".started", ".footprint"])
def test_unreadable_record_requires_a_reset(node: Node, suffix: str) -> None:
    node.workers.started.write(LOCAL.sid, LOCAL.config)
    assert find_reasons(node, LOCAL) == ()
    service_file(node.home, LOCAL.sid, suffix).write_text("x")
    (reason,) = find_reasons(node, LOCAL)
    assert "its check failed" in reason


def test_unfinished_start_without_a_record_requires_a_reset(node: Node) -> None:
    node.workers.unfinished[LOCAL.sid] = Start(LOCAL.sid, LOCAL.config)
    assert find_reasons(node) == ("proc:it is not declared safe to kill",)


def test_service_is_also_examined_as_it_was_started(node: Node) -> None:
    job = replace(LOCAL, sid="ocf:it", config={"agent": "heartbeat:IPaddr2", "parameters": {"ip": "192.0.2.1"}})
    assert find_reasons(node, job) == ()
    node.workers.started.write(job.sid, {"agent": "unknown:agent"})
    (reason,) = find_reasons(node, job)
    assert "no kernel check" in reason


def test_veto_without_a_reason_requires_a_reset(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ProcessDriver, "check_containment", lambda *_: Containment(False, ""))
    assert find_reasons(node, LOCAL) == ("proc:it is not contained: its driver gives no reason",)


def test_software_that_is_missing_after_a_start_requires_a_reset(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    def check_containment(*_: object) -> Containment:
        raise NotInstalledError("not installed")

    monkeypatch.setattr(ProcessDriver, "check_containment", check_containment)
    assert find_reasons(node, LOCAL) == ()
    node.workers.started.write(LOCAL.sid, LOCAL.config)
    assert find_reasons(node, LOCAL) == ("proc:it may not be contained: its check failed: not installed",)


def test_storage_that_cannot_be_examined_requires_a_reset(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(shared_storage, "SYSFS", node.home / "unmounted")
    (reason,) = find_reasons(node, DECLARED)
    assert "storage that cannot be examined" in reason


# ------------------------------------------------------------------------------------------------------------- kill


def test_evidence_is_not_killed_while_the_reason_for_a_reset_cannot_be_saved(node: Node) -> None:
    assert kill(node, LOCAL)
    (node.home / "reset-reasons").mkdir()
    assert node.killer.find_reset_reasons(FindResetReasons((), 0.0, ("marked",))) == ("marked",)
    assert not kill(node, LOCAL)
    assert find_reasons(node) == ("marked",)


def test_nothing_has_ended_while_processes_cannot_be_listed(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    assert (kill(node), node.killer.end_orphans(EndOrphans())) == (True, True)
    monkeypatch.setattr(procfs, "pids", fail_listing)
    assert (kill(node), node.killer.end_orphans(EndOrphans())) == (False, False)


def test_kill_does_not_count_during_a_package_upgrade(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    """tests/system/drivers/test_package_upgrades.py shows with the real dpkg when a service is being upgraded."""
    monkeypatch.setattr("hacore.core.operations.service.is_upgrading", lambda *_: True)
    assert not kill(node, LOCAL)
    assert find_reasons(node, LOCAL) == ("proc:it is not contained: a package upgrade may start it again",)


def test_kill_fails_without_the_driver(node: Node) -> None:
    assert not kill(node, replace(LOCAL, sid="future:it"))


def test_kill_fails_if_the_agent_is_missing_after_a_start(node: Node) -> None:
    job = replace(LOCAL, sid="ocf:it", config={"agent": "no:such"})
    assert kill(node, job)
    node.workers.started.write(job.sid, job.config)
    assert not kill(node, job)


def test_kill_in_progress_does_not_count_for_further_services(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    may_end = threading.Event()

    def kill_slowly(*_: object) -> Observations:
        may_end.wait()
        return [Processes("")]

    monkeypatch.setattr(ProcessDriver, "kill", kill_slowly)
    assert not kill(node, LOCAL, within_s=0.0)
    threading.Timer(0.05, may_end.set).start()
    assert not kill(node, LOCAL, replace(LOCAL, sid="future:it"))  # a new attempt would fail, too


# ---------------------------------------------------------------------------------------------------------- storage


def test_kill_of_a_writer_fails_if_storage_cannot_be_examined(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(shared_storage, "SYSFS", node.home / "unmounted")
    assert kill(node, LOCAL)
    assert not kill(node, DECLARED)


def test_unreadable_list_of_earlier_storage_requires_a_reset(node: Node) -> None:
    (node.home / "shared-storage").mkdir()
    (reason,) = find_reasons(node, DECLARED)
    assert "storage that cannot be examined" in reason


def test_unreadable_mount_table_requires_a_reset(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(procfs, "read_mounts", lambda _: [])
    (reason,) = find_reasons(node, DECLARED)
    assert "cannot read the mount table" in reason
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
