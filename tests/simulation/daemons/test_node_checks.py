"""Node checks, with the real daemons in the simulator. The service that needs the check is on n1."""

from __future__ import annotations

from itertools import permutations

import pytest

from hacore.admin.api.cluster import Planner
from hacore.admin.api.configuration import Draft
from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import UPDATE, machine_key
from hacore.core.documents.node_reports import CHECKS_REPORT
from hacore.core.documents.operator_documents import Update
from hacore.core.documents.rules import CheckOfNode, NodeAffinity, NodeCheck, Rule
from hacore.core.protocol.worker_requests import Start, Stop
from hacore_lab.sim.part_faults import ANY
from tests.simulation.daemons.simulated_cluster import SIDS, SimulatedCluster, prefer, together
from tests.simulation.tracing import traced_in_long_tests

pytestmark = traced_in_long_tests
APP, OTHER, _ = SIDS
NODES = ("n1", "n2", "n3")
HOME = NodeAffinity([APP], {"n1": 2, "n3": 1})
slow = pytest.mark.slow


class CheckedCluster(SimulatedCluster):
    def __init__(self, seed: int = 1, *, interval_s: float = 3, retries: int = 2, **rules: Rule) -> None:
        super().__init__(seed=seed)
        check = NodeCheck([APP], CheckOfNode("ping", interval_s=interval_s, retries=retries))
        self.set_rules(gateway=check, **rules)
        self.run(8)
        self.record_calls(Start | Stop)

    @property
    def actions(self) -> list[str]:
        """The starts and stops of the service."""
        return [f"{call.kind.__name__.lower()} {call.node}" for call in self.calls if call.sid == APP]

    def fail(self, *nodes: str, fault: str = "failed") -> None:
        self.services.check_outcomes.update({(node, "gateway"): fault for node in nodes})

    def repair(self, *nodes: str) -> None:
        self.fail(*nodes, fault="passed")

    def wait_for_app(self, node: str, within_s: float = 60) -> None:
        self.wait_for_start(APP, node, within_s)

    def assert_left_alone(self, duration_s: float) -> None:
        self.calls.clear()
        self.assert_never(duration_s, lambda: self.actions)

    def list_warnings(self, code: str) -> list[str]:
        return [warning.text for warning in self.read_status().warnings if warning.code == code]


@pytest.mark.parametrize("fault", ["failed", pytest.param("hangs", marks=slow)])
def test_service_leaves_for_the_best_node_that_passes(fault: str) -> None:
    cluster = CheckedCluster(home=HOME)
    cluster.fail("n1", fault=fault)
    cluster.wait_for_app("n3")
    assert cluster.actions == ["stop n1", "start n3"]
    assert cluster.list_warnings("node_check_failing") == [
        "the check gateway fails on n1: injected fault; fix what the check tests; `hacore export` shows it"
    ]


@slow
@pytest.mark.parametrize("seed", range(4))
def test_service_skips_a_node_that_notices_the_same_fault_later(seed: int) -> None:
    cluster = CheckedCluster(seed, interval_s=10, home=HOME)
    cluster.fail("n1")
    cluster.run(8)
    cluster.fail("n3", fault="hangs")
    cluster.wait_for_app("n2", 90)
    assert cluster.actions == ["stop n1", "start n2"]


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("seed", "retries"), [(0, 2), *(pytest.param(seed, 1 + seed % 3, marks=slow) for seed in range(1, 13))]
)
def test_nothing_is_stopped_if_the_check_fails_everywhere(seed: int, retries: int) -> None:
    """The other nodes notice the fault late, because their runs hang, and its end early."""
    cluster = CheckedCluster(seed, interval_s=2 + seed % 4 * 3, retries=retries, home=HOME)
    cluster.run(seed * 0.7)
    cluster.fail("n1", fault="hangs" if seed % 2 else "failed")
    cluster.fail("n2", "n3", fault="failed" if seed % 2 else "hangs")
    cluster.assert_left_alone(50 + seed)
    assert len(cluster.list_warnings("node_check_failing")) == len(NODES)
    cluster.repair(*NODES)
    cluster.assert_left_alone(40)
    assert not cluster.list_warnings("node_check_failing")


@slow
@pytest.mark.parametrize("order", list(permutations(NODES)))
def test_fault_may_reach_and_leave_the_nodes_at_different_times(order: tuple[str, ...]) -> None:
    cluster = CheckedCluster(interval_s=5, retries=3)
    for change in (cluster.fail, cluster.repair):
        for node in order:
            change(node)
            cluster.assert_left_alone(4)
        cluster.assert_left_alone(40)


