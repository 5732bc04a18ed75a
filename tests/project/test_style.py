"""Rules for the source that neither ruff nor import-linter checks."""

import ast
import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cache
from pathlib import Path
from typing import cast

import grimp
import pytest

from tests.support.repository import ROOT

MAX_FUNCTION_LINES = 60
"""Without the docstring: about a screen."""

WALL_CLOCK = {
    *("time.time", "time.time_ns", "time.localtime", "time.gmtime", "time.ctime", "time.CLOCK_REALTIME"),
    *("datetime.now", "datetime.utcnow", "datetime.today", "date.today"),
}
"""It jumps, and it can be set. Durations are measured with now_s."""

WALL_CLOCK_ALLOWED = {
    *("hacore/admin/machine/watchdog_tools.py", "hacore/linux/clock.py"),
    "hacore/admin/machine/credentials.py",  # certificates expire by the wall clock
}
"""Files that read dates for operators. No daemon decides anything by them."""

OTHER_RECORD = re.compile("dataclass(?!_transform)|NamedTuple|namedtuple")

MODULES = sorted(path for top in ("hacore", "hacore_lab", "model_check") for path in (ROOT / top).rglob("*.py"))
PRODUCT = [path for path in MODULES if not path.is_relative_to(ROOT / "model_check")]


def find_in(paths: Iterable[Path], find: Callable[[str], Iterable[str]]) -> list[str]:
    return [f"{path.relative_to(ROOT)}:{place}" for path in paths for place in find(path.read_text())]


@cache
def list_nodes(source: str) -> list[ast.AST]:
    """The syntax tree's nodes, its root first."""
    return list(ast.walk(ast.parse(source)))


def find_wall_clock_uses(source: str) -> Iterator[str]:
    """Every mention of the wall clock in a module."""
    for node in list_nodes(source):
        if isinstance(node, ast.Attribute):
            names = [".".join(ast.unparse(node).split(".")[-2:])]
        elif isinstance(node, ast.ImportFrom):
            names = [f"{node.module}.{alias.name}" for alias in node.names]
        else:
            continue
        yield from (f"{node.lineno}: {name}" for name in WALL_CLOCK.intersection(names))


def long_functions(source: str) -> Iterator[str]:
    """Every function of a module with more lines than a screen has, its docstring left out."""
    for node in list_nodes(source):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            docstring = (ast.get_docstring(node, clean=False) or "").count("\n")
            lines = (node.end_lineno or 0) - node.lineno + 1 - docstring
            if lines > MAX_FUNCTION_LINES:
                yield f"{node.lineno}: {node.name} has {lines} lines"


def test_functions_fit_on_a_screen() -> None:
    assert find_in(MODULES, long_functions) == []


def test_long_function_is_found() -> None:
    body = "    pass\n" * MAX_FUNCTION_LINES
    assert list(long_functions(f"def f():\n{body}")) == [f"1: f has {MAX_FUNCTION_LINES + 1} lines"]
    assert list(long_functions(f'def f():\n    """One.\n{body}"""\n    return 1\n')) == []


def test_modules_have_a_docstring() -> None:
    sources = {path: path.read_text() for path in MODULES}
    assert [path for path, source in sources.items() if source and not ast.get_docstring(ast.parse(source))] == []


def test_no_cycle_leads_through_the_init_file_of_a_package() -> None:
    """The contract of import-linter compares only siblings."""
    graph = grimp.build_graph("hacore", "hacore_lab", "model_check", cache_dir=None)
    packages = {module for module in graph.modules if graph.find_children(module)} - {"hacore"}  # it loads the API late
    imports = [(package, module) for package in packages for module in graph.find_modules_directly_imported_by(package)]
    assert [(package, module) for package, module in imports if graph.chain_exists(module, package)] == []


def test_records_are_structs() -> None:
    """A dataclass takes a millisecond to define, and a named tuple a fifth of that. Each exception has its reason."""
    sources = {path: path.read_text() for path in MODULES if path.is_relative_to(ROOT / "hacore")}
    others = {f"{path.parent.name}/{path.stem}" for path, source in sources.items() if OTHER_RECORD.search(source)}
    assert others == {"linux/procfs", "protocol/properties", "proxmox/pmxcfs_worker"}


def test_one_module_spells_the_prefixes_of_holds() -> None:
    """``container:``, ``guest:`` and ``unit:`` begin the ids of services, too, so they cannot be checked."""
    paths = {*PRODUCT} - {ROOT / "hacore/core/documents/hold_names.py"}
    assert find_in(paths, re.compile(r'"(?:address|luks|lun|mount|pool|thinpool|vg):["{]').findall) == []


def test_nothing_reads_the_wall_clock() -> None:
    paths = {*PRODUCT} - {ROOT / name for name in WALL_CLOCK_ALLOWED}
    assert find_in(paths, find_wall_clock_uses) == []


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


# ------------------------------------------------------------------------------------------------------- packed lines

PREDICATE = re.compile(r"_*((is|has|can|was|are|must|may)_\w+|bool|any|all|isinstance|startswith|endswith)")
"""The names of values and functions that are known to be boolean."""


def is_boolean(node: ast.AST) -> bool:
    """Whether the syntax shows that the expression is a condition. ``a or b`` is often a default instead."""
    match node:
        case ast.Compare() | ast.UnaryOp(op=ast.Not()) | ast.BoolOp(op=ast.And()):
            return True
        case ast.BoolOp(values=values):
            return all(map(is_boolean, values))
        case ast.Call(func=function):
            return is_boolean(function)
        case ast.Name(id=name) | ast.Attribute(attr=name):
            return PREDICATE.fullmatch(name) is not None
    return False


