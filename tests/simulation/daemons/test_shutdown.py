"""Orderly shutdowns of nodes and of the cluster. The store needs a majority of the nodes, and stops are slow."""

from __future__ import annotations

from typing import Any

import pytest

from hacore.core.documents.lrm_status import lrm_of
from hacore.core.documents.resources import Resource
from hacore.core.documents.rules import StartOrder
from hacore.core.documents.settings_document import SHUTDOWN_POLICIES
from hacore.core.manager.remedies import STUCK_AFTER_S
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.requests import Request
from hacore.core.protocol.round_requests import EmitEvent
from hacore.core.protocol.worker_requests import Start, Stop
from hacore.interlock.locks import Lock, agent_lock_key
from hacore_lab.sim.faults.local_faults import DEFAULT_TIMING
from hacore_lab.sim.node_state import Node, SimProcess
from hacore_lab.sim.part_faults import AGENT_TIMEOUT_S, Symptom
from tests.simulation.daemons.invariant_checker import InvariantChecker
from tests.simulation.daemons.simulated_cluster import SimulatedCluster
from tests.simulation.tracing import traced_in_long_tests
from tests.support.lrm_reports import list_reported

pytestmark = traced_in_long_tests
DB, WEB, APP = "ct:1", "ct:2", "ct:3"
SLOW = pytest.mark.slow


class ShutdownCluster(SimulatedCluster):
    """The database is on n1, and takes longer to stop than a lease lasts. The web server is on n2."""

    checker_type = InvariantChecker

    def __init__(self, *sids: str, policy: str = "conditional", **options: Any) -> None:
        super().__init__(*(sids or (DB, WEB)), **options)
        self.sim.needs_majority = True
        self.set_settings(shutdown_policy=policy)
        self.services.hanging.add(DB)
        self.run(2)
        self.log: list[str] = []
        self.events: set[str] = set()
        self.sim.observers.append(self)

    def on_daemon_started(self, process: SimProcess) -> None:
        pass

    def on_answer(self, process: SimProcess, request: Request[Any], answer: Any) -> None:
        if isinstance(request, Start | Stop):
            self.log.append(f"{type(request).__name__.lower()} {request.sid} on {process.node.name}")
        elif isinstance(request, EmitEvent):
            self.events.add(request.event)

    def on_node_off(self, node: Node, reason: str) -> None:
        self.log += [f"abort {sid} on {node.name}" for sid in node.running]
        if reason not in {"shutdown", "reboot"}:
            self.log.append(f"{node.name} off: {reason}")

    def turn_off(self, *names: str, how: str = "shutdown", gap_s: float = 0.0) -> None:
        """Shut the nodes down, and wait until they are off. They stay off."""
        for name in names:
            self.nodes[name].is_defective = True
            self.shut_down(name, how)
            self.run(gap_s)
        self.wait_until(90, lambda: not any(self.nodes[name].powered for name in names))

    def boot(self, *names: str) -> None:
        self.services.hanging.clear()
        for name in names:
            self.nodes[name].is_defective = False
            self.sim.boot(name)

    def add_application(self, node: str) -> None:
        """Add a service that starts after the database, and is the one that is slow to stop."""
        self.services.hanging.clear()
        self.set_rules(order=StartOrder([APP], [DB]))
        self.configure(APP, Resource(node))
        self.wait_for_running(APP)
        self.run(1)
        self.services.hanging.add(APP)
        self.log.clear()

    def assert_stopped(self, *stops: str) -> None:
        assert (sorted(self.log), self.events & {"services_killed", "reset_needed"}) == (list(stops), set())

    def assert_return(self) -> None:
        """The services return to their nodes, and nothing has counted as a failure."""
        self.wait_for_all(60)
        self.run(3)
        assert [self.find_nodes(sid) for sid in self.sids] == [["n1"], ["n2"]][: len(self.sids)]
        assert "service_exited" not in self.events
        assert not any(list_reported(lrm_of(self.snapshot, name), "exits") for name in self.nodes)


