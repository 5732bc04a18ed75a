"""Orderly shutdowns of nodes and of the cluster. The store needs a majority of the nodes, and stops are slow."""

from __future__ import annotations

from typing import Any

import pytest

from hacore.core.documents.rules import StartOrder
from hacore.core.documents.schema import RULES, SETTINGS, SHUTDOWN_POLICIES, Resource, dump, lrm_key
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.locks import Lock, agent_lock_key
from hacore.core.protocol.requests import EmitEvent, Request, Start, Stop
from hacore_lab.sim.node_state import Node, SimProcess
from tests.simulation.daemons.invariant_checker import InvariantChecker
from tests.simulation.daemons.simulated_cluster import SimulatedCluster
from tests.simulation.tracing import traced_in_long_tests

pytestmark = traced_in_long_tests
DB, WEB, APP = "ct:1", "ct:2", "ct:3"
SLOW = pytest.mark.slow


class ShutdownCluster(SimulatedCluster):
    """The database is on n1, and takes longer to stop than a lease lasts. The web server is on n2."""

    checker_type = InvariantChecker

    def __init__(self, *sids: str, policy: str = "conditional", **options: Any) -> None:
        self.sids = sids or (DB, WEB)
        super().__init__(*self.sids, **options)
        self.sim.needs_majority = True
        self.sim.write(SETTINGS, {"shutdown_policy": policy})
        self.sim.services.hanging.add(DB)
        self.sim.run(2)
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

    def shut_down(self, *names: str, how: str = "shutdown", gap_s: float = 0.0) -> None:
        """Shut the nodes down, and wait until they are off. They stay off."""
        for name in names:
            self.sim.nodes[name].is_defective = True
            self.sim.shut_down(name, how)
            self.sim.run(gap_s)
        self.wait_until(90, lambda: not any(self.sim.nodes[name].powered for name in names))

    def boot(self, *names: str) -> None:
        self.sim.services.hanging.clear()
        for name in names:
            self.sim.nodes[name].is_defective = False
            self.sim.boot(name)

    def add_application(self, node: str) -> None:
        """Add a service that starts after the database, and is the one that is slow to stop."""
        self.sim.services.hanging.clear()
        self.sim.write(RULES, dump({"order": StartOrder([APP], [DB])}))
        self.operator.configure(APP, Resource(node))
        self.wait_until(30, lambda: self.operator.is_running(APP))
        self.sim.run(1)
        self.sim.services.hanging.add(APP)
        self.log.clear()

    def disarm(self, mode: str = "freeze") -> None:
        self.operator.give_command(f"disarm-ha {mode}")
        self.wait_until(30, lambda: self.operator.status.get("disarm", {}).get("state") == "disarmed")

    def assert_stopped(self, *stops: str) -> None:
        assert (sorted(self.log), self.events & {"services_killed", "reset_needed"}) == (list(stops), set())

    def assert_return(self) -> None:
        """The services return to their nodes, and nothing has counted as a failure."""
        self.wait_until(60, lambda: self.operator.is_running(*self.sids))
        self.sim.run(3)
        assert [self.operator.find_nodes(sid) for sid in self.sids] == [["n1"], ["n2"]][: len(self.sids)]
        assert "service_exited" not in self.events
        assert not any(self.sim.store[lrm_key(name)].value["exits"] for name in self.sim.nodes)


# ------------------------------------------------------------------------------------------------- frozen services


@pytest.mark.parametrize(("mode", "has_store"), [("freeze", True), ("ignore", False)])
def test_disarmed_node_stops_its_services_in_order(mode: str, has_store: bool) -> None:
    cluster = ShutdownCluster(DB)
    cluster.add_application("n1")
    cluster.disarm(mode)
    for node in cluster.sim.nodes.values():
        node.store_fails = not has_store
    cluster.shut_down("n1")
    assert cluster.log == [f"stop {APP} on n1", f"stop {DB} on n1"]
    for node in cluster.sim.nodes.values():
        node.store_fails = False
    cluster.boot("n1")
    cluster.sim.run(5)
    cluster.operator.give_command("arm-ha")
    cluster.assert_return()


