"""How the node's main process keeps :mod:`hacore.node.reporter` running, and how the LRM notices that it does not work.

An idle reporter writes nothing to the store, and the disk with the node's state may be the very problem. So its sign of
life is a *pulse*: one byte through a pipe, after each round that has left its findings current. The main process keeps
both ends open, so that reporter and LRM can each restart. It loads this module, which must therefore import little.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Callable
from contextlib import suppress

from hacore.linux.clock import now_s
from hacore.linux.priority import drop_protection

PULSE_VARIABLE = "HACORE_PULSE"
"""The descriptor of a process's end of the pipe."""
FIRST_PAUSE_S = 1.0
"""The daemons start first."""
RESTART_PAUSE_S = 10.0
"""The shortest time between two starts of a reporter."""
MAX_SILENCE_S = 120.0
"""This leaves a new reporter the time to find that one of its inspections hangs."""
_PIPE_BYTES = 65536


class ReporterProcess:
    """The main process's handle of the reporter. ``start`` returns the pid of a new one. No method waits."""

    def __init__(self, start: Callable[[], int]) -> None:
        self._start = start
        self._start_at_s = now_s() + FIRST_PAUSE_S
        self.pid: int | None = None
        read_end, write_end = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        self.pipe_ends = {"lrm": read_end, "reporter": write_end}
        """By the process that gets it."""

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


def take_pulse_pipe() -> int | None:
    """Return this process's end of the pipe; None if the main process has an earlier release."""
    number = os.environ.pop(PULSE_VARIABLE, "")
    if not number:
        return None
    os.set_inheritable(int(number), False)
    return int(number)


def send_pulse(pipe: int | None) -> None:
    """Show the LRM that the reporter works."""
    if pipe is not None:
        with suppress(BlockingIOError):  # no LRM has read the earlier ones
            os.write(pipe, b".")


class ReporterWatch:
    """Receives the pulses in the LRM, which publishes their absence as a failing task."""

    def __init__(self, pipe: int | None) -> None:
        self._pipe = pipe
        self._silent_since_s = now_s()

    @property
    def failure(self) -> str:
        """The name of an exception if the reporter is silent; otherwise ""."""
        return TimeoutError.__name__ if now_s() - self._silent_since_s > MAX_SILENCE_S else ""

    def observe(self, *, has_store: bool) -> None:
        """Take the pulses that have arrived. Without the store, the reporter can send none. Does not wait."""
        if self._has_received() or not has_store:
            self._silent_since_s = now_s()

    def _has_received(self) -> bool:
        if self._pipe is None:
            return False
        try:
            return bool(os.read(self._pipe, _PIPE_BYTES))
        except OSError:  # the pipe is empty; and no other error may end the LRM
            return False
