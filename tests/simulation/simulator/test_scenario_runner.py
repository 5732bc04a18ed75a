"""Scenarios with hacore's own protocol: they converge, and faulty protocols are detected."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import pytest

from hacore.core.daemons import assignments
from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.table import Table
from hacore_lab.sim import scenario_runner
from hacore_lab.sim.interlock_bypass import without_interlock
from hacore_lab.sim.scenario_format import Scenario, read_scenario
from hacore_lab.sim.scenario_runner import ScenarioRun
from hacore_lab.sim.state_checker import ConvergenceError, ViolationError
from tests.simulation.daemons.interlock_protection import protected_by_interlock
from tests.simulation.daemons.weakened_variants import RECOVER_WITHOUT_FENCE
from tests.simulation.simulator.make_scenario import make_scenario
from tests.simulation.simulator.scenarios import DIRECTORY, LONG_ROUNDS


def tables_without(table: str, *rows: str) -> Mapping[str, Table]:
    """Return hacore's tables, without some rows of one table."""
    return {**TABLES, table: TABLES[table].replace_rows(dict.fromkeys(rows, ()))}


def complete(scenario: Scenario, seed: int = 0, **options: Any) -> ScenarioRun:
    run = ScenarioRun(scenario, seed, **options)
    run.run()
    return run


def run_scenario(
    *commands: tuple[str, ...], seed: int = 0, tables: Mapping[str, Table] | None = None, **overrides: Any
) -> ScenarioRun:
    return complete(make_scenario(*commands, **overrides), seed, tables=tables, timing=LONG_ROUNDS)


def place_on_node1(*sids: str) -> dict[str, Any]:
    return {sid: {"node": "node1", "state": "started"} for sid in sids}


DECLARATIONS = ("service vm:1 if-isolated kill", "service ct:2 if-isolated kill")


def find_events(run: ScenarioRun, kind: str) -> list[dict[str, Any]]:
    return [event for event in run.sim.events.entries if event["event"] == kind]


def list_values(run: ScenarioRun, kind: str, key: str) -> list[Any]:
    return [event[key] for event in find_events(run, kind)]


# ----------------------------------------------------------------------------------------------- convergence


def test_services_recover_from_a_power_loss() -> None:
    run = complete(make_scenario(("power node1 off",)))  # with the default timing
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
    run = complete(read_scenario(DIRECTORY / f"{name}.json"), timing=LONG_ROUNDS)
    states = [event["to"] for event in find_events(run, "node_state") if event["node"] in {"n3", "n9"}]
    assert states[-2:] == last


@pytest.mark.slow
def test_commands_run_at_the_times_of_the_lockstep_simulator() -> None:
    run = run_scenario(("delay 130", "service vm:1 stopped"), ("service vm:1 started",))
    assert list_values(run, "command", "t") == [20, 20, 20, 120, 120, 330]


@pytest.mark.thorough
def test_seed_determines_the_run() -> None:
    one, again, other = (run_scenario(seed=seed).sim.events.entries for seed in (1, 1, 2))
    assert one == again != other


@pytest.mark.thorough
def test_disconnected_node_with_a_locked_service_is_reset_and_boots_without_network() -> None:
    run = run_scenario(DECLARATIONS, ("service ct:2 lock", "network node2 off"))
    assert list_values(run, "watchdog_reset", "node") == ["node2"]
    assert run.sim.nodes["node2"].powered
    assert run.operator.find_nodes("ct:2") != ["node2"]


@pytest.mark.thorough
@pytest.mark.parametrize(("kind", "broken"), [("shared-storage", "NoLateWrite"), ("uncontained", "SingleOwner")])
def test_disconnected_node_is_reset_if_a_kill_is_not_enough(kind: str, broken: str) -> None:
    run = run_scenario(DECLARATIONS, (f"service ct:2 {kind}", "network node2 off"))
    assert list_values(run, "watchdog_reset", "node") == ["node2"]
    assert [len(find_events(run, name)) for name in ("reset_needed", "kill_failed", "services_killed")] == [1, 0, 0]
    tables = tables_without("lrm", "lrm.lost.reset_needed")
    with without_interlock(), pytest.raises(ViolationError, match=broken):
        complete(run.scenario, tables=tables)
    with protected_by_interlock():
        complete(run.scenario, tables=tables)


@pytest.mark.thorough
def test_without_a_majority_nothing_runs() -> None:
    run = run_scenario(DECLARATIONS, ("network node2 off", "network node3 off"))
    assert run.operator.find_nodes("vm:1") == run.operator.find_nodes("ct:2") == []
    assert len(find_events(run, "services_killed")) == 2
    assert not find_events(run, "watchdog_reset")


@pytest.mark.thorough
def test_store_failure_of_one_node_fences_it_without_a_reset() -> None:
    run = run_scenario(DECLARATIONS, ("cfs node1 rw fail",), ("cfs node1 rw work",))
    assert list_values(run, "fence_done", "node") == ["node1"]
    assert not find_events(run, "watchdog_reset")
    assert run.operator.is_running("vm:1", "ct:2")


def test_skipped_lrm_rounds_reset_nodes_with_services() -> None:
    run = run_scenario(("skip-round lrm 1",))
    assert {event["node"] for event in find_events(run, "watchdog_reset")} == {"node1", "node2"}
    assert run.operator.is_running("vm:1", "ct:2")


@pytest.mark.slow
def test_stopped_crm_stays_down_until_it_is_started() -> None:
    stops = tuple(f"crm node{i} stop" for i in (1, 2, 3))
    run = run_scenario(stops, ("service vm:1 stopped",), ("crm node2 start",))
    exits = [event["t"] for event in find_events(run, "daemon_exit") if event["actor"].endswith("crm")]
    assert len(exits) == 3
    stopping = [event for event in find_events(run, "service_stopping") if event["sid"] == "vm:1"]
    assert 320 < stopping[0]["t"] < 340


