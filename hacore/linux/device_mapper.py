"""The devices of the device mapper, as sysfs shows them. That answers even if their disks do not."""

from __future__ import annotations

from pathlib import Path

from msgspec import Struct

from hacore.linux import procfs, shared_storage


class MappedDevice(Struct, frozen=True):
    """A logical volume, an opened LUKS device, a multipath map or the like. ``directory`` is in sysfs."""

    directory: Path
    name: str
    uuid: str
    """It begins with the program that has made the device, as in ``LVM-`` or ``CRYPT-``."""

    @property
    def path(self) -> str:
        return f"/dev/{self.directory.name}"

    @property
    def has_holders(self) -> bool:
        """Whether another device is built on it."""
        return any(self.directory.glob("holders/*"))


def list_mapped_devices(uuid_prefix: str) -> list[MappedDevice]:
    """Return the devices of one program. Raises OSError, also if sysfs is not mounted."""
    devices = []
    for directory in sorted((shared_storage.SYSFS / "block").iterdir()):
        if directory.name.startswith("dm-"):
            name = procfs.read_text(directory / "dm/name").rstrip("\n")
            uuid = procfs.read_text(directory / "dm/uuid").rstrip("\n")
            devices.append(MappedDevice(directory, name, uuid))
    return [device for device in devices if device.uuid.startswith(uuid_prefix)]
