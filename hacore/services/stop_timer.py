"""When a driver must kill what it stops.

Drivers need no argument for that: the host makes the :class:`PartStop` of the calling thread known here. Without one,
as in the kill of a node's services, no stop is extended, and nothing is recorded.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress

from hacore.core.operations.part_stop import PartStop
from hacore.linux.clock import now_s
from hacore.linux.process_usage import read_usages
from hacore.services.execution import current_stop
from hacore.services.stop_activity import StopActivity

READ_INTERVAL_S = 1.0
"""A quicker stop needs no reading at all."""


def get_stop() -> PartStop:
    """Return the stop that the calling thread runs; without one, a stop that has no extension and no reader."""
    return current_stop.get() or PartStop(0.0)


class StopTimer:
    """Times the stop of the processes that ``list_pids`` returns, from now on.

    ``spent_s`` is how long the part's stop has taken before, as for its other containers.
    """

    def __init__(self, timeout_s: float, list_pids: Callable[[], Iterable[int]], spent_s: float = 0.0) -> None:
        self._timeout_s = timeout_s
        self._list_pids = list_pids
        self._spent_s = spent_s
        self._stop = get_stop()
        self._earlier_extension_s = self._stop.extension_s
        self._began_s = now_s()
        self._read_s = self._began_s
        self._activity = StopActivity(self._began_s)
        self._is_idle = False
        self.is_over = False
        """Whether the time for the kill has come. That is final."""

    @property
    def elapsed_s(self) -> float:
        return now_s() - self._began_s

    def is_working(self) -> bool:
        """Whether the stop may be extended, and uses CPU or I/O."""
        if self._spent_s + self.elapsed_s >= self._stop.max_duration_s:
            return False
        if now_s() - self._read_s >= READ_INTERVAL_S:
            self._read_s = now_s()
            with suppress(OSError):  # the last reading stays in force, and the own limit still ends the stop
                self._activity.record(read_usages(self._list_pids()), now_s())
        self._is_idle = not self._activity.is_working(now_s())
        return not self._is_idle

    def update(self, own_limit_s: float) -> None:
        """Set :attr:`is_over`, or extend the stop up to the limit of the unit or container. Call this regularly."""
        if self.is_over:
            return
        is_working = self.is_working()
        elapsed_s = self.elapsed_s
        if elapsed_s < self._timeout_s:
            self._stop.own_limit_s = None
        elif is_working and elapsed_s < own_limit_s:
            self._stop.own_limit_s = min(self._spent_s + own_limit_s, self._stop.max_duration_s)
            self._stop.extension_s = self._earlier_extension_s + elapsed_s - self._timeout_s
        else:
            self._stop.own_limit_s = None
            self.is_over = True

    def explain_kill(self, subject: str = "it") -> str:
        """Return the cause for :func:`record_kill`."""
        cause = f"{subject} had not ended after {self.elapsed_s:.0f} s"
        return f"{cause}, and was idle" if self._is_idle else cause
