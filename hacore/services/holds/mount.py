"""Holds of the kind ``mount``: a mounted file system, in any mount namespace."""

from __future__ import annotations

import os
import re
from collections.abc import Collection
from pathlib import Path

from hacore.core.documents.hold_names import MountName
from hacore.core.evidence.hold_rules import Activity
from hacore.core.evidence.observations import Unknown
from hacore.core.operations.driver import MissingDeviceError, Starters
from hacore.linux import process_search, procfs
from hacore.linux.procfs import Mount
from hacore.linux.shared_storage import is_shared
from hacore.services import block_devices
from hacore.services.block_devices import list_all_mounts
from hacore.services.holds.boot_mounts import list_boot_mounts
from hacore.services.holds.device_identity import drop_cached_blocks, identify_file_system
from hacore.services.holds.hold import Hold, Identity, SideEffect
from hacore.services.holds.lower_layers import check_layers_below, find_volume
from hacore.services.stable_names import find_device, find_link, is_same_disk, list_devices, name_disk, read_number
from hacore.services.workloads import printable

_BY_ID = re.compile(r"(?:-U|--uuid|UUID|(-L|--label|LABEL))[\s=]*(.+)")
"""The forms in which the agent Filesystem takes the id or label of a disk."""
_ON_FILE_SERVERS = "9p beegfs ceph cifs lustre nfs nfs4 smb3 virtiofs fuse.ceph-fuse fuse.glusterfs fuse.sshfs"
NETWORK_FILESYSTEMS = frozenset(f"{_ON_FILE_SERVERS} gfs2 ocfs2".split())
"""The types that many nodes may mount at once. Other file systems of FUSE may be on a disk."""
_BOOT_POINTS = {"/boot", "/boot/efi", "/efi"}
"""systemd mounts these on demand, and on nodes from one image they have the same UUID."""


class MountPoint(SideEffect):
    """Any mount on a directory."""

    def identify(self, sid: str, home: Path, /) -> set[Identity]:
        """Return the identity of the disk that is mounted there. Before that, nothing shows which disk it will be."""
        for mount in list_disks_on(self.target)[-1:]:
            # The source may be a link, which leads elsewhere by now. btrfs has a device number of its own.
            devices = [mount.source, *map(str, Path("/dev").glob("*"))]
            for device in devices:
                if mount.filesystem == "btrfs" or read_number(device) == mount.device:
                    return {identify_file_system(sid, home, device)}
        return set()

    def observe(self, _sid: str, /) -> str:
        if self.name not in self.survey.read(_list_mounts):
            return ""
        users = process_search.describe_mount_users(self.target)
        return f"{self.name}, which is in use by {users}" if users else self.name

    def check_starters(self, _sid: str, /) -> Starters:
        """Search for mounts of disks on the directory. Any node may mount a file server."""
        mounts = (mount for mount in self.survey.read(list_boot_mounts) if os.path.normpath(mount.point) == self.target)
        return Starters.join(mount.starter for mount in mounts if name_disk(mount.source).startswith("/dev/"))

    def is_evident(self) -> bool:
        return any(mount.filesystem != "autofs" for mount in self._list_own_mounts())

    def observe_activity(self, seen: Collection[str] | None, since_s: float, /) -> Activity | Unknown:
        if self._list_own_mounts():  # an automounter ends an idle mount, and repeats it at the next access
            return Activity((self.name,))
        return super().observe_activity(seen, since_s)

    def is_shareable(self) -> bool:
        mounts = [mount for mount in self._list_own_mounts() if mount.filesystem != "autofs"]
        return bool(mounts) and all(mount.filesystem in NETWORK_FILESYSTEMS for mount in mounts)

    def _list_own_mounts(self) -> list[Mount]:
        return [mount for mount in procfs.read_own_mounts() if name_mount(mount) == self.name]


def name_mount(mount: Mount) -> str:
    """Return the mount as a hold."""
    return str(MountName(printable(mount.point)))


def list_disks_on(point: str) -> list[Mount]:
    """Return root's mounts of disks on a directory without links in its path. The last one hides the others."""
    mounts = (mount for mount in procfs.read_own_mounts() if mount.point == point)
    return [mount for mount in mounts if mount.source.startswith("/dev/") and not mount.is_of_user]


