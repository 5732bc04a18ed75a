"""What the kill of a node's services, and the searches for them, need of the node's workers."""

from __future__ import annotations

from abc import abstractmethod

from hacore.core.protocol.job_requests import Job
from hacore.core.protocol.worker_requests import Migrate, Start
from hacore.interlock.permits import Permits
from hacore.services.execution import OperationThread
from hacore.services.local_host import LocalHost


class JobHost(LocalHost):
    """A node whose jobs run in threads. :class:`hacore.node.runtime.workers.Workers` starts them."""

    permits: Permits
    copy_threads: dict[str, OperationThread]
    """By service: the last search for a second copy, or its stop, unless a worker has followed."""
    unfinished: dict[str, Start | Migrate]
    """By service: the start or migration that is in progress, or was when its worker was cancelled."""

    @abstractmethod
    def list_jobs(self) -> list[Job]:
        """Return the jobs of the workers that have not ended."""

    @abstractmethod
    def cancel(self) -> list[OperationThread]:
        """Revoke all permits and cancel all workers. Return their threads, which may not have ended yet."""

    @abstractmethod
    def report_problem(self, sid: str, problem: BaseException) -> None:
        """Publish why an operation on the service has failed."""
