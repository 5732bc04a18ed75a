"""The measurements with many services: planned operations, full nodes, and how costs grow with the services."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable
from functools import partial
from statistics import median

from benchmarks.pacemaker.clusters import Cluster, HacoreCluster
from benchmarks.pacemaker.usage import count_trace_bytes
from hacore.linux.clock import now_s
from tests.support.clusters import many_services

SERVICE_COUNT = 300
SIZES = (100, 300, 1000)
REPEATS = 5
MOVE_PAUSE_S = 4.0
SETTLE_S = 15.0


class Sleepers:
    """Services that log their start, and then only sleep."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster, self._log = cluster, cluster.detector_dir / "starts"
        self._log.touch()

    def add(self, numbers: Iterable[int]) -> None:
        self._cluster.add_commands({f"proc:s{number}": f"echo >> {self._log}; exec sleep 99999" for number in numbers})

    def time_s(self, action: Callable[[], object], start_count: int = 0) -> float:
        """Return the time until the action has ended, and that many further services have started."""
        goal, began_s = self._log.stat().st_size + start_count, now_s()
        action()
        while self._log.stat().st_size < goal:
            assert now_s() < began_s + many_services.MAX_WAIT_S, "timed out waiting for starts"
            time.sleep(0.01)
        return now_s() - began_s

    def time_moves_s(self, sid: str) -> float:
        """Return the median time from the command for a move to the start of the service."""
        times_s = []
        for _ in range(REPEATS):
            time.sleep(MOVE_PAUSE_S)
            target = min({*self._cluster.nodes} - {self._cluster.locate_services()[sid]})
            times_s.append(self.time_s(partial(self._cluster.move, sid, target), 1))
        return median(times_s)


def time_planned_operations(cluster: Cluster) -> dict[str, float]:
    """Move one service, add many, show the status, and drain a node."""
    sleepers, drained = Sleepers(cluster), cluster.nodes[-1]
    sleepers.time_s(partial(sleepers.add, [0]), 1)
    figures = {"move_s": sleepers.time_moves_s("proc:s0")}
    figures["start_s"] = sleepers.time_s(partial(sleepers.add, range(1, SERVICE_COUNT)), SERVICE_COUNT - 1)
    time.sleep(SETTLE_S)
    figures["status_s"] = median(sleepers.time_s(cluster.show_status) for _ in range(REPEATS))
    held = [sid for sid, node in cluster.locate_services().items() if node == drained and sid not in cluster.services]
    figures["drain_s"] = sleepers.time_s(partial(cluster.drain, drained), len(held))
    if isinstance(cluster, HacoreCluster):
        trace_bytes = sum(count_trace_bytes(cluster.list_pids(node)) for node in cluster.nodes)
        figures["trace_mb"] = trace_bytes / 1e6 / len(cluster.nodes)
        time.sleep(SETTLE_S)
        figures["help_s"] = median(sleepers.time_s(partial(cluster.run_ok, "--help")) for _ in range(REPEATS))
    return figures


def isolate_full_node(cluster: Cluster) -> dict[str, float]:
    """Compare the failover of one service with that of many, and measure an idle LRM in between."""
    assert isinstance(cluster, HacoreCluster)
    single = many_services.isolate(cluster)
    cluster.restore_placement()
    times = many_services.start_and_isolate(cluster, SERVICE_COUNT)
    return {"lrm_cpu": 100 * times.idle_cores, "extra_s": times.isolation.recovery_s - single.recovery_s}


def grow_cluster(cluster: Cluster) -> dict[str, float]:
    """Measure a move and the idle master at each of the SIZES."""
    assert isinstance(cluster, HacoreCluster)
    sleepers, figures = Sleepers(cluster), {}
    sleepers.time_s(partial(sleepers.add, [0]), 1)
    for size in SIZES:
        many_services.start(cluster, size)
        figures[f"move{size}_s"] = sleepers.time_moves_s("proc:s0")
        time.sleep(MOVE_PAUSE_S)
        figures[f"crm{size}_cpu"] = 100 * many_services.measure_cores(cluster.daemon_pid(cluster.master().owner, "crm"))
    return figures
