"""Kills all processes of an emulated machine, and removes the control groups that they leave."""

from __future__ import annotations

import os
import time
from pathlib import Path

from hacore.linux.clock import now_s
from hacore.linux.control_group import ControlGroup
from hacore.linux.procfs import Process, TreeKill, find_descendants, pids, read_file, read_process

KILL_TIMEOUT_S = 5.0


def finish_kill(kill: TreeKill, timeout_s: float, what: str) -> None:
    """Step until all processes are gone or zombies. Raises TimeoutError, about ``what``, if some survive, because
    they hang in the kernel or belong to another user."""
    until_s = now_s() + timeout_s
    while not kill.step():
        if now_s() > until_s:
            raise TimeoutError(f"cannot kill {what}: {', '.join(str(pid) for pid in kill.survivors())}")
        time.sleep(0.001)


def kill_descendants(pid: int) -> None:
    """Kill all descendants of the subreaper ``pid``. Returns and raises like :func:`finish_kill`."""
    finish_kill(TreeKill(lambda: find_descendants(pid)), KILL_TIMEOUT_S, f"processes below {pid}")


def kill_marked(name: str, *values: str) -> int:
    """Kill the processes that were started with one of ``NAME=VALUE`` in their environment, and their descendants.

    The caller and its ancestors are excluded. Returns how many processes were found. A process that has overwritten its
    own environment, and whose marked ancestors are all dead, is not found. Raises TimeoutError if some survive.
    """
    marks = {f"{name}={value}".encode() for value in values}
    kill = TreeKill(lambda: _find_marked(marks))
    finish_kill(kill, KILL_TIMEOUT_S, f"processes marked with {name}")
    return sum(1 for process in kill.seen if process.start_ticks)


def _ancestors(pid: int) -> set[int]:
    """Return ``pid`` and the pids of all its ancestors."""
    found: set[int] = set()
    while pid and (process := read_process(pid)):
        found.add(pid)
        pid = process.parent
    return found


def _find_marked(marks: set[bytes]) -> set[Process]:
    """Return the processes that have one of ``marks`` in their environment, and their descendants."""
    excluded = _ancestors(os.getpid())
    found: set[Process] = set()
    for pid in set(pids()) - excluded:
        process = read_process(pid)  # before the environment: if the pid is reused in between, no process matches
        if process and marks.intersection((read_file(f"/proc/{pid}/environ") or b"").split(b"\0")):
            found |= {process} | find_descendants(pid, excluded)
    return found


def remove_empty_cgroups(directory: Path) -> None:
    """Remove the empty cgroups of all services whose links are in ``directory``."""
    for link in directory.glob("*.group"):
        ControlGroup(link).remove()
