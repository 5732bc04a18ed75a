"""Find out whether new services of other nodes run on this one, without changing anything.

A service may have been left running when it was removed, or started by hand or by systemd. Each check runs in a thread
of its own, while the LRM's rounds continue.
"""

from __future__ import annotations

import threading
from collections import deque

from hacore.devices.resources import MemberFailedError, NotInstalledError, ResourceError, list_members, resource_for
from hacore.protocol.requests import FindServices, Job, Outcome
from hacore.runtime.started_configs import possible_configs
from hacore.runtime.workers import Workers, make_problem


def _member_ids(job: Job) -> set[str]:
    try:
        return {member.sid for member in list_members(job.sid, job.config)}
    except ResourceError:  # an invalid group starts nothing
        return set()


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
                self._pending.add(job.request_id)
                threading.Thread(target=self._check, args=(job,), name=f"find {job.sid}", daemon=True).start()
        outcomes = []
        while self._outcomes:
            outcomes.append(self._outcomes.popleft())
        self._pending.difference_update(outcome.request_id for outcome in outcomes)
        return tuple(outcomes)

    def _check(self, job: Job) -> None:
        failure = None
        try:
            code = "running" if self._may_start(job) or self._runs(job) else "absent"
        except Exception as problem:  # whatever it is, the service may run
            self.workers.report_problem(job.sid, problem)
            code, failure = "unknown", make_problem(problem)
        self._outcomes.append(Outcome(job.request_id, job.sid, code, problem=failure))
        self.wake.set()

    def _may_start(self, job: Job) -> bool:
        """Whether a worker may still start the service: it may be a former member of the worker's group."""
        return any(_member_ids(job) & _member_ids(other) for other in self.workers.list_starting())

    def _runs(self, job: Job) -> bool:
        recorded, resource = (
            self.workers.started.read(job.sid),
            resource_for(job.sid, self.workers.home, self.workers.node),
        )
        try:
            return any(resource.probe(job.sid, config) for config in possible_configs(job.config, recorded))
        except MemberFailedError:
            return True
        except NotInstalledError:
            if recorded is None:  # so hacore has not started it here since the node booted
                return False
            raise
