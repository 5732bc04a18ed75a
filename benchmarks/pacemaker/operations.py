"""The measurements of benchmarks.pacemaker.speed. ``operations.py TRIAL SYSTEM`` prints the figures of one as JSON.

This file also runs in an export of an older build, where it imports that build's clusters, which know its commands and
documents. So it must use only names that both builds have.
"""

from __future__ import annotations

import json
import signal
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path
from statistics import median
from typing import Any

from msgspec.structs import replace

from benchmarks.pacemaker.clusters import Cluster, HacoreCluster, PacemakerCluster
from benchmarks.pacemaker.usage import count_memory

BOOT_S = 2.0
SERVICE_COUNT = 300
REPEATS = 7
MOVE_PAUSE_S = 4.0
SETTLE_S = 15.0
IDLE_S = 40.0
MAX_WAIT_S = 600.0


class Sleepers:
    """Services that log their start, and then only sleep."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster, self._log = cluster, cluster.detector_dir / "starts"
        self._count = self._start_count = 0
        self._log.touch()

    def time_starts_s(self, action: Callable[[], object], start_count: int) -> float:
        """Return the time from the beginning of the action until that many further services have started."""
        self._start_count += start_count
        began_s = time.time()  # the clock of the log's modification time
        action()
        while self.count_surplus_starts() < 0:
            assert time.time() < began_s + MAX_WAIT_S, "timed out waiting for starts"
            time.sleep(0.1)
        return self._log.stat().st_mtime - began_s

    def count_surplus_starts(self) -> int:
        """Return the number of starts that no action has asked for."""
        return self._log.stat().st_size - self._start_count

    def time_growth_s(self, count: int) -> float:
        """Add services at once until there are ``count``, and return the time until all have started."""
        added = {f"proc:s{number}": f"echo >> {self._log}; exec sleep 99999" for number in range(self._count, count)}
        self._count = count
        return self.time_starts_s(partial(self._cluster.add_commands, added), len(added))

    def time_moves_s(self) -> float:
        """Return the median time from the command for a move to the start of the service."""
        times_s = []
        for _ in range(REPEATS):
            time.sleep(MOVE_PAUSE_S)
            target = min({*self._cluster.nodes} - {self._cluster.locate_services()["proc:s0"]})
            times_s.append(self.time_starts_s(partial(self._cluster.move, "proc:s0", target), 1))
        return median(times_s)

    def time_departure_s(self, node: str, action: Callable[[str], object]) -> float:
        """Return the time from an action on a node until its sleepers have started elsewhere."""
        held = {sid for sid, at in self._cluster.locate_services().items() if at == node} - {*self._cluster.services}
        return self.time_starts_s(partial(action, node), len(held))


def time_s(action: Callable[[], object]) -> float:
    began_s = time.monotonic()
    action()
    return time.monotonic() - began_s


def time_move(_: Cluster, sleepers: Sleepers) -> dict[str, float]:
    sleepers.time_growth_s(1)
    return {"move_s": sleepers.time_moves_s()}


def time_full_nodes(cluster: Cluster, sleepers: Sleepers) -> dict[str, float]:
    """Start many services, show the status, and drain a node."""
    start_s = sleepers.time_growth_s(SERVICE_COUNT)
    time.sleep(SETTLE_S)
    status_s = median(time_s(cluster.show_status) for _ in range(REPEATS))
    drain_s = sleepers.time_departure_s(cluster.nodes[-1], cluster.drain)
    return {"start_s": start_s, "status_s": status_s, "drain_s": drain_s}


def compare_moves(_: Cluster, sleepers: Sleepers) -> dict[str, float]:
    figures = {}
    for count in (100, 1000):
        sleepers.time_growth_s(count)
        time.sleep(SETTLE_S)
        figures[f"move{count}_s"] = sleepers.time_moves_s()
    return figures | {"multiple": figures["move1000_s"] / figures["move100_s"]}


def measure_memory(cluster: Cluster, _: Sleepers) -> dict[str, float]:
    time.sleep(IDLE_S)
    total_kib = sum(count_memory(cluster.list_pids(node))["pss"] for node in cluster.nodes)
    return {"pss": total_kib / 1024 / len(cluster.nodes)}


OPERATIONS = {"move": time_move, "full": time_full_nodes, "growth": compare_moves, "memory": measure_memory}


class _DefaultCluster(HacoreCluster):
    def make_service(self, sid: str, node: str) -> Any:
        """Return a service with the default fencing. The clusters of older builds declare theirs safe to kill."""
        return replace(super().make_service(sid, node), if_isolated="default")

    def check_traces(self) -> None:
        """Check nothing, because a known defect of an older build must not void its figures."""


def main(trial: str, system: str) -> None:
    make_cluster: Callable[..., Cluster] = partial(_DefaultCluster, timing={}, has_second_network=False)
    if system == "pacemaker":
        make_cluster = PacemakerCluster
    with tempfile.TemporaryDirectory() as path, closing(make_cluster(Path(path), boot_s=BOOT_S)) as cluster:
        cluster.start()
        before, sleepers = cluster.host_status(), Sleepers(cluster)
        figures = OPERATIONS[trial](cluster, sleepers)
        assert all(now["pid"] == before[node]["pid"] for node, now in cluster.host_status().items()), "a node was reset"
        assert not sleepers.count_surplus_starts(), "a service was restarted"
        assert not cluster.detector_events("overlap"), "a service ran twice"
    print(json.dumps(figures))


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the cluster is removed
    main(*sys.argv[1:])
