"""Simulated groups whose members fail, and services that probes miss while they run."""

from __future__ import annotations

import pytest

from hacore.core.documents.lrm_status import lrm_of
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.table import Table
from hacore.core.protocol.tables.worker_table import BROKEN, RUNNING, WORKER
from hacore.interlock.locks import agent_lock_key
from hacore_lab.sim.cluster_state import GROUP_PARTS
from hacore_lab.sim.faults.fault_injection import FaultRun
from hacore_lab.sim.interlock_bypass import without_interlock
from tests.simulation.daemons.interlock_protection import protected_by_interlock
from tests.simulation.daemons.simulated_cluster import SimulatedCluster, violates
from tests.simulation.daemons.weakened_variants import change_row, with_table
from tests.simulation.tracing import traced_in_long_tests
from tests.support.lrm_reports import list_reported

pytestmark = traced_in_long_tests
GROUP = "group:1"


def list_running(cluster: SimulatedCluster) -> tuple[str, ...]:
    return tuple(cluster.services.running_parts("n1", GROUP))


@pytest.mark.parametrize("position", range(len(GROUP_PARTS)))
def test_members_before_a_failed_one_keep_running(position: int) -> None:
    cluster = SimulatedCluster(GROUP)
    cluster.run(5)
    cluster.crash(GROUP, GROUP_PARTS[position])
    cluster.assert_never(20, lambda: list_running(cluster)[:position] != GROUP_PARTS[:position])
    assert list_running(cluster) == GROUP_PARTS
    report = lrm_of(cluster.snapshot, "n1").get_report(GROUP)
    assert (report.exits, report.member_exits) == (1, {GROUP_PARTS[position]: 1})


def test_exit_notices_hasten_restarts_but_not_a_crash_loop() -> None:
    cluster = SimulatedCluster("ct:1", timing=Timing(monitor_s=60))
    node = cluster.nodes["n1"]
    cluster.run(5)
    for is_restarted in (True, True, False):
        cluster.crash("ct:1")
        cluster.sim.notify_exit(node, "ct:1")
        cluster.run(10)
        assert cluster.is_running("ct:1") == is_restarted
    cluster.wait_for_running("ct:1", within_s=60)
    assert "ct:1" not in node.running


def test_timer_is_left_alone_and_stays_while_its_job_cannot_be_stopped() -> None:
    timer = "unit:1.timer"
    cluster = SimulatedCluster(timer)
    cluster.assert_never(30, lambda: list_reported(lrm_of(cluster.snapshot, "n1"), "exits"))
    cluster.block_stops(timer)
    cluster.crash(timer)
    cluster.give_command(f"relocate {timer} n2")
    cluster.assert_runs_on(30, timer, "n1")


def test_false_exit_notice_leaves_the_service_alone() -> None:
    cluster = SimulatedCluster()
    for node in cluster.nodes.values():
        cluster.sim.notify_exit(node, "ct:1")
    cluster.assert_running(20, "ct:1")


def test_group_stays_while_one_member_cannot_be_stopped() -> None:
    cluster = SimulatedCluster(GROUP)
    services = cluster.services
    services.stuck.add(GROUP)
    services.failing.add(GROUP)
    cluster.crash(GROUP, GROUP_PARTS[-1])
    cluster.assert_runs_on(60, GROUP, "n1")
    assert list_running(cluster) == GROUP_PARTS[:1]
    services.stuck.clear()
    services.failing.clear()
    cluster.wait_for_running(GROUP, within_s=cluster.timing.max_start_pause_s + 10)


@pytest.mark.thorough
@pytest.mark.parametrize("sid", [GROUP, "vm:1"])
def test_service_that_probes_miss_is_not_moved(sid: str) -> None:
    cluster = SimulatedCluster(sid)
    cluster.services.hidden.add(sid)
    cluster.sim.schedule(20, cluster.give_command, f"migrate {sid} n2")
    cluster.assert_runs_on(60, sid, "n1")
    cluster.services.hidden.clear()
    cluster.wait_for_running(sid, within_s=cluster.timing.max_start_pause_s + 10)


def test_failed_stop_in_a_shutdown_keeps_the_lock() -> None:
    cluster = SimulatedCluster(GROUP)
    cluster.set_settings(shutdown_policy="failover")
    cluster.services.hidden.add(GROUP)
    cluster.nodes["n1"].is_defective = True  # otherwise it would have its lock again right after the reset
    cluster.shut_down("n1")
    cluster.wait_until(300, lambda: cluster.read(agent_lock_key("n1"))["owner"] != "n1")
    assert list_running(cluster) == ()


def test_way_out_of_error() -> None:
    cluster = SimulatedCluster(GROUP)
    cluster.services.hidden.add(GROUP)
    cluster.request(GROUP, "stopped")
    cluster.wait_for_state(GROUP, "error", 20)
    cluster.services.hidden.clear()
    cluster.request(GROUP, "disabled")
    cluster.wait_for_state(GROUP, "stopped", 20)
    assert list_running(cluster) == ()


HANDS_OVER_BROKEN = change_row(WORKER, "worker.begin.hand_over", guard=RUNNING & ~BROKEN)


def run_faults(worker: Table) -> None:
    for seed in range(4):
        kinds = ("crash", "stuck", "relocate")
        FaultRun(
            seed, {GROUP: "n1"}, nodes=2, fault_kinds=kinds, checks_operation=False, tables=with_table(worker)
        ).run()


@pytest.mark.thorough
def test_random_faults_find_a_worker_that_hands_over_a_broken_service_without_a_stop() -> None:
    run_faults(WORKER)
    with without_interlock(), violates("SingleOwner"):
        run_faults(HANDS_OVER_BROKEN)


@pytest.mark.thorough
def test_interlock_stops_a_worker_that_hands_over_a_broken_service() -> None:
    with protected_by_interlock():
        run_faults(HANDS_OVER_BROKEN)
