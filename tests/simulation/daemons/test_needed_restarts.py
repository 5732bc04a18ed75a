"""A service needs a restart for as long as it runs with an old configuration, and hacore never begins one for that."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from hacore.core.protocol.worker_requests import Start, Stop
from tests.simulation.daemons.simulated_cluster import SimulatedCluster

GUEST = "guest:vm1"


def wait_until_settled(cluster: SimulatedCluster) -> None:
    cluster.wait_until(60, lambda: cluster.records.get(GUEST, {}).get("running") and cluster.is_running(GUEST))
    cluster.run(3)


def migrate(cluster: SimulatedCluster) -> None:
    cluster.move(GUEST, "n2", verb="migrate")


def migrate_twice(cluster: SimulatedCluster) -> None:
    migrate(cluster)
    wait_until_settled(cluster)
    cluster.move(GUEST, "n3", verb="migrate")


def migrate_by_hand(cluster: SimulatedCluster) -> None:
    cluster.stop_by_hand(GUEST, "n1")
    cluster.services.owners[GUEST] = "n2"
    cluster.start_by_hand(GUEST, "n2")


def manage_again(cluster: SimulatedCluster) -> None:
    cluster.request(GUEST, "ignored")
    cluster.wait_until(30, lambda: GUEST not in cluster.records)
    cluster.run(3)
    cluster.request(GUEST, "started")


def hand_over(cluster: SimulatedCluster) -> None:
    cluster.disarm("ignore")
    cluster.give_command("arm-ha")


def migrate_during_pause(cluster: SimulatedCluster) -> None:
    cluster.disarm("ignore")
    migrate_by_hand(cluster)
    cluster.change(GUEST, node="n2")
    cluster.give_command("arm-ha")


def freeze(cluster: SimulatedCluster) -> None:
    cluster.update_lrm("n1")
    cluster.wait_for_state(GUEST, "freeze")


def kill_lrm(cluster: SimulatedCluster) -> None:
    cluster.kill("n1", "lrm")
    cluster.run(8)


def replace_master(cluster: SimulatedCluster) -> None:
    master = cluster.find_master()
    cluster.nodes[master].disabled_daemons.add("crm")
    cluster.kill(master, "crm")
    cluster.wait_until(60, lambda: cluster.find_master() not in {"", master})


@pytest.mark.parametrize(
    "event",
    [
        migrate,
        migrate_twice,
        migrate_by_hand,
        manage_again,
        hand_over,
        migrate_during_pause,
        freeze,
        kill_lrm,
        replace_master,
    ],
)
def test_restart_stays_needed_until_the_next_start(event: Callable[[SimulatedCluster], None]) -> None:
    cluster = SimulatedCluster(GUEST)
    wait_until_settled(cluster)
    cluster.change(GUEST, config={"setting": "new"}, version=1)
    cluster.record_calls(Start)
    event(cluster)
    wait_until_settled(cluster)
    assert (cluster.show(GUEST).restart, cluster.calls) == ("needed", [])
    cluster.crash(GUEST)
    cluster.wait_until(30, lambda: cluster.calls)
    wait_until_settled(cluster)
    assert cluster.show(GUEST).restart is None


@pytest.mark.parametrize("event", [migrate, manage_again, hand_over])
def test_service_that_was_started_with_its_change_needs_no_restart(event: Callable[[SimulatedCluster], None]) -> None:
    cluster = SimulatedCluster(GUEST)
    cluster.stop(GUEST)
    cluster.change(GUEST, config={"setting": "new"}, version=1, state="started")
    wait_until_settled(cluster)
    event(cluster)
    wait_until_settled(cluster)
    assert cluster.show(GUEST).restart is None


def test_adoption_does_not_repeat_an_earlier_restart() -> None:
    cluster = SimulatedCluster(GUEST)
    wait_until_settled(cluster)
    cluster.change(GUEST, version=1, restart_version=1)
    cluster.run(8)
    cluster.change(GUEST, config={"setting": "new"}, version=2)
    cluster.record_calls(Start | Stop)
    manage_again(cluster)
    wait_until_settled(cluster)
    assert (cluster.show(GUEST).restart, cluster.calls) == ("needed", [])
