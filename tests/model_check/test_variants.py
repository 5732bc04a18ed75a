"""A variant brings its own states, rows, facts, actions, invariants and configurations."""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path

import pytest
from msgspec.structs import replace

from hacore.core.protocol.catalog import TABLES, export
from hacore.core.protocol.notation import device_action, local_action, local_fact, read_fact, state_row, store_fact
from hacore.core.protocol.table import ALWAYS, State, Table
from hacore.core.protocol.tables import FENCED, lrm_table
from hacore.core.protocol.tables.service_table import MIGRATE_REQUESTED, SERVICE, START_RECORDED, TAKE_COMMAND
from model_check.cache import ResultCache
from model_check.checks import runner
from model_check.checks.runner import CheckRun, Level, TableSource
from model_check.checks.safety import explore_config
from model_check.checks.table_loader import TableFileError, load_tables
from model_check.checks.table_models import TABLE_MODELS, TAKEOVER_MODEL
from model_check.models.configs import DEFAULT_CONFIGS, QUICK_CONFIGS, guarded_config
from model_check.proof.induction import ProofVerdict
from model_check.proof.invariants.new_states import find_like_states
from model_check.proof.theorem import make_prover
from model_check.report.outcome import Check, Verdict
from tests.model_check.changed_tables import add_waiting_state, change_row, replace_rows
from tests.support.protocol_command import run_protocol
from tests.support.repository import ROOT

APPROVED = read_fact("APPROVED", "An operator has agreed.")
APPROVAL = ROOT / "docs/examples/approval.py"
PAGE = local_action("PAGE", "Page an operator.")
MOVE = SERVICE.by_id["service.started.move"]
PHASE_ROW = state_row("service.late.stay", ALWAYS, "started")
HEADER = "from model_check.variant import *\nfrom hacore.core.protocol.tables.service_table import SERVICE\n"
SAFE_VARIANTS = {
    "a stricter guard": change_row(MOVE.id, guard=MOVE.guard & START_RECORDED),
    "a new state": add_waiting_state("service.fence.fenced"),
    "a new state of the LRM": add_waiting_state("lrm.active.renew_lock"),
    "a new fact": change_row("service.fence.fenced", guard=FENCED & APPROVED),
    "a new action": change_row("service.fence.fenced", do=(PAGE,)),
    "a renamed row": replace_rows({"service.fence.fenced": state_row("service.fence.ended", FENCED, "recovery")}),
}


def write_json(tables: Mapping[str, Table], directory: Path) -> Path:
    path = directory / "variant.json"
    path.write_text(json.dumps({name: export(table) for name, table in tables.items()}))
    return path


def write_module(code: str, directory: Path) -> Path:
    path = directory / "variant.py"
    path.write_text(HEADER + code)
    return path


@pytest.mark.slow
@pytest.mark.once
@pytest.mark.parametrize("tables", SAFE_VARIANTS.values(), ids=SAFE_VARIANTS)
def test_safe_variant_passes_the_quick_check(tables: Mapping[str, Table], tmp_path: Path) -> None:
    answer = run_protocol("check", "--quick", "--quiet", "--tables", write_json(tables, tmp_path))
    assert answer.exit_code == 0, answer.output
    assert "Proved" in answer.output


@pytest.mark.slow
@pytest.mark.once
def test_example_with_a_new_state_is_proved_with_its_own_invariant() -> None:
    answer = run_protocol("check", "--quick", "--quiet", "--tables", APPROVAL)
    assert answer.exit_code == 0, answer.output
    assert "A service that waits for an approval runs nowhere." in answer.output


@pytest.mark.slow
def test_new_state_before_fence_is_proved_but_can_reset_a_node_that_has_returned(tmp_path: Path) -> None:
    """In the model, the node may return between the two steps. The second one then fences it without a reason."""
    path = write_json(add_waiting_state("service.started.lost"), tmp_path)
    assert run_protocol("check", "--quick", "--only", "prove", "--tables", path).exit_code == 0
    steady = next(config for config in QUICK_CONFIGS if config.name == "steady")
    assert explore_config(steady, load_tables(path)).violations[0].property == "NoNeedlessReset"


@pytest.mark.thorough
@pytest.mark.parametrize(("row", "is_safe"), [("service.fence.fenced", True), ("service.started.lost", False)])
def test_new_state_gets_the_invariants_of_its_target(row: str, *, is_safe: bool) -> None:
    """Both rows lead to recovery through a new state. Only the first waits until the service has ended."""
    rows = {row: (SERVICE.copy_row(row, target="waiting"), state_row("service.waiting.go_on", ALWAYS, "recovery"))}
    tables = TABLES | {"service": SERVICE.replace_rows(rows, State("waiting", "Waits."))}
    prover = make_prover([f"crm.master.write {row}", "crm.master.write service.waiting"], tables=lambda: tables)
    proof = prover.prove(invariants=["FenceBeforeRecover", "StoppedRunsNowhere"])
    assert all(obligation.verdict is ProofVerdict.PROVED for obligation in proof) == is_safe


