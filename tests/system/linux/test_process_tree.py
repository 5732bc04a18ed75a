"""Process trees as difficult as real services are killed completely, and no other process is."""

import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from hacore.linux import procfs
from hacore.linux.procfs import Process, TreeKill, descendants, read_process
from hacore_lab.local.process_kills import finish_kill, kill_descendants, kill_marked
from tests.support.processes import python_words
from tests.support.systemd_machine import ROOT
from tests.support.waiting import wait_until
from tests.system.services.proc_services import find_pids

MARK = "HACORE_TEST_TREE"

SUBREAPER = "from hacore.linux.procfs import become_subreaper; become_subreaper()\n"

DOUBLE_FORK = """
import os, time
if os.fork() == 0:
    os.setsid()
    if os.fork() == 0:
        if os.fork() == 0:
            os.setsid()
        time.sleep(600)
    os._exit(0)
time.sleep(600)
"""

FORK_BOMB = """
import os, sys, time
for _ in range(int(sys.argv[1])):
    if os.fork() == 0:
        os.setsid()
        for _ in range(100):
            if os.fork() == 0:
                time.sleep(600)
            time.sleep(0.001)
        time.sleep(600)
while True:
    os.waitpid(-1, 0)
"""

PID_HOPPERS = """
import os, signal, sys, time
signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # leaves no zombies behind
for _ in range(int(sys.argv[1])):
    if os.fork() == 0:
        while os.fork() == 0:
            os.setsid()
        os._exit(0)
time.sleep(600)
"""

LEADERLESS = """
import ctypes, threading, time
threading.Thread(target=time.sleep, args=(600,)).start()
ctypes.CDLL(None).syscall({"x86_64": 60, "aarch64": 93}[__import__("os").uname().machine], 0)  # exit, this thread only
"""

Child = subprocess.Popen[bytes]
Start = Callable[..., Child]


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    """Starts a Python program with this test's marker; processes that it leaves are killed at the end."""
    started = []

    def start(program: str, *arguments: object, marked: bool = True) -> Child:
        environment = os.environ | {"PYTHONPATH": str(ROOT)} | ({MARK: str(tmp_path)} if marked else {})
        command = python_words(program, *arguments)
        process = subprocess.Popen(command, env=environment, stderr=subprocess.DEVNULL)
        started.append(process)
        return process

    yield start
    for process in started:
        process.kill()
        process.wait()
    for pid in find_marked(tmp_path):
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


def find_marked(value: Path) -> set[int]:
    """Return the living processes that were started by the test with this directory."""
    return find_pids(f"{MARK}={value}\0", "environ")


@pytest.fixture
def root(start: Start, tmp_path: Path) -> Child:
    """A subreaper with two daemonised descendants."""
    root = start(SUBREAPER + DOUBLE_FORK)
    wait_until(lambda: len(find_marked(tmp_path)) == 3 and len(descendants(root.pid)) == 2)
    return root


def kill_tree(pid: int, timeout_s: float = 5.0) -> None:
    finish_kill(TreeKill.of_tree(pid), timeout_s, "the tree")


def test_daemonised_grandchildren_die_and_a_bystander_lives(start: Start, root: Child, tmp_path: Path) -> None:
    bystander = start("import time; time.sleep(600)", marked=False)
    kill_tree(root.pid)
    assert not find_marked(tmp_path)
    assert root.wait(1) == -signal.SIGKILL
    assert bystander.poll() is None


def test_descendants_of_a_leaf() -> None:
    assert descendants(2**22) == []


@pytest.mark.parametrize("breadth", [1, 6])
@pytest.mark.parametrize("program", [FORK_BOMB, PID_HOPPERS])
def test_forking_processes_are_killed(start: Start, tmp_path: Path, program: str, breadth: int) -> None:
    bystander = start("import time; time.sleep(600)", marked=False)
    root = start(SUBREAPER + program, breadth)
    wait_until(lambda: len(descendants(root.pid)) >= breadth)
    time.sleep(0.03)
    kill_tree(root.pid)
    assert not find_marked(tmp_path)
    assert bystander.poll() is None


def test_tree_without_a_subreaper_is_killed(start: Start, tmp_path: Path) -> None:
    root = start(FORK_BOMB, 3)
    wait_until(lambda: len(descendants(root.pid)) >= 20)
    kill_tree(root.pid)
    assert not find_marked(tmp_path)


