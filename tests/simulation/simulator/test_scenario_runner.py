"""Scenarios with hacore's own protocol: they converge, and faulty protocols are detected."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest

from hacore.core.daemons import assignments
from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import Table
from hacore_lab.sim import scenario_runner
from hacore_lab.sim.scenario_format import read_scenario
from hacore_lab.sim.scenario_runner import ScenarioRun
from hacore_lab.sim.state_checker import ConvergenceError, ViolationError
from tests.simulation.daemons.weakened_variants import RECOVER_WITHOUT_FENCE
from tests.simulation.simulator.make_scenario import make_scenario
from tests.simulation.simulator.scenarios import DIRECTORY, LONG_ROUNDS


def tables_without(table: str, *rows: str) -> Mapping[str, Table]:
    """Return hacore's tables, without some rows of one table."""
    return {**TABLES, table: TABLES[table].replace_rows(dict.fromkeys(rows, ()))}


def run_scenario(directory: Path, *commands: tuple[str, ...], seed: int = 0, **overrides: Any) -> ScenarioRun:
    run = ScenarioRun(make_scenario(directory, *commands, **overrides), seed, timing=LONG_ROUNDS)
    run.run()
    return run


DECLARATIONS = ("service vm:1 if-isolated kill", "service ct:2 if-isolated kill")


def find_events(run: ScenarioRun, kind: str) -> list[dict[str, Any]]:
    return [event for event in run.sim.events.entries if event["event"] == kind]


# ----------------------------------------------------------------------------------------------- convergence


def test_services_recover_from_a_power_loss(tmp_path: Path) -> None:
    run = ScenarioRun(make_scenario(tmp_path, ("power node1 off",)))  # with the default timing
    run.run()
    (recovered,) = find_events(run, "service_recovered")
    assert recovered["sid"] == "vm:1"
    assert run.sim.timing.offline_s < recovered["t"] - 120 < run.sim.timing.failover_with_master_s
    assert run.operator.is_running("vm:1", "ct:2")


@pytest.mark.parametrize(
    ("name", "last"),
    [
        ("record-names-removed-node", ["unknown", "gone"]),
        pytest.param("node-leaves-cluster", ["gone", "removed"], marks=pytest.mark.slow),
    ],
)
def test_node_that_is_no_member_is_removed(name: str, last: list[str]) -> None:
    run = ScenarioRun(read_scenario(DIRECTORY / f"{name}.json"), timing=LONG_ROUNDS)
    run.run()
    states = [event["to"] for event in find_events(run, "node_state") if event["node"] in {"n3", "n9"}]
    assert states[-2:] == last


@pytest.mark.slow
def test_commands_run_at_the_times_of_the_lockstep_simulator(tmp_path: Path) -> None:
    run = run_scenario(tmp_path, ("delay 130", "service vm:1 stopped"), ("service vm:1 started",))
    assert [event["t"] for event in find_events(run, "command")] == [20, 20, 20, 120, 120, 330]


@pytest.mark.thorough
def test_seed_determines_the_run(tmp_path: Path) -> None:
    one, again, other = (run_scenario(tmp_path, seed=seed).sim.events.entries for seed in (1, 1, 2))
    assert one == again != other


@pytest.mark.thorough
def test_disconnected_node_with_a_locked_service_is_reset_and_boots_without_network(tmp_path: Path) -> None:
    run = run_scenario(tmp_path, DECLARATIONS, ("service ct:2 lock", "network node2 off"))
    assert [event["node"] for event in find_events(run, "watchdog_reset")] == ["node2"]
    assert run.sim.nodes["node2"].powered
    assert run.operator.find_nodes("ct:2") != ["node2"]


@pytest.mark.thorough
@pytest.mark.parametrize(("kind", "broken"), [("shared-storage", "NoLateWrite"), ("uncontained", "SingleOwner")])
def test_disconnected_node_is_reset_if_a_kill_is_not_enough(tmp_path: Path, kind: str, broken: str) -> None:
    run = run_scenario(tmp_path, DECLARATIONS, (f"service ct:2 {kind}", "network node2 off"))
    assert [event["node"] for event in find_events(run, "watchdog_reset")] == ["node2"]
    assert [len(find_events(run, name)) for name in ("reset_needed", "kill_failed", "services_killed")] == [1, 0, 0]
    with pytest.raises(ViolationError, match=broken):
        ScenarioRun(run.scenario, tables=tables_without("lrm", "lrm.lost.reset_needed")).run()


