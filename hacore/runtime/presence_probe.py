"""Find out whether new services of other nodes run on this one, without changing anything.

A service may have been left running when it was removed, or started by hand or by systemd. Each check runs in a thread
of its own, while the LRM's rounds continue.
"""

from __future__ import annotations

import threading
from collections import deque
from contextlib import suppress

from hacore.operations.searches import is_present
from hacore.protocol.requests import FindServices, Job, Outcome
from hacore.reports.report_writer import make_problem
from hacore.runtime.request_loop import drain
from hacore.runtime.workers import Workers


class ServiceFinder:
    """Checks services in the background. ``wake`` is set when a check has finished."""

    def __init__(self, workers: Workers, wake: threading.Event) -> None:
        self.workers, self.wake = workers, wake
        self._outcomes: deque[Outcome] = deque()
        self._pending: set[str] = set()
        """The request ids of checks whose outcome was not yet returned."""

    def find(self, request: FindServices) -> tuple[Outcome, ...]:
        """See :class:`FindServices`. A check that is in progress is not started again."""
        for job in request.jobs:
            if job.request_id not in self._pending:
                with suppress(RuntimeError):  # no thread can be started; the next request tries again
                    threading.Thread(target=self._check, args=(job,), name=f"find {job.sid}", daemon=True).start()
                    self._pending.add(job.request_id)
        outcomes = drain(self._outcomes)
        self._pending.difference_update(outcome.request_id for outcome in outcomes)
        return outcomes

    def _check(self, job: Job) -> None:
        failure = None
        try:
            code = "running" if is_present(self.workers, job, self.workers.list_jobs()) else "absent"
        except Exception as problem:  # whatever it is, the service may run
            self.workers.report_problem(job.sid, problem)
            code, failure = "unknown", make_problem(problem)
        self._outcomes.append(Outcome(job.request_id, job.sid, code, problem=failure))
        self.wake.set()
