"""Identifies block devices. The devices are asked, because the caches of blkid and udev miss another node's writes."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from hacore.linux import procfs
from hacore.linux.file_access import read_attribute
from hacore.services.block_devices import ANSWER_TIMEOUT_S
from hacore.services.execution.helper_process import run
from hacore.services.holds.hold import Identity
from hacore.services.holds.lower_layers import list_lower_devices
from hacore.services.stable_names import BLKID_FOUND_NOTHING, locate_in_sysfs, read_number

_WITHOUT_CONTENT = ("--usages", "nofilesystem,raid,crypto,other")
"""With these options, blkid ignores all signatures. It would fail for a partition that has several."""


def identify_raw_device(sid: str, home: Path, path: str) -> set[Identity]:
    """Return the identity of a device whose content belongs to others, and so must not count; none if it has none."""
    if read_number(path) and (key := _find_key(sid, home, locate_in_sysfs(path))):
        return {Identity(key)}
    return set()


def identify_file_system(sid: str, home: Path, path: str) -> Identity:
    """Return the identity of a device with a file system. A copy has the same UUID, so that is only the last resort."""
    tags = _read_tags(sid, home, path)
    uuid = tags.get("UUID", "")
    # A btrfs may span several devices, and each of them leads to all of it.
    key = "" if tags.get("TYPE") == "btrfs" else _find_key(sid, home, locate_in_sysfs(path))
    if uuid and not key:
        key = f"UUID={uuid}"
    return Identity(key, uuid)


def drop_cached_blocks(sid: str, home: Path, path: str) -> None:
    """Make the next read of a device that is not mounted reach the disk."""
    # If a process keeps the device open, this node still caches blocks from before the writes of another node.
    if not any(mount.device == read_number(path) for mount in procfs.read_own_mounts()):
        run(sid, (*_lock(home, path), "/sbin/blockdev", "--flushbufs", path), ANSWER_TIMEOUT_S)


def _find_key(sid: str, home: Path, device: Path) -> str:
    """Return :attr:`Identity.key` of a device in sysfs, without regard to its content; "" if it has none."""
    map_uuid = read_attribute(device / "dm/uuid")
    if (device / "partition").exists() or map_uuid.startswith("part"):  # the partitions of a map are maps, too
        uuid = _read_tags(sid, home, f"/dev/{device.name}", *_WITHOUT_CONTENT).get("PART_ENTRY_UUID")
        # The partition of a copy has the same UUID.
        return " ".join([f"PARTUUID={uuid}", *_list_keys_below(sid, home, device)]) if uuid else ""
    if map_uuid.startswith("LVM-"):
        return f"LV_UUID={map_uuid.removeprefix('LVM-')}"
    if map_uuid.startswith(("mpath-", "CRYPT-")):  # another node may use the disk below directly
        return next(_list_keys_below(sid, home, device), "")
    if uuid := read_attribute(device / "md/uuid"):
        return f"MD_UUID={uuid}"
    return _read_disk_key(device)


def _read_disk_key(device: Path) -> str:
    wwid = read_attribute(device / "wwid") or read_attribute(device / "device/wwid")  # NVMe, or SCSI
    if wwid and not wwid.startswith("t10."):  # QEMU makes that of the disk's slot, which may differ between the nodes
        return f"WWID={wwid}"
    if serial := read_attribute(device / "serial"):  # virtio
        return f"SERIAL={serial}"
    image = read_attribute(device / "loop/backing_file")
    return f"IMAGE={image}" if image else ""


def _list_keys_below(sid: str, home: Path, device: Path) -> Iterator[str]:
    return filter(None, (_find_key(sid, home, lower) for lower in list_lower_devices(device)))


def _read_tags(sid: str, home: Path, path: str, *options: str) -> dict[str, str]:
    matches = [f"--match-tag={tag}" for tag in ("UUID", "TYPE", "PART_ENTRY_UUID")]
    command = ("/sbin/blkid", "--probe", *options, "--output", "export", *matches, "--", path)
    result = run(sid, (*_lock(home, path), *command), ANSWER_TIMEOUT_S)
    if result.code == BLKID_FOUND_NOTHING:
        return {}
    lines = result.require_success("blkid", sid).splitlines()
    return {tag: value for tag, _, value in (line.partition("=") for line in lines)}


def _lock(home: Path, path: str) -> tuple[str, ...]:
    """Return the beginning of a command, so that a disk which hangs collects no processes that cannot be killed."""
    return "flock", str(home / f"identity-{read_number(path)}.lock")
