"""Kill a node's services in place of a reset, and verify that nothing is left.

The answers decide whether the watchdog is closed, so each error and each doubt counts against that. Services are
examined and killed in threads, because a disk or an agent may hang beyond the deadline. A kill that is too slow
ends in the reset.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

from hacore.core.evidence.observations import Observations, PendingStart, Processes, Unknown
from hacore.core.evidence.reset import find_reset_reasons
from hacore.core.operations.driver import Config, ServiceError
from hacore.core.operations.searches import explain_outside_starts
from hacore.core.operations.service import find_survivor, is_kill_complete, kill_instances, kill_service
from hacore.core.protocol.job_requests import EndOrphans, FindResetReasons, Job, KillServices
from hacore.core.protocol.worker_requests import Start
from hacore.linux import procfs
from hacore.linux.clock import boot_id, now_s
from hacore.linux.file_access import replace_private
from hacore.linux.shared_storage import SeenStorage
from hacore.linux.tasks import BackgroundTask, Task
from hacore.node.runtime.job_host import JobHost
from hacore.services.execution import OperationThread
from hacore.services.execution.helper_process import Orphans, find_commands
from hacore.services.local_host import LocalHost

STORAGE_INTERVAL_S = 5.0
"""How often the node searches for shared storage, unless its duties change."""


class ResetRecord:
    """The reasons for a reset that is due. They outlive the LRM, but not the node's main process, its parent."""

    def __init__(self, home: Path) -> None:
        parent = procfs.read_process(os.getppid())
        parent_id = (parent.pid, parent.start_ticks) if parent else None
        self._path = home / "reset-reasons"
        self._owner = f"{boot_id()} {parent_id}"
        self.is_saved = True
        self.reasons: tuple[str, ...] = ()
        with suppress(FileNotFoundError):
            owner, *reasons = self._path.read_text(errors="replace").split("\0")
            self.reasons = tuple(reasons) if owner == self._owner else ()

    def write(self, reasons: Sequence[str]) -> None:
        """Record the reasons; ``is_saved`` shows whether the next LRM would find them."""
        self.reasons, self.is_saved = tuple(reasons), False
        with suppress(OSError):
            replace_private(self._path, "\0".join((self._owner, *reasons)).encode(errors="replace"))
            self.is_saved = True


WORKER_WAIT_S = 0.2
"""How long a cancelled worker may delay the kill of its service."""


