"""Rules for the source that neither ruff nor import-linter checks."""

import ast
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import cast

import grimp
import pytest

MAX_FUNCTION_LINES = 60
"""Without the docstring: about a screen."""

WALL_CLOCK = {
    *("time.time", "time.time_ns", "time.localtime", "time.gmtime", "time.ctime", "time.CLOCK_REALTIME"),
    *("datetime.now", "datetime.utcnow", "datetime.today", "date.today"),
}
"""It jumps, and it can be set. Durations are measured on CLOCK_BOOTTIME."""

WALL_CLOCK_ALLOWED = {
    *("hacore/drivers/watchdogs/watchdog_info.py", "hacore/linux/clock.py"),
    "hacore/config/credentials.py",  # certificates expire by the wall clock
}
"""Files that read dates for operators. No daemon decides anything by them."""

ROOT = Path(__file__).parents[2]
MODULES = sorted(path for top in ("hacore", "model_check") for path in (ROOT / top).rglob("*.py"))


@cache
def list_nodes(source: str) -> list[ast.AST]:
    """The syntax tree's nodes, its root first."""
    return list(ast.walk(ast.parse(source)))


def find_wall_clock_uses(source: str) -> Iterator[str]:
    """Every mention of the wall clock in a module."""
    for node in list_nodes(source):
        if isinstance(node, ast.Attribute):
            name = ".".join(ast.unparse(node).split(".")[-2:])
            if name in WALL_CLOCK:
                yield f"{node.lineno}: {name}"
        elif isinstance(node, ast.ImportFrom):
            yield from (
                f"{node.lineno}: {node.module}.{alias.name}"
                for alias in node.names
                if f"{node.module}.{alias.name}" in WALL_CLOCK
            )


def long_functions(source: str) -> Iterator[str]:
    """Every function of a module with more lines than a screen has, its docstring left out."""
    for node in list_nodes(source):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            docstring = (ast.get_docstring(node, clean=False) or "").count("\n")
            lines = (node.end_lineno or 0) - node.lineno + 1 - docstring
            if lines > MAX_FUNCTION_LINES:
                yield f"{node.lineno}: {node.name} has {lines} lines"


def test_functions_fit_on_a_screen() -> None:
    found = [f"{path.relative_to(ROOT)}:{name}" for path in MODULES for name in long_functions(path.read_text())]
    assert found == []


def test_long_function_is_found() -> None:
    body = "    pass\n" * MAX_FUNCTION_LINES
    assert list(long_functions(f"def f():\n{body}")) == [f"1: f has {MAX_FUNCTION_LINES + 1} lines"]
    assert list(long_functions(f'def f():\n    """One.\n{body}"""\n    return 1\n')) == []


def test_modules_have_a_docstring() -> None:
    sources = {path.relative_to(ROOT): path.read_text() for path in MODULES}
    modules = {path: cast("ast.Module", list_nodes(source)[0]) for path, source in sources.items() if source}
    missing = [str(path) for path, module in modules.items() if not ast.get_docstring(module)]
    assert missing == []


def test_no_cycle_leads_through_the_init_file_of_a_package() -> None:
    """The contract of import-linter compares only siblings."""
    graph = grimp.build_graph("hacore", "model_check", cache_dir=None)
    packages = {module for module in graph.modules if graph.find_children(module)} - {"hacore"}  # it loads the API late
    imports = [(package, module) for package in packages for module in graph.find_modules_directly_imported_by(package)]
    assert [(package, module) for package, module in imports if graph.chain_exists(module, package)] == []


def test_nothing_reads_the_wall_clock() -> None:
    uses = [
        f"{path.relative_to(ROOT)}:{mention}"
        for path in MODULES
        if path.is_relative_to(ROOT / "hacore") and str(path.relative_to(ROOT)) not in WALL_CLOCK_ALLOWED
        for mention in find_wall_clock_uses(path.read_text())
    ]
    assert uses == []


@pytest.mark.parametrize(
    ("source", "mentions"),
    [
        ("import time\nnow = time.time()", ["2: time.time"]),
        ("from time import time", ["1: time.time"]),
        ("import datetime\nnow = datetime.datetime.now()", ["2: datetime.now"]),
        ("import time\nnow = time.clock_gettime(time.CLOCK_BOOTTIME)", []),
        ('"""Not time.time()."""', []),
    ],
)
def test_wall_clock_is_found(source: str, mentions: list[str]) -> None:
    assert list(find_wall_clock_uses(source)) == mentions
