"""Faults that reset no node, in a cluster of real processes: a store outage, killed daemons, a fence mark."""

import os
import signal
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

import pytest

from hacore.admin.machine.processes import is_waiting_spare
from hacore.core.protocol.store_requests import Committed
from hacore.linux.procfs import children
from hacore.node.config.directory import read_settings, timing_of
from hacore.node.config.machine import CONFIG_NAME
from tests.support.clusters.process_cluster import ProcessCluster
from tests.support.needs import needs_fuse
from tests.support.pmxcfs.pmxcfs_cluster import NODES, pmxcfs_cluster
from tests.system.runtime.running_clusters import (
    OUTAGE_TIMING,
    block_writes,
    count_events,
    run_cluster,
    share_cluster,
)

pytestmark = pytest.mark.timed

WEB = "proc:web"


shared_cluster = share_cluster(timing=OUTAGE_TIMING)


def check_outage(cluster: ProcessCluster, outage: AbstractContextManager[None]) -> None:
    """Check that services outlast their locks, and that one that crashes is restarted in place."""
    before, lock_ttl_s = cluster.running_services(), timing_of(read_settings(cluster.directory)).lock_ttl_s
    node, _ = before[WEB]
    with outage:
        time.sleep(lock_ttl_s)
        assert cluster.running_services() == before, cluster.format_timeline()
        cluster.kill_until_restart(WEB)
        restarted = cluster.running_services()[WEB]
    cluster.settle()
    assert restarted[0] == node
    assert cluster.running_services() == {**before, WEB: restarted}
    assert count_events(cluster, node, "lease_extended")


def test_services_run_on_without_sqlite(cluster: ProcessCluster) -> None:
    check_outage(cluster, block_writes(cluster))


def test_services_run_on_after_all_daemons_of_a_node_were_killed(cluster: ProcessCluster) -> None:
    before = cluster.running_services()
    node = before[WEB][0]
    init = cluster.host_status()[node]["pid"]
    cluster.wait_for("a spare multiplexer", lambda: any(map(is_waiting_spare, children(init))))
    spares = list(filter(is_waiting_spare, children(init)))
    for pid in cluster.daemon_pids(node):
        cluster.send_signal(pid, signal.SIGKILL)
    time.sleep(timing_of(read_settings(cluster.directory)).lock_ttl_s)
    assert cluster.running_services() == before, cluster.format_timeline()
    assert count_events(cluster, node, "lrm_resumed") == 1
    assert cluster.daemon_pid(node, "watchdog") in spares


@pytest.mark.slow
def test_services_are_killed_without_the_store_and_a_peer(tmp_path: Path) -> None:
    with run_cluster(tmp_path, timing=OUTAGE_TIMING, if_isolated="kill") as cluster:
        crm = cluster.daemon_pid("node3", "crm")
        with block_writes(cluster):
            os.kill(crm, signal.SIGSTOP)
            cluster.wait_for(
                "closed watchdogs", lambda: all(host["watchdog_s"] is None for host in cluster.host_status().values())
            )
            assert cluster.running_services() == {}
            cluster.resume(crm)
        cluster.settle()
        assert cluster.list_resets() == []


@pytest.mark.slow
@needs_fuse
@pytest.mark.parametrize("fault", ["cut", "cut_at_rename", "kill", "stop"])
@pytest.mark.once
def test_services_run_on_without_pmxcfs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, fault: str) -> None:
    @contextmanager
    def lose_pmxcfs() -> Iterator[None]:
        if fault in {"kill", "stop"}:
            getattr(pmxcfs, fault)(*NODES)
            yield
            assert pmxcfs.start(*NODES)
        else:
            pmxcfs.control(**{fault: "pve1"}, wait_s=1)
            yield
            pmxcfs.control(heal="pve1")
        cluster.wait_for("the quorum", lambda: isinstance(cluster.store.transact({}, {"tests/up": 0}), Committed))

    with pmxcfs_cluster(tmp_path) as pmxcfs:
        pmxcfs.set_environment(monkeypatch.setenv)
        (tmp_path / "cluster").mkdir()
        (tmp_path / "cluster" / CONFIG_NAME).write_text(f'[store]\nengine = "pmxcfs"\npath = "{pmxcfs.path("pve1")}"\n')
        timing = {"round_s": 2, "hardware_s": 1, "offline_s": 8, "election_s": 0}
        with run_cluster(tmp_path, timing=timing) as cluster:
            check_outage(cluster, lose_pmxcfs())
            assert cluster.list_resets() == []