class MountHold(Hold):
    """A mount on ``directory``. Its ``source`` is a disk, or for the agent Filesystem also a share or a directory.

    ``is_link``: the service mounts what the path leads to, and does not search for a UUID or a label in it.
    """

    def __init__(self, source: str, directory: str, *, is_link: bool = False) -> None:
        self._source = source
        self._directory = directory
        self.is_link = is_link
        self.name = str(MountName(os.path.normpath(directory)))

    @property
    def is_disk(self) -> bool:
        return self._source.startswith(("/dev/", "PARTUUID=", "PARTLABEL=")) or bool(_BY_ID.fullmatch(self._source))

    def list_devices(self, sid: str) -> list[str]:
        """Return the devices that the service might mount."""
        if not self.is_disk:
            return []
        if self.is_link:
            link = find_link(self._source)
            return [link] if read_number(link) else []
        return list_devices(sid, self._source)

    def identify(self, sid: str, home: Path, /) -> set[Identity]:
        identities = set()
        for device in self.list_devices(sid):
            drop_cached_blocks(sid, home, device)
            identity = identify_file_system(sid, home, device)
            if identity.uuid or not block_devices.find_fault(sid, home, device, block_devices.ANSWER_TIMEOUT_S):
                identities.add(identity)
        return identities

    def observe(self, sid: str, /) -> str:
        """Return what uses the disk, or without a disk, where the source is mounted in any namespace."""
        device = _find_disk(self._source)
        if device.is_block_device():
            # The agent Filesystem reported a disk as unmounted while a container still wrote to it:
            # findings/filesystem-reports-stopped-while-a-container-writes.sh.
            user = block_devices.find_user(sid, str(device))
            return _find_mounted_disk(self._directory) if user is None else user
        if self.is_disk:
            return _find_mounted_disk(self._directory)
        return _find_mount(self._source, self._directory)

    def check_prerequisites(self, sid: str, home: Path, /) -> None:
        """Raise :class:`NotProvisionedError` unless exactly one device has the disk's name, and can be read."""
        if not self.is_disk or Path(self._source).is_dir():  # such as /dev/shm, for a bind mount
            return
        device = find_device(sid, self._source)
        if os.path.realpath(device).startswith("/dev/drbd"):  # a secondary refuses each read
            return
        if fault := block_devices.find_fault(sid, home, device, block_devices.ANSWER_TIMEOUT_S):
            raise MissingDeviceError(f"the disk {self._source} has failed: {fault}", sid, advice="see `dmesg`")

    def check_starters(self, sid: str, /) -> Starters:
        """Search for other mounts of the disk or on the directory, and for what activates a volume or array below."""
        directory = os.path.normpath(self._directory)
        mounts = [
            mount
            for mount in list_boot_mounts()
            if os.path.normpath(mount.point) == directory or self._has_disk(mount.source)
        ]
        searches = [mount.starter for mount in mounts]
        if self.is_disk:
            searches.append(self._check_layers_below(sid))
        return Starters.join(searches)

    def _has_disk(self, name: str) -> bool:
        return self.is_disk and is_same_disk(name, self._source)

    def _check_layers_below(self, sid: str) -> Starters:
        starters = check_layers_below(sid, self._source)
        volume = find_volume(self._source)
        path = f"/dev/{volume[0]}/{volume[1]}" if volume else self._source
        if not starters.found or path == self._source:
            return starters
        advice = f"name the disk {path}, so that the type disk activates it"
        return Starters.join([Starters((), advice=(advice,)), starters])

    def explain_failed_unmount(self) -> str:
        """Return which processes keep the file system mounted; "" if none is found."""
        directory = os.path.normpath(self._directory)
        disk = str(_find_disk(self._source).resolve())  # the directory may be a symbolic link
        for mount in procfs.read_own_mounts():
            is_own = mount.point == directory or mount.source == disk
            if is_own and (users := process_search.describe_mount_users(mount.point)):
                return f"cannot unmount {mount.point}, which is in use by {users}"
        return ""


def _find_disk(device: str) -> Path:
    """Return the path of the disk that the agent's parameter ``device`` names; any other path if it names none."""
    if by_id := _BY_ID.fullmatch(device):
        return Path("/dev/disk", "by-label" if by_id[1] else "by-uuid", by_id[2])
    for file in Path("/sys/block").glob("loop*/loop/backing_file"):  # an image that is mounted with the option loop
        if procfs.read_text(file).rstrip("\n") == device:
            return Path("/dev", file.parts[3])
    # Only paths below /dev are examined: a directory on a file server that is down may never answer.
    return Path(device if device.startswith("/dev/") else os.devnull)


