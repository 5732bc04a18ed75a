"""Regression tests for faults of the protocol that the simulation found."""

from __future__ import annotations

from functools import partial

import pytest

from hacore.core.documents.rules import CheckOfNode, NodeCheck
from hacore.core.documents.schema import RULES, STATUS, CrashLoop, Resource, dump
from hacore.core.protocol.requests import Transact
from hacore_lab.sim.faults.fault_injection import FaultRun, assign_round_robin
from hacore_lab.sim.faults.truth_checker import TruthChecker, list_warnings
from hacore_lab.sim.node_state import Deferral, SimProcess
from hacore_lab.sim.operators import Operator
from hacore_lab.sim.simulator import Simulator
from tests.simulation.daemons.simulated_cluster import SimulatedCluster
from tests.simulation.tracing import traced_in_long_tests

pytestmark = traced_in_long_tests


def start_cluster(seed: int, *sids: str) -> tuple[Simulator, Operator]:
    """Start three nodes with running services, the first on n1, the second on n2, and so on."""
    sim = Simulator(seed)
    operator = Operator(sim)
    sim.start_cluster({sid: f"n{i % 3 + 1}" for i, sid in enumerate(sids)})
    assert sim.run(30, lambda: operator.is_running(*sids))
    sim.run(5)
    return sim, operator


def test_late_write_of_the_mode_active_thaws_no_unguarded_service() -> None:
    """The write of an LRM's mode active is delayed until the LRM has released its lock and watchdog."""
    sim, _ = start_cluster(1, "ct:1", "ct:2")
    n1 = sim.nodes["n1"]
    sim.send_signal(n1, "lrm", "restart")
    assert sim.run(30, lambda: "lrm" not in n1.daemons)
    assert sim.run(30, lambda: "lrm" in n1.daemons)

    def defer_write(_: SimProcess, request: Transact) -> Deferral | None:
        status = request.writes.get("lrm/n1")
        if status is None or status["mode"] != "active":
            return None
        sim.defer_write = lambda _, __: None
        sim.schedule(0.6, lambda: sim.send_signal(n1, "lrm", "restart"))
        return partial(sim.schedule, 4.0)

    sim.defer_write = defer_write
    assert sim.run(30, lambda: "lrm" not in n1.daemons and not n1.armed)
    sim.cut("n1")
    sim.run(60)


@pytest.mark.thorough
@pytest.mark.parametrize("services", [1, 4, 12])
@pytest.mark.parametrize("slowness", [0.6, 0.95])
def test_slow_store_causes_no_reset(services: int, slowness: float) -> None:
    """Every call is answered within call_timeout_s, but a round with several services makes many calls."""
    sim = Simulator(1)
    latency_s = slowness * sim.timing.call_timeout_s / 2
    sim.handler.draw_latency_s = lambda: latency_s  # type: ignore[method-assign]
    sim.start_cluster({f"ct:{i}": "n1" for i in range(services)})
    sim.run(60)
    assert [node.boot_number for node in sim.nodes.values()] == [1, 1, 1]


def test_moving_service_does_not_delay_a_reboot() -> None:
    sim, operator = start_cluster(1, "ct:1", "ct:2")
    operator.give_command("relocate ct:1 n3")
    assert sim.run(10, lambda: operator.service_state("ct:1") == "relocate")
    sim.shut_down("n1", "reboot")
    assert sim.run(50, lambda: sim.nodes["n1"].boot_number == 2)


def test_service_in_error_does_not_delay_a_reboot() -> None:
    sim, operator = start_cluster(1, "ct:1", "ct:2")
    sim.services.stuck.add("ct:1")
    operator.give_command("stop ct:1 5")
    assert sim.run(60, lambda: operator.service_state("ct:1") == "error")
    sim.services.stuck.clear()
    sim.shut_down("n1", "reboot")
    assert sim.run(50, lambda: sim.nodes["n1"].boot_number == 2)


def count_events(sim: Simulator, kind: str) -> int:
    return sum(event["event"] == kind for event in sim.events.entries)


def test_failed_stop_is_retried_only_after_another_request() -> None:
    sim, operator = start_cluster(1, "ct:1", "ct:2")
    sim.services.stuck.add("ct:1")
    operator.request("ct:1", "disabled")
    sim.run(60)
    assert (operator.service_state("ct:1"), count_events(sim, "stop_failed")) == ("error", 1)
    sim.services.stuck.clear()
    sim.run(20)
    assert operator.service_state("ct:1") == "error"
    operator.request("ct:1", "stopped")
    sim.run(10)
    operator.request("ct:1", "disabled")
    assert sim.run(20, lambda: operator.service_state("ct:1") == "stopped")


