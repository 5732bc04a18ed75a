"""Wait for the file servers after a stop: the writes of a service can outlast its processes."""

from __future__ import annotations

from hacore.devices import proc
from hacore.devices.resources.base import ResourceError, as_resource_error
from hacore.devices.resources.helper_process import run
from hacore.devices.shared_storage import is_shared

FLUSH_TIMEOUT_S = 60.0
PMXCFS_TYPE = "fuse"
"""pmxcfs has no write cache, and services must be restarted while it hangs. File servers name a subtype."""

# sync misses the direct writes of a killed process. So a request follows that only the server can answer.
_FLUSH = ("sh", "-c", 'sync -f "$0"; stat -f "$0"')


def flush_shared_file_systems(sid: str) -> None:
    """Write back their caches. Raises :class:`ResourceError` if a server does not answer; an error is an answer."""
    with as_resource_error(sid):
        mounts = [mount for mount in proc.read_mounts("self") if is_shared(mount) and mount.filesystem != PMXCFS_TYPE]
    for point in {mount.device: mount.point for mount in mounts}.values():
        try:
            run(sid, (*_FLUSH, point), FLUSH_TIMEOUT_S)
        except ResourceError as problem:
            raise ResourceError(
                f"{sid}: it may have pending writes to {point}, which does not answer; reconnect the storage, or "
                "reset this node with `hacore fencing off NODE`"
            ) from problem
