"""Processes as /proc shows them (man 5 proc), and how to signal one, or kill a tree of them, but no other process.

A process that ends while it is examined counts as gone, and so does one that this user may not see: /proc may be
mounted to hide the processes of other users (hidepid). Errors that do not concern a single process (no file descriptors
left, say) are raised as OSError, so that they are not taken for "no such process".
"""

from __future__ import annotations

import ctypes

# ruff: noqa: PTH115, PTH208 -- one scan reads thousands of files, and pathlib would take most of the time
import errno
import os
import re
import signal
from collections.abc import Callable, Collection, Iterable, Iterator
from functools import lru_cache
from operator import attrgetter
from pathlib import Path
from typing import NamedTuple

from hacore.linux.clock import now_s

# Python has the calls for pidfds (man 2 pidfd_open; Linux 5.3) only if it was compiled with recent kernel headers.
# conda-forge's builds of 3.12 to 3.14 lack them, so the system calls are made by their numbers:
# findings/conda-python-lacks-linux-functions.sh.
_SYS_PIDFD_SEND_SIGNAL = 424  # include/uapi/asm-generic/unistd.h; the same on all architectures but Alpha and MIPS
_SYS_PIDFD_OPEN = 434
_libc = ctypes.CDLL(None, use_errno=True)


def open_pidfd(pid: int) -> int:
    """Return a descriptor that becomes readable when the process ends. Raises ProcessLookupError if there is none."""
    return _call_kernel(_SYS_PIDFD_OPEN, pid, 0)


def signal_pidfd(pidfd: int, number: int) -> None:
    """Signal the descriptor's process. Raises ProcessLookupError if it has been reaped, or PermissionError."""
    _call_kernel(_SYS_PIDFD_SEND_SIGNAL, pidfd, number, 0, 0)


def _call_kernel(*arguments: int) -> int:
    return call_libc("syscall", *map(ctypes.c_long, arguments))


def call_libc(function: str, *arguments: object) -> int:
    """Return the result of a function of the C library, or raise its error."""
    result: int = getattr(_libc, function)(*arguments)
    if result < 0:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))
    return result


READ_BYTES = 65536
GONE_ERRORS = (FileNotFoundError, ProcessLookupError)

_PF_KTHREAD = 0x00200000  # include/linux/sched.h
_USER_FILESYSTEMS = {"binder", "binfmt_misc", "bpf", "cgroup", "cgroup2", "cpuset", "devpts", "mqueue", "overlay"}
_USER_FILESYSTEMS |= {"proc", "ramfs", "sysfs", "tmpfs"}
"""Besides FUSE, the types that any user can mount in a user namespace (FS_USERNS_MOUNT in the kernel's source)."""
FUSE_CONNECTIONS = Path("/sys/fs/fuse/connections")
_HIDDEN_ERRORS = {errno.ENOENT, errno.ESRCH, errno.EACCES, errno.EPERM, errno.ENAMETOOLONG}
"""The errors about a single process. Any user can have one whose paths the kernel does not show."""
_OCTAL = re.compile(r"\\([0-7]{3})")


class Process(NamedTuple):  # not a Struct: a node's main process and cgroup_exec do not load msgspec
    """A process and its state when it was read.

    ``pid`` and ``start_ticks`` (clock ticks since boot) identify it, because pids are reused; only they are compared.
    """

    pid: int
    start_ticks: int
    parent: int = 0
    session: int = 0
    was_alive: bool = False
    """Whether it could still run code: a zombie cannot, unless only its first thread has ended."""
    main_thread_ended: bool = False
    """Whether its first thread has ended. If others still run, the files of ``/proc/PID`` itself are empty."""
    is_kernel_thread: bool = False
    """Whether it is a thread of the kernel."""

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Process) and self[:2] == other[:2]

    def __ne__(self, other: object) -> bool:
        return not self == other

    def __hash__(self) -> int:
        return hash(self[:2])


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


