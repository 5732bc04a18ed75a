"""Regression tests for faults of the protocol that the simulation found."""

from __future__ import annotations

from functools import partial

import pytest

from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import STATUS
from hacore.core.documents.manager_status import CrashLoop
from hacore.core.documents.resources import Resource
from hacore.core.documents.rules import CheckOfNode, NodeCheck, ResourceAffinity, StartOrder
from hacore.core.protocol.store_requests import Transact
from hacore.core.protocol.worker_requests import Stop
from hacore_lab.sim.cluster_state import name_part
from hacore_lab.sim.faults.fault_actions import QUICK_CHECK
from hacore_lab.sim.faults.fault_injection import FaultRun, assign_round_robin
from hacore_lab.sim.faults.truth_checker import TruthChecker, list_warnings
from hacore_lab.sim.node_links import fencing_setting
from hacore_lab.sim.node_state import Deferral, SimProcess
from hacore_lab.sim.part_faults import ANY
from hacore_lab.sim.simulator import Simulator
from tests.simulation.daemons.rare_interleavings import CheckedCluster, add_a_service_on_a_node_that_was_off
from tests.simulation.daemons.simulated_cluster import SimulatedCluster, pin
from tests.simulation.tracing import traced_in_long_tests
from tests.support.reasons import make_reason

pytestmark = traced_in_long_tests


class StartedCluster(CheckedCluster):
    """A cluster whose services are configured before its nodes boot, and have run for a while."""

    def __init__(self, *sids: str) -> None:
        self.attach(Simulator(1))
        sids = sids or ("ct:1", "ct:2")
        self.sim.start_cluster(dict(zip(sids, self.nodes, strict=False)))
        self.wait_for_running(*sids)
        self.run(5)


def test_late_write_of_the_mode_active_thaws_no_unguarded_service() -> None:
    """The write of an LRM's mode active is delayed until the LRM has released its lock and watchdog."""
    cluster = StartedCluster()
    n1 = cluster.nodes["n1"]
    cluster.update_lrm("n1")
    cluster.wait_for_lrm_exit("n1")
    cluster.wait_until(30, lambda: "lrm" in n1.daemons)

    def defer_write(_: SimProcess, request: Transact) -> Deferral | None:
        status = request.writes.get("lrm/n1")
        if status is None or status["mode"] != "active":
            return None
        cluster.sim.defer_write = lambda _, __: None
        cluster.sim.schedule(0.6, cluster.update_lrm, "n1")
        return partial(cluster.sim.schedule, 4.0)

    cluster.sim.defer_write = defer_write
    cluster.wait_until(30, lambda: "lrm" not in n1.daemons and not n1.armed)
    cluster.cut("n1")
    cluster.run(60)


@pytest.mark.thorough
@pytest.mark.parametrize("services", [1, 4, 12])
@pytest.mark.parametrize("slowness", [0.6, 0.95])
def test_slow_store_causes_no_reset(services: int, slowness: float) -> None:
    """Every call is answered within call_timeout_s, but a round with several services makes many calls."""
    sim = Simulator(1)
    latency_s = slowness * sim.timing.call_timeout_s / 2
    sim.draw_latency_s = lambda: latency_s  # type: ignore[method-assign]
    sim.start_cluster({f"ct:{i}": "n1" for i in range(services)})
    sim.run(60)
    assert [node.boot_number for node in sim.nodes.values()] == [1, 1, 1]


def test_moving_service_does_not_delay_a_reboot() -> None:
    cluster = StartedCluster()
    cluster.give_command("relocate ct:1 n3")
    cluster.wait_for_state("ct:1", "relocate", 10)
    cluster.shut_down("n1", "reboot")
    cluster.wait_for_reboot("n1", 50)


def test_service_in_error_does_not_delay_a_reboot() -> None:
    cluster = StartedCluster()
    cluster.block_stops("ct:1")
    cluster.give_command("stop ct:1 5")
    cluster.wait_for_state("ct:1", "error", 60)
    cluster.services.stuck.clear()
    cluster.shut_down("n1", "reboot")
    cluster.wait_for_reboot("n1", 50)


def test_failed_stop_is_retried_only_after_another_request() -> None:
    cluster = StartedCluster()
    cluster.block_stops("ct:1")
    cluster.request("ct:1", "disabled")
    cluster.run(60)
    assert (cluster.service_state("ct:1"), len(cluster.list_events("stop_failed"))) == ("error", 1)
    cluster.services.stuck.clear()
    cluster.run(20)
    assert cluster.service_state("ct:1") == "error"
    cluster.request("ct:1", "stopped")
    cluster.run(10)
    cluster.request("ct:1", "disabled")
    cluster.wait_for_state("ct:1", "stopped", 20)


