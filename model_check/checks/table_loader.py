"""Load tables from a file: a Python module, or edited output of ``hacore protocol tables --json``."""

from __future__ import annotations

import ast
import json
import runpy
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from itertools import chain
from pathlib import Path
from traceback import extract_tb
from typing import Any

from hacore.core.protocol.catalog import TABLES, declared_names
from hacore.core.protocol.table import ALWAYS, Action, Fact, FactSource, Guard, Row, Scope, State, Table
from model_check.checks.variant_problems import MEANINGS_PAGE, find_variant_problems
from model_check.models.fields import PLANNED_TABLES
from model_check.variant import Invariant, Meaning, ModelConfig, Variant

RECORD_TABLES = (*PLANNED_TABLES, "power")
"""Tables whose rows a master decides, and which have no effect but the record that it then writes."""
VARIANT_SYNTAX = "end a module with `VARIANT = Variant(TABLE, ...)`"
GUARD_SYNTAX = "write names of facts with & | ~ and parentheses, or 'always'"


class TableFileError(ValueError):
    """The file contains no valid tables; the message names the place and the reason."""


def load_tables(path: Path) -> Variant:
    """Return the tables in a file, completed with hacore's own tables for those that it does not define.

    A Python module defines a :class:`Variant`, or tables as global names, or the mapping ``TABLES``. Raises
    :class:`TableFileError`, and any error raised by a table's own validation.
    """
    variant = _load_json(path) if path.suffix == ".json" else _load_python(path)
    if variant is None:
        hint = "" if path.suffix == ".json" else f"; {VARIANT_SYNTAX}"
        raise TableFileError(f"{path} contains no tables{hint}")
    if unknown := set(variant) - set(TABLES):
        raise TableFileError(f"{path}: unknown table {', '.join(sorted(unknown))}; hacore has {', '.join(TABLES)}")
    of_tables = (problem for table in variant.values() for problem in _find_table_problems(variant, table))
    with _locate_errors(path):
        problem = next(chain(of_tables, find_variant_problems(variant)), None)
    if problem:
        raise TableFileError(f"{path}: {problem}")
    return variant


def _find_table_problems(variant: Variant, table: Table) -> Iterator[str]:
    """Yield what neither the table's daemon nor its model could do."""
    own = TABLES[table.name]
    if table.initial != own.initial:
        yield f"the table {table.name} must begin in state {own.initial}; list that state first"
    for state in table.states:
        # The daemons treat all phases of a state alike, and a master keeps the request id among them.
        if state.name in own.by_state and state.public_name != own.public_names[state.name]:
            yield f"the state {state.name} must keep the public name {own.public_names[state.name]}; add a new state"
        elif state.final != (state.name in own.by_state and own.states_by_name[state.name].final):
            yield f"a daemon acts on the names of its final states; {state.name} cannot become or cease to be one"
        elif state.parent and own.name in RECORD_TABLES:
            yield f"the model of the table {own.name} has no phases; make {state.name} a state with its own public name"
    for row in table.rows:
        for fact in (*row.guard.facts(), *row.given):
            if fact in own.facts and fact.source is not own.facts[own.facts.index(fact)].source:
                yield f"row {row.id} changes the source of {fact}; give your fact a new name"
            for other in TABLES.values():
                if fact in other.facts and fact not in own.facts:
                    yield (
                        f"{fact} is a fact of the table {other.name}, not of {own.name}, so row {row.id} cannot test "
                        f"it; see `hacore protocol tables {own.name}`"
                    )
        for action in row.do:
            yield from _find_action_problems(variant, own, row, action)


def _find_action_problems(variant: Variant, own: Table, row: Row, action: Action) -> Iterator[str]:
    if action in own.actions:
        if action.scope is not own.actions[own.actions.index(action)].scope:
            yield f"row {row.id} changes the scope of {action}; give your action a new name"
        return
    for other in TABLES.values():
        if action in other.actions:
            yield (
                f"{action} is an action of the table {other.name}, not of {own.name}, so row {row.id} cannot perform "
                f"it; see `hacore protocol tables {own.name}`"
            )
    if action.scope is not Scope.LOCAL and own.name in RECORD_TABLES and not variant.has_meaning(action):
        yield (
            f"row {row.id} cannot perform {action}: the table {own.name} only changes a record; make the action local, "
            f"or give it a meaning ({MEANINGS_PAGE})"
        )


