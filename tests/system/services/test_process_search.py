"""A stop reads little of the other processes, and finds all of its own, whatever their ages and pids."""

import os
import signal
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from hacore.linux import process_search, procfs
from tests.support.needs import needs
from tests.support.processes import run_command
from tests.support.waiting import wait_until
from tests.system.services.proc_services import (
    SID,
    TOKEN,
    ProcService,
    find_pids,
    find_sleepers,
)

pytestmark = pytest.mark.usefixtures("search")


@contextmanager
def run_shell(script: str, **variables: str) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(["sh", "-c", script], env=os.environ | variables, start_new_session=True) as process:
        try:
            yield process
        finally:
            process.kill()


def test_stop_reads_only_the_environment_of_a_neighbour_twice(
    service: ProcService, monkeypatch: pytest.MonkeyPatch
) -> None:
    service.start()
    reads, read_bytes = Counter[str](), procfs.read_bytes

    def count_and_read(path: Path | str) -> bytes:
        reads[str(path)] += 1
        return read_bytes(path)

    with run_shell(f"exec sleep 1{TOKEN}", HACORE_SERVICE="another") as neighbour:
        wait_until(lambda: find_sleepers("1"))
        monkeypatch.setattr(procfs, "read_bytes", count_and_read)
        service.calls.stop(SID, {}, 5)
        directory = f"/proc/{neighbour.pid}/"
        assert {path: count for path, count in reads.items() if directory in path} == {f"{directory}environ": 2}


def test_older_process_counts_only_once_it_has_taken_the_mark(service: ProcService, tmp_path: Path) -> None:
    """As the worker of a daemon does that runs a command for the service. A copy without the mark is left alone."""
    os.mkfifo(pipe := tmp_path / "mark")
    with ExitStack() as stack:
        worker = stack.enter_context(run_shell(f'HACORE_SERVICE="$(cat {pipe})" exec sleep {TOKEN}'))
        by_hand = stack.enter_context(run_shell(f"exec sleep {TOKEN}"))
        service.start()
        (main,) = service.find_pids()
        pipe.write_text(service.open_processes().read_mark()["HACORE_SERVICE"])
        wait_until(lambda: worker.pid in service.find_pids())
        os.kill(main, signal.SIGKILL)
        wait_until(lambda: main not in service.find_pids())
        service.assert_broken()
        service.stop(5)
        assert (worker.poll(), by_hand.poll()) == (-signal.SIGTERM, None)


@pytest.mark.parametrize("lists_children", [True, False])
def test_child_that_outlives_its_parent_during_the_stop_is_killed(
    service: ProcService, monkeypatch: pytest.MonkeyPatch, lists_children: bool
) -> None:
    if not lists_children:  # a kernel without CONFIG_PROC_CHILDREN
        read_file = procfs.read_file
        monkeypatch.setattr(procfs, "read_file", lambda path: None if path.endswith("/children") else read_file(path))
    child = f"trap '' TERM; echo ready; exec sleep 2{TOKEN}"
    service.start(f'env -i setsid sh -c "{child}" & wait')
    wait_until(service.log.read_text)
    service.stop(0.2)
    assert not find_pids(f"2{TOKEN}", "cmdline")


@pytest.mark.parametrize("listings", [0, 1])
def test_process_that_ends_during_each_search_is_no_evidence_of_the_end(
    service: ProcService, monkeypatch: pytest.MonkeyPatch, listings: int
) -> None:
    """It may have forked. Some listings of /proc miss it, as after a wrap-around of the pids."""
    processes = service.open_processes()
    mark, scan, list_pids = processes.create_mark(), process_search.scan_environments, procfs.pids

    def scan_with_short_process(variable: str) -> dict[bytes, set[int]]:
        with run_shell("exec sleep 300", **mark) as process:
            wait_until(lambda: process.pid in find_pids("sleep\000300", "cmdline"))
            missed = [{*list_pids()} - {process.pid}] * 2 * listings
            patch.setattr(procfs, "pids", lambda: [*missed.pop()] if missed else list_pids())
            return scan(variable)

    with monkeypatch.context() as patch:
        patch.setattr(process_search, "scan_environments", scan_with_short_process)
        assert processes.find_remaining() == []
    assert processes.find_remaining() is None


@pytest.mark.parametrize("has_code", [True, False])
def test_process_in_a_slow_exec_is_found(service: ProcService, monkeypatch: pytest.MonkeyPatch, has_code: bool) -> None:
    """With code, each exec has ended just after the environment was read."""
    processes, read_file = service.open_processes(), procfs.read_file
    empty_reads = [b""] * 6

    def read_during_exec(path: str) -> bytes | None:
        if empty_reads and path == f"/proc/{process.pid}/environ":
            return empty_reads.pop()
        if empty_reads and not has_code and path == f"/proc/{process.pid}/stat":
            fields = (read_file(path) or b"").split()
            fields[25] = fields[49] = fields[50] = b"0"
            return b" ".join(fields)
        return read_file(path)

    with run_shell(f"exec sleep 3{TOKEN}", **processes.create_mark()) as process:
        wait_until(lambda: find_sleepers("3"))
        monkeypatch.setattr(procfs, "read_file", read_during_exec)
        assert processes.find_remaining() == [procfs.read_process(process.pid)]


REUSES_PID = """
import os, subprocess, sys
from pathlib import Path
from hacore.linux import process_search
from hacore.services.service_processes import ServiceProcesses

def start(pid, **variables):
    Path("/proc/sys/kernel/ns_last_pid").write_text(str(pid - 1))
    process = subprocess.Popen(["sleep", "300"], env=os.environ | variables)
    assert process.pid == pid
    return process

processes, scan = ServiceProcesses(Path(sys.argv[1]), "proc:web"), process_search.scan_environments
first, wrapped = (start(pid, **processes.create_mark()) for pid in (5000, 400))

def scan_and_reuse(variable):
    global stranger
    process_search.scan_environments, found = scan, scan(variable)
    first.kill(), first.wait()
    stranger = start(5000)
    return found

process_search.scan_environments = scan_and_reuse
assert not processes.terminate(5).found
assert (wrapped.poll(), stranger.poll()) == (-15, None)
"""


@needs(namespaces=True)
def test_pid_that_is_reused_after_the_scan_is_not_signalled(tmp_path: Path) -> None:
    command = ["unshare", "--pid", "--fork", "--mount-proc", sys.executable, "-c", REUSES_PID, str(tmp_path)]
    run_command(*command)
