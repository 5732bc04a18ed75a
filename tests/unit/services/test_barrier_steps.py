"""The steps of the barrier after a stop, on a scripted kernel: their order, their deadlines and their findings.

A real kernel cannot show the order, because each step passes at once unless its storage hangs.
"""

import errno
import os
import sys
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from math import inf
from pathlib import Path
from typing import Any

import pytest

from hacore.core.evidence.observations import Unknown
from hacore.core.operations.host import ServerPorts
from hacore.linux import netlink, procfs, shared_storage
from hacore.linux.procfs import Mount
from hacore.linux.shared_storage import RawDisk
from hacore.services import execution, pending_writes
from hacore.services.execution.helper_process import HelperTimeoutError, ProcessResult
from hacore.services.pending_writes import DRAIN_S, MIN_ANSWER_S, TIMEOUT_S, WATCH_TIMEOUT_S

SID, PORTS, PEER = "proc:db", ((bytes(4), 80),), "192.0.2.1 port 3260"
SHARE = Mount("0:57", "/", "/srv", "nfs4", "server:/", False)
BACKUP = SHARE._replace(device="0:58", point="/mnt/backup")
MOUNTS = [
    Mount("8:1", "/", "/", "ext4", "/dev/sda1", False),
    Mount("0:59", "/", "/etc/pve", "fuse", "/dev/fuse", False),
    SHARE,
    BACKUP,
]
DISKS = [RawDisk(Path("/nowhere/sdb")), RawDisk(Path("/nowhere/sdc"))]
BEGIN_S = 1000.0


@dataclass
class ScriptedKernel:
    """Records each step of the barrier. Time passes only in pauses and timeouts."""

    now_s: float = BEGIN_S
    steps: list[str] = field(default_factory=list)
    ring_ends_s: float = 0.0
    writes_end_s: float = 0.0
    connection_ends_s: float = 0.0
    can_see_rings: bool = True
    can_abort: bool = True
    hanging: Collection[str] = ()
    errors: Mapping[str, int] = field(default_factory=dict)
    mounts: Sequence[Mount] = tuple(MOUNTS)
    disks: Sequence[RawDisk] = tuple(DISKS)

    @property
    def elapsed_s(self) -> float:
        return self.now_s - BEGIN_S

    def record(self, step: str) -> None:
        if self.steps[-1:] != [step]:
            self.steps.append(step)

    def pause(self, _: float) -> None:
        self.now_s += 0.5

    def is_any_ring_ending(self) -> bool:
        self.record("rings")
        return self.elapsed_s < self.ring_ends_s

    def is_writing(self) -> bool:
        self.record("writes in flight")
        return self.elapsed_s < self.writes_end_s

    def find_connections(self, former_ports: ServerPorts = ()) -> set[str]:
        assert former_ports == (() if "connections" in self.steps else PORTS)
        self.record("connections")
        return {PEER} if self.elapsed_s < self.connection_ends_s else set()

    def abort(self, peer: str) -> None:
        self.record(f"abort {peer} after {self.elapsed_s:g} s")
        if not self.can_abort:
            raise PermissionError
        self.connection_ends_s = 0.0

    def run(self, subject: str, command: Sequence[str], timeout_s: float, variables: object = None) -> ProcessResult:
        is_disk_flush = command[0] == sys.executable
        assert subject in {SID, command[-1]}
        assert is_disk_flush or variables == {"LC_ALL": "C"}
        assert is_disk_flush or command[0] == ("sh" if subject == SID else "flock")
        self.record("disks" if is_disk_flush else command[-1])
        paths = command[4:] if is_disk_flush else command[-1:]
        answered = "".join(f"{path}\n" for path in paths if path not in {*self.hanging, *self.errors})
        if any(path in self.hanging for path in paths):
            self.now_s += timeout_s
            raise HelperTimeoutError("timed out", 1, answered, "")
        failures = [os.strerror(self.errors[path]) for path in paths if path in self.errors]
        return ProcessResult(len(failures), answered, "".join(f"stat: {failure}\n" for failure in failures))


@pytest.fixture
def kernel(monkeypatch: pytest.MonkeyPatch) -> ScriptedKernel:
    kernel = ScriptedKernel()
    for module in (execution, pending_writes):
        monkeypatch.setattr(module, "now_s", lambda: kernel.now_s)
    monkeypatch.setattr(execution, "pause", kernel.pause)
    monkeypatch.setattr(procfs, "read_own_mounts", lambda: kernel.mounts)
    monkeypatch.setattr(shared_storage, "can_see_rings", lambda: kernel.can_see_rings)
    monkeypatch.setattr(shared_storage, "is_any_ring_ending", kernel.is_any_ring_ending)
    monkeypatch.setattr(RawDisk, "is_writing", lambda _: kernel.is_writing())
    monkeypatch.setattr(netlink, "abort_connection", kernel.abort)
    monkeypatch.setattr(pending_writes, "list_raw_disks", lambda mounts: mounts and kernel.disks)
    monkeypatch.setattr(pending_writes, "find_orphaned_connections", kernel.find_connections)
    monkeypatch.setattr(pending_writes, "describe_peer", str)
    monkeypatch.setattr(pending_writes, "run", kernel.run)
    return kernel


def observe(*exempt_mounts: str, **options: bool) -> list[str]:
    """Return where writes are pending."""
    found = pending_writes.observe_storage(SID, PORTS, exempt_mounts, **options)
    return [it.text.partition(";")[0].removeprefix("it may have pending writes ") for it in found]


