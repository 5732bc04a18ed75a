"""The coverage of the tables is counted from traces, and shown as a page."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from hacore.core.protocol.catalog import TABLES
from hacore_lab.trace_check.reader import read_traces
from model_check.checks.reachability import UNREACHABLE_ROWS
from tests.simulation.trace.forgeries import TraceLine, write
from tools.pages.coverage import (
    FAULT_SEEDS,
    SCENARIO_DIR,
    SCENARIOS,
    UNSEEN_REASONS,
    Coverage,
    coverage_page,
    model_rows,
    possible_pairs,
    possible_values,
    seed_runs,
    simulated_coverage,
)


@pytest.fixture(scope="module")
def seen() -> Coverage:
    return simulated_coverage(seed_runs(FAULT_SEEDS[:1], minutes=0.05))


def test_page_marks_every_row_by_where_it_occurs(seen: Coverage) -> None:
    page = coverage_page(seen, Coverage(), model_rows(TABLES), UNREACHABLE_ROWS)
    marks = re.findall(r"^\| (\w+\.\S+) \| (\S+) \| - \| (\S+) \|$", page, re.MULTILINE)
    assert [row for row, _, _ in marks] == [row.id for table in TABLES.values() for row in table.rows]
    assert {row for row, simulated, _ in marks if simulated == "yes"} == seen.rows.keys()
    assert {row for row, _, modelled in marks if modelled == "yes"} == model_rows(TABLES)


def test_scenarios_and_rows_that_the_page_names_exist() -> None:
    assert all((SCENARIO_DIR / f"{name}.json").exists() for name in SCENARIOS)
    rows = [row.id for table in TABLES.values() for row in table.rows]
    assert [prefix for prefix in UNSEEN_REASONS if not any(row.startswith(prefix) for row in rows)] == []


def test_rows_of_a_short_run_are_counted(seen: Coverage) -> None:
    assert len(seen.rows) > 40
    common = {"lrm.wait.arm", "lrm.wait.take_lock", "lrm.wait.granted", "crm.master.write", "service.new.start"}
    assert common <= seen.rows.keys()


def test_counted_values_and_pairs_are_possible(seen: Coverage) -> None:
    values = {value for table in TABLES.values() for value in possible_values(table)}
    assert set(seen.values) <= values
    assert ("lrm", "GRANTED", True) in seen.values
    for one, other in seen.pairs:
        table = TABLES[other.partition(".")[0]]
        assert table.by_id[one].target == table.by_id[other].state
    assert ("lrm.wait.arm", "lrm.wait.take_lock") in seen.pairs
    for table in TABLES.values():
        assert sum(one in table.by_id for one, _ in seen.pairs) <= possible_pairs(table)


def test_row_that_occurs_only_in_models_is_listed(seen: Coverage) -> None:
    del seen.rows["lrm.wait.arm"]
    text = coverage_page(seen, Coverage(), model_rows(TABLES), UNREACHABLE_ROWS)
    only = text.partition("## Rows that occur only in the models")[2].partition("##")[0]
    assert "`lrm.wait.arm`" in only
    assert "`lrm.wait.take_lock`" not in only
    assert "| lrm.wait.arm | - | - | yes |" in text


def test_rows_of_a_decision_are_counted(tmp_path: Path) -> None:
    about = {"t": 1.0, "node": "n1", "daemon": "crm"}
    decided = [{"row": "service.new.start", "subject": "ct:1", "facts": ["SUCCEEDED", "WANT_STARTED"]}]
    lines: list[TraceLine] = [
        {
            **about,
            "row": "crm.master.choose_changes",
            "from": "master.deciding",
            "to": "master.writing",
            "facts": ["CHANGES_NEEDED"],
        },
        {**about, "row": "crm.master.write", "from": "master.writing", "to": "master.write_answered", "facts": []},
    ]
    lines[0]["decided"] = decided
    write(tmp_path / "crm.jsonl", lines)
    seen = Coverage()
    seen.add(read_traces([tmp_path / "crm.jsonl"]))
    assert seen.rows == {"crm.master.choose_changes": 1, "crm.master.write": 1, "service.new.start": 1}
    assert dict(seen.pairs) == {("crm.master.choose_changes", "crm.master.write"): 1}
    assert seen.values["service", "NODE_LOST", False] == 1
