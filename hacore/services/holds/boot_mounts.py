"""Reads the entries of fstab and the mount units, and finds those that mount a directory or a disk at boot."""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Iterator
from pathlib import Path

from msgspec import Struct

from hacore.core.operations.driver import Starters
from hacore.linux import procfs
from hacore.linux.file_access import read_head
from hacore.services.stable_names import decode_byte, find_link, is_same_disk
from hacore.services.systemd import name_mount_unit

FSTAB = Path("/etc/fstab")
UNIT_DIRECTORIES = tuple(Path(prefix, "systemd/system") for prefix in ("/etc", "/usr/local/lib", "/usr/lib"))
_PERMISSIONS = "/run/hacore-permissions/"
"""A unit whose condition names a file there is hacore's to start: see :mod:`hacore.services.unit.start_condition`."""
_STARTING_OPTIONS = ("x-systemd.automount", "x-systemd.wanted-by=", "x-systemd.required-by=")
"""The options with which systemd mounts an entry in spite of ``noauto``."""
_REQUIRING_OPTIONS = ("x-systemd.requires", "x-systemd.wants")
"""The options that name another mount, also with the ending ``-mounts-for``."""


class BootMount(Struct, frozen=True):
    """A mount that something other than hacore makes. ``starter`` names that, and how to disable it."""

    source: str
    point: str
    filesystem: str
    starter: Starters


class MountDefinition(Struct, frozen=True):
    """A line of fstab or a mount unit, whether or not anything starts it."""

    source: str
    point: str
    filesystem: str
    has_automount: bool

    @property
    def unit(self) -> str:
        return name_mount_unit(self.point)

    @property
    def is_of_disk(self) -> bool:
        return _is_disk(self.source)

    def has_disk_of(self, other: MountDefinition) -> bool:
        return self.is_of_disk and is_same_disk(self.source, other.source)

    def is_within(self, other: MountDefinition) -> bool:
        """Whether this one is below the other, or binds a directory of it."""
        return any(Path(path).is_relative_to(other.point) for path in (self.point, self.source))


class _Entry(Struct, frozen=True):
    """A line of fstab."""

    source: str
    point: str
    filesystem: str
    options: list[str]

    @property
    def is_automatic(self) -> bool:
        return "noauto" not in self.options or any(option.startswith(_STARTING_OPTIONS) for option in self.options)

    def requires(self, other: _Entry) -> bool:
        """Whether systemd mounts the other entry first, because this one is below it, binds it, or names it."""
        named = (option.partition("=")[2] for option in self.options if option.startswith(_REQUIRING_OPTIONS))
        return any(Path(path).is_relative_to(other.point) for path in (self.point, self.source, *named))


def list_boot_mounts() -> list[BootMount]:
    """Return them by the files of this machine, without asking systemd. Raises OSError."""
    return [*_read_fstab(), *_read_enabled_units()]


def list_definitions() -> list[MountDefinition]:
    """Return them by the files of this machine, as the next boot would. Raises OSError."""
    definitions = []
    for entry in _list_entries():
        if entry.point.startswith("/"):  # not swap
            # systemd follows links, too. The directory of a file server is not examined, because that may hang.
            point = os.path.realpath(entry.point) if _is_disk(entry.source) else os.path.normpath(entry.point)
            has_automount = "x-systemd.automount" in entry.options or _has_automount_unit(point)
            definitions.append(MountDefinition(entry.source, point, entry.filesystem, has_automount))
    units = sorted({file.name for directory in UNIT_DIRECTORIES for file in directory.glob("*.mount")})
    for unit in filter(_read_file, units):
        settings = _read_settings(unit)
        point = _find_point(unit)
        source = settings.get("What", "")
        definitions.append(MountDefinition(source, point, settings.get("Type", ""), _has_automount_unit(point)))
    return definitions


def _is_disk(source: str) -> bool:
    return find_link(source).startswith("/dev/")


def _has_automount_unit(point: str) -> bool:
    return bool(_read_file(name_mount_unit(point).removesuffix(".mount") + ".automount"))


def _read_fstab() -> Iterator[BootMount]:
    entries = _list_entries()
    automatic = [entry for entry in entries if entry.is_automatic]
    for entry in automatic:  # the list grows by the entries that systemd pulls in, in spite of their noauto
        automatic.extend(other for other in entries if other not in automatic and entry.requires(other))
    for entry in automatic:
        advice = f"on every node, remove the line for {entry.point} from {FSTAB}"
        starter = Starters((f"{FSTAB} mounts {entry.source} on {entry.point}",), advice=(advice,))
        yield BootMount(entry.source, entry.point, entry.filesystem, starter)


def _list_entries() -> list[_Entry]:
    entries = []
    for line in procfs.read_text(FSTAB).splitlines():
        match list(map(procfs.unescape_mount_field, line.split())):
            case [source, point, *rest] if not source.startswith("#"):
                entries.append(_Entry(source, point, "".join(rest[:1]), "".join(rest[1:2]).split(",")))
    return entries


def _read_enabled_units() -> Iterator[BootMount]:
    patterns = [f"*.{relation}/*mount" for relation in ("wants", "requires", "upholds")]
    links = (link for directory in UNIT_DIRECTORIES for pattern in patterns for link in directory.glob(pattern))
    for unit in sorted({link.name for link in links}):
        if _read_file(unit):
            settings = _read_settings(str(Path(unit).with_suffix(".mount")))  # also for an automount unit
            if settings.get("ConditionPathExists", "").startswith(_PERMISSIONS):
                continue
            point = _find_point(unit)
            command = f"systemctl disable {shlex.quote(unit)}"
            starter = Starters((f"{unit} is enabled, and mounts {point}",), commands=(command,))
            yield BootMount(settings.get("What", ""), point, settings.get("Type", ""), starter)


def _find_point(unit: str) -> str:
    """Return the directory in the unit's name. ``Where=`` may be missing, and otherwise must be the same."""
    escaped = os.fsencode(Path(unit).stem.replace("-", "/"))
    return "/" + os.fsdecode(re.sub(rb"\\x([0-9a-f]{2})", decode_byte, escaped)).lstrip("/")


def _read_file(name: str) -> str:
    """Return the text of the unit's file; "" if it is missing or masked."""
    files = [directory / name for directory in UNIT_DIRECTORIES if (directory / name).exists()]
    return read_head(files[0]) if files else ""


def _read_settings(name: str) -> dict[str, str]:
    """Return the settings in the unit's file and its drop-ins."""
    drop_ins = {file.name: file for directory in UNIT_DIRECTORIES[::-1] for file in directory.glob(f"{name}.d/*.conf")}
    text = "\n".join([_read_file(name), *(read_head(drop_ins[key]) for key in sorted(drop_ins))])
    return dict(re.findall(r"(?m)^\s*(\w+)\s*=\s*(.*\S)", text))
