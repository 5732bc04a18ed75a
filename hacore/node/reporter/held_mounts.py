"""The mounted disks of a service."""

from __future__ import annotations

import os

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.hold_names import MountName, PoolName
from hacore.linux import procfs
from hacore.linux.procfs import Mount
from hacore.services.holds.mount import NETWORK_FILESYSTEMS
from hacore.services.registry import describe_service


def list_held_mounts(duties: NodeDuties, sid: str) -> list[Mount]:
    """Return the mounts of the disks and pools that the service manages, or has declared. Raises OSError."""
    resource = duties.resources.get(sid)
    if resource is None:
        return []
    holds = [*describe_service(sid, resource.config).holds, *resource.holds]
    points = {os.path.realpath(point) for point in MountName.list_targets(holds)}
    pools = PoolName.list_targets(holds)
    if not (points or pools):
        return []
    found = {}
    for mount in procfs.read_own_mounts():
        is_in_pool = mount.filesystem == "zfs" and mount.source.partition("/")[0] in pools
        is_disk = mount.filesystem not in {*NETWORK_FILESYSTEMS, "autofs"}
        if (is_in_pool or mount.point in points) and is_disk:
            found[mount.point] = mount
    return [*found.values()]


def list_writable_mounts(duties: NodeDuties, sid: str) -> list[Mount]:
    """Return those of :func:`list_held_mounts` that are not read-only. Raises OSError."""
    return [mount for mount in list_held_mounts(duties, sid) if not mount.is_read_only]