def test_blocked_recovery_is_reported_once() -> None:
    sim, operator = start_cluster(1, "ct:1", "ct:2", "ct:3")
    rule = {"type": "node-affinity", "resources": ["ct:3"], "nodes": {"n3": 1}, "strict": True}
    sim.write("rules", {"here": rule})
    for _ in range(2):
        count_before = count_events(sim, "recovery_blocked")
        sim.power_off("n3", "power")
        assert sim.run(60, lambda: operator.service_state("ct:3") == "recovery")
        sim.run(30)
        assert count_events(sim, "recovery_blocked") == count_before + 1
        sim.boot("n3")
        assert sim.run(60, lambda: operator.is_running("ct:3"))


def test_service_that_was_ignored_for_a_while_runs_once() -> None:
    """Meanwhile its node's LRM becomes idle. Then the node is disconnected, and the service is managed again."""
    sim, operator = start_cluster(1, "ct:1", "ct:2")
    operator.request("ct:1", "ignored")
    assert sim.run(90, lambda: not sim.nodes["n1"].armed)
    sim.cut("n1")
    sim.run(5)
    operator.request("ct:1", "started")
    sim.run(60)


def test_disarm_completes_if_the_release_of_a_lock_is_lost() -> None:
    sim, operator = start_cluster(1, "ct:1", "ct:2")

    def defer_write(_: SimProcess, request: Transact) -> Deferral | None:
        lock = request.writes.get("lock/agent/n1")
        if lock is None or lock["owner"]:
            return None
        sim.defer_write = lambda _, __: None
        return partial(sim.schedule, 1000.0)

    sim.defer_write = defer_write
    operator.give_command("disarm-ha freeze")
    assert sim.run(10, lambda: not any(node.armed for node in sim.nodes.values()))
    assert sim.run(60, lambda: (operator.status.get("disarm") or {}).get("state") == "disarmed")


def test_service_that_arrives_on_an_unguarded_node_is_not_recovered_elsewhere() -> None:
    """The target has rebooted, but its lock and status are still those of a guarded node. Then it is disconnected."""
    sim, operator = start_cluster(1, "vm:1", "ct:2")
    operator.give_command("migrate vm:1 n2")
    assert sim.run(20, lambda: operator.service_state("vm:1") == "migrate")
    sim.power_off("n2", "power")
    sim.boot("n2")
    lrm = sim.nodes["n2"].daemons["lrm"]
    sim.pause(lrm, 600.0)
    assert sim.run(30, lambda: operator.find_nodes("vm:1") == ["n2"])
    assert not sim.nodes["n2"].armed
    sim.cut("n2")
    assert not sim.run(120, lambda: operator.find_nodes("vm:1") != ["n2"])
    assert operator.service_state("vm:1") == "new"
    sim.heal("n2")
    sim.resume(lrm)
    assert sim.run(30, lambda: operator.service_state("vm:1") == "started" and operator.is_running("vm:1"))


def test_update_of_the_target_and_live_move_do_not_deadlock() -> None:
    """The target restarts only when no service is arriving; the source waits for an active target (seed 47)."""
    sim, operator = start_cluster(1, "vm:1", "ct:2")
    n2 = sim.nodes["n2"]
    crms = [node.daemons["crm"] for node in sim.nodes.values()]
    for crm in crms:
        sim.pause(crm, 2.0)
    operator.give_command("migrate vm:1 n2")
    sim.send_signal(n2, "lrm", "restart")
    assert sim.run(60, lambda: "lrm" not in n2.daemons or operator.find_nodes("vm:1") == ["n2"])


def test_returning_node_is_not_fenced_before_its_first_heartbeat() -> None:
    """Its LRM is active, so the master thaws its services, but also considers the node lost (seed 5023)."""
    sim, operator = start_cluster(1, "ct:1", "ct:2")
    sim.write("settings", {"shutdown_policy": "freeze"})
    sim.shut_down("n2", "shutdown")
    assert sim.run(30, lambda: not sim.nodes["n2"].powered)
    sim.run(6)
    sim.boot("n2")
    sim.defer_write = lambda _, request: partial(sim.schedule, 0.5) if "heartbeat/n2" in request.writes else None
    sim.schedule(3.0, lambda: setattr(sim, "defer_write", lambda _, __: None))
    assert not sim.run(30, lambda: operator.status["nodes"]["n2"] == "fence")
    assert sim.nodes["n2"].boot_number == 2


def test_shutdown_stops_a_service_that_has_just_arrived() -> None:
    """The source loses its power before it reports that the service has moved, so the record still names the source."""
    sim, operator = start_cluster(1, "vm:1", "ct:2")
    sim.write("settings", {"shutdown_policy": "failover"})
    operator.give_command("migrate vm:1 n2")
    assert sim.run(20, lambda: "vm:1" in sim.nodes["n2"].running)
    sim.power_off("n1", "power")
    sim.schedule(2, lambda: sim.boot("n1"))
    sim.shut_down("n2", "reboot")
    assert sim.run(60, lambda: sim.nodes["n2"].boot_number == 2)
    assert sim.run(60, lambda: operator.is_running("vm:1", "ct:2"))