@pytest.mark.slow
def test_shutdown_reboot_and_update() -> None:
    run = run_scenario(("shutdown node1",), ("reboot node2",), ("restart-lrm node3",))
    assert [run.sim.nodes[f"node{i}"].boot_number for i in (1, 2, 3)] == [1, 2, 1]
    assert not run.sim.nodes["node1"].powered
    assert find_events(run, "watchdog_reset") == []


@pytest.mark.thorough
def test_locked_and_failing_services_are_accepted() -> None:
    """One service fails to start at first, one cannot be moved, and one cannot be stopped."""
    services = place_on_node1("vm:1", "fa:1901", "fa:101", "fa:1001")
    commands = ("service vm:1 lock", "service vm:1 stopped", "service fa:1001 stopped")
    run = run_scenario(commands, services=services)
    assert run.operator.is_running("fa:1901", "fa:101")
    assert run.operator.service_state("fa:1001") == "error"
    assert run.operator.find_nodes("vm:1") == ["node1"]


@pytest.mark.slow
def test_services_can_be_added_and_removed() -> None:
    run = run_scenario(("service vm:7 add node3 started 1",), ("service ct:2 delete",))
    assert run.operator.is_running("vm:7")
    assert find_events(run, "service_removed")[0]["sid"] == "ct:2"


@pytest.mark.thorough
def test_measured_loads_cause_a_rebalance() -> None:
    services = place_on_node1("vm:1", "vm:2", "vm:3", "vm:4")
    settings = {"crs": {"ha": "dynamic", "ha-auto-rebalance": 1}}
    run = run_scenario(("service vm:1 set-dynamic-stats cpu 9 mem 9000",), services=services, settings=settings)
    assert {run.operator.find_nodes(sid)[0] for sid in services} != {"node1"}


@pytest.mark.thorough
@pytest.mark.parametrize("seed", range(3))
def test_rebalancing_waits_for_figures_from_after_a_move(seed: int) -> None:
    """One move evens out the load. By the earlier figures, the target would still be empty, and get a second guest."""
    nodes = {"vm:1": "node1", "vm:2": "node1", "vm:3": "node3", "vm:4": "node3", "vm:5": "node3"}
    cpus = {"vm:1": 6, "vm:2": 6, "vm:3": 2, "vm:4": 2, "vm:5": 2}
    scenario = make_scenario(
        services={sid: {"node": node, "state": "started"} for sid, node in nodes.items()},
        dynamic_stats={sid: {"cpu": cpu, "mem": 1} for sid, cpu in cpus.items()},
        settings={"crs": {"ha": "dynamic", "ha-auto-rebalance": 1, "ha-auto-rebalance-hold-duration": 1}},
    )
    run = complete(scenario, seed)
    assert list_values(run, "rebalance", "target") == ["node2"]


def test_new_service_waits_for_its_node() -> None:
    """The node is never powered on, so it is unknown whether the service runs there."""
    run = complete(make_scenario(commands=[["power node2 on", "power node3 on"]]))
    assert run.operator.service_state("vm:1") == "new"


# ------------------------------------------------------------------------------------------------ faulty protocols


@pytest.mark.thorough
@pytest.mark.parametrize("seed", range(2))
def test_recovery_without_fencing_is_detected(seed: int) -> None:
    scenario = make_scenario(("network node2 off",))
    timing = Timing(missed_rounds=5)  # otherwise the node may have killed its services just before the early start
    tables = {**TABLES, "service": RECOVER_WITHOUT_FENCE}
    with protected_by_interlock():
        complete(scenario, seed, tables=tables, timing=timing)
    with without_interlock(), pytest.raises(ViolationError) as caught:
        complete(scenario, seed, tables=tables, timing=timing)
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
    rows: tuple[str, ...], command: str, message: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(scenario_runner, "CONVERGENCE_TIMEOUT_S", 10.0)
    with pytest.raises(ConvergenceError, match=message):
        run_scenario((command,), tables=tables_without("service", *rows))


@pytest.mark.thorough
@pytest.mark.parametrize("state", ["freeze", "error"])
def test_job_for_a_frozen_or_failed_service_is_detected(state: str, monkeypatch: pytest.MonkeyPatch) -> None:
    make_job = assignments.NodeDuties.make_job

    def make_wrong_job(duties: assignments.NodeDuties, sid: str, record: Any, **options: Any) -> Any:
        if record.state == state:
            record.state = "started"
        return make_job(duties, sid, record, **options)

    monkeypatch.setattr(assignments.NodeDuties, "make_job", make_wrong_job)
    services = place_on_node1("vm:1", "fa:1001")
    command = "restart-lrm node1" if state == "freeze" else "service fa:1001 stopped"
    with pytest.raises(ViolationError, match="FrozenUntouched" if state == "freeze" else "ErrorUntouched"):
        complete(make_scenario((command,), services=services))


@pytest.mark.thorough
def test_service_on_the_wrong_node_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scenario_runner, "CONVERGENCE_TIMEOUT_S", 10.0)
    rule = {"type": "node-affinity", "id": "near", "resources": ["vm:1"], "nodes": {"node3": 0}, "strict": 1}
    assert run_scenario(rules=[rule]).operator.find_nodes("vm:1") == ["node3"]
    move_rows = ("service.started.move_live", "service.started.move")
    with pytest.raises(ConvergenceError, match="belongs on node3"):
        run_scenario(rules=[rule], tables=tables_without("service", *move_rows))
