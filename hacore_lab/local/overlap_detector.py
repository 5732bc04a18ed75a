"""Detects, independently of the cluster, whether a service ever ran on two nodes at once.

A test or demo adds this program to the cluster as a service, with a directory that all nodes share:

    python -m hacore_lab.local.overlap_detector serve DIRECTORY SID NODE

It locks DIRECTORY/SID.lock, and logs to DIRECTORY/overlaps.jsonl. The kernel grants the lock to one process at a time,
and drops it when that process has died. So a process that finds the lock taken has detected that the service runs
twice, and logs ``overlap``. A holder that is stopped, or that its node no longer tracks, still has the lock. All
processes must be on one machine.

No part of the cluster imports this module, and it imports nothing of hacore: ``python -I -S overlap_detector.py serve
...`` works as well, and starts quickly.
"""

# ruff: noqa: PTH118, PTH123, PTH208 -- pathlib takes long to import

from __future__ import annotations

import fcntl
import json
import os
import signal
import struct
import sys
import time
from urllib.parse import quote, unquote

TYPE_CHECKING = False  # typing takes longer to import than everything else here
if TYPE_CHECKING:
    from collections.abc import Iterable
    from typing import Any, TypeAlias

    Event: TypeAlias = dict[str, Any]
    """A line of overlaps.jsonl: t (the node's clock, s), event (up, down, overlap), sid, node, pid; overlap: holder."""

LOG_NAME = "overlaps.jsonl"

# struct flock (man 2 fcntl_locking): l_type, l_whence, l_start, l_len, l_pid, and padding to the alignment of off_t.
_FLOCK_FORMAT = "hhqqi0q"
_WRITE_LOCK = struct.pack(_FLOCK_FORMAT, fcntl.F_WRLCK, os.SEEK_SET, 0, 0, 0)


# --------------------------------------------------------------------------------------------- reading results


def read_events(directory: str | os.PathLike[str]) -> list[Event]:
    """Return all events in the order in which they were written; none if there is no file yet.

    An incomplete last line is ignored. Any other invalid line raises ValueError, because it may hide an overlap.
    """
    try:
        with open(os.path.join(directory, LOG_NAME), encoding="utf-8") as file:
            return [json.loads(line) for line in file.read().split("\n")[:-1]]
    except FileNotFoundError:
        return []
    except ValueError as error:
        raise ValueError(f"{LOG_NAME}: not an event: {error}") from error


def find_overlaps(events: Iterable[Event]) -> list[Event]:
    """Return the events that report that a service was started while it ran elsewhere."""
    return [event for event in events if event["event"] == "overlap"]


def running_services(directory: str | os.PathLike[str]) -> dict[str, tuple[str, int]]:
    """Return the services that run now, with node and pid. The locks are only queried, not taken."""
    running = {}
    for name in os.listdir(directory):
        if name.endswith(".lock") and (holder := _lock_holder(os.path.join(directory, name))):
            running[unquote(name.removesuffix(".lock"))] = holder
    return running


def _lock_holder(path: str) -> tuple[str, int] | None:
    """Return node and pid of the process that has the lock. The node is "?" if that process has not written it yet."""
    with open(path, "rb") as file:
        for _ in range(20):
            lock_type, _, _, _, pid = struct.unpack(_FLOCK_FORMAT, fcntl.fcntl(file, fcntl.F_GETLK, _WRITE_LOCK))
            if lock_type == fcntl.F_UNLCK:
                return None
            owner = _read_owner(file.fileno())
            if owner["pid"] in _namespace_pids(pid):
                return owner["node"], pid
            time.sleep(0.005)  # it has just taken the lock, and is about to write its name
        return "?", pid


def _namespace_pids(pid: int) -> list[int]:
    """Return a process's pids in all PID namespaces that it belongs to (man 7 pid_namespaces)."""
    try:
        with open(f"/proc/{pid}/status", encoding="utf-8", errors="replace") as status:
            (names,) = [line.split()[1:] for line in status if line.startswith("NSpid:")]
    except (OSError, ValueError):  # it has just ended
        return [pid]
    return [int(name) for name in names]


# --------------------------------------------------------------------------------------------- the service


def serve(directory: str, sid: str, node: str) -> None:
    """Run as a service until SIGTERM or SIGINT, and log to DIRECTORY/overlaps.jsonl."""
    stop_signals = {signal.SIGTERM, signal.SIGINT}
    signal.pthread_sigmask(signal.SIG_BLOCK, stop_signals)  # they are waited for below, so they interrupt nothing
    lock = os.open(os.path.join(directory, quote(sid, safe="") + ".lock"), os.O_RDWR | os.O_CREAT, 0o666)
    log = os.open(os.path.join(directory, LOG_NAME), os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o666)
    service = {"sid": sid, "node": node, "pid": os.getpid()}
    if not _try_lock(lock):
        _append(log, {"event": "overlap", **service, "holder": _read_owner(lock)})
        while not _try_lock(lock):
            if signal.sigtimedwait(stop_signals, 0.01):
                return
    line = (json.dumps(service) + "\n").encode()
    os.pwrite(lock, line, 0)  # the first line counts, so a reader never finds it missing
    os.ftruncate(lock, len(line))
    _append(log, {"event": "up", **service})
    signal.sigwait(stop_signals)
    _append(log, {"event": "down", **service})


def _read_clock_s() -> float:
    """Return the same time as hacore's ``now_s``."""
    suspended_s = time.clock_gettime(time.CLOCK_BOOTTIME) - time.clock_gettime(time.CLOCK_MONOTONIC)
    return suspended_s + time.clock_gettime(time.CLOCK_MONOTONIC_RAW)


def _append(log: int, event: Event) -> None:
    line = (json.dumps({"t": _read_clock_s(), **event}) + "\n").encode()
    if os.write(log, line) != len(line):  # one write, so that lines of several processes do not mix
        raise OSError(f"cannot write to {LOG_NAME}: the disk may be full")


def _try_lock(fd: int) -> bool:
    # A lock of the process, not of the open file: children do not inherit it, and F_GETLK returns its holder.
    try:
        fcntl.fcntl(fd, fcntl.F_SETLK, _WRITE_LOCK)
    except (BlockingIOError, PermissionError):
        return False
    return True


def _read_owner(fd: int) -> Event:
    """Return the service, node and pid that the latest holder of the lock has written into it."""
    try:
        owner: Event = json.loads(os.pread(fd, 4096, 0).split(b"\n")[0])
    except ValueError:  # nothing was written yet
        owner = {"node": "?", "pid": 0}
    return owner


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["serve", directory, sid, node]:
            serve(directory, sid, node)
        case _:
            sys.exit("usage: overlap_detector.py serve DIRECTORY SID NODE")
