"""Kill a node's services in place of a reset, and verify that nothing is left.

The answers decide whether the watchdog is closed, so each error and each doubt counts against that. Services are
examined and killed in threads, because a disk or an agent may hang beyond the deadline.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.node_reports import CONTAINMENT_REPORT, ContainmentReport, ServiceFinding
from hacore.core.evidence.observations import Observations, PendingStart, Processes, Unknown
from hacore.core.evidence.reset import find_reset_reasons, list_declarations
from hacore.core.operations.service import find_survivor, is_kill_complete, kill_instances, kill_service
from hacore.core.protocol.requests import EndOrphans, FindResetReasons, Job, KillServices, Start
from hacore.linux import procfs
from hacore.linux.clock import boot_id, now_s
from hacore.linux.file_access import replace_private
from hacore.linux.shared_storage import SeenStorage
from hacore.linux.tasks import Task, reuse_shared_calls
from hacore.node.reports.collectors import Collector
from hacore.node.runtime.workers import Workers
from hacore.services import Config, ServiceError
from hacore.services.execution import OperationThread
from hacore.services.execution.helper_process import Orphans, find_commands
from hacore.services.local_host import LocalHost
from hacore.services.registry import needs_no_commands

MIN_INTERVAL_S, INTERVAL_FACTOR, MAX_INTERVAL_S = 2.0, 4, 300.0
"""A service is examined less and less often after its start, because most services delegate their work early."""
STORAGE_INTERVAL_S = 5.0
BATCH_SIZE = 32
"""How many services are examined at the same time for the report, unless they are light."""


class Examiner:
    """Examines the services and the storage of a node. Every error gives :class:`Unknown`."""

    def __init__(self, home: Path, node: str) -> None:
        self._host, self._storage = LocalHost(home, node), SeenStorage(home / "shared-storage")

    def find_storage(self) -> list[str] | Unknown:
        """Return the storage that is not known to be local, or was not at some time since the boot."""
        try:
            return self._storage.update()
        except OSError as problem:
            return Unknown(f"storage that cannot be examined ({problem})")

    def find_survivors(self, jobs: Sequence[Job], until_s: float | None = None) -> dict[str, str | Unknown]:
        """Return :func:`find_survivor` of the services whose examination has ended by ``until_s``."""
        survivors: dict[str, str | Unknown] = {}

        def examine(job: Job) -> None:
            survivors[job.sid] = find_survivor(self._host, job)

        def examine_apart(others: Iterable[Job], *further: Task) -> None:
            tasks = [*further, *(Task(f"examine {job.sid}", partial(examine, job)) for job in others)]
            Task.start_together(tasks, is_urgent=until_s is not None)  # simultaneous examinations share their scans
            for task in tasks:
                task.wait(until_s)

        def examine_in_turn() -> None:
            with reuse_shared_calls():
                for job in quick.values():
                    if find_survivor(self._host, job) == "":
                        survivors[job.sid] = ""
            # Only a new survey shows whether a side effect belonged to another service, which has stopped since.
            examine_apart(job for job in quick.values() if job.sid not in survivors)

        quick = {job.sid: job for job in jobs if needs_no_commands(job.sid)}
        examine_apart((job for job in jobs if job.sid not in quick), Task("examine", examine_in_turn))
        return survivors.copy()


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


@dataclass(frozen=True)
class _Examination:
    job: Job
    finding: ServiceFinding
    interval_s: float
    due_s: float


class ContainmentCollector(Collector[ContainmentReport]):
    """Examines the storage and the services: when the duties have changed, and when an examination is due."""

    report = CONTAINMENT_REPORT

    def __init__(self, examiner: Examiner) -> None:
        self._examiner = examiner
        self.interval_s = STORAGE_INTERVAL_S
        self._examinations: dict[str, _Examination] = {}

    def is_outdated(self, collected: NodeDuties, duties: NodeDuties) -> bool:
        return duties is not collected

    def collect(self, duties: NodeDuties) -> ContainmentReport:
        began_s = now_s()
        self.interval_s = STORAGE_INTERVAL_S
        self._examine(duties)
        due_in_s = [examination.due_s - began_s for examination in self._examinations.values()]
        self.interval_s = min([STORAGE_INTERVAL_S, *due_in_s])
        findings = {sid: examination.finding for sid, examination in self._examinations.items()}
        storage = self._examiner.find_storage()
        return ContainmentReport([storage.text] if isinstance(storage, Unknown) else storage, findings)

    def _examine(self, duties: NodeDuties) -> None:
        """Repeat the examinations that are due."""
        services = {job.sid: (job, duties.status.services[job.sid].running) for job in duties.kill_jobs()}
        known = self._examinations = {
            sid: last
            for sid, last in self._examinations.items()
            if services.get(sid) == (last.job, last.finding.was_running)
        }
        due = [job for sid, (job, _) in services.items() if sid not in known or now_s() >= known[sid].due_s]
        light, heavy = duties.split_light(due)  # each batch scans all processes, so there must be few
        batches = [light, *(heavy[first : first + BATCH_SIZE] for first in range(0, len(heavy), BATCH_SIZE))]
        for batch in batches:
            for sid, survivor in self._examiner.find_survivors(batch).items():
                job, is_running = services[sid]
                interval_s = MIN_INTERVAL_S
                if sid in known:
                    interval_s = min(INTERVAL_FACTOR * known[sid].interval_s, MAX_INTERVAL_S)
                finding = ServiceFinding(survivor.text if isinstance(survivor, Unknown) else survivor, is_running)
                known[sid] = _Examination(job, finding, interval_s, now_s() + interval_s)


WORKER_WAIT_S = 0.2
"""How long a cancelled worker may delay the kill of its service."""


class ServiceKiller:
    """Answers :class:`FindResetReasons`, :class:`KillServices` and :class:`EndOrphans` for one node."""

    def __init__(self, workers: Workers) -> None:
        self._workers = workers
        self._orphans = Orphans(workers.home)
        self.examiner = Examiner(workers.home, workers.node)
        self._reset = ResetRecord(workers.home)
        self._attempt: Task | None = None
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
        if not self._reset.reasons:
            reasons = (*request.known, *self._examine(request.jobs, request.until_s))
            if reasons:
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
        Task.start_together(threads, is_urgent=True)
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
        """Wait for the end of the cancelled workers, and kill the service."""
        # Only a kill after the end of all workers counts, because a worker may still start the service.
        for worker in workers:
            worker.join(WORKER_WAIT_S)
            if worker.is_alive():
                with suppress(ServiceError):
                    kill_instances(self._workers, sid, config)
                worker.join()
        kill_service(self._workers, sid, config, self._workers.unfinished.get(sid))
        self._workers.unfinished.pop(sid, None)
