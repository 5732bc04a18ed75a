"""What appears during a start keeps its services on their node, and stops none of them."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.rules import NodeAffinity, ResourceAffinity
from hacore.core.documents.schema import RULES, SETTINGS, Resource, dump
from hacore.core.documents.unowned import unowned_of
from hacore.core.manager.services import ServiceStep
from hacore.core.operations import footprints
from hacore.core.supervision import jobs
from hacore_lab.sim.faults.fault_injection import FaultRun
from hacore_lab.sim.state_checker import ViolationError
from tests.simulation.daemons.simulated_cluster import SimulatedCluster

APP, CONTAINER, MOUNT = "ct:app", "container:app", "mount:/backup"
PATIENCE_S = 60


class LeakingCluster(SimulatedCluster):
    """APP runs on n1, is declared safe to kill, and has left a container there that nothing ends."""

    def __init__(self, *holds: str, is_awaited: bool = True) -> None:
        super().__init__("ct:1")
        self.sim.services.leaking[APP] = CONTAINER
        self.operator.configure(APP, Resource("n1", if_isolated="kill", holds=[*holds]))
        if is_awaited:
            self.wait_until(30, lambda: self.operator.status["services"].get(APP, {}).get("running", False))

    def assert_app_is_left_alone(self) -> None:
        self.assert_never(PATIENCE_S, lambda: self.operator.find_nodes(APP) != ["n1"])
        assert not self.sim.services.driver_calls["stop", "n1", APP, APP]

    def release(self) -> None:
        """Remove the container, and dismiss the warning."""
        self.sim.end_leak(APP)
        self.operator.dismiss(CONTAINER)

    def await_move(self) -> None:
        self.wait_until(PATIENCE_S, lambda: self.operator.find_nodes(APP) not in ([], ["n1"]))

    def await_stop(self) -> None:
        self.operator.request(APP, "stopped")
        self.wait_until(30, lambda: self.operator.service_state(APP) == "stopped")


def list_warned(cluster: SimulatedCluster) -> list[str]:
    return sorted(unowned_of(cluster.sim.store.read(("",))))


def shut_down(policy: str) -> Callable[[LeakingCluster], None]:
    def request(cluster: LeakingCluster) -> None:
        cluster.sim.ends_slow_shutdowns = False
        cluster.sim.write(SETTINGS, {"shutdown_policy": policy})
        cluster.sim.run(2)
        cluster.sim.shut_down("n1", "shutdown")

    return request


MOVES: dict[str, Callable[[LeakingCluster], None]] = {
    "drain": lambda cluster: cluster.operator.give_command("enable-node-maintenance n1"),
    "failback": lambda cluster: cluster.sim.write(RULES, {"rule": dump(NodeAffinity([APP], {"n2": 1}))}),
    "rule": lambda cluster: cluster.sim.write(RULES, {"rule": dump(NodeAffinity([APP], {"n2": 1}, strict=True))}),
    **{f"shutdown with {policy}": shut_down(policy) for policy in ("conditional", "failover", "migrate")},
}


@pytest.mark.thorough
def test_unrelated_mount_during_a_failover_keeps_no_service_down_at_the_next_drain() -> None:
    cluster, sids = SimulatedCluster("ct:1", nodes=3), [f"ct:s{number}" for number in range(40)]
    sim, operator = cluster.sim, cluster.operator
    sim.write(RULES, {"place": dump(NodeAffinity(sids, {"n1": 2, "n2": 1}))})
    sim.write(SETTINGS, {"light_types": "ct", "max_light_workers": 64})
    for sid in sids:
        operator.configure(sid, Resource("n1"))
    cluster.wait_until(PATIENCE_S, lambda: operator.is_running(*sids))
    sim.power_off("n1", "power")
    cluster.wait_until(PATIENCE_S, lambda: len(sim.nodes["n2"].running) > 10)
    sim.nodes["n2"].side_effects.upcoming.append(MOUNT)
    cluster.wait_until(PATIENCE_S, lambda: operator.is_running(*sids))
    sim.run(5)
    warned = {*list_warned(cluster)}
    assert 1 < len(warned) < len(sids)

    operator.give_command("enable-node-maintenance n2")
    cluster.assert_never(PATIENCE_S, lambda: not warned <= sim.nodes["n2"].running)
    assert operator.is_running(*sids)
    assert sim.nodes["n2"].running == warned
    operator.dismiss(MOUNT)
    cluster.wait_until(PATIENCE_S, lambda: operator.is_running(*sids) and not sim.nodes["n2"].running)


@pytest.mark.parametrize("move", MOVES)
def test_move_waits_for_the_operator_and_stops_nothing(move: str) -> None:
    cluster = LeakingCluster()
    MOVES[move](cluster)
    cluster.assert_app_is_left_alone()
    cluster.release()
    cluster.await_move()


@pytest.mark.parametrize("moved", [APP, "ct:1"])
def test_command_is_refused_also_for_a_companion(moved: str) -> None:
    cluster = LeakingCluster()
    cluster.sim.write(RULES, {"rule": dump(ResourceAffinity([APP, "ct:1"], "positive"))})
    cluster.operator.give_command(f"relocate {moved} n2")
    cluster.assert_never(20, lambda: cluster.sim.nodes["n1"].running != {APP, "ct:1"})
    assert f"hacore node dismiss {CONTAINER}" in cluster.operator.status["refusals"][-1]["reason"]


def test_failing_service_is_retried_on_its_node() -> None:
    cluster = LeakingCluster()
    cluster.sim.services.failing.add(APP)
    cluster.sim.services.crash("n1", APP, APP)
    cluster.assert_never(PATIENCE_S, lambda: cluster.operator.resources[APP].node != "n1")
    cluster.sim.services.failing.clear()
    cluster.wait_until(cluster.sim.timing.max_start_pause_s + 10, lambda: cluster.operator.is_running(APP))


def test_stopped_service_is_not_started_elsewhere() -> None:
    cluster = LeakingCluster()
    cluster.await_stop()
    cluster.operator.give_command("relocate ct:app n2")
    cluster.sim.run(5)
    cluster.operator.change_service(APP, "manual-migrate", "n2")
    cluster.operator.request(APP, "started")
    cluster.assert_never(PATIENCE_S, lambda: bool(cluster.operator.find_nodes(APP)))


def test_warning_outlasts_a_restart_of_the_daemons_and_ends_with_its_cause() -> None:
    cluster = LeakingCluster()
    for kind in ("lrm", "crm"):
        cluster.sim.kill(cluster.get_daemon("n1", kind))
    cluster.assert_never(PATIENCE_S, lambda: list_warned(cluster) != [APP])
    cluster.sim.end_leak(APP)
    cluster.wait_until(PATIENCE_S, lambda: not list_warned(cluster))


def test_warning_ends_with_a_reboot() -> None:
    cluster = LeakingCluster()
    cluster.await_stop()
    cluster.sim.shut_down("n1", "reboot")
    cluster.wait_until(PATIENCE_S, lambda: not list_warned(cluster))


def test_warning_ends_with_a_boot_after_which_the_lrm_cannot_work() -> None:
    cluster = LeakingCluster()
    cluster.await_stop()
    cluster.sim.nodes["n1"].has_watchdog = False
    cluster.sim.shut_down("n1", "reboot")
    cluster.wait_until(PATIENCE_S, lambda: not list_warned(cluster))


def test_declared_container_is_no_warning_but_fails_the_stop() -> None:
    cluster = LeakingCluster(CONTAINER)
    assert not list_warned(cluster)
    cluster.operator.request(APP, "stopped")
    cluster.wait_until(30, lambda: cluster.operator.service_state(APP) == "error")


# ------------------------------------------------------------------------- each guard prevents a double run


def move_before_the_warning() -> None:
    cluster = LeakingCluster(is_awaited=False)
    cluster.sim.services.hanging.add(APP)
    cluster.wait_until(30, lambda: cluster.operator.service_state(APP) == "started")
    cluster.wait_until(30, lambda: bool(cluster.sim.nodes["n1"].operations))
    cluster.operator.give_command(f"relocate {APP} n2")
    cluster.wait_until(30, lambda: cluster.operator.service_state(APP) == "relocate")
    assert not list_warned(cluster)
    cluster.sim.run(PATIENCE_S)
    cluster.assert_app_is_left_alone()


def declare_after_the_stop() -> None:
    cluster = LeakingCluster()
    cluster.await_stop()
    cluster.operator.configure(APP, Resource("n1", "stopped", holds=[CONTAINER]))
    cluster.operator.give_command(f"relocate {APP} n2")
    cluster.sim.run(10)
    cluster.operator.request(APP, "started")
    cluster.sim.run(PATIENCE_S)


def isolate_after_the_stop() -> None:
    cluster = LeakingCluster()
    cluster.await_stop()
    cluster.operator.configure("ct:1", Resource("n1", if_isolated="kill"))
    cluster.sim.services.crash("n1", "ct:1", "ct:1")  # after its restart, the container is no veto for this service
    cluster.sim.run(20)
    cluster.sim.cut("n1")
    cluster.operator.request(APP, "started")
    cluster.await_move()


def isolate_without_a_lock() -> None:
    """The node is cut off between the close of its watchdog and the release of its lock."""
    cluster = LeakingCluster()
    cluster.await_stop()
    cluster.operator.give_command("enable-node-maintenance n1")
    cluster.wait_until(PATIENCE_S, lambda: not cluster.sim.nodes["n1"].armed)
    cluster.sim.cut("n1")
    cluster.sim.run(20)
    cluster.operator.request(APP, "started")
    cluster.assert_never(PATIENCE_S, lambda: bool(cluster.operator.find_nodes(APP)))
    cluster.sim.power_off("n1", "an operator makes sure that it is off")
    cluster.operator.confirm_off("n1")
    cluster.await_move()


@pytest.mark.parametrize(
    ("scenario", "owner", "guard", "replacement"),
    [
        (move_before_the_warning, jobs, "list_unexplained", lambda *_: []),
        (declare_after_the_stop, footprints.Footprints, "observe_declared", lambda _: []),
        (isolate_after_the_stop, NodeDuties, "find_unowned", lambda *_: {}),
        (isolate_without_a_lock, ServiceStep, "may_outlast_fencing", False),
    ],
    ids=["worker", "probe", "reset", "released lock"],
)
def test_service_runs_twice_without_a_guard_for_side_effects(
    monkeypatch: pytest.MonkeyPatch, scenario: Callable[[], None], owner: object, guard: str, replacement: object
) -> None:
    scenario()
    monkeypatch.setattr(owner, guard, replacement)
    with pytest.raises(ViolationError, match="SingleOwner"):
        scenario()


@pytest.mark.parametrize("holds", [(), (CONTAINER,)])
def test_isolated_node_is_reset_and_the_service_recovered(holds: tuple[str, ...]) -> None:
    cluster = LeakingCluster(*holds)
    boots = cluster.boot_numbers()
    cluster.sim.cut("n1")
    cluster.await_move()
    assert cluster.boot_numbers()[0] > boots[0] or not cluster.sim.nodes["n1"].powered


@pytest.mark.thorough
@pytest.mark.parametrize("seed", range(4))
def test_random_faults_with_side_effects(seed: int) -> None:
    kinds = ("leak", "unrelated_mount", "crash", "relocate", "maintenance", "shutdown", "request", "cut", "kill")
    FaultRun(seed, fault_kinds=kinds).run()