@slow
def test_report_of_a_node_whose_lrm_has_stalled_is_no_evidence() -> None:
    cluster = CheckedCluster(home=HOME)
    cluster.give_command("enable-node-maintenance n2")
    cluster.configure(SIDS[2], None)
    cluster.configure(OTHER, None)
    cluster.wait_for_release("n3", 700)
    cluster.run(5)
    cluster.pause("n3", "lrm", 60)
    cluster.fail("n1")
    cluster.assert_left_alone(59)
    cluster.wait_for_app("n3")


@slow
def test_failback_waits_longer_after_each_failure_and_not_for_a_flapping_check() -> None:
    cluster = CheckedCluster(home=HOME)
    delay_s = cluster.timing.failback_delay_s
    cluster.fail("n1")
    cluster.wait_for_app("n3")
    for _ in range(4):
        cluster.repair("n1")
        cluster.assert_left_alone(delay_s / 2)
        cluster.fail("n1")
        cluster.assert_left_alone(delay_s / 2)
    cluster.repair("n1")
    cluster.wait_for_app("n1", 1.5 * delay_s)
    cluster.fail("n1")
    cluster.wait_for_app("n3")
    cluster.repair("n1")
    cluster.assert_left_alone(1.5 * delay_s)
    cluster.wait_for_app("n1", delay_s)


@slow
def test_no_failback_to_a_node_that_has_booted_and_has_no_result() -> None:
    cluster = CheckedCluster(home=HOME)
    cluster.give_command("enable-node-maintenance n1")
    cluster.wait_for_app("n3")
    cluster.power_off("n1")
    cluster.sim.write(machine_key("n1"), {"instance": "next boot"})
    cluster.fail("n1", fault="hangs")
    cluster.give_command("disable-node-maintenance n1")
    assert cluster.read(CHECKS_REPORT.key("n1"))["gateway"]["state"] == "passing"
    assert cluster.read_status().nodes["n1"].checks["gateway"].state == "pending"
    cluster.boot("n1")
    cluster.assert_left_alone(150)
    cluster.repair("n1")
    cluster.wait_for_app("n1", 300)


@pytest.mark.parametrize("fault", ["failed", pytest.param("unknown", marks=slow)])
def test_crashed_service_is_not_restarted_on_an_old_result(fault: str) -> None:
    cluster = CheckedCluster(interval_s=20, home=HOME)
    cluster.fail("n1", fault=fault)
    cluster.crash(APP)
    cluster.wait_for_app("n3", 90)
    assert "start n1" not in cluster.actions


@slow
@pytest.mark.parametrize("first", ["n1", "n2"])
def test_cold_start_waits_for_the_first_node_that_passes(first: str) -> None:
    cluster = CheckedCluster()
    for node in NODES:
        cluster.reset(node)
    cluster.fail(*NODES)
    cluster.run(60)
    assert cluster.list_warnings("no_suitable_node") == [
        "ct:1 waits for a suitable node: "
        "ct:1 starts when a node passes its checks: the check gateway fails on n1: injected fault; "
        "fix what the check tests; `hacore export` shows it"
    ]
    assert cluster.is_running(*SIDS[1:])
    cluster.repair(first)
    cluster.wait_for_app(first)
    assert cluster.list_nodes(Start, APP) == [first]


@slow
def test_recovery_waits_for_a_node_that_passes() -> None:
    cluster = CheckedCluster()
    cluster.fail("n2", "n3")
    cluster.run(15)
    assert Planner(cluster.snapshot).node_down("n1").unplaced == {APP: "n1"}
    cluster.power_off("n1")
    cluster.assert_left_alone(60)
    assert "fails on n2" in cluster.list_warnings("no_suitable_node")[0]
    cluster.repair("n3")
    cluster.wait_for_app("n3")


@slow
def test_no_restart_without_the_store_while_the_check_fails() -> None:
    cluster = CheckedCluster()
    cluster.fail("n1")
    cluster.lose_store()
    cluster.run(15)
    cluster.crash(APP)
    cluster.run(30)
    assert cluster.actions == ["stop n1"], "the cleanup after the crash, and no start"
    cluster.repair("n1")
    cluster.wait_for_app("n1")


@slow
@pytest.mark.parametrize("failing", [("n1",), NODES])
def test_running_service_is_monitored_after_a_restart_of_its_lrm(failing: tuple[str, ...]) -> None:
    """A check that cannot be run on its node is no reason to stop it."""
    cluster = CheckedCluster()
    cluster.fail(*failing, fault="failed" if failing == NODES else "unknown")
    cluster.update_lrm("n1")
    cluster.assert_left_alone(60)
    assert cluster.show(APP).running
    cluster.crash(APP)
    cluster.wait_until(30, lambda: cluster.show(APP).exits == 1)


