"""The layer that mounts the file system of one block device.

The name of a lost disk leads nowhere, or even to a new device. So the source of the mount is recorded in
``SID.source``, and identifies the mount until it has ended. After that, the kernel may give the name of the source to
another disk, so the record also has the disk's sequence number.
"""

from __future__ import annotations

import shlex
from contextlib import suppress
from functools import cached_property
from os.path import realpath
from pathlib import Path

import msgspec

from hacore.core.operations.driver import NotProvisionedError, ServiceError
from hacore.linux import procfs, shared_storage
from hacore.linux.clock import boot_id
from hacore.linux.file_access import read_attribute
from hacore.linux.procfs import Mount, Process
from hacore.services import block_devices
from hacore.services.disk.layer import Layer, find_users
from hacore.services.holds.mount import MountHold, list_disks_on
from hacore.services.holds.volume_group import parse_volume_path
from hacore.services.service_processes import read_record, service_file, write_service_file
from hacore.services.stable_names import (
    find_device,
    find_link,
    list_devices,
    name_disk,
    read_file_system,
    read_number,
    read_sequence_number,
)


class FileSystem(Layer):
    """The file system of the disk ``name``, on ``directory``."""

    def __init__(self, sid: str, home: Path, name: str, directory: str) -> None:
        self._name = name
        self._point = realpath(directory)
        self._record = service_file(home, sid, ".source")
        super().__init__(sid, home, MountHold(name, self._point))

    def is_active(self) -> bool:
        link = Path(find_link(self._name))
        number = read_number(link)
        # Without udev's links, only a program can find the device.
        is_link_reliable = link.parent.exists() or not link.is_relative_to("/dev/disk")
        mounts = procfs.read_own_mounts()
        if is_link_reliable and not any(mount.point == self._point or _is_on(mount, number) for mount in mounts):
            return False
        return bool(self._list_mounts())

    def find_fault(self, timeout_s: float) -> str:
        mounts = list_disks_on(self._point)
        if not mounts or not self._is_own(mounts[-1]):
            return f"{self._name} is not mounted on {self._point}"
        if fault := block_devices.find_fault(self.sid, self.home, self._source, timeout_s, self._point):
            return f"the disk {self._name} has failed: {fault}"
        return f"{self._point} has become read-only" if mounts[-1].is_read_only else ""

    def is_lost(self) -> bool:
        """Whether the disk is still mounted on the directory, although it has gone or failed."""
        return any(self._is_own(mount) and self._has_failed(mount) for mount in list_disks_on(self._point))

    def check_directory(self) -> None:
        """Raise :class:`NotProvisionedError` if another mount would prevent a start."""
        mounts = self._list_mounts_within()
        if not any(map(self._is_own, mounts)):
            self._refuse_mounts(mounts)

    def _refuse_mounts(self, mounts: list[Mount]) -> None:
        for mount in mounts:
            advice = f"run `umount {shlex.quote(mount.point)}`, or choose another directory"
            raise NotProvisionedError(f"{mount.source} is mounted on {mount.point}", self.sid, advice=advice)

    def start(self, timeout_s: float) -> None:
        if self.is_active() and not self.find_fault(timeout_s):
            return
        self._refuse_mounts(self._list_mounts_within())
        device = find_device(self.sid, self._name)
        # If a process keeps the device open, this node still caches blocks from before the writes of another node.
        self.run(("/sbin/blockdev", "--flushbufs", device), timeout_s)
        if find_device(self.sid, self._name) != device:
            raise ServiceError(f"{device} is no longer the disk {self._name}", self.sid, advice="see `lsblk -f`")
        _make_directory(Path(self._point))
        self.run(("mount", "--source", device, "--target", self._point), timeout_s)
        self._write_record(list_disks_on(self._point)[-1].source)

    def stop(self, timeout_s: float) -> None:
        self._list_mounts()  # raises for a disk of the system, whose users must never be ended
        self.repeat(lambda: self.release(timeout_s), timeout_s, self._find_users)

    def release(self, timeout_s: float) -> None:
        """Unmount the disk without ending its users. Raises :class:`ServiceError` if anything still has it."""
        # The mount on the directory comes last, because it identifies the others for the next attempt.
        self.unmount(sorted(self._list_mounts(), key=lambda mount: mount.point != self._point), timeout_s)
        if holder := self.find_holder():
            raise ServiceError(holder, self.sid)
        with suppress(OSError):
            self._record.unlink()

    def find_holder(self) -> str:
        if not self._source:  # the directory is all that is known of the disk
            mounts = list(filter(self._may_be_own, list_disks_on(self._point)))
            return f"{mounts[0].source} is mounted on {self._point}, and may be {self._name}" if mounts else ""
        user = block_devices.find_user(self.sid, self._source)
        if user is not None:
            return user
        places = [place for mount, place in block_devices.list_all_mounts() if self._is_own(mount)]
        return f"{self._source} is mounted on {places[0]}" if places else ""

    # ------------------------------------------------------------------------------------------------------- identity

    @cached_property
    def _source(self) -> str:
        """The device that is mounted on the directory, or else the one with the disk's name; "" if there is none."""
        recorded = self._read_record()
        mounts = list_disks_on(self._point)
        if any(mount.source == recorded for mount in mounts):
            return recorded
        devices = list_devices(self.sid, self._name)
        for mount in mounts:
            is_named = name_disk(mount.source) == name_disk(self._name) or _is_on_any(mount, devices)
            if is_named or _has_lost_device(mount) or (not devices and self._has_failed(mount)):
                self._write_record(mount.source)
                return mount.source
        return devices[0] if len(devices) == 1 else recorded

    @cached_property
    def _number(self) -> str:
        return read_number(self._source)

    def _is_own(self, mount: Mount) -> bool:
        has_source = bool(self._source) and mount.source == self._source
        return not mount.is_of_user and (has_source or _is_on(mount, self._number))

    def _has_failed(self, mount: Mount) -> bool:
        """Whether the mount is that of a whole file system whose device has gone, or does not work."""
        if mount.root != "/":
            return False
        if _has_lost_device(mount):
            return True
        timeout_s = block_devices.ANSWER_TIMEOUT_S
        return bool(block_devices.find_fault(self.sid, self.home, mount.source, timeout_s, mount.point))

    def _may_be_own(self, mount: Mount) -> bool:
        """Whether a mount may be of this disk, although the disk's name has led to no device."""
        if parse_volume_path(self._name):  # a volume that is mounted is active, which its own layer shows
            return False
        if self._name.startswith("/") or not read_file_system(mount.source):
            return True
        return _is_on_any(mount, list_devices(self.sid, self._name))  # it may have become readable only now

    def _list_mounts_within(self) -> list[Mount]:
        return [mount for mount in procfs.read_own_mounts() if Path(mount.point).is_relative_to(self._point)]

    def _list_mounts(self) -> list[Mount]:
        return self.list_mounts(self._is_own)

    def _find_users(self) -> list[Process]:
        return find_users(self._is_own, self._number)

    def _read_record(self) -> str:
        with suppress(OSError):  # the disk's name must do then
            match read_record(self._record, tuple[str, str, str, str]):
                case (boot, name, source, sequence) if (boot, name) == (boot_id(), self._name):
                    if read_sequence_number(source) in {"", sequence}:
                        return source
        return ""

    def _write_record(self, source: str) -> None:
        record = (boot_id(), self._name, source, read_sequence_number(source))
        with suppress(OSError):  # the next monitor tries again
            write_service_file(self._record, msgspec.json.encode(record))


def _is_on(mount: Mount, number: str) -> bool:
    """Whether the mount is of the block device MAJOR:MINOR."""
    if not number:
        return False
    if mount.filesystem == "btrfs":  # it has a device number of its own
        return read_number(mount.source) in _list_btrfs_devices(number)
    return mount.device == number


def _is_on_any(mount: Mount, devices: list[str]) -> bool:
    return any(_is_on(mount, read_number(device)) for device in devices)


def _list_btrfs_devices(number: str) -> set[str]:
    """Return the device, and the others of its mounted btrfs. The mount table names only one of them."""
    for directory in shared_storage.SYSFS.glob("fs/btrfs/*/devices"):
        numbers = {read_attribute(file) for file in directory.glob("*/dev")}
        if number in numbers:
            return numbers - {""}
    return {number}


def _has_lost_device(mount: Mount) -> bool:
    return mount.root == "/" and not read_number(mount.source)


def _make_directory(path: Path) -> None:
    """Create the directory and its parents, so that all users can reach it in spite of the daemon's umask."""
    for directory in reversed([path, *path.parents]):
        if not directory.exists():
            directory.mkdir(exist_ok=True)
            directory.chmod(0o755)