class Mount(NamedTuple):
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
    is_of_user: bool = False
    """Whether a user other than root has mounted it, with FUSE."""
    refuses_root: bool = False
    """Whether it is such a mount without the option allow_other."""
    id: int = 0
    parent_id: int = 0
    peer_group: int = 0
    """Mounts and unmounts below it propagate among the mounts of this group; 0 if it is not shared."""
    master_group: int = 0
    """The group from which they propagate to it; 0 if it is no slave."""
    is_meant_writable: bool = True
    """Whether this mount has the option ``rw``. It keeps that if an error makes the file system read-only."""


def read_mounts(pid: int | str) -> list[Mount]:
    """Return the mount table of the process's namespace; empty if the process is gone or may not be examined."""
    return [*_parse_mounts(read_text(f"/proc/{pid}/mountinfo"))]


def read_own_mounts() -> list[Mount]:
    """Return the mount table of this process. Raises OSError if it cannot be read."""
    mounts = read_mounts("self")
    if not mounts:
        raise OSError("cannot read the mount table")
    return mounts


@lru_cache(1)  # this process's own table is read for each service, and rarely changes
def _parse_mounts(table: str) -> list[Mount]:
    mounts = []
    for line in filter(None, table.split("\n")):
        fields, _, options = line.partition(" - ")
        own_id, parent_id, device, root, point, *options_and_tags = fields.split(" ")
        tags = dict(tag.partition(":")[::2] for tag in options_and_tags[1:])
        filesystem, source, flag_list, *_ = options.split(" ")
        flags = flag_list.split(",")
        root, point, source = map(unescape_mount_field, (root, point, source))
        is_of_user = filesystem.startswith("fuse") and "user_id=0" not in flags
        refuses_root = is_of_user and "allow_other" not in flags
        is_read_only = flags[0] == "ro" or "emergency_ro" in flags  # the latter is ext4's since Linux 6.15
        ids = (int(own_id), int(parent_id), int(tags.get("shared", 0)), int(tags.get("master", 0)))
        access = (is_read_only, is_of_user, refuses_root)
        is_meant_writable = options_and_tags[0].startswith("rw")
        mounts.append(Mount(device, root, point, filesystem, source, *access, *ids, is_meant_writable))
    return mounts


def find_mount(path: str, mounts: list[Mount]) -> Mount | None:
    """Return the mount that has the absolute path. Symbolic links are not followed, because a file server may hang."""
    above = [mount for mount in mounts if Path(path).is_relative_to(mount.point)]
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


def read_genuine_mount_tables(bindable: Collection[str] = ()) -> Iterator[tuple[int, list[Mount]]]:
    """Like :func:`read_mount_tables`, without the file systems that users have made in their user namespaces.

    Their sources and mount points are any text, and once kept a service down. A copy of root's mount counts anywhere,
    except that user namespaces are also shown without the devices in ``bindable``.
    """
    own_users, own_devices = read_link("/proc/self/ns/user"), {mount.device for mount in read_mounts("self")}
    for pid, mounts in read_mount_tables():
        if read_link(f"/proc/{pid}/ns/user") == own_users:
            yield pid, mounts
        else:
            of_root = (mount for mount in mounts if mount.device in own_devices or _may_be_of_root(mount))
            yield pid, [mount for mount in of_root if mount.device not in bindable]


def _may_be_of_root(mount: Mount) -> bool:
    """Whether the file system may be storage that only root can mount."""
    if mount.filesystem.partition(".")[0] != "fuse":
        return mount.filesystem not in _USER_FILESYSTEMS
    try:  # the option user_id is relative to the user namespace, where any user is root
        return (FUSE_CONNECTIONS / mount.device.partition(":")[2]).stat().st_uid == 0
    except OSError:  # the file system has ended since its table was read, or fusectl is not mounted
        return not FUSE_CONNECTIONS.is_mount()


