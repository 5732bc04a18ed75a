"""The real daemons on simulated hardware: single faults, and weakened daemons that must fail."""

from __future__ import annotations

from collections import Counter
from functools import partial
from typing import Any

import pytest
from msgspec.structs import replace

from hacore.core.daemons.crm import Crm
from hacore.core.documents.lrm_status import lrm_of
from hacore.core.protocol.requests import Request
from hacore.core.protocol.worker_requests import Start
from hacore_lab.sim.faults.fault_injection import FaultInjector, FaultRun
from hacore_lab.sim.interlock_bypass import without_interlock
from hacore_lab.sim.node_state import SimProcess
from hacore_lab.sim.operators import Operator
from hacore_lab.sim.simulator import Simulator
from tests.simulation.daemons.interlock_protection import protected_by_interlock
from tests.simulation.daemons.simulated_cluster import (
    SIDS,
    SimulatedCluster,
    delay_renewal_answer,
    pause_former_master,
    violates,
)
from tests.simulation.daemons.weakened_variants import BlindFencingCrm, DeadlineFromKeepaliveLrm, TokenlessCrm
from tests.simulation.tracing import traced_in_long_tests

pytestmark = traced_in_long_tests
START_S = 0.5
"""The maximum duration of a service's start."""


@pytest.mark.parametrize("seed", range(3))
def test_failover(seed: int) -> None:
    cluster = SimulatedCluster(seed=seed)
    sid, name = cluster.find_service_off_master()
    cluster.power_off(name)
    assert cluster.wait_for_running(sid, within_s=60) <= cluster.timing.failover_s + START_S


@pytest.mark.parametrize("seed", range(3))
def test_failover_of_the_masters_node(seed: int) -> None:
    cluster = SimulatedCluster(seed=seed)
    name = cluster.find_master()
    (sid,) = (sid for sid in SIDS if cluster.find_nodes(sid) == [name])
    cluster.power_off(name)
    assert cluster.wait_for_running(sid, within_s=60) <= cluster.timing.failover_with_master_s + START_S


def test_paused_lrm_causes_a_reset_and_a_failover() -> None:
    cluster = SimulatedCluster()
    cluster.pause("n2", "lrm", 60)
    cluster.wait_for_reset("n2")
    cluster.wait_for_all(60)


def test_multiplexer_that_is_not_replaced_causes_a_reset() -> None:
    cluster = SimulatedCluster()
    cluster.nodes["n2"].disabled_daemons.add("mux")
    cluster.kill("n2", "mux")
    assert cluster.wait_for_power_off("n2") <= cluster.timing.hardware_s
    cluster.wait_for_all(60)


def test_update_leaves_services_running() -> None:
    cluster = SimulatedCluster()
    for name in cluster.nodes:
        lrm = cluster.get_daemon(name, "lrm")
        cluster.update_lrm(name)
        cluster.assert_uninterrupted(20)
        assert not lrm.alive
        cluster.wait_for_all(20)
        assert cluster.nodes[name].armed
    assert not cluster.count_resets()


def test_update_without_a_master_waits_with_an_armed_watchdog() -> None:
    cluster = SimulatedCluster()
    for name in cluster.nodes:
        cluster.pause(name, "crm", 30)
    lrm = cluster.get_daemon("n2", "lrm")
    cluster.update_lrm("n2")
    cluster.assert_never(29, lambda: not lrm.alive or not cluster.nodes["n2"].armed)
    cluster.wait_until(20, lambda: not lrm.alive)
    cluster.wait_for_all(20)
    assert not cluster.count_resets()


@pytest.mark.parametrize("restarts", [False, True])
def test_lrm_killed_while_waiting_for_a_master_causes_a_reset_unless_it_restarts(restarts: bool) -> None:
    cluster = SimulatedCluster()
    for name in cluster.nodes:
        cluster.pause(name, "crm", 30)
    cluster.update_lrm("n2")
    cluster.run(5)
    cluster.kill("n2", "lrm")
    cluster.nodes["n2"].disabled_daemons.update([] if restarts else ["lrm"])
    assert cluster.sim.run(10, lambda: not cluster.nodes["n2"].powered) != restarts
    cluster.wait_for_all(90)