# ------------------------------------------------------------------------------------------------- frozen services


@pytest.mark.parametrize(("mode", "has_store"), [("freeze", True), ("ignore", False)])
def test_disarmed_node_stops_its_services_in_order(mode: str, has_store: bool) -> None:
    cluster = ShutdownCluster(DB)
    cluster.add_application("n1")
    cluster.disarm(mode)
    if not has_store:
        cluster.lose_store()
    cluster.turn_off("n1")
    assert cluster.log == [f"stop {APP} on n1", f"stop {DB} on n1"]
    cluster.regain_store()
    cluster.boot("n1")
    cluster.run(5)
    cluster.give_command("arm-ha")
    cluster.assert_return()


@SLOW
def test_failed_stop_does_not_keep_a_disarmed_node_up() -> None:
    cluster = ShutdownCluster(DB)
    cluster.disarm()
    cluster.block_stops(DB)
    cluster.turn_off("n1")
    assert cluster.log == [f"stop {DB} on n1", f"abort {DB} on n1"]


@pytest.mark.parametrize("row", ["lrm.active.set_mode_restart", "lrm.active.exit"])
@pytest.mark.parametrize("policy", ["conditional", pytest.param("migrate", marks=SLOW)])
def test_shutdown_during_a_restart_applies_the_policy(row: str, policy: str) -> None:
    cluster = ShutdownCluster(DB, policy=policy)
    cluster.services.hanging.clear()
    cluster.on_row("n1/lrm", row, lambda _: cluster.shut_down("n1"))
    cluster.update_lrm("n1")
    cluster.wait_until(60, lambda: not cluster.nodes["n1"].powered and cluster.is_running(DB))
    assert not [line for line in cluster.log if not line.startswith(("stop", "start"))]


def test_lrm_that_has_never_read_documents_stops_the_started_services() -> None:
    cluster = ShutdownCluster(DB)
    cluster.update_lrm("n1")
    cluster.wait_for_lrm_exit("n1", 20)
    cluster.cut("n1")
    cluster.turn_off("n1")
    cluster.assert_stopped(f"stop {DB} on n1")


# ---------------------------------------------------------------------------------------------------- several nodes


@pytest.mark.parametrize("gap_s", [0.0, pytest.param(1.0, marks=SLOW)])
@pytest.mark.parametrize(
    ("policy", "how"),
    [("conditional", "shutdown"), *(pytest.param(it, "reboot", marks=SLOW) for it in list(SHUTDOWN_POLICIES)[:3])],
)
def test_all_nodes_shut_down_at_once(policy: str, how: str, gap_s: float) -> None:
    cluster = ShutdownCluster(policy=policy)
    cluster.turn_off("n3", "n2", "n1", how=how, gap_s=gap_s)
    cluster.assert_stopped(f"stop {DB} on n1", f"stop {WEB} on n2")
    assert not cluster.read(agent_lock_key("n1"))["owner"], "the others have kept the quorum"
    cluster.boot("n1", "n2", "n3")
    cluster.assert_return()


@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.search) for seed in range(2, 12))])
def test_services_that_cannot_move_away_are_stopped(seed: int) -> None:
    cluster = ShutdownCluster(policy="migrate", seed=seed)
    cluster.turn_off("n1", "n2", "n3")
    assert {f"stop {DB} on n1", f"stop {WEB} on n2"} <= {*cluster.log}
    assert not [line for line in cluster.log if not line.startswith(("stop", "start"))]
    assert "services_killed" not in cluster.events


def test_package_upgrade_does_not_change_the_order_of_stops() -> None:
    cluster = ShutdownCluster(DB)
    cluster.add_application("n1")
    cluster.services.hanging.clear()
    cluster.services.upgrades.add(("n1", APP))
    cluster.sim.schedule(20, cluster.services.upgrades.clear)
    cluster.turn_off("n1")
    assert cluster.log == [f"stop {APP} on n1", f"stop {DB} on n1"]


