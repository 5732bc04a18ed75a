"""The rule for remedies: fencing for a hang spares the quorum, and a crash loop slows down and moves nothing else."""

from __future__ import annotations

import pytest

from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.findings import list_findings
from hacore.core.documents.document_keys import STATIC_STATS
from hacore.core.documents.resources import Resource
from hacore.core.documents.rules import NodeAffinity, ResourceAffinity, Rule
from hacore.core.findings.codes import WarningCode
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.job_requests import Facility
from hacore.core.protocol.worker_requests import RestartMembers, Start, Stop
from hacore_lab.sim.cluster_state import GROUP_PARTS
from hacore_lab.sim.part_faults import ANY, Symptom
from tests.simulation.daemons.simulated_cluster import SIDS, SimulatedCluster, pin, prefer, together
from tests.simulation.tracing import traced_in_long_tests

pytestmark = [traced_in_long_tests, pytest.mark.thorough]
APP, DB, OTHER = SIDS
GROUP = "group:1"
START = Start | RestartMembers


class QuorateCluster(SimulatedCluster):
    """Each node has a vote in the store. APP runs on n1, DB on n2 and OTHER on n3."""

    def __init__(self, *sids: str, **rules: Rule) -> None:
        super().__init__(*sids, timing=Timing(max_start_pause_s=16, failback_delay_s=20))
        self.sim.needs_majority = True
        self.set_settings(hang_limit_s=10)
        self.set_rules(**rules)

    def find_warning(self, code: WarningCode, subject: str) -> str:
        view = ClusterView(self.snapshot, self.sim.now)
        return "\n".join(it.text for it in list_findings(view) if (it.code, it.subject) == (code, subject))

    def begin_crash_loop(self, sid: str, node: str = ANY, part: str = "", uptime_s: float = 2.0) -> None:
        self.run(3)  # until the start is confirmed
        self.record_calls(START)
        self.services.faults.crash_loops[node, sid, part or ANY] = uptime_s
        self.crash(sid, part)


# ------------------------------------------------------------------------------------------------------------ fencing


@pytest.mark.parametrize("changes_master", [False, True])
def test_stall_of_a_shared_file_server_resets_only_the_first_node(changes_master: bool) -> None:
    cluster = QuorateCluster()
    cluster.hang("n1", APP)
    cluster.wait_until(60, lambda: cluster.boot_numbers() == [2, 1, 1] and cluster.is_running(*SIDS))
    cluster.run(30)
    if changes_master:
        cluster.kill(cluster.find_master(), "crm")
    cluster.hang("n3", OTHER)
    cluster.run(45)
    assert cluster.boot_numbers() == [2, 1, 1]
    warning = cluster.find_warning(WarningCode.NODE_HANGING, "n3")
    assert "n3 is not fenced, because n1 has had the same fault" in warning
    assert "`hacore node fence n3`" in warning


@pytest.mark.parametrize("subject", [OTHER, Facility.STATE_DISK])
@pytest.mark.parametrize("absence", ["repair", "maintenance"])
def test_hanging_node_is_fenced_only_when_the_store_can_spare_it(subject: str, absence: str) -> None:
    cluster = QuorateCluster()
    if absence == "repair":
        cluster.power_off("n1")
    else:
        cluster.give_command("enable-node-maintenance n1")
    cluster.wait_for_node(APP, "n2", 60)
    cluster.hang("n3", subject)
    cluster.assert_never(40, lambda: cluster.boot_numbers()[1:] != [1, 1] or not cluster.is_running(DB))
    warning = cluster.find_warning(WarningCode.NODE_HANGING if subject == OTHER else WarningCode.NODE_DEFECTIVE, "n3")
    assert "n3 is not fenced, because the store would lose its quorum" in warning
    assert "node fence" not in warning
    if absence == "repair":
        cluster.boot("n1")
    else:
        cluster.give_command("disable-node-maintenance n1")
    cluster.wait_for_move(OTHER, "n3", 60)
    assert cluster.boot_numbers()[1] == 1


