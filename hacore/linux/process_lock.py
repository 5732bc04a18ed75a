"""Lock files of processes. The kernel releases a lock when its holder ends, and knows the holder's pid.

Nothing is written to the files, so a daemon can start while the disk is full, read-only, or does not answer.
"""

from __future__ import annotations

import fcntl
import os
from contextlib import suppress
from pathlib import Path

from hacore.errors import RefusedError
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


def lock_holder_pid(path: Path) -> int | None:
    """Return the pid of the lock's holder, 0 if that is unknown, None if the lock is free. Raises OSError if the file
    cannot be read.

    The check itself holds the lock for a moment. A process that tries to take it just then fails, and should try again.
    """
    try:
        file = os.open(path, os.O_RDONLY)
    except FileNotFoundError:
        return None
    try:
        with suppress(BlockingIOError):
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
            return None
        return _find_holder(file)
    finally:
        os.close(file)


def _find_holder(file: int) -> int:
    """Return the pid of the process that has locked the file with flock; 0 if it is not in this pid namespace.

    Lines of /proc/locks end in PID DEVICE:INODE START END (man 5 proc). The device can differ from that of fstat, so it
    is taken from another lock on the same file, of the kind that does not conflict with flock.
    """
    fcntl.lockf(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    (own,) = [line for line in _read_words(f"/proc/self/fdinfo/{file}") if line[0] == "lock:"]
    locks = [line for line in _read_words("/proc/locks") if line[1] == "FLOCK" and line[-3] == own[-3]]
    return int(locks[0][-4]) if locks else 0


def _read_words(path: str) -> list[list[str]]:
    return [line.split() for line in Path(path).read_text().splitlines()]
