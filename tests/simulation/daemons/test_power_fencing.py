"""Power fencing in simulation: it shortens failovers, safety does not depend on it, and stale answers are ignored."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

import pytest

from hacore.core.daemons.crm import Crm, PowerOffs
from hacore.core.documents.schema import SETTINGS
from hacore.core.protocol.requests import PowerOff, Request, RowFired
from hacore.core.protocol.tables import crm_table
from hacore_lab.sim.node_links import MAX_STATUS_S, MAX_SWITCH_S, fencing_setting
from hacore_lab.sim.node_state import Node, SimProcess
from hacore_lab.sim.state_checker import ViolationError
from tests.simulation.daemons.simulated_cluster import SIDS, SimulatedCluster
from tests.simulation.daemons.weakened_variants import without_given
from tests.simulation.tracing import traced_in_long_tests

pytestmark = traced_in_long_tests
OWN_START_S = 0.5


class UnforgottenPowerOffs(PowerOffs):
    def forget(self, nodes: Iterable[str]) -> None:
        pass


class StaleAnswerCrm(Crm):
    """Trusts an old answer about a node, even if the node's lock was written since."""

    table = crm_table.CRM.replace_rows(
        {
            "crm.master.take_powered_off_lock": without_given(
                crm_table.CRM, "crm.master.take_powered_off_lock", crm_table.LOCK_UNTOUCHED
            )
        }
    )

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self.power_offs = UnforgottenPowerOffs(self.timing.reboot_s)


def start_with_devices(
    *behaviours: str, seed: int = 1, options: Mapping[str, Any] | None = None
) -> tuple[SimulatedCluster, str, str]:
    """A cluster whose nodes have fencing devices; a service that does not run on the master's node, and its node."""
    cluster = SimulatedCluster(seed=seed, **(options or {}))
    cluster.sim.write(SETTINGS, {"fencing": fencing_setting(cluster.sim.nodes)})
    cluster.sim.handler.fence_devices.behaviours = behaviours
    return cluster, *cluster.find_service_not_on(cluster.operator.find_master())


def has_moved(cluster: SimulatedCluster, sid: str, name: str) -> bool:
    return cluster.operator.find_nodes(sid) not in ([], [name])


def nodes_in_events(cluster: SimulatedCluster, event: str) -> list[str]:
    """The nodes for which this event was reported."""
    return [entry["node"] for entry in cluster.sim.events.entries if entry["event"] == event]


@pytest.mark.parametrize("seed", range(3))
def test_working_device_shortens_the_failover(seed: int) -> None:
    cluster, sid, name = start_with_devices("works", seed=seed)
    timing = cluster.sim.timing
    bound_s = timing.failover_with_power_fencing_s(MAX_SWITCH_S + 2 * MAX_STATUS_S)
    assert bound_s < timing.failover_s
    cluster.sim.cut(name)
    assert cluster.wait_until(60, lambda: has_moved(cluster, sid, name)) <= bound_s + OWN_START_S
    assert cluster.sim.nodes[name].boot_number == 1, "the watchdog had not fired yet"
    assert nodes_in_events(cluster, "powered_off") == [name]


@pytest.mark.thorough
@pytest.mark.parametrize("behaviour", ["fails", "hangs"])
@pytest.mark.parametrize(("seed", "is_stuck"), [(0, False), (1, True)])
def test_failing_device_leaves_fencing_to_the_node(behaviour: str, seed: int, is_stuck: bool) -> None:
    cluster, sid, name = start_with_devices(behaviour, seed=seed)
    cluster.sim.services.stuck.update([sid] if is_stuck else [])
    cluster.sim.cut(name)
    assert cluster.wait_until(60, lambda: has_moved(cluster, sid, name)) <= cluster.sim.timing.failover_s + OWN_START_S
    assert cluster.sim.nodes[name].boot_number == 2
    assert len(nodes_in_events(cluster, "power_off_asked")) == 1, "once is enough, its lock standing still"


@pytest.mark.thorough
@pytest.mark.parametrize("behaviours", [(), ("works",)])
def test_healthy_node_is_fenced_by_command(behaviours: tuple[str, ...]) -> None:
    """Devices switch the node off. Without devices its watchdog resets it, and it boots again."""
    cluster = SimulatedCluster()
    if behaviours:
        cluster, *_ = start_with_devices(*behaviours)
    sid, name = cluster.find_service_not_on(cluster.operator.find_master())
    cluster.operator.give_command(f"fence {name}")
    cluster.wait_until(30, lambda: has_moved(cluster, sid, name) and cluster.operator.is_running(*SIDS))
    assert nodes_in_events(cluster, "fencing_requested") == [name]
    assert nodes_in_events(cluster, "fence_done") == [name]
    cluster.sim.run(60)
    assert cluster.sim.nodes[name].powered == (not behaviours)
    assert nodes_in_events(cluster, "fence_done") == [name], "it is fenced once"


