"""The trials. Each gets a healthy cluster, and returns the figures of one run."""

from __future__ import annotations

import os
import shlex
import signal
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

from benchmarks.pacemaker.clusters import MONITOR_S, Cluster
from benchmarks.pacemaker.operations import SERVICE_COUNT, Figures, Sleepers, lose_power
from benchmarks.pacemaker.usage import count_memory, count_work
from hacore.core.protocol.durations import PRESETS
from hacore.linux.clock import now_s
from hacore.linux.procfs import is_idle, list_entries

AFTERMATH_S = 15.0
"""How long services are watched after a fault has ended. Both systems have reset a node by then, if they do."""
MAX_FAILOVER_S = 60.0
OUTAGE_S = 8.0
WARM_UP_S = 10.0
IDLE_S = 30.0
LOAD_S = 20.0
BUSY_PROCESSES = 256
CPU_GROUPS = Path("/sys/fs/cgroup/cpu")
"""The CPU controller of cgroups v1."""


@dataclass(frozen=True)
class Run:
    """One of several runs of a trial on a cluster."""

    cluster: Cluster
    number: int
    count: int

    @property
    def node(self) -> str:
        """The node to disturb; each has its turn."""
        return self.cluster.nodes[self.number % len(self.cluster.nodes)]

    def wait_for_phase(self, elapsed_s: float = 0.0) -> None:
        """Spread the runs evenly over Pacemaker's monitor interval, so that even a few have a fair median."""
        time.sleep(max(0.0, MONITOR_S * (self.number + 0.5) / self.count - elapsed_s))

    def add_service(self, name: str, prelude: str = "") -> str:
        """Start a new service on the node, and return its id."""
        sid = f"proc:{name}{self.number}"
        self.cluster.add_service(sid, self.node, prelude)
        self.cluster.wait_for(f"{sid} to start", lambda: sid in self.cluster.running_services())
        return sid

    def time_start(self, sid: str, since_s: float) -> Figures:
        """Wait for the next start of a service, and return its delay as ``time_s``; nothing if it does not start."""
        while now_s() < since_s + MAX_FAILOVER_S:
            for event in self.cluster.detector_events("up"):
                if event["sid"] == sid and event["t"] > since_s:
                    return {"time_s": event["t"] - since_s}
            time.sleep(0.2)
        return {}


@contextmanager
def _watch_services(cluster: Cluster, failed_node: str = "") -> Iterator[Figures]:
    """Yield figures that afterwards have ``interrupted``: how many services of healthy nodes ended, also by a reset."""
    figures: Figures = {}
    healthy = {sid: process for sid, process in cluster.running_services().items() if process[0] != failed_node}
    yield figures
    figures["interrupted"] = len(healthy.items() - cluster.running_services().items())


def disturb(fault: Callable[[Run], None], run: Run) -> Figures:
    run.wait_for_phase()
    with _watch_services(run.cluster) as figures:
        fault(run)
        time.sleep(AFTERMATH_S)
    return figures


def cut_off_briefly(run: Run) -> None:
    run.cluster.unplug(run.node)
    time.sleep(OUTAGE_S)
    run.cluster.heal()


@contextmanager
def _share_one_core(cluster: Cluster, node: str) -> Iterator[None]:
    """Let all processes of a node compete for one core, as on a machine of its own without CPU weights."""
    cores, group = os.sched_getaffinity(0), CPU_GROUPS / f"benchmark-{os.getpid()}"

    def allow_realtime(runtime_us: int) -> None:
        if (group / "cpu.rt_runtime_us").exists():
            (group / "cpu.rt_runtime_us").write_text(str(runtime_us))

    def move(to_cores: set[int], to_group: Path) -> None:
        for thread in (Path(path).name for pid in cluster.list_pids(node) for path in list_entries(pid, "task")):
            with suppress(ProcessLookupError):
                os.sched_setaffinity(int(thread), to_cores)
                if group.exists():
                    (to_group / "tasks").write_text(thread)

    if (CPU_GROUPS / "tasks").exists():  # in its root group, each session gets an equal share (man 7 sched, autogroup)
        group.mkdir()
        allow_realtime(300_000)
    try:
        move({max(cores)}, group)
        yield
    finally:
        while group.exists() and (group / "tasks").read_text():
            move(cores, CPU_GROUPS)
        move(cores, CPU_GROUPS)
        if group.exists():
            allow_realtime(0)  # a removed group keeps its share of the machine's limit for a while
            group.rmdir()


def take_all_cpu(run: Run) -> Figures:
    cluster, flag = run.cluster, run.cluster.detector_dir / f"busy{run.number}"
    path, start_s = shlex.quote(str(flag)), 3
    spin = f"for _ in $(seq {BUSY_PROCESSES}); do (sleep {start_s}; while [ -e {path} ]; do :; done) & done"
    flag.touch()
    with _share_one_core(cluster, run.node):
        run.add_service("busy", f"mkdir {path}.once && {spin}")  # not again after a failover
        with _watch_services(cluster) as figures:
            time.sleep(start_s + 1)
            busy_count = sum(not is_idle(pid) for pid in cluster.list_pids(run.node))
            time.sleep(LOAD_S)
            flag.unlink()
            time.sleep(MONITOR_S)
    assert figures["interrupted"] or busy_count > BUSY_PROCESSES / 2, f"only {busy_count} processes were busy"
    return figures


