"""hacore tables, and the export of tables."""

import json
from itertools import product
from pathlib import Path
from typing import Any

import pytest

from hacore.core.protocol.catalog import TABLES, export, guard_to_dict
from hacore.core.protocol.table import ALWAYS, Action, Fact, FactSource, Guard, Table
from model_check.report.symbol_lookup import find_places
from tests.unit.cli.fake_cluster import FakeCluster

ROOT = Path(__file__).parents[3]
A, B, C = (Fact(name, FactSource.LOCAL, f"{name} is the case.") for name in "ABC")
EACH_TABLE = pytest.mark.parametrize("table", TABLES.values(), ids=TABLES)


def evaluate_guard(guard: Any, facts: dict[str, bool]) -> bool:
    """Evaluate an exported guard."""
    ((kind, inner),) = guard.items()
    if kind == "fact":
        return facts[inner]
    if kind == "not":
        return not evaluate_guard(inner, facts)
    return (all if kind == "and" else any)(evaluate_guard(part, facts) for part in inner)


@pytest.mark.parametrize(
    ("guard", "expected"),
    [
        (A, {"fact": "A"}),
        (~A, {"not": {"fact": "A"}}),
        (A & B & C, {"and": [{"fact": "A"}, {"fact": "B"}, {"fact": "C"}]}),
        (A & (B | C), {"and": [{"fact": "A"}, {"or": [{"fact": "B"}, {"fact": "C"}]}]}),
        (~(A | B), {"not": {"or": [{"fact": "A"}, {"fact": "B"}]}}),
        (ALWAYS, {"and": []}),
    ],
)
def test_guards_are_trees(guard: Guard, expected: object) -> None:
    assert guard_to_dict(guard) == expected
    for values in product([False, True], repeat=3):
        facts = dict(zip("ABC", values, strict=True))
        assert evaluate_guard(guard_to_dict(guard), facts) == guard.holds(lambda fact, facts=facts: facts[fact.name])  # type: ignore[misc]


def test_unknown_guard_cannot_be_exported() -> None:
    with pytest.raises(TypeError, match="not a known kind"):
        guard_to_dict(Guard())


@EACH_TABLE
def test_export_is_complete(table: Table) -> None:
    data = export(table)
    assert json.loads(json.dumps(data)) == data
    assert [row["id"] for row in data["rows"]] == [row.id for row in table.rows]
    assert [state["name"] for state in data["states"]] == [state.name for state in table.states]
    facts, actions = ({entry["name"] for entry in data[key]} for key in ("facts", "actions"))
    for row, exported in zip(table.rows, data["rows"], strict=True):
        assert (exported["state"], exported["target"], exported["ends_round"]) == (
            row.state,
            row.target,
            row.ends_round,
        )
        assert exported["guard"] == {"text": str(row.guard), "tree": guard_to_dict(row.guard)}
        assert set(exported["do"]) <= actions
        assert {*exported["given"], *(fact.name for fact in row.guard.facts())} <= facts
    assert all(entry["source"] and entry["sentence"] for entry in data["facts"])
    assert all(entry["scope"] and entry["sentence"] for entry in data["actions"])


def test_tables_as_json(cluster: FakeCluster) -> None:
    assert cluster.run_json("tables") == {name: export(table) for name, table in TABLES.items()}
    assert cluster.run_json("tables", "lrm") == export(TABLES["lrm"])


@EACH_TABLE
def test_tables_as_text(cluster: FakeCluster, table: Table) -> None:
    text = cluster.run_ok("tables", table.name)
    lines = [" ".join(line.split()) for line in text.splitlines()]
    for row in table.rows:
        (line,) = (line for line in lines if line.startswith(f"{row.id} "))
        target = "-" if row.target == row.state else row.target
        assert line.startswith(f"{row.id} {target} {row.guard}")
        assert row.why in line
        assert all(str(name) in line for name in (*row.do, *row.given))
    assert table.theory.strip() in text
    assert text in cluster.run_ok("tables")


def test_unknown_table(cluster: FakeCluster) -> None:
    assert "existing tables: crm, lrm, service" in cluster.run_usage_error("tables", "services")


@pytest.mark.parametrize("table", TABLES.values(), ids=TABLES)
def test_every_name_has_a_declaration_and_an_implementation(table: Table) -> None:
    names: set[Fact | Action] = {*table.facts, *table.actions}
    for name in names:
        roles = [place.role for place in find_places(name)]
        assert roles.count("declared") == 1, name
        assert {"computed", "carried out"} & {*roles}, name


NOT_MODELLED = {
    *("HEARTBEAT", "CLEAR_FAILURES", "CLEAR_STOP_TRIED", "RECORD_BLOCKED", "RECORD_FAILURE", "RECORD_HOME_NODE"),
    *("RECORD_RUNNING", "RECORD_STOP_TRIED", "REPORT_BLOCKED", "ADOPT_CONFIGURED_NODES"),
    *("RECORD_ARRIVAL", "RECORD_FAILED_CYCLE", "REPORT_FOUND_ELSEWHERE", "REPORT_COPY"),
    *("RECORD_FAILED_MOVE", "ABORT_OPERATION", "REMOVE_LOCK", "SEND_DATA"),
    "LIST_PEERS",  # in the model, each lock request may list any nodes
}
"""Actions without an effect on the model's state."""


def test_all_other_names_have_a_model() -> None:
    names = {name for table in TABLES.values() for name in list[Fact | Action]([*table.facts, *table.actions])}
    without_model = {name.name for name in names if "modelled" not in {place.role for place in find_places(name)}}
    assert without_model == NOT_MODELLED


def test_where_shows_the_code_behind_a_name(cluster: FakeCluster) -> None:
    output = json.loads(cluster.run_ok("tables", "--where", "RELEASABLE", "--json"))
    assert [place["role"] for place in output["places"]] == ["declared", "computed", "modelled"]
    for place in output["places"]:
        line = (ROOT / place["path"]).read_text().splitlines()[place["line"] - 1]
        assert "releasable" in line.lower()
        assert f"{place['path']}:{place['line']}  " in cluster.run_ok("tables", "--where", "RELEASABLE")


def test_where_suggests_similar_names(cluster: FakeCluster) -> None:
    result = cluster.run("tables", "--where", "RELEASEABLE")
    assert result.exit_code == 2
    assert "similar names: RELEASABLE" in result.stderr
