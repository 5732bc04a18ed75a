"""Find the processes of this machine that belong to a service."""

from __future__ import annotations

import ctypes
import os
import re
import stat
import struct
import time
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress

from msgspec import Struct

from hacore.core.protocol.reasons import make_printable
from hacore.linux import procfs
from hacore.linux.procfs import Process
from hacore.linux.tasks import share_calls

_AT_FDCWD, _AT_STATX_DONT_SYNC = -100, 0x4000
_STATX_MODE = 0x2
_STATX_FORMAT = "28x H 98x 4I 112x"
"""struct statx: stx_mode, and major and minor numbers of stx_rdev and stx_dev."""


class CachedStatus(Struct, frozen=True):
    """What the kernel has cached about a file."""

    mode: int
    device: int
    """The device that the file represents; 0 if it is no device file."""
    file_system: int
    """The device number of the file system that has the file."""


def read_cached_status(path: str) -> CachedStatus | None:
    """Return the file's cached attributes (man 2 statx); None if there is no such file, or this user may not see it."""
    # os.stat asks the file system, and never returns if its server is down. Any user's processes may have files there.
    buffer = ctypes.create_string_buffer(struct.calcsize(_STATX_FORMAT))
    try:
        procfs.call_libc("statx", _AT_FDCWD, os.fsencode(path), _AT_STATX_DONT_SYNC, _STATX_MODE, buffer)
    except OSError:
        return None
    mode, device_major, device_minor, major, minor = struct.unpack(_STATX_FORMAT, buffer.raw)
    return CachedStatus(mode, os.makedev(device_major, device_minor), os.makedev(major, minor))


MAX_NAMED_USERS = 3
"""Further users of a mount would crowd the reason for a failed stop out of its warning."""
MAX_SCANS = 40
"""How often a search reads the new processes at most: one may fork and end before it is read, and only the next
listing has its child."""
SLOW_EXEC_PAUSES_S = (0.01, 0.02, 0.04, 0.08, 0.15, 0.2)
"""The wait for an exec is limited, because any user can make one hang."""


def find_process(pid: int) -> Process | None:
    """Return the process with this pid; None if there is none, or if it is a zombie or a thread of the kernel."""
    process = procfs.read_process(pid)
    return process if process and process.was_alive and not process.is_kernel_thread else None


def find_processes(pids: Iterable[int]) -> Iterator[Process]:
    """Yield the processes with these pids, except this one, each read when it is requested; highest pid first, which is
    usually the newest."""
    return filter(None, map(find_process, sorted({*pids} - {os.getpid()}, reverse=True)))


def processes_newest_first() -> Iterator[Process]:
    """Return :func:`find_processes` for all pids."""
    return find_processes(procfs.pids())


def list_session_leaders() -> Iterator[Process]:
    """Yield the first process of each session. Each helper program has a session of its own."""
    return (process for process in processes_newest_first() if process.session == process.pid)


def with_environment(processes: Iterable[Process], variable: str) -> list[Process]:
    """Return the processes that have ``variable`` (``NAME=value``) in their environment.

    Processes whose environment this user may not read are omitted.
    """
    return [process for process, text in _read_environments(processes) if os.fsencode(f"\0{variable}\0") in text]


@share_calls
def scan_environments(variable: str) -> dict[bytes, set[int]]:
    """Return the pids of the other processes that have had this environment variable during the scan, by its value."""
    # Old processes are read, too: the start time of a process costs more to read than its environment.
    pattern = re.compile(b"\0%s=([^\0]*)" % variable.encode())
    found: dict[bytes, set[int]] = {}
    seen = {os.getpid()}
    for _ in range(MAX_SCANS):
        # One listing can miss a process: its parent has just ended, and its own pid is low after a wrap-around.
        new = {*procfs.pids()} - seen or {*procfs.pids()} - seen
        if not new:
            break
        seen |= new
        texts = {pid: procfs.read_file(f"/proc/{pid}/environ") for pid in sorted(new, reverse=True)}
        unread = find_processes(pid for pid, text in texts.items() if not text)
        texts |= {process.pid: text for process, text in _read_environments(unread)}
        for pid, text in texts.items():
            if text and (match := pattern.search(b"\0" + text)):  # as for getenv, only the first one counts
                found.setdefault(match[1], set()).add(pid)
    return found