def cut_power(run: Run, *, of_leader: bool = True, loss_percent: int = 0, round_trip_s: float = 0.0) -> Figures:
    cluster = run.cluster
    node = cluster.find_leader() if of_leader else run.node
    (sid,) = (sid for sid, home in cluster.services.items() if home == node)
    with _watch_services(cluster, node) as figures:
        if loss_percent:
            cluster.net.lose_packets(loss_percent)
        if round_trip_s:
            cluster.net.delay_packets(round_trip_s)
        time.sleep(2)
        run.wait_for_phase()
        began_s = now_s()
        lose_power(cluster, node)
        figures.update(run.time_start(sid, began_s))
        time.sleep(2)
    cluster.heal()
    cluster.set_power(node, "on")
    return figures


def crowd_nodes(run: Run) -> Figures:
    """Start many services at once. If that has interrupted none, cut the power of a node with a third of them."""
    cluster, sleepers = run.cluster, Sleepers(run.cluster)
    with _watch_services(cluster) as figures:
        figures["start_s"] = sleepers.time_growth_s(SERVICE_COUNT)
        time.sleep(AFTERMATH_S)
    if not figures["interrupted"]:
        with _watch_services(cluster, run.node) as later:
            later["time_s"] = sleepers.time_departure_s(run.node, partial(lose_power, cluster))
            time.sleep(AFTERMATH_S)
        figures |= later
    figures["interrupted"] += sleepers.count_surplus_starts()
    return figures


def crash_service(run: Run) -> Figures:
    sid = run.add_service("crash")  # a new one, because both systems treat repeated crashes differently
    run.cluster.restore_placement()
    run.wait_for_phase(now_s() - run.cluster.detector_events("up")[-1]["t"])  # its monitor began with its start
    _, pid = run.cluster.running_services()[sid]
    began_s = now_s()
    os.kill(pid, signal.SIGKILL)
    return run.time_start(sid, began_s)


def stay_idle(run: Run) -> Figures:
    """Return the mean use per node: memory in MiB, processor time in percent of a core, and the rest in kB/s."""
    cluster = run.cluster

    def add_up(count: Callable[[list[int]], Counter[str]]) -> Counter[str]:
        return sum((count(cluster.list_pids(node)) for node in cluster.nodes), Counter())

    time.sleep(WARM_UP_S)
    with _watch_services(cluster) as watched:
        began_s, work = now_s(), add_up(count_work)
        time.sleep(IDLE_S)
        node_s, work_after = (now_s() - began_s) * len(cluster.nodes), add_up(count_work)
    assert not watched["interrupted"], "services were interrupted"
    figures = {name: kib / 1024 / len(cluster.nodes) for name, kib in add_up(count_memory).items()}
    for name, unit in {"cpu": 1e4, "cpu_with_etcd": 1e4, "disk": 1e3, "network": 1e3}.items():
        figures[name] = (work_after[name] - work[name]) / unit / node_s
    return figures


@dataclass(frozen=True)
class Trial:
    """A measurement, and what it needs."""

    measure: Callable[[Run], Figures]
    options: Mapping[str, Any] = field(default_factory=dict)
    """Arguments of SecureCluster. A trial that has any does not apply to Pacemaker."""
    is_exclusive: bool = False
    """Whether other clusters on this machine would change its figures."""
    is_repeated: bool = True
    needs_own_cluster: bool = False
    """Whether each run needs a new cluster."""


TRIALS = {
    "idle": Trial(stay_idle, is_exclusive=True, is_repeated=False),
    "crowd": Trial(crowd_nodes, {"timing": PRESETS["fast"]}, is_exclusive=True, needs_own_cluster=True),
    "restart": Trial(crash_service, is_exclusive=True),
    "load": Trial(take_all_cpu, is_exclusive=True),
    "loss": Trial(partial(cut_power, loss_percent=5)),
    "delay": Trial(partial(cut_power, round_trip_s=0.12)),
    "fsync": Trial(cut_power, {"fsync_delay_s": 0.1}),
    "election": Trial(
        cut_power, {"etcd_settings": {"ETCD_ELECTION_TIMEOUT": "1000", "ETCD_HEARTBEAT_INTERVAL": "100"}}
    ),
    "failover": Trial(partial(cut_power, of_leader=False)),
    "network": Trial(partial(disturb, lambda run: run.cluster.unplug_all_briefly(OUTAGE_S))),
    "cut": Trial(partial(disturb, cut_off_briefly)),
    "pause": Trial(partial(disturb, lambda run: run.cluster.suspend_briefly(run.node, 3.0))),
    "fast": Trial(partial(cut_power, of_leader=False), {"timing": PRESETS["fast"]}),
}
"""By name, in the order in which they run."""