def unescape_mount_field(text: str) -> str:
    """Decode spaces, tabs, newlines and backslashes in a mount table: the kernel writes a space as \\040."""
    return _OCTAL.sub(lambda match: chr(int(match[1], 8)), text)


def is_alive(process: Process) -> bool:
    """Whether this process, and not another one with the same pid, is alive now."""
    now = read_process(process.pid)
    return now is not None and now == process and now.was_alive


def is_idle(pid: int) -> bool:
    """Whether all threads of the process wait for an event, and none for a processor or a disk."""
    states = {read_text(f"{thread}/stat").rpartition(") ")[2][:1] for thread in list_entries(pid, "task")}
    return bool(states) and not states & {"R", "D"}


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


def signal_all(processes: Iterable[Process], number: int) -> None:
    for process in processes:
        send_signal(process, number)


def read_processes(pids: Iterable[int]) -> list[Process]:
    """Return those of the processes that exist, zombies included."""
    return [*filter(None, map(read_process, pids))]


def sort_by_age(processes: Iterable[Process]) -> list[Process]:
    """Return the processes, the oldest first."""
    return sorted(processes, key=attrgetter("start_ticks", "pid"))


def pids() -> list[int]:
    """Return the pids of all processes."""
    return [int(name) for name in os.listdir("/proc") if name.isdecimal()]


def list_entries(pid: int, name: str) -> list[str]:
    """Return the paths in a process's directory ``task`` or ``fd``; none if it is gone or may not be examined."""
    try:
        return [f"/proc/{pid}/{name}/{entry}" for entry in os.listdir(f"/proc/{pid}/{name}")]
    except (*GONE_ERRORS, PermissionError):
        return []


def children(pid: int) -> Iterator[int]:
    """Return the pids of a process's children."""
    listings = [read_file(f"{thread}/children") for thread in list_entries(pid, "task")]
    if {*listings} == {None}:  # a kernel without CONFIG_PROC_CHILDREN
        return (process.pid for process in read_processes(pids()) if process.parent == pid)
    return map(int, b" ".join(filter(None, listings)).split())


def read_bytes(path: Path | str) -> bytes:
    """Return the content of a file. Raises OSError."""
    # A file object needs twice as many system calls, each of which hands the interpreter to another thread.
    descriptor = os.open(path, os.O_RDONLY)
    try:
        content = b""
        while more := os.read(descriptor, READ_BYTES):
            content += more
        return content
    finally:
        os.close(descriptor)


def read_file(path: str) -> bytes | None:
    """Return the content of a file in /proc; None if its process is gone or this user may not read it."""
    try:
        return read_bytes(path)
    except OSError as error:
        if error.errno not in _HIDDEN_ERRORS:
            raise
        return None


def read_text(path: Path | str) -> str:
    """Like :func:`read_file`, for text; "" in place of None."""
    return os.fsdecode(read_file(str(path)) or b"")


def read_link(path: str) -> str:
    """Return the target of a link in /proc; "" if its process is gone or this user may not read it."""
    try:
        return os.readlink(path)
    except OSError as error:
        if error.errno not in _HIDDEN_ERRORS:
            raise
        return ""


PR_SET_PDEATHSIG = 1
PR_SET_CHILD_SUBREAPER = 36

MAX_STEP_S = 0.05
"""How long one step of a kill may search for new processes."""

STEPS_BEFORE_FORCED_KILL = 20
"""After this many steps that still found new processes, the stopped ones are killed although others still run."""


