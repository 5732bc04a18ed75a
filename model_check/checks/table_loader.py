"""Load tables from a file: a Python module, or edited output of ``hacore protocol tables --json``."""

from __future__ import annotations

import ast
import json
import runpy
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from hacore.core.protocol.catalog import TABLES, declared_names
from hacore.core.protocol.table import ALWAYS, Action, Fact, FactSource, Guard, Row, Scope, State, Table

GUARD_SYNTAX = "write names of facts with & | ~ and parentheses, or 'always'"


class TableFileError(ValueError):
    """The file contains no valid tables; the message names the place and the reason."""


def load_tables(path: Path) -> dict[str, Table]:
    """Return the tables in a file, completed with hacore's own tables for those that it does not define.

    A Python module defines tables as global names, or as the mapping ``TABLES``. Raises :class:`TableFileError`, and
    any error raised by the module or by a table's own validation.
    """
    loaded = _load_json(path) if path.suffix == ".json" else _load_python(path)
    if not loaded:
        raise TableFileError(f"{path} contains no tables")
    if unknown := set(loaded) - set(TABLES):
        raise TableFileError(f"{path}: unknown table {', '.join(sorted(unknown))}; hacore has {', '.join(TABLES)}")
    tables = {**TABLES, **loaded}
    if undeclared := _mentioned_names(tables) - set(map(str, declared_names())):
        raise TableFileError(f"{path}: this version of hacore has no fact or action {', '.join(sorted(undeclared))}")
    _require_own_facts(path, loaded)
    return tables


def _require_own_facts(path: Path, tables: Mapping[str, Table]) -> None:
    """Raise TableFileError for a fact of another table: neither the daemon nor the model can evaluate it."""
    for name, table in tables.items():
        own = set(map(str, TABLES[name].facts))
        for fact in sorted(set(map(str, table.facts)) - own):
            if others := [other.name for other in TABLES.values() if fact in map(str, other.facts)]:
                raise TableFileError(
                    f"{path}: {fact} is a fact of the table {others[0]}, not of {name}; "
                    f"see `hacore protocol tables {name}`"
                )


def _mentioned_names(tables: Mapping[str, Table]) -> set[str]:
    """Return the names of all facts and actions in the rows."""
    return {str(name) for table in tables.values() for name in (*table.facts, *table.actions)}


def _load_python(path: Path) -> dict[str, Table]:
    names = runpy.run_path(str(path))
    if isinstance(names.get("TABLES"), Mapping):
        return dict(names["TABLES"])
    own = [value for value in names.values() if isinstance(value, Table) and value is not TABLES.get(value.name)]
    return {table.name: table for table in own}


def _load_json(path: Path) -> dict[str, Table]:
    try:
        data = json.loads(path.read_text())
    except json.JSONDecodeError as error:
        raise TableFileError(f"{path} is not JSON: {error}") from None
    tables = data.get("tables", data) if isinstance(data, dict) else data
    exported = tables.values() if isinstance(tables, dict) else tables
    try:
        return {table["name"]: _parse_table(table) for table in exported}
    except TableFileError as error:
        raise TableFileError(f"{path}: {error}") from None
    except (KeyError, TypeError, AttributeError) as error:
        raise TableFileError(f"{path} is not an export of tables: {error!r}") from None


def _parse_table(data: Mapping[str, Any]) -> Table:
    """Build a table. Its rows may also use facts and actions that hacore declares and the export does not list."""
    declared = declared_names()
    facts = {name.name: name for name in declared if isinstance(name, Fact)} | {
        fact["name"]: Fact(fact["name"], FactSource(fact["source"]), fact["sentence"]) for fact in data["facts"]
    }
    actions = {name.name: name for name in declared if isinstance(name, Action)} | {
        action["name"]: Action(action["name"], Scope(action["scope"]), action["sentence"]) for action in data["actions"]
    }
    return Table(
        data["name"],
        data["theory"],
        tuple(_parse_state(state) for state in data["states"]),
        tuple(_parse_row(row, facts, actions) for row in data["rows"]),
        tuple(
            _parse_guard(guard, facts, f"assumption {number} of table {data['name']}")
            for number, guard in enumerate(data["assumptions"], 1)
        ),
    )


def _parse_state(data: Mapping[str, Any]) -> State:
    parent = "" if data["public_name"] == data["name"] else data["public_name"]
    return State(data["name"], data["sentence"], parent, data["final"])


def _parse_row(data: Mapping[str, Any], facts: Mapping[str, Fact], actions: Mapping[str, Action]) -> Row:
    where = f"row {data['id']}"
    if unknown := [name for name in data["do"] if name not in actions]:
        raise TableFileError(f"{where}: unknown action {', '.join(unknown)}")
    if unknown := [name for name in data["given"] if name not in facts]:
        raise TableFileError(f"{where}: unknown fact {', '.join(unknown)}")
    return Row(
        data["id"],
        data["state"],
        _parse_guard(data["guard"], facts, where),
        data["target"],
        tuple(actions[name] for name in data["do"]),
        tuple(facts[name] for name in data["given"]),
        data["ends_round"],
        data["why"],
    )


# ---------------------------------------------------------------------------------------------------------- guards


def _parse_guard(data: Mapping[str, Any], facts: Mapping[str, Fact], where: str) -> Guard:
    """Parse a guard as ``str(guard)`` writes it. Python's grammar has the same operators, with the same precedence."""
    text = data["text"]
    try:
        return _convert_syntax(ast.parse(text.strip(), mode="eval").body, facts)
    except SyntaxError:
        raise TableFileError(f"{where}: cannot parse the guard '{text}'; {GUARD_SYNTAX}") from None
    except ValueError as error:
        raise TableFileError(f"{where}: {error}") from None


def _convert_syntax(node: ast.expr, facts: Mapping[str, Fact]) -> Guard:
    match node:
        case ast.Name(id="always"):
            return ALWAYS
        case ast.Name(id=name):
            if name not in facts:
                raise ValueError(f"unknown fact {name}")
            return facts[name]
        case ast.UnaryOp(op=ast.Invert(), operand=inner):
            return ~_convert_syntax(inner, facts)
        case ast.BinOp(left=left, op=ast.BitAnd(), right=right):
            return _convert_syntax(left, facts) & _convert_syntax(right, facts)
        case ast.BinOp(left=left, op=ast.BitOr(), right=right):
            return _convert_syntax(left, facts) | _convert_syntax(right, facts)
    raise ValueError(f"cannot use '{ast.unparse(node)}' in a guard; {GUARD_SYNTAX}")
