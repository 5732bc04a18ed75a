"""Three real nodes with many services. A test and the benchmarks share these measurements."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass

from benchmarks.pacemaker.usage import read_cpu_s
from hacore.linux.clock import now_s
from tests.support.clusters.namespace_cluster import NamespaceCluster

MAX_WAIT_S = 600.0
IDLE_S = 10.0


@dataclass(frozen=True)
class IsolationTimes:
    """What follows the isolation of a node."""

    failover_s: float
    """From the isolation to the start of the last of these services elsewhere."""
    recovery_s: float
    """The same from the beginning of the kill, so that it does not depend on the time of the last renewal."""


@dataclass(frozen=True)
class ScaleTimes:
    """What many services cost."""

    start_s: float
    """From the change of the configuration to the start of the last service."""
    idle_cores: float
    """The CPU time of one LRM per second, shortly after that."""
    isolation: IsolationTimes


def start_and_isolate(cluster: NamespaceCluster, count: int) -> ScaleTimes:
    """Call :func:`start` and :func:`isolate`, and measure an idle LRM in between."""
    start_s = start(cluster, count)
    time.sleep(IDLE_S)  # new services are examined more often
    # A shorter time could fall between two probes or searches.
    idle_cores = measure_cores(cluster.daemon_pid(_find_follower(cluster), "lrm"), cluster.timing().search_s)
    return ScaleTimes(start_s, idle_cores, isolate(cluster))


def start(cluster: NamespaceCluster, count: int) -> float:
    """Add services to a running cluster until it has ``count``; return the seconds until all have started."""
    added = {f"proc:s{number}": cluster.nodes[number % 3] for number in range(len(cluster.services), count)}
    cluster.services |= added
    began_s = now_s()
    cluster.configure({sid: cluster.make_service(sid, node) for sid, node in added.items()})
    return _wait_for_starts_s(cluster, "all starts", lambda: len(cluster.running_services()) == count) - began_s


def isolate(cluster: NamespaceCluster) -> IsolationTimes:
    """Isolate a node that is not master, until its services run elsewhere.

    Raises AssertionError if a service runs twice, or if one of a healthy node is interrupted.
    """
    node = _find_follower(cluster)
    healthy = {sid: at for sid, at in cluster.running_services().items() if at[0] != node}
    began_s = now_s()
    cluster.unplug(node)
    time.sleep(cluster.timing().watchdog_s)  # looking for the services would take processor time from the kill
    ended_s = _wait_for_starts_s(cluster, "the failover", lambda: cluster.has_failed_over(node))
    assert healthy.items() <= cluster.running_services().items(), cluster.format_timeline()
    assert cluster.detector_events("overlap") == []
    first_s = {line.get("row"): line["t"] for line in reversed(cluster.trace(node, "lrm")) if line["t"] > began_s}
    return IsolationTimes(ended_s - began_s, ended_s - first_s["lrm.lost.kill"])


def _find_follower(cluster: NamespaceCluster) -> str:
    """Return a node that is not master, nor the one through which commands run."""
    return max({*cluster.nodes} - {cluster.master().owner})


def _wait_for_starts_s(cluster: NamespaceCluster, what: str, condition: Callable[[], bool]) -> float:
    """Return when the last service has started. The condition is checked rarely, because it reads all services."""

    def holds() -> bool:
        time.sleep(2.0)
        return condition()

    cluster.wait_for(what, holds, MAX_WAIT_S)
    return float(cluster.detector_events("up")[-1]["t"])


def measure_cores(pid: int, duration_s: float = IDLE_S) -> float:
    """Return the CPU time of a process per second."""
    before_s = read_cpu_s(pid)
    time.sleep(duration_s)
    return (read_cpu_s(pid) - before_s) / duration_s
