"""The storage of this machine that other nodes may reach, too.

The kernel still delivers the writes of a killed process, possibly minutes later and over the data of its successor. No
interface shows all such writes, nor which service has made them. So the question is asked for the whole machine, and
storage counts as shared unless it is known to be local.

Only /proc and /sys are read for that, which answer even if the storage does not.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from hacore.linux import procfs
from hacore.linux.procfs import Mount

SYSFS = Path("/sys")
FSTAB = "/etc/fstab"
CPU_INFO = Path("/proc/cpuinfo")
HOST_PID_NAMESPACE = "pid:[4026531836]"  # PROC_PID_INIT_INO

_IN_MEMORY = """autofs binder binfmt_misc bpf cgroup cgroup2 configfs debugfs devpts devtmpfs efivarfs fuse.lxcfs
    fusectl hugetlbfs mqueue nfsd nsfs proc pstore ramfs rootfs rpc_pipefs securityfs selinuxfs sysfs tmpfs tracefs"""
_ON_OTHER_STORAGE = "bcachefs btrfs ecryptfs exfat ext2 ext3 ext4 f2fs fuseblk ntfs3 overlay vfat xfs zfs"
LOCAL_FILESYSTEMS = frozenset(f"{_IN_MEMORY} {_ON_OTHER_STORAGE}".split())
"""File systems that write only to memory, or to disks and other file systems, which are examined by themselves."""
KERNEL_INTERFACES = ("/proc/", "/sys/", "/dev/watchdog")
"""Mount points that hold no data, whichever file system emulates them."""
DERIVED_DISK = re.compile(r"(bcache|dm-|loop|md|ram|zd|zram)\d+")
"""Block devices that write only to memory, or to other disks and files."""
INTERNAL_BUS = re.compile(r"/(ata|usb|mmc)\d+/")
"""In the path of a disk that has a cable to one machine. SAS and RAID controllers may be connected to several."""


class Storage(NamedTuple):
    """Storage that is not known to be local."""

    description: str
    path: str
    """Its mount point or device file; "" if this process has none."""


class SharedStorage:
    """Finds the storage of this machine that is not known to be local."""

    def __init__(self) -> None:
        self._seen: dict[str, str] = {}
        """By device number: the file systems that earlier searches have found."""

    def find(self) -> list[Storage]:
        """Return the writable file systems of all mount namespaces, then the disks. Raises OSError."""
        own = procfs.read_mounts("self")
        if not own:
            raise OSError("cannot read the mount table")
        mounts = [mount for _, table in procfs.read_mount_tables() for mount in table]
        found: dict[str, Storage] = {}
        for mount in filter(is_shared, mounts):
            path = mount.point if mount in own else ""
            found.setdefault(mount.device, Storage(f"{mount.point} ({mount.filesystem})", path))
        self._seen.update({device: storage.description for device, storage in found.items()})
        return [*found.values(), *self._find_detached(mounts), *_find_disks(own)]

    def _find_detached(self, mounts: Sequence[Mount]) -> Iterator[Storage]:
        """Yield file systems that are unmounted, but that an open file or a pending write keeps alive.

        The kernel lists each target of its writeback as MAJOR:MINOR, with major 0 for NFS and FUSE, or as TYPE-NUMBER.
        """
        examined = LOCAL_FILESYSTEMS | {"mtd"} | {name for mount in mounts for name in (mount.device, mount.filesystem)}
        for target in (SYSFS / "class/bdi").iterdir():
            name = target.name.partition("-")[0]
            if name in examined or re.match("[1-9][0-9]*:", name):
                continue
            if name in self._seen or not _is_container():  # a container also sees the targets of other containers
                yield Storage(f"the unmounted file system {self._seen.get(name, target.name)}", "")


def is_shared(mount: Mount) -> bool:
    """Whether the file system is writable, and its type is not known to be local."""
    is_known = mount.filesystem in LOCAL_FILESYSTEMS or mount.point.startswith(KERNEL_INTERFACES)
    return not is_known and not mount.is_read_only


def is_local(path: str) -> bool:
    """Whether the path is on a file system of a local type. Its disk may be shared all the same."""
    mount = procfs.find_mount(path, procfs.read_mounts("self"))
    return mount is not None and mount.filesystem in LOCAL_FILESYSTEMS


def find_unmounted(path: str) -> str:
    """Return a mount point of /etc/fstab that contains the path, but is not mounted; else "". Raises OSError."""
    lines = (line.split() for line in os.fsdecode(procfs.read_file(FSTAB) or b"").splitlines())
    points = {Path(words[1]) for words in lines if words[1:] and not words[0].startswith("#")}
    mounted = {Path(mount.point) for mount in procfs.read_mounts("self")}
    needed = (point for point in points - mounted if point.is_absolute() and Path(path).is_relative_to(point))
    return min((str(point) for point in needed if point.resolve() not in mounted), default="")


def _is_container() -> bool:
    return procfs.read_link("/proc/self/ns/pid") not in {"", HOST_PID_NAMESPACE}


def _find_disks(mounts: Sequence[Mount]) -> list[Storage]:
    """Return disks whether or not they are mounted, because a service may write to the device itself."""
    disks = [disk.resolve() for disk in sorted((SYSFS / "block").iterdir()) if not DERIVED_DISK.fullmatch(disk.name)]
    disks = list(filter(_is_writable, disks))
    if _is_container() and len(disks) == 1:  # it holds the host's system, which a container cannot see
        return []
    system = {disk for mount in mounts if mount.point == "/" for disk in _find_disks_of(mount)}
    shared = [disk for disk in disks if disk not in system and not _is_internal(disk)]
    return [Storage(f"the disk /dev/{disk.name}", f"/dev/{disk.name}") for disk in shared]


def _is_writable(disk: Path) -> bool:
    """False for read-only disks, drives without a medium, optical drives, and the single paths to an NVMe disk."""
    exclusions = {"ro": "1", "size": "0", "device/type": "5", "hidden": "1"}
    return all(_read(disk / attribute) != value for attribute, value in exclusions.items())


def _is_internal(disk: Path) -> bool:
    """A hypervisor may attach any disk to several guests, and only the flags of x86 show that there is none."""
    cpu = _read(CPU_INFO).split()
    if "flags" not in cpu or "hypervisor" in cpu:
        return False
    transports = {
        _read(file) for pattern in ("transport", "nvme*/transport") for file in (disk / "device").glob(pattern)
    }
    return transports == {"pcie"} or bool(INTERNAL_BUS.search(str(disk)))


def _find_disks_of(mount: Mount) -> Iterator[Path]:
    """Yield the block devices below a file system, through partitions, RAID, LVM and encryption."""
    pending = [SYSFS / "dev/block" / mount.device]
    if mount.source.startswith("/dev/"):  # btrfs has a device number of its own
        pending.append(SYSFS / "class/block" / Path(mount.source).resolve().name)
    while pending:
        device = pending.pop().resolve()
        disk = device.parent if (device / "partition").exists() else device
        yield disk
        pending += disk.glob("slaves/*")


def _read(path: Path) -> str:
    return (procfs.read_file(str(path)) or b"").decode(errors="replace").strip()
