"""The benchmark of the check draws the same edits for a seed, and gives each to a build as a file that it can load."""

from __future__ import annotations

from itertools import islice
from pathlib import Path

import pytest

from benchmarks.check_times import NEW_FACT, CheckerBuild, CheckTime, draw_edits
from model_check.checks.table_loader import load_tables
from model_check.report.changed_rows import find_effective_changes
from tests.support.repository import ROOT


@pytest.mark.thorough
def test_file_of_an_edit_changes_only_its_row(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    changed: list[str] = []

    def load_edit(_: CheckerBuild, __: Path, *options: str) -> CheckTime:
        changed.extend(find_effective_changes(load_tables(Path(options[-1]))))
        return CheckTime(1.0, 0)

    monkeypatch.setattr(CheckerBuild, "_time_check", load_edit)
    (tmp_path / "warm").mkdir()
    build = CheckerBuild(ROOT, tmp_path)
    edits = list(islice(filter(build.has_row, draw_edits(1)), 4))
    for edit in edits:
        build.check_edit(edit)
    assert changed == [edit.row for edit in edits]
    assert [NEW_FACT in edit.table.facts for edit in edits] == [True, False, True, False]
