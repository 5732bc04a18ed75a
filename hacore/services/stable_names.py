"""Translates between the devices of this machine and the names that their disks have on every node."""

from __future__ import annotations

import json
import os
import re
import shlex
import stat
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path
from posixpath import normpath

from hacore.core.documents.disk_names import UnstableName, is_unstable
from hacore.core.operations.driver import MissingDeviceError, NotProvisionedError, ServiceError
from hacore.linux import procfs, shared_storage
from hacore.linux.file_access import read_attribute
from hacore.services.execution.helper_process import run

DEV = Path("/dev")
BLKID_TIMEOUT_S = 10.0
BLKID_FOUND_NOTHING = 2
_LINKS_BY_DEVICE = ("disk/by-id/md-uuid-*", "disk/by-id/wwn-*", "disk/by-id/*", "md/*", "zvol/**/*", "rbd/**/*")
_LINKS_BY_CONTENT = ("disk/by-uuid/*", "disk/by-partuuid/*", "disk/by-label/*", "disk/by-partlabel/*")
_DISK_TAG = re.compile(r"(?:--)?(-L|-U|(?:part)?(?:label|uuid)(?=[= ]))[= ]*[\"']?(.+?)[\"']?", re.IGNORECASE)
_LINK_BY_TAG = re.compile(r"/dev/disk/by-((?:part)?(?:label|uuid))/(.+)")
_MULTIPATH_UUID = re.compile(r"(part\d+-)?mpath-")
_MAPPED_VOLUME = re.compile(r"/dev/mapper/((?:[^-]|--)+)-((?:[^-]|--)+)")
"""The device mapper joins volume group and volume with a hyphen, and doubles the hyphens in their names."""


def name_path(text: str) -> str:
    """Return one spelling for all those of a path."""
    return normpath(re.sub("^/+", "/", text))


def name_disk(text: str) -> str:
    """Return one spelling for all those of a disk's name. The case of a UUID does not count."""
    path = find_path(text)
    return path.lower() if re.match("/dev/disk/by-(part)?uuid/", path) else path


def find_path(name: str) -> str:
    """Return :func:`find_link`, but /dev/VG/LV for a name in /dev/mapper that may be that of a volume."""
    path = find_link(name)
    if volume := _MAPPED_VOLUME.fullmatch(path):
        return f"/dev/{volume[1]}/{volume[2]}".replace("--", "-")
    return path


def find_link(name: str) -> str:
    """Return the path that leads to the disk with this name: for a UUID or a label, that of udev's link."""
    if tag := _parse_tag(name):
        name = f"/dev/disk/by-{tag[0]}/{tag[1]}"
    return name_path(name)


def spell_as_mapped(path: str) -> str:
    """Return the name in /dev/mapper for /dev/VG/LV. Other maps look like volumes, too, such as mpatha-part1."""
    words = path.removeprefix("/dev/").replace("-", "--").split("/")
    return "/dev/mapper/" + "-".join(words)


def is_same_disk(first: str, second: str) -> bool:
    """Whether the names mean one disk, by their spelling or by udev's links."""
    number = read_number(find_link(first))
    is_same_device = bool(number) and number == read_number(find_link(second))
    return is_same_device or name_disk(first) == name_disk(second)


def _parse_tag(name: str) -> tuple[str, str] | None:
    """Return kind and value of a name such as ``UUID=12ab`` or ``-L shop``; None for any other name."""
    if tag := _DISK_TAG.fullmatch(name):
        return {"-L": "label", "-U": "uuid"}.get(tag[1], tag[1].lower()), tag[2]
    return None


def spell_for_agent(name: str) -> str:
    """Return the name as the agent Filesystem needs it, which takes ``UUID=12ab`` for a path that does not exist."""
    tag = _parse_tag(name)
    if not tag or name.startswith("-"):
        return name
    return find_path(name) if tag[0].startswith("part") else f"--{tag[0]}={tag[1]}"


def list_devices(sid: str, name: str) -> list[str]:
    """Return the paths of the devices that have this name here. Raises :class:`ServiceError`.

    Several devices can have one UUID or label, and udev's link then leads to any of them. So the devices are asked. A
    multipath map stands for its paths.
    """
    link = _LINK_BY_TAG.fullmatch(find_path(name))
    if not link:
        return [name] if read_number(name) else []
    tag = link[1].upper()
    value = os.fsdecode(re.sub(rb"\\x([0-9a-f]{2})", decode_byte, os.fsencode(link[2])))
    # A search of all disks comes last, because it waits for each disk that hangs.
    known = _ask_udev(sid, tag, value)
    confirmed = _search_disks(sid, tag, value, known) if known else []
    return [path for path in confirmed or _search_disks(sid, tag, value, []) if not _is_path_of_map(path)]


