"""Without a reset, an isolated node kills services that are declared safe to kill, and a killed LRM is replaced."""

from __future__ import annotations

import pytest

from hacore.core.documents.resources import Resource
from hacore.core.evidence import verdicts
from hacore.core.evidence.observations import MainProcess, Processes, Unknown
from hacore.core.protocol.durations import PRESETS, Timing
from hacore.core.protocol.job_requests import KillServices
from hacore.interlock import ownership
from hacore_lab.sim.faults.fault_injection import FaultRun
from tests.simulation.daemons.outage_scenarios import OutageCluster
from tests.simulation.daemons.simulated_cluster import SIDS, SimulatedCluster, violates
from tests.simulation.daemons.weakened_variants import mutate_tables
from tests.simulation.tracing import traced_in_long_tests

pytestmark = traced_in_long_tests


@pytest.mark.parametrize(("name", "sid"), [("n1", "ct:1"), ("n2", "ct:2")])
def test_isolated_node_kills_its_services_and_rejoins(timing: Timing, name: str, sid: str) -> None:
    cluster = OutageCluster(timing=timing, if_isolated="kill")
    cluster.cut(name)
    assert cluster.wait_for_failover(sid, name) <= timing.failover_with_master_s
    cluster.heal(name)
    cluster.wait_until(5, lambda: cluster.status["nodes"][name] == "online")
    cluster.give_command(f"relocate {sid} {name}")
    cluster.wait_for_node(sid, name, 20)
    assert not cluster.count_resets()


def test_marked_node_is_reset_although_its_services_are_declared_safe_to_kill(timing: Timing) -> None:
    cluster = OutageCluster(timing=timing, if_isolated="kill")
    cluster.give_command("fence n2")
    cluster.wait_for_end("ct:2", timing.watchdog_s)
    cluster.wait_for_reset("n2")
    cluster.wait_for_all(timing.failover_s)


@pytest.mark.thorough
@pytest.mark.parametrize("fault", ["monitor hangs", "LRM hangs"])
def test_isolated_node_is_reset_unless_the_end_of_its_services_is_verified(timing: Timing, fault: str) -> None:
    cluster = OutageCluster(timing=timing, if_isolated="kill")
    if fault == "monitor hangs":
        cluster.services.unresponsive.add("ct:2")
    else:
        cluster.on_row("n2/lrm", "lrm.lost.kill", lambda lrm: cluster.sim.pause(lrm, 60))
    cluster.cut("n2")
    cluster.wait_for_reset("n2")


@pytest.mark.parametrize(("fault", "kind"), [("hidden", Unknown), ("stuck", MainProcess)])
def test_service_runs_twice_if_the_verdict_takes_its_remains_for_an_end(
    monkeypatch: pytest.MonkeyPatch, fault: str, kind: type
) -> None:
    def isolate() -> None:
        cluster = OutageCluster(if_isolated="kill")
        getattr(cluster.services, fault).add("ct:2")
        cluster.cut("n2")
        cluster.run(cluster.timing.failover_with_master_s + 10)

    isolate()
    weigh = verdicts.weigh
    monkeypatch.setattr(verdicts, "weigh", lambda it: weigh(Processes("") if isinstance(it, kind) else it))
    with violates():
        isolate()


def isolate_a_writer(resource: Resource, *, is_detectable: bool) -> OutageCluster:
    """Cut n2 off, where ct:2 with this configuration uses shared storage, and wait for the failover."""
    cluster = OutageCluster()
    cluster.configure("ct:2", resource)
    cluster.services.on_shared_storage.add("ct:2")
    if not is_detectable:
        cluster.services.undetectable.add("ct:2")
    cluster.run(2)
    cluster.cut("n2")
    cluster.wait_for_failover("ct:2", "n2")
    return cluster


@pytest.mark.parametrize("shared_storage", [True, False])
def test_undeclared_service_causes_a_reset_although_nothing_is_found(shared_storage: bool) -> None:
    cluster = isolate_a_writer(Resource("n2", shared_storage=shared_storage), is_detectable=False)
    assert cluster.nodes["n2"].boot_number == 2 or not cluster.nodes["n2"].powered


@pytest.mark.parametrize(("shared_storage", "is_detectable"), [(False, True), (True, False)])
def test_false_declaration_allows_a_late_write(shared_storage: bool, is_detectable: bool) -> None:
    resource = Resource("n2", if_isolated="kill", shared_storage=shared_storage)
    with violates("NoLateWrite"):
        isolate_a_writer(resource, is_detectable=is_detectable)