def test_new_state_is_like_the_one_whose_step_it_repeats() -> None:
    assert find_like_states(SERVICE) == {}
    assert find_like_states(add_waiting_state("service.fence.fenced")["service"]) == {"waiting": "recovery"}
    rows = {
        "service.fence.wait": (
            SERVICE.copy_row("service.fence.wait", target="second"),
            state_row("service.second.fenced", FENCED & APPROVED, "recovery"),
            state_row("service.second.wait", ALWAYS, "second"),
        )
    }
    assert find_like_states(SERVICE.replace_rows(rows, State("second", "Waits."))) == {"second": "fence"}


@pytest.mark.thorough
def test_proof_of_a_separate_model_covers_a_new_state() -> None:
    assert TAKEOVER_MODEL.prove(add_waiting_state("takeover.watching.suspect")).problem == ""


@pytest.mark.parametrize("name", ["watchdog", "gate", "part", "copy", "replica", "takeover"])
def test_separate_models_accept_new_facts_and_actions(name: str) -> None:
    row = TABLES[name].rows[0]
    tables = change_row(row.id, guard=row.guard & local_fact("ALLOWED", "A setting allows it."), do=(*row.do, PAGE))
    assert any(action.row == row.id for model in TABLE_MODELS for action in model.build(tables).actions)


@pytest.mark.thorough
def test_new_condition_of_the_store_may_hold() -> None:
    """Otherwise the write would never happen in the model, and nothing after it would be checked."""
    tables = change_row("lrm.wait.take_lock", given=(lrm_table.LOCK_AVAILABLE, store_fact("ALLOWED", "It is allowed.")))
    assert explore_config(guarded_config("small", "suspect", nodes=1), tables).fired["lrm.wait.granted"]


def check_own_invariant(formula: str, directory: Path, *jobs: str) -> list[Check]:
    """Run some jobs for hacore's tables with an invariant, and with a configuration in which the service is stopped."""
    code = (
        f"CLAIM = Invariant('Claim', 'It is so.', lambda c, n, s: {formula})\n"
        "MINE = Variant(invariants=[CLAIM], configs=[ModelConfig('mine', '', 'stop', nodes=1)])"
    )
    run = CheckRun(Level.QUICK, TableSource(write_module(code, directory)), None, ResultCache())
    return list(run.run([job for job in run.list_jobs() if job.name in jobs]))


@pytest.mark.thorough
def test_own_invariant_is_checked_in_an_own_configuration(tmp_path: Path) -> None:
    (true,) = check_own_invariant("implies(c.state[s] == 'stopped', ~c.runs[n, s])", tmp_path, "mine")
    assert true.verdict is Verdict.PASSED
    # The tables are the same, so this would pass if the cache ignored the invariant.
    (false,) = check_own_invariant("implies(c.state[s] == 'request_stop', ~c.runs[n, s])", tmp_path, "mine")
    assert false.verdict is Verdict.SAFETY
    assert (false.violations[0].property, false.violations[0].sentence) == ("Claim", "It is so.")


@pytest.mark.thorough
def test_own_invariant_is_an_obligation_of_the_proof(tmp_path: Path) -> None:
    path = write_module("MINE = Variant(invariants=[Invariant('Idle', '', lambda c, n: ~c.armed[n])])", tmp_path)
    prover = make_prover(["lrm.wait.arm"], tables=TableSource(path))
    assert ProofVerdict.REFUTED in {obligation.verdict for obligation in prover.prove(invariants=["Idle"])}


def test_specification_is_compared_only_with_rows_that_it_describes(tmp_path: Path) -> None:
    groups = {}
    for path in (APPROVAL, write_json(SAFE_VARIANTS["a new fact"], tmp_path)):
        groups[path.suffix] = {
            job.group for job in CheckRun(Level.DEFAULT, TableSource(path), None, ResultCache()).list_jobs()
        }
    assert groups[".json"] - groups[".py"] == {"refine"}


def test_a_configuration_has_three_nodes() -> None:
    assert any(config.nodes == 3 and "recovery" in config.reaches for config in DEFAULT_CONFIGS)


