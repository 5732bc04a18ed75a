"""Failed moves, stops and starts are retried after growing pauses, and leave other services alone."""

from __future__ import annotations

import pytest

from hacore.core.documents.node_reports import Lack
from hacore.core.documents.resources import Resource
from hacore.core.documents.rules import Rule, StartOrder
from hacore.core.findings.codes import WarningCode
from hacore.core.protocol.worker_requests import Migrate, Start, Stop
from hacore_lab.sim.part_faults import AGENT_TIMEOUT_S, ANY
from tests.simulation.daemons.simulated_cluster import SimulatedCluster, pin, prefer, together
from tests.simulation.tracing import traced_in_long_tests
from tests.support.reasons import make_reason

pytestmark = traced_in_long_tests
APP, DB = "ct:1", "ct:2"


class ObservedCluster(SimulatedCluster):
    """All services are on n1."""

    def __init__(self, first: str, *others: str, **rules: Rule) -> None:
        super().__init__(first)
        for sid in others:
            self.configure(sid, Resource("n1"))
        self.set_rules(**rules)
        self.wait_for_running(first, *others)
        self.record_calls(Start | Stop | Migrate)

    def assert_backed_off(self, kind: type, sid: str) -> None:
        pauses_s = self.list_pauses_s(kind, sid)
        assert 2 <= len(pauses_s) <= 12
        assert pauses_s[-1] >= self.timing.max_start_pause_s

    def find_warning(self, code: WarningCode) -> str:
        return next((warning.text for warning in self.read_status().warnings if warning.code == code), "")


@pytest.mark.thorough
def test_live_drain_backs_off_and_succeeds_later() -> None:
    sid = "vm:1"
    cluster = ObservedCluster(sid)
    cluster.block_stops(sid)
    cluster.give("enable-node-maintenance n1", 200)
    cluster.assert_backed_off(Migrate, sid)
    assert cluster.list_nodes(Migrate, sid)[:2] == ["n2", "n3"]
    cluster.wait_until(10, lambda: f"{sid} could not be moved to n" in cluster.find_warning(WarningCode.MOVE_FAILED))
    cluster.services.stuck.clear()
    cluster.wait_for_recovery(sid, "n1", 70)
    assert not cluster.find_warning(WarningCode.MOVE_FAILED)


def test_service_that_can_neither_start_nor_move_its_data_backs_off() -> None:
    cluster = ObservedCluster(APP)
    services = cluster.services
    for faults in (services.with_local_data, services.failing, services.stuck):
        faults.add(APP)
    cluster.crash(APP)
    cluster.wait_until(30, lambda: cluster.read_record(APP).get("failed_cycles"))
    assert cluster.list_nodes(Migrate, APP) == ["n2", "n3"]


@pytest.mark.slow
def test_service_whose_data_cannot_move_is_rarely_stopped_for_a_drain() -> None:
    sid = "fa:109"  # nine moves fail
    cluster = ObservedCluster(sid)
    cluster.services.with_local_data.add(sid)
    cluster.give_command("enable-node-maintenance n1")
    cluster.wait_until(90, lambda: len(cluster.list_calls(Migrate, sid)) == 3)
    first_s, second_s = cluster.list_pauses_s(Stop, sid)
    assert first_s + second_s >= cluster.timing.failback_delay_s
    assert cluster.list_nodes(Migrate, sid) == ["n2", "n3", "n2"]


@pytest.mark.thorough
def test_failback_backs_off() -> None:
    cluster = ObservedCluster("vm:1")
    cluster.block_stops("vm:1")
    cluster.set_rules(home=prefer("vm:1", "n2"))
    cluster.run(100)
    assert cluster.list_nodes(Migrate, "vm:1") == ["n2", "n2"]
    assert "to n2" in cluster.find_warning(WarningCode.MOVE_FAILED)
    cluster.services.stuck.clear()
    cluster.wait_for_node("vm:1", "n2", 130)


def test_commands_do_not_wait_for_the_pause() -> None:
    cluster = ObservedCluster("vm:1")
    cluster.block_stops("vm:1")
    cluster.give_command("enable-node-maintenance n1")
    cluster.wait_until(100, lambda: len(cluster.list_calls(Migrate, "vm:1")) == 7)
    cluster.run(3)
    cluster.services.stuck.clear()
    cluster.move("vm:1", "n3", 10, "migrate")


def test_live_move_ends_if_its_target_fails_before_it_guards() -> None:
    """With some seeds, the move ends while the target still counts as online. A pause then delays the next move."""
    cluster = SimulatedCluster("vm:1", seed=2)
    cluster.record_calls(Migrate)
    cluster.pause("n2", "lrm", 100)
    cluster.give_command("enable-node-maintenance n1")
    cluster.wait_for_state("vm:1", "migrate", 10)
    cluster.power_off("n2")
    cluster.wait_for_node("vm:1", "n3", 60)
    assert cluster.list_nodes(Migrate, "vm:1") == ["n3"]


