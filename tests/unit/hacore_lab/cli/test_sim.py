"""The output and exit codes of ``hacore sim``."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from hacore.admin.cli import main
from hacore.admin.cli.json_output import ErrorAnswer, ErrorKind
from hacore.core.errors import ArgumentError
from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.properties import SINGLE_OWNER
from hacore.core.protocol.table import State, Table
from hacore.interlock import node_interlock
from hacore.interlock.owner_table import GUARDING, MINE, OWNER, RUN_WANTED
from hacore_lab.cli import lab_output, sim_commands
from hacore_lab.cli.sim_commands import CampaignReport, ScenarioReport
from hacore_lab.sim import scenario_runner
from hacore_lab.sim.faults.campaign import Campaign
from hacore_lab.sim.faults.fault_injection import FaultInjector
from hacore_lab.sim.interlock_bypass import without_invariants
from model_check.background import background_pool
from tests.simulation.daemons.weakened_variants import RECOVER_WITHOUT_FENCE
from tests.simulation.simulator.make_scenario import write_scenario
from tests.support.json_answers import ask
from tests.support.repository import ROOT
from tests.unit.admin.cli.fake_cluster import run_without_cluster


def run(exit_code: int, *words: object) -> str:
    return run_without_cluster(exit_code, "sim", *words)


def test_documented_example_runs(tmp_path: Path) -> None:
    text = (ROOT / "hacore_lab" / "README.md").read_text()
    path = tmp_path / "failover.json"
    path.write_text(text.partition("```json\n")[2].partition("```")[0])
    report = ask(ScenarioReport, 0, "sim", "run", path)
    assert report.failure is None
    assert "service_recovered" in {event["event"] for event in report.events}


@pytest.mark.slow
def test_scenario_with_a_failing_node_check(tmp_path: Path) -> None:
    rule = {"id": "gateway", "type": "node-check", "resources": ["vm:1"], "check": {"command": "ping"}}
    scenario = {
        "nodes": {"n1": {}, "n2": {}},
        "services": {"vm:1": {"node": "n1", "state": "started"}},
        "rules": [rule],
        "commands": [["power n1 on", "power n2 on"], ["check n1 gateway failed"]],
    }
    path = tmp_path / "gateway.json"
    path.write_text(json.dumps(scenario))
    events = ask(ScenarioReport, 0, "sim", "run", path).events
    assert ("vm:1", "migrate", "n2") in [tuple(map(event.get, ("sid", "how", "target"))) for event in events]


def test_seed_determines_the_run(tmp_path: Path) -> None:
    first, again, other = (run(0, "run", write_scenario(tmp_path), "--seed", seed) for seed in (3, 3, 4))
    assert first == again != other


@without_invariants()
def test_safety_violation_is_reported_with_the_log(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(TABLES, "service", RECOVER_WITHOUT_FENCE)
    # The owner records alone would prevent the second start.
    takes_any_record = OWNER.copy_row("owner.guarded.overrule", guard=GUARDING & RUN_WANTED & ~MINE)
    monkeypatch.setattr(node_interlock, "OWNER", OWNER.replace_rows({takes_any_record.id: (takes_any_record,)}))
    output = run(12, "run", write_scenario(tmp_path, ("network node2 off",)))
    assert "The last log lines:\n" in output
    failure = ask(ScenarioReport, 12, "sim", "run", write_scenario(tmp_path, ("network node2 off",))).failure
    assert failure
    assert failure.kind == "safety"
    assert output.splitlines()[-1].endswith(failure.text)


def test_missing_convergence_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(TABLES, "service", TABLES["service"].replace_rows({"service.started.stop": ()}))
    monkeypatch.setattr(scenario_runner, "CONVERGENCE_TIMEOUT_S", 5.0)
    failure = ask(ScenarioReport, 13, "sim", "run", write_scenario(tmp_path, ("service ct:2 disabled",))).failure
    assert failure
    assert failure.kind == "liveness"
    assert "ct:2 should be disabled, is started" in failure.text


@pytest.mark.parametrize(
    ("overrides", "message"),
    [
        ({"services": {"vm:1": {"node": "node9"}}}, "there is no node node9"),
        ({"services": {"vm 1": {"node": "node1"}}}, "bad service id"),
        ({"settings": {"crs": {"ha": "magic"}}}, "'magic' is not one of basic, static, dynamic"),
        ({"manager_status": {"service_status": {"vm:1": {"node": "node1"}}}}, "a service without 'state'"),
        ({"nodes": {"node1": {"cpus": 3}}}, "unknown field `cpus`"),
    ],
)
def test_invalid_scenario_is_reported_in_one_line(tmp_path: Path, overrides: Any, message: str) -> None:
    output = run(2, "run", write_scenario(tmp_path, **overrides))
    assert message in output
    assert output.count("\n") == 1
    assert ask(ErrorAnswer, 2, "sim", "run", write_scenario(tmp_path, **overrides)).error.kind is ErrorKind.USAGE


# ---------------------------------------------------------------------------------------------------------- faults


FAILING_SEED = 10
"""A seed with a service crash among other faults."""


def test_kinds_of_faults_can_be_selected(tmp_path: Path) -> None:
    run(0, "faults", "--kind", "hung", "--minutes", "0.5", "--trace", tmp_path)
    assert any("unhealthy" in trace.read_text() for trace in tmp_path.rglob("*.jsonl"))


def test_idle_time_is_reported_separately() -> None:
    report = ask(CampaignReport, 0, "sim", "faults", "--seed", "1", "--minutes", "30")
    assert 0.4 * 3600 < report.idle_s < report.simulated_s < 0.6 * 3600


@pytest.mark.search
@pytest.mark.timeout(600)
def test_eight_nights_with_faults() -> None:
    """Twelve hours each, always the same seeds. `make faults` runs more, and longer ones."""
    report = ask(CampaignReport, 0, "sim", "faults", "--seeds", "8", "--minutes", "720")
    assert (report.seeds, report.failures, report.simulated_s // 3600) == (8, [], 96)


@pytest.mark.thorough
def test_two_processes_give_the_same_result_as_one() -> None:
    campaign = Campaign(nodes=1, services=1, minutes=0.05)
    with background_pool(2) as pool:
        both = sorted(campaign.run(range(2), pool), key=lambda result: result.seed)
        single = [result for seed in (0, 1) for result in campaign.run(range(seed, seed + 1), pool)]
    assert [result.failure for result in both] == [None, None]
    assert both == single


@pytest.mark.thorough
@pytest.mark.parametrize(("kind", "code"), [("safety", 12), ("liveness", 13), ("crash", 14)])
def test_failing_seed_is_reported_with_its_log(kind: str, code: int, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(injector: FaultInjector, _: float) -> float:
        if kind == "crash":
            raise ZeroDivisionError
        if kind == "safety":
            injector.sim.checker.fail(SINGLE_OWNER, "injected")
        return 0.0

    monkeypatch.setattr(FaultInjector, "start_faults", fail)
    monkeypatch.setattr(FaultInjector, "find_problem", lambda _: "injected" if kind == "liveness" else "")
    report = ask(CampaignReport, code, "sim", "faults", "--minutes", "0.05")
    assert [(failure.seed, failure.kind) for failure in report.failures] == [(0, kind)]
    assert any("n1/crm#" in line for line in report.details)


@pytest.mark.thorough
def test_shrink_finds_the_fault_that_matters(monkeypatch: pytest.MonkeyPatch) -> None:
    def crash(injector: FaultInjector) -> str:
        injector.sim.schedule(1.0, lambda: injector.sim.checker.fail(SINGLE_OWNER, "injected"))
        return "the cause"

    monkeypatch.setattr(FaultInjector, "_crash_service", crash)
    monkeypatch.setattr(FaultInjector, "_before_request", lambda *_: None)
    args = ("faults", "--seeds", "1", "--seed", FAILING_SEED, "--minutes", "0.3", "--shrink")
    output = run(12, *args)
    lines = output.splitlines()
    at = next(n for n, line in enumerate(lines) if line.startswith(f"seed {FAILING_SEED}: SingleOwner by 1 of "))
    assert int(lines[at].split()[6]) > 1
    assert lines[at + 1].endswith(" s  the cause")
    assert lines[at + 2].startswith("SingleOwner: injected")


CHANGED_TABLE_SOURCE = """
from hacore.core.protocol.tables.lrm_table import LRM
from hacore.core.protocol.table import ALWAYS

