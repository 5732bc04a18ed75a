"""Wait for the file servers after a stop: the writes of a service can outlast its processes."""

from __future__ import annotations

import errno
import os

from hacore.drivers.services.execution.helper_process import run
from hacore.linux import procfs
from hacore.linux.shared_storage import is_shared
from hacore.operations.errors import ServiceError, as_service_error

FLUSH_TIMEOUT_S = 60.0
PMXCFS_TYPE = "fuse"
"""pmxcfs has no write cache, and services must be restarted while it hangs. File servers name a subtype."""

# sync misses the direct writes of a killed process. So a request follows that only the server can answer.
_FLUSH = ("sh", "-c", 'sync -f "$0"; stat -f "$0"')
_ANSWERS = tuple(
    map(os.strerror, (errno.ESTALE, errno.EACCES, errno.EPERM, errno.ENOENT, errno.ENOSYS, errno.ENOTCONN))
)
"""The errors of a server that answers, and of a FUSE daemon that has ended. With others, a soft mount has given up."""


def flush_shared_file_systems(sid: str) -> None:
    """Write back their caches. Raises :class:`ServiceError` if a server does not answer."""
    with as_service_error(sid):
        mounts = [mount for mount in procfs.read_mounts("self") if is_shared(mount) and mount.filesystem != PMXCFS_TYPE]
    for point in {mount.device: mount.point for mount in mounts}.values():
        try:
            _flush(sid, point)
        except ServiceError as problem:
            raise ServiceError(
                f"{sid}: it may have pending writes to {point}, which does not answer; reconnect the storage, or "
                "reset this node with `hacore fencing off NODE`"
            ) from problem


def _flush(sid: str, point: str) -> None:
    result = run(sid, (*_FLUSH, point), FLUSH_TIMEOUT_S, {"LC_ALL": "C"})
    if result.code != 0 and not result.errors.strip().endswith(_ANSWERS):
        raise ServiceError(result.reason)
