"""The growing pause before an LRM repeats a stop that has failed."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from hacore.protocol.requests import Outcome


class FailedStops(NamedTuple):
    """The stops for one request that have failed in a row. Another request does not wait for them."""

    request_id: str
    tries: int
    retry_s: float


class StopBackoff:
    """The pauses of one LRM. ``pause_s`` returns the pause after a number of failures."""

    def __init__(self, pause_s: Callable[[int], float]) -> None:
        self.pause_s = pause_s
        self.failures: dict[str, FailedStops] = {}
        """By service, if its last job could not stop it."""

    def record(self, outcome: Outcome, now_s: float) -> None:
        """Begin a pause if the job could not stop its service; otherwise forget earlier failures."""
        last = self.failures.pop(outcome.sid, None)
        if outcome.code == "stuck" or (outcome.problem and outcome.problem.is_cleanup):
            tries = last.tries + 1 if last and last.request_id == outcome.request_id else 1
            self.failures[outcome.sid] = FailedStops(outcome.request_id, tries, now_s + self.pause_s(tries))

    def is_paused(self, sid: str, request_id: str, now_s: float) -> bool:
        last = self.failures.get(sid)
        return last is not None and last.request_id == request_id and now_s < last.retry_s
