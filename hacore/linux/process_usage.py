"""The CPU time and the I/O of processes, as /proc shows them (man 5 proc_pid_stat, man 5 proc_pid_io)."""

from __future__ import annotations

import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from hacore.linux import netlink, procfs
from hacore.linux.process_search import list_sockets

_TICKS_PER_S = os.sysconf("SC_CLK_TCK")
_CPU_FIELDS = slice(11, 15)
"""After the command's name: utime, stime, cutime and cstime."""
_IO_COUNTERS = ("wchar", "read_bytes", "write_bytes")
"""Without rchar, which grows whenever a loop polls a file, or starts `sleep`."""
_TRANSMITTED_FIELD = 8
_FUSE_WAIT = "request_wait_answer"
"""Where a thread waits for a file system such as GlusterFS. Any other wait for storage has the state D."""


class ProcessUsage(Struct, frozen=True):
    """What a process has used since its start, with the children that it has reaped."""

    cpu_s: float
    io_bytes: int
    awaits_storage: bool = False
    sent_bytes: int = 0
    """Over its present TCP connections in this network namespace. No counter of a process includes send().

    Of the processes in another namespace, such as a container's, the oldest has all that its interfaces have sent.
    """


def read_usages(pids: Iterable[int]) -> dict[int, ProcessUsage]:
    """Return the usage of those processes that still exist. Raises OSError."""
    sent = {}
    with suppress(OSError):  # a kernel without tcp_diag still shows the other kinds of work
        sent = netlink.read_sent_bytes()
    usages = {}
    counted_networks = {procfs.read_link("/proc/self/ns/net"), ""}
    for process in procfs.sort_by_age(procfs.read_processes(pids)):
        pid = process.pid
        if fields := _read_stat(Path(f"/proc/{pid}")):
            cpu_s = sum(map(int, fields[_CPU_FIELDS])) / _TICKS_PER_S
            sent_bytes = sum(sent.get(inode, 0) for inode in list_sockets([pid]))
            network = procfs.read_link(f"/proc/{pid}/ns/net")
            if network not in counted_networks:
                counted_networks.add(network)
                sent_bytes += _read_transmitted_bytes(pid)
            usages[pid] = ProcessUsage(cpu_s, _read_io_bytes(pid), _awaits_storage(pid), sent_bytes)
    return usages


def _read_stat(directory: Path) -> list[str]:
    """Return the fields after the command's name, beginning with the state; none if the process or thread is gone."""
    return procfs.read_text(directory / "stat").rpartition(")")[2].split()


def _read_io_bytes(pid: int) -> int:
    counters = (line.partition(": ") for line in procfs.read_text(f"/proc/{pid}/io").splitlines())
    return sum(int(value) for name, _, value in counters if name in _IO_COUNTERS)


def _read_transmitted_bytes(pid: int) -> int:
    """Return what all interfaces in the process's network namespace have sent (man 5 proc_pid_net)."""
    interfaces = procfs.read_text(f"/proc/{pid}/net/dev").splitlines()[2:]
    return sum(int(line.rpartition(":")[2].split()[_TRANSMITTED_FIELD]) for line in interfaces)


def _awaits_storage(pid: int) -> bool:
    with suppress(*procfs.GONE_ERRORS):
        for thread in Path(f"/proc/{pid}/task").iterdir():
            if _read_stat(thread)[:1] == ["D"] or procfs.read_text(thread / "wchan") == _FUSE_WAIT:
                return True
    return False