@SLOW
def test_failed_stop_does_not_keep_a_disarmed_node_up() -> None:
    cluster = ShutdownCluster(DB)
    cluster.disarm()
    cluster.sim.services.stuck.add(DB)
    cluster.shut_down("n1")
    assert cluster.log == [f"stop {DB} on n1", f"abort {DB} on n1"]


@pytest.mark.parametrize("row", ["lrm.active.set_mode_restart", "lrm.active.exit"])
@pytest.mark.parametrize("policy", ["conditional", pytest.param("migrate", marks=SLOW)])
def test_shutdown_during_a_restart_applies_the_policy(row: str, policy: str) -> None:
    cluster = ShutdownCluster(DB, policy=policy)
    cluster.sim.services.hanging.clear()
    cluster.on_row("n1/lrm", row, lambda _: cluster.sim.shut_down("n1", "shutdown"))
    cluster.sim.send_signal(cluster.sim.nodes["n1"], "lrm", "restart")
    cluster.wait_until(60, lambda: not cluster.sim.nodes["n1"].powered and cluster.operator.is_running(DB))
    assert not [line for line in cluster.log if not line.startswith(("stop", "start"))]


def test_lrm_that_has_never_read_documents_stops_the_started_services() -> None:
    cluster = ShutdownCluster(DB)
    n1 = cluster.sim.nodes["n1"]
    cluster.sim.send_signal(n1, "lrm", "restart")
    cluster.wait_until(20, lambda: "lrm" not in n1.daemons)
    cluster.sim.cut("n1")
    cluster.shut_down("n1")
    cluster.assert_stopped(f"stop {DB} on n1")


# ---------------------------------------------------------------------------------------------------- several nodes


@pytest.mark.parametrize("gap_s", [0.0, pytest.param(1.0, marks=SLOW)])
@pytest.mark.parametrize(
    ("policy", "how"),
    [("conditional", "shutdown"), *(pytest.param(it, "reboot", marks=SLOW) for it in list(SHUTDOWN_POLICIES)[:3])],
)
def test_all_nodes_shut_down_at_once(policy: str, how: str, gap_s: float) -> None:
    cluster = ShutdownCluster(policy=policy)
    cluster.shut_down("n3", "n2", "n1", how=how, gap_s=gap_s)
    cluster.assert_stopped(f"stop {DB} on n1", f"stop {WEB} on n2")
    assert not Lock.from_document(cluster.sim.store[agent_lock_key("n1")]).owner, "the others have kept the quorum"
    cluster.boot("n1", "n2", "n3")
    cluster.assert_return()


@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=SLOW) for seed in range(2, 12))])
def test_services_that_cannot_move_away_are_stopped(seed: int) -> None:
    cluster = ShutdownCluster(policy="migrate", seed=seed)
    cluster.shut_down("n1", "n2", "n3")
    assert {f"stop {DB} on n1", f"stop {WEB} on n2"} <= {*cluster.log}
    assert not [line for line in cluster.log if not line.startswith(("stop", "start"))]
    assert "services_killed" not in cluster.events


def test_package_upgrade_does_not_change_the_order_of_stops() -> None:
    cluster = ShutdownCluster(DB)
    cluster.add_application("n1")
    cluster.sim.services.hanging.clear()
    cluster.sim.services.upgrades.add(("n1", APP))
    cluster.sim.schedule(20, cluster.sim.services.upgrades.clear)
    cluster.shut_down("n1")
    assert cluster.log == [f"stop {APP} on n1", f"stop {DB} on n1"]


def test_guest_that_arrives_during_a_shutdown_is_stopped() -> None:
    cluster = ShutdownCluster("vm:1", WEB)
    cluster.sim.services.hanging.add(WEB)
    cluster.on_row("n1/worker", "worker.begin.move", lambda _: cluster.sim.shut_down("n2", "shutdown"))
    cluster.operator.give_command("migrate vm:1 n2")
    cluster.wait_until(90, lambda: not cluster.sim.nodes["n2"].powered)
    cluster.assert_stopped("start vm:1 on n3", f"stop {WEB} on n2", "stop vm:1 on n2")  # the other stop is slow


