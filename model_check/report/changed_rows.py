"""Which rows of a variant differ from those of other tables, where they act in a run, and where they are written."""

from __future__ import annotations

import ast
import re
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cache
from pathlib import Path

from msgspec.structs import asdict

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import Action, Fact, State, Table
from model_check.report.outcome import Step

UPGRADE_CHANGES = {"added": "only in the new tables", "removed": "only in the old tables"}


def find_changes(table: Table, originals: Mapping[str, Table] = TABLES) -> dict[str, str]:
    """Return how each row differs from the original, by id: "added", "removed", or such as "changed guard"."""
    original = originals.get(table.name, table)
    if table is original:  # the usual case, for which pictures ask once per row
        return {}
    old, new = _list_fields(original, table.by_id), _list_fields(table, original.by_id)
    changes = {row: "added" for row in table.by_id if row not in old}
    for row, fields in new.items():
        if changed := [name for name in fields if fields[name] != old[row][name]]:
            changes[row] = f"changed {', '.join(changed)}"
    return changes | {row: "removed" for row in original.by_id if row not in new}


def find_new_names(table: Table) -> list[State | Fact | Action]:
    """Return the states, facts and actions that hacore's own table lacks."""
    own = TABLES.get(table.name, table)
    states = [state for state in table.states if state.name not in own.states_by_name]
    facts = [fact for fact in table.facts if fact not in own.facts]
    return [*states, *facts, *(action for action in table.actions if action not in own.actions)]


def find_effective_changes(tables: Mapping[str, Table], old: Mapping[str, Table] | None = None) -> dict[str, str]:
    """Return how the rows of all tables differ from hacore's, or from ``old`` in a rolling upgrade.

    The change of a row's comment does not count, because it cannot fail a check.
    """
    changes = {}
    for table in tables.values():
        for row, change in find_changes(table, old or TABLES).items():
            if change != "changed why":
                changes[row] = UPGRADE_CHANGES.get(change, change) if old else change
    return changes


def mark_steps(steps: Sequence[Step], tables: Mapping[str, Table], old: Mapping[str, Table] | None) -> list[Step]:
    """Mark the steps in which a changed row fires.

    A row that was removed, or has a stricter guard, does harm by not firing. So a changed row that fires in no step
    marks the steps in which a later row of its state fires instead.
    """
    changes = find_effective_changes(tables, old)
    unused = changes.keys() - {row for step in steps for row in step.fired}
    marked = []
    for step in steps:
        marks = {row: changes[row] for row in step.fired if row in changes}
        for version in (tables, old or TABLES):
            passed = (row for row in _list_earlier_rows(step.fired, version) if row in unused)
            marks |= {row: f"{changes[row]}; does not fire here" for row in passed}
        marked.append(replace(step, marks=marks, is_routine=False, is_ordinary=False) if marks else step)
    return marked


def _list_earlier_rows(fired: Iterable[str], tables: Mapping[str, Table]) -> Iterator[str]:
    """Yield the rows that are tried before those that have fired."""
    for row_id in fired:
        table = tables[row_id.partition(".")[0]]
        if row := table.by_id.get(row_id):
            rows = table.by_state[row.state]
            yield from (earlier.id for earlier in rows[: rows.index(row)])


def _list_fields(table: Table, ids: Container[str]) -> dict[str, dict[str, object]]:
    """Return the fields of these rows. Other rows do not count for ``order``, so a new row moves no old one."""
    return {
        row.id: asdict(row) | {"guard": str(row.guard), "order": order}
        for rows in table.by_state.values()
        for order, row in enumerate(each for each in rows if each.id in ids)
    }


def find_row_line(path: Path, row: str) -> int | None:
    """Return the line of a Python module or a JSON export that has a row's id, if there is one.

    For an id that is built by an f-string, that is the most specific pattern. A row that is missing from an export gets
    the line of its table's name.
    """
    source = path.read_text()
    if path.suffix == ".json":
        table = row.partition(".")[0]
        found = re.search(rf'"id"\s*:\s*"{re.escape(row)}"', source) or re.search(rf'"{table}"\s*:\s*{{', source)
        return source.count("\n", 0, found.start()) + 1 if found else None
    matches = []
    for parts, line in _list_strings(source):
        text = "".join(parts)
        pattern = "".join(re.escape(part) or r"[\w.]+" for part in parts)
        if "." in text and re.fullmatch(pattern, row):
            matches.append((-len(text), line))
    return min(matches)[1] if matches else None


@cache
def _list_strings(source: str) -> list[tuple[list[str], int]]:
    """Return each string of a module with its line. An f-string has several parts, and "" for a placeholder."""
    strings = []
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Constant) and isinstance(node.value, str):
            strings.append(([node.value], node.lineno))
        elif isinstance(node, ast.JoinedStr):
            parts = [str(part.value) if isinstance(part, ast.Constant) else "" for part in node.values]
            strings.append((parts, node.lineno))
    return strings