@pytest.mark.thorough
def test_without_a_majority_nothing_runs(tmp_path: Path) -> None:
    run = run_scenario(tmp_path, DECLARATIONS, ("network node2 off", "network node3 off"))
    assert run.operator.find_nodes("vm:1") == run.operator.find_nodes("ct:2") == []
    assert len(find_events(run, "services_killed")) == 2
    assert not find_events(run, "watchdog_reset")


@pytest.mark.thorough
def test_store_failure_of_one_node_fences_it_without_a_reset(tmp_path: Path) -> None:
    run = run_scenario(tmp_path, DECLARATIONS, ("cfs node1 rw fail",), ("cfs node1 rw work",))
    assert [event["node"] for event in find_events(run, "fence_done")] == ["node1"]
    assert not find_events(run, "watchdog_reset")
    assert run.operator.is_running("vm:1", "ct:2")


def test_skipped_lrm_rounds_reset_nodes_with_services(tmp_path: Path) -> None:
    run = run_scenario(tmp_path, ("skip-round lrm 1",))
    assert {event["node"] for event in find_events(run, "watchdog_reset")} == {"node1", "node2"}
    assert run.operator.is_running("vm:1", "ct:2")


@pytest.mark.slow
def test_stopped_crm_stays_down_until_it_is_started(tmp_path: Path) -> None:
    stops = tuple(f"crm node{i} stop" for i in (1, 2, 3))
    run = run_scenario(tmp_path, stops, ("service vm:1 stopped",), ("crm node2 start",))
    exits = [event["t"] for event in find_events(run, "daemon_exit") if event["actor"].endswith("crm")]
    assert len(exits) == 3
    stopping = [event for event in find_events(run, "service_stopping") if event["sid"] == "vm:1"]
    assert 320 < stopping[0]["t"] < 340


@pytest.mark.slow
def test_shutdown_reboot_and_update(tmp_path: Path) -> None:
    run = run_scenario(tmp_path, ("shutdown node1",), ("reboot node2",), ("restart-lrm node3",))
    assert [run.sim.nodes[f"node{i}"].boot_number for i in (1, 2, 3)] == [1, 2, 1]
    assert not run.sim.nodes["node1"].powered
    assert find_events(run, "watchdog_reset") == []


@pytest.mark.thorough
def test_locked_and_failing_services_are_accepted(tmp_path: Path) -> None:
    """One service fails to start at first, one cannot be moved, and one cannot be stopped."""
    services = {sid: {"node": "node1", "state": "started"} for sid in ("vm:1", "fa:1901", "fa:101", "fa:1001")}
    commands = ("service vm:1 lock", "service vm:1 stopped", "service fa:1001 stopped")
    run = run_scenario(tmp_path, commands, services=services)
    assert run.operator.is_running("fa:1901", "fa:101")
    assert run.operator.service_state("fa:1001") == "error"
    assert run.operator.find_nodes("vm:1") == ["node1"]


@pytest.mark.slow
def test_services_can_be_added_and_removed(tmp_path: Path) -> None:
    run = run_scenario(tmp_path, ("service vm:7 add node3 started 1",), ("service ct:2 delete",))
    assert run.operator.is_running("vm:7")
    assert find_events(run, "service_removed")[0]["sid"] == "ct:2"


@pytest.mark.thorough
def test_measured_loads_cause_a_rebalance(tmp_path: Path) -> None:
    services = {f"vm:{i}": {"node": "node1", "state": "started"} for i in range(1, 5)}
    settings = {"crs": {"ha": "dynamic", "ha-auto-rebalance": 1}}
    run = run_scenario(
        tmp_path, ("service vm:1 set-dynamic-stats cpu 9 mem 9000",), services=services, settings=settings
    )
    assert {run.operator.find_nodes(sid)[0] for sid in services} != {"node1"}