def test_guest_that_arrives_during_a_shutdown_is_stopped() -> None:
    cluster = ShutdownCluster("vm:1", WEB)
    cluster.services.hanging.add(WEB)
    cluster.on_row("n1/worker", "worker.begin.move", lambda _: cluster.shut_down("n2"))
    cluster.give_command("migrate vm:1 n2")
    cluster.wait_for_power_off("n2", 90)
    cluster.assert_stopped("start vm:1 on n3", f"stop {WEB} on n2", "stop vm:1 on n2")  # the other stop is slow


def test_last_of_several_nodes_stops_its_services_without_the_store() -> None:
    cluster = ShutdownCluster(DB)
    cluster.add_application("n1")
    cluster.services.on_shared_storage.add(DB)
    cluster.turn_off("n3")
    cluster.turn_off("n2")
    cluster.run(15)
    cluster.turn_off("n1")
    assert cluster.log == [f"stop {APP} on n1", f"stop {DB} on n1"]
    assert not cluster.events & {"services_killed", "reset_needed"}
    cluster.boot("n1", "n2", "n3")
    cluster.assert_return()


def test_cold_start_without_the_last_node_recovers_after_the_grace_period() -> None:
    cluster = ShutdownCluster(DB, timing=Timing(reboot_s=60))
    for name in ("n3", "n2", "n1"):
        cluster.turn_off(name)
    cluster.boot("n2", "n3")
    cluster.assert_runs_on(60, DB)
    cluster.wait_for_running(DB)


def test_last_node_ends_its_lease_before_the_others_take_it() -> None:
    """It is cut off, so the others cannot distinguish it from a node that is off."""
    cluster = ShutdownCluster(DB, timing=Timing(reboot_s=60))
    for name in ("n3", "n2"):
        cluster.turn_off(name)
    cluster.cut("n1")
    cluster.boot("n2", "n3")
    cluster.assert_runs_on(50, DB, "n1")
    cluster.wait_for_node(DB, "n2", 40)


@SLOW
def test_one_of_two_nodes_keeps_its_lease_until_a_confirmation() -> None:
    cluster = ShutdownCluster(DB, nodes=2, timing=Timing(reboot_s=20))
    cluster.turn_off("n2")
    cluster.assert_runs_on(60, DB, "n1")
    cluster.nodes["n1"].is_defective, cluster.sim.needs_majority = True, False  # the witness is back
    cluster.power_off("n1")
    cluster.boot("n2")
    cluster.assert_runs_on(60, DB)
    cluster.confirm_off("n1")
    cluster.wait_for_running(DB)


def test_deadline_ends_a_stop_that_no_peer_waits_for() -> None:
    cluster = ShutdownCluster(if_isolated="kill")
    cluster.cut("n1", "n2")
    cluster.turn_off("n1", "n2")
    assert cluster.log == [f"stop {WEB} on n2"]
    assert "services_killed" in cluster.events
    assert not cluster.find_nodes(DB)


def test_node_stays_while_it_extends_the_lease_of_a_node_that_stops_services() -> None:
    cluster = ShutdownCluster()
    cluster.lose_store()
    cluster.run(5)
    cluster.turn_off("n1", "n2", "n3")
    cluster.assert_stopped(f"stop {DB} on n1", f"stop {WEB} on n2")


@pytest.mark.parametrize("nodes", [2, pytest.param(3, marks=SLOW)])
def test_reboot_that_costs_the_quorum_leaves_services_running(nodes: int) -> None:
    """Two nodes whose witness is dead, or three of which one is."""
    cluster = ShutdownCluster(DB, nodes=nodes)
    if nodes == 3:
        cluster.sim.power_off("n3", "shutdown")
        cluster.run(10)
    cluster.turn_off("n2", how="reboot")
    cluster.run(40)
    cluster.boot("n2")
    cluster.wait_until(30, lambda: "n2" in Lock.from_document(cluster.sim.store[agent_lock_key("n1")]).peers)
    cluster.assert_stopped()
    assert "lease_extended" in cluster.events