@pytest.mark.thorough
def test_cleanup_backs_off() -> None:
    cluster = ObservedCluster(APP)
    cluster.services.hidden.add(APP)
    cluster.run(200)
    cluster.assert_backed_off(Stop, APP)
    cluster.services.hidden.clear()
    cluster.wait_for_running(APP, within_s=70)


def test_start_on_the_wrong_node_backs_off() -> None:
    cluster = ObservedCluster(APP, home=pin(APP, "n1"))
    cluster.change(APP, node="n2")
    cluster.run(5)
    cluster.stop_by_hand(APP, "n1")
    cluster.run(30)
    assert 1 <= cluster.read_record(APP)["failed_cycles"] <= 8


def make_pair(**rules: Rule) -> ObservedCluster:
    return ObservedCluster(APP, DB, pair=together(APP, DB), **rules)


def break_application(cluster: ObservedCluster) -> None:
    cluster.services.failing.add(APP)
    cluster.stop_by_hand(APP, "n1")


@pytest.mark.thorough
def test_companion_stays_while_a_service_fails_everywhere() -> None:
    cluster = make_pair()
    break_application(cluster)
    cluster.run(150)
    assert set(cluster.list_nodes(Start, APP)) == {"n1", "n2", "n3"}
    cluster.wait_until(100, lambda: cluster.read_record(APP)["node"] == "n1")
    cluster.services.failing.clear()
    cluster.wait_for_running(APP, within_s=70)
    cluster.run(15)
    assert cluster.find_nodes(APP) == ["n1"]
    assert not cluster.list_calls(Stop, DB)


def test_companion_follows_when_the_service_runs_elsewhere() -> None:
    cluster = make_pair()
    break_application(cluster)
    cluster.wait_until(60, lambda: cluster.read_record(APP)["node"] == "n3")
    cluster.services.failing.clear()
    cluster.wait_until(30, lambda: cluster.is_running(APP, DB) and cluster.find_nodes(DB) == ["n3"])
    assert cluster.list_nodes(Start, DB) == ["n3"]


@pytest.mark.thorough
def test_needed_companion_comes_along_once_per_node_at_first() -> None:
    cluster = make_pair(order=StartOrder([APP], [DB]))
    break_application(cluster)
    cluster.run(120)
    assert cluster.list_nodes(Start, DB) == ["n2", "n3"]
    assert cluster.list_nodes(Start, APP) == sorted(cluster.list_nodes(Start, APP))
    for call in cluster.list_calls(Start, DB):
        assert call.at_s < min(it.at_s for it in cluster.list_calls(Start, APP) if it.node == call.node)


@pytest.mark.thorough
def test_needed_companion_of_a_crash_loop_comes_along_once_per_node_at_first() -> None:
    cluster = make_pair(order=StartOrder([APP], [DB]))
    for _ in range(18):
        for node in cluster.find_nodes(APP):
            cluster.stop_by_hand(APP, node)
        cluster.run(8)
    assert cluster.list_nodes(Start, DB) == ["n2", "n3"]


def fail_everywhere(cluster: ObservedCluster, fault: str, *, but: str = "") -> None:
    """Let the starts of APP fail, or let it crash after each, for a cause that no check reports."""
    faults = cluster.services.faults
    faults.operations.clear()
    faults.crash_loops.clear()
    for node in sorted(cluster.nodes.keys() - {but}):
        if fault == "start":
            cluster.inject(node, APP, "start", "fails")
        else:
            faults.crash_loops[node, APP, ANY] = 2.0


@pytest.mark.thorough
@pytest.mark.parametrize(("fault", "repaired", "requires"), [("start", "n2", True), ("crash", "n1", False)])
def test_service_and_its_needed_companion_find_a_repaired_node(fault: str, repaired: str, requires: bool) -> None:
    cluster = make_pair(order=StartOrder([APP], [DB], restart=requires), home=prefer(DB, "n1"))
    fail_everywhere(cluster, fault)
    cluster.crash(APP)
    cluster.wait_until(100, lambda: cluster.list_nodes(Start, DB) == ["n2", "n3"])
    fail_everywhere(cluster, fault, but=repaired)
    cluster.wait_for_start(APP, repaired, 800)
    cluster.assert_running(30, APP, DB)
    assert cluster.find_nodes(DB) == [repaired]


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["start", "crash"])
def test_needed_companion_comes_along_to_each_node_in_turn_after_growing_waits(fault: str) -> None:
    cluster = make_pair(order=StartOrder([APP], [DB]), home=prefer(DB, "n1"))
    fail_everywhere(cluster, fault)
    cluster.crash(APP)
    cluster.wait_until(2000, lambda: len(cluster.list_calls(Start, DB)) == 5)
    assert cluster.list_nodes(Start, DB) == ["n2", "n3", "n1", "n2", "n3"]
    for pause_s, least_s in zip(cluster.list_pauses_s(Start, DB)[1:], [120, 240, 480], strict=True):
        assert pause_s >= least_s


