"""Appends a daemon's trace to its file: a process of its own, which reads the lines from its standard input.

Run as a plain file by :mod:`hacore.node.trace.writer`, so it imports the standard library only:

    python -I -S trace_file.py PATH MAX_BYTES

A process that waits for a disk which does not answer cannot end, not even by SIGKILL, and keeps its locks meanwhile. So
daemons leave the disk to this process. It writes what a killed daemon has sent, and ends when it has read everything.

A line that begins with ``#`` is not written, but is the header of the files after the next rotations.
A line ``+BYTES`` is not written either. It begins a segment: lines of at most that size in total, which depend on each
other, and so must be in one file.
"""

# ruff: noqa: PTH103, PTH110, PTH116, PTH120 -- see the imports

from __future__ import annotations

# A node runs this program three times. Each of json, pathlib and typing would add a third to its memory.
import fcntl
import os
import select
import sys
import time

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import TypeVar

    A = TypeVar("A")

HEADER_MARK = b"#"
SEGMENT_MARK = b"+"
RETRY_S = 1.0
"""How often to try again while the disk is full or read-only."""

_logged: set[str] = set()


def retry(action: Callable[..., A], *arguments: object) -> A:
    """Return the result of the action. Repeats it while the disk fails, but ends this process if the daemon has ended,
    too."""
    while True:
        try:
            return action(*arguments)
        except OSError as problem:
            log_once(f"cannot write {sys.argv[1]}: {problem.strerror}; the daemon continues; lines may be lost")
            if has_daemon_ended():
                sys.exit(1)
            time.sleep(RETRY_S)


def log_once(message: str) -> None:
    """Write to the daemon's log, which may be on the same full disk."""
    if message not in _logged:
        _logged.add(message)
        try:
            os.write(2, os.fsencode(f"trace: {message}\n"))
        except OSError:
            return


def open_file(path: str) -> int:
    """Open the file for appending."""
    os.makedirs(os.path.dirname(path), mode=0o700, exist_ok=True)
    return os.open(path, os.O_RDWR | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC, 0o600)


def open_after_predecessor(path: str) -> int:
    """Open the file when no earlier daemon's lines are being written any more, and end the last line if it was cut."""
    while True:
        fd = retry(open_file, path)
        fcntl.flock(fd, fcntl.LOCK_EX)
        if os.path.exists(path) and os.path.samestat(os.stat(path), os.fstat(fd)):
            break
        os.close(fd)  # it was rotated meanwhile
    size = os.fstat(fd).st_size
    if size and os.pread(fd, 1, size - 1) != b"\n":
        append(fd, b"\n")
    return fd


def append(fd: int, data: bytes) -> None:
    """Append all of the data."""
    while data:
        data = data[retry(os.write, fd, data) :]


def has_daemon_ended() -> bool:
    """Whether the other end of standard input is closed."""
    pipe = select.poll()
    pipe.register(0, 0)
    return bool(pipe.poll(0))


def main(path: str, max_bytes: int) -> None:
    """Append all lines. A file that is full is renamed, and replaces the older one."""
    if os.sched_getscheduler(0) != os.SCHED_OTHER:
        os.sched_setscheduler(0, os.SCHED_OTHER, os.sched_param(0))  # the multiplexer runs in real time
    fd, header = open_after_predecessor(path), b""
    for line in sys.stdin.buffer:
        if line.startswith(HEADER_MARK):
            header = line.removeprefix(HEADER_MARK)
            continue
        data, needed_bytes = line, len(line)
        if line.startswith(SEGMENT_MARK):
            data, needed_bytes = b"", int(line.removeprefix(SEGMENT_MARK) or 0)
        if (size := os.fstat(fd).st_size) and size + needed_bytes > max_bytes:
            os.close(fd)
            retry(os.replace, path, path + ".1")
            fd = retry(open_file, path)
            append(fd, header)
        append(fd, data)


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]))
