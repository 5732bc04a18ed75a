"""Holds of the kind ``mount``: a mounted file system, in any mount namespace."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from pathlib import Path

from hacore.core.evidence.observations import Leftover, Unknown
from hacore.linux import process_search, procfs
from hacore.linux.shared_storage import is_shared
from hacore.services.holds.kind import HoldKind, select_present
from hacore.services.workloads import printable


class MountKind(HoldKind):
    """Names are ``mount:/DIRECTORY``."""

    def find_active(self, names: Collection[str]) -> Mapping[str, Leftover | Unknown]:
        held = select_present(names, _list_mounts())
        for name in held:
            if users := process_search.describe_mount_users(name.partition(":")[2]):
                held[name] = Leftover(f"it still holds {name}, which is in use by {users}")
        return held


def list_shared_mounts() -> dict[str, bool]:
    """Return the writable disks and file servers that are mounted, each with whether it is root's.

    A bind mount of a directory reaches no further storage, and an automounter's mount comes and goes with any access.
    """
    mounts = procfs.read_own_mounts()
    automatic = [mount.point for mount in mounts if mount.filesystem == "autofs"]
    return {
        f"mount:{printable(mount.point)}": not mount.is_of_user
        for mount in filter(_may_be_shared, mounts)
        if not any(map(Path(mount.point).is_relative_to, automatic))
        if not any(other.device == mount.device and len(other.root) < len(mount.root) for other in mounts)
    }


def _may_be_shared(mount: procfs.Mount) -> bool:
    is_on_disk = mount.source.startswith("/dev/") or mount.filesystem == "zfs"
    return is_shared(mount) or (is_on_disk and not mount.is_read_only)


def _list_mounts() -> set[str]:
    """Return all mounts, and the shared ones that only another namespace still has, as that of a container."""
    own = procfs.read_own_mounts()
    devices = {mount.device for mount in own}
    tables = procfs.read_genuine_mount_tables()
    others = (mount for _, table in tables for mount in table if mount.device not in devices)
    mounts = (*own, *filter(_may_be_shared, others))
    return {f"mount:{printable(mount.point)}" for mount in mounts if mount.filesystem != "autofs"}
