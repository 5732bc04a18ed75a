"""The disks whose identities are stored, and how drivers have them checked.

:mod:`hacore.core.documents.disk_records` has the stored ones. Only an LRM compares the two.
"""

from __future__ import annotations

import os
from abc import abstractmethod
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from hacore.core.documents.hold_names import MountName
from hacore.core.evidence.observations import Observations, Report
from hacore.core.operations.driver import Config, NotProvisionedError, Part, ServiceDriver, ServiceError
from hacore.interlock.hold_records import HoldRequest, make_key
from hacore.services.holds import make_hold
from hacore.services.holds.hold import Hold, Identity
from hacore.services.holds.mount import MountHold, list_disks_on
from hacore.services.holds.zfs_pool import ZfsPool
from hacore.services.registry import find_driver, list_parts
from hacore.services.stable_names import find_link, name_disk


class ForeignDiskError(NotProvisionedError):
    """On this node, the name does not lead to the service's disk, or is not known to."""


class Disk(Struct, frozen=True):
    """A device that a part uses by this name. Its methods may raise OSError and :class:`ServiceError`."""

    name: str
    hold: Hold | None
    """None if nothing but its name is known."""
    directory: str = ""

    @property
    def key(self) -> str:
        """The name of its record, which is the same for all spellings of the name."""
        return name_disk(self.name.strip())

    @property
    def slot(self) -> str:
        """That of its hold records."""
        return make_key(self.key)

    def is_replica(self) -> bool:
        """Whether it is a device of DRBD. A secondary refuses each read, and a read keeps a primary from stopping."""
        return os.path.realpath(find_link(self.name)).startswith("/dev/drbd")

    def is_mounted(self) -> bool:
        """Whether any disk is mounted on its directory."""
        return False

    def identify(self, sid: str, home: Path) -> set[Identity]:
        """Return all that has this name here; nothing if the node sees nothing, or cannot read it."""
        return self.hold.identify(sid, home) if self.hold else set()

    def identify_used(self, sid: str, home: Path) -> set[Identity]:
        """Return what the running part uses."""
        hold = self._find_used_hold()
        return hold.identify(sid, home) if hold else set()

    def read_used_identity(self, sid: str, home: Path) -> str:
        """Return the identity of what the running part uses; "" if that is unknown."""
        identities = {identity.uuid for identity in self.identify_used(sid, home)}
        return identities.pop() if len(identities) == 1 else ""

    def request_records(self, sid: str, identities: Iterable[Identity]) -> HoldRequest:
        """Return the request of the service ``sid`` for the hold records of these identities of the disk."""
        keys = (make_key(identity.key) for identity in identities if identity.key)
        return HoldRequest(sid, self.slot, frozenset(keys))

    def _find_used_hold(self) -> Hold | None:
        return self.hold


class FileSystemDisk(Disk, frozen=True):
    """A file system, whose stored identity is its UUID."""

    hold: MountHold

    def is_mounted(self) -> bool:
        return bool(list_disks_on(os.path.realpath(self.directory)))

    def _find_used_hold(self) -> Hold:
        """Return the mount on the directory, whatever the name means by now."""
        return make_hold(str(MountName(os.path.realpath(self.directory))))


def make_pool_disk(name: str) -> Disk:
    """Return the pool ``zfs:POOL`` or ``zfs:POOL:GUID``."""
    pool, _, guid = name.removeprefix("zfs:").partition(":")
    return Disk(name, ZfsPool(pool, guid))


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
            if not disks or disks[0].hold is None or self.guard.is_claimed(sid):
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


def list_part_disks(sid: str, config: Config) -> Iterator[tuple[Part, Disk]]:
    """Yield the disks of all parts of a service. Raises :class:`ServiceError`."""
    for part in list_parts(sid, config):
        driver = find_driver(part.sid)
        if issubclass(driver, DiskUser):
            yield from ((part, disk) for disk in driver.list_disks(part.sid, part.config))
