"""Whether the processes of a stop are still working, by their use of CPU and I/O.

A process that only waits uses a little of both, because it polls, or logs that it waits. So work begins at a threshold.
An error in one direction delays a kill, and in the other one loses data, so the thresholds are low.
"""

from __future__ import annotations

from collections.abc import Mapping
from math import inf

from msgspec import Struct

from hacore.linux.process_usage import ProcessUsage

MAX_PAUSE_S = 30.0
"""The work of this period is added up, so a save may pause for almost as long."""
MIN_CPU_S = 1.0
MIN_IO_BYTES = 4096
MIN_SENT_BYTES = 2**20
"""More than the heartbeats that a hanging program still sends."""
FIRST_WORK_S = 10.0
"""For how long a stop counts as working before it has shown any work."""
MAX_STORAGE_WAIT_S = 300.0
"""For how long a wait for storage, as in fsync, counts as work while nothing progresses. Then the storage hangs."""


class _Total(Struct, frozen=True):
    at_s: float
    cpu_s: float = 0.0
    io_bytes: int = 0
    sent_bytes: int = 0


_UNUSED = ProcessUsage(0.0, 0)


class StopActivity:
    """The work of one stop, which has begun at ``began_s``."""

    def __init__(self, began_s: float) -> None:
        self._began_s = began_s
        self._last: Mapping[int, ProcessUsage] = {}
        self._totals: list[_Total] = []
        """Those of the last MAX_PAUSE_S, and the one before them."""
        self._progress_s = began_s
        self._storage_wait_s = -inf
        self._has_progress = False

    def record(self, usages: Mapping[int, ProcessUsage], now_s: float) -> None:
        """Add a reading of the processes, by pid. The first one is only the baseline."""
        total = self._add_up(usages, now_s) if self._totals else _Total(now_s)
        self._last = usages
        self._totals.append(total)
        while self._totals[1:] and self._totals[1].at_s <= now_s - MAX_PAUSE_S:
            del self._totals[0]
        oldest = self._totals[0]
        self._has_progress = (
            total.cpu_s - oldest.cpu_s >= MIN_CPU_S
            or total.io_bytes - oldest.io_bytes >= MIN_IO_BYTES
            or total.sent_bytes - oldest.sent_bytes >= MIN_SENT_BYTES
        )
        if self._has_progress:
            self._progress_s = now_s
        is_waiting = any(usage.awaits_storage for usage in usages.values())
        if is_waiting and now_s - self._progress_s < MAX_STORAGE_WAIT_S:
            self._storage_wait_s = now_s

    def _add_up(self, usages: Mapping[int, ProcessUsage], now_s: float) -> _Total:
        cpu_s = self._totals[-1].cpu_s
        io_bytes = self._totals[-1].io_bytes
        sent_bytes = self._totals[-1].sent_bytes
        for pid, usage in usages.items():
            before = self._last.get(pid, _UNUSED)
            cpu_s += max(0.0, usage.cpu_s - before.cpu_s)
            io_bytes += max(0, usage.io_bytes - before.io_bytes)
            sent_bytes += max(0, usage.sent_bytes - before.sent_bytes)
        return _Total(now_s, cpu_s, io_bytes, sent_bytes)

    def is_working(self, now_s: float) -> bool:
        """Whether the stop works, as of the last reading."""
        is_early = now_s - self._began_s < FIRST_WORK_S
        return is_early or self._has_progress or now_s - self._storage_wait_s < MAX_PAUSE_S