def test_single_reboot_waits_for_no_other_node_and_is_no_failure() -> None:
    cluster = ShutdownCluster(timing=Timing(reboot_s=1000))
    cluster.turn_off("n2", how="reboot")
    cluster.run(10)
    assert cluster.status["nodes"]["n2"] == "unknown"
    cluster.boot("n2")
    cluster.assert_return()
    assert (cluster.log, cluster.status.get("failures")) == ([f"stop {WEB} on n2", f"start {WEB} on n2"], None)


# ------------------------------------------------------------------------------------------------- the whole cluster


def shut_cluster_down(cluster: ShutdownCluster) -> None:
    cluster.give_command("shutdown-cluster")
    cluster.wait_until(60, lambda: {*map(cluster.service_state, cluster.resources)} == {"stopped"})


@pytest.mark.parametrize("is_disarmed", [pytest.param(False, marks=SLOW), True])
def test_cluster_shutdown_stops_in_reverse_order_and_ends_with_the_next_boot(is_disarmed: bool) -> None:
    cluster = ShutdownCluster(DB)
    cluster.add_application("n2")
    cluster.configure(WEB, Resource("n3", "stopped"))
    cluster.wait_for_state(WEB, "stopped")
    if is_disarmed:
        cluster.disarm()
    shut_cluster_down(cluster)
    assert cluster.log == [f"stop {APP} on n2", f"stop {DB} on n1"]
    cluster.turn_off("n1", "n2", "n3", gap_s=12)
    cluster.boot("n2", "n3")
    cluster.run(20)
    cluster.boot("n1")
    cluster.assert_return()
    assert cluster.log[2:] == [f"start {DB} on n1", f"start {APP} on n2"]


@SLOW
def test_services_start_elsewhere_if_their_node_does_not_return_from_a_cluster_shutdown() -> None:
    cluster = ShutdownCluster(DB, timing=Timing(reboot_s=30))
    shut_cluster_down(cluster)
    cluster.turn_off("n1", "n2", "n3")
    cluster.boot("n2", "n3")
    cluster.wait_for_running(DB, within_s=60)


def test_cluster_shutdown_is_cancelled() -> None:
    cluster = ShutdownCluster()
    shut_cluster_down(cluster)
    cluster.services.hanging.clear()
    cluster.give_command("resume-cluster")
    cluster.assert_return()


@SLOW
def test_failed_stop_does_not_delay_the_earlier_services_of_a_cluster_shutdown() -> None:
    cluster = ShutdownCluster(DB)
    cluster.add_application("n2")
    cluster.block_stops(APP)
    cluster.give_command("shutdown-cluster")
    cluster.wait_for_state(DB, "stopped", 60)
    assert cluster.service_state(APP) == "error"


@SLOW
def test_cluster_shutdown_does_not_undo_a_stop_when_a_later_service_leaves_its_error() -> None:
    cluster = ShutdownCluster(DB)
    cluster.add_application("n2")
    cluster.put_into_error(APP, 60)
    cluster.services.stuck.clear()
    cluster.log.clear()
    shut_cluster_down(cluster)
    cluster.assert_stopped(f"stop {DB} on n1", f"stop {APP} on n2")


@SLOW
def test_shutdown_that_no_master_has_processed_ends_with_the_next_boot() -> None:
    cluster = ShutdownCluster()
    cluster.power_off(*cluster.nodes)
    cluster.give_command("shutdown-cluster")
    cluster.give_command("disable-node-maintenance named-like-a-cluster")
    cluster.boot("n1", "n2", "n3")
    cluster.wait_for_running(DB, WEB, within_s=60)
    cluster.assert_running(10, DB, WEB)


# ---------------------------------------------------------------------------------------------------- stops that fail