def _find_mounted_disk(directory: str) -> str:
    """Return where a disk is still mounted that cannot be opened, as when udev removed its id because it could not
    read the disk. The directory is all that is known of such a disk."""
    own = procfs.read_own_mounts()
    # Any user can bind one of these to the directory, in a user namespace.
    unrelated = {mount.device for mount in own} - {mount.device for mount in own if mount.point == directory}
    for mount, place in list_all_mounts(unrelated):
        if mount.point == directory and mount.source.startswith("/dev/"):
            return f"{mount.source} is mounted on {place}"
    return ""


def _find_mount(source: str, directory: str) -> str:
    """Return where a network file system or bind mount is still mounted; "" if nowhere."""
    own, listed_source = procfs.read_own_mounts(), source.rstrip("/")
    is_bind = source.startswith("/") and not source.startswith("//")
    if ":" not in source and "/" not in source:
        return ""  # tmpfs and the like exist on this machine only
    origin = _locate(source, own) if is_bind else None
    own_points = {mount.point for mount in own if mount.source == listed_source or mount.filesystem == "autofs"}
    own_points.discard(directory)
    # Only a user who may write to the directory can mount there, such as that of the service.
    if any(mount.is_of_user and (mount.source, mount.point) == (listed_source, directory) for mount in own):
        return f"{source} is mounted on {directory}"
    for mount, place in list_all_mounts():
        if is_bind:
            is_same = mount.point == directory and (mount.device, mount.root) == origin
        else:  # the same file system may be mounted elsewhere for other purposes, which all namespaces copy
            is_same = mount.source == listed_source and mount.point not in own_points
        if is_same:
            return f"{source} is mounted on {place}"
    return ""


def _locate(path: str, mounts: list[Mount]) -> tuple[str, str]:
    """Return the file system of ``path``, and its path there."""
    mount = procfs.find_mount(path, mounts)
    assert mount, "a table has the root"
    return mount.device, str(Path(mount.root) / Path(path).relative_to(mount.point))


def list_shared_mounts() -> dict[str, bool]:
    """Return the writable disks and file servers that are mounted, each with whether it is root's.

    A bind mount of a directory reaches no further storage, and an automounter's mount comes and goes with any access.
    """
    mounts = procfs.read_own_mounts()
    automatic = [mount.point for mount in mounts if mount.filesystem == "autofs"]
    return {
        name_mount(mount): not mount.is_of_user
        for mount in filter(_may_be_shared, mounts)
        if not any(map(Path(mount.point).is_relative_to, automatic))
        if not _is_bind(mount, mounts)
    }


def list_disk_mounts() -> set[str]:
    """Return the writable disks that root has mounted, and that a second mount would destroy.

    Those of an automounter count, because the service's first access on the next node would repeat the mount there.
    """
    mounts = procfs.read_own_mounts()
    return {
        name_mount(mount)
        for mount in mounts
        if _is_on_disk(mount) and mount.filesystem not in NETWORK_FILESYSTEMS
        if not (mount.is_read_only or mount.is_of_user or mount.point in _BOOT_POINTS or _is_bind(mount, mounts))
    }


def _is_bind(mount: Mount, mounts: list[Mount]) -> bool:
    """Whether the mount only shows a directory of another one."""
    return any(other.device == mount.device and len(other.root) < len(mount.root) for other in mounts)


def _is_on_disk(mount: procfs.Mount) -> bool:
    return mount.source.startswith("/dev/") or mount.filesystem == "zfs"


def _may_be_shared(mount: procfs.Mount) -> bool:
    return is_shared(mount) or (_is_on_disk(mount) and not mount.is_read_only)


def _list_mounts() -> set[str]:
    """Return all mounts, and the shared ones that only another namespace still has, as that of a container."""
    own = procfs.read_own_mounts()
    devices = {mount.device for mount in own}
    tables = procfs.read_genuine_mount_tables()
    others = (mount for _, table in tables for mount in table if mount.device not in devices)
    mounts = (*own, *filter(_may_be_shared, others))
    return {name_mount(mount) for mount in mounts if mount.filesystem != "autofs"}
