"""Finds the names of disks in a configuration that can mean another disk on another node, or after a boot.

A standby once found its disks in another order. So a service that moved there mounted the /dev/sdb of another service,
and one ext4 was mounted read-write on two nodes.

Only the text of a name counts here, so that all nodes agree. :mod:`hacore.services.stable_names` examines a machine.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping

from msgspec import Struct

from hacore.core.documents.attachments import STORED_KEYS, list_attached
from hacore.core.protocol.requests import JSON

_DISK_PARAMETERS = {
    "AoEtarget": ("device",),
    "Filesystem": ("device", "options"),  # options such as logdev= name further disks
    "crypt": ("encrypted_dev",),
    "iSCSILogicalUnit": ("path",),
    "nvmet-namespace": ("backing_path",),
    "scsi2reservation": ("sharedisk",),
    "sfex": ("device",),
}
"""By OCF agent, of any provider: the parameters that name an existing disk. The agents of RAID arrays are missing,
because their parameter is the name that they give to an array."""
_UNSTABLE_PATH = re.compile(
    r"""/dev/(
        (sd|vd|xvd|hd|dasd|ubd|rssd|scini|emcpower)[a-z]+\d*
        | (dm-|md|md_d|md/d?|loop|loop/|mapper/loop|nbd|rbd|rnbd|ublkb|zd|bcache|mmcblk|ram|zram|sr|sg)\d+(p\d+)?
        | (nvme\d+(c\d+)?n\d+|pmem[\d.]+s?|cciss/c\d+d\d+)(p\d+)?
        | (mapper/|disk/by-id/(dm-name|scsi)-)?mpath([a-z]+|\d+)(([-_/]?part|p)?\d+)?
        | (block|bsg|disk/by-(path|diskseq|loop-inode|loop-ref))/.+
    )""",
    re.VERBOSE,
)
"""The names that follow from the order in which disks appear, or from the slot of their controller.

Each machine hands out multipath's friendly names, such as mpatha, by itself. The other names of multipath, and those of
DRBD and LVM, are stable. No UUID could replace them, because the disks below have it, too.
"""
_DIRECTORY_MISTAKES = {
    r"[,;]\s*/|\s/dev/|[,;\s]((PART)?(UUID|LABEL)=|zfs:)": "has a second disk in it; give each disk as its own value",
    r"[:,]": "has a colon or a comma in it; give only the directory, without mount options",
    r"(^|/)\s|\s(/|$)": "has a name that begins or ends with a space; remove that",
}
"""With each of these, the disk would be mounted at another directory than the one that the service writes to."""


def is_unstable(name: str) -> bool:
    """Whether the name of a disk can differ between nodes or boots."""
    steps: list[str] = []
    for step in name.strip().split("/"):
        if step == "..":
            steps = steps[:-1]
        elif step not in {"", "."}:
            steps.append(step)
    return name.strip().startswith("/") and bool(_UNSTABLE_PATH.fullmatch("/" + "/".join(steps)))


def split_disk(text: str) -> tuple[str, str]:
    """Return the device and the directory of the setting ``disk``, which is DEVICE:/DIRECTORY or only DEVICE."""
    device, separator, path = text.partition(":/")  # the names in /dev/disk/by-id have colons, too
    return device, f"/{path}" if separator else ""


class UnstableName(Struct, frozen=True):
    """The ``name`` of a disk, in the ``value`` of the setting ``disk`` or of one parameter of an OCF agent."""

    name: str
    path: tuple[str, ...]
    """The keys that lead to the parameter in the service's configuration."""
    value: str
    directory: str
    """Where the service mounts the disk; "" if it uses the disk otherwise."""

    @property
    def key(self) -> str:
        """The parameter, as ``--set`` names it."""
        return ".".join(self.path)

    def describe(self) -> str:
        """Return the problem, as a clause."""
        return f"{self.name} can be another disk on another node, or after a boot"

    def find_replacement(self, config: Mapping[str, JSON]) -> str:
        """Return the name that another configuration of the service has in its place; "" if it has none."""
        value: JSON = config
        for key in self.path:
            value = value.get(key) if isinstance(value, dict) else None
        before, _, after = self.value.partition(self.name)
        match = re.fullmatch(f"{re.escape(before)}(.+){re.escape(after)}", value) if isinstance(value, str) else None
        return match[1] if match else ""


