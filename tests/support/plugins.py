"""Installs packages without pip, which takes seconds."""

import tomllib
from collections.abc import Iterator
from importlib.util import find_spec
from pathlib import Path


def write_metadata(directory: Path, package: str, pyproject: str) -> None:
    """Register the entry points of a ``pyproject.toml`` for each Python that has ``directory`` in its path."""
    lines = []
    for group, entries in tomllib.loads(pyproject)["project"].get("entry-points", {}).items():
        lines += [f"[{group}]", *(f"{name} = {target}" for name, target in entries.items())]
    info = directory / f"{package}-0.dist-info"
    info.mkdir(parents=True, exist_ok=True)
    (info / "METADATA").write_text(f"Metadata-Version: 2.1\nName: {package}\nVersion: 0\n")
    (info / "entry_points.txt").write_text("\n".join(lines))


LIBRARIES = ("click", "jeepney", "msgspec", "six", "tomlkit", "transitions")
"""What hacore needs on a node."""


def locate_libraries(*more: str) -> Iterator[Path]:
    """Yield the directory or the only file of each library."""
    for name in (*LIBRARIES, *more):
        spec = find_spec(name)
        assert spec
        assert spec.origin
        yield Path(spec.origin).parent if spec.submodule_search_locations else Path(spec.origin)
