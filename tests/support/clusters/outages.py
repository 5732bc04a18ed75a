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

from hacore.core.protocol.store_requests import Committed
from hacore.linux.clock import now_s
from hacore.linux.procfs import open_pidfd, read_process, signal_pidfd
from hacore.node.stores.etcd import EtcdStore
from tests.support.clusters.namespace_cluster import NamespaceCluster
from tests.support.etcd.cluster import call_member
from tests.support.processes import run_in_background

LOAD_INTERVAL_S = 0.01


@dataclass
class Impact:
    """The nodes that were reset, and those on which a service was interrupted."""

    reset: list[str] = field(default_factory=list)
    interrupted: list[str] = field(default_factory=list)


@contextmanager
def measure_impact(cluster: NamespaceCluster) -> Iterator[Impact]:
    """Yield the impact of the enclosed faults. It is complete afterwards, when every earlier lock has expired."""
    impact, wait_s = Impact(), cluster.timing().lock_ttl_s
    resets, before = len(cluster.list_resets()), cluster.running_services()
    yield impact
    time.sleep(wait_s)
    for node, machine in cluster.host_status().items():
        if machine["power"] == "off":
            cluster.set_power(node, "on")
    cluster.wait_for("etcd", lambda: isinstance(cluster.store.transact({}, {"tests/up": 0}), Committed))
    cluster.settle()
    after = cluster.running_services()
    impact.reset = sorted(cluster.list_resets()[resets:])
    impact.interrupted = sorted(where[0] for sid, where in before.items() if after.get(sid) != where)
    assert cluster.detector_events("overlap") == [], cluster.format_timeline()


@contextmanager
def expect_impact(cluster: NamespaceCluster, **expected: list[str]) -> Iterator[None]:
    """Check the :class:`Impact` of the enclosed faults. By default, they must have none."""
    with measure_impact(cluster) as impact:
        yield
    assert impact == Impact(**expected), cluster.format_timeline()


def pause_etcd(cluster: NamespaceCluster, duration_s: float) -> None:
    """Pause all members. A reset ends the pause of its node's member."""
    members = [open_pidfd(cluster.etcd_pid(node)) for node in cluster.nodes]
    for member in members:
        signal_pidfd(member, signal.SIGSTOP)
    time.sleep(duration_s)
    for member in members:
        with suppress(ProcessLookupError):
            signal_pidfd(member, signal.SIGCONT)
        os.close(member)


def unplug_until_failover(cluster: NamespaceCluster, node: str, duration_s: float, *, all_cables: bool) -> None:
    """Unplug the node until its services run elsewhere, and for at least ``duration_s``. They must stay there."""
    until_s = now_s() + duration_s
    cluster.time_failover(node, partial(cluster.unplug, all_cables=all_cables))
    time.sleep(max(0.0, until_s - now_s()))
    assert cluster.has_failed_over(node), cluster.format_timeline()
    cluster.heal()
    cluster.wait_for(f"{node} to rejoin", lambda: cluster.status().nodes[node] == "online")


def maintain_etcd(cluster: NamespaceCluster) -> None:
    """Restart the members one by one, move the leader, and compact, while another client keeps writing."""
    done = threading.Event()

    def write() -> None:
        with closing(EtcdStore(cluster.urls, 1.0)) as store:
            while not done.wait(LOAD_INTERVAL_S):
                store.transact({}, {"tests/load": "x" * 1000})

    with run_in_background(done, write):
        for node, url in zip(cluster.nodes, cluster.urls, strict=True):
            pid = cluster.etcd_pid(node)
            cluster.send_signal(pid, signal.SIGTERM)
            cluster.wait_for(f"etcd on {node} to restart", partial(_has_restarted, pid, url))
        leader = cluster.nodes.index(cluster.etcd_leader()[0])
        follower = call_member(cluster.urls[leader - 1], "maintenance/status", {})["header"]
        call_member(cluster.urls[leader], "maintenance/transfer-leadership", {"targetID": follower["member_id"]})
        call_member(cluster.urls[leader - 1], "kv/compaction", {"revision": follower["revision"], "physical": True})


def _has_restarted(old_pid: int, url: str) -> bool:
    with suppress(OSError):
        return read_process(old_pid) is None and bool(call_member(url, "kv/range", {"key": "AA=="}))
    return False