def test_requested_restart_waits_while_no_start_could_follow() -> None:
    cluster = CheckedCluster()
    cluster.fail(*NODES, fault="unknown")
    cluster.run(5)
    cluster.change(APP, version=1, restart_version=1)
    cluster.assert_left_alone(10)
    assert "ct:1 is restarted when n1 passes its checks" in cluster.list_warnings("no_suitable_node")[0]
    cluster.repair(*NODES)
    cluster.wait_until(20, lambda: cluster.actions == ["stop n1", "start n1"])


def test_move_to_a_failing_node_is_refused_and_drain_avoids_it() -> None:
    cluster = CheckedCluster(home=HOME)
    cluster.fail("n3")
    cluster.run(10)
    cluster.give_command(f"relocate {APP} n3")
    cluster.assert_left_alone(3)
    advice = "fix what the check tests; `hacore export` shows it"
    assert cluster.read_status().refusals[0].reason == f"the check gateway fails on n3: injected fault; {advice}"
    cluster.give_command("enable-node-maintenance n1")
    cluster.wait_for_app("n2")


@slow
def test_companions_need_the_checks_of_each_other() -> None:
    cluster = CheckedCluster(near=together(APP, OTHER))
    cluster.wait_until(30, lambda: cluster.find_nodes(OTHER) == cluster.find_nodes(APP) != [])
    cluster.run(5)
    cluster.fail("n1", "n2")
    cluster.wait_for_app("n3")
    cluster.wait_for_node(OTHER, "n3")
    cluster.give_command(f"relocate {OTHER} n1")
    cluster.assert_left_alone(10)
    assert cluster.find_nodes(OTHER) == ["n3"]


@slow
def test_reports_are_written_on_change_only_and_removed_with_the_rule() -> None:
    cluster = CheckedCluster()
    cluster.fail("n2")
    cluster.run(30)
    written = [cluster.sim.store[CHECKS_REPORT.key(node)] for node in NODES]
    cluster.assert_never(100, lambda: [cluster.sim.store[CHECKS_REPORT.key(node)] for node in NODES] != written)
    cluster.set_rules()
    cluster.wait_until(10, lambda: not any(cluster.read(CHECKS_REPORT.key(node)) for node in NODES))


def test_plan_assumes_that_a_new_check_passes() -> None:
    draft = Draft(SimulatedCluster().snapshot)
    draft.rules |= {"gateway": NodeCheck([APP], CheckOfNode("ping")), "home": prefer(APP, "n2")}
    assert draft.plan.nodes[APP] == "n2"


@pytest.mark.thorough
def test_start_that_waits_after_a_failed_search_is_a_warning() -> None:
    cluster = CheckedCluster()
    cluster.stop(APP)
    cluster.fail(*NODES)
    cluster.inject(ANY, APP, "monitor", "fails")
    cluster.request(APP, "started")
    cluster.wait_until(60, lambda: cluster.list_warnings("no_suitable_node"))


def watch_unit(cluster: CheckedCluster, *nodes: str) -> None:
    """Replace the check by that of a unit, which only these nodes have, or all."""
    cluster.set_rules(gateway=NodeCheck([APP], CheckOfNode(unit="haproxy.service", interval_s=2), [*nodes]), home=HOME)
    cluster.run(8)


def test_service_follows_a_unit_only_to_the_nodes_that_have_it() -> None:
    cluster = CheckedCluster()
    watch_unit(cluster, "n1", "n2")
    cluster.fail("n1", fault="stopped")
    cluster.wait_for_app("n2")
    assert cluster.actions == ["stop n1", "start n2"]
    entry = cluster.read_status().every_node["gateway"]
    assert (entry.works_on, entry.fails_on, entry.unknown_on) == (["n2"], ["n1"], [])
    assert "systemctl start haproxy.service" in cluster.list_warnings("node_check_failing")[0]


def test_nothing_is_stopped_if_a_unit_is_stopped_everywhere() -> None:
    cluster = CheckedCluster()
    watch_unit(cluster)
    cluster.fail(*NODES, fault="stopped")
    cluster.assert_left_alone(30)
    assert cluster.read_status().summary.headline == f"{APP} cannot work, because gateway fails on every node."
    cluster.repair("n2")
    cluster.wait_for_app("n2")


@pytest.mark.parametrize("has_command", [True, False])
def test_service_leaves_only_before_an_update_that_may_stop_the_unit(has_command: bool) -> None:
    cluster = CheckedCluster()
    watch_unit(cluster)
    cluster.sim.write(UPDATE, dump(Update("n1", has_command)))
    if has_command:
        cluster.wait_for_app("n3")
    else:
        cluster.assert_left_alone(30)


def test_service_that_is_down_on_a_node_without_its_unit_has_a_warning() -> None:
    cluster = CheckedCluster()
    cluster.fail(*NODES, fault="stopped")
    cluster.run(10)
    watch_unit(cluster, "n2")
    cluster.crash(APP)
    cluster.run(20)
    assert "starts when n2 can take it" in cluster.list_warnings("no_suitable_node")[0]
