"""What a block device is built on: a volume group, a LUKS mapping, a RAID array, or other devices."""

from __future__ import annotations

from pathlib import Path

from hacore.core.documents.hold_names import LuksName, VolumeGroupName
from hacore.core.operations.driver import Starters
from hacore.linux.file_access import read_attribute
from hacore.services.holds.raid_array import check_arrays_below
from hacore.services.holds.volume_group import VolumeGroup, find_active_volume, parse_volume_path
from hacore.services.stable_names import find_link, find_path, locate_in_sysfs, read_number


def list_lower_devices(device: Path) -> list[Path]:
    """Return the disk of a partition, or the devices of a map or an array. All paths are in sysfs."""
    if (device / "partition").exists():
        return [device.parent]
    return [lower.resolve() for lower in sorted(device.glob("slaves/*"))]


def name_provider(device: Path) -> str:
    """Return the hold that has created this device in sysfs, such as ``vg:files``; "" if there is none."""
    if _is_luks(device):
        return str(LuksName(read_attribute(device / "dm/name")))
    volume = find_active_volume(f"/dev/{device.name}")
    return str(VolumeGroupName(volume.group)) if volume else ""


def find_volume(name: str) -> tuple[str, str] | None:
    """Return group and volume of the disk with this name; None if it is not known to be a logical volume."""
    link = find_link(name)
    if active := find_active_volume(link):
        return active.group, active.name
    return None if read_number(link) else parse_volume_path(find_path(name))


def check_layers_below(sid: str, name: str) -> Starters:
    """Search for what activates the volume or the array that the disk is, or that its encryption is on.

    The search ends at DRBD, because the devices below that belong to their node.
    """
    if volume := find_volume(name):
        return VolumeGroup(*volume).check_starters(sid)
    link = find_link(name)
    if read_number(link) and _is_luks(device := locate_in_sysfs(link)):
        return Starters.join(check_layers_below(sid, f"/dev/{lower.name}") for lower in list_lower_devices(device))
    return check_arrays_below(link)


def _is_luks(device: Path) -> bool:
    return read_attribute(device / "dm/uuid").startswith("CRYPT-")
