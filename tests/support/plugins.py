"""Installs packages without pip, which takes seconds."""

import tomllib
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
