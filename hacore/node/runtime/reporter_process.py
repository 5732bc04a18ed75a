"""How the node's main process keeps :mod:`hacore.node.reporter` running, and how the LRM notices that it does not work.

An idle reporter writes nothing to the store, and the disk with the node's state may be the very problem. So its sign of
life is a *pulse*: the time of the last round that has left its findings current, in shared memory. The main process
keeps that memory, so a new LRM continues to count a silence. It loads this module, which must therefore import little.
"""

from __future__ import annotations

import ctypes
import os
import signal
import struct
from collections.abc import Callable
from contextlib import suppress

from hacore.linux.clock import now_s
from hacore.linux.priority import drop_protection

PULSE_VARIABLE = "HACORE_PULSE"
"""The descriptor of the shared memory."""
FIRST_PAUSE_S = 1.0
"""The daemons start first."""
RESTART_PAUSE_S = 10.0
"""The shortest time between two starts of a reporter."""
MAX_SILENCE_S = 120.0
"""This leaves a new reporter the time to find that one of its inspections hangs."""
_MFD_CLOEXEC = 1
_TIME = struct.Struct("d")
_TIME_AND_FLAG = struct.Struct("d?")


class Pulse:
    """A file in memory with the begin of the reporter's silence, and whether a pulse has preceded that silence."""

    def __init__(self, descriptor: int) -> None:
        self.descriptor = descriptor

    @classmethod
    def create(cls) -> Pulse:
        """Return a new one, whose silence begins now. Raises OSError."""
        # Portable builds of Python lack os.memfd_create.
        descriptor = ctypes.CDLL(None, use_errno=True).memfd_create(b"pulse", _MFD_CLOEXEC)
        if descriptor < 0:
            raise OSError(ctypes.get_errno(), "cannot create a file in memory")
        os.write(descriptor, _TIME_AND_FLAG.pack(now_s(), False))
        return cls(descriptor)

    @classmethod
    def inherit(cls) -> Pulse:
        """Return that of the main process; a new one if the main process has an earlier release."""
        number = os.environ.pop(PULSE_VARIABLE, "")
        if not number:
            return cls.create()
        os.set_inheritable(int(number), False)
        return cls(int(number))

    def send(self) -> None:
        """Show the LRM that the reporter works."""
        os.pwrite(self.descriptor, _TIME_AND_FLAG.pack(now_s(), True), 0)

    def read(self) -> tuple[float, bool]:
        """Return since when the reporter is silent, and whether it has ever sent a pulse."""
        silent_since_s, was_sent = _TIME_AND_FLAG.unpack(os.pread(self.descriptor, _TIME_AND_FLAG.size, 0))
        return silent_since_s, was_sent

    def excuse(self, duration_s: float) -> None:
        """Shorten the silence by this time."""
        silent_since_s, _ = self.read()
        os.pwrite(self.descriptor, _TIME.pack(silent_since_s + duration_s), 0)


class ReporterProcess:
    """The main process's handle of the reporter. ``start`` returns the pid of a new one. No method waits."""

    def __init__(self, start: Callable[[], int]) -> None:
        self._start = start
        self._start_at_s = now_s() + FIRST_PAUSE_S
        self.pid: int | None = None
        self.pulse = Pulse.create()

    def start_if_due(self) -> None:
        """Start a reporter if none runs. It must not compete with the daemons for the processor, or for memory."""
        if self.pid is None and now_s() >= self._start_at_s:
            self._start_at_s = now_s() + RESTART_PAUSE_S
            with suppress(OSError):  # the LRM reports a reporter that stays absent
                self.pid = self._start()
                drop_protection(self.pid)

    def kill(self) -> None:
        """End the reporter. It has nothing to save, and it may hang in the kernel, so its end is not awaited."""
        if self.pid is not None:
            os.kill(self.pid, signal.SIGKILL)
            self.pid = None


class ReporterWatch:
    """Follows the pulses in the LRM, which publishes their absence as a failing task."""

    def __init__(self, pulse: Pulse) -> None:
        self._pulse = pulse
        self._observed_s = now_s()
        self.failure: str | None = None
        """The name of an exception if the reporter is silent, and "" if it works. After a boot or a reload, None."""

    def observe(self, *, has_store: bool) -> None:
        """Update :attr:`failure`. Without the store, the reporter can send no pulse. Does not wait."""
        elapsed_s = now_s() - self._observed_s
        self._observed_s += elapsed_s
        with suppress(OSError):  # no error may end the LRM
            if not has_store:
                self._pulse.excuse(elapsed_s)
            silent_since_s, was_sent = self._pulse.read()
            if self._observed_s - silent_since_s > MAX_SILENCE_S:
                self.failure = TimeoutError.__name__
            elif was_sent:
                self.failure = ""
