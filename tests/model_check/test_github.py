"""``--github`` annotates the changed rows in the file of a variant."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest

from hacore.core.protocol.catalog import TABLES, export
from model_check.checks.table_loader import load_tables
from model_check.report.github import as_github, find_row_source
from model_check.report.outcome import Check, Step, Verdict, Violation

NOT_PROVED = Check("prove", "invariants", "", Verdict.NOT_PROVED, problem="refuted: lrm.active.spawn")
VARIANT = '''"""Changes "service.fence.fenced", and two more rows."""
from hacore.core.protocol.tables.service_table import NODE_LOST, SERVICE
# "service.fence.fenced" comes first
STATE = "freeze"
MINE = SERVICE.replace_rows({
    'service.fence.fenced': SERVICE.copy_row("service.fence.fenced", guard=NODE_LOST),
    f"service.{STATE}.thaw_stop": (),
    "service.new.start": SERVICE.copy_row("service.new.start", why="Only a comment."),
})
'''


@pytest.fixture(autouse=True)
def in_workspace(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("GITHUB_WORKSPACE", str(tmp_path))


def find_places(check: Check, path: Path, text: str) -> list[str]:
    path.write_text(text)
    return re.findall(r",file=(.*?)::", "\n".join(as_github([check], {path: load_tables(path)})))


def test_changed_row_of_the_counterexample_is_annotated_and_not_its_last_step(tmp_path: Path) -> None:
    steps = (
        Step(1, "write", "crm.master.write", {}, fired=("crm.master.write", "service.fence.fenced")),
        Step(2, "spawn", "lrm.active.spawn", {}, fired=("lrm.active.spawn",)),
    )
    check = Check("explore", "failover", "", Verdict.SAFETY, violations=(Violation("Safe", "", steps),))
    assert find_places(check, tmp_path / "a,b.py", VARIANT) == ["a%2Cb.py,line=6"]


def test_all_changed_rows_are_annotated_if_the_failure_involves_none(tmp_path: Path) -> None:
    assert find_places(NOT_PROVED, tmp_path / "mine.py", VARIANT) == ["mine.py,line=6", "mine.py,line=7"]


def test_row_of_the_interlock_is_found_in_its_package() -> None:
    file, _ = find_row_source("owner.frozen.guard") or ("", 0)
    assert file == "hacore/interlock/owner_table.py"


def test_failure_of_a_tool_is_blamed_on_no_row(tmp_path: Path) -> None:
    assert find_places(Check("tlc", "new", "", Verdict.BROKEN, problem="no Java"), tmp_path / "mine.py", VARIANT) == []


def test_row_of_an_export_is_annotated_at_its_id_or_else_at_its_table(tmp_path: Path) -> None:
    service = TABLES["service"]
    stop = service.copy_row("service.started.stop", target="stopped")
    service = service.replace_rows({stop.id: stop, "service.freeze.thaw_stop": ()})
    text = json.dumps({"lrm": export(TABLES["lrm"]), "service": export(service)}, indent=1)
    numbers = [int(place.partition("line=")[2]) for place in find_places(NOT_PROVED, tmp_path / "mine.json", text)]
    lines = [text.splitlines()[number - 1].strip() for number in numbers]
    assert lines == ['"id": "service.started.stop",', '"service": {']