def in_session(session: int) -> list[Process]:
    """Return the processes of a session."""
    pids = []
    for pid in procfs.pids():
        with suppress(ProcessLookupError, PermissionError):
            if os.getsid(pid) == session:
                pids.append(pid)
    return [process for process in find_processes(pids) if process.session == session]


def with_descendants(processes: Iterable[Process]) -> list[Process]:
    """Return the processes and all their descendants."""
    found: set[Process] = set()
    for process in processes:
        if process not in found:
            found |= {process, *procfs.find_descendants(process.pid, [os.getpid()])}
    return [process for process in found if process.was_alive]


def is_from_trusted_user(process: Process) -> bool:
    """Whether only root or the user of this process can have started the process.

    A set-user-ID program runs as root for any user: sudo waits for a password with arguments that its caller has
    chosen.
    """
    users = procfs.read_text(f"/proc/{process.pid}/status").partition("\nUid:")[2].split()[:4]
    if not users or not set(map(int, users)) <= {0, os.geteuid()}:
        return False
    program = read_cached_status(f"/proc/{process.pid}/exe")
    return program is not None and not program.mode & stat.S_ISUID


def with_open_files(device: int) -> set[int]:
    """Return the pids of the other processes that have a file, or their working directory, on the block device."""
    found = set()
    for pid in {*procfs.pids()} - {1, os.getpid()}:  # init uses no disk of a service
        for file in map(read_cached_status, (f"/proc/{pid}/cwd", *procfs.list_entries(pid, "fd"))):
            if file and device in {file.file_system, file.device}:
                found.add(pid)
    return found


def find_file_system_users(numbers: Collection[str], mount_ids: Collection[int]) -> list[Process]:
    """Return the other processes that use a file of these file systems (MAJOR:MINOR), or one through these mounts.

    Paths are not compared, because a container may have other files under the same path.
    """
    devices = {os.makedev(*map(int, number.split(":"))) for number in numbers}
    mapped_devices = {f"{os.major(device):02x}:{os.minor(device):02x}" for device in devices}

    def is_user(pid: int) -> bool:
        for path in (f"/proc/{pid}/cwd", f"/proc/{pid}/root", *procfs.list_entries(pid, "fd")):
            file = read_cached_status(path)
            if (file and file.file_system in devices) or _read_mount_id(path) in mount_ids:
                return True
        mappings = procfs.read_text(f"/proc/{pid}/maps")
        return not mapped_devices.isdisjoint(re.findall(r"(?m)^\S+ \S+ \S+ (\S+) ", mappings))

    return [process for process in processes_newest_first() if process.pid != 1 and is_user(process.pid)]


def _read_mount_id(path: str) -> int | None:
    """Return the id of the file's mount; None if there is no such file. Unlike statx, this works on a failed XFS."""
    try:
        descriptor = os.open(path, os.O_PATH)
    except OSError:
        return None
    try:
        found = re.search(r"mnt_id:\s*(\d+)", procfs.read_text(f"/proc/self/fdinfo/{descriptor}"))
    finally:
        os.close(descriptor)
    return int(found[1]) if found else None


def describe_mount_users(point: str) -> str:
    """Return which processes have a file or a directory below the mount point open or mapped; "" if none has."""
    # Only the paths in /proc are compared, because any access to the files would hang with their server.
    below = f"{point}/"

    def is_user(pid: int) -> bool:
        paths = (*list_open_files(pid), procfs.read_link(f"/proc/{pid}/cwd"), procfs.read_link(f"/proc/{pid}/root"))
        is_mapped = f" {below}" in procfs.read_text(f"/proc/{pid}/maps")
        return is_mapped or any(f"{path}/".startswith(below) for path in paths)

    users = sorted(filter(is_user, {*procfs.pids()} - {os.getpid()}))[:MAX_NAMED_USERS]
    return ", ".join(f"process {describe(pid)}" for pid in users)


