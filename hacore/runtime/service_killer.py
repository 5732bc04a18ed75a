"""Kill a node's services in place of a reset, and verify that nothing is left.

The answers decide whether the watchdog is closed, so each error and each doubt counts against that. Services are
examined and killed in threads, because a disk or an agent may hang beyond the deadline.
"""

from __future__ import annotations

import threading
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from hacore.drivers.services import Config, ServiceError
from hacore.drivers.services.execution.operation import OperationThread
from hacore.drivers.services.execution.orphans import Orphans, find_commands
from hacore.evidence.observations import Observations, PendingStart, Processes, Unknown
from hacore.evidence.reset import find_reset_reasons, list_declarations
from hacore.linux.clock import now_s
from hacore.linux.shared_call import gather_threads
from hacore.operations.service import is_kill_complete, kill_instances, kill_service
from hacore.protocol.requests import EndOrphans, FindResetReasons, Job, KillServices, Start
from hacore.runtime.containment import Examiner, ResetRecord
from hacore.runtime.workers import Workers

WORKER_WAIT_S = 0.2
"""How long a cancelled worker may delay the kill of its service."""


class ServiceKiller:
    """Answers :class:`FindResetReasons`, :class:`KillServices` and :class:`EndOrphans` for one node."""

    def __init__(self, workers: Workers) -> None:
        self._workers = workers
        self._orphans = Orphans(workers.home)
        self.examiner = Examiner(workers.home, workers.node)
        self._reset = ResetRecord(workers.home)
        self._attempt: threading.Thread | None = None
        self._verified: set[str] | None = None
        """The services of the last attempt, once it has succeeded."""

    def end_orphans(self, _: EndOrphans) -> bool:
        """See :class:`EndOrphans`."""
        try:
            return self._orphans.end()
        except OSError:
            return False

    def find_reset_reasons(self, request: FindResetReasons) -> tuple[str, ...]:
        """See :class:`FindResetReasons`."""
        if not self._reset.reasons and (reasons := (*request.known, *self._examine(request.jobs, request.until_s))):
            self._reset.write(reasons)
        return tuple(dict.fromkeys((*self._reset.reasons, *request.known)))

    def _examine(self, jobs: Sequence[Job], until_s: float) -> list[str]:
        jobs = self._with_unfinished_starts(jobs)
        if not jobs:
            return []
        self._workers.cancel()
        storage = self.examiner.find_storage()
        survivors = self.examiner.find_survivors([job for job in jobs if job.is_safe_to_kill], until_s)
        return list(find_reset_reasons(list_declarations(jobs), survivors, storage).values())

    def _with_unfinished_starts(self, jobs: Sequence[Job]) -> list[Job]:
        """Add the services that a worker is starting, although their records are gone."""
        starts = (request for request in self._workers.unfinished.copy().values() if isinstance(request, Start))
        unlisted = [Job("", start.sid, "request_stop", start.config) for start in starts]
        return list({job.sid: job for job in (*unlisted, *jobs)}.values())

    def kill(self, request: KillServices) -> bool:
        """See :class:`KillServices`. An attempt in progress is continued: a new one would kill the agents' stops."""
        if not self._reset.is_saved:  # the next LRM must find the same reasons for the reset
            return False
        cancelled, jobs = self._workers.cancel(), self._with_unfinished_starts(request.jobs)
        if not (self._attempt and self._attempt.is_alive()):
            self._verified = None
            self._attempt = threading.Thread(target=self._kill_all, args=(jobs, cancelled), name="kill", daemon=True)
            self._attempt.start()
        self._attempt.join(max(0.0, request.until_s - now_s()))
        return self._verified is not None and self._verified >= {job.sid for job in jobs}

    def _kill_all(self, jobs: Sequence[Job], cancelled: Sequence[OperationThread]) -> None:
        configs = {job.sid: job.config for job in jobs}
        killed: set[str] = set()

        def kill(sid: str) -> None:
            wait_for_others()
            try:
                self._kill_after_workers(sid, configs[sid], [worker for worker in cancelled if worker.sid == sid])
                killed.add(sid)
            except Exception as problem:  # whatever it is, the service may run
                self._workers.report_problem(sid, problem)

        threads = [OperationThread(self._workers.home, sid, partial(kill, sid)) for sid in configs]
        with gather_threads() as wait_for_others:
            for thread in threads:
                thread.start()
        for thread in (*threads, *cancelled):
            thread.join()
        if is_kill_complete(self._workers, jobs, killed, self._observe_operations()):
            self._verified = killed

    def _observe_operations(self) -> Observations:
        try:
            commands = Processes(", ".join(str(command.pid) for command in find_commands(self._workers.home)))
        except OSError as problem:
            return [Unknown(str(problem))]
        return [commands, *(PendingStart() for _ in self._workers.unfinished.copy())]

    def _kill_after_workers(self, sid: str, config: Config, workers: Sequence[OperationThread]) -> None:
        """Only a kill after the end of all workers counts, because a worker may still start the service."""
        for worker in workers:
            worker.join(WORKER_WAIT_S)
            if worker.is_alive():
                with suppress(ServiceError):
                    kill_instances(self._workers, sid, config)
                worker.join()
        kill_service(self._workers, sid, config, self._workers.unfinished.get(sid))
        self._workers.unfinished.pop(sid, None)
