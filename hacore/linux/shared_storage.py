"""The storage of this machine that other nodes may reach, too, and the writes that the kernel still holds for it.

The kernel still delivers the writes of a killed process, possibly minutes later and over the data of its successor. No
interface shows all such writes, nor which service has made them. So the question is asked for the whole machine, and
storage counts as shared unless it is in memory or on the disks of the system. The search can still miss storage, so an
empty result proves nothing: see :mod:`hacore.core.evidence.reset`.

Only /proc and /sys are read for that, which answer even if the storage does not.
"""

from __future__ import annotations

import os
import re
import threading
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from hacore.linux import procfs
from hacore.linux.clock import boot_id
from hacore.linux.file_access import read_attribute, replace_private
from hacore.linux.procfs import Mount

SYSFS = Path("/sys")
HOST_PID_NAMESPACE = "pid:[4026531836]"  # PROC_PID_INIT_INO

_IN_MEMORY = """autofs binder binfmt_misc bpf cgroup cgroup2 configfs debugfs devpts devtmpfs efivarfs fuse.lxcfs
    fusectl hugetlbfs mqueue nfsd nsfs pidfs proc pstore ramfs rootfs rpc_pipefs securityfs selinuxfs sysfs tmpfs
    tracefs"""
_ON_OTHER_STORAGE = "bcachefs btrfs ecryptfs exfat ext2 ext3 ext4 f2fs fuseblk ntfs3 overlay vfat xfs zfs"
MEMORY_FILESYSTEMS = frozenset(_IN_MEMORY.split())
LOCAL_FILESYSTEMS = frozenset(f"{_IN_MEMORY} {_ON_OTHER_STORAGE}".split())
"""File systems that write only to memory, or to disks and other file systems, which are examined by themselves."""
KERNEL_INTERFACES = ("/proc/", "/sys/", "/dev/watchdog")
"""Mount points that hold no data, whichever file system emulates them."""
DERIVED_DISK = re.compile(r"(loop|ram|zd|zram)\d+")
"""Block devices that write only to memory, or to files and pools."""
ASSEMBLED_DISK = re.compile(r"(bcache|dm-|md)\d+")
"""Block devices that write to other devices, which sysfs lists as slaves."""


def find_shared_storage() -> list[str]:
    """Describe what is not known to be local: the file systems of all mount namespaces, then disks. Raises OSError."""
    own = procfs.read_own_mounts()
    mounts = [mount for _, table in procfs.read_mount_tables() for mount in table]
    found: dict[str, str] = {}
    for mount in filter(is_shared, mounts):
        found.setdefault(mount.device, f"{mount.point} ({mount.filesystem})")
    return [*found.values(), *_find_detached(mounts), *(f"the disk /dev/{disk.name}" for disk in _find_disks(own))]


def _find_detached(mounts: Sequence[Mount]) -> Iterator[str]:
    """Yield file systems that are unmounted, but that an open file or a pending write keeps alive.

    The kernel lists each target of its writeback as MAJOR:MINOR, with major 0 for NFS and FUSE, or as TYPE-NUMBER.
    No mount shows that number, so the targets of a type are counted: a read-only share accounts only for one of them.
    """
    if _is_container():  # it also sees the targets of other containers
        return
    types = {mount.device: mount.filesystem for mount in mounts}
    targets = Counter(target.name.partition("-")[0] for target in (SYSFS / "class/bdi").iterdir())
    for name in targets - Counter([*types, *types.values()]):
        if name not in LOCAL_FILESYSTEMS and not re.match("mtd$|[1-9][0-9]*:", name):
            yield f"an unmounted file system ({name})"


class SeenStorage:
    """The shared storage that was seen since the machine booted. A fault can hide storage that has a write queued."""

    def __init__(self, path: Path) -> None:
        """``path``: the file that passes the list on to later processes."""
        self._path, self._lock = path, threading.Lock()
        self._seen: dict[str, None] = {}

    def update(self) -> list[str]:
        """Search again, and return the descriptions of all storage seen, the present one first. Raises OSError."""
        with self._lock:
            present = dict.fromkeys(find_shared_storage())
            self._seen |= present
            saved = self._read()
            self._seen |= saved
            if self._seen.keys() != saved.keys():
                with suppress(OSError):  # the next update tries again
                    replace_private(self._path, os.fsencode("\0".join((boot_id(), *self._seen))))
            return [*present, *(f"{seen}, seen since the boot" for seen in self._seen if seen not in present)]

    def _read(self) -> dict[str, None]:
        try:
            boot, *descriptions = os.fsdecode(self._path.read_bytes()).split("\0")
        except FileNotFoundError:
            return {}
        return dict.fromkeys(descriptions) if boot == boot_id() else {}


def is_shared(mount: Mount) -> bool:
    """Whether the file system is writable, and its type is not known to be local."""
    is_known = mount.filesystem in LOCAL_FILESYSTEMS or mount.point.startswith(KERNEL_INTERFACES)
    return not is_known and not mount.is_read_only


def is_local(path: str) -> bool:
    """Whether the path is on a file system of a local type. Its disk may be shared all the same."""
    mount = procfs.find_mount(path, procfs.read_mounts("self"))
    return mount is not None and mount.filesystem in LOCAL_FILESYSTEMS


def _is_container() -> bool:
    return procfs.read_link("/proc/self/ns/pid") not in {"", HOST_PID_NAMESPACE}


