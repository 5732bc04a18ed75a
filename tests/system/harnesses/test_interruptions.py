"""A run of pytest with a cluster of each kind leaves no process behind, however it is interrupted."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from hacore.linux.control_group import ControlGroup
from hacore.linux.procfs import Process, find_descendants, is_alive, signal_all
from tests.support.etcd.member import needs_etcd
from tests.support.etcd.network import needs_namespaces
from tests.support.machine import needs_machines
from tests.support.needs import needs
from tests.support.repository import ROOT
from tests.support.waiting import wait_for

pytestmark = [needs_etcd, needs_namespaces, *needs_machines, needs("mkfs.ext4", "fsfreeze", "/dev/loop-control")]

MAX_WAIT_S = 60.0
TEST_SOURCE = """
import os, signal, subprocess
from contextlib import ExitStack, closing
from pathlib import Path
import pytest
from tests.support.clusters.process_cluster import ProcessCluster
from tests.support.etcd.member import one_member
from tests.support.machine import StallingMachine
from tests.support.pmxcfs.pmxcfs_cluster import pmxcfs_cluster

@pytest.fixture
def cleanup():
    with ExitStack() as cleanup:
        yield cleanup

def test_endless(tmp_path, cleanup):
    cleanup.enter_context(one_member(tmp_path))
    cleanup.enter_context(pmxcfs_cluster(tmp_path))
    machine = cleanup.enter_context(closing(StallingMachine("a", tmp_path, [], Path("/"), "")))
    cleanup.enter_context(closing(ProcessCluster(tmp_path))).settle()
    machine.stall_disk()
    machine.run_ok("systemd-run --no-block touch /etc/stalled")
    subprocess.Popen(["sleep", "infinity"], start_new_session=True)  # as if its harness were still being constructed
    with open(os.environ["READY"], "w") as ready:
        print(os.getpid(), machine._systemd.cgroup, file=ready)
    signal.pause()
"""


@contextmanager
def run_endless_test(path: Path, *options: str) -> Iterator[tuple[subprocess.Popen[bytes], int]]:
    """Yield a run of pytest and the pid of its test, once the clusters are up. Afterwards, all processes must end."""
    test, ready, log = path / "test_endless.py", path / "ready", path / "log"
    test.write_text(TEST_SOURCE)
    command = [sys.executable, "-m", "pytest", "-c", "pyproject.toml", "-p", "tests.conftest", *options, str(test)]
    command += ["-p", "no:cacheprovider", f"--basetemp={path / 'run'}"]
    with log.open("w") as output:
        environment = os.environ | {"READY": str(ready)}
        run = subprocess.Popen(command, cwd=ROOT, env=environment, stdout=output, stderr=output, start_new_session=True)
    started: set[Process] = set()
    try:
        wait_for("the clusters", lambda: ready.exists() and ready.read_text(), MAX_WAIT_S, describe=log.read_text)
        test_pid, cgroup = ready.read_text().split()
        started = find_descendants(run.pid)
        yield run, int(test_pid)
        run.wait(MAX_WAIT_S)
        wait_for("the end of all processes", lambda: not any(map(is_alive, started)), MAX_WAIT_S)
        ControlGroup(Path(cgroup)).remove()
    finally:
        signal_all(started, signal.SIGKILL)
        run.kill()
        run.wait()


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGKILL], ids=lambda number: number.name)
def test_signal_to_pytest(tmp_path: Path, number: signal.Signals) -> None:
    with run_endless_test(tmp_path) as (run, _):
        run.send_signal(number)


def test_timeout(tmp_path: Path) -> None:
    with run_endless_test(tmp_path) as (run, _):
        run.send_signal(signal.SIGALRM)  # as pytest-timeout's timer does
    assert "Failed: Timeout" in (tmp_path / "log").read_text()


def test_killed_process_group(tmp_path: Path) -> None:
    with run_endless_test(tmp_path) as (run, _):
        os.killpg(run.pid, signal.SIGKILL)


def test_killed_controller_of_xdist(tmp_path: Path) -> None:
    with run_endless_test(tmp_path, "-n", "1") as (run, _):
        run.kill()


def test_killed_worker_of_xdist(tmp_path: Path) -> None:
    with run_endless_test(tmp_path, "-n", "1") as (_, worker):
        os.kill(worker, signal.SIGKILL)
