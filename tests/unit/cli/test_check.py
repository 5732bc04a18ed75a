"""``hacore protocol check``."""

from __future__ import annotations

import json
import multiprocessing
from pathlib import Path

import pytest
from click.testing import CliRunner

from hacore.admin.cli import main
from hacore.core.protocol.catalog import TABLES, export

EARLY_ACTIVE = Path(__file__).parents[3] / "docs" / "examples" / "early_active.py"


@pytest.mark.thorough
def test_first_counterexample_is_explained_and_ends_the_check() -> None:
    """The example of docs/verification.md."""
    children = set(multiprocessing.active_children())
    tables = EARLY_ACTIVE.with_name("no_fencing.py")
    answer = CliRunner().invoke(main, ["protocol", "check", "--quick", "--tables", str(tables)])
    assert answer.exit_code == 12, answer.output
    text = " ".join(answer.output.split())
    for part in (
        "Node 0 is alive, but its heartbeat is late, so the master considers it lost.",
        "CHANGED: the guard of service.fence.fenced is NODE_LOST instead of FENCED",
        "so it runs twice",
        "lock[node] The owner of the node's lock.",
        " 2 checks, ",
    ):
        assert text.count(part) == 1, part
    assert set(multiprocessing.active_children()) <= children, "the proof has ended"


@pytest.mark.slow
def test_unsafe_upgrade_has_a_counterexample_with_both_versions(tmp_path: Path) -> None:
    report, page = tmp_path / "report.xml", tmp_path / "report.html"
    options = ["--json", "--upgrade", str(EARLY_ACTIVE), "--junit", str(report), "--html", str(page)]
    answer = CliRunner().invoke(main, ["protocol", "check", "--quick", *options])
    assert answer.exit_code == 12, answer.output
    output = json.loads(answer.output)
    assert output["about"]["this run"]["old tables"] == str(EARLY_ACTIVE)
    counterexample = next(check["violations"][0] for check in output["checks"] if check["violations"])
    assert {step["name"].rpartition(", ")[2] for step in counterexample["steps"] if step["row"]} == {"old", "new"}
    assert "NodeGuarded" in report.read_text()
    assert "lrm.wait.set_mode_active" in page.read_text()


@pytest.mark.slow
def test_upgrade_to_the_same_tables_passes(tmp_path: Path) -> None:
    old = tmp_path / "old.json"
    old.write_text(CliRunner().invoke(main, ["protocol", "tables", "--json"]).output)
    answer = CliRunner().invoke(main, ["protocol", "check", "--quick", "--upgrade", str(old)])
    assert answer.exit_code == 0, answer.output


@pytest.mark.slow
def test_quick_check_finds_a_weakened_guard(tmp_path: Path) -> None:
    answer = CliRunner().invoke(main, ["protocol", "check", "--quick", "--json"])
    assert answer.exit_code == 0, answer.output
    assert json.loads(answer.output)["verdict"] == "passed"

    tables = {name: export(table) for name, table in TABLES.items()}
    rows = tables["lrm"]["rows"]
    assert isinstance(rows, list)
    leave = next(row for row in rows if row["id"] == "lrm.active.exit_frozen")
    leave["guard"] = {"text": "RESTART_REQUESTED & ~WORKER_RUNNING"}
    mine, junit = tmp_path / "mine.json", tmp_path / "report.xml"
    mine.write_text(json.dumps(tables))
    answer = CliRunner().invoke(main, ["protocol", "check", "--quick", "--tables", str(mine), "--junit", str(junit)])
    assert answer.exit_code == 12
    assert "NodeGuarded" in answer.output
    assert "lrm.active.exit_frozen" in answer.output
    assert "failure" in junit.read_text()