def test_kill_descendants_spares_the_root(root: Child, tmp_path: Path) -> None:
    kill_descendants(root.pid)
    assert find_marked(tmp_path) == {root.pid}


def test_process_without_its_first_thread_dies(start: Start) -> None:
    root = start(LEADERLESS)
    wait_until(lambda: Path(f"/proc/{root.pid}/stat").read_text().split()[2] == "Z")
    parent = descendants(os.getpid())
    assert root.pid in parent, "it looks like a zombie, but is alive"
    kill_tree(root.pid)
    assert root.wait(1) == -signal.SIGKILL


def test_stopped_and_dead_trees(root: Child, tmp_path: Path) -> None:
    for pid in find_marked(tmp_path):
        os.kill(pid, signal.SIGSTOP)
    kill_tree(root.pid)
    assert not find_marked(tmp_path)
    kill_tree(root.pid)  # a zombie
    root.wait()
    kill_tree(root.pid)  # no such process


def test_all_are_stopped_before_the_first_is_killed(start: Start, tmp_path: Path) -> None:
    """No process of the tree may notice that others die: a parent would log the death of its child."""
    root = start(
        "import os, sys, time\n"
        "for _ in range(20):\n"
        "    if os.fork() == 0: time.sleep(600)\n"
        "os.wait()\n"
        "open(sys.argv[1], 'w')",
        tmp_path / "seen",
    )
    wait_until(lambda: len(descendants(root.pid)) == 20)
    kill_tree(root.pid)
    assert not (tmp_path / "seen").exists()


def test_process_with_a_reused_pid_is_not_signalled(start: Start) -> None:
    bystander = start("import time; time.sleep(600)")
    stat = read_process(bystander.pid)
    assert stat is not None
    earlier = Process(bystander.pid, stat.start_ticks - 1)
    kill = TreeKill(lambda: {earlier}, earlier)
    assert kill.step()
    assert read_process(bystander.pid) is not None
    assert bystander.poll() is None


def test_unkillable_processes_are_reported(root: Child, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr(procfs, "send_signal", lambda *_: None)
    with pytest.raises(TimeoutError, match="cannot kill"):
        kill_tree(root.pid, timeout_s=0.05)
    assert len(find_marked(tmp_path)) == 3


def test_marked_orphans_are_killed_with_unmarked_descendants(start: Start, tmp_path: Path) -> None:
    bystander = start("import time; time.sleep(600)", marked=False)
    sleeper = python_words("import os, sys, time; os.setsid(); open(sys.argv[1], 'w'); time.sleep(600)")
    root = start(
        "import os, subprocess, sys, time\n"
        "if os.fork() == 0:\n"
        "    subprocess.Popen(eval(sys.argv[1]), env={}); time.sleep(600)",
        [*sleeper, str(tmp_path / "up")],
    )
    root.wait()  # its child is no longer a descendant of this process
    wait_until((tmp_path / "up").exists)
    (orphan,) = find_marked(tmp_path)
    (forgetful,) = descendants(orphan)
    assert kill_marked(MARK, "elsewhere", str(tmp_path)) == 2
    assert not find_marked(tmp_path)
    assert not Path(f"/proc/{forgetful}/cmdline").exists() or not Path(f"/proc/{forgetful}/cmdline").read_bytes()
    assert bystander.poll() is None
    assert kill_marked(MARK, str(tmp_path)) == 0


def test_marked_caller_is_spared(start: Start) -> None:
    caller = start(
        "import os, sys; from hacore_lab.local.process_kills import kill_marked\n"
        f"sys.exit(10 + kill_marked({MARK!r}, os.environ[{MARK!r}]))"
    )
    assert caller.wait(10) == 10


def test_child_dies_with_its_parent(start: Start, tmp_path: Path) -> None:
    parent = start(
        "import os, sys, time; from hacore.linux.procfs import die_with_parent\n"
        "parent = os.getpid()\n"
        "if os.fork() == 0: die_with_parent(parent); open(sys.argv[1], 'w')\n"
        "time.sleep(600)",
        tmp_path / "up",
    )
    wait_until((tmp_path / "up").exists)
    os.kill(parent.pid, signal.SIGKILL)
    wait_until(lambda: not find_marked(tmp_path))


def test_child_whose_parent_has_died_already_dies(start: Start) -> None:
    late = start("from hacore.linux.procfs import die_with_parent; die_with_parent(2**22)")
    assert late.wait(10) == -signal.SIGKILL