class ServiceKiller:
    """Answers :class:`FindResetReasons`, :class:`KillServices` and :class:`EndOrphans` for one node."""

    def __init__(self, workers: JobHost) -> None:
        self._workers = workers
        self._orphans = Orphans(workers.home)
        self._storage = SeenStorage(workers.home / "shared-storage")
        self._storage_search = BackgroundTask(self._storage.update, "storage search")
        self.safety_tasks = {"search for shared storage": self._storage_search}
        self._duties: object = None
        self._reset = ResetRecord(workers.home)
        self._attempt: Task | None = None
        self._verified: set[str] | None = None
        """The services of the last attempt, once it has succeeded."""

    def record_storage(self, duties: object) -> None:
        """Begin a search for shared storage if one is due, because a fault may hide that storage before the kill.

        Another object as ``duties`` makes the search due at once.
        """
        self._storage_search.start_if_due(STORAGE_INTERVAL_S if duties is self._duties else 0.0)
        self._duties = duties

    def end_orphans(self, _: EndOrphans) -> bool:
        """See :class:`EndOrphans`."""
        try:
            return self._orphans.end()
        except OSError:
            return False

    def find_reset_reasons(self, request: FindResetReasons) -> tuple[str, ...]:
        """See :class:`FindResetReasons`."""
        if not self._reset.reasons:
            reasons = (*request.known, *self._examine(request.jobs, request.until_s))
            if not reasons:
                reasons = (*explain_outside_starts(LocalHost(self._workers.home, self._workers.node), request.stopped),)
            if reasons:
                self._reset.write(reasons)
        return tuple(dict.fromkeys((*self._reset.reasons, *request.known)))

    def _examine(self, jobs: Sequence[Job], until_s: float) -> list[str]:
        jobs = self._with_unfinished_starts(jobs)
        if not jobs:
            return []
        self._workers.cancel()
        storage = self._find_storage()
        survivors = self._find_survivors([job for job in jobs if job.is_safe_to_kill], until_s)
        return list(find_reset_reasons(jobs, survivors, storage).values())

    def _find_storage(self) -> list[str] | Unknown:
        try:
            return self._storage.update()
        except OSError as problem:
            return Unknown(f"storage that cannot be examined ({problem})")

    def _find_survivors(self, jobs: Sequence[Job], until_s: float) -> dict[str, str | Unknown]:
        """Return :func:`find_survivor` of the services whose examination has ended by ``until_s``."""
        host = LocalHost(self._workers.home, self._workers.node)
        survivors: dict[str, str | Unknown] = {}

        def examine(job: Job) -> None:
            survivors[job.sid] = find_survivor(host, job)

        tasks = [Task(f"examine {job.sid}", partial(examine, job)) for job in jobs]
        for task in tasks:
            task.start()
        for task in tasks:
            task.wait(until_s)
        return survivors.copy()

    def _with_unfinished_starts(self, jobs: Sequence[Job]) -> list[Job]:
        """Add the services that a worker is starting, although their records are gone."""
        starts = (request for request in self._workers.unfinished.copy().values() if isinstance(request, Start))
        unlisted = [Job("", start.sid, "request_stop", start.config) for start in starts]
        return list({job.sid: job for job in (*unlisted, *jobs)}.values())

    def kill(self, request: KillServices) -> bool:
        """See :class:`KillServices`. An attempt in progress is continued: a new one would kill the agents' stops."""
        if not self._reset.is_saved:  # the next LRM must find the same reasons for the reset
            return False
        cancelled = self._workers.cancel()
        jobs = self._with_unfinished_starts(request.jobs)
        if not (self._attempt and self._attempt.is_alive()):
            self._verified = None
            self._attempt = Task("kill", partial(self._kill_all, jobs, cancelled))
            self._attempt.start()
        self._attempt.wait(request.until_s)
        return self._verified is not None and self._verified >= {job.sid for job in jobs}

    def _kill_all(self, jobs: Sequence[Job], cancelled: Sequence[OperationThread]) -> None:
        configs = {job.sid: job.config for job in jobs}
        killed: set[str] = set()

        def kill(sid: str) -> None:
            try:
                self._kill_after_workers(sid, configs[sid], [worker for worker in cancelled if worker.sid == sid])
                killed.add(sid)
            except Exception as problem:  # whatever it is, the service may run
                self._workers.report_problem(sid, problem)

        threads = [OperationThread(self._workers.home, sid, partial(kill, sid)) for sid in configs]
        for thread in threads:
            thread.start()
        for thread in (*threads, *cancelled):
            thread.wait(None)
        if is_kill_complete(self._workers, jobs, killed, self._observe_operations()):
            self._verified = killed

    def _observe_operations(self) -> Observations:
        try:
            commands = Processes(", ".join(str(command.pid) for command in find_commands(self._workers.home)))
        except OSError as problem:
            return [Unknown(str(problem))]
        return [commands, *(PendingStart() for _ in self._workers.unfinished.copy())]

    def _kill_after_workers(self, sid: str, config: Config, workers: Sequence[OperationThread]) -> None:
        """Wait for the end of the cancelled workers, and kill the service."""
        # Only a kill after the end of all workers counts, because a worker may still start the service.
        for worker in workers:
            if not worker.wait(now_s() + WORKER_WAIT_S):
                with suppress(ServiceError):
                    kill_instances(self._workers, sid, config)
                worker.wait(None)
        kill_service(self._workers, sid, config, self._workers.unfinished.get(sid))
        self._workers.unfinished.pop(sid, None)
