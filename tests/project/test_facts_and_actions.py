"""Each fact and action of the tables is declared once, is implemented, and is in the model if it is declared so."""

import ast
from collections.abc import Iterator

from hacore.core.protocol.catalog import TABLES
from model_check.declarations import Modelled, list_declared
from tests.support.repository import ROOT

NAMES = {str(name) for table in TABLES.values() for name in (*table.facts, *table.actions)}
DECLARERS = ("Fact", "Action", "_fact", "_action")


def walk(*packages: str) -> Iterator[ast.AST]:
    for package in packages:
        for file in (ROOT / package).rglob("*.py"):
            yield from ast.walk(ast.parse(file.read_text()))


def find_bound_names(*packages: str, in_conditions: bool = False) -> set[str]:
    """Return the names that are keys of a dictionary, or arguments of a decorator; or that a condition asks for."""
    found: list[ast.expr | None] = []
    for node in walk(*packages):
        match node:
            case ast.Dict(keys=keys):
                found += keys
            case ast.FunctionDef(decorator_list=calls):
                found += (argument for call in calls if isinstance(call, ast.Call) for argument in call.args)
            case ast.Compare(left=left) if in_conditions:
                found.append(left)
            case ast.Set(elts=elements) | ast.Tuple(elts=elements) if in_conditions:
                found += elements
    return {ast.unparse(each).rpartition(".")[2] for each in found if isinstance(each, ast.Name | ast.Attribute)}


def test_every_name_is_declared_once() -> None:
    declared = []
    for node in walk("hacore/core/protocol", "hacore/interlock"):
        match node:
            case ast.Call(func=ast.Name(id=kind), args=[ast.Constant(value=name), *_]) if kind.endswith(DECLARERS):
                declared.append(name)
    assert [name for name in NAMES if declared.count(name) != 1] == []


def test_every_name_has_an_implementation() -> None:
    packages = "hacore/core/daemons", "hacore/core/supervision", "hacore/core/manager", "hacore/node/runtime"
    assert NAMES - find_bound_names(*packages, "hacore/interlock") == set()


def test_names_that_are_declared_as_modelled_have_a_model() -> None:
    modelled = {name for table in TABLES for name in list_declared(table, Modelled)}
    assert modelled - find_bound_names("model_check/models", in_conditions=True) == set()
