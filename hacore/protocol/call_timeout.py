"""How long a daemon waits for its store: briefly while the store is fast, and longer while it is slow.

A fixed timeout is either too short for a slow disk, so that no call succeeds, or so long that a lost request uses up
the lease. So the timeout follows the durations of recent calls, as TCP's does (RFC 6298). Safety does not depend on it.
"""

from __future__ import annotations

from collections.abc import Callable
from math import inf

from hacore.protocol.timing import Timing

HEADROOM = 4
"""How many times as long as the slowest recent call a call may take. A read may use half of that for its first try."""
MEMORY_ROUNDS = 10
"""For how many rounds a slow call counts."""


class CallTimeout:
    """A timeout between ``call_timeout_s`` and ``max_call_s``. Its methods may be called from any thread.

    ``get_limit_s`` returns the time of the clock at which the daemon has something more urgent to do than to wait.
    """

    def __init__(self, timing: Timing, get_limit_s: Callable[[], float] = lambda: inf) -> None:
        self._timing, self._get_limit_s = timing, get_limit_s
        self.shortest_s = timing.call_timeout_s
        self._slow_calls: tuple[tuple[float, float], ...] = ()
        """The end and the duration of each. Replaced as a whole, so that threads need no lock."""
        self._unanswered_s = 0.0

    def choose_s(self, now_s: float) -> float:
        """Return the timeout of a call that begins now."""
        slowest_s = max((took_s for _, took_s in self._find_recent(now_s)), default=0.0)
        allowed_s = min(HEADROOM * slowest_s, self._timing.max_call_s, self._get_limit_s() - now_s)
        return max(self.shortest_s, allowed_s)

    def record(self, began_s: float, ended_s: float, *, is_answered: bool) -> None:
        """Record a call. One without an answer counts only when another gets one: an outage is not slowness."""
        if not is_answered:
            self._unanswered_s = ended_s - began_s
            return
        took_s, self._unanswered_s = max(ended_s - began_s, self._unanswered_s), 0.0
        if HEADROOM * took_s > self.shortest_s:
            self._slow_calls = (*self._find_recent(ended_s), (ended_s, took_s))

    def _find_recent(self, now_s: float) -> list[tuple[float, float]]:
        return [call for call in self._slow_calls if now_s - call[0] < MEMORY_ROUNDS * self._timing.round_s]
