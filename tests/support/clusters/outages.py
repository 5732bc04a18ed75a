"""Outages that a cluster must survive, and what they have cost."""

from __future__ import annotations

import os
import signal
import threading
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial

from hacore.core.protocol.requests import Committed
from hacore.linux.clock import now_s
from hacore.linux.procfs import open_pidfd, read_process, signal_pidfd
from hacore.node.stores.etcd import EtcdStore
from tests.support.clusters.namespace_cluster import NamespaceCluster
from tests.support.etcd.cluster import call_member

LOAD_INTERVAL_S = 0.01


@dataclass
class Impact:
    """The nodes that were reset, and those on which a service was interrupted."""

    reset: list[str] = field(default_factory=list)
    interrupted: list[str] = field(default_factory=list)
    has_failed_over: bool = False
    """Whether all services ran on other nodes when the cable was plugged in again."""


@contextmanager
def measure_impact(cluster: NamespaceCluster) -> Iterator[Impact]:
    """Yield the impact of the enclosed faults. It is complete afterwards, when every earlier lock has expired."""
    impact, wait_s = Impact(), cluster.timing().lock_ttl_s
    resets, before = len(cluster.hardware_events("watchdog_reset")), cluster.running_services()
    yield impact
    time.sleep(wait_s)
    for node, machine in cluster.host_status().items():
        if machine["power"] == "off":
            cluster.set_power(node, "on")
    cluster.wait_for("etcd", lambda: isinstance(cluster.store.transact({}, {"tests/up": 0}), Committed))
    cluster.settle()
    after = cluster.running_services()
    impact.reset = sorted(event["node"] for event in cluster.hardware_events("watchdog_reset")[resets:])
    impact.interrupted = sorted(where[0] for sid, where in before.items() if after.get(sid) != where)
    assert cluster.detector_events("overlap") == [], cluster.format_timeline()


def pause_etcd(cluster: NamespaceCluster, duration_s: float) -> Impact:
    """Pause all members. A reset ends the pause of its node's member."""
    with measure_impact(cluster) as impact:
        members = [open_pidfd(cluster.etcd_pid(node)) for node in cluster.nodes]
        for member in members:
            signal_pidfd(member, signal.SIGSTOP)
        time.sleep(duration_s)
        for member in members:
            with suppress(ProcessLookupError):
                signal_pidfd(member, signal.SIGCONT)
            os.close(member)
    return impact


def unplug_store_cable(cluster: NamespaceCluster, node: str, duration_s: float) -> Impact:
    """Unplug the node from etcd's network; its peers are reachable on the second one."""
    with measure_impact(cluster) as impact:
        cluster.net.unplug(cluster.nodes.index(node))
        time.sleep(duration_s)
        cluster.heal()
    return impact


def unplug_all_nodes(cluster: NamespaceCluster, duration_s: float) -> Impact:
    """Unplug every cable, as when the switch restarts."""
    with measure_impact(cluster) as impact:
        cluster.unplug_all_briefly(duration_s)
    return impact


def pause_node(cluster: NamespaceCluster, node: str, duration_s: float) -> Impact:
    """Pause all processes of the node, also its etcd member and its service."""
    with measure_impact(cluster) as impact:
        cluster.suspend_briefly(node, duration_s)
    return impact


def unplug_until_failover(cluster: NamespaceCluster, node: str, duration_s: float, *, all_cables: bool) -> Impact:
    """Unplug the node until its services run elsewhere, and for at least ``duration_s``."""
    with measure_impact(cluster) as impact:
        until_s = now_s() + duration_s
        cluster.time_failover(node, partial(cluster.unplug, all_cables=all_cables))
        time.sleep(max(0.0, until_s - now_s()))
        impact.has_failed_over = cluster.has_failed_over(node)
        cluster.heal()
        cluster.wait_for(f"{node} to rejoin", lambda: cluster.status().nodes[node] == "online")
    return impact


def kill_daemon(cluster: NamespaceCluster, daemon: str) -> Impact:
    """Kill one daemon of the master's node."""
    with measure_impact(cluster) as impact:
        os.kill(cluster.daemon_pid(cluster.master().owner, daemon), signal.SIGKILL)
    return impact


def maintain_etcd(cluster: NamespaceCluster) -> Impact:
    """Restart the members one by one, move the leader, and compact, while another client keeps writing."""
    with measure_impact(cluster) as impact, _write_load(cluster):
        for node, url in zip(cluster.nodes, cluster.urls, strict=True):
            pid = cluster.etcd_pid(node)
            os.kill(pid, signal.SIGTERM)
            cluster.wait_for(f"etcd on {node} to restart", partial(_has_restarted, pid, url))
        leader = cluster.nodes.index(cluster.etcd_leader()[0])
        follower = call_member(cluster.urls[leader - 1], "maintenance/status", {})["header"]
        call_member(cluster.urls[leader], "maintenance/transfer-leadership", {"targetID": follower["member_id"]})
        call_member(cluster.urls[leader - 1], "kv/compaction", {"revision": follower["revision"], "physical": True})
    return impact


def _has_restarted(old_pid: int, url: str) -> bool:
    with suppress(OSError):
        return read_process(old_pid) is None and bool(call_member(url, "kv/range", {"key": "AA=="}))
    return False


@contextmanager
def _write_load(cluster: NamespaceCluster) -> Iterator[None]:
    done = threading.Event()

    def write() -> None:
        with closing(EtcdStore(cluster.urls, 1.0)) as store:
            while not done.wait(LOAD_INTERVAL_S):
                store.transact({}, {"tests/load": "x" * 1000})

    writer = threading.Thread(target=write)
    writer.start()
    try:
        yield
    finally:
        done.set()
        writer.join()
