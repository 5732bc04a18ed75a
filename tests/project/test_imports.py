"""Imports point one way, without cycles, and the packages that decide do no input or output."""

import ast
import sys
from collections.abc import Iterator
from graphlib import CycleError, TopologicalSorter
from importlib.util import resolve_name
from pathlib import Path

import pytest

ALLOWED_IMPORTS = {
    "hacore": {"hacore.cli"},
    "hacore.protocol": set(),
    "hacore.manager": {"hacore.protocol"},
    "hacore.daemons": {"hacore.protocol", "hacore.manager"},
    "hacore.drivers": {"hacore.protocol"},
    "hacore.diagrams": {"hacore.protocol"},
    "hacore.trace": {"hacore", "hacore.protocol", "hacore.manager", "hacore.daemons"},
    "hacore.runtime": {
        *("hacore", "hacore.protocol", "hacore.manager", "hacore.daemons", "hacore.drivers", "hacore.trace"),
    },
    "hacore.sim": {"hacore.protocol", "hacore.manager", "hacore.daemons", "hacore.trace"},
    "hacore.web": {
        *("hacore.protocol", "hacore.manager", "hacore.drivers", "hacore.trace", "hacore.runtime", "model_check"),
    },
    "hacore.cli": {
        *("hacore", "hacore.protocol", "hacore.manager", "hacore.daemons", "hacore.drivers"),
        *("hacore.diagrams", "hacore.trace", "hacore.runtime", "hacore.sim"),
    },
    "model_check": {"hacore.protocol"},
}
"""What a package may import of this project, besides itself. A package stands for its modules."""

ALLOWED_LAZY_IMPORTS = {"hacore.cli": {"model_check", "hacore.web"}}
"""And what only inside a function."""

PURE_PACKAGES: dict[str, set[str]] = {
    "hacore.protocol": set(),
    "hacore.manager": {"msgspec"},
    "hacore.daemons": {"msgspec", "transitions"},
}
"""What a package that touches nothing may import from elsewhere, besides the standard library without the world."""

IO_MODULES = {
    *("asyncio", "datetime", "logging", "multiprocessing", "os", "pathlib", "random", "secrets", "select", "shutil"),
    *("signal", "socket", "sqlite3", "subprocess", "tempfile", "threading", "time", "urllib", "uuid"),
}

ROOT = Path(__file__).parents[2]


def find_imports(node: ast.AST, package: str, lazy: bool = False) -> Iterator[tuple[int, str, bool]]:
    """Every import below ``node``: its line, the full name, and whether it is made inside a function."""
    for child in ast.iter_child_nodes(node):
        if isinstance(child, ast.Import):
            yield from ((child.lineno, alias.name, lazy) for alias in child.names)
        elif isinstance(child, ast.ImportFrom):
            source = resolve_name("." * child.level + (child.module or ""), package)
            yield from ((child.lineno, f"{source}.{alias.name}", lazy) for alias in child.names)
        else:
            yield from find_imports(child, package, lazy or isinstance(child, ast.FunctionDef | ast.AsyncFunctionDef))


def package_of(name: str) -> str:
    """The package of the table that a full name lies in, or the first part of a name from elsewhere."""
    parts = name.split(".")
    prefixes = (".".join(parts[:length]) for length in range(len(parts), 0, -1))
    return next((prefix for prefix in prefixes if prefix in ALLOWED_IMPORTS), parts[0])


def is_allowed(importer: str, imported: str, lazy: bool) -> bool:
    if imported == importer:
        return True
    if imported in ALLOWED_IMPORTS:
        return imported in ALLOWED_IMPORTS[importer] | (ALLOWED_LAZY_IMPORTS.get(importer, set()) if lazy else set())
    return importer not in PURE_PACKAGES or imported in PURE_PACKAGES[importer] | (sys.stdlib_module_names - IO_MODULES)


def find_violations(root: Path) -> list[str]:
    """Every import under ``root`` that the tables above do not allow."""
    found = []
    for path in sorted(path for top in ("hacore", "model_check") for path in root.glob(f"{top}/**/*.py")):
        parent = ".".join(path.relative_to(root).parent.parts)
        importer = package_of(parent)
        for line, name, late in find_imports(ast.parse(path.read_text()), parent):
            if not is_allowed(importer, package_of(name), late):
                found.append(f"{path.relative_to(root)}:{line}: {importer} must not import {name}")
    return found