def test_last_of_several_nodes_stops_its_services_without_the_store() -> None:
    cluster = ShutdownCluster(DB)
    cluster.add_application("n1")
    cluster.sim.services.on_shared_storage.add(DB)
    cluster.shut_down("n3")
    cluster.shut_down("n2")
    cluster.sim.run(15)
    cluster.shut_down("n1")
    assert cluster.log == [f"stop {APP} on n1", f"stop {DB} on n1"]
    assert not cluster.events & {"services_killed", "reset_needed"}
    cluster.boot("n1", "n2", "n3")
    cluster.assert_return()


def test_cold_start_without_the_last_node_recovers_after_the_grace_period() -> None:
    cluster = ShutdownCluster(DB, timing=Timing(reboot_s=60))
    for name in ("n3", "n2", "n1"):
        cluster.shut_down(name)
    cluster.boot("n2", "n3")
    cluster.assert_never(60, lambda: bool(cluster.operator.find_nodes(DB)))
    cluster.wait_until(30, lambda: cluster.operator.is_running(DB))


def test_last_node_ends_its_lease_before_the_others_take_it() -> None:
    """It is cut off, so the others cannot distinguish it from a node that is off."""
    cluster = ShutdownCluster(DB, timing=Timing(reboot_s=60))
    for name in ("n3", "n2"):
        cluster.shut_down(name)
    cluster.sim.cut("n1")
    cluster.boot("n2", "n3")
    cluster.assert_never(50, lambda: cluster.operator.find_nodes(DB) != ["n1"])
    cluster.wait_until(40, lambda: cluster.operator.find_nodes(DB) == ["n2"])


@SLOW
def test_one_of_two_nodes_keeps_its_lease_until_a_confirmation() -> None:
    cluster = ShutdownCluster(DB, nodes=2, timing=Timing(reboot_s=20))
    cluster.shut_down("n2")
    cluster.assert_never(60, lambda: cluster.operator.find_nodes(DB) != ["n1"])
    cluster.sim.nodes["n1"].is_defective, cluster.sim.needs_majority = True, False  # the witness is back
    cluster.sim.power_off("n1", "power")
    cluster.boot("n2")
    cluster.assert_never(60, lambda: bool(cluster.operator.find_nodes(DB)))
    cluster.operator.confirm_off("n1")
    cluster.wait_until(30, lambda: cluster.operator.is_running(DB))


def test_deadline_ends_a_stop_that_no_peer_waits_for() -> None:
    cluster = ShutdownCluster(if_isolated="kill")
    cluster.sim.cut("n1")
    cluster.sim.cut("n2")
    cluster.shut_down("n1", "n2")
    assert cluster.log == [f"stop {WEB} on n2"]
    assert "services_killed" in cluster.events
    assert not cluster.operator.find_nodes(DB)


def test_node_stays_while_it_extends_the_lease_of_a_node_that_stops_services() -> None:
    cluster = ShutdownCluster()
    for node in cluster.sim.nodes.values():
        node.store_fails = True
    cluster.sim.run(5)
    cluster.shut_down("n1", "n2", "n3")
    cluster.assert_stopped(f"stop {DB} on n1", f"stop {WEB} on n2")


@pytest.mark.parametrize("nodes", [2, pytest.param(3, marks=SLOW)])
def test_reboot_that_costs_the_quorum_leaves_services_running(nodes: int) -> None:
    """Two nodes whose witness is dead, or three of which one is."""
    cluster = ShutdownCluster(DB, nodes=nodes)
    if nodes == 3:
        cluster.sim.power_off("n3", "shutdown")
        cluster.sim.run(10)
    cluster.shut_down("n2", how="reboot")
    cluster.sim.run(40)
    cluster.boot("n2")
    cluster.wait_until(30, lambda: "n2" in Lock.from_document(cluster.sim.store[agent_lock_key("n1")]).peers)
    cluster.assert_stopped()
    assert "lease_extended" in cluster.events


