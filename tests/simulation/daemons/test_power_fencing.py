"""Power fencing in simulation: it shortens failovers, safety does not depend on it, and stale answers are ignored."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import pytest

from hacore.core.daemons.crm import Crm
from hacore.core.daemons.power_switching import PowerOffs
from hacore.core.protocol.power_requests import PowerOff
from hacore.core.protocol.properties import RUNS_WHERE_RECORDED
from hacore.core.protocol.tables import crm_table
from hacore_lab.sim import node_links
from hacore_lab.sim.interlock_bypass import without_interlock
from hacore_lab.sim.node_links import MAX_STATUS_S, MAX_SWITCH_S, FenceDevices, fencing_setting
from hacore_lab.sim.node_state import SimProcess
from tests.simulation.daemons.simulated_cluster import SIDS, SimulatedCluster, violates
from tests.simulation.daemons.weakened_variants import without_given
from tests.simulation.tracing import traced_in_long_tests

pytestmark = traced_in_long_tests
OWN_START_S = 0.5


class UnforgottenPowerOffs(PowerOffs):
    def forget(self, nodes: Iterable[str]) -> None:
        pass


class StaleAnswerCrm(Crm):
    """Trusts an old answer about a node, even if the node's lock was written since."""

    table = without_given(crm_table.CRM, "crm.master.take_powered_off_lock", crm_table.LOCK_UNTOUCHED)

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self.power_offs = UnforgottenPowerOffs(self.interlock, self.timing.reboot_s)


def start_with_devices(*behaviours: str, **options: Any) -> tuple[SimulatedCluster, str, str]:
    """A cluster whose nodes have fencing devices; a service that does not run on the master's node, and its node."""
    cluster = SimulatedCluster(**options)
    cluster.set_settings(fencing=fencing_setting(cluster.nodes))
    cluster.sim.fence_devices.behaviours = behaviours
    return cluster, *cluster.find_service_off_master()


@pytest.mark.parametrize("seed", range(3))
def test_working_device_shortens_the_failover(seed: int) -> None:
    cluster, sid, name = start_with_devices("works", seed=seed)
    timing = cluster.timing
    bound_s = timing.failover_with_power_fencing_s(MAX_SWITCH_S + 2 * MAX_STATUS_S)
    assert bound_s < timing.failover_s
    cluster.cut(name)
    assert cluster.wait_for_move(sid, name, 60) <= bound_s + OWN_START_S
    assert cluster.nodes[name].boot_number == 1, "the watchdog had not fired yet"
    assert cluster.list_event_nodes("powered_off") == [name]


@pytest.mark.thorough
@pytest.mark.parametrize("behaviour", ["fails", "hangs"])
@pytest.mark.parametrize(("seed", "is_stuck"), [(0, False), (1, True)])
def test_failing_device_leaves_fencing_to_the_node(behaviour: str, seed: int, is_stuck: bool) -> None:
    cluster, sid, name = start_with_devices(behaviour, seed=seed)
    cluster.services.stuck.update([sid] if is_stuck else [])
    cluster.cut(name)
    assert cluster.wait_for_move(sid, name, 60) <= cluster.timing.failover_s + OWN_START_S
    assert cluster.nodes[name].boot_number == 2
    assert len(cluster.list_event_nodes("power_off_asked")) == 1, "once is enough, its lock standing still"


@pytest.mark.thorough
@pytest.mark.parametrize("behaviours", [(), ("works",)])
def test_healthy_node_is_fenced_by_command(behaviours: tuple[str, ...]) -> None:
    """Devices switch the node off. Without devices its watchdog resets it, and it boots again."""
    cluster = SimulatedCluster()
    if behaviours:
        cluster, *_ = start_with_devices(*behaviours)
    sid, name = cluster.find_service_off_master()
    cluster.give_command(f"fence {name}")
    cluster.wait_until(30, lambda: cluster.has_left(sid, name) and cluster.is_running(*SIDS))
    assert cluster.list_event_nodes("fencing_requested") == [name]
    assert cluster.list_event_nodes("fence_done") == [name]
    cluster.run(60)
    assert cluster.nodes[name].powered == (not behaviours)
    assert cluster.list_event_nodes("fence_done") == [name], "it is fenced once"


