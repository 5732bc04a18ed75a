"""Reports a store that is slow or unavailable for a while. Single calls that fail are normal, and are not reported."""

from __future__ import annotations

from collections.abc import Callable

from hacore.protocol.requests import EmitEvent, Unavailable
from hacore.protocol.timing import Timing

LASTING_ROUNDS = 6
"""For how many rounds a problem must last until it is reported, and must be absent until its end is."""


class StoreHealth:
    """Observes the calls of one daemon, and emits each kind of problem once, until the store has recovered."""

    def __init__(self, timing: Timing, emit: Callable[[EmitEvent], None]) -> None:
        self._timing, self._emit = timing, emit
        self._problems: dict[str, tuple[float, float]] = {}
        """By event: when the first call with that problem began, and when the last one ended."""
        self._reported: set[str] = set()

    def observe(self, answer: object, began_s: float, ended_s: float) -> None:
        """Record the answer to a call. Reads may succeed while writes fail, so one success ends no problem."""
        lasting_s = LASTING_ROUNDS * self._timing.round_s
        self._problems = {event: span for event, span in self._problems.items() if began_s - span[1] < lasting_s}
        if isinstance(answer, Unavailable):
            problem = EmitEvent("store_unavailable", {"reason": answer.reason})
        elif ended_s - began_s > self._timing.call_timeout_s:
            problem = EmitEvent("store_slow", {"took_s": round(ended_s - began_s, 2)})
        else:
            problem = None
        if problem:
            first_s, _ = self._problems.get(problem.event, (began_s, ended_s))
            self._problems[problem.event] = first_s, ended_s
            if ended_s - first_s >= lasting_s and problem.event not in self._reported:
                self._reported.add(problem.event)
                self._emit(problem)
        elif self._reported and not self._problems:
            self._reported.clear()
            self._emit(EmitEvent("store_recovered", {}))