def test_stall_that_ends_at_different_times_resets_no_node() -> None:
    cluster = QuorateCluster()
    for node in cluster.nodes.values():
        node.hanging.add(Facility.STATE_DISK)
    for node in cluster.nodes.values():
        cluster.run(25)
        node.hanging.clear()
    cluster.run(20)
    assert not cluster.count_resets()


def test_nodes_with_hanging_jobs_take_the_services_of_a_lost_node() -> None:
    cluster = QuorateCluster()
    cluster.hang("n2", DB)
    cluster.hang("n3", OTHER)
    cluster.run(20)
    cluster.power_off("n1")
    cluster.wait_for_running(APP, within_s=60)


def test_services_that_are_stuck_at_once_have_only_one_node_fenced() -> None:
    cluster = QuorateCluster()
    for sid in (APP, DB):
        cluster.change(sid, fence_if_stuck=True)
    cluster.run(3)
    cluster.block_stops(APP, DB)
    for sid in (APP, DB):
        cluster.request(sid, "stopped")
    cluster.run(40)
    assert sorted(cluster.boot_numbers()) == [1, 1, 2]


def test_service_that_is_stuck_wherever_it_runs_has_only_one_node_fenced() -> None:
    cluster = QuorateCluster()
    cluster.change(APP, fence_if_stuck=True)
    cluster.inject(ANY, APP, "stop", "fails")
    cluster.begin_crash_loop(APP)
    cluster.run(120)
    assert cluster.boot_numbers() == [2, 1, 1]
    assert cluster.is_running(DB, OTHER)
    warning = cluster.find_warning(WarningCode.SERVICE_PROBLEM, APP)
    assert "has --fence-if-stuck, but n2 is not fenced: n1 has had the same fault" in warning


def test_fencing_for_a_stop_waits_longer_each_time() -> None:
    cluster = QuorateCluster(APP, DB, home=pin(APP, "n1"))
    cluster.change(APP, fence_if_stuck=True)
    cluster.inject(ANY, APP, "stop", "fails")
    cluster.begin_crash_loop(APP)
    cluster.wait_until(400, lambda: len(cluster.calls) == 3)
    cluster.run(30)
    warning = cluster.find_warning(WarningCode.SERVICE_PROBLEM, APP)
    assert "has --fence-if-stuck, but n1 is not fenced: it has had the same fault recently" in warning
    cluster.wait_until(200, lambda: len(cluster.calls) == 4)
    first_s, _, third_s = cluster.list_pauses_s(START, APP)
    assert third_s > first_s + 2 * cluster.timing.failback_delay_s


def test_services_that_are_stuck_on_one_node_share_its_fencing() -> None:
    cluster = QuorateCluster(APP, DB, pair=together(APP, DB))
    cluster.run(10)
    for sid in (APP, DB):
        cluster.change(sid, fence_if_stuck=True)
    cluster.block_stops(APP, DB)
    for sid in (APP, DB):
        cluster.request(sid, "stopped")
    cluster.wait_until(60, lambda: all(cluster.service_state(sid) == "stopped" for sid in (APP, DB)))


# -------------------------------------------------------------------------------------------------------- crash loops


@pytest.mark.parametrize(("sid", "part", "crash_limit"), [(APP, "", 0), (APP, "", 1), (GROUP, "unit:server", 100)])
def test_crash_loop_slows_down_and_stays_visible(sid: str, part: str, crash_limit: int) -> None:
    cluster = QuorateCluster(sid)
    cluster.change(sid, crash_limit=crash_limit)
    cluster.begin_crash_loop(sid, part=part)
    cluster.wait_until(30, lambda: len(cluster.calls) == 2)
    for _ in range(20):
        cluster.run(5)
        assert "times in a row: " in cluster.find_warning(WarningCode.CRASH_LOOP, sid), "its cause follows"
    assert min(cluster.list_pauses_per_node_s(START, sid)[-2:]) > cluster.timing.max_start_pause_s


