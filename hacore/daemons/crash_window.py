"""Which unexpected exits of a service still count towards ``crash_limit``.

The time that workers and health checks need does not count towards ``crash_window_s``. Otherwise a service that is slow
to fail or to recover would be restarted on one node for ever.
"""

from __future__ import annotations

from hacore.protocol.requests import Job, Outcome
from hacore.protocol.timing import Timing


class CrashWindow:
    """The exits that one LRM has found."""

    def __init__(self, timing: Timing) -> None:
        self.timing = timing
        self.expiries_s: dict[str, list[float]] = {}
        """By service: until when each exit counts."""
        self.spawned_s: dict[str, float] = {}
        """By service: when its last worker was started."""

    def list_counted(self, sid: str, now_s: float) -> list[float]:
        return [expiry_s for expiry_s in self.expiries_s.get(sid, ()) if now_s < expiry_s]

    def extend(self, sid: str, now_s: float) -> None:
        """Leave out the time of the worker that has just ended."""
        if sid in self.expiries_s:
            self.expiries_s[sid] = [expiry_s + now_s - self.spawned_s[sid] for expiry_s in self.expiries_s[sid]]

    def record_exit(self, job: Job, outcome: Outcome, now_s: float) -> None:
        """Count an exit, or begin again after the one that has reached the limit."""
        expiry_s = now_s + self.timing.crash_window_s + (self.timing.crash_limit - 1) * outcome.detection_s
        self.expiries_s[job.sid] = [] if job.crash_looping else [*self.list_counted(job.sid, now_s), expiry_s]
