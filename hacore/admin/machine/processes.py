"""Finds the daemons and units of a node, and lets a command finish its work when it gets a signal."""

from __future__ import annotations

import fcntl
import signal
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

from hacore.linux import procfs
from hacore.linux.external_programs import try_program
from hacore.linux.file_locks import is_held


def is_waiting_spare(pid: int) -> bool:
    """Whether this daemon is a spare that was not activated. Its command line stays the same afterwards."""
    return procfs.read_link(f"/proc/{pid}/fd/0").startswith("pipe:")


def is_daemon(pid: int, kind: str) -> bool:
    """Whether the process is a daemon of this kind, other than a waiting spare."""
    arguments = (procfs.read_file(f"/proc/{pid}/cmdline") or b"").split(b"\0")
    return b"daemon" in arguments and kind.encode() in arguments and not is_waiting_spare(pid)


@contextmanager
def handle_signals(numbers: Iterable[int], handler: Callable[[int], object]) -> Iterator[None]:
    """Call ``handler`` with the number of each of these signals that arrives during the block."""
    before = {number: signal.signal(number, lambda arrived, _: handler(arrived)) for number in numbers}
    try:
        yield
    finally:
        for number, old in before.items():
            signal.signal(number, old)


def is_active(unit: str) -> bool:
    return try_program("systemctl", "is-active", unit)


def is_enabled(unit: str) -> bool:
    return try_program("systemctl", "is-enabled", unit)


def lock_holder_pid(path: Path) -> int | None:
    """Return the pid of the lock's holder, 0 if that is unknown, None if the lock is free. See :func:`is_held`."""
    if not is_held(path):
        return None
    with path.open("rb") as file:
        return _find_holder(file.fileno())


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