def _find_disks(mounts: Sequence[Mount]) -> list[Path]:
    """Return disks in sysfs, whether or not they are mounted, because a service may write to the device itself."""
    devices = [disk.resolve() for disk in sorted((SYSFS / "block").iterdir()) if not DERIVED_DISK.fullmatch(disk.name)]
    devices = list(filter(_is_writable, devices))
    maps = list(filter(_is_multipath, devices))
    paths = {path.resolve() for disk in maps for path in disk.glob("slaves/*")}
    assembled = [disk for disk in devices if ASSEMBLED_DISK.fullmatch(disk.name)]
    disks = [disk for disk in devices if disk not in assembled and disk not in paths]
    system = {disk for mount in mounts if mount.point == "/" for disk in _find_disks_of(mount)}
    if _is_container() and len(disks) == 1:  # it holds the host's system, which a container cannot see
        system.update(disks)
    # A multipath map that had lost all its paths was once taken for local, so a fenced node stayed up with a queued
    # write. SATA and NVMe disks count as shared, too, because they can have two ports.
    shared = {*maps, *filter(_has_lost_devices, assembled), *(disk for disk in disks if disk not in system)}
    return [disk for disk in devices if disk in shared]


def _is_writable(disk: Path) -> bool:
    """False for read-only disks, drives without a medium, optical drives, and the single paths to an NVMe disk."""
    exclusions = {"ro": "1", "size": "0", "device/type": "5", "hidden": "1"}
    return all(procfs.read_text(disk / attribute).strip() != value for attribute, value in exclusions.items())


def _is_multipath(disk: Path) -> bool:
    """Whether the disk is a multipath map. It stands for its paths, and queues writes while it has none."""
    return procfs.read_text(disk / "dm/uuid").startswith("mpath-")


def _has_lost_devices(disk: Path) -> bool:
    """Whether a device below it has vanished, so that sysfs no longer shows where the disk's writes go."""
    devices = list((disk / "slaves").iterdir()) if (disk / "slaves").is_dir() else []
    return not devices or not all(device.exists() for device in devices)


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


class RawDisk(Struct, frozen=True):
    """A block device through which a service can write to shared storage without a file system of this machine.

    Each has a cache of its own: a disk, its partitions, and all that is built on them. ``directory`` is in sysfs.
    """

    directory: Path

    @property
    def path(self) -> str:
        return f"/dev/{self.directory.name.replace('!', '/')}"

    def describe(self) -> str:
        """Return its path as operators know it."""
        name = read_attribute(self.directory / "dm/name")
        return f"/dev/mapper/{name}" if name else self.path

    def is_writing(self) -> bool:
        """Whether its driver has a write in flight. A write that is still queued does not count."""
        writes = read_attribute(self.directory / "inflight").split()[1:]
        return writes not in ([], ["0"])


def list_raw_disks(mounts: Sequence[Mount]) -> list[RawDisk]:
    """Return the devices that this user can write to, and that are neither mounted nor redundant. Raises OSError."""
    pending = [*_find_disks(mounts), *_find_loops()]
    devices = set()
    while pending:
        device = pending.pop().resolve()
        if device not in devices:
            devices.add(device)
            pending += (*device.glob("holders/*"), *device.glob(f"{device.name}*"))
    mounted = {mount.device for mount in mounts}
    raw = (
        device
        for device in sorted(devices)
        if read_attribute(device / "dev") not in mounted and not _is_redundant(device)
    )
    return [disk for disk in map(RawDisk, raw) if os.access(disk.path, os.W_OK)]


def _find_loops() -> Iterator[Path]:
    """Yield the loop devices that write to a file server or to another device."""
    for attribute in SYSFS.glob("block/loop*/loop/backing_file"):
        file = read_attribute(attribute)
        if file.startswith("/dev/") or not is_local(file):
            yield attribute.parents[1]


def _is_redundant(device: Path) -> bool:
    """Whether it is a path of a multipath map or a disk of an array, which may hang while the whole works."""
    holders = device.glob("holders/*")
    return any(
        read_attribute(holder / "dm/uuid").startswith("mpath-") or (holder / "md").exists() for holder in holders
    )


_KTHREADD = 2
"""The pid of the parent of all kernel threads."""


def can_see_rings() -> bool:
    """Whether :func:`is_any_ring_ending` misses none: that takes root, outside of a container."""
    parent = procfs.read_process(_KTHREADD)
    return os.geteuid() == 0 and parent is not None and parent.is_kernel_thread and any(procfs.children(_KTHREADD))


def is_any_ring_ending() -> bool:
    """Whether the kernel waits for the requests of a closed ring of io_uring, or may be about to. Raises OSError.

    A process that uses ``pwrite`` or Linux AIO cannot end while the kernel holds one of its writes. With io_uring it
    ends at once. A worker thread of the kernel then runs ``io_ring_exit_work`` until the last request of the ring has
    completed, in whichever layer that request waits. No other interface shows a request that dm-multipath has queued.
    """
    # A killed process's write waited in dm-multipath, and overwrote the successor's data after an ordinary move.
    # One miss passes the barrier, and a list of children can omit one while another exits. So it takes two searches.
    return any(_may_end_ring(pid) for _ in range(2) for pid in procfs.children(_KTHREADD))


def _may_end_ring(pid: int) -> bool:
    """Whether the kernel thread may be ending a ring."""
    # A worker's name ends in +QUEUE while it runs a job of that work queue.
    name, _, fields = procfs.read_text(f"/proc/{pid}/stat").partition("(")[2].rpartition(") ")
    if not name.startswith("kworker/u"):
        return False
    queue, is_runnable = name.partition("+")[2], fields.startswith("R")
    if queue == "events_unbound":  # older kernels have no queue for rings alone
        # The worker wakes regularly, and wchan is then 0. Just after the state was read, that let a held write pass.
        return is_runnable or procfs.read_text(f"/proc/{pid}/wchan") in {"io_ring_exit_work", "0"}
    if not queue:  # it may have been woken for a ring
        return is_runnable
    return queue == "iou_exit"
