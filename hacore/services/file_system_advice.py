"""What is wrong with a file system on which a service has failed, and the steps that fix it.

A service that fails is tried on other nodes, and takes its disk along. So the steps for such a disk first end these
attempts. The checkers are advised in the mode that writes nothing, because a repair may discard data.
"""

from __future__ import annotations

import shlex
from enum import Enum, auto

from msgspec import Struct

_CHECKERS = {
    "ext2": "e2fsck -fn",
    "ext3": "e2fsck -fn",
    "ext4": "e2fsck -fn",
    "xfs": "xfs_repair -n",
    "btrfs": "btrfs check --readonly",
}


def has_checker(kind: str) -> bool:
    """Whether the checker for this type of file system is known."""
    return kind in _CHECKERS


class FileSystemFault(Enum):
    """What is wrong. The value is the predicate of a sentence."""

    NO_SPACE = "is full"
    NO_INODES = "is full (no inode is free)"
    READ_ONLY = "is read-only"
    DAMAGED = "is damaged"
    DAMAGED_AND_READ_ONLY = "is damaged, and has become read-only"
    SHUT_DOWN = "has shut itself down after an error"
    UNMOUNTABLE = "cannot be mounted, and may be damaged"

    @property
    def is_lack_of_room(self) -> bool:
        return self in {FileSystemFault.NO_SPACE, FileSystemFault.NO_INODES}


class Mounter(Enum):
    """What mounts a file system."""

    SERVICE = auto()
    """The failed service."""
    SERVICE_WITH_LAYERS = auto()
    """The failed service, on a volume or a replica that its stop deactivates."""
    OTHER_SERVICE = auto()
    """Another service, which may move together with the failed one."""
    NODE = auto()
    """The node itself. That includes the shares of file servers, which need no exclusive access."""


class DataFileSystem(Struct, frozen=True):
    """A file system that a service uses."""

    point: str
    kind: str
    """Its type, such as ``ext4``; "" if that is unknown."""
    device: str
    """The path of its disk, or its dataset of ZFS; "" if that is unknown."""
    mounter: Mounter
    is_device_configured: bool = False
    """Whether ``device`` is the configured name. The kernel's name may mean another disk on another node."""


def advise_on_fault(fault: FileSystemFault, file_system: DataFileSystem, sid: str, node: str) -> str:
    """Return the steps for an operator, after the service ``sid`` has failed on ``node``."""
    if file_system.mounter in {Mounter.SERVICE, Mounter.SERVICE_WITH_LAYERS}:
        steps = _advise_on_own_disk(fault, file_system, sid, node)
    elif fault.is_lack_of_room:
        steps = _advise_making_room(file_system, sid, node)
    else:
        steps = "if it needs a repair, check it only while no node has it mounted"
        if has_checker(file_system.kind):
            steps += f", with `{_CHECKERS[file_system.kind]}`"
    return steps if fault.is_lack_of_room else f"see `dmesg` on {node}; {steps}"


def _advise_making_room(file_system: DataFileSystem, sid: str, node: str) -> str:
    work = f"free space in {file_system.point}, or enlarge it"
    if file_system.mounter is Mounter.NODE:
        return f"on {node}, {work}"
    return f"run `hacore stop {sid}`; on the node that has the disk mounted, {work}; then run `hacore start {sid}`"


def _advise_on_own_disk(fault: FileSystemFault, file_system: DataFileSystem, sid: str, node: str) -> str:
    release = f"run `hacore stop {sid}`, and after its success `hacore set {sid} --state unmanaged`"
    work = _describe_work(fault, file_system)
    if file_system.mounter is Mounter.SERVICE_WITH_LAYERS:
        work = f"on the service's last node only, activate the disk by hand, {work}; deactivate the disk"
    elif file_system.is_device_configured or file_system.kind == "zfs":
        work = f"on one node only, {work}"
    else:
        work = f"on {node} only, {work}"
    # The next start mounts the disk again, which is enough after a short outage of that disk.
    is_transient = fault in {FileSystemFault.READ_ONLY, FileSystemFault.SHUT_DOWN}
    condition = "if the fault returns, " if is_transient else ""
    return f"{condition}{release}; {work}; then run `hacore start {sid}`"


def _describe_work(fault: FileSystemFault, file_system: DataFileSystem) -> str:
    if file_system.kind == "zfs":
        pool = file_system.device.partition("/")[0]
        task = "free space" if fault.is_lack_of_room else f"see `zpool status {shlex.quote(pool)}`"
        return f"import the pool {pool}, {task}, and export the pool"
    disk = shlex.quote(file_system.device) if file_system.device else "the disk"
    if fault.is_lack_of_room:
        return f"mount {disk}, free space or enlarge it, and unmount it"
    checker = "the checker of its file system, in the mode that writes nothing"
    if has_checker(file_system.kind):
        checker = f"`{_CHECKERS[file_system.kind]} {disk}`"
    return f"while no node has it mounted, run {checker}, and copy the disk before any repair"