def test_earlier_members_keep_running_during_the_pauses_of_a_crash_loop() -> None:
    cluster = QuorateCluster(GROUP)
    cluster.change(GROUP, crash_limit=100)
    cluster.begin_crash_loop(GROUP, part=GROUP_PARTS[-1])
    cluster.record_calls(RestartMembers | Stop)
    cluster.run(100)
    assert {call.kind for call in cluster.calls} == {RestartMembers}
    cluster.wait_until(30, lambda: "it is started again" in cluster.find_warning(WarningCode.SERVICE_PROBLEM, GROUP))
    cluster.crash(GROUP, GROUP_PARTS[0])
    cluster.wait_until(cluster.timing.monitor_s + 2, lambda: cluster.list_calls(Stop, GROUP))


def test_crash_limit_moves_a_group_whose_repairs_pause() -> None:
    cluster = QuorateCluster(GROUP)
    cluster.change(GROUP, crash_limit=6)
    cluster.begin_crash_loop(GROUP, "n1", GROUP_PARTS[-1])
    cluster.wait_for_move(GROUP, "n1", 100)


def test_crash_after_a_stable_run_is_restarted_at_once() -> None:
    cluster = QuorateCluster(APP)
    cluster.begin_crash_loop(APP)
    cluster.wait_until(90, lambda: len(cluster.calls) == 5)
    cluster.services.faults.crash_loops.clear()
    cluster.wait_until(180, lambda: "crash_loops" not in cluster.status)
    cluster.crash(APP)
    cluster.calls.clear()
    cluster.wait_until(cluster.timing.max_start_pause_s / 2, lambda: cluster.calls)
    assert not cluster.find_warning(WarningCode.CRASH_LOOP, APP)


def test_crash_loop_tries_all_nodes_before_a_preferred_one_again() -> None:
    cluster = QuorateCluster(APP, home=NodeAffinity([APP], {"n1": 2, "n2": 1}))
    cluster.begin_crash_loop(APP, "n1")
    cluster.services.faults.crash_loops["n2", APP, ANY] = 2.0
    cluster.wait_for_node(APP, "n3", 90)


def test_crash_loop_slows_down_without_the_store() -> None:
    cluster = QuorateCluster()
    cluster.begin_crash_loop(APP)
    cluster.lose_store()
    cluster.run(100)
    assert min(cluster.list_pauses_s(START, APP)[-2:]) >= cluster.timing.max_start_pause_s
    cluster.regain_store()
    cluster.wait_until(10, lambda: cluster.find_warning(WarningCode.CRASH_LOOP, APP))


def test_stop_by_an_operator_ends_a_crash_loop() -> None:
    cluster = QuorateCluster()
    cluster.begin_crash_loop(APP)
    cluster.wait_until(30, lambda: cluster.find_warning(WarningCode.CRASH_LOOP, APP))
    cluster.stop(APP, 10)
    assert "crash_loops" not in cluster.status


@pytest.mark.parametrize("uptime_s", [2.0, 70.0])
def test_crash_loop_drives_no_unwanted_neighbor_away(uptime_s: float) -> None:
    cluster = QuorateCluster(spread=ResourceAffinity(list(SIDS), "negative", strict=False))
    cluster.begin_crash_loop(APP, uptime_s=uptime_s)
    cluster.run(120 + 4 * uptime_s)
    assert len(set(cluster.list_nodes(START, APP))) > 1
    assert cluster.list_nodes(START, DB, OTHER) == []


def make_companions() -> QuorateCluster:
    cluster = QuorateCluster(APP, DB, pair=together(APP, DB), home=prefer(APP, "n1"))
    cluster.wait_until(30, lambda: cluster.find_nodes(DB) == ["n1"] and cluster.is_running(APP, DB))
    return cluster


def test_crash_loop_on_all_nodes_moves_no_companion() -> None:
    cluster = make_companions()
    cluster.begin_crash_loop(APP)
    cluster.run(300)
    assert set(cluster.list_nodes(START, APP)[-9:]) == {"n1", "n2", "n3"}, "earlier failures remove no node"
    assert cluster.list_nodes(START, DB) == []


def test_companion_follows_after_a_stable_run() -> None:
    cluster = make_companions()
    cluster.begin_crash_loop(APP, "n1")
    cluster.wait_until(120, lambda: cluster.list_nodes(START, DB))
    assert cluster.find_nodes(APP) == cluster.list_nodes(START, DB) != ["n1"]


