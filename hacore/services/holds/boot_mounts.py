"""Finds the entries of fstab, and the enabled mount units, that mount a directory or a disk at boot."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

from msgspec import Struct

from hacore.core.operations.driver import Starters
from hacore.linux import procfs
from hacore.linux.file_access import read_head

FSTAB = Path("/etc/fstab")
UNIT_DIRECTORIES = (Path("/etc/systemd/system"), Path("/usr/lib/systemd/system"))
_STARTING_OPTIONS = ("x-systemd.automount", "x-systemd.wanted-by=", "x-systemd.required-by=")
"""The options with which systemd mounts an entry in spite of ``noauto``."""


class BootMount(Struct, frozen=True):
    """A mount that something other than hacore makes. ``starter`` names that, and how to disable it."""

    source: str
    point: str
    filesystem: str
    starter: Starters


def list_boot_mounts() -> list[BootMount]:
    """Return them by the files of this machine, without asking systemd. Raises OSError."""
    return [*_read_fstab(), *_read_enabled_units()]


def _read_fstab() -> Iterator[BootMount]:
    for line in procfs.read_text(FSTAB).splitlines():
        match list(map(procfs.unescape_mount_field, line.split())):
            case [source, point, *rest] if not source.startswith("#"):
                options = "".join(rest[1:2]).split(",")
                if "noauto" not in options or any(option.startswith(_STARTING_OPTIONS) for option in options):
                    advice = f"on every node, remove the line for {point} from {FSTAB}"
                    starter = Starters((f"{FSTAB} mounts {source} on {point}",), advice=(advice,))
                    yield BootMount(source, point, "".join(rest[:1]), starter)


def _read_enabled_units() -> Iterator[BootMount]:
    patterns = [f"*.{relation}/*mount" for relation in ("wants", "requires", "upholds")]
    links = (link for directory in UNIT_DIRECTORIES for pattern in patterns for link in directory.glob(pattern))
    for unit in sorted({link.name for link in links}):
        # An automount unit has the directory, and the mount unit with its name has the source.
        settings = _read_unit(str(Path(unit).with_suffix(".mount"))) | _read_unit(unit)
        if point := settings.get("Where"):
            starter = Starters((f"{unit} is enabled, and mounts {point}",), commands=(f"systemctl disable '{unit}'",))
            yield BootMount(settings.get("What", ""), point, settings.get("Type", ""), starter)


def _read_unit(name: str) -> dict[str, str]:
    """Return the settings in the unit's file; none if it is masked."""
    files = [directory / name for directory in UNIT_DIRECTORIES if (directory / name).exists()]
    text = read_head(files[0]) if files else ""
    return dict(re.findall(r"(?m)^\s*(\w+)\s*=\s*(.*\S)", text))
