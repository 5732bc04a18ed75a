"""Processes as /proc shows them (man 5 proc), and signals that cannot hit the wrong process.

A process that ends while it is examined counts as gone, and so does one that this user may not see: /proc may be
mounted to hide the processes of other users (hidepid). Errors that do not concern a single process (no file descriptors
left, say) are raised as OSError, so that they are not taken for "no such process".
"""

# ruff: noqa: PTH115, PTH123, PTH208 -- one scan reads thousands of files, and pathlib would take most of the time

from __future__ import annotations

import errno
import os
import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import lru_cache
from pathlib import Path

from hacore.linux.pidfd import open_pidfd, signal_pidfd

GONE_ERRORS = (FileNotFoundError, ProcessLookupError)

_PF_KTHREAD = 0x00200000  # include/linux/sched.h
_OCTAL = re.compile(r"\\([0-7]{3})")


@dataclass(frozen=True, slots=True, order=True)
class Process:
    """A process and its state when it was read.

    ``pid`` and ``start_ticks`` (clock ticks since boot) identify it, because pids are reused; only they are compared.
    """

    pid: int
    start_ticks: int
    parent: int = field(default=0, compare=False)
    session: int = field(default=0, compare=False)
    was_alive: bool = field(default=False, compare=False)
    """Whether it could still run code: a zombie cannot, unless only its first thread has ended."""
    main_thread_ended: bool = field(default=False, compare=False)
    """Whether its first thread has ended. If others still run, the files of ``/proc/PID`` itself are empty."""
    is_kernel_thread: bool = field(default=False, compare=False)
    """Whether it is a thread of the kernel."""


def read_process(pid: int) -> Process | None:
    """Return the process with this pid, which may be a zombie; None if there is none."""
    stat = read_file(f"/proc/{pid}/stat")
    if not stat:
        return None
    # The second field is the command's name in parentheses and may hold anything; the third one comes after the last ).
    state, parent, _, session, _, _, flags, *rest = stat[stat.rindex(b")") + 2 :].split(None, 20)
    return Process(
        pid,
        start_ticks=int(rest[12]),
        parent=int(parent),
        session=int(session),
        was_alive=state not in b"ZXx" or int(rest[10]) > 1,
        main_thread_ended=state == b"Z",
        is_kernel_thread=bool(int(flags) & _PF_KTHREAD),
    )


@dataclass(frozen=True, slots=True)
class Mount:
    """A line of a process's mount table (man 5 proc_pid_mountinfo)."""

    device: str
    """MAJOR:MINOR of the file system; not of its disk for btrfs and the like."""
    root: str
    """The directory of the file system that is mounted."""
    point: str
    filesystem: str
    source: str
    is_read_only: bool
    """Whether the whole file system is read-only, not only this mount."""


def read_mounts(pid: int | str) -> list[Mount]:
    """Return the mount table of the process's namespace; empty if the process is gone or may not be examined."""
    return [*_parse_mounts(read_file(f"/proc/{pid}/mountinfo") or b"")]


@lru_cache(1)  # this process's own table is read for each service, and rarely changes
def _parse_mounts(table: bytes) -> list[Mount]:
    mounts = []
    for line in filter(None, os.fsdecode(table).split("\n")):
        fields, _, options = line.partition(" - ")
        _, _, device, root, point, *_ = fields.split(" ")
        filesystem, source, flags, *_ = options.split(" ")
        is_read_only = flags.partition(",")[0] == "ro"
        mounts.append(Mount(device, _unescape(root), _unescape(point), filesystem, _unescape(source), is_read_only))
    return mounts


def find_mount(path: str, mounts: list[Mount]) -> Mount | None:
    """Return the mount that has the absolute path. Symbolic links are not followed, because a file server may hang."""
    points = {str(directory) for directory in (Path(path), *Path(path).parents)}
    above = [mount for mount in mounts if mount.point in points]
    return max(reversed(above), key=lambda mount: len(mount.point), default=None)  # on one point, the last is visible


def read_mount_tables() -> Iterator[tuple[int, list[Mount]]]:
    """Yield a process of each mount namespace, beginning with this process, and the namespace's mount table."""
    seen = set()
    for pid in (os.getpid(), *sorted(pids())):
        namespace = read_link(f"/proc/{pid}/ns/mnt")
        if not namespace or namespace in seen:
            continue
        try:
            mounts = read_mounts(pid)
        except OSError as error:
            if error.errno != errno.EINVAL:  # the process has just become a zombie
                raise
            continue
        if mounts:
            seen.add(namespace)
            yield pid, mounts


def _unescape(text: str) -> str:
    """Decode spaces, tabs, newlines and backslashes in a mount table: the kernel writes a space as \\040."""
    return _OCTAL.sub(lambda match: chr(int(match[1], 8)), text)


def is_alive(process: Process) -> bool:
    """Whether this process, and not another one with the same pid, is alive now."""
    now = read_process(process.pid)
    return now is not None and now == process and now.was_alive


def is_idle(pid: int) -> bool:
    """Whether all threads of the process wait for an event, and none for a processor or a disk."""
    states = {(read_file(f"{thread}/stat") or b"").rpartition(b") ")[2][:1] for thread in thread_dirs(pid)}
    return bool(states) and not states & {b"R", b"D"}


def send_signal(process: Process, number: int) -> None:
    """Signal this process if it exists and permissions allow; never another process that has been given its pid.

    The pidfd is opened before the start time is compared, so it refers to that process or, if it has ended since, to
    none.
    """
    try:
        pidfd = open_pidfd(process.pid)
    except GONE_ERRORS:
        return
    try:
        if read_process(process.pid) == process:
            signal_pidfd(pidfd, number)
    except (ProcessLookupError, PermissionError):
        pass  # callers check afterwards whether the process is gone
    finally:
        os.close(pidfd)


def pids() -> list[int]:
    """Return the pids of all processes."""
    return [int(name) for name in os.listdir("/proc") if name.isdecimal()]


def thread_dirs(pid: int) -> list[str]:
    """Return the /proc directories of a process's threads; none if the process is gone."""
    try:
        return [f"/proc/{pid}/task/{thread}" for thread in os.listdir(f"/proc/{pid}/task")]
    except GONE_ERRORS:
        return []


def children(pid: int) -> Iterator[int]:
    """Return the pids of a process's children (requires CONFIG_PROC_CHILDREN, which distributions set)."""
    for thread in thread_dirs(pid):
        yield from map(int, (read_file(f"{thread}/children") or b"").split())


def read_file(path: str) -> bytes | None:
    """Return the content of a file in /proc; None if its process is gone or this user may not read it."""
    try:
        with open(path, "rb", buffering=0) as file:
            return file.read()
    except (*GONE_ERRORS, PermissionError):
        return None


def read_link(path: str) -> str:
    """Return the target of a link in /proc; "" if its process is gone or this user may not read it."""
    try:
        return os.readlink(path)
    except (*GONE_ERRORS, PermissionError):
        return ""
