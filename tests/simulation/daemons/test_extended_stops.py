"""Which stops may outlast their timeout while they work, and that no other deadline ends them."""

from collections.abc import Callable
from math import inf

import pytest

from hacore.admin.api import cluster_goals, goals
from hacore.admin.explain.cluster_view import ClusterView
from hacore.core.documents.rules import StartOrder
from hacore.core.findings.codes import WarningCode
from hacore.core.supervision.part_machine import PartTask
from hacore_lab.sim.simulated_parts import SimulatedSupervision
from tests.simulation.daemons.simulated_cluster import SimulatedCluster, prefer

pytestmark = pytest.mark.thorough
DB, OTHER, NEIGHBOR = "ct:db", "ct:other", "ct:neighbor"
SAVE_S = 200.0
"""Much longer than ``hang_limit``, and than a failover."""
MAX_RECOVERY_S = 90.0


class SavingCluster(SimulatedCluster):
    """DB and NEIGHBOR run on n1. The stop of DB works for SAVE_S, unless it may not be extended for so long."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        super().__init__(DB, OTHER)
        self.sim.needs_majority = True
        self.sim.ends_slow_shutdowns = False
        self.set_settings(recover_stuck=True, hang_limit_s=30)
        self.add(NEIGHBOR)
        self.change(DB, fence_if_stuck=True)
        self.run(5)
        find_usual_delay_s = SimulatedSupervision._find_delay_s

        def find_delay_s(supervision: SimulatedSupervision, task: PartTask) -> float:
            supervisor = supervision.services.get(DB)
            if (task.part, task.kind) != (DB, "stop") or not (supervisor and supervisor.stops):
                return find_usual_delay_s(supervision, task)
            supervisor.stops[DB].own_limit_s = inf
            return min(SAVE_S, supervisor.stops[DB].max_duration_s)

        monkeypatch.setattr(SimulatedSupervision, "_find_delay_s", find_delay_s)

    def list_advice(self) -> list[str]:
        waits = (warning for warning in self.read_status().warnings if warning.code is WarningCode.WAITS_FOR_OPERATION)
        return [command for wait in waits for command in wait.commands]

    def require(self, dependent: str, required: str) -> None:
        self.set_rules(order=StartOrder([dependent], [required], SAVE_S / 4, restart=True))
        self.run(8)

    def wait_for_kill(self) -> None:
        self.wait_until(MAX_RECOVERY_S, lambda: DB not in self.nodes["n1"].running)


Cause = Callable[[SavingCluster], object]


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> SavingCluster:
    return SavingCluster(monkeypatch)


def stop_required(cluster: SavingCluster) -> None:
    cluster.require(DB, OTHER)
    cluster.request(OTHER, "stopped")


def shut_down(policy: str, how: str) -> Cause:
    def request(cluster: SavingCluster) -> None:
        cluster.set_settings(recover_stuck=True, hang_limit_s=30, shutdown_policy=policy)
        cluster.run(5)
        cluster.shut_down("n1", how)

    return request


PLANNED: dict[str, Cause] = {
    "stop": lambda cluster: cluster.request(DB, "stopped"),
    "move": lambda cluster: cluster.give_command(f"relocate {DB} n3"),
    "restart": lambda cluster: cluster.change(DB, version=1, restart_version=1),
    "drain": lambda cluster: cluster.give_command("enable-node-maintenance n1"),
    "failback": lambda cluster: cluster.set_rules(home=prefer(DB, "n3")),
    "stop of a required service": stop_required,
    "shutdown of the cluster": lambda cluster: cluster.give_command("shutdown-cluster"),
    "shutdown with moves": shut_down("migrate", "shutdown"),
    "shutdown with failover": shut_down("failover", "shutdown"),
    "reboot with freeze": shut_down("freeze", "reboot"),
}


@pytest.mark.parametrize("cause", PLANNED)
def test_planned_stop_is_shown_and_may_finish(cluster: SavingCluster, cause: str) -> None:
    PLANNED[cause](cluster)
    cluster.assert_runs_on(SAVE_S - 30, DB, "n1")
    assert cluster.list_advice() == [f"set {DB} --stop-timeout 0s"]
    cluster.wait_until(120, lambda: DB not in cluster.nodes["n1"].running)
    cluster.wait_until(30, lambda: not cluster.list_advice())
    assert not cluster.list_events("fence_started", "evacuation_started", "stop_failed", "reset_needed")


@pytest.mark.parametrize("cause", PLANNED)
def test_stop_timeout_ends_the_wait(cluster: SavingCluster, cause: str) -> None:
    PLANNED[cause](cluster)
    cluster.wait_until(60, cluster.list_advice)
    cluster.change(DB, config={**cluster.resources[DB].config, "stop_timeout_s": 0})
    cluster.wait_for_kill()


def test_required_service_runs_until_the_save_has_ended(cluster: SavingCluster) -> None:
    stop_required(cluster)
    cluster.assert_runs_on(SAVE_S - 30, OTHER, "n2")
    cluster.wait_for_state(OTHER, "stopped", 120)


def test_shutdown_command_keeps_waiting(cluster: SavingCluster) -> None:
    cluster.give_command("shutdown-cluster")
    cluster.wait_until(60, cluster.list_advice)
    obstacle = next(cluster_goals.stop_all_services(ClusterView(cluster.snapshot, cluster.sim.now)))
    assert isinstance(obstacle, goals.Obstacle)
    assert obstacle.kind is goals.ObstacleKind.WORK


def test_lost_lease_is_not_extended_for_a_stop(cluster: SavingCluster) -> None:
    cluster.give_command(f"relocate {DB} n3")
    cluster.wait_until(60, cluster.list_advice)
    cluster.cut("n1")
    cluster.wait_for_recovery(DB, "n1", MAX_RECOVERY_S)


def test_cleanup_after_a_failure_is_not_extended(cluster: SavingCluster) -> None:
    cluster.crash(DB)
    cluster.wait_for_running(DB, within_s=MAX_RECOVERY_S)


@pytest.mark.parametrize("fail", [lambda cluster: cluster.crash(OTHER), lambda cluster: cluster.power_off("n2")])
def test_dependent_of_a_failed_service_is_not_extended(cluster: SavingCluster, fail: Cause) -> None:
    cluster.require(DB, OTHER)
    fail(cluster)
    cluster.wait_for_kill()


def test_evacuation_ends_the_extension(cluster: SavingCluster) -> None:
    cluster.give_command(f"relocate {DB} n3")
    cluster.wait_until(60, cluster.list_advice)
    cluster.inject("n1", NEIGHBOR, "stop", "fails")
    cluster.crash(NEIGHBOR)
    cluster.wait_for_recovery(NEIGHBOR, "n1", 2 * MAX_RECOVERY_S)
