"""Open file description locks on single bytes of a file (man 2 fcntl_locking, F_OFD_*).

Such a lock belongs to the open file description: every process that inherited the descriptor holds it, and the kernel
drops it when the last of them has closed it or has died. Unlike with flock(2), a process can check whether a byte is
locked without locking it for even a moment, so a check never makes another process's attempt fail.
"""

from __future__ import annotations

import fcntl
import os
import struct
from pathlib import Path

# struct flock on 64-bit Linux: l_type, l_whence, l_start, l_len, l_pid, and padding to the alignment of off_t.
_FLOCK_FORMAT = "hhqqi0q"


def _pack_flock(lock_type: int, byte: int) -> bytes:
    return struct.pack(_FLOCK_FORMAT, lock_type, os.SEEK_SET, byte, 1, 0)


def try_lock(fd: int, byte: int) -> bool:
    """Lock ``byte`` for the file description of ``fd``. False if another description holds the lock.

    If ``fd`` is open for reading only, as on a read-only file system, others that are may hold the lock, too.
    """
    is_writable = fcntl.fcntl(fd, fcntl.F_GETFL) & os.O_ACCMODE != os.O_RDONLY
    try:
        fcntl.fcntl(fd, fcntl.F_OFD_SETLK, _pack_flock(fcntl.F_WRLCK if is_writable else fcntl.F_RDLCK, byte))
    except (BlockingIOError, PermissionError):  # EAGAIN or EACCES, man 2 fcntl_locking
        return False
    return True


def unlock(fd: int, byte: int) -> None:
    """Unlock ``byte`` now, even if copies of ``fd`` are still open in this or another process."""
    fcntl.fcntl(fd, fcntl.F_OFD_SETLK, _pack_flock(fcntl.F_UNLCK, byte))


def is_locked(path: Path, byte: int) -> bool:
    """Whether ``byte`` of the file is locked. A file that does not exist is not locked."""
    try:
        fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    except (FileNotFoundError, NotADirectoryError):
        return False
    try:
        lock = fcntl.fcntl(fd, fcntl.F_OFD_GETLK, _pack_flock(fcntl.F_WRLCK, byte))
    finally:
        os.close(fd)
    return bool(struct.unpack(_FLOCK_FORMAT, lock)[0] != fcntl.F_UNLCK)
