"""The block devices through which a service can write to shared storage without a file system of this machine.

Each has a cache of its own: a disk, its partitions, and all that is built on them. Only /proc and /sys are read.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from hacore.linux import shared_storage
from hacore.linux.procfs import Mount


class RawDisk(NamedTuple):
    """A block device, by its directory in sysfs."""

    directory: Path

    @property
    def path(self) -> str:
        return f"/dev/{self.directory.name.replace('!', '/')}"

    def describe(self) -> str:
        """Return its path as operators know it."""
        name = _read(self.directory / "dm/name")
        return f"/dev/mapper/{name}" if name else self.path

    def is_writing(self) -> bool:
        """Whether its driver has a write in flight. A write that is still queued does not count."""
        return _read(self.directory / "inflight").split()[1:] not in ([], ["0"])


def list_raw_disks(mounts: Sequence[Mount]) -> list[RawDisk]:
    """Return those that this user can write to, and that are neither mounted nor redundant. Raises OSError."""
    blocks = shared_storage.SYSFS / "block"
    pending = [*(blocks / Path(disk.path).name for disk in shared_storage.find_disks(mounts)), *_find_loops(blocks)]
    devices = set()
    while pending:
        device = pending.pop().resolve()
        if device not in devices:
            devices.add(device)
            pending += (*device.glob("holders/*"), *device.glob(f"{device.name}*"))
    mounted = {mount.device for mount in mounts}
    raw = (device for device in sorted(devices) if _read(device / "dev") not in mounted and not _is_redundant(device))
    return [disk for disk in map(RawDisk, raw) if os.access(disk.path, os.W_OK)]


def _find_loops(blocks: Path) -> Iterator[Path]:
    """Yield the loop devices that write to a file server or to another device."""
    for attribute in blocks.glob("loop*/loop/backing_file"):
        file = _read(attribute)
        if file.startswith("/dev/") or not shared_storage.is_local(file):
            yield attribute.parents[1]


def _is_redundant(device: Path) -> bool:
    """Whether it is a path of a multipath map or a member of an array, which may hang while the whole works."""
    holders = device.glob("holders/*")
    return any(_read(holder / "dm/uuid").startswith("mpath-") or (holder / "md").exists() for holder in holders)


def _read(path: Path) -> str:
    try:
        return os.fsdecode(path.read_bytes()).strip()
    except OSError:  # a device that is being removed has several errors
        return ""