@pytest.mark.thorough
@pytest.mark.parametrize("seed", [12, 19])
def test_fault_runs_notice_a_kill_of_undeclared_services(monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    """With every service taken for declared, detection alone decides, and misses storage."""

    def run_faults() -> None:
        FaultRun(seed, fault_kinds=("cut", "shared_storage")).run(converge=False)

    run_faults()
    monkeypatch.setattr(Resource, "is_safe_to_kill", lambda *_: True)
    run_faults()  # the interlock reads the declaration itself
    monkeypatch.setattr(ownership, "enforce_terms", lambda job, _: job)
    with violates("NoLateWrite"):
        run_faults()


def test_storage_that_is_mounted_just_before_the_kill_causes_a_reset() -> None:
    cluster = OutageCluster(if_isolated="kill")
    cluster.on_request(KillServices, lambda *_: cluster.services.on_shared_storage.add("ct:2"))
    cluster.cut("n2")
    cluster.wait_for_failover("ct:2", "n2")
    assert cluster.boot_numbers() == [1, 2, 1]


@pytest.mark.parametrize("signal", ["restart", "shutdown"])
def test_signal_does_not_prevent_a_needed_reset(signal: str) -> None:
    cluster = OutageCluster()
    n2 = cluster.nodes["n2"]
    cluster.services.on_shared_storage.add("ct:2")
    cluster.give_command("fence n2")
    cluster.wait_until(cluster.timing.watchdog_s, lambda: n2.pending_writes)
    cluster.sim.send_signal(n2, "lrm", signal)
    cluster.wait_for_reset("n2")


@pytest.mark.parametrize("kind", ["lrm", "crm", "mux"])
def test_killed_daemon_interrupts_nothing(timing: Timing, kind: str) -> None:
    cluster = OutageCluster(timing=timing)
    cluster.kill("n1", kind)
    cluster.assert_uninterrupted(timing.failover_s)
    assert not cluster.status.get("failures")


@pytest.mark.parametrize("operation", ["start", "migrate", "relocate"])
def test_lrm_killed_during_an_operation_repeats_it(timing: Timing, operation: str) -> None:
    cluster = OutageCluster("vm:1", "vm:2", "vm:3", timing=timing)
    if operation == "start":
        cluster.nodes["n2"].running.clear()
    else:
        cluster.give_command(f"{operation} vm:2 n3")
    cluster.wait_until(20, lambda: cluster.nodes["n2"].operations)
    cluster.kill("n2", "lrm")
    cluster.run(timing.failover_s)
    assert cluster.is_running("vm:2")
    assert cluster.find_nodes("vm:2") == ["n2" if operation == "start" else "n3"]


@pytest.mark.thorough
@pytest.mark.parametrize("row", ["set_mode_restart", "published", "close_to_exit", "exit"])
def test_lrm_killed_during_an_update_interrupts_nothing(timing: Timing, row: str) -> None:
    cluster = OutageCluster(timing=timing)
    cluster.on_row("n2/lrm", f"lrm.active.{row}", cluster.sim.kill)
    cluster.update_lrm("n2")
    cluster.assert_uninterrupted(timing.failover_s)
    assert cluster.nodes["n2"].kills_s
    assert cluster.is_running(*SIDS)


def test_multiplexer_killed_while_it_closes_leaves_no_deadline(timing: Timing) -> None:
    """The request to close is lost with that process, and an LRM in maintenance does not resume deadlines."""
    cluster = OutageCluster(timing=timing)
    n2 = cluster.nodes["n2"]
    cluster.on_row("n2/mux", "watchdog.armed.close", cluster.sim.kill)
    cluster.give_command("enable-node-maintenance n2")
    cluster.wait_for_release("n2")
    assert n2.kills_s
    assert n2.powered


def test_multiplexer_killed_before_it_has_saved_its_first_client_causes_a_reset() -> None:
    cluster = OutageCluster("ct:1")
    cluster.on_row("n2/mux", "watchdog.opening.admit", cluster.sim.kill)
    cluster.give_command("relocate ct:1 n2")
    cluster.wait_for_power_off("n2", 10)


@pytest.mark.parametrize("second_fault", ["no restart", "no store"])
def test_killed_lrm_causes_a_reset_with_a_second_fault(timing: Timing, second_fault: str) -> None:
    """Without the store, the next LRM cannot read which services it must kill."""
    cluster = OutageCluster(timing=timing)
    if second_fault == "no restart":
        cluster.nodes["n2"].disabled_daemons.add("lrm")
    else:
        cluster.lose_store("n2")
    cluster.kill("n2", "lrm")
    cluster.wait_for_reset("n2")


def test_reset_after_a_cut_is_needless() -> None:
    cluster = OutageCluster(if_isolated="kill", tables=mutate_tables("lrm.lost.give_up: left out"))
    cluster.cut("n2")
    with violates("NoNeedlessReset"):
        cluster.run(20)


def test_reset_after_one_kill_is_needless() -> None:
    cluster = OutageCluster(tables=mutate_tables("lrm.wait.end_orphans: left out"))
    cluster.kill("n2", "lrm")
    with violates("NoNeedlessReset"):
        cluster.run(20)


def test_new_lrm_can_extend_the_lease_from_its_first_lock_on() -> None:
    """The store fails before the first renewal. In a pair, the reset would leave no machine that may take over."""
    cluster = SimulatedCluster()
    cluster.on_row("n2/lrm", "lrm.lost.regained", lambda _: cluster.lose_store())
    cluster.kill("n2", "lrm")
    cluster.wait_until(10, lambda: cluster.nodes["n2"].store_fails)
    cluster.assert_running(60, *cluster.sids)


def test_new_lrm_that_resumes_without_the_store_does_not_list_only_itself() -> None:
    """No other node could then find that its lock has expired."""
    cluster = SimulatedCluster(timing=Timing(**PRESETS["default"]))
    cluster.lose_store("n2")
    cluster.on_row("n2/lrm", "lrm.wait.resumed", lambda _: cluster.regain_store("n2"))
    cluster.kill("n2", "lrm")
    cluster.assert_never(20, lambda: cluster.read("lock/agent/n2").get("peers") == ["n2"])
    assert not cluster.nodes["n2"].store_fails