def find_module_imports(root: Path) -> dict[str, set[str]]:
    """The modules of this project that each of them imports when it is loaded, or for its types."""
    paths = [path for top in ("hacore", "model_check") for path in root.glob(f"{top}/**/*.py")]
    modules = {".".join(path.relative_to(root).with_suffix("").parts).removesuffix(".__init__"): path for path in paths}
    graph = dict[str, set[str]]()
    for module, path in modules.items():
        package = module if path.name == "__init__.py" else module.rpartition(".")[0]
        names = (name for _, name, lazy in find_imports(ast.parse(path.read_text()), package) if not lazy)
        graph[module] = {name if name in modules else name.rpartition(".")[0] for name in names} & modules.keys()
    return graph


def find_import_cycle(root: Path) -> tuple[str, ...]:
    """The modules of a cycle; empty if there is none."""
    try:
        TopologicalSorter(find_module_imports(root)).prepare()
    except CycleError as problem:
        return tuple(reversed(problem.args[1]))
    return ()


def test_no_module_imports_itself_by_way_of_others() -> None:
    """Not even under TYPE_CHECKING: modules that need each other cannot be understood one by one."""
    assert find_import_cycle(ROOT) == ()


def test_imports_point_one_way() -> None:
    assert find_violations(ROOT) == []


def test_every_package_is_in_the_table() -> None:
    packages = {f"hacore.{path.parent.name}" for path in ROOT.glob("hacore/*/__init__.py")}
    assert packages <= ALLOWED_IMPORTS.keys()


FORBIDDEN_IMPORTS = [
    ("hacore/protocol/crm.py", "import time"),
    ("hacore/protocol/crm.py", "from os import path"),
    ("hacore/protocol/crm.py", "import msgspec"),
    ("hacore/protocol/crm.py", "from hacore import manager"),
    ("hacore/protocol/crm.py", "from ..manager.rules import place"),
    ("hacore/protocol/crm.py", "def late():\n    from hacore.daemons import crm"),
    ("hacore/manager/place.py", "import hacore.daemons.crm"),
    ("hacore/daemons/crm.py", "from hacore.drivers.stores.sqlite import Store"),
    ("hacore/drivers/stores/sqlite.py", "from ...runtime import loop"),
    ("hacore/sim/simulator.py", "from hacore.runtime import loop"),
    ("hacore/cli/check.py", "import model_check.explore"),
    ("hacore/runtime/loop.py", "def late():\n    import model_check"),
    ("model_check/models.py", "from hacore.daemons import crm"),
]

PERMITTED_IMPORTS = [
    ("hacore/protocol/crm.py", "from .table import Row\nfrom dataclasses import dataclass"),
    ("hacore/manager/place.py", "import msgspec\nfrom hacore.protocol import requests"),
    ("hacore/drivers/stores/sqlite.py", "import sqlite3\nfrom hacore.protocol.requests import Read"),
    ("hacore/cli/check.py", "def check():\n    from model_check.explore import explore"),
    ("hacore/cli/__init__.py", "from hacore import __version__"),
    ("model_check/models.py", "import numpy\nfrom hacore.protocol.lrm import TABLE\nfrom . import lang"),
]


def write_module(root: Path, name: str, source: str) -> None:
    (root / name).parent.mkdir(parents=True)
    (root / name).write_text(source)


@pytest.mark.parametrize(("name", "source"), FORBIDDEN_IMPORTS)
def test_forbidden_import_is_found(tmp_path: Path, name: str, source: str) -> None:
    write_module(tmp_path, name, source)
    (violation,) = find_violations(tmp_path)
    assert violation.startswith(f"{name}:")


@pytest.mark.parametrize(("name", "source"), PERMITTED_IMPORTS)
def test_permitted_import_is_not(tmp_path: Path, name: str, source: str) -> None:
    write_module(tmp_path, name, source)
    assert find_violations(tmp_path) == []


def test_import_cycle_is_found(tmp_path: Path) -> None:
    write_module(tmp_path, "hacore/sim/first.py", "from hacore.sim import second")
    (tmp_path / "hacore/sim/second.py").write_text(
        "from typing import TYPE_CHECKING\nif TYPE_CHECKING:\n    from hacore.sim.first import First"
    )
    assert set(find_import_cycle(tmp_path)) == {"hacore.sim.first", "hacore.sim.second"}
