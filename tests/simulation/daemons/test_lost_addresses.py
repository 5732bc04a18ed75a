"""An address that a network manager has removed is put back through the gate, while its service keeps running."""

from collections.abc import Callable
from typing import Any

import pytest

from hacore.core.documents.resources import Resource
from hacore.core.documents.rules import StartOrder
from hacore_lab.sim.cluster_state import RESTORABLE_ADDRESS
from hacore_lab.sim.faults.local_faults import DEFAULT_TIMING
from tests.simulation.daemons.simulated_cluster import SimulatedCluster

SID = "ct:db-with-ip"
APPLICATION = "ct:app"


class AddressCluster(SimulatedCluster):
    """Runs a service with an address on n2, and an application that requires it."""

    def __init__(self, **options: Any) -> None:
        super().__init__(APPLICATION, **options)
        self.configure(SID, Resource("n2", config={"+ip": ["address/24"]}))
        self.wait_for_running(SID, APPLICATION)
        self.set_rules(needs=StartOrder([APPLICATION], [SID], restart=True))
        self.run(20)
        self.services.driver_calls.clear()

    def has_address(self) -> bool:
        return RESTORABLE_ADDRESS in self.services.running_parts("n2", SID)

    def remove_address(self) -> None:
        self.services.crash("n2", SID, RESTORABLE_ADDRESS)

    def list_touched_parts(self, verb: str) -> set[str]:
        return {part for (called, _, _, part), count in self.services.driver_calls.items() if called == verb and count}


@pytest.mark.parametrize("has_store", [True, False])
def test_only_the_address_is_started_however_often_it_is_removed(has_store: bool) -> None:
    cluster = AddressCluster()
    if not has_store:
        cluster.lose_store()
        cluster.run(10)
    for _ in range(cluster.timing.crash_limit + 1):
        cluster.remove_address()
        cluster.wait_until(30, cluster.has_address)
        cluster.run(3)
    cluster.regain_store()
    cluster.run(20)
    assert cluster.list_touched_parts("stop") == cluster.list_touched_parts("start") == {RESTORABLE_ADDRESS}
    assert cluster.show(SID).running


@pytest.mark.parametrize("is_address_removed", [False, True])
@pytest.mark.parametrize("delay_s", [0, 2, 4])
def test_link_that_is_down_for_less_than_the_outage_restarts_nothing(delay_s: int, is_address_removed: bool) -> None:
    cluster = AddressCluster(timing=DEFAULT_TIMING)
    cluster.run(delay_s)
    cluster.services.unplugged.add("n2")
    cluster.inject("n2", SID, "start", "fails", RESTORABLE_ADDRESS)
    if is_address_removed:
        cluster.remove_address()
    cluster.run(cluster.timing.outage_s - 0.1)
    cluster.services.unplugged.clear()
    cluster.services.faults.operations.clear()
    cluster.run(30)
    assert cluster.list_touched_parts("stop") == ({RESTORABLE_ADDRESS} if is_address_removed else set())
    assert cluster.has_address()
    assert cluster.show(SID).running


def test_link_that_stays_down_is_shown_and_moves_the_service() -> None:
    cluster = AddressCluster(timing=DEFAULT_TIMING)
    cluster.services.unplugged.add("n2")
    cluster.inject("n2", SID, "start", "fails", RESTORABLE_ADDRESS)
    cluster.wait_until(cluster.timing.outage_s, lambda: "its network link is down" in str(cluster.read_status()))
    cluster.wait_for_recovery(SID, "n2", 40)


def test_address_waits_for_the_restart_delay_and_status_shows_that() -> None:
    cluster = AddressCluster()
    cluster.change(SID, restart_delay_s=60)
    cluster.run(5)
    cluster.remove_address()
    cluster.assert_never(50, cluster.has_address)
    shown = cluster.show(SID)
    assert (shown.running, [member.state == "running" for member in shown.members]) == (False, [False, True])
    cluster.wait_until(30, cluster.has_address)
    cluster.run(20)
    assert cluster.list_touched_parts("stop") == {RESTORABLE_ADDRESS}


@pytest.mark.parametrize("leave_alone", [AddressCluster.disarm, lambda cluster: cluster.change(SID, state="ignored")])
def test_address_is_not_put_back_while_paused_or_unmanaged(leave_alone: Callable[[AddressCluster], None]) -> None:
    cluster = AddressCluster()
    leave_alone(cluster)
    cluster.run(10)
    cluster.remove_address()
    cluster.assert_never(40, cluster.has_address)


def test_address_is_not_put_back_without_a_lease() -> None:
    cluster = AddressCluster()
    cluster.change(SID, restart_delay_s=2 * cluster.timing.lock_ttl_s)
    cluster.run(5)
    cluster.remove_address()
    cluster.cut("n2")
    cluster.assert_never(4 * cluster.timing.lock_ttl_s, cluster.has_address)
    assert cluster.is_running_elsewhere(SID, "n2")


def test_service_moves_if_its_address_cannot_be_put_back() -> None:
    cluster = AddressCluster()
    cluster.inject("n2", SID, "start", "fails", RESTORABLE_ADDRESS)
    cluster.remove_address()
    cluster.wait_for_move(SID, "n2", 60)
