"""Reads the identities of disks, and declares how drivers have them checked.

:mod:`hacore.core.documents.disk_records` has the stored ones. Only an LRM compares the two.
"""

from __future__ import annotations

import os
from abc import abstractmethod
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from hacore.core.documents.hold_names import VolumeGroupName
from hacore.core.evidence.observations import Observations, Report
from hacore.core.operations.driver import Config, MissingDeviceError, NotProvisionedError, ServiceDriver, ServiceError
from hacore.linux import procfs
from hacore.services import block_devices
from hacore.services.block_devices import ANSWER_TIMEOUT_S
from hacore.services.execution.helper_process import run
from hacore.services.holds import zfs_pool
from hacore.services.stable_names import BLKID_FOUND_NOTHING, find_link, list_devices, name_disk, read_number

BLANK = ""
"""The identity of a device that can be read, but has no UUID."""


class ForeignDiskError(NotProvisionedError):
    """On this node, the name does not lead to the service's disk, or is not known to."""


class Disk(Struct, frozen=True):
    """A device that a part uses by this name, and that has no identity, because its content belongs to others.

    The subclasses have one. Their methods may raise OSError and :class:`ServiceError`. ``home`` is for lock files.
    """

    name: str
    directory: str = ""

    @property
    def key(self) -> str:
        """The name of its record, which is the same for all spellings of the name."""
        return name_disk(self.name.strip())

    def is_replica(self) -> bool:
        """Whether it is a device of DRBD. A secondary refuses each read, and a read keeps a primary from stopping."""
        return os.path.realpath(find_link(self.name)).startswith("/dev/drbd")

    def is_mounted(self) -> bool:
        """Whether any disk is mounted on its directory."""
        return False

    def list_identities(self, _sid: str, _home: Path, /) -> set[str]:
        """Return the identities of all that has this name here; none if the node sees nothing, or cannot read it."""
        return set()

    def read_used_identity(self, sid: str, home: Path, /) -> str:
        """Return the identity of what the running part uses; "" if that is unknown."""
        identities = self.list_identities(sid, home)
        return identities.pop() if len(identities) == 1 else ""


class FileSystemDisk(Disk, frozen=True):
    """A file system, whose identity is its UUID."""

    is_link: bool = False
    """Whether the part mounts what the path leads to, and does not search for a UUID or a label in it."""

    def list_devices(self, sid: str) -> list[str]:
        """Return the devices that the part might mount."""
        if self.is_link:
            link = find_link(self.name)
            return [link] if read_number(link) else []
        return list_devices(sid, self.name)

    def is_mounted(self) -> bool:
        return bool(self._list_mounts())

    def list_identities(self, sid: str, home: Path, /) -> set[str]:
        identities = set()
        for device in self.list_devices(sid):
            # If a process keeps the device open, this node still caches blocks from before the writes of another node.
            if not any(mount.device == read_number(device) for mount in procfs.read_own_mounts()):
                run(sid, (*_lock(home, device), "/sbin/blockdev", "--flushbufs", device), ANSWER_TIMEOUT_S)
            uuid = _read_uuid(sid, home, device)
            if uuid or not block_devices.find_fault(sid, home, device, ANSWER_TIMEOUT_S):
                identities.add(uuid)
        return identities

    def read_used_identity(self, sid: str, home: Path, /) -> str:
        """Read the device of the mount, whatever the name means by now."""
        for mount in self._list_mounts()[-1:]:
            # The source may be a link, which leads elsewhere by now. btrfs has a device number of its own.
            devices = [mount.source, *map(str, Path("/dev").glob("*"))]
            for device in devices:
                if mount.filesystem == "btrfs" or read_number(device) == mount.device:
                    return _read_uuid(sid, home, device)
        return ""

    def _list_mounts(self) -> list[procfs.Mount]:
        point = os.path.realpath(self.directory)
        mounts = (mount for mount in procfs.read_own_mounts() if mount.point == point)
        return [mount for mount in mounts if mount.source.startswith("/dev/") and not mount.is_of_user]