def list_open_files(pid: int) -> set[str]:
    """Return the paths of the files that the process has open, and the names of its pipes and sockets."""
    return set(map(procfs.read_link, procfs.list_entries(pid, "fd")))


def list_sockets(pids: Iterable[int]) -> set[int]:
    """Return the inodes of the sockets that these processes have open."""
    targets = (target for pid in pids for target in list_open_files(pid))
    return {int(target.removeprefix("socket:[")[:-1]) for target in targets if target.startswith("socket:[")}


def command_line(process: Process) -> list[str]:
    """Return the process's command line; a single word if the process has replaced it by a title."""
    return procfs.read_text(f"/proc/{process.pid}/cmdline").rstrip("\0").split("\0")


def describe(pid: int) -> str:
    """Return the process's pid and the name of its program, such as ``812 (postgres)``."""
    name = make_printable(procfs.read_text(f"/proc/{pid}/comm")).strip()
    return f"{pid} ({name})" if name else str(pid)


def in_cgroup(processes: Iterable[Process], path: str) -> set[int]:
    """Return the pids of the processes in the control group ``path`` or below it. Paths are relative to systemd's
    root."""
    roots = {cgroup.removesuffix("/init.scope").rstrip("/") for cgroup in _cgroups(1)}
    if not roots:
        raise PermissionError("cannot read the control groups of processes (/proc/1/cgroup); run hacore as root")
    wanted = tuple(f"{top}{path}/" for top in roots)
    return {process.pid for process in processes if any(f"{it}/".startswith(wanted) for it in _cgroups(process.pid))}


def _read_environments(processes: Iterable[Process]) -> Iterator[tuple[Process, bytes]]:
    """Yield the processes whose environment can be read, each with its variables between zero bytes."""
    unread = list(processes)
    # During an exec a process shows an empty environment, so it is read again. With only 7 ms for that, 1 of 80
    # searches on a busy node missed a living process.
    for pause_s in (0, 0.001, 0.002, 0.004, *SLOW_EXEC_PAUSES_S):
        if pause_s in SLOW_EXEC_PAUSES_S:
            unread = [process for process in unread if _may_have_environment(process)]
        if unread and pause_s:
            time.sleep(pause_s)
        environments = [(process, _read_environment(process)) for process in unread]
        yield from ((process, b"\0" + text) for process, text in environments if text)
        unread = [process for process, text in environments if text == b""]


def _may_have_environment(process: Process) -> bool:
    """Whether the process is in an exec, or has an environment by now (man 5 proc_pid_stat)."""
    fields = procfs.read_text(f"/proc/{process.pid}/stat").rpartition(") ")[2].split()
    if not fields:
        return False
    memory_bytes, code_start, environment_start, environment_end = (int(fields[index]) for index in (20, 23, 47, 48))
    return memory_bytes > 0 and (code_start == 0 or environment_start < environment_end)  # an exec sets the code last


def _read_environment(process: Process) -> bytes | None:
    """Return the process's initial environment, as NAME=value with a zero byte after each; None if it is not
    readable."""
    threads = procfs.list_entries(process.pid, "task") if process.main_thread_ended else [f"/proc/{process.pid}"]
    parts = [text for proc_dir in threads if (text := procfs.read_file(f"{proc_dir}/environ")) is not None]
    return b"".join(parts) if parts else None


def _cgroups(pid: int) -> set[str]:
    """Return the process's control groups, one per hierarchy (man 7 cgroups): ``0::/system.slice/ssh.service``."""
    lines = procfs.read_text(f"/proc/{pid}/cgroup").split("\n")  # users name their own groups
    return {line.split(":", 2)[2] for line in lines if line}