lrm = LRM.replace_rows({"lrm.active.confirmed": (LRM.copy_row("lrm.active.confirmed", guard=ALWAYS),)})
"""


def test_faults_find_a_changed_row(tmp_path: Path) -> None:
    """An LRM that takes any answer as a success asks for a deadline that the interlock refuses."""
    path = tmp_path / "mine.py"
    path.write_text(CHANGED_TABLE_SOURCE)
    args = ("faults", "--nodes", 2, "--services", 2, "--kind", "cut", "--tables", path)
    (failure,) = ask(CampaignReport, 12, "sim", *args, "--seed", 22).failures
    assert (failure.seed, failure.kind, failure.name) == (22, "safety", "NeverRefused")
    run(0, *args[:-2], "--seed", 22)
    path.write_text("lrm = 1")
    assert "contains no tables" in run(1, *args)


def write_tables(directory: Path, row: str, **changes: str) -> Path:
    """Write a variant with one changed row of the service table. The changes are Python expressions."""
    arguments = ", ".join(f"{name}={value}" for name, value in changes.items())
    path = directory / "mine.py"
    path.write_text(f"""
from hacore.core.protocol.table import ALWAYS, Action, Fact, FactSource, Scope
from hacore.core.protocol.tables.service_table import *

service = SERVICE.replace_rows({{"{row}": (SERVICE.copy_row("{row}", {arguments}),)}})
""")
    return path


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("row", "guard", "kind", "violated"),
    [
        ("service.started.record_start", "SUCCEEDED & START_FAILED", "migrate", "Truth"),
        ("service.fence.fenced", "WANT_STARTED & WANT_DISABLED", "dead", "Availability"),
        ("service.started.stop", "~WANT_STARTED | START_RECORDED", "migrate", "Calm"),
    ],
)
def test_changed_tables_must_serve_the_operator(tmp_path: Path, row: str, guard: str, kind: str, violated: str) -> None:
    path = write_tables(tmp_path, row, guard=guard)
    (failure,) = ask(CampaignReport, 13, "sim", "faults", "--seed", 1, "--kind", kind, "--tables", path).failures
    assert (failure.kind, failure.name) == ("operation", violated)


@pytest.mark.parametrize(
    ("changes", "name"),
    [
        ({"guard": 'Fact("APPROVED", FactSource.READ, "An operator has agreed.")'}, "the fact APPROVED"),
        ({"do": '(Action("PAGE", Scope.LOCAL, "Page an operator."),)'}, "the action PAGE"),
    ],
)
def test_variant_that_needs_new_code_is_refused(tmp_path: Path, changes: dict[str, str], name: str) -> None:
    output = run(2, "faults", "--tables", write_tables(tmp_path, "service.fence.fenced", **changes))
    assert f"do not have {name} in the table service" in " ".join(output.split())


def test_variant_with_a_new_stored_state_is_refused() -> None:
    service = TABLES["service"]
    row = service.copy_row("service.fence.wait", id="service.cooldown.go_on", state="cooldown", target="recovery")
    states = (*service.states, State("cooldown", "Waits for one round."))
    changed = Table(service.name, service.theory, states, (*service.rows, row), service.assumptions)
    with pytest.raises(ArgumentError, match="the state cooldown"):
        Campaign(3, 4, 1.0, lambda: {"service": changed}).check_tables()


def test_log_gets_lines_while_one_seed_runs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lab_output, "PROGRESS_INTERVAL_S", 0.001)
    result = CliRunner().invoke(main, ["sim", "faults", "--minutes", "0.05", "--json"])
    assert ": 0 of 1 seeds done\n" in result.stderr
    assert json.loads(result.stdout)["seeds"] == 1


def test_most_severe_failure_determines_the_exit_code() -> None:
    assert list(sim_commands.EXIT_CODES.values()) == [14, 12, 13, 13]
