"""Wait for the writes that outlast the processes of a service. :mod:`hacore.core.evidence.storage` explains the
barriers.

Only helper processes touch the storage, because a request to it may never return.
"""

from __future__ import annotations

import errno
import os
import sys
from collections.abc import Collection, Sequence
from contextlib import suppress

from hacore.core.evidence.observations import PendingWrites, Unknown
from hacore.core.evidence.storage import Barriers, find_pending_writes
from hacore.core.operations.driver import ServiceError
from hacore.linux import disk_flush, netlink, procfs, shared_storage
from hacore.linux.clock import now_s
from hacore.linux.netlink import describe_peer, find_orphaned_connections
from hacore.linux.procfs import Mount
from hacore.linux.shared_storage import RawDisk, is_shared, list_raw_disks
from hacore.services.execution import wait_until
from hacore.services.execution.helper_process import HelperTimeoutError, run

TIMEOUT_S = 60.0
"""How long the barriers may take together."""
MIN_ANSWER_S = 2.0
"""How long storage gets to answer after another barrier has used up the time, so that healthy storage is not blamed."""
DRAIN_S = 2.0
"""How long a closed connection may deliver its data before it is aborted."""
POLL_INTERVAL_S, TCP_POLL_INTERVAL_S = 0.002, 0.01
PMXCFS_TYPE = "fuse"
"""pmxcfs has no write cache, and services must be restarted while it hangs. File servers name a subtype."""

# sync misses the direct writes of a killed process. So a request follows that only the server can answer.
_FLUSH = ("sh", "-c", 'sync -f "$0"; stat -f "$0"')
_ANSWERS = tuple(
    map(os.strerror, (errno.ESTALE, errno.EACCES, errno.EPERM, errno.ENOENT, errno.ENOSYS, errno.ENOTCONN))
)
"""The errors of a server that answers, and of a FUSE daemon that has ended. With others, a soft mount has given up."""


def observe_storage(
    sid: str, server_ports: Collection[int] = (), *, is_urgent: bool = False, skips_flush: bool = False
) -> list[PendingWrites | Unknown]:
    """Return the writes that are still pending on this node after up to TIMEOUT_S. Call it after the service's end.

    ``server_ports`` have listened before the stop. With ``is_urgent``, closed connections get no time to deliver
    their data. With ``skips_flush``, no request is sent to disks and file servers.
    """
    try:
        return [*find_pending_writes(_pass_barriers(sid, server_ports, is_urgent=is_urgent, skips_flush=skips_flush))]
    except (OSError, ServiceError) as problem:
        return [Unknown(f"its pending writes cannot be examined: {problem}; stop it again")]


def _pass_barriers(sid: str, server_ports: Collection[int], *, is_urgent: bool, skips_flush: bool) -> Barriers:
    """Wait for rings, disks, file systems and connections, and return what is still pending."""
    # The order follows a write: a ring holds files and sockets open, and a disk may write to either of them.
    until_s = now_s() + TIMEOUT_S
    mounts = procfs.read_own_mounts()
    disks = list_raw_disks(mounts)
    can_see_rings = shared_storage.can_see_rings()
    have_rings_ended = wait_until(lambda: not shared_storage.is_any_ring_ending(), TIMEOUT_S, POLL_INTERVAL_S)
    silent = [] if skips_flush else [*_flush_disks(sid, disks, until_s), *_flush_file_systems(sid, mounts, until_s)]
    writing = _await_writes(disks, 0 if can_see_rings else until_s - now_s())
    drain_s, timeout_s = (0.0, 0.0) if is_urgent else (DRAIN_S, until_s - now_s())
    unsent_to = _end_connections(server_ports, drain_s, timeout_s)
    return Barriers(
        [disk.describe() for disk in disks], not have_rings_ended, can_see_rings, silent, writing, unsent_to
    )


def _get_answer_s(until_s: float) -> float:
    return max(MIN_ANSWER_S, until_s - now_s())


def _flush_disks(sid: str, disks: Sequence[RawDisk], until_s: float) -> list[str]:
    """Return the disks that have not answered."""
    if not disks:
        return []
    command = (sys.executable, "-I", "-S", disk_flush.__file__, *(disk.path for disk in disks))
    try:
        result = run(sid, command, _get_answer_s(until_s))
    except HelperTimeoutError as timeout:
        return [disk.describe() for disk in disks if disk.path not in timeout.output.splitlines()]
    if len(result.output.splitlines()) != len(disks):
        raise ServiceError(result.reason)
    return []


def _flush_file_systems(sid: str, mounts: Sequence[Mount], until_s: float) -> list[str]:
    """Return the first mount point whose server has not answered, if any."""
    points = {mount.device: mount.point for mount in mounts if is_shared(mount) and mount.filesystem != PMXCFS_TYPE}
    for point in points.values():
        try:
            result = run(sid, (*_FLUSH, point), _get_answer_s(until_s), {"LC_ALL": "C"})
        except HelperTimeoutError:
            return [point]
        if result.code != 0 and not result.errors.strip().endswith(_ANSWERS):
            return [point]
    return []


def _await_writes(disks: Sequence[RawDisk], timeout_s: float) -> list[str]:
    """Wait until each disk was seen without a write in flight; return the others."""
    writing = list(disks)

    def is_drained() -> bool:
        writing[:] = filter(RawDisk.is_writing, writing)
        return not writing

    wait_until(is_drained, timeout_s, POLL_INTERVAL_S)
    return [disk.describe() for disk in writing]


def _end_connections(server_ports: Collection[int], drain_s: float, timeout_s: float) -> list[str]:
    """Abort the connections that are closed by now, unless they deliver their data within ``drain_s``.

    Return the peers of those that cannot be aborted, and have not delivered their data after ``timeout_s`` either.
    """
    orphans = find_orphaned_connections(server_ports)

    def is_drained() -> bool:
        if orphans:
            orphans.intersection_update(find_orphaned_connections())
        return not orphans

    wait_until(is_drained, drain_s, TCP_POLL_INTERVAL_S)
    for orphan in orphans:
        with suppress(OSError):  # the next search shows the result
            netlink.abort_connection(orphan)
    wait_until(is_drained, timeout_s, TCP_POLL_INTERVAL_S)
    return sorted({describe_peer(orphan) for orphan in orphans})
