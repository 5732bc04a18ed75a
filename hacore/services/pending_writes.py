"""Wait for the writes that outlast the processes of a service. :mod:`hacore.core.evidence.storage` explains the
barriers. :func:`find_hanging_mounts` finds out early whether a flush would wait.

Only helper processes touch the storage, because a request to it may never return.
"""

from __future__ import annotations

import errno
import os
import sys
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from pathlib import Path

from hacore.core.evidence.observations import PendingWrites, Unknown
from hacore.core.evidence.storage import Barriers, find_pending_writes
from hacore.core.operations.driver import ServiceError
from hacore.core.operations.host import ServerPorts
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
WATCH_TIMEOUT_S = 5.0
"""How long a file server may take to answer before that is a warning."""
DRAIN_S = 2.0
"""How long a closed connection may deliver its data before it is aborted."""
POLL_INTERVAL_S, TCP_POLL_INTERVAL_S = 0.002, 0.01
PMXCFS_TYPE = "fuse"
"""pmxcfs has no write cache, and services must be stopped while it hangs. File servers name a subtype."""

# A killed process's direct write to NFS arrived after sync and umount had succeeded, so a request follows that only the
# server can answer: findings/nfs-write-arrives-after-its-process-was-killed.sh.
_FLUSH = ("sh", "-c", 'sync -f "$0"; stat -f "$0"')
_ANSWERS = tuple(
    map(os.strerror, (errno.ESTALE, errno.EACCES, errno.EPERM, errno.ENOENT, errno.ENOSYS, errno.ENOTCONN))
)
"""The errors of a server that answers, and of a FUSE daemon that has ended. With others, a soft mount has given up."""


def observe_storage(
    sid: str,
    server_ports: ServerPorts = (),
    exempt_mounts: Collection[str] = (),
    *,
    is_urgent: bool = False,
    skips_flush: bool = False,
) -> list[PendingWrites | Unknown]:
    """Return the writes that are still pending on this node after up to TIMEOUT_S. Call it after the service's end.

    ``server_ports`` have listened before the stop. With ``is_urgent``, closed connections get no time to deliver
    their data. With ``skips_flush``, no request is sent to disks and file servers.
    """
    until_s = now_s() + TIMEOUT_S
    try:
        mounts = procfs.read_own_mounts()
        disks = list_raw_disks(mounts)
        can_see_rings = shared_storage.can_see_rings()
        # The order follows a write: a ring holds files and sockets open, and a disk may write to either of them.
        have_rings_ended = wait_until(lambda: not shared_storage.is_any_ring_ending(), TIMEOUT_S, POLL_INTERVAL_S)
        silent = []
        if not skips_flush:
            silent = _flush_disks(sid, disks, until_s)
            silent += _flush_file_systems(sid, _list_servers(mounts, exempt_mounts).values(), until_s)
        writing = _await_writes(disks, 0 if can_see_rings else until_s - now_s())
        drain_s, timeout_s = (0.0, 0.0) if is_urgent else (DRAIN_S, until_s - now_s())
        unsent_to = _end_connections(server_ports, drain_s, timeout_s)
    except (OSError, ServiceError) as problem:
        return [Unknown(f"its pending writes cannot be examined: {problem}", "stop it again")]
    names = [disk.describe() for disk in disks]
    return [*find_pending_writes(Barriers(names, not have_rings_ended, can_see_rings, silent, writing, unsent_to))]


def find_hanging_mounts(home: Path, exempt_mounts: Collection[str]) -> list[str]:
    """Return the mount points for which a flush would wait now. Raises OSError and :class:`ServiceError`.

    ``home`` is the directory for lock files.
    """
    until_s = now_s() + WATCH_TIMEOUT_S
    hanging = []
    for device, point in _list_servers(procfs.read_own_mounts(), exempt_mounts).items():
        # A request that a FUSE daemon has read cannot be killed. Its process keeps the lock, so no second one follows.
        lock = home / f"mount-{device}.lock"
        lock.touch(0o600)
        if not _is_answered(point, ("flock", "--nonblock", str(lock), "stat", "-f", point), until_s):
            hanging.append(point)
    return hanging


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


def _list_servers(mounts: Sequence[Mount], exempt_mounts: Collection[str]) -> dict[str, str]:
    """Return a mount point of each file system to flush, by device. It is exempt only if all its points are."""
    shared = (mount for mount in mounts if is_shared(mount) and mount.filesystem != PMXCFS_TYPE)
    # A user chooses the path of their mount, and with it the error that root gets.
    reachable = (mount for mount in shared if not mount.refuses_root)
    return {mount.device: mount.point for mount in reachable if mount.point not in exempt_mounts}


def _flush_file_systems(sid: str, points: Iterable[str], until_s: float) -> list[str]:
    """Return the first mount point whose server has not answered, if any."""
    return next(([point] for point in points if not _is_answered(sid, (*_FLUSH, point), until_s)), [])


def _is_answered(subject: str, command: Sequence[str], until_s: float) -> bool:
    """Run a command that sends a request to a file server, and return whether the server has answered in time."""
    try:
        result = run(subject, command, _get_answer_s(until_s), {"LC_ALL": "C"})
    except HelperTimeoutError:
        return False
    return result.code == 0 or result.errors.strip().endswith(_ANSWERS)


def _await_writes(disks: Sequence[RawDisk], timeout_s: float) -> list[str]:
    """Wait until each disk was seen without a write in flight; return the others."""
    writing = list(disks)

    def is_drained() -> bool:
        writing[:] = filter(RawDisk.is_writing, writing)
        return not writing

    wait_until(is_drained, timeout_s, POLL_INTERVAL_S)
    return [disk.describe() for disk in writing]


def _end_connections(server_ports: ServerPorts, drain_s: float, timeout_s: float) -> list[str]:
    """Abort the connections that are closed by now, unless they deliver their data within ``drain_s``.

    Return the peers of those that cannot be aborted, and have not delivered their data after ``timeout_s`` either.
    """
    orphans = find_orphaned_connections(server_ports)

    def is_drained() -> bool:
        if orphans:
            orphans.intersection_update(find_orphaned_connections())
        return not orphans

    wait_until(is_drained, drain_s, TCP_POLL_INTERVAL_S)
    # Waiting is not enough: a connection that DRBD had closed while its peer was down stayed for good, and blocked the
    # next move: findings/closed-kernel-connection-never-ends.sh.
    for orphan in orphans:
        with suppress(OSError):  # the next search shows the result
            netlink.abort_connection(orphan)
    wait_until(is_drained, timeout_s, TCP_POLL_INTERVAL_S)
    return sorted({describe_peer(orphan) for orphan in orphans})