class PoolDisk(Disk, frozen=True):
    """The pool ``zfs:POOL`` or ``zfs:POOL:GUID``, whose identity is its GUID."""

    def list_identities(self, sid: str, _home: Path, /) -> set[str]:
        pool, _, guid = self.name.removeprefix("zfs:").partition(":")
        guid = guid or procfs.read_text(zfs_pool.STATISTICS / pool / "guid").strip()
        with suppress(MissingDeviceError):
            return {guid or zfs_pool.ZfsPool(pool).find_guid(sid)}
        return set()


class VolumeGroupDisk(Disk, frozen=True):
    """The volume group ``vg:NAME``. Unlike that of a volume's file system, its UUID can be read before it is active."""

    def list_identities(self, sid: str, _home: Path, /) -> set[str]:
        options = ("--readonly", "--foreign", "--nohints", "--noheadings", "--options", "vg_uuid")
        [group] = VolumeGroupName.list_targets([self.name])
        selection = f'vg_name="{group}"'
        result = run(sid, ("lvm", "vgs", *options, "--select", selection), ANSWER_TIMEOUT_S)
        return set(result.require_success("vgs", sid).split())


def _lock(home: Path, device: str) -> tuple[str, ...]:
    """Return the beginning of a command, so that a disk which hangs collects no processes that cannot be killed."""
    return "flock", str(home / f"identity-{read_number(device)}.lock")


def _read_uuid(sid: str, home: Path, device: str) -> str:
    """Ask the device itself, because the caches of blkid and udev miss what another node has written."""
    command = (*_lock(home, device), "/sbin/blkid", "--probe", "--output", "value", "--match-tag", "UUID", "--", device)
    result = run(sid, command, ANSWER_TIMEOUT_S)
    return BLANK if result.code == BLKID_FOUND_NOTHING else result.require_success("blkid", sid).strip()


class DiskGuard:
    """Decides whether the part ``sid`` may use a disk. This base has no records, so it allows each one."""

    def check_name(self, sid: str, disk: Disk) -> None:
        """Raise :class:`ForeignDiskError` if the name is unstable, and nothing shows what it should mean here."""

    def check_identity(self, sid: str, disk: Disk) -> None:
        """Raise :class:`ForeignDiskError` if this node sees another disk under the name."""

    def check_start(self, sid: str, disk: Disk) -> None:
        """Raise :class:`ServiceError` unless the part may mount, import or activate the disk now."""

    def record_use(self, sid: str, disk: Disk) -> None:
        """Store the identity of a disk that the part has just begun to use, unless it has one. Raises nothing."""

    def is_claimed(self, _sid: str, /) -> bool:
        """Whether the part was started on this node, or is being adopted here; True in doubt."""
        return True


class DiskUser(ServiceDriver):
    """A type whose services use disks by their names."""

    guard = DiskGuard()
    """The host of the driver replaces it."""

    @staticmethod
    @abstractmethod
    def list_disks(sid: str, config: Config) -> Sequence[Disk]:
        """Return the disks, the lowest first. Does no input or output. Raises :class:`ServiceError`."""

    def check_disks(self, sid: str, config: Config, check_presence: Callable[[], None]) -> None:
        """Check that a standby has the right disks. ``check_presence`` raises an error if it has none at all."""
        disks = self.list_disks(sid, config)
        for disk in disks:
            self.guard.check_name(sid, disk)
        check_presence()
        for disk in disks:
            self.guard.check_identity(sid, disk)

    def has_foreign_disk(self, sid: str, config: Config) -> bool:
        """Whether the part has nothing here, and its name leads to a disk that it must leave alone.

        Another service may have mounted that disk. This part would take the mount for its own, and end its users.
        """
        with suppress(ServiceError, OSError):  # without evidence, the name counts
            disks = self.list_disks(sid, config)
            if not disks or type(disks[0]) is Disk or self.guard.is_claimed(sid):
                return False
            if any(disk.is_mounted() for disk in disks):
                return False
            try:
                self.guard.check_name(sid, disks[0])
                self.guard.check_identity(sid, disks[0])
            except ForeignDiskError:
                return True
        return False


FOREIGN_DISK: Observations = (Report("stopped", "the name of its disk leads to another one"),)
"""The observations of a part for which :meth:`DiskUser.has_foreign_disk` holds."""
