"""``hacore protocol check``."""

from __future__ import annotations

import json
import multiprocessing
import re
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from hacore.admin.cli import main
from hacore.core.protocol.catalog import TABLES, export
from model_check.checks import runner
from model_check.checks.tla_spec import read_config
from model_check.tla.tlc import BUNDLED_JAR_SHA256, SPEC_DIR, find_jar
from tests.support.repository import ROOT
from tests.unit.admin.cli.fake_cluster import run_without_cluster

EARLY_ACTIVE = ROOT / "docs" / "examples" / "early_active.py"


def check(exit_code: int, *options: object) -> str:
    return run_without_cluster(exit_code, "protocol", "check", "--quick", *options)


@pytest.mark.thorough
@pytest.mark.parametrize("option", ["--quiet", "--json"])
def test_log_gets_a_line_per_check(option: str) -> None:
    result = CliRunner().invoke(main, ["protocol", "check", "--quick", "--only", "lint", option])
    assert (result.exit_code, result.stderr) == (0, "1 of 1 checks done: lint tables\n")
    assert "checks done" not in result.stdout


@pytest.mark.thorough
def test_first_counterexample_is_explained_and_ends_the_check() -> None:
    """The example of docs/protocol.md."""
    children = set(multiprocessing.active_children())
    tables = EARLY_ACTIVE.with_name("no_fencing.py")
    answer = check(12, "--tables", tables)
    text = " ".join(answer.split())
    for part in (
        "1-19 An ordinary start: node 0 arms its watchdog",
        "state fence for service 0, because the heartbeat of node 0 is late, although the node is alive.",
        "CHANGED: the guard of service.fence.fenced is NODE_LOST instead of FENCED",
        "so it runs twice",
        "state[service] The service's state in its record.",
        " 4 checks, ",
        "add --svg counterexample.svg",
    ):
        assert text.count(part) == 1, part
    assert set(multiprocessing.active_children()) <= children, "the proof has ended"


@pytest.mark.thorough
def test_counterexample_of_the_docs_is_drawn_and_annotated(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("GITHUB_WORKSPACE", str(ROOT))
    monkeypatch.setitem(sys.modules, "graphviz", None)
    tables, picture, page = EARLY_ACTIVE.with_name("no_fencing.py"), tmp_path / "run.svg", tmp_path / "report.html"
    answer = check(12, "--only", "explore", "--tables", tables, "--svg", picture, "--html", page, "--github")
    assert picture.read_text() == (ROOT / "docs/counterexample.svg").read_text(), "run `make diagrams`"
    assert picture.read_text().partition(">")[2] in page.read_text()
    (line,) = re.findall(r"::error .*,file=docs/examples/no_fencing.py,line=(\d+)::", answer)
    assert '"service.fence.fenced"' in tables.read_text().splitlines()[int(line) - 1]


@pytest.mark.thorough
def test_no_picture_is_written_without_a_counterexample(tmp_path: Path) -> None:
    assert "There is no counterexample" in check(0, "--only", "lint", "--svg", tmp_path / "run.svg")
    assert not any(tmp_path.iterdir())


@pytest.mark.slow
def test_unsafe_upgrade_has_a_counterexample_with_both_versions(tmp_path: Path) -> None:
    report, page = tmp_path / "report.xml", tmp_path / "report.html"
    options = ["--json", "--upgrade", str(EARLY_ACTIVE), "--junit", report, "--html", page]
    answer = check(12, *options)
    output = json.loads(answer)
    assert output["about"]["this run"]["old tables"] == str(EARLY_ACTIVE)
    counterexample = next(check["violations"][0] for check in output["checks"] if check["violations"])
    assert {step["name"].rpartition(", ")[2] for step in counterexample["steps"] if step["row"]} == {"old", "new"}
    assert "NodeGuarded" in report.read_text()
    assert "lrm.wait.set_mode_active" in page.read_text()


@pytest.mark.slow
def test_upgrade_to_the_same_tables_passes(tmp_path: Path) -> None:
    old = tmp_path / "old.json"
    old.write_text(run_without_cluster(0, "protocol", "tables", "--json"))
    check(0, "--upgrade", old)


@pytest.mark.slow
def test_quick_check_finds_a_weakened_guard(tmp_path: Path) -> None:
    answer = check(0, "--json")
    assert json.loads(answer)["verdict"] == "passed"

    tables = {name: export(table) for name, table in TABLES.items()}
    rows = tables["lrm"]["rows"]
    assert isinstance(rows, list)
    leave = next(row for row in rows if row["id"] == "lrm.active.exit_frozen")
    leave["guard"] = {"text": "RESTART_REQUESTED & ~WORKER_RUNNING"}
    mine, junit = tmp_path / "mine.json", tmp_path / "report.xml"
    mine.write_text(json.dumps(tables))
    answer = check(12, "--tables", mine, "--junit", junit)
    assert "NodeGuarded" in answer
    assert "lrm.active.exit_frozen" in answer
    assert "failure" in junit.read_text()


@pytest.mark.thorough
def test_build_of_tlc_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("TLA2TOOLS_JAR", raising=False)
    smallest = read_config(SPEC_DIR / "must_fail/CoreLateAnswer.cfg")
    monkeypatch.setattr(runner, "spec_configs", lambda **_: [smallest])
    command = "protocol", "check", "--only", "spec"
    assert "checked with TLC 2.15, a snapshot of 2020-01-30" in run_without_cluster(0, *command)
    build = json.loads(CliRunner().invoke(main, [*command, "--json"]).stdout)["about"]["TLC"]
    assert (build["jar"], build["sha256"]) == (str(find_jar()), BUNDLED_JAR_SHA256)