def _load_python(path: Path) -> Variant | None:
    names = _run_module(path)
    variants = [value for value in names.values() if isinstance(value, Variant)]
    if len(variants) > 1:
        raise TableFileError(f"{path} defines {len(variants)} variants; put each into a file of its own")
    if variants:
        for name, value in names.items():
            if isinstance(value, Meaning) and value not in variants[0].meanings:
                raise TableFileError(f"{path}: the variant lacks the meaning {name}; add it to meanings=[...]")
        return variants[0]
    if any(isinstance(value, Meaning | Invariant | ModelConfig) for value in names.values()):
        raise TableFileError(f"{path} has meanings, invariants or configurations, but no variant; {VARIANT_SYNTAX}")
    if isinstance(names.get("TABLES"), Mapping) and names["TABLES"] is not TABLES:
        return Variant(*names["TABLES"].values())
    changed = {value for value in names.values() if isinstance(value, Table) and value is not TABLES.get(value.name)}
    return Variant(*changed) if changed else None


def _run_module(path: Path) -> dict[str, Any]:
    """Return the global names of a module, which may import its neighbours."""
    directory = str(path.resolve().parent)
    sys.path.append(directory)
    try:
        with _locate_errors(path):
            return runpy.run_path(str(path))
    finally:
        sys.path.remove(directory)


@contextmanager
def _locate_errors(path: Path) -> Iterator[None]:
    """Turn an error in the user's code into one that names the module's line."""
    try:
        yield
    except Exception as error:  # a module of the user may raise anything
        lines = [frame.lineno for frame in extract_tb(error.__traceback__) if frame.filename == str(path)]
        place = f"{path}:{lines[-1]}" if lines else path
        raise TableFileError(f"{place}: {type(error).__name__}: {error}") from None


def _load_json(path: Path) -> Variant | None:
    try:
        data = json.loads(path.read_text())
    except json.JSONDecodeError as error:
        raise TableFileError(f"{path} is not JSON: {error}") from None
    tables = data.get("tables", data) if isinstance(data, dict) else data
    exported = tables.values() if isinstance(tables, dict) else tables
    try:
        return Variant(*map(_parse_table, exported)) if exported else None
    except TableFileError as error:
        raise TableFileError(f"{path}: {error}") from None
    except (KeyError, TypeError, AttributeError) as error:
        raise TableFileError(f"{path} is not an export of tables: {error!r}") from None


def _parse_table(data: Mapping[str, Any]) -> Table:
    """Build a table. Its rows may also use facts and actions that hacore declares and the export does not list.

    A declared name gets its present sentence, because a later release may have reworded the exported one.
    """
    facts = {name.name: name for name in declared_names() if isinstance(name, Fact)}
    actions = {name.name: name for name in declared_names() if isinstance(name, Action)}
    for fact in data["facts"]:
        facts[fact["name"]] = Fact(fact["name"], FactSource(fact["source"]), _get_sentence(fact, facts))
    for action in data["actions"]:
        actions[action["name"]] = Action(action["name"], Scope(action["scope"]), _get_sentence(action, actions))
    return Table(
        data["name"],
        data["theory"],
        tuple(_parse_state(state) for state in data["states"]),
        tuple(_parse_row(row, facts, actions) for row in data["rows"]),
        tuple(
            parse_guard(guard["text"], facts, f"assumption {number} of table {data['name']}")
            for number, guard in enumerate(data["assumptions"], 1)
        ),
    )


def _get_sentence(data: Mapping[str, str], declared: Mapping[str, Fact | Action]) -> str:
    return declared[data["name"]].sentence if data["name"] in declared else data["sentence"]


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
        parse_guard(data["guard"]["text"], facts, where),
        data["target"],
        tuple(actions[name] for name in data["do"]),
        tuple(facts[name] for name in data["given"]),
        data["ends_round"],
        data["why"],
    )


# ---------------------------------------------------------------------------------------------------------- guards


def parse_guard(text: str, facts: Mapping[str, Fact], where: str) -> Guard:
    """Parse a guard as ``str(guard)`` writes it. Python's grammar has the same operators, with the same precedence."""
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
