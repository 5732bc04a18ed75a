"""The master's own moves wait for a timer's job. An operator's move, a shutdown and a recovery do not."""

from collections.abc import Callable

import pytest

from hacore.admin.api import cluster_goals, goals
from hacore.admin.api.cluster import Planner
from hacore.admin.explain.cluster_view import ClusterView
from hacore.core.documents.document_codec import dump
from hacore.core.documents.rules import StartOrder
from hacore.core.documents.timer_records import TimerRecord, timer_key
from hacore.core.findings.codes import WarningCode
from tests.simulation.daemons.simulated_cluster import SimulatedCluster, prefer, together

pytestmark = pytest.mark.thorough
TIMER, DB = "unit:dump.timer", "ct:db"
WATCH_S = 90.0


class DumpingCluster(SimulatedCluster):
    """TIMER and DB run on n1, and the timer's job runs."""

    def __init__(self) -> None:
        super().__init__(TIMER)
        self.add(DB)
        self.run(5)
        self.report_job(TIMER)

    def report_job(self, delayed_service: str) -> None:
        record = TimerRecord("dump.service", "n1", 100.0, None, delayed_service=delayed_service)
        self.sim.write(timer_key(TIMER), dump(record))

    def list_advice(self) -> list[str]:
        waits = (warning for warning in self.read_status().warnings if warning.code is WarningCode.WAITS_FOR_OPERATION)
        return [command for wait in waits for command in wait.commands]


Cause = Callable[[DumpingCluster], object]


def rebalance(cluster: DumpingCluster) -> None:
    cluster.change(DB, rebalance=False, memory="1G")
    cluster.change(TIMER, memory="1G")
    cluster.set_memory(n1=4 << 30, n2=4 << 30, n3=4 << 30)
    cluster.set_settings(scheduler="static", rebalance=True)


def drain(cluster: DumpingCluster) -> None:
    cluster.set_rules(pair=together(TIMER, DB))
    cluster.give_command("enable-node-maintenance n1")


def fail_back_required(cluster: DumpingCluster) -> None:
    cluster.set_rules(home=prefer(DB, "n2"), order=StartOrder([TIMER], [DB], restart=True))


AUTOMATIC: dict[str, tuple[Cause, str]] = {
    "failback": (lambda cluster: cluster.set_rules(home=prefer(TIMER, "n2")), TIMER),
    "companion": (lambda cluster: cluster.set_rules(home=prefer(DB, "n2"), pair=together(TIMER, DB)), DB),
    "required": (fail_back_required, DB),
    "drain": (drain, TIMER),
    "rebalance": (rebalance, TIMER),
}


@pytest.mark.parametrize("name", AUTOMATIC)
def test_automatic_move_waits_for_the_job(name: str) -> None:
    cluster = DumpingCluster()
    cause, moved = AUTOMATIC[name]
    cause(cluster)
    cluster.assert_never(WATCH_S, lambda: cluster.list_events("service_stopping"))
    cluster.report_job("")
    cluster.wait_for_recovery(moved, "n1", WATCH_S)


@pytest.mark.parametrize("name", ["failback", "companion", "required", "drain"])
def test_advice_ends_the_wait(name: str) -> None:
    cluster = DumpingCluster()
    cause, moved = AUTOMATIC[name]
    cause(cluster)
    cluster.run(20)
    cluster.give_command(cluster.list_advice()[0].replace("move", "migrate"))
    cluster.wait_for_recovery(moved, "n1", 60)


def test_job_alone_is_no_warning_and_delays_no_other_service() -> None:
    cluster = DumpingCluster()
    cluster.set_rules(home=prefer(DB, "n2"))
    cluster.wait_for_recovery(DB, "n1")
    assert not cluster.list_advice()


@pytest.mark.safety
def test_drain_is_planned_and_awaited_as_usual() -> None:
    cluster = DumpingCluster()
    assert Planner(cluster.snapshot).drain("n1").is_possible
    drain(cluster)
    cluster.run(20)
    obstacle = next(cluster_goals.drain_node("n1", ClusterView(cluster.snapshot, cluster.sim.now)))
    assert isinstance(obstacle, goals.Obstacle)
    assert obstacle.kind is goals.ObstacleKind.WORK


def shut_down(cluster: DumpingCluster) -> None:
    cluster.set_settings(shutdown_policy="migrate")
    cluster.run(5)
    cluster.shut_down("n1")


def fail_companion(cluster: DumpingCluster) -> None:
    cluster.set_rules(pair=together(TIMER, DB))
    cluster.inject("n1", DB, "start", "fails")
    cluster.crash(DB)


@pytest.mark.parametrize("cause", [lambda cluster: cluster.power_off("n1"), shut_down, fail_companion])
def test_recovery_and_shutdown_do_not_wait(cause: Cause) -> None:
    cluster = DumpingCluster()
    cause(cluster)
    cluster.wait_for_recovery(TIMER, "n1", WATCH_S)
