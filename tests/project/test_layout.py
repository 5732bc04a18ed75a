"""tests/unit mirrors the packages, and no file imports a file of tests."""

import ast
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.repository import ROOT

UNIT_TESTS = ROOT / "tests/unit"
OTHER_PACKAGES = ("hacore_lab", "model_check", "benchmarks", "tools")
"""Their tests are in a directory of that name. The tests of ``hacore`` are directly in tests/unit."""


def has_package(directory: Path) -> bool:
    """Return whether a directory, relative to tests/unit, mirrors one with modules."""
    mirrored = ROOT / "hacore" / directory
    if any(directory.is_relative_to(package) for package in OTHER_PACKAGES):
        mirrored = ROOT / directory
    return any(mirrored.glob("*.py"))


def list_imported_names(source: str) -> Iterator[str]:
    """Yield the full name of everything that the source imports."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            yield from (f"{node.module}.{alias.name}" for alias in node.names)


def find_imported_tests(source: str) -> list[str]:
    return [name for name in list_imported_names(source) if not name.startswith("hacore") and ".test_" in name]


def test_each_directory_of_unit_tests_mirrors_a_package() -> None:
    directories = {path.parent.relative_to(UNIT_TESTS) for path in UNIT_TESTS.rglob("*.py")}
    assert sorted(directory for directory in directories if not has_package(directory)) == []


@pytest.mark.parametrize("directory", ["drivers", "daemons", "core/stores", "hacore_lab/daemons"])
def test_directory_without_a_package_is_found(directory: str) -> None:
    assert not has_package(Path(directory))


def test_no_file_imports_a_file_of_tests() -> None:
    paths = [path for top in ("tests", "tools", "benchmarks") for path in (ROOT / top).rglob("*.py")]
    imports = [(path, name) for path in paths for name in find_imported_tests(path.read_text())]
    assert imports == [], "move what they share to a helper module in their directory, or to tests/support"


@pytest.mark.parametrize(
    "source", ["import tests.unit.test_a", "from tests.unit import test_a", "from tests.unit.test_a import helper"]
)
def test_import_of_a_test_is_found(source: str) -> None:
    assert find_imported_tests(source)
