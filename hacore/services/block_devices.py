"""Asks a block device whether it works, and whether it is in use. Helpers do that, because a disk may never answer."""

from __future__ import annotations

import errno
import os
import sys
from collections.abc import Collection, Iterator
from pathlib import Path

from hacore.linux import disk_probe, process_search, procfs
from hacore.linux.procfs import Mount
from hacore.services.execution.helper_process import run
from hacore.services.stable_names import read_number

ANSWER_TIMEOUT_S = 10.0

# Ends with the number of the error.
_OPEN_EXCLUSIVELY = "import os, sys\ntry: os.open(sys.argv[1], os.O_EXCL)\nexcept OSError as e: sys.exit(e.errno)"


def find_fault(sid: str, home: Path, device: str, timeout_s: float, point: str = "") -> str:
    """Return why the device, or its file system on ``point``, does not work; "" if it does.

    ``home`` is the directory for lock files. Raises :class:`HelperTimeoutError` if the disk does not answer.
    """
    lock = home / f"disk-{read_number(device)}.lock"
    if not point and _can_read(sid, lock, device, timeout_s):
        return ""
    command = (sys.executable, "-I", "-S", disk_probe.__file__, str(lock), device, point)
    return run(sid, command, timeout_s).require_success(f"the test of {device}", sid)


def _can_read(sid: str, lock: Path, device: str, timeout_s: float) -> bool:
    """Whether dd can read the device past the cache. Only :mod:`disk_probe` tells a fault from other errors."""
    # Each standby reads each disk every 10 s, and the start of Python costs several times as much as that of dd.
    command = ("flock", str(lock), "dd", f"if={device}", "iflag=direct", "bs=4096", "count=1", "status=none")
    result = run(sid, command, timeout_s)
    return result.code == 0 and bool(result.output)


def find_user(sid: str, device: str) -> str | None:
    """Return where the device is mounted in any namespace, or what else uses it; "" if nothing does.

    Returns None if it cannot be opened, which shows nothing.
    """
    error = run(sid, (sys.executable, "-ISc", _OPEN_EXCLUSIVELY, device), ANSWER_TIMEOUT_S).code
    if error == errno.EBUSY:  # also if only an open file keeps it mounted
        return _describe_user(Path(device))
    return None if error else ""


def _describe_user(disk: Path) -> str:
    number = disk.stat().st_rdev
    names = {f"{os.major(number)}:{os.minor(number)}", str(disk), str(disk.resolve())}
    for mount, place in list_all_mounts():
        if names & {mount.device, mount.source}:
            return f"{disk} is mounted on {place}"
    pids = sorted(process_search.with_open_files(number))
    users = ", ".join(map(process_search.describe, pids)) or "the kernel (see lsblk)"
    return f"{disk} is not mounted, but in use by {users}"


def list_all_mounts(bindable: Collection[str] = ()) -> Iterator[tuple[Mount, str]]:
    """Yield root's mounts in all namespaces, this process's first, each with a text that names point and namespace."""
    for pid, mounts in procfs.read_genuine_mount_tables(bindable):
        owner = "" if pid == os.getpid() else f" in the mount namespace of process {process_search.describe(pid)}"
        yield from ((mount, mount.point + owner) for mount in mounts if not mount.is_of_user)
