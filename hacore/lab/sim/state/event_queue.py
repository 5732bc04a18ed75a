"""The simulator's event queue, ordered by time."""

from __future__ import annotations

import heapq
from collections.abc import Callable


class EventQueue:
    """Runs scheduled actions. The time advances from event to event."""

    def __init__(self) -> None:
        self.now = 0.0
        self.skipped_s = 0.0
        """The idle time that was skipped."""
        self._events: list[tuple[float, int, Callable[[], None]]] = []
        self._last_number = 0

    @property
    def unskipped_s(self) -> float:
        """The time without skipped idle time, which the clocks of the nodes do not count."""
        return self.now - self.skipped_s

    def next_number(self) -> int:
        self._last_number += 1
        return self._last_number

    def schedule(self, delay_s: float, action: Callable[[], None]) -> None:
        heapq.heappush(self._events, (self.now + delay_s, self.next_number(), action))

    def run(self, duration_s: float, until: Callable[[], bool] | None = None) -> bool:
        """Run all events of the next ``duration_s``, or until ``until`` holds after one; returns whether it did."""
        events, end_s = self._events, self.now + duration_s
        while events and events[0][0] <= end_s:
            self.now, _, action = heapq.heappop(events)
            action()
            if until and until():
                return True
        self.now = end_s
        return False

    def last_event_delay_s(self) -> float:
        """Return the time until the last scheduled event, in seconds; 0 if there is none."""
        return max(self._events)[0] - self.now if self._events else 0.0

    def postpone(self, delay_s: float) -> None:
        """Skip some time, and delay all scheduled events by it."""
        self._events[:] = [(due_s + delay_s, number, action) for due_s, number, action in self._events]
        self.now += delay_s
        self.skipped_s += delay_s