def find_device(sid: str, name: str) -> str:
    """Return the path of the only device with this name. Raises :class:`NotProvisionedError` otherwise."""
    devices = list_devices(sid, name)
    if not devices:
        raise MissingDeviceError(
            f"this node does not see the disk {name}", sid, advice="connect it, and see `lsblk -f`"
        )
    if len(devices) > 1:
        advice = "name the DRBD, LVM or RAID device on top of them, or else one in /dev/disk/by-id"
        raise NotProvisionedError(f"{' and '.join(devices)} have the same name {name}", sid, advice=advice)
    if holders := _list_holders(locate_in_sysfs(devices[0])):
        advice = f"name the device on top of it; see `lsblk {shlex.quote(devices[0])}`"
        raise NotProvisionedError(f"the disk {name} belongs to /dev/{holders[0].name}", sid, advice=advice)
    return devices[0]


def decode_byte(escape: re.Match[bytes]) -> bytes:
    """Return the byte whose two hexadecimal digits are the first group, as in the names of udev and systemd."""
    return bytes([int(escape[1], 16)])


def _ask_udev(sid: str, tag: str, value: str) -> list[str]:
    """Return the devices that had the tag when udev last read them."""
    result = run(sid, ("lsblk", "--json", "--list", "--output", f"PATH,{tag}"), BLKID_TIMEOUT_S)
    devices = json.loads(result.output)["blockdevices"] if result.code == 0 and result.output else []
    return sorted({device["path"] for device in devices if device[tag.lower()] == value})


def _search_disks(sid: str, tag: str, value: str, paths: Collection[str]) -> list[str]:
    """Return those of the devices that have the tag now. Without ``paths``, all devices are read."""
    options = ("--cache-file", os.devnull, "--output", "device", "--match-token", f'{tag}="{value}"')
    result = run(sid, ("/sbin/blkid", *options, *paths), BLKID_TIMEOUT_S)
    return [] if result.code == BLKID_FOUND_NOTHING else sorted(result.require_success("blkid", sid).splitlines())


def _is_path_of_map(path: str) -> bool:
    return any(map(_is_multipath, _list_holders(locate_in_sysfs(path))))


def locate_in_sysfs(path: str) -> Path:
    """Return the directory of a block device that exists."""
    return (shared_storage.SYSFS / "dev/block" / read_number(path)).resolve()


def read_sequence_number(path: str) -> str:
    """Return the number of the device's disk, which no other disk gets in this boot; "" if there is none."""
    if not read_number(path):
        return ""
    device = locate_in_sysfs(path)
    disk = device.parent if (device / "partition").exists() else device
    return read_attribute(disk / "diskseq")


def list_names_in_use(found: UnstableName) -> list[str]:
    """Return the stable names of the disk that a service which runs here uses, the best first. Raises OSError.

    For a file system, that is the disk of its mount, whatever the unstable name means by now.
    """
    if not found.directory:
        return list_names_of_device(found)
    point = os.path.realpath(found.directory)
    mounts = [mount for mount in procfs.read_own_mounts() if mount.point == point]
    if not mounts:
        return []
    number, source = mounts[-1].device, mounts[-1].source
    if number.startswith("0:"):  # btrfs has a device number of its own
        number = read_number(source)
    return _list_names(number, source, is_file_system=True)


def list_names_of_device(found: UnstableName) -> list[str]:
    """Return the stable names of the disk that has this name here and now, the best first."""
    path = found.name.strip()
    return _list_names(read_number(path), path, is_file_system=bool(found.directory))


def is_among(name: str, names: Collection[str]) -> bool:
    """Whether the name is one of these in any spelling, such as ``-U 12ab`` for ``/dev/disk/by-uuid/12ab``."""
    return find_path(name.strip()) in map(find_path, names)