def test_single_reboot_waits_for_no_other_node_and_is_no_failure() -> None:
    cluster = ShutdownCluster(timing=Timing(reboot_s=1000))
    cluster.shut_down("n2", how="reboot")
    cluster.sim.run(10)
    assert cluster.operator.status["nodes"]["n2"] == "unknown"
    cluster.boot("n2")
    cluster.assert_return()
    assert (cluster.log, cluster.operator.status.get("failures")) == ([f"stop {WEB} on n2", f"start {WEB} on n2"], None)


# ------------------------------------------------------------------------------------------------- the whole cluster


def shut_cluster_down(cluster: ShutdownCluster) -> None:
    cluster.operator.give_command("shutdown-cluster")
    cluster.wait_until(60, lambda: {*map(cluster.operator.service_state, cluster.operator.resources)} == {"stopped"})


@pytest.mark.parametrize("is_disarmed", [pytest.param(False, marks=SLOW), True])
def test_cluster_shutdown_stops_in_reverse_order_and_ends_with_the_next_boot(is_disarmed: bool) -> None:
    cluster = ShutdownCluster(DB)
    cluster.add_application("n2")
    cluster.operator.configure(WEB, Resource("n3", "stopped"))
    cluster.wait_until(30, lambda: cluster.operator.service_state(WEB) == "stopped")
    if is_disarmed:
        cluster.disarm()
    shut_cluster_down(cluster)
    assert cluster.log == [f"stop {APP} on n2", f"stop {DB} on n1"]
    cluster.shut_down("n1", "n2", "n3", gap_s=12)
    cluster.boot("n2", "n3")
    cluster.sim.run(20)
    cluster.boot("n1")
    cluster.assert_return()
    assert cluster.log[2:] == [f"start {DB} on n1", f"start {APP} on n2"]


@SLOW
def test_services_start_elsewhere_if_their_node_does_not_return_from_a_cluster_shutdown() -> None:
    cluster = ShutdownCluster(DB, timing=Timing(reboot_s=30))
    shut_cluster_down(cluster)
    cluster.shut_down("n1", "n2", "n3")
    cluster.boot("n2", "n3")
    cluster.wait_until(60, lambda: cluster.operator.is_running(DB))


def test_cluster_shutdown_is_cancelled() -> None:
    cluster = ShutdownCluster()
    shut_cluster_down(cluster)
    cluster.sim.services.hanging.clear()
    cluster.operator.give_command("resume-cluster")
    cluster.assert_return()


@SLOW
def test_failed_stop_does_not_delay_the_earlier_services_of_a_cluster_shutdown() -> None:
    cluster = ShutdownCluster(DB)
    cluster.add_application("n2")
    cluster.sim.services.stuck.add(APP)
    cluster.operator.give_command("shutdown-cluster")
    cluster.wait_until(60, lambda: cluster.operator.service_state(DB) == "stopped")
    assert cluster.operator.service_state(APP) == "error"


@SLOW
def test_cluster_shutdown_does_not_undo_a_stop_when_a_later_service_leaves_its_error() -> None:
    cluster = ShutdownCluster(DB)
    cluster.add_application("n2")
    cluster.sim.services.stuck.add(APP)
    cluster.operator.request(APP, "stopped")
    cluster.wait_until(60, lambda: cluster.operator.service_state(APP) == "error")
    cluster.sim.services.stuck.clear()
    cluster.log.clear()
    shut_cluster_down(cluster)
    cluster.assert_stopped(f"stop {DB} on n1", f"stop {APP} on n2")


@SLOW
def test_shutdown_that_no_master_has_processed_ends_with_the_next_boot() -> None:
    cluster = ShutdownCluster()
    for name in cluster.sim.nodes:
        cluster.sim.power_off(name, "power")
    cluster.operator.give_command("shutdown-cluster")
    cluster.operator.give_command("disable-node-maintenance named-like-a-cluster")
    cluster.boot("n1", "n2", "n3")
    cluster.wait_until(60, lambda: cluster.operator.is_running(DB, WEB))
    cluster.assert_never(10, lambda: not cluster.operator.is_running(DB, WEB))
