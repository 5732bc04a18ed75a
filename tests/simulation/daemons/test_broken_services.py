"""Simulated groups whose members fail, and services that probes miss while they run."""

from __future__ import annotations

import pytest

from hacore.core.documents.schema import SETTINGS, lrm_key, member_key
from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.locks import agent_lock_key
from hacore.core.protocol.table import Table
from hacore.core.protocol.tables.worker_table import BROKEN, RUNNING, WORKER
from hacore_lab.sim.cluster_state import GROUP_PARTS
from hacore_lab.sim.faults.fault_injection import FaultRun
from hacore_lab.sim.state_checker import ViolationError
from tests.simulation.daemons.simulated_cluster import SimulatedCluster
from tests.simulation.tracing import traced_in_long_tests

pytestmark = traced_in_long_tests
GROUP = "group:1"


def list_running(cluster: SimulatedCluster) -> tuple[str, ...]:
    return tuple(cluster.sim.services.running_parts("n1", GROUP))


@pytest.mark.parametrize("position", range(len(GROUP_PARTS)))
def test_members_before_a_failed_one_keep_running(position: int) -> None:
    cluster = SimulatedCluster(GROUP)
    cluster.sim.run(5)
    cluster.sim.services.crash("n1", GROUP, GROUP_PARTS[position])
    cluster.assert_never(20, lambda: list_running(cluster)[:position] != GROUP_PARTS[:position])
    assert list_running(cluster) == GROUP_PARTS
    assert cluster.sim.store[lrm_key("n1")].value["exits"] == {GROUP: 1, member_key(GROUP, GROUP_PARTS[position]): 1}


def test_exit_notices_hasten_restarts_but_not_a_crash_loop() -> None:
    cluster = SimulatedCluster("ct:1", timing=Timing(monitor_s=60))
    sim, node = cluster.sim, cluster.sim.nodes["n1"]
    sim.run(5)
    for is_restarted in (True, True, False):
        sim.services.crash("n1", "ct:1", "ct:1")
        sim.notify_exit(node, "ct:1")
        sim.run(10)
        assert cluster.operator.is_running("ct:1") == is_restarted
    cluster.wait_until(60, lambda: cluster.operator.is_running("ct:1"))
    assert "ct:1" not in node.running


def test_timer_is_left_alone_and_stays_while_its_job_cannot_be_stopped() -> None:
    timer = "unit:1.timer"
    cluster = SimulatedCluster(timer)
    cluster.assert_never(30, lambda: bool(cluster.sim.store[lrm_key("n1")].value.get("exits")))
    cluster.sim.services.stuck.add(timer)
    cluster.sim.services.crash("n1", timer, timer)
    cluster.operator.give_command(f"relocate {timer} n2")
    cluster.assert_never(30, lambda: cluster.operator.find_nodes(timer) != ["n1"])


def test_false_exit_notice_leaves_the_service_alone() -> None:
    cluster = SimulatedCluster()
    for node in cluster.sim.nodes.values():
        cluster.sim.notify_exit(node, "ct:1")
    cluster.assert_never(20, lambda: not cluster.operator.is_running("ct:1"))


def test_group_stays_while_one_member_cannot_be_stopped() -> None:
    cluster = SimulatedCluster(GROUP)
    services = cluster.sim.services
    services.stuck.add(GROUP)
    services.failing.add(GROUP)
    services.crash("n1", GROUP, GROUP_PARTS[-1])
    cluster.assert_never(60, lambda: cluster.operator.find_nodes(GROUP) != ["n1"])
    assert list_running(cluster) == GROUP_PARTS[:1]
    services.stuck.clear()
    services.failing.clear()
    cluster.wait_until(cluster.sim.timing.max_start_pause_s + 10, lambda: cluster.operator.is_running(GROUP))


@pytest.mark.thorough
@pytest.mark.parametrize("sid", [GROUP, "vm:1"])
def test_service_that_probes_miss_is_not_moved(sid: str) -> None:
    cluster = SimulatedCluster(sid)
    cluster.sim.services.hidden.add(sid)
    cluster.sim.schedule(20, lambda: cluster.operator.give_command(f"migrate {sid} n2"))
    cluster.assert_never(60, lambda: cluster.operator.find_nodes(sid) != ["n1"])
    cluster.sim.services.hidden.clear()
    cluster.wait_until(cluster.sim.timing.max_start_pause_s + 10, lambda: cluster.operator.is_running(sid))


def test_failed_stop_in_a_shutdown_keeps_the_lock() -> None:
    cluster = SimulatedCluster(GROUP)
    cluster.sim.write(SETTINGS, {"shutdown_policy": "failover"})
    cluster.sim.services.hidden.add(GROUP)
    cluster.sim.shut_down("n1", "shutdown")
    cluster.wait_until(300, lambda: cluster.sim.store[agent_lock_key("n1")].value["owner"] != "n1")
    assert list_running(cluster) == ()


def test_way_out_of_error() -> None:
    cluster = SimulatedCluster(GROUP)
    cluster.sim.services.hidden.add(GROUP)
    cluster.operator.request(GROUP, "stopped")
    cluster.wait_until(20, lambda: cluster.operator.service_state(GROUP) == "error")
    cluster.sim.services.hidden.clear()
    cluster.operator.request(GROUP, "disabled")
    cluster.wait_until(20, lambda: cluster.operator.service_state(GROUP) == "stopped")
    assert list_running(cluster) == ()


def run_faults(worker: Table) -> None:
    for seed in range(4):
        kinds = ("crash", "stuck", "relocate")
        FaultRun(seed, {GROUP: "n1"}, nodes=2, fault_kinds=kinds, tables={**TABLES, "worker": worker}).run()


@pytest.mark.thorough
def test_random_faults_find_a_worker_that_hands_over_a_broken_service_without_a_stop() -> None:
    run_faults(WORKER)
    row = WORKER.copy_row("worker.begin.hand_over", guard=RUNNING & ~BROKEN)
    with pytest.raises(ViolationError, match="SingleOwner"):
        run_faults(WORKER.replace_rows({row.id: row}))