@pytest.mark.parametrize("mode", ["freeze", "ignore"])
def test_disarm_and_arm(mode: str) -> None:
    cluster = SimulatedCluster()
    cluster.disarm(mode, 20)
    assert not any(node.armed for node in cluster.nodes.values())
    cluster.cut(*cluster.nodes)
    cluster.run(30)
    cluster.heal(*cluster.nodes)
    cluster.run(10)
    cluster.give_command("arm-ha")
    cluster.wait_for_all(20)
    assert not cluster.count_resets()
    assert all(node.armed for node in cluster.nodes.values())


def test_maintenance_and_return() -> None:
    cluster = SimulatedCluster()
    cluster.give_command("enable-node-maintenance n2")
    cluster.wait_until(30, lambda: not cluster.nodes["n2"].armed and cluster.is_running(*SIDS))
    assert cluster.find_nodes("ct:2") != ["n2"]
    cluster.give_command("disable-node-maintenance n2")
    cluster.wait_until(40, lambda: cluster.find_nodes("ct:2") == ["n2"] and cluster.is_running(*SIDS))
    assert not cluster.count_resets()


def test_only_a_relocation_stops_the_service() -> None:
    cluster = SimulatedCluster("vm:1", "ct:2")
    cluster.give_command("migrate vm:1 n3")
    cluster.assert_never(10, lambda: not cluster.find_nodes("vm:1"))
    assert cluster.find_nodes("vm:1") == ["n3"]
    cluster.give_command("migrate ct:2 n3")
    cluster.wait_for_end("ct:2", 20)
    cluster.wait_for_node("ct:2", "n3", 20)
    cluster.wait_for_running("vm:1", "ct:2", within_s=20)


def test_requested_restart_is_carried_out_once() -> None:
    cluster = SimulatedCluster()
    cluster.record_calls(Start)
    cluster.change("ct:1", version=1)
    cluster.assert_never(20, lambda: cluster.calls)
    cluster.change("ct:1", version=2, restart_version=2)
    cluster.wait_until(10, lambda: cluster.calls and cluster.is_running(*SIDS))
    cluster.run(30)
    assert [(call.node, call.sid) for call in cluster.calls] == [("n1", "ct:1")]


class RestartInjector(FaultInjector):
    """Requests restarts of services where others let them crash."""

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self.actions = {**self.actions, "crash": self._request_restart}

    def _request_restart(self) -> str:
        sid = self._pick_sid()
        if resource := self.resources.get(sid):
            version = resource.version + 1
            self.configure(sid, replace(resource, version=version, restart_version=version))
        return f"an operator restarts {sid}"


@pytest.mark.thorough
@pytest.mark.parametrize("seed", [1, 2, 3])
def test_restarts_among_faults(seed: int) -> None:
    run = FaultRun(seed, fault_kinds=("crash", "kill", "stuck", "relocate"), make_injector=RestartInjector)
    run.run()
    operator = run.injector
    requested = {
        sid: resource.restart_version for sid, resource in operator.resources.items() if resource.restart_version
    }

    def started_versions() -> dict[str, int]:
        lrms = {node: lrm_of(operator.snapshot, node) for node in run.sim.nodes}
        return {sid: lrms[node].get_report(sid).version for sid in requested for node in operator.find_nodes(sid)}

    assert requested
    assert run.sim.run(60, lambda: started_versions() == requested), (requested, started_versions())


@pytest.mark.thorough
def test_failing_service_is_tried_on_all_nodes_with_growing_pauses() -> None:
    cluster = SimulatedCluster()
    cluster.wait_until(5, lambda: cluster.read_record("ct:2").get("running"))
    cluster.record_calls(Start)
    cluster.services.failing.add("ct:2")
    cluster.stop_by_hand("ct:2", "n2")
    longest_s = cluster.timing.max_start_pause_s
    list_pauses_s = partial(cluster.list_pauses_per_node_s, Start, "ct:2")
    cluster.wait_until(900, lambda: len(cluster.calls) > 8 and min(list_pauses_s()[-5:]) > longest_s)
    starts = cluster.list_nodes(Start, "ct:2")
    assert Counter(starts[:6]) == {"n1": 2, "n2": 2, "n3": 2}, "max_restart 1: two starts on each node"
    assert set(starts[-5:]) == {"n1", "n2", "n3"}
    assert sum(cluster.list_pauses_s(Start, "ct:2")[:5]) < longest_s < min(list_pauses_s()[-5:]) < longest_s + 10
    cluster.services.failing.clear()
    cluster.wait_for_all(longest_s + 10)
    cluster.wait_until(5, lambda: "failed_cycles" not in cluster.read_record("ct:2"))


