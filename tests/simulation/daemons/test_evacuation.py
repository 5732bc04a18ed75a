"""A failed service that cannot be stopped: the healthy services leave its node, and then the node is fenced."""

from __future__ import annotations

import pytest

from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.findings import list_findings
from hacore.core.documents.node_reports import Lack
from hacore.core.documents.rules import Rule, StartOrder
from hacore.core.manager.remedies import STUCK_AFTER_S
from hacore_lab.sim.cluster_state import list_parts
from hacore_lab.sim.part_faults import ANY, Operation
from tests.simulation.daemons.simulated_cluster import SimulatedCluster, pin, together
from tests.simulation.tracing import traced_in_long_tests
from tests.support.reasons import make_reason

pytestmark = [traced_in_long_tests, pytest.mark.thorough]
DB = "ct:db"
OTHER = "ct:other"
NEIGHBOR = "ct:neighbor"
WATCH_S = 3 * STUCK_AFTER_S


class StuckCluster(SimulatedCluster):
    """Each node has a vote. The service ``sid`` and NEIGHBOR run on n1, and OTHER on n2."""

    def __init__(self, sid: str = DB, **rules: Rule) -> None:
        super().__init__(sid, OTHER)
        self.sid = sid
        self.sim.needs_majority = True
        self.set_settings(recover_stuck=True)
        self.add(NEIGHBOR)
        self.set_rules(**rules)
        self.run(5)

    def get_stuck(self) -> None:
        self.inject("n1", self.sid, "stop", "fails")
        self.crash(self.sid, list_parts(self.sid)[0])

    def wait_for_evacuation(self) -> None:
        self.wait_until(WATCH_S, lambda: self.list_events("evacuation_started"))

    def wait_for_return(self) -> None:
        self.wait_until(120, lambda: self.is_running_elsewhere(self.sid, "n1") and self.is_running(NEIGHBOR))
        assert (self.boot_numbers()[1:], self.list_event_nodes("fence_done")) == ([1, 1], ["n1"])

    def read_warnings(self) -> str:
        return "\n".join(condition.text for condition in list_findings(ClusterView(self.snapshot, self.sim.now)))

    def check_left_alone(self, reason: str = "") -> None:
        """Check that no node is fenced, that the neighbor is not stopped, and that the reason is shown."""
        self.run(WATCH_S)
        assert "n1" not in self.list_event_nodes("fence_started")
        assert self.services.driver_calls["stop", "n1", NEIGHBOR, NEIGHBOR] == 0
        assert reason in self.read_warnings()


@pytest.mark.parametrize("sid", [DB, "group:db"])
@pytest.mark.parametrize("changes_master", [False, True])
def test_healthy_service_runs_elsewhere_before_the_fencing(sid: str, changes_master: bool) -> None:
    cluster = StuckCluster(sid)
    cluster.get_stuck()
    cluster.wait_for_evacuation()
    assert "n1 is fenced when its healthy services have left" in cluster.read_warnings()
    if changes_master:
        cluster.kill(cluster.find_master(), "crm")
    cluster.wait_for_state(sid, "fence", 60)
    assert cluster.is_running_elsewhere(NEIGHBOR, "n1")
    cluster.wait_for_return()
    cluster.run(WATCH_S)
    assert (cluster.count_resets(), cluster.status.get("stuck")) == (1, None)


def test_services_that_require_it_are_stopped_first_and_return_with_it() -> None:
    cluster = StuckCluster(needs=StartOrder([NEIGHBOR], [DB], restart=True), near=together(NEIGHBOR, DB))
    cluster.get_stuck()
    cluster.wait_for_state(DB, "fence", 90)
    assert cluster.find_nodes(NEIGHBOR) == []
    cluster.wait_for_return()


@pytest.mark.safety
def test_healthy_companion_leaves_first_and_is_followed() -> None:
    cluster = StuckCluster(near=together(NEIGHBOR, DB))
    cluster.get_stuck()
    cluster.wait_for_state(DB, "fence", 90)
    assert cluster.is_running_elsewhere(NEIGHBOR, "n1")
    cluster.wait_for_return()
    assert cluster.find_nodes(DB) == cluster.find_nodes(NEIGHBOR)


def test_fencing_does_not_wait_for_a_start_that_waits_for_the_recovery() -> None:
    cluster = StuckCluster(order=StartOrder([NEIGHBOR], [DB]))
    cluster.get_stuck()
    cluster.wait_for_return()


def test_service_whose_failed_start_cannot_be_undone_is_recovered() -> None:
    cluster = StuckCluster()
    cluster.stop(DB)
    cluster.inject("n1", DB, "start", "fails")
    cluster.inject("n1", DB, "stop", "fails")
    cluster.request(DB, "started")
    cluster.wait_for_return()


@pytest.mark.parametrize("sid", [DB, "group:db"])
def test_standby_that_refuses_the_start_needs_no_fencing(sid: str) -> None:
    cluster = StuckCluster(sid)
    cluster.services.faults.refusals.add(("n3", sid, list_parts(sid)[-1]))
    cluster.give(f"relocate {sid} n3", 5)
    cluster.wait_for_running(sid, within_s=WATCH_S)
    assert cluster.services.driver_calls["start", "n3", sid, list_parts(sid)[-1]]
    assert not cluster.list_events("evacuation_started", "fence_started")


def test_cluster_without_the_setting_waits() -> None:
    cluster = StuckCluster()
    cluster.set_settings()
    cluster.get_stuck()
    cluster.check_left_alone()


