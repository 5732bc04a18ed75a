"""A cluster of real processes whose daemons are paused or killed, so that their locks expire."""

import os
import signal
from collections.abc import Iterator
from math import inf

import pytest

from hacore.linux.clock import now_s
from hacore_lab.local.demo import SERVICES, TIMING
from tests.support.clusters.nodes import Event
from tests.support.clusters.process_cluster import ProcessCluster
from tests.system.runtime.running_clusters import (
    share_cluster,
)

pytestmark = pytest.mark.timed


shared_cluster = share_cluster(boot_s=600.0, timing=TIMING)


@pytest.fixture
def cluster(shared_cluster: ProcessCluster) -> Iterator[ProcessCluster]:
    """A healthy cluster whose nodes stay off after a reset; after the test, no service has run twice."""
    shared_cluster.settle()
    yield shared_cluster
    assert shared_cluster.detector_events("overlap") == []


def test_paused_master_is_replaced_and_changes_nothing(cluster: ProcessCluster) -> None:
    old = cluster.master()
    running = cluster.running_services()
    crm = cluster.daemon_pid(old.owner, "crm")
    traced = len(cluster.trace(old.owner, "crm"))
    cluster.pause(crm)
    cluster.wait_for("another master", lambda: cluster.master().owner != old.owner)
    new, taken_s = cluster.master(), now_s()
    assert new.token == old.token + 1
    cluster.wait_for("the new master to write", lambda: cluster.status().master == new.owner)
    replaced_revision = cluster.read().revision
    cluster.resume(crm)

    def since() -> list[Event]:
        return cluster.trace(old.owner, "crm")[traced:]

    cluster.wait_for("the ex-master to notice", lambda: any(line.get("row") == "crm.lost.forget" for line in since()))
    lines = since()
    end = next(i for i, line in enumerate(lines) if line.get("row") == "crm.lost.forget")
    wrote = [line for line in lines[:end] if line.get("request") == "Transact" and line["t"] > taken_s]
    heartbeats = {f"heartbeat/{old.owner}", f"heartbeat/{old.owner}/crm"}  # every CRM writes its own
    wrote = [line for line in wrote if not line["writes"].keys() <= heartbeats]
    # The pause may have come between a commit and its line in the trace.
    wrote = [line for line in wrote if line["answer"].get("Committed", {}).get("revision", inf) > replaced_revision]
    assert wrote, "it has tried"
    assert [line["answer"] for line in wrote if "Conflict" not in line["answer"]] == []
    assert (cluster.master().owner, cluster.master().token) == (new.owner, new.token)
    assert cluster.running_services() == running
    assert cluster.daemon_pid(old.owner, "crm") == crm
    cluster.wait_for("it all to be as before", cluster.is_settled)


def test_leftovers_of_a_killed_cluster_are_killed_at_the_next_start(cluster: ProcessCluster) -> None:
    before = cluster.running_services()
    cluster.kill()
    cluster.settle()
    (event,) = cluster.hardware_events("leftovers_killed")
    assert event["processes"] >= len(SERVICES)
    assert not {pid for _, pid in before.values()} & {pid for _, pid in cluster.running_services().values()}


def test_services_run_elsewhere_if_killed_daemons_are_not_restarted(cluster: ProcessCluster) -> None:
    node = cluster.master().owner
    before = cluster.running_services()
    daemons = cluster.daemon_pids(node)
    assert len(daemons) == 3
    os.kill(cluster.host_status()[node]["pid"], signal.SIGSTOP)
    for pid in daemons:
        cluster.send_signal(pid, signal.SIGKILL)
    cluster.wait_for_failover(node)
    after = cluster.running_services()
    assert {sid for sid in before if before[sid] != after[sid]} == {sid for sid in before if before[sid][0] == node}
    assert cluster.list_resets() == [node]
    assert cluster.master().owner != node
    cluster.set_power(node, "on")