def test_steps_follow_the_way_of_a_write(kernel: ScriptedKernel) -> None:
    """A ring may still write to a disk, a loop device to a file server, and each of them to a connection."""
    kernel.ring_ends_s = 10
    assert observe() == []
    assert kernel.steps == ["rings", "disks", "/srv", "/mnt/backup", "writes in flight", "connections"]
    assert kernel.elapsed_s == 10


def test_restart_waits_only_for_rings_and_connections(kernel: ScriptedKernel) -> None:
    kernel.hanging, kernel.ring_ends_s, kernel.connection_ends_s = ("/dev/sdb", "/srv"), 10, 11
    assert observe(skips_flush=True) == []
    assert kernel.steps == ["rings", "writes in flight", "connections"]
    assert kernel.elapsed_s == 11


@pytest.mark.parametrize("skips_flush", [False, True])
@pytest.mark.parametrize(
    ("fault", "place"),
    [
        ({"ring_ends_s": inf}, "in io_uring, whose requests outlast their process, possibly to /dev/sdb, /dev/sdc"),
        ({"can_see_rings": False, "writes_end_s": inf}, "to /dev/sdc, which has writes in flight"),
        ({"can_abort": False, "connection_ends_s": inf}, f"to {PEER}, in a closed connection that hacore cannot abort"),
    ],
)
def test_write_of_the_old_instance_also_prevents_a_restart(
    kernel: ScriptedKernel, fault: dict[str, Any], place: str, skips_flush: bool
) -> None:
    vars(kernel).update(fault)
    assert observe(skips_flush=skips_flush)[-1] == place
    assert 0 <= kernel.elapsed_s - TIMEOUT_S <= DRAIN_S


def test_writes_of_other_programs_delay_nothing_if_rings_are_visible(kernel: ScriptedKernel) -> None:
    kernel.writes_end_s = inf
    assert (observe(), kernel.elapsed_s) == ([], 0)


def test_wait_for_writes_in_flight_ends_with_them(kernel: ScriptedKernel) -> None:
    kernel.can_see_rings, kernel.writes_end_s = False, 5
    assert (observe(), kernel.elapsed_s) == ([], 5)


@pytest.mark.parametrize(("is_urgent", "drain_s"), [(False, DRAIN_S), (True, 0)])
def test_connection_is_aborted_after_its_drain(kernel: ScriptedKernel, is_urgent: bool, drain_s: float) -> None:
    kernel.connection_ends_s = inf
    assert observe(is_urgent=is_urgent) == []
    assert kernel.steps[-2:] == [f"abort {PEER} after {drain_s:g} s", "connections"]


def test_kill_does_not_wait_for_a_connection_that_cannot_be_aborted(kernel: ScriptedKernel) -> None:
    kernel.can_abort, kernel.connection_ends_s = False, inf
    assert (len(observe(is_urgent=True)), kernel.elapsed_s) == (1, 0)


def test_hanging_storage_is_named_and_the_rest_gets_time_to_answer(kernel: ScriptedKernel) -> None:
    kernel.hanging = ("/dev/sdc", "/srv", "/mnt/backup")
    assert observe() == ["to /dev/sdc, which does not answer", "to /srv, which does not answer"]
    assert kernel.elapsed_s == TIMEOUT_S + MIN_ANSWER_S


@pytest.mark.parametrize(("error", "is_answer"), [(errno.ESTALE, True), (errno.EIO, False)])
def test_only_some_errors_come_from_the_server(kernel: ScriptedKernel, error: int, is_answer: bool) -> None:
    kernel.disks, kernel.errors = (), {"/srv": error}
    assert (observe() == []) == is_answer
    assert "disks" not in kernel.steps


def test_failed_helper_shows_nothing(kernel: ScriptedKernel) -> None:
    kernel.errors = {"/dev/sdb": errno.ENOMEM}
    [found] = pending_writes.observe_storage(SID, PORTS)
    assert isinstance(found, Unknown)
    assert os.strerror(errno.ENOMEM) in found.text


def test_file_system_is_exempt_only_with_all_its_mount_points(kernel: ScriptedKernel) -> None:
    kernel.hanging = ("/mnt/backup", "/mnt/backup/bound")
    assert observe("/mnt/backup") == []
    kernel.steps.clear()
    kernel.mounts = (BACKUP._replace(point="/mnt/backup/bound"), *MOUNTS)
    assert observe("/mnt/backup") == ["to /mnt/backup/bound, which does not answer"]


def test_mount_of_a_user_that_root_cannot_enter_is_not_flushed(kernel: ScriptedKernel) -> None:
    kernel.hanging, kernel.mounts = ("/srv",), (SHARE._replace(refuses_root=True),)
    assert observe() == []


def test_watch_finds_each_mount_for_which_a_flush_would_wait(kernel: ScriptedKernel, tmp_path: Path) -> None:
    assert pending_writes.find_hanging_mounts(tmp_path, ()) == []
    kernel.hanging = ("/srv", "/mnt/backup", "/etc/pve")
    assert pending_writes.find_hanging_mounts(tmp_path, ()) == ["/srv", "/mnt/backup"]
    assert kernel.elapsed_s == WATCH_TIMEOUT_S + MIN_ANSWER_S
    assert pending_writes.find_hanging_mounts(tmp_path, ["/srv"]) == ["/mnt/backup"]
    assert [lock.stat().st_mode & 0o777 for lock in tmp_path.iterdir()] == [0o600, 0o600]
