"""Three real nodes with many services. A test and ``benchmarks.many_services`` share the measurement."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass
from math import inf

from hacore.linux import procfs
from hacore.linux.clock import now_s
from tests.support.clusters.namespace_cluster import NamespaceCluster

MAX_WAIT_S = 600.0
IDLE_S = 10.0
TICK_S = 0.01
"""The unit of the CPU times in /proc."""


@dataclass(frozen=True)
class ScaleTimes:
    """What many services cost."""

    start_s: float
    """From the change of the configuration to the start of the last service."""
    idle_cores: float
    """The CPU time of one LRM per second, shortly after that."""
    kill_s: float
    """How long the isolated node needed to kill its services and to verify their end; infinite if it has failed."""
    failover_s: float
    """From the isolation to the start of the last of these services elsewhere."""


def start_and_isolate(cluster: NamespaceCluster, count: int) -> ScaleTimes:
    """Add services to a running cluster until it has ``count``, and isolate a node that is not master.

    Raises AssertionError if a service runs twice, or if one of a healthy node is interrupted.
    """
    added = {f"proc:s{number}": cluster.nodes[number % 3] for number in range(len(cluster.services), count)}
    cluster.services |= added
    began_s = now_s()
    cluster.configure({sid: cluster.make_service(sid, node) for sid, node in added.items()})
    start_s = _wait_for_starts_s(cluster, "all starts", lambda: len(cluster.running_services()) == count) - began_s
    time.sleep(IDLE_S)  # new services are examined more often
    node = next(node for node in cluster.nodes if node != cluster.master().owner)
    idle_cores = _measure_cores(cluster.daemon_pid(node, "lrm"))
    healthy = {sid: at for sid, at in cluster.running_services().items() if at[0] != node}
    began_s = now_s()
    cluster.unplug(node)
    failover_s = _wait_for_starts_s(cluster, "the failover", lambda: cluster.has_failed_over(node)) - began_s
    assert healthy.items() <= cluster.running_services().items(), cluster.format_timeline()
    assert cluster.detector_events("overlap") == []
    return ScaleTimes(start_s, idle_cores, _find_kill_s(cluster, node), failover_s)


def _wait_for_starts_s(cluster: NamespaceCluster, what: str, condition: Callable[[], bool]) -> float:
    """Return when the last service has started. The condition is checked rarely, because it reads all services."""

    def holds() -> bool:
        time.sleep(2.0)
        return condition()

    cluster.wait_for(what, holds, MAX_WAIT_S)
    return float(cluster.detector_events("up")[-1]["t"])


def _measure_cores(pid: int) -> float:
    def read_cpu_s() -> float:
        fields = (procfs.read_file(f"/proc/{pid}/stat") or b"").rpartition(b")")[2].split()
        return (int(fields[11]) + int(fields[12])) * TICK_S

    before_s = read_cpu_s()
    time.sleep(IDLE_S)
    return (read_cpu_s() - before_s) / IDLE_S


def _find_kill_s(cluster: NamespaceCluster, node: str) -> float:
    lines = cluster.trace(node, "lrm")
    began_s = min((line["t"] for line in lines if line.get("row") == "lrm.lost.kill"), default=0.0)
    return float(min((line["t"] for line in lines if line.get("row") == "lrm.lost.killed"), default=inf) - began_s)