def test_blocked_recovery_is_reported_once() -> None:
    cluster = StartedCluster("ct:1", "ct:2", "ct:3")
    cluster.set_rules(here=pin("ct:3", "n3"))
    for count in (1, 2):
        cluster.power_off("n3")
        cluster.wait_for_state("ct:3", "recovery", 60)
        cluster.run(30)
        assert len(cluster.list_events("recovery_blocked")) == count
        cluster.boot("n3")
        cluster.wait_for_running("ct:3", within_s=60)


def test_service_that_was_ignored_for_a_while_runs_once() -> None:
    """Meanwhile its node's LRM becomes idle. Then the node is disconnected, and the service is managed again."""
    cluster = StartedCluster()
    cluster.request("ct:1", "ignored")
    cluster.wait_for_release("n1", 90)
    cluster.cut("n1")
    cluster.run(5)
    cluster.request("ct:1", "started")
    cluster.run(60)


def test_disarm_completes_if_the_release_of_a_lock_is_lost() -> None:
    cluster = StartedCluster()
    cluster.hold_release()
    cluster.give_command("disarm-ha freeze")
    cluster.wait_until(10, lambda: not any(node.armed for node in cluster.nodes.values()))
    cluster.wait_until(60, lambda: (cluster.status.get("disarm") or {}).get("state") == "disarmed")


def test_service_that_arrives_on_an_unguarded_node_is_not_recovered_elsewhere() -> None:
    """The target has rebooted, but its lock and status are still those of a guarded node. Then it is disconnected."""
    cluster = StartedCluster("vm:1", "ct:2")
    cluster.give_command("migrate vm:1 n2")
    cluster.wait_for_state("vm:1", "migrate", 20)
    cluster.reset("n2")
    lrm = cluster.get_daemon("n2", "lrm")
    cluster.sim.pause(lrm, 600.0)
    cluster.wait_for_node("vm:1", "n2")
    assert not cluster.nodes["n2"].armed
    cluster.cut("n2")
    cluster.assert_runs_on(120, "vm:1", "n2")
    assert cluster.service_state("vm:1") == "new"
    cluster.heal("n2")
    cluster.sim.resume(lrm)
    cluster.wait_for_running("vm:1")


def test_update_of_the_target_and_live_move_do_not_deadlock() -> None:
    """The target restarts only when no service is arriving; the source waits for an active target (seed 47)."""
    cluster = StartedCluster("vm:1", "ct:2")
    n2 = cluster.nodes["n2"]
    for name in cluster.nodes:
        cluster.pause(name, "crm", 2.0)
    cluster.give_command("migrate vm:1 n2")
    cluster.update_lrm("n2")
    cluster.wait_until(60, lambda: "lrm" not in n2.daemons or cluster.find_nodes("vm:1") == ["n2"])


def test_returning_node_is_not_fenced_before_its_first_heartbeat() -> None:
    """Its LRM is active, so the master thaws its services, but also considers the node lost (seed 5023)."""
    cluster = StartedCluster()
    cluster.set_settings(shutdown_policy="freeze")
    cluster.shut_down("n2")
    cluster.wait_for_power_off("n2")
    cluster.run(6)
    cluster.boot("n2")
    cluster.sim.defer_write = lambda _, request: (
        partial(cluster.sim.schedule, 0.5) if "heartbeat/n2" in request.writes else None
    )
    cluster.sim.schedule(3.0, lambda: setattr(cluster.sim, "defer_write", lambda _, __: None))
    cluster.assert_never(30, lambda: cluster.status["nodes"]["n2"] == "fence")
    assert cluster.nodes["n2"].boot_number == 2


def test_shutdown_stops_a_service_that_has_just_arrived() -> None:
    """The source loses its power before it reports that the service has moved, so the record still names the source."""
    cluster = StartedCluster("vm:1", "ct:2")
    cluster.set_settings(shutdown_policy="failover")
    cluster.move("vm:1", "n2", 20, "migrate")
    cluster.power_off("n1")
    cluster.sim.schedule(2, cluster.boot, "n1")
    cluster.shut_down("n2", "reboot")
    cluster.wait_for_reboot("n2", 60)
    cluster.wait_for_running("vm:1", "ct:2", within_s=60)


def test_service_in_error_can_be_configured_on_another_node() -> None:
    """The old node's LRM must report it stopped, although it is now configured for another node (seed 158)."""
    cluster = SimulatedCluster()
    cluster.block_stops("ct:1")
    cluster.give_command("stop ct:1 5")
    cluster.wait_for_state("ct:1", "error")
    cluster.services.stuck.clear()
    cluster.configure("ct:1", Resource("n2", "disabled"))
    cluster.wait_for_state("ct:1", "stopped")
    cluster.request("ct:1", "started")
    cluster.wait_for_node("ct:1", "n2")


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
    faults = cluster.services.faults.operations
    faults["n1", "ct:new", "ct:new", "monitor"] = "fails"
    cluster.configure("ct:new", Resource("n1"))
    cluster.run(20)
    warnings = list_warnings(TruthChecker(cluster.sim).read_view(), "ct:new")
    assert any("the check of ct:new fails on n1" in it.text for it in warnings)
    faults.clear()
    cluster.wait_for_running("ct:new", within_s=60)


