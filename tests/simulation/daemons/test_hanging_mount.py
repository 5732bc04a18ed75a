"""A hanging mount delays no restart on the same node, but every way off that node.

The simulator's checker fails a run in which a service starts on another node before the flush.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from hacore.core.documents.resources import Resource
from hacore.core.documents.rules import StartOrder
from hacore.core.protocol.tables.worker_table import UNFLUSHED, WANT_STOPPED, WORKER
from hacore_lab.sim.interlock_bypass import without_interlock
from tests.simulation.daemons.interlock_protection import protected_by_interlock
from tests.simulation.daemons.simulated_cluster import SimulatedCluster, violates
from tests.simulation.daemons.weakened_variants import change_row, with_table
from tests.simulation.tracing import traced_in_long_tests

pytestmark = traced_in_long_tests
SID = "vm:1"


def make_cluster(sid: str = SID, **options: Any) -> SimulatedCluster:
    """Return a cluster whose service runs on n1, where a mount hangs."""
    cluster = SimulatedCluster(sid, **options)
    cluster.run(3)
    cluster.nodes["n1"].has_hanging_mount = True
    return cluster


def end_hang(cluster: SimulatedCluster) -> None:
    cluster.nodes["n1"].has_hanging_mount = False


def crash(cluster: SimulatedCluster, sid: str = SID) -> None:
    cluster.crash(sid)
    cluster.sim.notify_exit(cluster.nodes["n1"], sid)


def request_restart(cluster: SimulatedCluster) -> None:
    cluster.change(SID, version=1, restart_version=1)


def fail_first_start(cluster: SimulatedCluster) -> None:
    cluster.services.failing.add(SID)
    cluster.on_row("n1/worker", "worker.undoing.retry", lambda _: cluster.services.failing.clear())
    crash(cluster)


def await_restart(cluster: SimulatedCluster, sid: str = SID) -> None:
    cluster.wait_for_end(sid)
    cluster.wait_for_running(sid)


def crash_without_restart(cluster: SimulatedCluster, sid: str = SID) -> None:
    """Let the service crash, and wait until its cleanup has left out the flush. It cannot start on n1 any more."""
    cluster.services.missing_images.add(("n1", sid))
    crash(cluster, sid)
    cluster.wait_until(30, lambda: sid in cluster.services.cached_writes["n1"])


def has_left(cluster: SimulatedCluster) -> bool:
    """Whether the master regards the service as stopped, or has assigned it to another node."""
    record = cluster.read_record(SID)
    return bool(record["state"] == "stopped" or record["node"] != "n1")


@pytest.mark.parametrize("cause", [crash, request_restart, fail_first_start])
def test_restart_does_not_wait_for_the_mount(cause: Callable[[SimulatedCluster], None]) -> None:
    cluster = make_cluster()
    cause(cluster)
    await_restart(cluster)
    assert cluster.find_nodes(SID) == ["n1"]


def test_search_before_an_ordered_start_does_not_wait_for_the_mount() -> None:
    cluster = make_cluster()
    cluster.configure("ct:2", Resource("n2"))
    cluster.set_rules(boot=StartOrder([SID], ["ct:2"]))
    cluster.run(5)
    crash(cluster)
    await_restart(cluster)


@pytest.mark.thorough
def test_dependent_that_is_stopped_during_a_stall_returns_by_itself() -> None:
    cluster = make_cluster()
    cluster.configure("ct:2", Resource("n2"))
    cluster.set_rules(needs=StartOrder([SID], ["ct:2"], restart=True))
    cluster.run(10)
    cluster.crash("ct:2")
    cluster.wait_for_end(SID)
    cluster.assert_never(80, lambda: has_left(cluster))
    end_hang(cluster)
    cluster.wait_for_running(SID, within_s=90)


@pytest.mark.parametrize("command", ["", f"stop {SID} 5", f"relocate {SID} n2", f"migrate {SID} n2"])
@pytest.mark.parametrize("is_lrm_killed", [False, True])
def test_service_that_is_down_stays_until_the_flush(command: str, is_lrm_killed: bool) -> None:
    """Without a command, the master moves the service because its starts fail."""
    cluster = make_cluster()
    crash_without_restart(cluster)
    if is_lrm_killed:
        cluster.kill("n1", "lrm")
    if command:
        cluster.give_command(command)
    cluster.assert_never(20, lambda: has_left(cluster))
    end_hang(cluster)
    if command.startswith("stop"):
        cluster.request(SID, "disabled")
    cluster.wait_until(120, lambda: has_left(cluster))
    assert not cluster.services.cached_writes["n1"]


def test_live_move_waits_for_the_writes_of_the_previous_instance() -> None:
    cluster = make_cluster()
    crash(cluster)
    await_restart(cluster)
    cluster.give_command(f"migrate {SID} n2")
    cluster.assert_runs_on(15, SID, "n1")
    end_hang(cluster)
    cluster.move(SID, "n2", 30, "migrate")


@pytest.mark.parametrize("new_sid", ["disk:1", "disk:renamed"])
def test_service_that_is_added_again_elsewhere_waits_for_the_flush(new_sid: str) -> None:
    cluster = make_cluster("disk:1")
    crash_without_restart(cluster, "disk:1")
    cluster.configure("disk:1", None)
    cluster.run(5)
    cluster.configure(new_sid, Resource("n2", config={"device": "disk:1"}))
    cluster.assert_runs_on(15, new_sid)
    end_hang(cluster)
    cluster.wait_for_node(new_sid, "n2", 60)


@pytest.mark.parametrize("fault", ["shutdown", "reboot", "isolation"])
def test_node_that_gives_up_the_service_is_reset_or_flushes(fault: str) -> None:
    cluster = make_cluster(if_isolated="kill")
    crash_without_restart(cluster)
    if fault == "isolation":
        cluster.cut("n1")
    else:
        cluster.shut_down("n1", fault)
    cluster.run(40)
    assert not (has_left(cluster) and cluster.services.cached_writes["n1"])
    if fault == "isolation":
        assert cluster.is_running(SID)


def test_guest_that_was_moved_by_hand_is_followed_after_the_flush() -> None:
    cluster = make_cluster("guest:1")
    crash(cluster, "guest:1")
    cluster.services.owners["guest:1"] = "n2"
    cluster.assert_runs_on(15, "guest:1")
    end_hang(cluster)
    cluster.wait_for_node("guest:1", "n2", 120)


def test_checker_finds_a_table_that_moves_without_the_flush() -> None:
    worker = change_row(WORKER, "worker.begin.flush", guard=UNFLUSHED & WANT_STOPPED)

    def crash_and_wait() -> None:
        cluster = make_cluster(tables=with_table(worker))
        crash_without_restart(cluster)
        cluster.run(60)

    with without_interlock(), violates("a write is pending on n1"):
        crash_and_wait()
    with protected_by_interlock():
        crash_and_wait()
