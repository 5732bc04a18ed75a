"""Random kills: no service ever runs twice, and at the end all of them run.

Each run prints its seed and what it did; HACORE_TEST_SEED repeats the choices of a run (not the machine's timing).
"""

import os
import random
import signal
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from hacore.admin.cli.json_output import ErrorKind
from hacore.linux.clock import now_s
from hacore.linux.procfs import descendants
from hacore_lab.local.demo import SERVICES, TIMING
from tests.support.cluster_operator import CommandError
from tests.support.clusters.process_cluster import ProcessCluster
from tests.system.runtime.running_clusters import (
    run_cluster,
)

VICTIM_KINDS = ("init", "watchdog", "crm", "lrm", "service", "any")
UNREACHABLE_LIMIT = 100
"""More than the failures that a service can meet here: what is killed while it starts must not end in error."""


class FaultInjector:
    """Injects faults chosen by a seed."""

    def __init__(self, cluster: ProcessCluster) -> None:
        self.cluster = cluster
        self.seed = int(os.environ.get("HACORE_TEST_SEED") or random.SystemRandom().randrange(10**9))
        self.random = random.Random(self.seed)
        self.paused: dict[int, float] = {}
        print(f"HACORE_TEST_SEED={self.seed}")

    def choose_victims(self) -> list[tuple[str, int]]:
        """Choose one to four processes of one to three nodes, each with a description."""
        found = []
        machines = self.cluster.host_status()
        services = self.cluster.running_services()
        for node in self.random.choices(self.cluster.nodes, k=self.random.choice((1, 1, 2, 4))):
            init, kind = machines[node]["pid"], self.random.choice(VICTIM_KINDS)
            below = descendants(init) if init else []
            pids = {
                "init": [init] if init else [],
                "service": [pid for where, pid in services.values() if where == node],
                "any": below,
            }.get(kind)
            pids = self.cluster.daemon_pids(node, kind) if pids is None else pids
            if pids:
                found.append((f"{node}/{kind}", self.random.choice(sorted(pids))))
        return found

    def signal_victims(self, number: signal.Signals) -> None:
        """Kill all of them at almost the same time."""
        for what, pid in self.choose_victims():
            with suppress(ProcessLookupError):
                self.cluster.send_signal(pid, number)
                if number == signal.SIGSTOP:
                    self.paused[pid] = time.monotonic() + self.random.uniform(0, 6)
                print(f"{now_s():.3f} {number.name} {what} {pid}")

    def move_service(self) -> None:
        """Request a random move. It may be refused, and a paused daemon may block the store."""
        sid = self.random.choice(sorted(SERVICES))
        node = self.random.choice(self.cluster.nodes)
        print(f"move {sid} {node}")
        try:
            self.cluster.operator.move(sid, node, no_wait=True)
        except CommandError as error:
            if error.kind not in {ErrorKind.REFUSED, ErrorKind.STORE_UNAVAILABLE}:
                raise
            print(error.message)

    def resume_due(self, now: float) -> None:
        """Resume paused processes that are due and still alive."""
        for pid in [pid for pid, until in self.paused.items() if until <= now]:
            del self.paused[pid]
            if pid in self.cluster.find_processes():
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGCONT)

    def inject_faults(self, seconds: float, *, faults: tuple[str, ...]) -> None:
        """Inject faults for this long."""
        until = time.monotonic() + seconds
        while time.monotonic() < until:
            match self.random.choice(faults):
                case "kill":
                    self.signal_victims(signal.SIGKILL)
                case "pause":
                    self.signal_victims(signal.SIGSTOP)
                case "restart":
                    self.cluster.restart_lrm(self.random.choice(self.cluster.nodes))
                case "move":
                    self.move_service()
            time.sleep(self.random.uniform(0, 2.0))
            self.resume_due(time.monotonic())
            assert self.cluster.detector_events("overlap") == [], self.cluster.format_timeline()
        self.resume_due(float("inf"))


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[ProcessCluster]:
    with run_cluster(tmp_path, boot_s=0.5, timing=TIMING, max_restart=UNREACHABLE_LIMIT) as cluster:
        yield cluster


def check_convergence(cluster: ProcessCluster) -> None:
    cluster.wait_for("every service to run again", cluster.is_settled)
    assert cluster.running_services().keys() == SERVICES.keys()
    assert cluster.detector_events("overlap") == []
    assert cluster.up_processes[-1].poll() is None
    assert cluster.stderr_path.read_text() == ""


def test_random_kills(cluster: ProcessCluster) -> None:
    FaultInjector(cluster).inject_faults(8.0, faults=("kill",))
    check_convergence(cluster)


@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.parametrize(
    "faults",
    [("kill",), ("kill", "pause"), ("kill", "pause", "restart", "move")],
    ids="-".join,
)
@pytest.mark.search
def test_random_faults_for_long(cluster: ProcessCluster, faults: tuple[str, ...]) -> None:
    injector = FaultInjector(cluster)
    for _ in range(4):
        injector.inject_faults(60.0, faults=faults)
        check_convergence(cluster)
