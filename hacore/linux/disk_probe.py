"""A program that finds out whether a disk, and the file system on it, still work. It writes to neither.

Its arguments are a lock file, the device, and optionally the mount point. If the disk has failed, it prints why. If the
disk holds its request, the program may be impossible to kill. It then keeps the lock, so that its successors wait in a
way that a signal ends.
"""

# ruff: noqa: SIM105 -- importing contextlib would nearly double the time of each run

import errno
import fcntl
import mmap
import os
import sys

READ_BYTES = 65536
"""The largest size of a logical block."""
_OWN_ERRORS = (errno.ENOMEM, errno.EMFILE, errno.ENFILE, errno.EACCES, errno.EPERM)
"""The errors that show nothing about the disk."""


def _wait_for_predecessor(lock: str) -> None:
    try:
        fcntl.flock(os.open(lock, os.O_RDONLY | os.O_CREAT, 0o600), fcntl.LOCK_EX)
    except OSError:  # a full system disk must not fail a service
        pass


def _read_disk(device: str) -> str:
    """Read past the cache, and return the fault; "" if there is none."""
    try:
        size = os.readv(os.open(device, os.O_RDONLY | os.O_DIRECT), [mmap.mmap(-1, READ_BYTES)])
    except OSError as error:
        if error.errno in _OWN_ERRORS:
            raise
        return f"{device} cannot be read: {error.strerror}"
    return "" if size else f"{device} has lost its content"


def _read_file_system(point: str) -> str:
    """Return the fault of a file system that has shut itself down, even if its disk is back; "" for any other."""
    try:
        os.getxattr(point, "user.hacore")  # ext4 answers stat and statfs from its cache even then
    except OSError as error:
        if error.errno == errno.EIO:
            return f"the file system on {point} has failed: {error.strerror}"
    return ""


def _find_fault(lock: str, device: str, point: str = "") -> str:
    _wait_for_predecessor(lock)
    fault = _read_disk(device)
    return _read_file_system(point) if point and not fault else fault


if __name__ == "__main__":
    os.write(1, os.fsencode(_find_fault(*sys.argv[1:])))
