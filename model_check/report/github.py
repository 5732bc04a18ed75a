"""Failed checks as annotations of a GitHub workflow, each at the row that is probably at fault."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Mapping
from importlib.resources import files
from pathlib import Path

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import Table
from model_check.models.interlock import INTERLOCK_TABLES
from model_check.report.changed_rows import find_effective_changes, find_row_line
from model_check.report.formats import VERDICT_KINDS, describe_unchecked_row, format_problem
from model_check.report.outcome import Check, Verdict

ROW_ID_PATTERN = r"\w+(?:\.\w+)+"
"""Matches anything that looks like a row id."""


def as_github(checks: Iterable[Check], variants: Mapping[Path, Mapping[str, Table]]) -> list[str]:
    """Return the workflow commands for the failed checks. ``variants``: the checked tables, by their files."""
    changed: dict[str, Path] = {}
    for path, tables in variants.items():
        changed = dict.fromkeys(find_effective_changes(tables), path) | changed
    commands = []
    for check in checks:
        if check.verdict:
            places = _find_changed_places(check, changed) if changed else _find_own_places(check)[:1]
            commands += [_annotate(check, place) for place in places or [""]]
    return commands


def annotate_unchecked_rows(rows: Iterable[str], path: Path) -> list[str]:
    """Return a warning for each of these rows of the variant in a file."""
    commands = []
    for row in rows:
        place = _format_place(_get_workspace_path(path), find_row_line(path, row) or 1)
        commands.append(f"::warning title=unchecked row{place}::{_escape(describe_unchecked_row(row))}")
    return commands


def _find_changed_places(check: Check, changed: Mapping[str, Path]) -> list[str]:
    """Return the places of the changed rows that the failure involves, or else those of all changed rows.

    A removed row, or one with a stricter guard, causes a failure by not firing.
    """
    if check.verdict is Verdict.BROKEN and check.group != "lint":  # a tool has failed, not a row
        return []
    rows = [row for row in _list_involved_rows(check) if row in changed] or list(changed)
    places = (_format_place(_get_workspace_path(changed[row]), find_row_line(changed[row], row) or 1) for row in rows)
    return list(dict.fromkeys(places))


def _find_own_places(check: Check) -> list[str]:
    """Return the places in hacore's sources of the rows that the failure involves."""
    sources = filter(None, map(find_row_source, _list_involved_rows(check)))
    return [_format_place(*source) for source in sources]


def _list_involved_rows(check: Check) -> list[str]:
    """Return the rows of the counterexample, last first, and then those in the text of the problem."""
    steps = (step for violation in check.violations for step in (*violation.steps, *violation.cycle))
    fired = [row for step in steps for row in (step.row, *step.fired, *step.marks)]
    return list(dict.fromkeys((*reversed(fired), *re.findall(ROW_ID_PATTERN, check.problem))))


def find_row_source(row: str) -> tuple[str, int] | None:
    """Return the file and the line that define one of hacore's own rows."""
    name = row.partition(".")[0]
    if name not in TABLES:
        return None
    package = "interlock" if name in INTERLOCK_TABLES else "core/protocol/tables"
    file = f"{package}/{name}_table.py"
    line = find_row_line(Path(str(files("hacore")), file), row)
    return (f"hacore/{file}", line) if line else None


def _get_workspace_path(path: Path) -> str:
    """Return a path relative to the root of the repository, because GitHub finds the file only then."""
    root = Path(os.environ.get("GITHUB_WORKSPACE", ".")).resolve()
    return str(path.resolve().relative_to(root) if path.resolve().is_relative_to(root) else path)


def _format_place(file: str, line: int) -> str:
    return f",file={_escape(file, ':,')},line={line}"


def _annotate(check: Check, place: str) -> str:
    broken = check.violations[0].property if check.violations else VERDICT_KINDS[check.verdict]
    title = _escape(f"{check.group} {check.name}: {broken}", ":,")
    return f"::error title={title}{place}::{_escape(format_problem(check))}"


def _escape(text: str, signs: str = "") -> str:
    """Percent-encode characters that would end a command or one of its properties."""
    return "".join(f"%{ord(sign):02X}" if sign in f"%\r\n{signs}" else sign for sign in text)