@pytest.mark.thorough
@pytest.mark.parametrize("seed", range(3))
def test_rebalancing_waits_for_figures_from_after_a_move(tmp_path: Path, seed: int) -> None:
    """One move evens out the load. By the earlier figures, the target would still be empty, and get a second guest."""
    nodes = {"vm:1": "node1", "vm:2": "node1", "vm:3": "node3", "vm:4": "node3", "vm:5": "node3"}
    cpus = {"vm:1": 6, "vm:2": 6, "vm:3": 2, "vm:4": 2, "vm:5": 2}
    scenario = make_scenario(
        tmp_path,
        services={sid: {"node": node, "state": "started"} for sid, node in nodes.items()},
        dynamic_stats={sid: {"cpu": cpu, "mem": 1} for sid, cpu in cpus.items()},
        settings={"crs": {"ha": "dynamic", "ha-auto-rebalance": 1, "ha-auto-rebalance-hold-duration": 1}},
    )
    run = ScenarioRun(scenario, seed)
    run.run()
    assert [event["target"] for event in find_events(run, "rebalance")] == ["node2"]


def test_new_service_waits_for_its_node(tmp_path: Path) -> None:
    """The node is never powered on, so it is unknown whether the service runs there."""
    run = ScenarioRun(make_scenario(tmp_path, commands=[["power node2 on", "power node3 on"]]))
    run.run()
    assert run.operator.service_state("vm:1") == "new"


# ------------------------------------------------------------------------------------------------ faulty protocols


@pytest.mark.thorough
@pytest.mark.parametrize("seed", range(2))
def test_recovery_without_fencing_is_detected(tmp_path: Path, seed: int) -> None:
    scenario = make_scenario(tmp_path, ("network node2 off",))
    with pytest.raises(ViolationError) as caught:
        ScenarioRun(scenario, seed, {**TABLES, "service": RECOVER_WITHOUT_FENCE}).run()
    assert caught.value.name in {"SingleOwner", "FenceBeforeRecover", "ServicesGuarded"}
    assert "STARTS ct:2" in "".join(caught.value.__notes__)


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("rows", "command", "message"),
    [
        (("service.recovery.start", "service.recovery.stop"), "power node1 off", "vm:1 should be started, is recovery"),
        (("service.started.stop",), "service ct:2 disabled", "ct:2 should be disabled, is started"),
        (("service.freeze.thaw", "service.freeze.thaw_stop"), "restart-lrm node1", "vm:1 should be started, is freeze"),
    ],
)
def test_stuck_service_is_detected(
    tmp_path: Path, rows: tuple[str, ...], command: str, message: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(scenario_runner, "CONVERGENCE_TIMEOUT_S", 10.0)
    with pytest.raises(ConvergenceError, match=message):
        ScenarioRun(
            make_scenario(tmp_path, (command,)), tables=tables_without("service", *rows), timing=LONG_ROUNDS
        ).run()


@pytest.mark.thorough
@pytest.mark.parametrize("state", ["freeze", "error"])
def test_job_for_a_frozen_or_failed_service_is_detected(
    tmp_path: Path, state: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    make_job = assignments.NodeDuties.make_job

    def make_wrong_job(duties: assignments.NodeDuties, sid: str, record: Any, **options: Any) -> Any:
        if record.state == state:
            record.state = "started"
        return make_job(duties, sid, record, **options)

    monkeypatch.setattr(assignments.NodeDuties, "make_job", make_wrong_job)
    services = {sid: {"node": "node1", "state": "started"} for sid in ("vm:1", "fa:1001")}
    command = "restart-lrm node1" if state == "freeze" else "service fa:1001 stopped"
    with pytest.raises(ViolationError, match="FrozenUntouched" if state == "freeze" else "ErrorUntouched"):
        ScenarioRun(make_scenario(tmp_path, (command,), services=services)).run()


@pytest.mark.thorough
def test_service_on_the_wrong_node_is_detected(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scenario_runner, "CONVERGENCE_TIMEOUT_S", 10.0)
    rule = {"type": "node-affinity", "id": "near", "resources": ["vm:1"], "nodes": {"node3": 0}, "strict": 1}
    assert run_scenario(tmp_path, rules=[rule]).operator.find_nodes("vm:1") == ["node3"]
    move_rows = ("service.started.move_live", "service.started.move")
    with pytest.raises(ConvergenceError, match="belongs on node3"):
        ScenarioRun(
            make_scenario(tmp_path, rules=[rule]), tables=tables_without("service", *move_rows), timing=LONG_ROUNDS
        ).run()
