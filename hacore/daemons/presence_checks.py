"""Which new services of other nodes run on this one: what the LRM must still check, and its answers for the master."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from math import inf

from hacore.daemons.assignments import count_parallel_starts
from hacore.documents.schema import reason_entry
from hacore.protocol.requests import Job, Outcome


class PresenceChecks:
    """The checks of one LRM. An answer is checked again after ``monitor_s``, so a service that was found running, and
    stopped since, can start."""

    def __init__(self, monitor_s: float) -> None:
        self.monitor_s = monitor_s
        self.answers: dict[str, str] = {}
        """By request id: ``running``, ``absent`` or ``unknown``."""
        self._answered_s: dict[str, float] = {}
        self._reasons: dict[str, str] = {}

    def select(self, jobs: Sequence[Job], busy: Collection[str], now_s: float) -> tuple[Job, ...]:
        """Return the checks that are due, and forget answers that are no longer needed.

        ``busy``: services with a worker on this node. They may be about to start here, so their checks must wait.
        """
        needed = [job for job in jobs if job.sid not in busy]
        request_ids = {job.request_id for job in needed}
        self.answers = {request_id: code for request_id, code in self.answers.items() if request_id in request_ids}
        self._answered_s = {request_id: self._answered_s[request_id] for request_id in self.answers}
        self._reasons = {id_: reason for id_, reason in self._reasons.items() if id_ in self.answers}
        fresh = {request_id for request_id, at_s in self._answered_s.items() if now_s - at_s < self.monitor_s}
        due = [job for job in needed if job.request_id not in fresh]
        due.sort(key=lambda job: self._answered_s.get(job.request_id, -inf))  # or repeats would starve first checks
        return tuple(due[: count_parallel_starts(len(needed))])

    def record(self, outcomes: Sequence[Outcome], now_s: float) -> None:
        """Record the outcomes of checks. Those of requests that no longer exist are forgotten at the next selection."""
        for outcome in outcomes:
            self.answers[outcome.request_id] = outcome.code
            self._answered_s[outcome.request_id] = now_s
            if outcome.problem:  # the first one is kept, because a text with a time in it would cause a write per check
                self._reasons.setdefault(outcome.request_id, outcome.problem.reason)
            else:
                self._reasons.pop(outcome.request_id, None)

    def make_report(self) -> dict[str, str]:
        """Return the node's presence document."""
        return self.answers | {reason_entry(request_id): reason for request_id, reason in self._reasons.items()}