def test_node_without_power_is_confirmed_by_its_device() -> None:
    cluster, sid, name = start_with_devices("works")
    cluster.sim.power_off(name, "power")
    cluster.wait_until(cluster.sim.timing.lock_ttl_s, lambda: has_moved(cluster, sid, name))


def test_node_is_powered_off_only_after_its_mark_is_written() -> None:
    cluster, sid, name = start_with_devices("works")
    marked: list[str] = []

    def record_mark(_: SimProcess, request: Request[Any]) -> None:
        if isinstance(request, PowerOff):
            marked.append(cluster.operator.status["nodes"][request.target])

    cluster.sim.before_request = record_mark
    cluster.sim.cut(name)
    cluster.wait_until(60, lambda: has_moved(cluster, sid, name))
    assert marked == ["fence"]


@pytest.mark.parametrize("pause_s", [1.0, 4.0, 30.0])
def test_node_powered_on_before_its_lock_is_taken_starts_nothing(pause_s: float) -> None:
    cluster, sid, name = start_with_devices("works")
    cluster.sim.cut(name)

    def interfere(process: SimProcess, request: Request[Any]) -> None:
        if isinstance(request, RowFired) and request.row == "crm.master.fence_powered_off":
            cluster.sim.before_request = lambda _, __: None
            cluster.sim.heal(name)
            cluster.sim.boot(name)
            cluster.sim.pause(process, pause_s)

    cluster.sim.before_request = interfere
    cluster.wait_until(60, lambda: cluster.sim.nodes[name].boot_number == 2)
    cluster.wait_until(60, lambda: cluster.operator.is_running(sid))


@pytest.mark.thorough
@pytest.mark.parametrize("trusts_stale_answers", [False, True])
def test_late_power_off_answer_is_ignored(trusts_stale_answers: bool) -> None:
    """A slow device: the lock has expired, the node has rejoined, is switched off after all, and rejoins again."""
    options = {"crm": StaleAnswerCrm} if trusts_stale_answers else {}
    cluster, sid, name = start_with_devices("late", seed=2, options=options)
    cluster.sim.max_off_time_s = 5.0
    cluster.sim.cut(name)
    cluster.wait_until(60, lambda: has_moved(cluster, sid, name))
    cluster.sim.heal(name)
    cluster.wait_until(
        120, lambda: bool(nodes_in_events(cluster, "powered_off") or nodes_in_events(cluster, "power_off_failed"))
    )
    cluster.sim.run(30)  # the node that was just switched off still counts as online
    cluster.wait_until(
        60, lambda: cluster.operator.is_running(*SIDS) and set(cluster.operator.status["nodes"].values()) == {"online"}
    )
    cluster.operator.give_command(f"migrate {sid} {name}")
    cluster.wait_until(60, lambda: cluster.operator.find_nodes(sid) == [name])
    cluster.sim.handler.fence_devices.behaviours = ("fails",)
    cluster.sim.services.stuck.add(sid)
    cluster.sim.cut(name)
    if trusts_stale_answers:
        with pytest.raises(ViolationError, match="FenceBeforeRecover"):
            cluster.sim.run(60)
    else:
        assert nodes_in_events(cluster, "powered_off") == []
        cluster.wait_until(60, lambda: has_moved(cluster, sid, name))


def test_false_power_off_answer_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    """The device reports off while the node is on. Nothing can prevent the violation, but the simulation detects it."""
    cluster, _, name = start_with_devices("works")
    power = cluster.sim.handler.fence_devices

    def keep_on(_: Node) -> None: ...

    def report_off(process: SimProcess, request: PowerOff, _: str) -> None:
        power._report(process, request, "", 0.0)

    monkeypatch.setattr(power, "_switch_off", keep_on)
    monkeypatch.setattr(power, "_verify", report_off)
    cluster.sim.cut(name)
    with pytest.raises(ViolationError, match="FenceBeforeRecover"):
        cluster.sim.run(60)


def test_lost_master_is_switched_off_before_its_locks_expire() -> None:
    cluster, *_ = start_with_devices("works")
    master, timing = cluster.operator.find_master(), cluster.sim.timing
    cluster.sim.run(2)
    cluster.sim.cut(master)
    cluster.wait_until(timing.lock_ttl_s - timing.round_s, lambda: nodes_in_events(cluster, "powered_off") == [master])