def is_choice(node: ast.AST) -> bool:
    """Whether the expression chooses between values, or repeats a string."""
    match node:
        case ast.BinOp(op=ast.Mult(), left=left, right=right):
            return any(isinstance(side, ast.Constant) and isinstance(side.value, str) for side in (left, right))
    return isinstance(node, ast.IfExp | ast.BoolOp)


def name_packing(node: ast.AST) -> str:
    """Return how the node packs a condition into something else; "" if it does not."""
    match node:
        case ast.FormattedValue(value=field) if any(map(is_choice, ast.walk(field))):
            return "a condition in an f-string"
        case ast.For(iter=header) | ast.comprehension(iter=header) | ast.While(test=header):
            if any(isinstance(part, ast.IfExp) for part in ast.walk(header)):
                return "a condition in a loop header"
        case ast.BinOp(op=ast.Add() | ast.Sub() | ast.Mult(), left=left, right=right):
            if is_boolean(left) or is_boolean(right):
                return "arithmetic on a boolean"
        case ast.AugAssign(op=ast.Add() | ast.Sub() | ast.Mult(), value=value) if is_boolean(value):
            return "arithmetic on a boolean"
    return ""


def find_packed_lines(source: str) -> Iterator[str]:
    """Every place of a module at which one statement also makes a choice that deserves its own."""
    for node in list_nodes(source):
        if packing := name_packing(node):
            place = node.iter if isinstance(node, ast.comprehension) else node
            yield f"{getattr(place, 'lineno', 0)}: {packing}"


def test_no_line_is_packed() -> None:
    assert find_in(PRODUCT, find_packed_lines) == []


@pytest.mark.parametrize(
    ("source", "packing"),
    [
        ('''f"{'a' if x else 'b'}"''', "a condition in an f-string"),
        ('''f"{', '.join(names) or 'none'}"''', "a condition in an f-string"),
        ('''f"{'the change of ' * count}{sid}"''', "a condition in an f-string"),
        ("for name in a & b if x else (): pass", "a condition in a loop header"),
        ("[name for name in (a if x else b)]", "a condition in a loop header"),
        ("while (a if x else b): pass", "a condition in a loop header"),
        ("attempts += self.stopping and state == 'waiting'", "arithmetic on a boolean"),
        ("generation + (mode in MODES)", "arithmetic on a boolean"),
        ("count + check.is_regular", "arithmetic on a boolean"),
        ("text * bool(names)", "arithmetic on a boolean"),
    ],
)
def test_packed_line_is_found(source: str, packing: str) -> None:
    assert list(find_packed_lines(source)) == [f"1: {packing}"]


@pytest.mark.parametrize(
    "source",
    [
        '''f"{', '.join(names)}: {2 * count:g}"''',
        "verb = 'are' if count > 1 else 'is'",
        "[name for name in names if name]",
        "while is_running and count < 3: pass",
        "now_s + (timeout_s or 1.0)",
    ],
)
def test_plain_line_is_accepted(source: str) -> None:
    assert list(find_packed_lines(source)) == []


def find_shorthands(source: str) -> Iterator[str]:
    """Yield each variable that is called ``it``, and each statement that makes several assignments."""
    for node in list_nodes(source):
        match node:
            case ast.Name(id="it", ctx=ast.Store()) | ast.arg(arg="it"):
                yield f"{node.lineno}: name `it` after what it holds"
            case ast.Assign(targets=[ast.Tuple()], value=ast.Tuple()):
                yield f"{node.lineno}: write one assignment per statement"


def test_core_and_explanations_have_no_shorthands() -> None:
    paths = [*(ROOT / "hacore/core").rglob("*.py"), *(ROOT / "hacore/admin/explain").rglob("*.py")]
    assert find_in(paths, find_shorthands) == []


@pytest.mark.parametrize(
    ("source", "count"), [("[it for it in nodes]", 1), ("lambda it: it", 1), ("a, b = x, y", 1), ("a, b = pair", 0)]
)
def test_shorthand_is_found(source: str, count: int) -> None:
    assert len(list(find_shorthands(source))) == count


# -------------------------------------------------------------------------------------------------------------- names


def find_repeated_names(sources: Mapping[Path, str]) -> list[str]:
    """Every name that several of these modules have, or that several of their public classes have."""
    names = Counter(path.name for path in sources if not path.name.startswith("__"))
    for source in sources.values():
        module = cast("ast.Module", list_nodes(source)[0])
        classes = [node.name for node in module.body if isinstance(node, ast.ClassDef)]
        names.update(name for name in classes if not name.startswith("_"))
    return sorted(name for name, count in names.items() if count > 1)


def test_names_of_modules_and_public_classes_are_used_once() -> None:
    assert find_repeated_names({path: path.read_text() for path in PRODUCT}) == []


def test_repeated_name_is_found() -> None:
    source = "class Report: pass\nclass _Record: pass"
    paths = ("a/node.py", "b/node.py")
    assert find_repeated_names({Path(path): source for path in paths}) == ["Report", "node.py"]
    assert find_repeated_names({Path("a/__init__.py"): source, Path("b/__init__.py"): ""}) == []
