"""hacore protocol tables, and the export of tables."""

import json

import pytest

from hacore.core.protocol.catalog import TABLES, export
from hacore.core.protocol.table import Table
from tests.unit.admin.cli.fake_cluster import FakeCluster

EACH_TABLE = pytest.mark.parametrize("table", TABLES.values(), ids=TABLES)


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
        assert exported["guard"] == {"text": str(row.guard)}
        assert set(exported["do"]) <= actions
        assert {*exported["given"], *(fact.name for fact in row.guard.facts())} <= facts
    assert all(entry["source"] and entry["sentence"] for entry in data["facts"])
    assert all(entry["scope"] and entry["sentence"] for entry in data["actions"])


def test_tables_as_json(cluster: FakeCluster) -> None:
    assert cluster.run_json("protocol", "tables") == {name: export(table) for name, table in TABLES.items()}
    assert cluster.run_json("protocol", "tables", "lrm") == export(TABLES["lrm"])


@EACH_TABLE
def test_tables_as_text(cluster: FakeCluster, table: Table) -> None:
    text = cluster.run_ok("protocol", "tables", table.name)
    lines = [" ".join(line.split()) for line in text.splitlines()]
    for row in table.rows:
        (line,) = (line for line in lines if line.startswith(f"{row.id} "))
        target = "-" if row.target == row.state else row.target
        assert line.startswith(f"{row.id} {target} {row.guard}")
        assert row.why in line
        assert all(str(name) in line for name in (*row.do, *row.given))
    assert table.theory.strip() in text
    assert text in cluster.run_ok("protocol", "tables")