def read_file_system(device: str, timeout_s: float = BLKID_TIMEOUT_S) -> dict[str, str]:
    """Return blkid's tags, such as TYPE; none if that fails, or if the device has other content, such as LVM's."""
    if tag := _parse_tag(device):
        token = f"{tag[0].upper()}={tag[1]}"
        device = _run_blkid(timeout_s, "--list-one", "--output", "device", "--match-token", token).strip()
    output = _run_blkid(timeout_s, "--probe", "--output", "export", "--", device)
    tags = dict(line.partition("=")[::2] for line in output.splitlines())
    return tags if tags.get("USAGE") == "filesystem" else {}


def _run_blkid(timeout_s: float, *arguments: str) -> str:
    try:
        return run("blkid", ("/sbin/blkid", *arguments), timeout_s).output
    except ServiceError:
        return ""


def _list_names(number: str, path: str, *, is_file_system: bool) -> list[str]:
    """Return the stable names of the device MAJOR:MINOR, which may be at ``path``."""
    if not number:
        return []
    device = (shared_storage.SYSFS / "dev/block" / number).resolve()
    by_device = list(_find_links(number, _LINKS_BY_DEVICE))
    # A UUID or a label would also match the other paths of a multipath map, the disk below DRBD, or half of a mirror.
    if holders := _list_holders(device):
        if not any(map(_has_same_content, holders)):
            return by_device
        return [name for holder in device.glob("holders/*") for name in _name_layer(holder.resolve())]
    by_content = list(_find_links(number, _LINKS_BY_CONTENT))
    if layer := _name_layer(device):
        names = [*layer, *by_device, *by_content]
    elif device.name.startswith("md") or not is_file_system:  # the content of an exported disk belongs to its client
        names = [*by_device, *by_content] if by_device else []
    elif any(link.startswith(f"{DEV}/disk/by-uuid/") for link in by_content):
        names = [*by_content, *by_device]
    else:  # without udev's link, mount searches for the UUID itself
        names = [*_ask_for_uuid(number, path, f"{DEV}/{device.name}"), *by_content, *by_device]
    own_links = _find_links(number, ("*",))  # those of an operator's udev rules
    return list(dict.fromkeys([*names, *own_links]))


def _list_holders(device: Path) -> list[Path]:
    """Return the devices that are built on this one, or on the disk of which it is a partition."""
    disks = [device, device.parent] if (device / "partition").exists() else [device]
    return [holder.resolve() for disk in disks for holder in disk.glob("holders/*")]


def _has_same_content(holder: Path) -> bool:
    """Whether it is a device of DRBD or a multipath map, so that the disk below must never be used directly."""
    return holder.name.startswith("drbd") or _is_multipath(holder)


def _is_multipath(device: Path) -> bool:
    return read_attribute(device / "dm/uuid").startswith("mpath-")


def _name_layer(device: Path) -> list[str]:
    """Return the names that DRBD, LVM or multipath have given to the device, the best first."""
    if device.name.startswith("drbd"):
        return [f"/dev/{device.name}"]
    names = []
    uuid = read_attribute(device / "dm/uuid")
    if _MULTIPATH_UUID.match(uuid):  # it has the WWID, whereas any other name depends on this machine's configuration
        names.append(f"/dev/disk/by-id/dm-uuid-{uuid}")
    name = read_attribute(device / "dm/name")
    if name and not is_unstable(f"/dev/mapper/{name}"):
        names.append(f"/dev/mapper/{name}")
    return names


def _ask_for_uuid(number: str, *paths: str) -> list[str]:
    """Return the UUID of the device's file system, as a name of a disk."""
    for path in paths:
        if read_number(path) == number and (uuid := read_file_system(path).get("UUID")):
            return [f"--uuid={uuid}"]
    return []


def _find_links(number: str, patterns: Collection[str]) -> Iterator[str]:
    """Yield the stable paths below /dev that match a pattern, and lead to the device."""
    for pattern in patterns:
        for link in sorted(DEV.glob(pattern)):
            is_kernel_name = link.parent == DEV and not link.is_symlink()
            if not (is_kernel_name or is_unstable(f"/dev/{link.relative_to(DEV)}")) and read_number(link) == number:
                yield str(link)


def read_number(path: str | Path) -> str:
    """Return MAJOR:MINOR of a block device; "" for anything else."""
    with suppress(OSError, ValueError):
        about = Path(path).stat()
        if stat.S_ISBLK(about.st_mode):
            return f"{os.major(about.st_rdev)}:{os.minor(about.st_rdev)}"
    return ""
