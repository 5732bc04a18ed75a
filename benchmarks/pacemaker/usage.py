"""What the processes of a node use: processor time, disk writes and memory, from /proc (man 5 proc)."""

from __future__ import annotations

import os
import re
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from hacore_lab.local import overlap_detector

CPUCLOCK_SCHED = 2  # include/linux/posix-timers_types.h
SYSTEM_PROGRAMS = ("sh\n", "systemd", "dbus-daemon")


def _select_processes(pids: Iterable[int]) -> Iterator[tuple[int, bool]]:
    """Yield the processes that are neither a service nor a part of the operating system, and whether each is etcd."""
    for pid in pids:
        with suppress(OSError):
            name, command = Path(f"/proc/{pid}/comm").read_text(), Path(f"/proc/{pid}/cmdline").read_text()
            if not name.startswith(SYSTEM_PROGRAMS) and Path(overlap_detector.__file__).name not in command:
                yield pid, name == "etcd\n"


def read_cpu_s(pid: int) -> float:
    """Return the processor time of a process and of the children that it has reaped, such as resource agents."""
    children_ticks = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[13:15]
    own_s = time.clock_gettime(~pid << 3 | CPUCLOCK_SCHED)  # as clock_getcpuclockid; ticks are too coarse
    return own_s + sum(map(int, children_ticks)) / os.sysconf("SC_CLK_TCK")


def read_field(pid: int, file: str, name: str) -> int:
    (value,) = re.findall(rf"^{name}:\s+(\d+)", Path(f"/proc/{pid}/{file}").read_text(), re.MULTILINE)
    return int(value)


def count_work(pids: Iterable[int]) -> Counter[str]:
    """Return the totals since the processes started, in microseconds and bytes. All are in one network namespace."""
    total: Counter[str] = Counter()
    for pid, is_etcd in _select_processes(pids):
        with suppress(OSError):
            cpu_us = round(1e6 * read_cpu_s(pid))
            total.update(cpu=0 if is_etcd else cpu_us, cpu_with_etcd=cpu_us, disk=read_field(pid, "io", "write_bytes"))
            total["network"] = int(Path(f"/proc/{pid}/net/dev").read_text().partition("eth0:")[2].split()[8])
    return total


def count_memory(pids: Iterable[int]) -> Counter[str]:
    """Return the memory of the processes in KiB. A page that several processes share counts in part for each."""
    total: Counter[str] = Counter()
    for pid, is_etcd in _select_processes(pids):
        with suppress(OSError):
            pss = read_field(pid, "smaps_rollup", "Pss")
            total.update(pss=0 if is_etcd else pss, pss_with_etcd=pss)
    return total