def test_stop_that_fails_briefly_costs_nothing() -> None:
    cluster = StuckCluster()
    cluster.get_stuck()
    cluster.sim.schedule(STUCK_AFTER_S / 2, cluster.services.faults.operations.clear)
    cluster.check_left_alone()
    assert cluster.is_running(DB)


def test_stop_that_succeeds_during_the_evacuation_ends_it() -> None:
    cluster = StuckCluster()
    cluster.inject("n1", NEIGHBOR, "stop", "hangs")
    cluster.get_stuck()
    cluster.wait_for_evacuation()
    del cluster.services.faults.operations["n1", DB, ANY, "stop"]
    cluster.wait_for_running(DB, within_s=WATCH_S)
    cluster.services.faults.operations.clear()
    cluster.run(WATCH_S)
    assert (cluster.count_resets(), cluster.is_running(NEIGHBOR)) == (0, True)


@pytest.mark.parametrize("has_failed", [False, True])
def test_service_that_is_meant_to_be_stopped_fences_nothing(has_failed: bool) -> None:
    cluster = StuckCluster("group:db")
    cluster.inject("n1", cluster.sid, "stop", "fails", list_parts(cluster.sid)[0])
    if has_failed:
        cluster.crash(cluster.sid, list_parts(cluster.sid)[0])
    cluster.give_command(f"stop {cluster.sid} 0")
    cluster.check_left_alone()


@pytest.mark.parametrize("command", ["relocate group:db n3", "enable-node-maintenance n1"])
def test_service_that_a_failed_move_has_left_down_is_recovered(command: str) -> None:
    cluster = StuckCluster("group:db")
    cluster.inject("n1", cluster.sid, "stop", "fails", list_parts(cluster.sid)[0])
    cluster.give_command(command)
    cluster.wait_for_state(cluster.sid, "relocate")
    cluster.crash(cluster.sid, list_parts(cluster.sid)[0])
    cluster.wait_for_return()


@pytest.mark.parametrize("command", ["relocate group:db n3", "enable-node-maintenance n1"])
def test_service_that_can_run_in_place_after_a_failed_move_fences_nothing(command: str) -> None:
    cluster = StuckCluster("group:db")
    cluster.inject("n1", cluster.sid, "stop", "fails", list_parts(cluster.sid)[0])
    cluster.give(command, WATCH_S)
    assert (cluster.count_resets(), cluster.find_nodes(cluster.sid)) == (0, ["n1"])
    assert cluster.is_running(cluster.sid, NEIGHBOR)


@pytest.mark.parametrize("rule", [pin(NEIGHBOR, "n1"), StartOrder([NEIGHBOR], [DB], strict=True)])
def test_healthy_service_that_cannot_leave_prevents_it(rule: Rule) -> None:
    cluster = StuckCluster(rule=rule)
    cluster.get_stuck()
    cluster.check_left_alone(f"{NEIGHBOR} cannot leave it")
    cluster.set_rules()
    cluster.wait_for_return()


@pytest.mark.parametrize(("node", "operation"), [("n1", "stop"), ("n2 n3", "start")])
def test_healthy_service_that_fails_to_leave_runs_on_its_node_again(node: str, operation: Operation) -> None:
    cluster = StuckCluster()
    for name in node.split():
        cluster.inject(name, NEIGHBOR, operation, "fails")
    cluster.get_stuck()
    cluster.wait_for_evacuation()
    cluster.run(2 * WATCH_S)
    assert (cluster.count_resets(), cluster.find_nodes(NEIGHBOR), cluster.is_running(NEIGHBOR)) == (0, ["n1"], True)
    assert len(cluster.list_events("evacuation_started")) <= 2


def test_hanging_mount_interrupts_no_healthy_service() -> None:
    cluster = StuckCluster()
    cluster.nodes["n1"].has_hanging_mount = True
    cluster.inject("n1", DB, "start", "fails")
    cluster.crash(DB)
    cluster.check_left_alone()


def test_it_needs_a_ready_standby() -> None:
    cluster = StuckCluster()
    for node in ("n2", "n3"):
        cluster.services.lacks[node, DB] = Lack(make_reason("its disk is missing"))
    cluster.get_stuck()
    cluster.check_left_alone(f"{DB} has no ready standby")
    del cluster.services.lacks["n3", DB]
    cluster.wait_for_return()


def test_it_never_costs_the_quorum() -> None:
    cluster = StuckCluster()
    cluster.power_off("n3")
    cluster.get_stuck()
    cluster.check_left_alone("the store would lose its quorum")


def test_no_node_is_fenced_if_two_have_the_fault_at_once() -> None:
    cluster = StuckCluster()
    cluster.inject("n2", OTHER, "stop", "fails")
    cluster.crash(OTHER)
    cluster.get_stuck()
    cluster.check_left_alone("the cause may be one that the nodes share")
    assert cluster.count_resets() == 0


def test_second_node_with_the_fault_is_not_fenced() -> None:
    cluster = StuckCluster()
    cluster.get_stuck()
    cluster.wait_for_return()
    cluster.run(30)
    cluster.inject(ANY, DB, "stop", "fails")
    cluster.crash(DB)
    cluster.run(2 * WATCH_S)
    assert cluster.list_event_nodes("evacuation_started") == ["n1"]
    assert "n1 has had the same fault" in cluster.read_warnings()


def test_status_does_not_advise_fencing_while_healthy_services_leave() -> None:
    cluster = StuckCluster()
    cluster.inject("n1", NEIGHBOR, "stop", "times_out")
    cluster.get_stuck()
    cluster.wait_for_evacuation()
    problems = cluster.read_status().problems
    assert "n1 is fenced when its healthy services have left" in [problem.outlook for problem in problems]
    assert not any("node fence" in problem.remedy for problem in problems)
