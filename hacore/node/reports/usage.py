"""The size of this machine, and how much of it the machine or a control group uses."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from hacore.linux import procfs
from hacore.linux.control_group import ControlGroup


class Reading(Struct, frozen=True):
    """The processor time used so far, and the memory in use now, without caches."""

    cpu_s: float
    memory_bytes: int


def read_size(root: Path | None) -> tuple[float, int]:
    """Return processors and bytes of memory, within the limits of the cgroup ``root`` and those above it."""
    cpus = float(len(os.sched_getaffinity(1)))
    memory = _read_numbers(Path("/proc/meminfo"))["MemTotal:"] * 1024
    cgroups = (root, *root.parents) if root else ()
    for cgroup in cgroups:
        with suppress(OSError, ValueError):  # no such controller, or "max"
            quota, period = map(int, (cgroup / "cpu.max").read_text().split())
            cpus = min(cpus, quota / period)
        with suppress(OSError, ValueError):
            memory = min(memory, int((cgroup / "memory.max").read_text()))
    return cpus, memory


def read_machine(root: Path | None) -> Reading:
    """Return the usage of the machine whose processes are in the cgroup ``root``. Raises OSError."""
    if root and (root / "cgroup.events").exists():  # a container: the kernel's own root lacks this file
        return read_cgroup(root)
    user, nice, system, _, _, interrupts, soft = map(int, Path("/proc/stat").read_text().split()[1:8])
    kib = _read_numbers(Path("/proc/meminfo"))
    ticks = user + nice + system + interrupts + soft
    return Reading(ticks / os.sysconf("SC_CLK_TCK"), (kib["MemTotal:"] - kib["MemAvailable:"]) * 1024)


def read_cgroup(cgroup: Path) -> Reading:
    """Return the usage of a control group. Raises OSError.

    Memory is added up by process, because the memory controller is not enabled for the cgroups that hacore creates.
    """
    counts = (procfs.read_file(f"/proc/{pid}/statm") for pid in ControlGroup(cgroup).pids())
    pages = sum(int(resident) - int(shared) for _, resident, shared, *_ in map(bytes.split, filter(None, counts)))
    return Reading(_read_numbers(cgroup / "cpu.stat")["usage_usec"] / 1e6, pages * os.sysconf("SC_PAGE_SIZE"))


def _read_numbers(path: Path) -> dict[str, int]:
    return {name: int(number) for name, number, *_ in map(str.split, path.read_text().splitlines())}
