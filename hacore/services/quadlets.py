"""Quadlets: the units that Podman generates from files such as ``web.container``, ``shop.pod`` and ``app.kube``."""

from __future__ import annotations

import re
from pathlib import Path

from hacore.linux.file_access import read_head

GENERATED_DIR = Path("/run/systemd/generator")

_DEFAULT_SUFFIXES = {".container": "", ".kube": "", ".pod": "-pod"}
"""By the ending of a file: what Quadlet appends to its stem, unless it sets ``ServiceName=``."""


def runs_containers(file: Path) -> bool:
    """Whether Quadlet generates a unit with containers from a file of this name."""
    return file.suffix in _DEFAULT_SUFFIXES


def is_generated(unit: str) -> bool:
    """Whether the unit is a Quadlet with containers."""
    return runs_containers(_read_source(unit))


def find_unit(file_name: str) -> str:
    """Return the unit that Quadlet generates from a file of this name; "" if Quadlet runs no container from it."""
    file = Path(file_name)
    if not runs_containers(file):
        return ""
    generated = (path.name for path in GENERATED_DIR.glob("*.service") if _read_source(path.name).name == file_name)
    return next(generated, f"{file.stem}{_DEFAULT_SUFFIXES[file.suffix]}.service")


def _read_source(unit: str) -> Path:
    """Return the file from which the unit was generated; an empty path if there is none."""
    template = re.sub(r"@.+\.service", "@.service", unit)
    text = read_head(GENERATED_DIR / unit) or read_head(GENERATED_DIR / template)
    source = re.search(r"(?m)^SourcePath=(.*)", text)
    return Path(source[1] if source else "")
