"""Find out whether new services of other nodes run on this one, without changing anything.

A service may have been left running when it was removed, or started by hand or by systemd. Each check runs in a thread
of its own, while the LRM's rounds continue.
"""

from __future__ import annotations

import threading
from collections import deque
from contextlib import suppress
from dataclasses import replace

from hacore.drivers.services import (
    MemberFailedError,
    NotInstalledError,
    ServiceError,
    create_driver,
    list_exclusive_uses,
)
from hacore.drivers.services.started_configs import possible_configs
from hacore.protocol.requests import FindServices, Job, Outcome
from hacore.runtime.request_loop import drain
from hacore.runtime.workers import Workers, make_problem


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
        outcomes = drain(self._outcomes)
        self._pending.difference_update(outcome.request_id for outcome in outcomes)
        return outcomes

    def _check(self, job: Job) -> None:
        failure = None
        try:
            code = "running" if self._is_used_by_another(job) or self._runs(job) else "absent"
        except Exception as problem:  # whatever it is, the service may run
            self.workers.report_problem(job.sid, problem)
            code, failure = "unknown", make_problem(problem)
        self._outcomes.append(Outcome(job.request_id, job.sid, code, problem=failure))
        self.wake.set()

    def _is_used_by_another(self, job: Job) -> bool:
        """Whether a service that starts or runs here has an exclusive use of the job's service.

        That service may have been removed, or be a group that has lost a member. The job's own probe may not find it.
        """
        uses, started = set(list_exclusive_uses(job.sid, job.config)), self.workers.started

        def overlaps(other: Job) -> bool:
            return not uses.isdisjoint(list_exclusive_uses(other.sid, other.config))

        if any(map(overlaps, self.workers.list_starting())):
            return True
        others = []
        for sid in started.list_sids() if uses != {job.sid} else ():
            with suppress(ServiceError):  # one damaged record must not prevent all new services
                if sid != job.sid and (config := started.read(sid)) is not None:
                    others.append(replace(job, sid=sid, config=config))
        return any(map(self._runs, filter(overlaps, others)))

    def _runs(self, job: Job) -> bool:
        recorded = self.workers.started.read(job.sid)
        resource = create_driver(job.sid, self.workers.home, self.workers.node)
        try:
            return any(resource.probe(job.sid, config) for config in possible_configs(job.config, recorded))
        except MemberFailedError:
            return True
        except NotInstalledError:
            if recorded is None:  # so hacore has not started it here since the node booted
                return False
            raise