@pytest.mark.thorough
def test_needed_companion_is_not_interrupted_again_for_nodes_that_report_a_lack() -> None:
    cluster = make_pair(order=StartOrder([APP], [DB]))
    for node in ("n2", "n3"):
        cluster.services.lacks[node, APP] = Lack(make_reason("its image is missing"), is_per_node=True)
    fail_everywhere(cluster, "start")
    cluster.crash(APP)
    cluster.run(120)
    first_cycle = cluster.list_nodes(Start, DB)
    cluster.run(400)
    assert cluster.list_nodes(Start, DB) == first_cycle


def lose_disk(cluster: ObservedCluster, node: str) -> None:
    cluster.services.missing_images.add((node, APP))
    cluster.services.lacks[node, APP] = Lack(make_reason("its disk is missing"))
    cluster.stop_by_hand(APP, node)


def return_disk(cluster: ObservedCluster, node: str) -> None:
    cluster.services.missing_images.remove((node, APP))
    del cluster.services.lacks[node, APP]


ORDERS = {
    "together": {},
    "requires": {"order": StartOrder([DB], [APP], restart=True)},
    "dependent": {"order": StartOrder([APP], [DB], restart=True)},
}


@pytest.mark.parametrize("order", ORDERS.values(), ids=ORDERS)
def test_service_returns_to_a_repaired_node_when_each_loses_the_disk_in_turn(order: dict[str, Rule]) -> None:
    cluster = make_pair(**order)
    for _ in range(5):
        [node] = cluster.find_nodes(APP)
        lose_disk(cluster, node)
        cluster.wait_for_recovery(APP, node, 20)
        return_disk(cluster, node)
        cluster.run(5)


def test_service_and_its_needed_companion_leave_a_lack_for_a_node_on_which_it_has_failed() -> None:
    cluster = make_pair(order=StartOrder([APP], [DB], restart=True))
    break_application(cluster)
    cluster.wait_until(60, lambda: cluster.read_record(APP).get("failed_cycles"))
    [node] = cluster.find_nodes(DB)
    lose_disk(cluster, node)
    cluster.services.failing.clear()
    cluster.wait_for_recovery(APP, node, 70)


def test_node_with_a_lack_gets_no_second_attempt_while_another_is_ready() -> None:
    cluster = ObservedCluster(APP)
    cluster.change(APP, max_restart=5)
    cluster.run(5)
    lose_disk(cluster, "n1")
    cluster.wait_for_recovery(APP, "n1", 20)
    assert cluster.list_nodes(Start, APP).count("n1") <= 1


def test_pause_after_failures_on_one_node_ends_when_another_one_returns() -> None:
    cluster = ObservedCluster(APP)
    cluster.power_off("n2", "n3")
    cluster.services.missing_images.add(("n1", APP))
    cluster.crash(APP)
    cluster.wait_until(300, lambda: cluster.read_record(APP).get("failed_cycles", 0) > 6)
    cluster.boot("n2")
    cluster.wait_until(60, lambda: cluster.status["nodes"]["n2"] == "online")
    cluster.wait_for_start(APP, "n2", 10)


def fail_over_from_preferred_node(**rules: Rule) -> ObservedCluster:
    cluster = make_pair(home=prefer(DB, "n1"), **rules)
    cluster.services.missing_images.add(("n1", DB))
    cluster.crash(DB)
    cluster.wait_for_recovery(DB, "n1")
    cluster.wait_for_recovery(APP, "n1")
    cluster.services.missing_images.clear()
    cluster.calls.clear()
    return cluster


def test_required_companion_returns_to_a_node_on_which_it_has_failed() -> None:
    cluster = fail_over_from_preferred_node(order=StartOrder([APP], [DB], restart=True))
    cluster.run(cluster.timing.failback_delay_s + 20)
    assert cluster.list_nodes(Start, DB) == ["n1"]
    assert (cluster.is_running(APP, DB), cluster.find_nodes(APP)) == (True, ["n1"])


def test_slow_start_of_a_failback_is_not_aborted_to_join_a_companion() -> None:
    cluster = fail_over_from_preferred_node()
    cluster.inject("n1", DB, "start", "times_out")
    cluster.wait_until(cluster.timing.failback_delay_s + 20, lambda: cluster.list_calls(Start, DB))
    cluster.assert_state(AGENT_TIMEOUT_S - 1, DB, "started")


@pytest.mark.thorough
def test_companion_does_not_follow_each_failed_move() -> None:
    cluster = make_pair()
    cluster.block_stops(APP)
    cluster.give("enable-node-maintenance n1", 100)
    assert cluster.list_nodes(Start, DB) == ["n2"]