def become_subreaper() -> None:
    """Adopt every orphan among this process's descendants. Survives exec, is not inherited by fork.

    The caller must then also reap children that it did not start (man 2 prctl, PR_SET_CHILD_SUBREAPER).
    """
    call_libc("prctl", PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def die_with_parent(parent: int) -> None:
    """Have the kernel kill this process (SIGKILL) when its parent dies; at once if it is dead already.

    ``parent`` is the pid that the parent read with getpid before it forked. It must have forked in its main thread: the
    kernel watches that thread. Survives exec, but not that of a set-user-id program (man 2 prctl, PR_SET_PDEATHSIG).
    """
    call_libc("prctl", PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
    if os.getppid() != parent:  # it died before prctl
        os.kill(os.getpid(), signal.SIGKILL)


def reap() -> Iterator[tuple[int, int]]:
    """Reap all children that have ended, adopted ones too, and yield their pids and exit codes."""
    while True:
        try:
            pid, status = os.waitpid(-1, os.WNOHANG)
        except ChildProcessError:
            return
        if pid == 0:
            return
        yield pid, os.waitstatus_to_exitcode(status)


def descendants(pid: int) -> list[int]:
    """Return the pids of the living descendants of ``pid``, without ``pid`` itself."""
    return sorted(process.pid for process in find_descendants(pid) if is_alive(process))


class TreeKill:
    """Kills processes in short steps that never wait, for event loops.

    ``find`` returns the current set of processes to kill. A process may leave its parent, its session and its process
    group, but not its *subreaper* (man 2 prctl): an orphan is adopted by its nearest ancestor that is one. So all
    descendants of a subreaper are found below it for as long as it is alive. The tree is killed in three steps:

    1. Stop ``root`` (SIGSTOP): from now on no orphan can leave the tree, and the root reaps nothing.
    2. Stop everything found below the root, and repeat until a pass finds nothing new: now nothing forks any more, and
       no process of the tree sees others die.
    3. Kill everything below the root; once nothing is left there, kill the root.

    If the root is not a subreaper, this holds too, except for orphans created during step 2.
    """

    def __init__(self, find: Callable[[], set[Process]], root: Process | None = None) -> None:
        self.seen: set[Process] = set()
        self._find = find
        self._root = root
        self._steps = 0

    @classmethod
    def of_tree(cls, pid: int) -> TreeKill:
        """Kill ``pid`` and all its descendants. It should be an unreaped child: another pid may have been reused."""
        root = read_process(pid)
        return cls(lambda: find_descendants(pid), root) if root else cls(set)

    def step(self) -> bool:
        """Do what is possible now; True once all processes are gone. Takes little more than MAX_STEP_S at most."""
        self._steps += 1
        found_all = self._stop_all()
        if not found_all and self._steps < STEPS_BEFORE_FORCED_KILL:
            return False
        living = self.survivors()
        signal_all(living, signal.SIGKILL)
        if living or not found_all:
            return False
        if self._root is None:
            return True
        send_signal(self._root, signal.SIGKILL)
        return not is_alive(self._root)

    def survivors(self) -> list[Process]:
        """Return the processes found so far, without the root, that are still alive."""
        return sorted(filter(is_alive, self.seen))

    def _stop_all(self) -> bool:
        """Stop all processes; True if the last pass found no new one."""
        until_s = now_s() + MAX_STEP_S
        if self._root is not None:
            send_signal(self._root, signal.SIGSTOP)
        while new := self._find() - self.seen:
            signal_all(new, signal.SIGSTOP)
            self.seen |= new
            if now_s() > until_s:
                return False
        return True


def find_descendants(root: int, excluded: Collection[int] = ()) -> set[Process]:
    """Return the descendants of ``root``, zombies included, except those in ``excluded`` and their descendants.

    A child that vanished before it could be read is in the set with start time 0. It matches no process, but shows that
    the tree was changing, so that a caller that repeats this until nothing new is found does another pass.
    """
    found: dict[int, Process] = {}
    parents = [root]
    while parents:
        for pid in children(parents.pop()):
            if pid in found or pid in excluded:
                continue
            process = read_process(pid)
            if process is not None and (process.parent == root or process.parent in found):
                found[pid] = process
                parents.append(pid)
            else:
                found[pid] = Process(pid, 0)
    return set(found.values())
