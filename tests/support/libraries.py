"""The libraries that hacore needs on a node, for machines that cannot use the virtual environment."""

import sys
from collections.abc import Iterator
from importlib.util import find_spec
from pathlib import Path

from tests.support.processes import run_command
from tests.support.repository import ROOT

LIBRARIES = ("click", "jeepney", "msgspec", "six", "tomlkit", "transitions")
FOR_DEBIAN_12 = ("--quiet", "--python-version=3.11", "--only-binary=:all:", f"--constraint={ROOT}/constraints.txt")
"""Options of pip. Extension modules must fit the machine's Python, whichever one runs the tests."""


def locate_libraries() -> Iterator[Path]:
    """Yield the directory or the only file of each library, for a machine with the Python of the tests."""
    for name in LIBRARIES:
        spec = find_spec(name)
        assert spec
        assert spec.origin
        yield Path(spec.origin).parent if spec.submodule_search_locations else Path(spec.origin)


def install_for_debian_12(directory: Path, *more: str) -> None:
    options = (*FOR_DEBIAN_12, "--no-compile", f"--target={directory}")
    run_command(sys.executable, "-m", "pip", "install", *options, *LIBRARIES, *more)
