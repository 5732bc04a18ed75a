"""What appears during a start keeps its services on their node, and stops none of them."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.resources import Resource
from hacore.core.documents.rules import NodeAffinity
from hacore.core.documents.unowned import unowned_of
from hacore.core.manager.services import ServiceStep
from hacore.core.operations import footprints
from hacore.core.supervision import jobs
from tests.simulation.daemons.simulated_cluster import SimulatedCluster, pin, prefer, together, violates

APP, CONTAINER, MOUNT = "ct:app", "container:app", "mount:/backup"
PATIENCE_S = 60


class LeakingCluster(SimulatedCluster):
    """APP runs on n1, is declared safe to kill, and has left a container there that nothing ends."""

    def __init__(self, *holds: str, is_awaited: bool = True) -> None:
        super().__init__("ct:1")
        self.services.leaking[APP] = CONTAINER
        self.configure(APP, Resource("n1", if_isolated="kill", holds=[*holds]))
        if is_awaited:
            self.wait_until(30, lambda: self.records.get(APP, {}).get("running"))

    def assert_app_is_left_alone(self) -> None:
        self.assert_runs_on(PATIENCE_S, APP, "n1")
        assert not self.services.driver_calls["stop", "n1", APP, APP]

    def release(self) -> None:
        """Remove the container, and dismiss the warning."""
        self.sim.end_leak(APP)
        self.dismiss(CONTAINER)

    def await_move(self) -> None:
        self.wait_for_move(APP, "n1", PATIENCE_S)


def list_warned(cluster: SimulatedCluster) -> list[str]:
    return sorted(unowned_of(cluster.snapshot))


def shut_down(policy: str) -> Callable[[LeakingCluster], None]:
    def request(cluster: LeakingCluster) -> None:
        cluster.sim.ends_slow_shutdowns = False
        cluster.set_settings(shutdown_policy=policy)
        cluster.run(2)
        cluster.shut_down("n1")

    return request


MOVES: dict[str, Callable[[LeakingCluster], None]] = {
    "drain": lambda cluster: cluster.give_command("enable-node-maintenance n1"),
    "failback": lambda cluster: cluster.set_rules(rule=prefer(APP, "n2")),
    "rule": lambda cluster: cluster.set_rules(rule=pin(APP, "n2")),
    **{f"shutdown with {policy}": shut_down(policy) for policy in ("conditional", "failover", "migrate")},
}


@pytest.mark.thorough
def test_unrelated_mount_during_a_failover_keeps_no_service_down_at_the_next_drain() -> None:
    cluster, sids = SimulatedCluster("ct:1"), [f"ct:s{number}" for number in range(40)]
    cluster.set_rules(place=NodeAffinity(sids, {"n1": 2, "n2": 1}))
    cluster.set_settings(light_types="ct", max_light_workers=64)
    cluster.add(*sids, within_s=PATIENCE_S)
    cluster.power_off("n1")
    cluster.wait_until(PATIENCE_S, lambda: len(cluster.nodes["n2"].running) > 10)
    cluster.nodes["n2"].side_effects.upcoming.append(MOUNT)
    cluster.wait_for_running(*sids, within_s=PATIENCE_S)
    cluster.run(5)
    warned = {*list_warned(cluster)}
    assert 1 < len(warned) < len(sids)

    cluster.give_command("enable-node-maintenance n2")
    cluster.assert_never(PATIENCE_S, lambda: not warned <= cluster.nodes["n2"].running)
    assert cluster.is_running(*sids)
    assert cluster.nodes["n2"].running == warned
    cluster.dismiss(MOUNT)
    cluster.wait_until(PATIENCE_S, lambda: cluster.is_running(*sids) and not cluster.nodes["n2"].running)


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
    cluster.set_rules(rule=together(APP, "ct:1"))
    cluster.give_command(f"relocate {moved} n2")
    cluster.assert_never(20, lambda: cluster.nodes["n1"].running != {APP, "ct:1"})
    assert f"hacore node dismiss {CONTAINER}" in cluster.read_refusals()[-1]


def test_failing_service_is_retried_on_its_node() -> None:
    cluster = LeakingCluster()
    cluster.services.failing.add(APP)
    cluster.crash(APP)
    cluster.assert_never(PATIENCE_S, lambda: cluster.resources[APP].node != "n1")
    cluster.services.failing.clear()
    cluster.wait_for_running(APP, within_s=cluster.timing.max_start_pause_s + 10)


def test_stopped_service_is_not_started_elsewhere() -> None:
    cluster = LeakingCluster()
    cluster.stop(APP)
    cluster.give("relocate ct:app n2", 5)
    cluster.change_service(APP, "manual-migrate", "n2")
    cluster.request(APP, "started")
    cluster.assert_runs_on(PATIENCE_S, APP)


def test_warning_outlasts_a_restart_of_the_daemons_and_ends_with_its_cause() -> None:
    cluster = LeakingCluster()
    for kind in ("lrm", "crm"):
        cluster.kill("n1", kind)
    cluster.assert_never(PATIENCE_S, lambda: list_warned(cluster) != [APP])
    cluster.sim.end_leak(APP)
    cluster.wait_until(PATIENCE_S, lambda: not list_warned(cluster))


@pytest.mark.parametrize("can_lrm_work", [True, False])
def test_warning_ends_with_a_reboot(can_lrm_work: bool) -> None:
    cluster = LeakingCluster()
    cluster.stop(APP)
    cluster.nodes["n1"].has_watchdog = can_lrm_work
    cluster.shut_down("n1", "reboot")
    cluster.wait_until(PATIENCE_S, lambda: not list_warned(cluster))


def test_declared_container_is_no_warning_but_fails_the_stop() -> None:
    cluster = LeakingCluster(CONTAINER)
    assert not list_warned(cluster)
    cluster.request(APP, "stopped")
    cluster.wait_for_state(APP, "error")


# ------------------------------------------------------------------------- each guard prevents a double run


def move_before_the_warning() -> None:
    cluster = LeakingCluster(is_awaited=False)
    cluster.services.hanging.add(APP)
    cluster.wait_for_state(APP, "started")
    cluster.wait_until(30, lambda: cluster.nodes["n1"].operations)
    cluster.begin_move(APP, "n2", "relocate")
    assert not list_warned(cluster)
    cluster.run(PATIENCE_S)
    cluster.assert_app_is_left_alone()


def declare_after_the_stop() -> None:
    cluster = LeakingCluster()
    cluster.stop(APP)
    cluster.nodes["n1"].side_effects.is_engine_silent = True  # otherwise the search for copies would end the container
    cluster.configure(APP, Resource("n1", "stopped", holds=[CONTAINER]))
    cluster.give(f"relocate {APP} n2", 10)
    cluster.request(APP, "started")
    cluster.run(PATIENCE_S)


def isolate_after_the_stop() -> None:
    cluster = LeakingCluster()
    cluster.stop(APP)
    cluster.configure("ct:1", Resource("n1", if_isolated="kill"))
    cluster.crash("ct:1")  # after its restart, the container is no veto for this service
    cluster.run(20)
    cluster.cut("n1")
    cluster.request(APP, "started")
    cluster.await_move()


def isolate_without_a_lock() -> None:
    """The node is cut off between the close of its watchdog and the release of its lock."""
    cluster = LeakingCluster()
    cluster.stop(APP)
    cluster.give_command("enable-node-maintenance n1")
    cluster.wait_for_release("n1", PATIENCE_S)
    cluster.cut("n1")
    cluster.run(20)
    cluster.request(APP, "started")
    cluster.assert_runs_on(PATIENCE_S, APP)
    cluster.sim.power_off("n1", "an operator makes sure that it is off")
    cluster.confirm_off("n1")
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
    with violates("SingleOwner"):
        scenario()


@pytest.mark.parametrize("holds", [(), (CONTAINER,)])
def test_isolated_node_is_reset_and_the_service_recovered(holds: tuple[str, ...]) -> None:
    cluster = LeakingCluster(*holds)
    cluster.cut("n1")
    cluster.await_move()
    assert cluster.boot_numbers()[0] > 1 or not cluster.nodes["n1"].powered