@pytest.mark.parametrize("symptom", ["fails", *(pytest.param(it, marks=SLOW) for it in ("times_out", "hangs"))])
@pytest.mark.parametrize("policy", SHUTDOWN_POLICIES)
def test_node_whose_stop_keeps_failing_is_reset_after_the_other_stops(policy: str, symptom: Symptom) -> None:
    cluster = ShutdownCluster(policy=policy)
    cluster.add_application("n1")
    cluster.services.hanging.clear()
    cluster.power_off("n3")  # so the master would not fence the node, which would cost the quorum
    cluster.inject("n1", APP, "stop", symptom)
    cluster.sim.ends_slow_shutdowns = False
    cluster.shut_down("n1", "reboot")
    cluster.wait_for_reboot("n1", 400)
    assert "n1 off: watchdog" in cluster.log
    assert f"abort {DB} on n1" not in cluster.log
    cluster.services.faults.operations.clear()
    cluster.wait_for_running(DB, APP, within_s=90)


def test_stop_that_fails_briefly_costs_no_reset() -> None:
    cluster = ShutdownCluster()
    cluster.services.hanging.clear()
    cluster.inject("n1", DB, "stop", "fails")
    cluster.sim.schedule(STUCK_AFTER_S / 2, cluster.services.faults.operations.clear)
    cluster.turn_off("n1")
    assert {*cluster.log} - {f"start {DB} on n3"} == {f"stop {DB} on n1"}


def test_node_without_the_store_gives_up_its_failed_stop_although_its_lease_is_extended() -> None:
    cluster = ShutdownCluster()
    cluster.services.hanging.clear()
    cluster.lose_store()
    cluster.inject("n1", DB, "stop", "fails")
    cluster.shut_down("n1", "reboot")
    cluster.wait_for_reboot("n1", 90)
    assert "n1 off: watchdog" in cluster.log


def test_stops_whose_attempts_overlap_end_in_a_reset_without_another_start() -> None:
    cluster = ShutdownCluster(policy="migrate")
    cluster.services.hanging.clear()
    cluster.configure(APP, Resource("n1"))
    cluster.wait_for_running(APP)
    cluster.run(1)
    cluster.sim.ends_slow_shutdowns = False
    for sid in (DB, APP):
        cluster.inject("n1", sid, "stop", "times_out")
    cluster.log.clear()
    cluster.shut_down("n1", "reboot")
    cluster.wait_for_reboot("n1", 2 * AGENT_TIMEOUT_S + 30)
    assert [line for line in cluster.log if line.startswith("start") and line.endswith("n1")] == []
    assert cluster.log.count(f"stop {DB} on n1") == cluster.log.count(f"stop {APP} on n1") == 1


@pytest.mark.parametrize("policy", ["migrate", "failover"])
@pytest.mark.parametrize("symptom", ["fails", "times_out"])
def test_failed_stop_of_a_move_from_before_the_shutdown_costs_no_reset(policy: str, symptom: Symptom) -> None:
    cluster = ShutdownCluster(policy=policy, timing=DEFAULT_TIMING)
    cluster.services.hanging.clear()
    cluster.sim.ends_slow_shutdowns = False
    cluster.inject("n1", DB, "stop", symptom)
    cluster.give_command(f"relocate {DB} n2")
    cluster.run(AGENT_TIMEOUT_S - 3)
    cluster.sim.schedule(STUCK_AFTER_S / 2, cluster.services.faults.operations.clear)
    cluster.shut_down("n1")
    cluster.wait_for_power_off("n1", 120)
    assert "n1 off: watchdog" not in cluster.log
    assert cluster.log.count(f"stop {DB} on n1") >= 2


def test_stop_that_has_failed_only_once_for_a_move_is_repeated_after_a_slow_move() -> None:
    cluster = ShutdownCluster(policy="migrate", timing=DEFAULT_TIMING)
    cluster.services.hanging.clear()
    cluster.add(APP)
    cluster.services.hanging.add(APP)
    cluster.sim.ends_slow_shutdowns = False
    cluster.inject("n1", DB, "stop", "fails")
    cluster.shut_down("n1")
    cluster.wait_until(10, lambda: cluster.read_record(DB).get("is_move_held"))
    cluster.services.faults.operations.clear()
    cluster.wait_for_power_off("n1", 120)
    assert "n1 off: watchdog" not in cluster.log
