"""How a process of hacore runs: its priority, its signals, its status for systemd, and the start of its successor.

A node's main process and the multiplexer load this module, so it must import little.
"""

from __future__ import annotations

import array
import ctypes
import errno
import os
import re
import resource
import signal
import socket
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from hacore.linux.clock import now_s

MCL_CURRENT, MCL_FUTURE = 1, 2
HIGHEST_NICE = -20

_libc = ctypes.CDLL(None, use_errno=True)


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
    os.setpriority(os.PRIO_PROCESS, 0, HIGHEST_NICE)


def ordinary_priority_prefix() -> list[str]:
    """Return the prefix with which a command does not inherit the priority of :func:`raise_priority`."""
    nice = os.getpriority(os.PRIO_PROCESS, 0)
    return ["nice", "-n", str(-nice)] if nice < 0 else []


def lock_memory() -> None:
    """Keep all memory of this process from being swapped out (man 2 mlockall). Raises OSError if not permitted.

    A limit on locked memory counts as not permitted, because allocations beyond it would fail.
    """
    if resource.getrlimit(resource.RLIMIT_MEMLOCK)[0] != resource.RLIM_INFINITY and not _can_lock_memory():
        raise PermissionError(errno.EPERM, os.strerror(errno.EPERM))
    if _libc.mlockall(MCL_CURRENT | MCL_FUTURE) != 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))


def _can_lock_memory() -> bool:
    """Whether this process has CAP_IPC_LOCK, which overrides the limit (man 7 capabilities)."""
    (capabilities,) = re.findall(r"^CapEff:\s*(\w+)$", Path("/proc/self/status").read_text(), re.MULTILINE)
    return bool(int(capabilities, 16) >> 14 & 1)


def lower_oom_score() -> None:
    """Exempt this process from the OOM killer (man 5 proc). Raises OSError if not permitted."""
    Path("/proc/self/oom_score_adj").write_bytes(b"-1000")


PROTECTIONS: dict[str, Callable[[], None]] = {
    "real-time priority (CAP_SYS_NICE or LimitRTPRIO=1)": set_realtime_priority,
    "locked memory (CAP_IPC_LOCK or LimitMEMLOCK=infinity)": lock_memory,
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


class SystemdNotifier:
    """Notifies systemd of this process's state (man 3 sd_notify), and feeds its watchdog (man 3 sd_watchdog_enabled).

    Does nothing if systemd did not start the process, and never waits. Removes systemd's variables from the
    environment, so that children do not use them.
    """

    def __init__(self) -> None:
        address = os.environ.pop("NOTIFY_SOCKET", "")
        timeout_us, pid = os.environ.pop("WATCHDOG_USEC", "0"), os.environ.pop("WATCHDOG_PID", "")
        self._address = f"\0{address[1:]}" if address.startswith("@") else address
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
        self._feed_interval_s = int(timeout_us) / 4e6 if pid in {"", str(os.getpid())} else 0.0
        self._due_s = 0.0
        self._sent: dict[str, object] = {}

    def notify(self, **fields: object) -> None:
        """Send fields such as ``READY=1`` or ``STATUS=...`` if they have changed. What cannot be sent at once is
        lost."""
        changed = {key: value for key, value in fields.items() if self._sent.get(key) != value}
        self._sent.update(changed)
        self._send(changed)

    def feed_watchdog(self) -> None:
        """Feed systemd's watchdog if that is due. Must be called in every iteration of the main loop, and only
        there."""
        if self._feed_interval_s and now_s() >= self._due_s:
            self._due_s = now_s() + self._feed_interval_s
            self._send({"WATCHDOG": 1})

    def _send(self, fields: Mapping[str, object]) -> None:
        if self._address and fields:
            with suppress(OSError):
                self._socket.sendto(
                    "\n".join(f"{key}={value}" for key, value in fields.items()).encode(), self._address
                )


@contextmanager
def handle_signals(numbers: Iterable[int], handler: Callable[[int], object]) -> Iterator[None]:
    """Call ``handler`` with the number of each of these signals that arrives during the block."""
    before = {number: signal.signal(number, lambda arrived, _: handler(arrived)) for number in numbers}
    try:
        yield
    finally:
        for number, old in before.items():
            signal.signal(number, old)


def own_command(directory: Path, *words: str) -> list[str]:
    """Return the command that runs the installed hacore with ``words`` for the cluster in ``directory``.

    With -P, Python ignores a directory `hacore` in the working directory, such as a newer checkout (man 1 python3).
    """
    return [sys.executable, "-P", "-m", "hacore", "-C", str(directory), *words]


MAX_BYTES = 65536
MAX_FILES = 253
"""The most files that one message can contain (SCM_MAX_FD in the kernel's source)."""
SO_PEEK_OFF = 42  # include/uapi/asm-generic/socket.h


class SurvivingRecord:
    """A record of bytes and open files that survives the process that wrote it.

    The record is a message in the queue of a socket pair (SCM_RIGHTS, man 7 unix). Another process, usually the parent,
    only has to keep the pair open: then the kernel closes none of the record's files when the writer dies. A new
    process that inherits the pair can read the record, and use the files as if it had opened them.

    Only one process at a time may use the record. No method waits.
    """

    def __init__(self, write_end: socket.socket, read_end: socket.socket) -> None:
        self._write_end, self._read_end = write_end, read_end
        self._queued = 0
        """The number of messages in the queue; only the last one counts."""

    @classmethod
    def create(cls) -> SurvivingRecord:
        """Create an empty record."""
        return cls(*socket.socketpair(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK))

    @classmethod
    def inherit(cls, descriptors: tuple[int, int]) -> SurvivingRecord:
        """Return the record whose :attr:`descriptors` this process has inherited."""
        ends = [socket.socket(fileno=descriptor) for descriptor in descriptors]
        for end in ends:
            end.set_inheritable(False)
        return cls(*ends)

    @property
    def descriptors(self) -> tuple[int, int]:
        return self._write_end.fileno(), self._read_end.fileno()

    def read(self) -> tuple[bytes, list[int]]:
        """Return the record with new descriptors of its files; nothing if there is none. The record stays."""
        data, files = b"", array.array("i")
        self._read_end.setsockopt(socket.SOL_SOCKET, SO_PEEK_OFF, 0)  # each peek returns the next message
        self._queued = 0
        space = socket.CMSG_SPACE(MAX_FILES * files.itemsize)
        while True:
            try:  # not with socket.recv_fds, which ignores the flags
                latest, attached, _, _ = self._read_end.recvmsg(
                    MAX_BYTES, space, socket.MSG_PEEK | socket.MSG_CMSG_CLOEXEC
                )
            except BlockingIOError:
                return data, files.tolist()
            for file in files:
                os.close(file)
            data, files = latest, array.array("i", b"".join(content for _, _, content in attached))
            self._queued += 1

    def write(self, data: bytes, files: Sequence[int]) -> None:
        """Replace the record. If this process dies meanwhile, either the old or the new one is left.

        Raises OSError if the kernel does not accept the new one; then none is left.
        """
        try:
            socket.send_fds(self._write_end, [data], files)
        except OSError:
            self.clear()
            raise
        self._queued += 1
        self._remove_all_but(1)

    def clear(self) -> None:
        """Remove the record. The kernel closes those of its files that no process has open."""
        self._remove_all_but(0)

    def _remove_all_but(self, kept: int) -> None:
        while self._queued > kept:
            self._read_end.recv(1)
            self._queued -= 1