@pytest.mark.parametrize(
    ("tables", "message"),
    [
        (
            change_row("worker.begin.running", do=(lrm_table.CLOSE_WATCHDOG,)),
            "CLOSE_WATCHDOG is an action of the table lrm, not of worker, so row worker.begin.running",
        ),
        (
            TABLES | {"service": SERVICE.replace_rows({}, State("request_stop", "Stops.", "started"))},
            "the state request_stop must keep the public name request_stop",
        ),
        (
            TABLES | {"service": SERVICE.replace_rows({}, State("over", "Is over.", final=True))},
            "over cannot become or cease to be one",
        ),
        (
            TABLES | {"service": SERVICE.replace_rows({MOVE.id: (MOVE, PHASE_ROW)}, State("late", "Late.", "started"))},
            "the model of the table service has no phases",
        ),
        (change_row("service.fence.wait", do=(device_action("RING", "Ring."),)), "only changes a record"),
        (
            change_row("lrm.wait.arm", do=(local_action("OPEN_WATCHDOG", "Open."),)),
            "changes the scope of OPEN_WATCHDOG",
        ),
        (
            TABLES | {"service": replace(SERVICE, states=SERVICE.states[::-1])},
            "the table service must begin in state new",
        ),
    ],
)
def test_table_that_its_daemon_cannot_run_is_refused(tables: Mapping[str, Table], message: str, tmp_path: Path) -> None:
    with pytest.raises(TableFileError, match=message):
        load_tables(write_json(tables, tmp_path))


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("invariants=[Invariant('SingleOwner', '', lambda c, n: c.armed[n])]", "already an invariant SingleOwner"),
        ("invariants=[Invariant('Mine', '', lambda c, n: c.arm[n])]", "invariant Mine: the model has no field arm"),
        ("invariants=[Invariant('Mine', '', lambda c, s: c.state[s] == 'x')]", "invariant Mine: .*x"),
        ("invariants=[Invariant('Mine', '', lambda c, n: not c.armed[n])]", "invariant Mine: "),
        ("invariants=[Invariant('Mine', '', lambda c, x: c.armed[x])]", "invariant Mine: .*parameter"),
        ("invariants=[Invariant('Mine', '', lambda c, s: c.state[s])]", "invariant Mine: "),
        (f"configs=[ModelConfig('{QUICK_CONFIGS[0].name}', '', 'crash')]", "already a configuration"),
        ("configs=[ModelConfig('mine', '', 'crash', reaches=('moon',))]", "moon.*with some of .*recovery"),
        ("invariants=[Invariant('Mine', '', lambda c, n, s: c.runs[s, n])]", "runs is indexed by node, service"),
        ("configs=[ModelConfig('mine', '', 'move', reaches='move')]", "write a tuple"),
        ("SERVICE, SERVICE.replace_rows({})", "variant.py:3: TableError: there are two tables 'service'"),
        ("SERVICE.copy_row('service.nope')", "variant.py:3: TableError: table service: there is no row service.nope"),
        (") and ModelConfig('mine', '', 'move'", "has meanings, invariants or configurations, but no variant"),
        (");OTHER = Variant(", "defines 2 variants"),
    ],
)
def test_mistake_in_a_variant_is_named(arguments: str, message: str, tmp_path: Path) -> None:
    with pytest.raises(TableFileError, match=message):
        load_tables(write_module(f"MINE = Variant({arguments})", tmp_path))


def test_changed_table_counts_although_the_module_imports_all_tables(tmp_path: Path) -> None:
    code = (
        "from hacore.core.protocol.catalog import TABLES\n"
        "MINE = TABLES['service'].replace_rows({'service.fence.fenced': ()})"
    )
    assert "service.fence.fenced" not in load_tables(write_module(code, tmp_path))["service"].by_id


@pytest.mark.thorough
def test_row_that_the_model_cannot_follow_is_a_check_that_could_not_run(tmp_path: Path) -> None:
    tables = change_row("lrm.wait.set_mode_idle", do=(lrm_table.SET_MODE_IDLE, lrm_table.SET_MODE_ACTIVE))
    answer = run_protocol("check", "--quick", "--tables", write_json(tables, tmp_path))
    assert answer.exit_code == 3
    assert "the model cannot follow these tables: mode_to_publish" in " ".join(answer.output.split())


def test_module_may_import_its_neighbour(tmp_path: Path) -> None:
    (tmp_path / "removed_rows.py").write_text("ROWS = {'service.fence.fenced': ()}")
    path = write_module("from removed_rows import ROWS\nMINE = SERVICE.replace_rows(ROWS)", tmp_path)
    assert "service.fence.fenced" not in load_tables(path)["service"].by_id


@pytest.mark.thorough
def test_variant_without_a_change_gets_a_warning_and_a_large_configuration_a_limit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = write_module("MINE = Variant(configs=[ModelConfig('mine', '', 'suspect', nodes=4)])", tmp_path)
    assert "do not differ from hacore's" in run_protocol("check", "--quick", "--only", "lint", "--tables", path).stderr
    monkeypatch.setattr(runner, "MAX_VARIANT_STATES", 1000)
    run = CheckRun(Level.QUICK, TableSource(path), None, ResultCache())
    (check,) = run.run([job for job in run.list_jobs() if job.name == "mine"])
    assert check.verdict is Verdict.BROKEN
    assert "take fewer nodes" in check.problem


@pytest.mark.thorough
def test_redirected_live_move_is_a_violation() -> None:
    redirect = state_row("service.migrate.redirect", MIGRATE_REQUESTED, "migrate", TAKE_COMMAND)
    tables = replace_rows({"service.migrate.wait": (redirect, SERVICE.by_id["service.migrate.wait"])})
    check = explore_config(guarded_config("live", "move live_migration", nodes=3, faulty_nodes=0), tables)
    assert check.verdict is Verdict.SAFETY
