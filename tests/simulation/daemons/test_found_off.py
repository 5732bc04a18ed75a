"""A machine whose devices report off after a missed renewal is recovered at once, on the usual path."""

from __future__ import annotations

from typing import Any

import pytest

from hacore.core.evidence.reset import Device
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.power_requests import PowerOff, QueryPower
from hacore.node.config.store_backends import EtcdBackend
from hacore_lab.sim.node_links import MAX_STATUS_S, MAX_SWITCH_S, fencing_setting
from tests.simulation.daemons.simulated_cluster import SimulatedCluster, list_seeds
from tests.simulation.tracing import traced_in_long_tests

pytestmark = traced_in_long_tests
TIMING = Timing.from_settings(EtcdBackend.timing)
DEVICE_S = MAX_SWITCH_S + 4 * MAX_STATUS_S
"""The longest query, and the longest power-off."""
START_S = 0.5


class DeviceCluster(SimulatedCluster):
    """A cluster with etcd's timing and fence devices. ``queries`` has the asking and the asked node of each query."""

    def __init__(self, behaviour: str = "works", **options: Any) -> None:
        super().__init__(timing=TIMING, **options)
        self.set_settings(fencing=fencing_setting(self.nodes))
        self.sim.fence_devices.behaviours = [behaviour]
        self.run(3 + self.sim.rng.uniform(0, TIMING.heartbeat_s))
        self.queries: list[tuple[str, str]] = []
        self.on_request(QueryPower, lambda crm, request: self.queries.append((crm.node.name, request.target)))


@pytest.mark.parametrize("seed", list_seeds(10, quick=2))
@pytest.mark.parametrize("is_master", [False, True])
def test_machine_that_is_off_is_recovered_after_one_missed_renewal(seed: int, is_master: bool) -> None:
    cluster = DeviceCluster(seed=seed)
    name = cluster.find_master() if is_master else cluster.find_service_off_master()[1]
    sid = min(cluster.nodes[name].running)
    cluster.power_off(name)
    # Simulated daemons take no turns, so a CRM may see the last renewal a whole round late.
    cluster.wait_for_move(sid, name, TIMING.offline_s + DEVICE_S + START_S)
    steps = ["found_off", "fence_started", "power_off_asked", "powered_off", "fence_done"]
    assert cluster.list_events(*steps) == steps
    assert [target for _, target in cluster.queries].count(name) == 1
    cluster.assert_never(TIMING.failover_s, lambda: cluster.status["nodes"][name] == "online")


@pytest.mark.parametrize("behaviour", ["fails", "hangs", "was never on"])
def test_answer_that_is_no_evidence_shortens_nothing(behaviour: str) -> None:
    cluster = DeviceCluster(behaviour)
    if behaviour == "was never on":
        cluster.sim.fence_devices.behaviours = ["works"]
        cluster.sim.fence_devices.device = Device("fence_ipmilan", is_off_credible=False)
    sid, name = cluster.find_service_off_master()
    cluster.power_off(name)
    cluster.assert_state(TIMING.offline_delay_s - TIMING.heartbeat_s, sid, "started")
    assert 1 <= len(cluster.queries) <= (1 if behaviour == "hangs" else 4)
    cluster.wait_for_move(sid, name)


def test_machine_that_goes_off_after_a_hang_is_found_by_a_later_query() -> None:
    cluster = DeviceCluster()
    _, name = cluster.find_service_off_master()
    cluster.cut(name)
    cluster.wait_until(10, lambda: cluster.queries)
    cluster.run(2 * MAX_STATUS_S)
    cluster.power_off(name)
    cluster.wait_until(TIMING.heartbeat_s + 2 * MAX_STATUS_S, lambda: cluster.list_events("found_off"))


def test_off_from_before_an_outage_does_not_cut_the_power_of_a_machine_that_has_booted() -> None:
    cluster = DeviceCluster()
    sid, name = cluster.find_service_off_master()
    cluster.power_off(name)
    cluster.wait_until(10, lambda: cluster.queries)
    cluster.lose_store()
    cluster.run(2 * MAX_STATUS_S)
    cluster.boot(name)
    cluster.run(10)
    cluster.on_request(PowerOff, lambda *_: pytest.fail("the machine is on again"))
    cluster.regain_store(*cluster.nodes.keys() - {name})
    cluster.run(3)
    cluster.regain_store(name)
    cluster.wait_for_start(sid, name)


@pytest.mark.thorough
def test_no_device_is_asked_while_the_store_is_down() -> None:
    cluster = DeviceCluster()
    cluster.lose_store()
    cluster.run(30)
    assert cluster.queries == []
    cluster.regain_store()
    cluster.run(30)
    assert len(cluster.queries) == len({*cluster.queries})


@pytest.mark.thorough
def test_no_device_is_asked_about_a_node_that_works_or_has_shut_down() -> None:
    cluster = DeviceCluster()
    cluster.run(60)
    _, name = cluster.find_service_off_master()
    cluster.shut_down(name)
    cluster.wait_for_power_off(name, 60)
    cluster.run(30)
    assert cluster.queries == []


@pytest.mark.thorough
def test_no_device_is_asked_while_the_store_takes_no_writes() -> None:
    cluster = DeviceCluster()
    for node in cluster.nodes.values():
        node.store_is_full = True
    cluster.run(TIMING.offline_s)
    cluster.queries.clear()
    cluster.power_off(cluster.find_service_off_master()[1])
    cluster.run(TIMING.offline_s)
    assert cluster.queries == []


def test_node_whose_crm_still_writes_heartbeats_is_asked_at_most_once() -> None:
    cluster = DeviceCluster()
    _, name = cluster.find_service_off_master()
    cluster.pause(name, "lrm", TIMING.outage_s)
    cluster.run(TIMING.outage_s)
    assert len(cluster.queries) <= 1