def test_companion_takes_no_part_in_failbacks_that_fail() -> None:
    cluster = make_companions()
    cluster.record_calls(START)
    cluster.inject("n1", APP, "start", "fails")
    cluster.crash(APP)
    cluster.run(120)
    assert cluster.list_nodes(START, APP).count("n1") >= 6
    assert cluster.list_nodes(START, DB) == ["n2"]
    cluster.services.faults.operations.clear()
    cluster.wait_until(200, lambda: cluster.find_nodes(DB) == cluster.find_nodes(APP) == ["n1"])


# -------------------------------------------------------------------------------------------------------- rebalancing

FURTHER = ("ct:4", "ct:5", "ct:6")


def begin_rebalancing(*nodes: str) -> QuorateCluster:
    """Return a cluster with the FURTHER services on these nodes. All services have the same size."""
    cluster = QuorateCluster()
    for sid, node in zip(FURTHER, nodes, strict=True):
        cluster.configure(sid, Resource(node))
    cluster.wait_for_running(*FURTHER)
    capacities = {node: {"maxcpu": 4, "maxmem": 4} for node in cluster.nodes}
    sizes = {sid: {"maxcpu": 1, "maxmem": 1} for sid in (*SIDS, *FURTHER)}
    cluster.sim.write(STATIC_STATS, {"nodes": capacities, "services": sizes})
    cluster.set_settings(scheduler="static", rebalance=True)
    cluster.record_calls(START)
    return cluster


def test_service_that_cannot_start_has_no_healthy_one_rebalanced() -> None:
    cluster = begin_rebalancing("n1", "n2", "n3")
    cluster.inject(ANY, APP, "start", "fails")
    cluster.crash(APP)
    cluster.run(60)
    assert set(cluster.list_nodes(START, APP)) == {"n1", "n2", "n3"}
    assert cluster.list_nodes(START, DB, OTHER, *FURTHER) == []


def test_rebalancing_stops_no_further_service_of_a_node_after_a_failed_stop() -> None:
    cluster = begin_rebalancing("n1", "n1", "n1")
    cluster.nodes["n1"].has_hanging_mount = True
    cluster.run(150)
    assert cluster.list_nodes(START, APP, *FURTHER) == ["n1"]


def test_short_failback_delay_does_not_let_a_shared_hang_reset_each_node() -> None:
    cluster = SimulatedCluster(timing=Timing(failback_delay_s=0))
    cluster.set_settings(hang_limit_s=10)
    cluster.hang("n1", APP)
    cluster.wait_until(60, lambda: cluster.boot_numbers() == [2, 1, 1] and cluster.is_running(*SIDS))
    cluster.hang("n3", OTHER)
    cluster.run(45)
    assert cluster.boot_numbers() == [2, 1, 1]


@pytest.mark.parametrize(("symptom", "delay_s"), [("times_out", 0.1), ("times_out", 2), ("fails", 0)])
def test_short_failback_delay_does_not_keep_a_service_in_failing_returns(symptom: Symptom, delay_s: float) -> None:
    cluster = SimulatedCluster(APP, timing=Timing(failback_delay_s=delay_s))
    cluster.set_settings(timing=cluster.timing.settings())
    cluster.set_rules(home=prefer(APP, "n1"))
    cluster.inject("n1", APP, "start", symptom)
    cluster.record_calls(Start)
    cluster.crash(APP)
    cluster.run(180)
    assert cluster.list_nodes(Start, APP).count("n2") == 3  # the failover, and after two returns
    assert any("up to 2 min" in it.text for it in list_findings(ClusterView(cluster.snapshot, cluster.sim.now)))
    cluster.services.faults.operations.clear()
    cluster.wait_for_start(APP, "n1", 120)


def test_no_failback_has_a_node_reset_again_for_the_same_hang() -> None:
    cluster = QuorateCluster(home=prefer(APP, "n1"))
    cluster.inject("n1", APP, "start", "hangs")
    cluster.crash(APP)
    cluster.run(150)
    assert (cluster.boot_numbers(), cluster.is_running(APP)) == ([2, 1, 1], True)
    assert cluster.find_warning(WarningCode.RETURN_DELAYED, APP)