@pytest.mark.thorough
def test_crash_loop_does_not_pause_the_move_of_a_service_that_a_check_keeps_down() -> None:
    """Only a stable run ends a crash loop, and only the move could lead to one (seed 1029)."""
    cluster = SimulatedCluster("ct:1")
    check = NodeCheck(["ct:1"], CheckOfNode("true", interval_s=2, timeout_s=1))
    cluster.set_rules(uplink=check)
    cluster.run(20)
    cluster.block_stops("ct:1")
    cluster.give_command("relocate ct:1 n2")
    cluster.wait_until(30, lambda: cluster.read_record("ct:1").get("failed_target") == "n2")
    cluster.services.stuck.clear()
    cluster.services.check_outcomes["n1", "uplink"] = "failed"
    cluster.sim.write(
        STATUS, cluster.status | {"crash_loops": {"ct:1": dump(CrashLoop(3, make_reason("exit"), is_looping=True))}}
    )
    cluster.crash("ct:1")
    cluster.wait_for_move("ct:1", "n1", 120)


@pytest.mark.thorough
def test_group_that_is_repaired_before_it_has_ever_been_ready_has_a_warning() -> None:
    cluster = SimulatedCluster("group:1")
    sid = "group:1"
    cluster.change(sid, member_health={"server": {**QUICK_CHECK, "start_period_s": 1000}})
    cluster.services.never_healthy.add(("n2", name_part(sid, "unit:server")))
    cluster.power_off("n1")
    cluster.wait_until(120, lambda: "unit:server" in cluster.services.running_parts("n2", sid))
    cluster.run(5)
    cluster.crash(sid, "unit:server")
    cluster.run(15)
    assert "crashed during its start" in str(list_warnings(TruthChecker(cluster.sim).read_view(), sid))


@pytest.mark.thorough
def test_group_whose_monitor_times_out_during_its_start_has_a_warning() -> None:
    """It was down without any warning (seed 1307)."""
    cluster = SimulatedCluster("group:1")
    cluster.inject(ANY, "group:1", "monitor", "times_out", "ocf:disk")
    cluster.power_off("n1")
    cluster.run(150)
    assert "could not be started on n2" in str(list_warnings(TruthChecker(cluster.sim).read_view(), "group:1"))


@pytest.mark.thorough
def test_spare_worker_goes_to_the_service_that_has_crashed_after_the_slow_ones() -> None:
    """It waited 10 s for each sick service that was queued before it (seed 1589)."""
    sick = [f"ct:sick{number}" for number in range(9)]
    cluster = SimulatedCluster("ct:1")
    cluster.add(*sick, within_s=60)
    for sid in sick:
        cluster.inject(ANY, sid, "start", "hangs")
        cluster.crash(sid)
    cluster.run(2 * cluster.timing.monitor_s)
    cluster.crash("ct:1")
    cluster.wait_for_running("ct:1", within_s=25)


def test_old_confirmation_releases_no_service_that_is_added_later() -> None:
    add_a_service_on_a_node_that_was_off()


@pytest.mark.thorough
def test_companion_that_follows_a_crash_loop_drives_no_service_away() -> None:
    """A healthy service left each node to which the pair came (seed 488)."""
    cluster = SimulatedCluster("ct:1", "ct:2", "ct:3")
    cluster.add("ct:4")
    apart = ResourceAffinity(["ct:1", "ct:2", "ct:3"], "negative", strict=False)
    order = StartOrder(["ct:1"], ["ct:4"], strict=True, restart=True)
    cluster.set_rules(apart=apart, order=order, pair=ResourceAffinity(["ct:1", "ct:4"], "positive"))
    cluster.run(20)
    cluster.record_calls(Stop)
    cluster.services.faults.crash_loops[ANY, "ct:1", ANY] = 3
    cluster.crash("ct:1")
    cluster.run(150)
    assert {call.sid for call in cluster.calls} == {"ct:1", "ct:4"}


@pytest.mark.parametrize("seed", [3, 4])
def test_lost_node_does_not_get_its_service_back(seed: int) -> None:
    """An LRM's heartbeat shows its node as online for longer than a CRM's, but not once the node is lost."""
    cluster = SimulatedCluster(seed=seed)
    sid, victim = cluster.find_service_off_master()
    cluster.set_settings(fencing=fencing_setting(cluster.nodes), power_on=False)
    cluster.sim.fence_devices.behaviours = ["works"]
    cluster.set_rules(pinned=pin(sid, victim))
    cluster.run(3)
    cluster.queue_command(f"fence {victim}")
    cluster.wait_for_power_off(victim)
    cluster.run(10)
    assert cluster.service_state(sid) == "recovery"
    assert len(cluster.list_events("fence_started")) <= 2  # the node seems online just after the first fencing
