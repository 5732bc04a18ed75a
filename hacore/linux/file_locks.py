"""Locks on files, which the kernel releases when their holders end.

A :class:`ProcessLock` marks a running process, and the kernel knows the holder's pid. Nothing is written to its file,
so a daemon can start while the disk is full, read-only, or does not answer.

The other locks belong to the open file description (man 2 fcntl_locking, F_OFD_*), so threads exclude each other, too.
Unlike with flock(2), a process can check for such a lock without taking it for even a moment, so a check never makes
another attempt fail.
"""

from __future__ import annotations

import fcntl
import os
import struct
from contextlib import suppress
from pathlib import Path

from hacore.core.errors import RefusedError
from hacore.linux.file_access import open_lock_file


class AlreadyRunningError(RefusedError):
    """Another process holds the lock."""


class ProcessLock:
    """The lock in the file ``path``, held until :meth:`release`, or until this process ends. Raises
    AlreadyRunningError.

    ``inherited_fd`` is that file, if this process had locked it before it executed another program.
    """

    def __init__(self, path: Path, inherited_fd: int | None = None) -> None:
        if inherited_fd is not None:
            self.fd = inherited_fd
            os.set_inheritable(inherited_fd, False)
            return
        self.fd = open_lock_file(path)
        try:
            fcntl.flock(self.fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            self.release()
            raise AlreadyRunningError(f"already running: another process holds {path}") from None

    def release(self) -> None:
        os.close(self.fd)

    def __enter__(self) -> ProcessLock:
        return self

    def __exit__(self, *_: object) -> None:
        self.release()


def is_held(path: Path) -> bool:
    """Whether a process holds the :class:`ProcessLock` in this file. Raises OSError if the file cannot be read.

    The check itself holds the lock for a moment. A process that tries to take it just then fails, and should try again.
    """
    try:
        with path.open("rb") as file:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except (FileNotFoundError, BlockingIOError) as problem:
        return isinstance(problem, BlockingIOError)
    return False


# struct flock on 64-bit Linux: l_type, l_whence, l_start, l_len, l_pid, and padding to the alignment of off_t.
_FLOCK_FORMAT = "hhqqi0q"


def _pack_flock(lock_type: int) -> bytes:
    return struct.pack(_FLOCK_FORMAT, lock_type, os.SEEK_SET, 0, 1, 0)


def try_lock(fd: int) -> bool:
    """Lock the file for the file description of ``fd``. False if another description holds the lock.

    If ``fd`` is open for reading only, as on a read-only file system, others that are may hold the lock, too.
    """
    is_writable = fcntl.fcntl(fd, fcntl.F_GETFL) & os.O_ACCMODE != os.O_RDONLY
    try:
        fcntl.fcntl(fd, fcntl.F_OFD_SETLK, _pack_flock(fcntl.F_WRLCK if is_writable else fcntl.F_RDLCK))
    except (BlockingIOError, PermissionError):  # EAGAIN or EACCES, man 2 fcntl_locking
        return False
    return True


def unlock(fd: int) -> None:
    """Unlock the file now, even if copies of ``fd`` are still open in this or another process."""
    fcntl.fcntl(fd, fcntl.F_OFD_SETLK, _pack_flock(fcntl.F_UNLCK))


def is_locked(path: Path) -> bool:
    """Whether the file is locked. A file that does not exist is not locked."""
    with suppress(FileNotFoundError, NotADirectoryError), path.open("rb") as file:
        lock = fcntl.fcntl(file, fcntl.F_OFD_GETLK, _pack_flock(fcntl.F_WRLCK))
        return bool(struct.unpack(_FLOCK_FORMAT, lock)[0] != fcntl.F_UNLCK)
    return False