def test_node_without_power_is_confirmed_by_its_device() -> None:
    cluster, sid, name = start_with_devices("works")
    cluster.power_off(name)
    cluster.wait_for_move(sid, name, cluster.timing.lock_ttl_s)


def test_node_is_powered_off_only_after_its_mark_is_written() -> None:
    cluster, sid, name = start_with_devices("works")
    marked: list[str] = []
    cluster.on_request(PowerOff, lambda _, request: marked.append(cluster.status["nodes"][request.target]))
    cluster.cut(name)
    cluster.wait_for_move(sid, name, 60)
    assert marked == ["fence"]


@pytest.mark.parametrize("pause_s", [1.0, 4.0, 30.0])
def test_node_powered_on_before_its_lock_is_taken_starts_nothing(pause_s: float) -> None:
    cluster, sid, name = start_with_devices("works")
    cluster.cut(name)

    def power_on(crm: SimProcess) -> None:
        cluster.heal(name)
        cluster.boot(name)
        cluster.sim.pause(crm, pause_s)

    cluster.on_row(f"{cluster.find_master()}/crm", "crm.master.fence_powered_off", power_on)
    cluster.wait_for_reboot(name, 60)
    cluster.wait_for_running(sid, within_s=60)


@pytest.mark.thorough
def test_late_power_off_answer_is_ignored() -> None:
    cluster, sid, name = cut_after_late_power_off()
    assert cluster.list_event_nodes("powered_off") == []
    cluster.wait_for_move(sid, name, 60)


@pytest.mark.thorough
def test_interlock_stops_a_master_that_trusts_a_late_power_off_answer() -> None:
    with without_interlock(), violates("FenceBeforeRecover"):
        cut_after_late_power_off(crm=StaleAnswerCrm)[0].run(60)
    with violates("NeverRefused"):
        cut_after_late_power_off(crm=StaleAnswerCrm)[0].run(60)


def cut_after_late_power_off(**options: Any) -> tuple[SimulatedCluster, str, str]:
    """A slow device: the lock has expired, the node has rejoined, is switched off after all, and rejoins again."""
    cluster, sid, name = start_with_devices("late", seed=2, **options)
    cluster.sim.fence_devices.min_late_s = cluster.timing.lock_ttl_s
    cluster.sim.max_off_time_s = 5.0
    cluster.cut(name)
    cluster.wait_for_move(sid, name, 60)
    cluster.heal(name)
    cluster.wait_until(120, lambda: cluster.list_events("powered_off", "power_off_failed"))
    cluster.run(30)  # the node that was just switched off still counts as online
    cluster.wait_until(60, lambda: cluster.is_running(*SIDS) and set(cluster.status["nodes"].values()) == {"online"})
    cluster.give_command(f"migrate {sid} {name}")
    cluster.wait_for_node(sid, name, 60)
    cluster.sim.fence_devices.behaviours = ("fails",)
    cluster.block_stops(sid)
    cluster.cut(name)
    return cluster, sid, name


def test_false_power_off_answer_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    """The device reports off while the node is on. Nothing can prevent the violation, but the simulation detects it."""
    cluster, _, name = start_with_devices("works")
    cluster.sim.checker.disabled_properties = frozenset({RUNS_WHERE_RECORDED})  # an earlier sign of the violation
    monkeypatch.setattr(FenceDevices, "_switch_off", lambda *_: None)
    monkeypatch.setattr(node_links, "explain_remaining_power", lambda _: "")
    cluster.cut(name)
    with violates("FenceBeforeRecover"):
        cluster.run(60)


def test_lost_master_is_switched_off_before_its_locks_expire() -> None:
    cluster, *_ = start_with_devices("works")
    master, timing = cluster.find_master(), cluster.timing
    cluster.run(2)
    cluster.cut(master)
    cluster.wait_until(timing.lock_ttl_s - timing.round_s, lambda: cluster.list_event_nodes("powered_off") == [master])
