"""The check says which changed rows change no obligation and no model."""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path
from xml.etree.ElementTree import parse

import pytest

from hacore.core.protocol.catalog import TABLES, export
from hacore.core.protocol.notation import local_action, local_fact
from hacore.core.protocol.table import Row, Table
from model_check.cache import ResultCache
from model_check.checks.runner import CheckRun, Job, Level, TableSource
from model_check.checks.unchecked_rows import find_unchecked_rows
from model_check.report.formats import describe_unchecked_row
from model_check.report.outcome import Verdict
from tests.model_check.changed_tables import change_row, replace_rows
from tests.support.protocol_command import run_protocol

NOTE = local_action("NOTE", "Write a line to the log.")
COPY = TABLES["copy"]
FIRST, SECOND = COPY.by_id["copy.found.unmanaged"], COPY.by_id["copy.searching.found"]


def add_note(row: Row) -> Row:
    return TABLES[row.id.partition(".")[0]].copy_row(row.id, do=(*row.do, NOTE))


def write_tables(tables: Mapping[str, Table], directory: Path) -> Path:
    path = directory / "tables.json"
    path.write_text(json.dumps({name: export(table) for name, table in tables.items()}, indent=1))
    return path


def list_unchecked(tables: Mapping[str, Table], directory: Path, *names: str, use_cache: bool = True) -> list[str]:
    run = CheckRun(Level.QUICK, TableSource(write_tables(tables, directory)), None, ResultCache(use_cache))
    jobs = [job for job in run.list_jobs() if job.name in names]
    assert [check.verdict for check in run.run(jobs)] == [Verdict.PASSED] * len(names)
    return run.list_unchecked_rows(jobs)


def rename(row: Row) -> Row:
    return Row(f"{row.id}_renamed", row.state, row.guard, row.target, row.do, row.given, row.ends_round)


@pytest.mark.thorough
@pytest.mark.parametrize("cache", ["off", "empty", "warm"])
def test_row_is_unchecked_only_if_no_model_differs_without_its_change(cache: str, tmp_path: Path) -> None:
    def find(tables: Mapping[str, Table]) -> list[str]:
        return list_unchecked(tables, tmp_path, "second copy", "gate", use_cache=cache != "off")

    eager = COPY.copy_row(SECOND.id, guard=SECOND.guard | local_fact("SUSPECTED", "A copy may run."))
    if cache == "warm":
        assert find(TABLES) == []
    assert find(replace_rows({FIRST.id: add_note(FIRST)})) == [FIRST.id]
    assert find(replace_rows({FIRST.id: add_note(FIRST), SECOND.id: eager})) == [FIRST.id]
    assert find(replace_rows({SECOND.id: eager})) == []
    assert find(change_row(FIRST.id, why="A comment.")) == []


@pytest.mark.thorough
@pytest.mark.parametrize("name", ["StartableRuns", "killed"])
def test_row_of_the_cluster_is_unchecked_only_if_its_steps_stay(name: str, tmp_path: Path) -> None:
    row = TABLES["lrm"].by_id["lrm.wait.needed"]
    assert list_unchecked(replace_rows({row.id: add_note(row)}), tmp_path, name) == [row.id]
    assert list_unchecked(replace_rows({row.id: rename(row)}), tmp_path, name) == []


def test_each_kind_of_change_is_taken_back_alone() -> None:
    tried = []

    def note_table(table: Table) -> bool:
        tried.append(table.by_state)
        return False

    for change in ((), add_note(SECOND), (rename(SECOND), SECOND)):
        tried.clear()
        tables = replace_rows({FIRST.id: add_note(FIRST), SECOND.id: change})
        assert find_unchecked_rows(tables, (), note_table) == []
        assert replace_rows({FIRST.id: add_note(FIRST)})["copy"].by_state in tried
        assert replace_rows({SECOND.id: change})["copy"].by_state in tried


@pytest.mark.thorough
def test_each_format_has_the_notice(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    list_jobs = CheckRun.list_jobs

    def list_small_jobs(run: CheckRun) -> list[Job]:
        return [job for job in list_jobs(run) if job.name == "second copy"]

    monkeypatch.setattr(CheckRun, "list_jobs", list_small_jobs)
    command = ("check", "--quick", "--tables", write_tables(replace_rows({FIRST.id: add_note(FIRST)}), tmp_path))
    notice, junit, html = describe_unchecked_row(FIRST.id), tmp_path / "junit.xml", tmp_path / "page.html"

    answer = run_protocol(*command, "--quiet", "--github", "--junit", junit, "--html", html)
    annotation = answer.stdout.splitlines()[-1]
    assert answer.exit_code == 0
    assert notice in answer.stdout.splitlines()
    assert "No property is violated" not in answer.stdout
    assert annotation.startswith("::warning title=unchecked row,file=")
    assert annotation.endswith(notice)
    assert [case.get("name") for case in parse(junit).findall(".//testcase[skipped]")] == [FIRST.id]
    assert notice in html.read_text()
    assert notice in run_protocol(*command).stdout
    assert json.loads(run_protocol(*command, "--json").stdout)["unchecked_rows"] == [FIRST.id]
