"""The checks behind ``hacore protocol check`` find what is broken in tables. CI runs the command on hacore's own."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path

import pytest

from hacore.core.protocol.catalog import TABLES, export
from hacore.core.protocol.table import ALWAYS
from hacore.core.protocol.tables import RESTART_REQUESTED, crm_table, lrm_table, service_table
from model_check.checks.safety import PROPERTY_SENTENCES, build_checked_model, explore_config
from model_check.checks.table_loader import TableFileError, load_tables
from model_check.checks.table_models import TABLE_MODELS
from model_check.models.configs import DEFAULT_CONFIGS, LONG_CONFIGS, QUICK_CONFIGS
from model_check.models.properties import list_formulas
from model_check.proof.invariants import INVARIANTS
from model_check.proof.theorem import build_model
from model_check.report.narration import CONSEQUENCES, abridge
from model_check.report.outcome import Verdict
from tests.model_check.changed_tables import change_row
from tests.model_check.passed_checks import assert_passed

CONFIGS_BY_NAME = {config.name: config for config in DEFAULT_CONFIGS}


@pytest.mark.thorough
def test_safe_tables_pass_and_fired_rows_are_counted() -> None:
    check = explore_config(CONFIGS_BY_NAME["failover"], TABLES)
    assert_passed(check)
    assert check.fired["lrm.wait.take_lock"] > 0
    assert check.fired["lrm.active.end_round"] > 0, "rows that are taken along count, too"
    assert check.fired["service.new.start"] > 0, "rows that a master writes count, too"


BROKEN_TABLES = {
    "leaves without a freeze": (
        "update",
        change_row("lrm.active.exit_frozen", guard=RESTART_REQUESTED & ~lrm_table.WORKER_RUNNING),
        "NodeGuarded",
    ),
    "recovers without a fence": (
        "failover",
        change_row("service.fence.fenced", guard=ALWAYS),
        "FenceBeforeRecover",
    ),
    "moves its deadline on a renewal that was not confirmed": (
        "renewals",
        change_row("lrm.active.confirmed", guard=ALWAYS),
        "FenceBeforeRecover",
    ),
    "writes without the token": (
        "masters",
        change_row("crm.master.write", given=(crm_table.BASIS_CURRENT,)),
        "OneMaster",
    ),
}


@pytest.mark.thorough
@pytest.mark.parametrize("name", BROKEN_TABLES)
def test_broken_table_is_found_with_a_counterexample(name: str) -> None:
    config_name, tables, property_name = BROKEN_TABLES[name]
    check = explore_config(CONFIGS_BY_NAME[config_name], tables)
    assert check.verdict is Verdict.SAFETY
    (violation,) = check.violations
    assert violation.property == property_name
    assert [step.number for step in violation.steps] == list(range(1, len(violation.steps) + 1))
    assert all(step.row in {"", *TABLES[step.row.partition(".")[0]].by_id} for step in violation.steps if step.row)
    assert all(step.sentence for step in violation.steps)
    assert all(violation.legend.values())
    assert any("CHANGED: " in step.sentence for step in abridge(violation).steps)


def test_every_property_that_tables_can_break_has_a_consequence() -> None:
    models = [build_checked_model(CONFIGS_BY_NAME["steady"], TABLES), *(it.build(TABLES) for it in TABLE_MODELS)]
    checked = {"NoDeadlock"}.union(*(model.invariants for model in models))
    assert checked <= PROPERTY_SENTENCES.keys()
    assert checked <= CONSEQUENCES.keys()


@pytest.mark.thorough
def test_too_short_lock_timeout_is_found() -> None:
    check = explore_config(replace(CONFIGS_BY_NAME["failover"], lock=1), TABLES)
    assert check.verdict is Verdict.SAFETY


def test_unfinished_exploration_is_reported() -> None:
    check = explore_config(CONFIGS_BY_NAME["failover"], TABLES, limit=1000)
    assert check.verdict is Verdict.BROKEN
    assert "stopped at" in check.problem


@pytest.mark.thorough
def test_every_invariant_is_stated_once() -> None:
    assert len({*list_formulas(build_model(), INVARIANTS).values()}) == len(INVARIANTS)


def test_levels_are_nested_and_names_unique() -> None:
    assert set(QUICK_CONFIGS) < set(DEFAULT_CONFIGS) < set(LONG_CONFIGS)
    assert len({config.name for config in LONG_CONFIGS}) == len(LONG_CONFIGS)


# --------------------------------------------------------------------------------------------- tables of one's own


def test_exported_tables_are_loaded_unchanged(tmp_path: Path) -> None:
    exported = {name: export(table) for name, table in TABLES.items()}
    file = tmp_path / "tables.json"
    file.write_text(json.dumps(exported))
    for name, table in load_tables(file).items():
        assert table.rows == TABLES[name].rows
        assert export(table) == export(TABLES[name])


def test_module_may_define_a_single_table(tmp_path: Path) -> None:
    file = tmp_path / "mine.py"
    file.write_text(
        "from msgspec.structs import replace\n"
        "from hacore.core.protocol.tables.crm_table import CRM\n"
        "MINE = replace(CRM, theory='mine')\n"
    )
    assert load_tables(file)["crm"].theory == "mine"
    assert load_tables(file)["lrm"] is TABLES["lrm"]


@pytest.mark.parametrize(
    ("name", "text", "message"),
    [
        ("a.json", "{", "is not JSON"),
        ("b.json", '{"crm": {"name": "crm"}}', "is not an export"),
        ("c.json", "[]", "contains no tables"),
        ("d.py", "x = 1\n", "contains no tables"),
    ],
)
def test_file_without_tables_is_refused(tmp_path: Path, name: str, text: str, message: str) -> None:
    file = tmp_path / name
    file.write_text(text)
    with pytest.raises(TableFileError, match=message):
        load_tables(file)


def write_with_guard(directory: Path, guard: object) -> Path:
    """Write hacore's service table with another guard in row service.fence.fenced."""
    table = json.loads(json.dumps(export(service_table.SERVICE)))
    next(row for row in table["rows"] if row["id"] == "service.fence.fenced")["guard"] = guard
    file = directory / "edited.json"
    file.write_text(json.dumps([table]))
    return file


@pytest.mark.parametrize(
    ("guard", "message"),
    [
        ({"text": "FENCED and NODE_LOST"}, "row service.fence.fenced: cannot use 'FENCED and NODE_LOST' in a guard"),
        ({"text": "FENCED &"}, "row service.fence.fenced: cannot parse the guard 'FENCED &'; write names of facts"),
        ({"text": "FENCE"}, "row service.fence.fenced: unknown fact FENCE"),
        ({"text": "ACCEPTED"}, "ACCEPTED is a fact of the table lrm, not of service"),
        ({"fact": "FENCED"}, r"is not an export of tables: KeyError\('text'\)"),
    ],
)
def test_unclear_guard_is_refused_with_its_row(tmp_path: Path, guard: object, message: str) -> None:
    with pytest.raises(TableFileError, match=message):
        load_tables(write_with_guard(tmp_path, guard))
