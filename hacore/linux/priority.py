"""Keeps hacore's processes from being late on a busy machine. A process that is late gets its node reset."""

from __future__ import annotations

import errno
import os
import re
import resource
from collections.abc import Callable, Iterator
from pathlib import Path

from hacore.linux.procfs import call_libc

MCL_CURRENT, MCL_FUTURE = 1, 2


HIGHEST_NICE = -20


def set_realtime_priority(*, reset_on_fork: bool = False) -> None:
    """Run with priority over all ordinary processes (man 7 sched).

    With ``reset_on_fork``, children and new threads do not inherit that. Raises OSError if it is not permitted.
    """
    flags = os.SCHED_RESET_ON_FORK if reset_on_fork else 0
    os.sched_setscheduler(0, os.SCHED_RR | flags, os.sched_param(1))


def raise_priority() -> None:
    """Give this thread, and its later threads and children, 87 times the ordinary share of the CPU (man 7 sched).

    Unlike real-time priority, that cannot starve the machine. Raises OSError if it is not permitted.
    """
    # A service with hundreds of busy processes once left the LRM too little CPU time to renew its lock.
    os.setpriority(os.PRIO_PROCESS, 0, HIGHEST_NICE)


def ordinary_priority_prefix() -> list[str]:
    """Return the prefix with which a command does not inherit the priority of :func:`raise_priority`."""
    nice = os.getpriority(os.PRIO_PROCESS, 0)
    return ["nice", "-n", str(-nice)] if nice < 0 else []


def drop_protection(pid: int) -> None:
    """Take from a child the priority and the exemption from the OOM killer that it has inherited. Raises OSError."""
    if os.sched_getscheduler(pid) in {os.SCHED_FIFO, os.SCHED_RR}:
        os.sched_setscheduler(pid, os.SCHED_OTHER, os.sched_param(0))
    os.setpriority(os.PRIO_PROCESS, pid, max(0, os.getpriority(os.PRIO_PROCESS, pid)))
    score = Path(f"/proc/{pid}/oom_score_adj")
    if int(score.read_text()) < 0:
        score.write_text("0")


def lock_memory() -> None:
    """Keep all memory of this process from being swapped out (man 2 mlockall). Raises OSError if not permitted.

    A limit on locked memory counts as not permitted, because allocations beyond it would fail.
    """
    if resource.getrlimit(resource.RLIMIT_MEMLOCK)[0] != resource.RLIM_INFINITY and not _can_lock_memory():
        raise PermissionError(errno.EPERM, os.strerror(errno.EPERM))
    call_libc("mlockall", MCL_CURRENT | MCL_FUTURE)


def _can_lock_memory() -> bool:
    """Whether this process has CAP_IPC_LOCK, which overrides the limit (man 7 capabilities)."""
    (capabilities,) = re.findall(r"^CapEff:\s*(\w+)$", Path("/proc/self/status").read_text(), re.MULTILINE)
    return bool(int(capabilities, 16) >> 14 & 1)


def lower_oom_score() -> None:
    """Exempt this process from the OOM killer (man 5 proc). Raises OSError if not permitted."""
    Path("/proc/self/oom_score_adj").write_bytes(b"-1000")


PROTECTIONS: dict[str, Callable[[], None]] = {
    "real-time priority (CAP_SYS_NICE)": set_realtime_priority,
    "locked memory (CAP_IPC_LOCK)": lock_memory,
    "protection from the OOM killer (CAP_SYS_RESOURCE or OOMScoreAdjust=-1000)": lower_oom_score,
}
"""The measures, by a description that names the required capability or unit setting."""


def protect_process() -> Iterator[str]:
    """Apply all measures, and yield a message for operators for each that is not permitted.

    Without them the process is still safe, but it may be late, and then its machine is reset needlessly.
    """
    for description, measure in PROTECTIONS.items():
        try:
            measure()
        except OSError as problem:
            yield f"without {description}: {problem.strerror}"
