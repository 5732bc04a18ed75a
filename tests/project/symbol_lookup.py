"""Find where a fact or an action is declared, computed or carried out, and modelled.

The places are read from the source: a declaration is a call of ``Fact`` or ``Action``; names are bound with
dictionaries or with decorators. So there is no list of places that could be out of date.
"""

from __future__ import annotations

import ast
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from hacore.core.protocol.table import Action, Fact

MODEL_PACKAGE = "model_check.models"


@dataclass(frozen=True)
class Place:
    path: str
    line: int
    role: str
    """declared, computed, carried out, or modelled."""
    text: str
    """The method's name or the expression that stands there."""


def find_places(name: Fact | Action) -> list[Place]:
    """Every place of a fact or an action: its declaration first, its model last."""
    role = "computed" if isinstance(name, Fact) else "carried out"
    searches = [
        ("declared", _index("hacore.core.protocol", _declarations)),
        (role, _index("hacore.core.daemons", _bindings)),
        (role, _index("hacore.core.supervision", _bindings)),
        (role, _index("hacore.core.manager", _bindings)),
        (role, _index("hacore.node.runtime", _bindings)),
        ("modelled", _index(MODEL_PACKAGE, _bindings)),
    ]
    if name.name not in searches[-1][1]:
        searches.append(("modelled", _index(MODEL_PACKAGE, _conditions)))
    return [Place(path, line, role, text) for role, index in searches for path, line, text in index.get(name.name, ())]


@cache
def _index(
    package: str, find: Callable[[ast.Module], Iterator[tuple[str, int, str]]]
) -> Mapping[str, list[tuple[str, int, str]]]:
    """What ``find`` yields in a package's modules: path, line and text by name."""
    found: dict[str, list[tuple[str, int, str]]] = {}
    root = Path(__file__).parents[2]
    for file in sorted(root.joinpath(*package.split(".")).rglob("*.py")):
        for name, line, text in sorted(find(ast.parse(file.read_text(encoding="utf8")))):
            found.setdefault(name, []).append((str(file.relative_to(root)), line, text))
    return found


def _declarations(tree: ast.Module) -> Iterator[tuple[str, int, str]]:
    for node in ast.walk(tree):
        match node:
            case ast.Call(func=ast.Name(id="Fact" | "Action" as kind), args=[ast.Constant(value=str(name)), *_]):
                yield name, node.lineno, kind


def _bindings(tree: ast.Module) -> Iterator[tuple[str, int, str]]:
    """The methods that are decorated with a name, and the dictionary entries that have one as their key."""
    for node in ast.walk(tree):
        if isinstance(node, ast.ClassDef):
            for method in node.body:
                if isinstance(method, ast.FunctionDef):
                    calls = [call for call in method.decorator_list if isinstance(call, ast.Call)]
                    for argument in (argument for call in calls for argument in call.args):
                        yield from _named(argument, method.lineno, f"{node.name}.{method.name}")
        elif isinstance(node, ast.Dict):
            for key, value in zip(node.keys, node.values, strict=True):
                if key is not None:
                    yield from _named(key, key.lineno, value)


def _conditions(tree: ast.Module) -> Iterator[tuple[str, int, str]]:
    """The expressions that ask whether a row has an action: ``ACTION in row.do``, or a set of actions."""
    for node in ast.walk(tree):
        if isinstance(node, ast.Compare | ast.Set | ast.Tuple):
            for part in [node.left] if isinstance(node, ast.Compare) else node.elts:
                yield from _named(part, part.lineno, node)


def _named(node: ast.expr, line: int, text: str | ast.expr) -> Iterator[tuple[str, int, str]]:
    """The place, if the expression is ``NAME`` or ``module.NAME``, as those of facts and actions are."""
    name = node.id if isinstance(node, ast.Name) else node.attr if isinstance(node, ast.Attribute) else ""
    if name.isupper():
        yield name, line, text if isinstance(text, str) else ast.unparse(text)