def list_unstable_names(sid: str, config: Mapping[str, JSON]) -> list[UnstableName]:
    """Return the unstable names of a service, its disks or its members. Accepts any configuration."""
    return [found for found in _list_names(sid, config) if is_unstable(found.name)]


def list_directories(sid: str, config: Mapping[str, JSON]) -> list[str]:
    """Return where a service mounts its disks, as the operator has written that. Accepts any configuration."""
    return [found.directory for found in _list_names(sid, config) if found.directory]


def explain_bad_directory(directory: str) -> str:
    """Return why the directory is not what the operator has meant, as a clause about it; "" if it may be."""
    for pattern, mistake in _DIRECTORY_MISTAKES.items():
        if re.search(pattern, directory):
            return mistake
    return "" if directory.isprintable() else "has an invisible character in it; remove that"


def _list_names(sid: str, config: Mapping[str, JSON]) -> list[UnstableName]:
    """Return all names of disks, whether or not they turn out to be unstable."""
    names = list(_find_in_part(sid, config))
    names += (_parse_disk(str(value), STORED_KEYS["disk"]) for value in list_attached(config, "disk"))
    members = config.get("members")
    if isinstance(members, list):
        for member in map(str, members):
            section = member.partition(":")[2]
            names += _find_in_part(member, config.get(section), section)
    return names


def _find_in_part(sid: str, config: JSON, *section: str) -> Iterator[UnstableName]:
    if not isinstance(config, Mapping):
        return
    if sid.startswith("disk:"):
        yield _parse_disk(str(config.get("disk", "")), *section, "disk")
    elif sid.startswith("ocf:"):
        yield from _find_in_parameters(config, section)


def _parse_disk(value: str, *path: str) -> UnstableName:
    device, directory = split_disk(value)
    return UnstableName(device, path, value, directory)


def _find_in_parameters(config: Mapping[str, JSON], section: tuple[str, ...]) -> Iterator[UnstableName]:
    if not isinstance(parameters := config.get("parameters"), Mapping):
        return
    agent = str(config.get("agent")).rpartition(":")[2]
    for parameter in _DISK_PARAMETERS.get(agent, ()):
        value = str(parameters.get(parameter, ""))
        names = re.findall("=([^,]+)", value) if parameter == "options" else [value]
        is_mounted = (agent, parameter) == ("Filesystem", "device")
        directory = str(parameters.get("directory", "")) if is_mounted else ""
        for name in names:
            yield UnstableName(name, (*section, "parameters", parameter), value, directory)


def list_corrections(sid: str, old: Mapping[str, JSON], new: Mapping[str, JSON]) -> dict[UnstableName, str]:
    """Return the unstable names that the new configuration replaces by stable ones, each with its replacement."""
    replacements = {found: found.find_replacement(new) for found in list_unstable_names(sid, old)}
    return {found: name for found, name in replacements.items() if name and not is_unstable(name)}


def apply_corrections(config: Mapping[str, JSON], corrections: Mapping[UnstableName, str]) -> dict[str, JSON]:
    """Return a copy of the configuration in which these names are replaced."""

    def put(table: Mapping[str, JSON], path: tuple[str, ...], value: str) -> dict[str, JSON]:
        return {**table, path[0]: put(table[path[0]], path[1:], value) if path[1:] else value}

    corrected = dict(config)
    for found, name in corrections.items():
        corrected = put(corrected, found.path, found.value.replace(found.name, name, 1))
    return corrected