def test_service_in_error_can_be_configured_on_another_node() -> None:
    """The old node's LRM must report it stopped, although it is now configured for another node (seed 158)."""
    cluster = SimulatedCluster()
    cluster.sim.services.stuck.add("ct:1")
    cluster.operator.give_command("stop ct:1 5")
    cluster.wait_until(30, lambda: cluster.operator.service_state("ct:1") == "error")
    cluster.sim.services.stuck.clear()
    cluster.operator.configure("ct:1", Resource("n2", "disabled"))
    assert cluster.sim.run(30, lambda: cluster.operator.service_state("ct:1") == "stopped")
    cluster.operator.request("ct:1", "started")
    assert cluster.sim.run(30, lambda: cluster.operator.find_nodes("ct:1") == ["n2"])


@pytest.mark.parametrize(
    ("seed", "duration_s", "extra_kinds"),
    [
        pytest.param(72, 20.0, (), id="node returned while it was being fenced"),
        pytest.param(6, 30.0, ("maintenance",), id="multiplexer was paused while opening the watchdog"),
    ],
)
def test_trace_explains_each_reset(seed: int, duration_s: float, extra_kinds: tuple[str, ...]) -> None:
    """The check of the trace finds no needless reset."""
    FaultRun(seed, assign_round_robin(2, 3), duration_s, fault_kinds=("cut", "pause", "hanging", *extra_kinds)).run(
        converge=False
    )


def test_new_service_starts_although_its_first_probe_has_failed() -> None:
    """Nothing repeated that probe, and there was no warning (seed 435)."""
    cluster = SimulatedCluster()
    faults = cluster.sim.services.faults.operations
    faults["n1", "ct:new", "ct:new", "monitor"] = "fails"
    cluster.operator.configure("ct:new", Resource("n1"))
    cluster.sim.run(20)
    warnings = list_warnings(TruthChecker(cluster.sim).read_view(), "ct:new")
    assert any("the check of ct:new fails on n1" in it.text for it in warnings)
    faults.clear()
    cluster.wait_until(60, lambda: cluster.operator.is_running("ct:new"))


@pytest.mark.thorough
def test_crash_loop_does_not_pause_the_move_of_a_service_that_a_check_keeps_down() -> None:
    """Only a stable run ends a crash loop, and only the move could lead to one (seed 1029)."""
    cluster = SimulatedCluster("ct:1", nodes=3)
    sim, check = cluster.sim, NodeCheck(["ct:1"], CheckOfNode("true", interval_s=2, timeout_s=1))
    sim.write(RULES, {"uplink": dump(check)})
    sim.run(20)
    sim.services.stuck.add("ct:1")
    cluster.operator.give_command("relocate ct:1 n2")
    cluster.wait_until(30, lambda: cluster.operator.status["services"]["ct:1"].get("failed_target") == "n2")
    sim.services.stuck.clear()
    sim.services.check_outcomes["n1", "uplink"] = "failed"
    status = cluster.operator.status
    sim.write(STATUS, status | {"crash_loops": {"ct:1": dump(CrashLoop(3, "exit", is_looping=True))}})
    sim.services.crash("n1", "ct:1", "ct:1")
    cluster.wait_until(120, lambda: cluster.operator.find_nodes("ct:1") in (["n2"], ["n3"]))


@pytest.mark.thorough
def test_group_that_is_repaired_before_it_has_ever_been_ready_has_a_warning() -> None:
    cluster = SimulatedCluster("group:1")
    sim, sid = cluster.sim, "group:1"
    sim.services.faults.operations["*", sid, "ocf:disk", "monitor"] = "times_out"
    sim.power_off("n1", "power")

    def is_warned() -> bool:
        return any("crashed during its start" in it.text for it in list_warnings(TruthChecker(sim).read_view(), sid))

    assert any(sim.run(10) or is_warned() for _ in range(40))


@pytest.mark.thorough
def test_spare_worker_goes_to_the_service_that_has_crashed_after_the_slow_ones() -> None:
    """It waited 10 s for each sick service that was queued before it (seed 1589)."""
    sick = [f"ct:sick{number}" for number in range(9)]
    cluster = SimulatedCluster("ct:1")
    sim = cluster.sim
    for sid in sick:
        cluster.operator.configure(sid, Resource("n1"))
    cluster.wait_until(60, lambda: cluster.operator.is_running(*sick))
    for sid in sick:
        sim.services.faults.operations["*", sid, sid, "start"] = "hangs"
        sim.services.crash("n1", sid, sid)
    sim.run(2 * sim.timing.monitor_s)
    sim.services.crash("n1", "ct:1", "ct:1")
    assert sim.run(25, lambda: cluster.operator.is_running("ct:1"))
