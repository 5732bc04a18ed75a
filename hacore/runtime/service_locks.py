"""Ask the drivers of a service, or of its members, about locks outside hacore and about local data."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace

from hacore.drivers.services import MoveFailedError, ServiceDriver, ServiceError, list_members
from hacore.protocol.requests import AbortOperation, Busy, Job, Observation, RemoveLock


class ServiceLocks:
    """The answers for one job. ``report`` receives errors that are part of an answer."""

    def __init__(
        self, job: Job, driver: Callable[[str], ServiceDriver], report: Callable[[str, Exception], None]
    ) -> None:
        self._job, self._driver, self._report = job, driver, report

    def find(self) -> Busy | None:
        """Return the first lock. An error counts as none, because a driver's start and stop check again."""
        with suppress(ServiceError):
            for member in list_members(self._job.sid, self._job.config):
                if busy := self._driver(member.sid).find_lock(*member, self._job.released_by):
                    return busy
        return None

    def unlock(self, request: AbortOperation | RemoveLock) -> bool:
        try:
            for member in list_members(request.sid, request.config):
                driver = self._driver(member.sid)
                (driver.remove_lock if isinstance(request, RemoveLock) else driver.abort_operation)(*member)
        except ServiceError as problem:
            self._report(request.sid, problem)
            return False
        return True

    def add_local_data(self, found: Observation) -> Observation:
        """Add what a move needs to know. Raises ServiceError."""
        job = self._job
        try:
            members = list_members(job.sid, job.config) if job.target else []
            return replace(found, has_local_data=any(self._driver(it.sid).has_local_data(*it) for it in members))
        except MoveFailedError as problem:
            self._report(job.sid, problem)
            return replace(found, has_local_data=True, is_pinned=True)
