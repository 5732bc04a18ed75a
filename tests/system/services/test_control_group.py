"""Control groups of services, with the real kernel."""

import errno
import os
import signal
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from hacore.linux import control_group, procfs
from hacore.linux.control_group import ControlGroup
from hacore.services import service_processes
from tests.support.needs import needs_control_groups
from tests.support.other_user import needs_root
from tests.support.service_handle import fails
from tests.support.waiting import wait_until
from tests.system.services.proc_services import (
    DAEMON,
    SID,
    TOKEN,
    ProcService,
    find_sleepers,
    python_command,
)

pytestmark = needs_control_groups

DROPS_ALL_MARKS = python_command(  # identified by its control group only
    f"""
import os
os.closerange(3, 4096)
if os.fork(): os._exit(0)
os.setsid()
if os.fork(): os._exit(0)
os.setsid()
print("ready", flush=True)
os.execve("/bin/sleep", ["sleep", "{TOKEN}"], {{}})
"""
)


@pytest.fixture
def unmarked(service: ProcService) -> ProcService:
    """A service that has left a process which only its control group identifies."""
    service.leave_daemon(DROPS_ALL_MARKS)
    wait_until(find_sleepers)
    return service


def test_process_without_any_other_mark_is_found_and_stopped(unmarked: ProcService) -> None:
    group = unmarked.open_processes().cgroup
    directory = group.path.resolve()
    assert group.pids() == find_sleepers()
    unmarked.assert_broken()
    unmarked.stop(0.1)
    assert not find_sleepers()
    assert not directory.exists()
    assert not group.path.is_symlink()


def test_group_that_cannot_be_read_is_not_empty(unmarked: ProcService, monkeypatch: pytest.MonkeyPatch) -> None:
    read_bytes = procfs.read_bytes

    def fail_for_groups(path: str | Path) -> bytes:
        if Path(path).name.startswith("cgroup."):
            raise OSError(errno.ENFILE, os.strerror(errno.ENFILE))
        return read_bytes(path)

    with monkeypatch.context() as patch:
        patch.setattr(procfs, "read_bytes", fail_for_groups)
        with fails(os.strerror(errno.ENFILE)):
            unmarked.probe()
        with fails(os.strerror(errno.ENFILE)):
            unmarked.calls.kill(SID, {})


def test_nodes_on_one_machine_have_groups_of_their_own(unmarked: ProcService, tmp_path: Path) -> None:
    other = ProcService(tmp_path / "node2")
    assert not other.probe()
    other.stop(0)
    unmarked.assert_broken()


def test_group_is_found_by_a_daemon_in_another_group(unmarked: ProcService, monkeypatch: pytest.MonkeyPatch) -> None:
    """As after an upgrade that moves the daemons."""
    monkeypatch.setattr(control_group, "find_cgroup", lambda _: None)
    unmarked.assert_broken()
    unmarked.stop(0)
    assert not find_sleepers()


@needs_root
def test_daemon_that_was_moved_to_another_group_is_found_and_stopped(service: ProcService) -> None:
    """As by ``systemd-run --scope``."""
    daemon = f"echo 0 > {control_group.find_cgroup('self')}/cgroup.procs; exec sleep {TOKEN}"
    service.start(f"setsid -f sh -c '{daemon}'; exec sleep 3{TOKEN}")
    wait_until(find_sleepers)
    (main,) = find_sleepers("3")
    os.kill(main, signal.SIGKILL)
    wait_until(lambda: not service.open_processes().cgroup.is_populated())
    service.assert_broken()
    service.stop(1)
    assert not find_sleepers()


def test_service_is_found_though_its_files_were_deleted(unmarked: ProcService) -> None:
    """As when an operator cleans up the directory of its log."""
    for file in (unmarked.home / "services").iterdir():
        file.unlink()
    assert unmarked.probe()
    unmarked.start(DROPS_ALL_MARKS)
    assert len(find_sleepers()) == 1
    unmarked.stop(1)
    assert not find_sleepers()


def test_main_process_that_was_moved_to_another_group_is_found_and_stopped(service: ProcService) -> None:
    """As ``su -`` does under systemd: PAM moves its process to a session."""
    leave = f"echo 0 > {control_group.find_cgroup('self')}/cgroup.procs; exec env -i sleep {TOKEN}"
    service.start(leave)
    wait_until(find_sleepers)
    assert not service.open_processes().cgroup.is_populated()
    assert service.probe()
    service.stop(1)
    assert not find_sleepers()


def test_service_that_cannot_enter_its_group_is_found_by_its_environment(
    service: ProcService, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The kernel refuses to let processes enter a group below a threaded one."""
    parent = control_group.find_cgroup("self")
    assert parent
    threaded = parent / f"hacore-test-{TOKEN}"
    group = threaded / "it"

    def create_cgroup(link: Path, _: str) -> Path:
        group.mkdir()
        link.symlink_to(group)
        return group / "cgroup.procs"

    threaded.mkdir()
    try:
        (threaded / "cgroup.type").write_text("threaded")
        monkeypatch.setattr(service_processes, "create_cgroup", create_cgroup)
        service.leave_daemon(DAEMON)
        service.assert_broken()
        service.stop(1)
    finally:
        if group.exists():
            group.rmdir()
        threaded.rmdir()


def run_in(group: ControlGroup, script: str) -> subprocess.Popen[str]:
    """Run a shell script in the group; return once it has printed a line."""
    command = ["sh", "-c", f'echo 0 > "$0"; {script}', str(group.path / "cgroup.procs")]
    process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
    assert process.stdout
    process.stdout.readline()
    return process


def without_kill_file(patch: pytest.MonkeyPatch) -> None:
    """As before Linux 5.14."""
    write = control_group._write

    patch.setattr(control_group, "_write", lambda path, text: path.name != "cgroup.kill" and write(path, text))


@pytest.mark.parametrize("prepare", [lambda _: None, without_kill_file], ids=["cgroup.kill", "signals"])
def test_whole_group_is_killed_with_the_groups_below_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, prepare: Callable[[pytest.MonkeyPatch], None]
) -> None:
    group = ControlGroup(tmp_path / "it.group")
    assert control_group.create_cgroup(group.path, "hacore-test")
    assert not group.is_populated()
    below = ControlGroup(group.path / "below")
    below.path.mkdir()
    forks = "while :; do sleep 0.001; done & echo; wait"
    processes = [run_in(group, forks), run_in(below, forks)]
    try:
        prepare(monkeypatch)
        assert {process.pid for process in processes} <= group.pids()
        group.kill()
        assert [process.wait(5) for process in processes] == [-9, -9]
        wait_until(lambda: not group.is_populated())
    finally:
        monkeypatch.undo()
        group.kill()
        for process in processes:
            process.communicate()
    group.remove()
    assert not group.path.exists()
    assert (group.is_populated(), group.pids()) == (False, set())


def test_group_that_is_removed_meanwhile_is_empty(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """As systemd does once the last process of a unit has ended."""
    group = ControlGroup(tmp_path / "it.group")
    assert control_group.create_cgroup(group.path, "hacore-test")
    open_file = Path.open

    def open_and_remove(path: Path, mode: str = "r", buffering: int = -1) -> object:
        file = open_file(path, mode, buffering)
        group.path.resolve().rmdir()
        return file

    monkeypatch.setattr(Path, "open", open_and_remove)
    group.kill()
    monkeypatch.undo()
    assert not group.is_populated()
