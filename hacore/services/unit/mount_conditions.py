"""Which units of systemd would mount a service's disks, and so get a :mod:`start condition <.start_condition>`.

hacore mounts a disk without its unit. But the service's own units and commands may start these units, such as that of a
bind mount. So they share one permission per service, which exists where that service runs.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from hacore.core.documents.disk_names import is_unstable, split_disk
from hacore.core.documents.hold_names import MountName
from hacore.core.operations.driver import Config, Part, ServiceError
from hacore.services import systemd
from hacore.services.holds.boot_mounts import MountDefinition, list_definitions
from hacore.services.holds.mount import NETWORK_FILESYSTEMS
from hacore.services.registry import find_driver, list_parts
from hacore.services.stable_names import find_link, is_same_disk, list_devices, read_file_system, read_number
from hacore.services.unit import start_condition

_TAGS = {"UUID": "UUID", "LABEL": "LABEL", "PART_ENTRY_UUID": "PARTUUID", "PART_ENTRY_NAME": "PARTLABEL"}
"""By the name that blkid's probe prints: the name in fstab."""


class ManagedMount(Struct, frozen=True):
    """A mount that only one node may have. ``source`` is "" if the service only declares the directory."""

    source: str
    directory: str


def list_managed_mounts(sid: str, config: Config, holds: Collection[str]) -> list[ManagedMount]:
    """Return the mounts of the service's parts, and those that it declares. Raises :class:`ServiceError`."""
    mounts = list(filter(None, map(_find_mount_of, list_parts(sid, config))))
    return [*mounts, *(ManagedMount("", directory) for directory in MountName.list_targets(holds))]


def _find_mount_of(part: Part) -> ManagedMount | None:
    if part.sid.startswith("disk:"):
        device, directory = split_disk(str(part.config.get("disk", "")))
        return ManagedMount(device, directory) if directory else None
    if not (part.sid.startswith("ocf:") and str(part.config.get("agent")).endswith(":Filesystem")):
        return None
    is_exclusive = any(
        use.startswith("/") for use in find_driver(part.sid).describe_uses(part.sid, part.config).exclusive
    )
    match part.config.get("parameters"):
        case {"fstype": str(filesystem)} if filesystem in NETWORK_FILESYSTEMS:
            return None
        case {"device": str(device), "directory": str(directory)} if is_exclusive:
            return ManagedMount(device.strip(), directory)
    return None


def set_permission(sid: str, config: Config, holds: Collection[str], *, is_granted: bool) -> None:
    """Grant or revoke the permission of the service's mount units. Raises OSError."""
    owner = start_condition.name_mount_owner(sid)
    if not is_granted:
        start_condition.revoke(owner)
    elif start_condition.PERMISSIONS.is_dir():  # the LRM writes drop-ins
        with suppress(ServiceError):  # the start reports an invalid part
            if list_managed_mounts(sid, config, holds):
                start_condition.grant(owner)


def list_covered(sid: str, home: Path, mounts: Collection[ManagedMount], earlier: Collection[str]) -> list[str]:
    """Return the units that need the permission. ``earlier`` are those that need it now. Raises OSError."""
    definitions = list_definitions()
    return sorted({unit for mount in mounts for unit in _list_units(_Disk(sid, mount), home, definitions, earlier)})


class _Disk:
    """What this node shows of a managed mount's disk."""

    def __init__(self, sid: str, mount: ManagedMount) -> None:
        self.source = mount.source
        self.point = os.path.realpath(mount.directory)
        self.names: list[str] = []
        """The names that certainly mean this disk here."""
        self.is_visible = False
        self._is_identified = False
        if mount.source and not is_unstable(mount.source):
            self.names.append(mount.source)
            with suppress(ServiceError):  # a disk that hangs must not keep the others from their conditions
                self._read_names(sid)

    def _read_names(self, sid: str) -> None:
        # udev has no link yet for a file system that another node has created, but the next boot makes one.
        devices = list_devices(sid, self.source)
        for device in devices:
            tags = read_file_system(device)
            self.names += [device, *(f"{name}={tags[tag]}" for tag, name in _TAGS.items() if tag in tags)]
            self.is_visible |= bool(tags)
        self._is_identified = self.is_visible or not devices

    def is_source_of(self, definition: MountDefinition) -> bool:
        return any(is_same_disk(definition.source, name) for name in self.names)

    def may_be_source_of(self, definition: MountDefinition) -> bool:
        """Whether the definition mounts a disk, and this node does not show that it is another one."""
        if self.is_source_of(definition):
            return True
        is_shown = bool(read_number(find_link(definition.source))) and not is_unstable(definition.source)
        return definition.is_of_disk and not (self._is_identified and is_shown)


def _list_units(
    disk: _Disk, home: Path, definitions: Sequence[MountDefinition], earlier: Collection[str]
) -> Iterator[str]:
    """Yield the units that mount or check the disk, and the mounts that depend on these."""
    uncertain = {systemd.name_mount_unit(disk.point)}
    if not disk.is_visible:  # it may be back at the next boot
        uncertain.update(earlier)
    exclusive = [definition for definition in definitions if definition.filesystem not in NETWORK_FILESYSTEMS]
    own = [
        definition
        for definition in exclusive
        if disk.is_source_of(definition) or (definition.unit in uncertain and disk.may_be_source_of(definition))
    ]
    own += [other for other in exclusive if other not in own and any(map(other.has_disk_of, own))]
    points = [disk.point, *(definition.point for definition in own)]
    if any(path.is_relative_to(point) for path in (home, Path("/usr")) for point in points):
        return  # a mistake in a disk's name must not keep the node from booting
    sources = [*disk.names[:1], *(definition.source for definition in own)]
    # systemd starts the dependencies of a unit that it skips, and fsck would replay the journal of a disk in use.
    yield from (_name_check(source) for source in sources if find_link(source).startswith("/dev/"))
    for definition in own:  # the list grows by the mounts that would otherwise get the empty directory
        own.extend(other for other in definitions if other not in own and other.is_within(definition))
        yield definition.unit
        if definition.has_automount:
            yield definition.unit.removesuffix(".mount") + ".automount"
    if not any(definition.point == disk.point for definition in definitions):
        yield systemd.name_mount_unit(disk.point)  # in advance, because a boot may follow a new line in fstab at once


def _name_check(source: str) -> str:
    """Return the unit that systemd's generator adds to a line of fstab whose last field is not 0."""
    device = systemd.name_mount_unit(find_link(source)).removesuffix(".mount")
    return f"systemd-fsck@{device}.service"