@pytest.mark.thorough
@pytest.mark.parametrize("name", ["n3", *(pytest.param(name, marks=pytest.mark.slow) for name in ("n1", "n2"))])
def test_service_that_only_one_node_can_run_finds_it(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = SimulatedCluster()
    start = cluster.services.start
    monkeypatch.setattr(
        cluster.services,
        "start",
        lambda node, sid, member: start(node, sid, member) if name == node or sid != "ct:2" else None,
    )
    cluster.stop_by_hand("ct:2", "n2")
    cluster.wait_for_node("ct:2", name)
    cluster.assert_runs_on(300, "ct:2", name)


@pytest.mark.thorough
def test_service_that_keeps_crashing_on_its_node_runs_elsewhere() -> None:
    cluster = SimulatedCluster()

    def crash() -> None:
        cluster.stop_by_hand("ct:2", "n2")
        cluster.sim.schedule(3.0, crash)

    crash()
    cluster.wait_for_move("ct:2", "n2", 60)
    cluster.assert_never(300, lambda: cluster.find_nodes("ct:2") in ([], ["n2"]))


def test_service_in_error_is_recovered_once_its_node_is_fenced() -> None:
    cluster = SimulatedCluster()
    cluster.put_into_error("ct:2", 60)
    cluster.request("ct:2", "started")
    cluster.assert_state(60, "ct:2", "error")
    cluster.power_off("n2")
    cluster.wait_for_all(60)


@pytest.mark.thorough
def test_service_that_cannot_be_monitored_keeps_its_state_and_is_recovered() -> None:
    cluster = SimulatedCluster()
    cluster.services.unresponsive.add("ct:2")
    cluster.assert_state(300, "ct:2", "started")
    assert cluster.find_nodes("ct:2") == ["n2"]
    cluster.services.unresponsive.clear()
    cluster.run(90)
    cluster.stop_by_hand("ct:2", "n2")
    cluster.wait_for_all()
    cluster.services.unresponsive.add("ct:2")
    cluster.run(90)
    cluster.power_off("n2")
    cluster.services.unresponsive.clear()
    cluster.wait_for_all(60)


@pytest.mark.parametrize("fault", ["pause", "cut", "kill"])
@pytest.mark.parametrize("request_number", range(1, 50, 6))
def test_fault_at_each_request_while_the_lrm_arms(fault: str, request_number: int) -> None:
    """Pending requests of the LRM must do no harm, and the cluster converges."""
    sim = Simulator(request_number)
    operator = Operator(sim)
    sim.start_cluster(dict.fromkeys(SIDS, "n1"))
    requests_left = request_number

    def interfere(process: SimProcess, _: Request[Any]) -> None:
        nonlocal requests_left
        if process.kind == "lrm" and process.node.name == "n1":
            requests_left -= 1
            if requests_left == 0 and fault == "pause":
                sim.pause(process, 20)
            elif requests_left == 0 and fault == "kill":
                sim.kill(process)
            elif requests_left == 0:
                sim.cut("n1")
                sim.schedule(12, lambda: sim.heal("n1"))

    sim.before_request = interfere
    sim.run(20)
    assert sim.run(60, lambda: operator.is_running(*SIDS)), sim.format_log()


@pytest.mark.thorough
@pytest.mark.parametrize(
    "row", ["crm.master.write", "crm.master.take_agent_lock", "crm.master.renew", "crm.master.choose_changes"]
)
def test_paused_former_master_writes_nothing(row: str) -> None:
    pause_former_master(row)


@pytest.mark.parametrize(
    ("row", "crm", "name"),
    [
        ("crm.master.write", TokenlessCrm, "OneMaster"),
        ("crm.master.take_agent_lock", BlindFencingCrm, "FenceBeforeRecover"),
    ],
)
def test_unchecked_write_of_a_former_master_is_detected(row: str, crm: type[Crm], name: str) -> None:
    with without_interlock(), violates(name):
        pause_former_master(row, crm=crm)
    with protected_by_interlock():
        pause_former_master(row, crm=crm)


@pytest.mark.thorough
@pytest.mark.parametrize("seed", range(0, 5, 2))
def test_deadline_counts_from_when_the_renewal_was_sent(seed: int) -> None:
    delay_renewal_answer(seed)
    with without_interlock(), violates("FenceBeforeRecover"):
        delay_renewal_answer(seed, lrm=DeadlineFromKeepaliveLrm)
