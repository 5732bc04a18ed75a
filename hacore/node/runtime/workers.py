"""Workers on a real node: each runs one job in a thread of its own, while the LRM's rounds continue."""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from hacore.core.daemons.assignments import MAX_PROBES, NodeDuties, is_check
from hacore.core.daemons.worker import Worker, undetermined_outcome
from hacore.core.documents.checks import STOPPING, UNOBSERVED
from hacore.core.evidence.health import HealthTracker, find_detection_s
from hacore.core.operations.driver import Part, ServiceError
from hacore.core.operations.jobs import JobOperations
from hacore.core.protocol.requests import (
    EXIT_NOTICE,
    WHOLE,
    AbortOperation,
    CanMigrate,
    CollectOutcomes,
    EmitEvent,
    Flush,
    Handlers,
    Health,
    Job,
    Migrate,
    Outcome,
    Probe,
    Problem,
    RemoveLock,
    Request,
    RestartMembers,
    RowFired,
    Spawn,
    Start,
    Stop,
    run_requests,
)
from hacore.linux.tasks import drain
from hacore.node.reports.collectors import make_problem
from hacore.node.reports.monitoring import ExitWatcher, HealthChecks
from hacore.node.reports.worker_progress import GroupProgress, is_hanging
from hacore.node.trace.recorder import Trace
from hacore.services.execution import OperationThread, await_turn, raise_if_cancelled
from hacore.services.local_host import LocalHost
from hacore.services.registry import describe_service


class Workers(LocalHost):
    """Starts workers and collects their outcomes. At most MAX_PROBES checks probe at a time; the others wait.

    The LRM limits all other jobs. They do not wait here, because the queue of checks may be long. ``wake`` is
    called after each outcome, also the notice that a service may have ended. ``require_current`` raises ServiceError if
    parts must not start here, because their data may be outdated.
    """

    def __init__(
        self,
        node: str,
        home: Path,
        trace: Trace,
        emit: Callable[[EmitEvent], None] = lambda _: None,
        wake: Callable[[], None] = lambda: None,
        *,
        require_current: Callable[[Iterable[Part]], None] = lambda _: None,
    ) -> None:
        super().__init__(home, node)
        self.trace, self._emit, self._require_current = trace, emit, require_current
        self._wake = wake
        exited = {WHOLE: Health(UNOBSERVED, "a main process has exited")}
        self._exits = ExitWatcher(partial(self._give_notice, states=exited))
        self._health = HealthTracker(HealthChecks(node, self.home, self._give_notice).run)
        self._silent: set[str] = set()
        """See :class:`JobOperations`."""
        self._check_turns = threading.Semaphore(MAX_PROBES)
        self._outcomes: deque[Outcome] = deque()
        self._problems: dict[str, Problem] = {}
        """By service: the last failed operation of its worker."""
        self._progress = GroupProgress(self._health)
        self._threads: dict[OperationThread, Job] = {}
        self.copy_threads: dict[str, OperationThread] = {}
        """By service: the last search for a second copy, or its stop, unless a worker has followed."""
        self.unfinished: dict[str, Start | Migrate] = {}
        """By service: the start or migration that is in progress, or was when its worker was cancelled."""

    def spawn(self, request: Spawn) -> None:
        thread = OperationThread(self.home, request.job.sid, partial(self._run_job, request.job, self._outcomes))
        thread.start()
        running = {worker: job for worker, job in self._threads.items() if worker.is_alive()}
        self._threads = running | {thread: request.job}

    def list_jobs(self) -> list[Job]:
        """Return the jobs of the workers that have not ended."""
        return [job for worker, job in self._threads.items() if worker.is_alive()]

    def list_hanging(self) -> list[str]:
        """Return the services whose worker is past its deadline."""
        return [job.sid for worker, job in self._threads.items() if is_hanging(worker, job)]

    def follow(self, duties: NodeDuties) -> None:
        """End the moves and health checks that the records no longer call for, and forget former services' timeouts."""
        for worker, job in self._threads.items():
            worker.is_move_cancelled = job.request_id in duties.cancelled_moves
        self._health.retain(duties.monitored_services)
        for sid in self._silent.copy():
            if not (duties.is_managed(sid) and duties.belongs_here(sid)):
                self._silent.discard(sid)

    def cancel(self) -> list[OperationThread]:
        """Cancel all workers, discard their outcomes, and return their threads, which may not have ended yet."""
        self._exits.forget_all()
        self._health.retain(())
        self._outcomes = deque()  # the workers keep the old queue
        threads = [*self._threads, *self.copy_threads.copy().values()]
        for thread in threads:
            thread.cancelled.set()
        return threads

    def peek_outcomes(self) -> tuple[Outcome, ...]:
        """Return the outcomes that are not collected yet."""
        return tuple(self._outcomes.copy())

    def collect_outcomes(self, _: CollectOutcomes) -> tuple[Outcome, ...]:
        return *self._progress.report(self.list_jobs()), *drain(self._outcomes)  # a job's outcome must come last

    def _run_job(self, job: Job, outcomes: deque[Outcome]) -> None:
        if search := self.copy_threads.get(job.sid):  # it must neither delay a start, nor probe during one
            search.cancelled.set()
            search.join()
            self.copy_threads.pop(job.sid, None)
        self._problems.pop(job.sid, None)
        self._progress.forget(job.sid)
        operations = JobOperations(self, self._health, self._silent, job)
        detection_s = 0.0
        try:
            detection_s = find_detection_s(operations.add_own_checks())  # a stop ends those checks
            record = self.trace.for_job(job).write_request
            outcome = run_requests(Worker(self.node, job).work(), self._handlers(job, operations), record)
            if outcome.code == "unknown":  # the table's outcome of a failed cleanup
                self._problems[job.sid] = replace(self._problems[job.sid], is_cleanup=True)
        except Exception as problem:  # the service's state is unknown, so nothing may be assumed about it
            self.report_problem(job.sid, problem)
            outcome = undetermined_outcome(job)
        if operations.failure:  # later probes have found only its consequences
            self._problems[job.sid] = make_problem(operations.failure)
        if outcome.code == "success" and job.state in {"started", "watch"}:
            with suppress(OSError, RuntimeError):  # the regular checks remain
                self._exits.watch(job.sid, operations.main_pids)
                outcome = replace(outcome, is_self_reporting=operations.is_self_reporting and not outcome.busy)
        with suppress(Exception):  # each start checks again
            outcome = operations.add_holder(outcome)
        self._progress.forget(job.sid)
        outcome = replace(outcome, problem=self._problems.pop(job.sid, None))
        outcomes.append(replace(outcome, health=self._health.report(job.sid), detection_s=detection_s))
        self._wake()

    def _give_notice(self, sid: str, states: Mapping[str, Health] = {}) -> None:
        self._outcomes.append(Outcome("", sid, EXIT_NOTICE, health={**self._health.report(sid), **states}))
        self._wake()

    def _handlers(self, job: Job, operations: JobOperations) -> Handlers:
        handlers: Handlers = {
            Probe: operations.probe,
            AbortOperation: operations.unlock,
            RemoveLock: operations.unlock,
            Start: operations.start,
            RestartMembers: operations.restart_parts,
            Stop: operations.stop,
            Flush: operations.flush,
            CanMigrate: lambda _: describe_service(job.sid, job.config).can_migrate,
            Migrate: operations.migrate,
            RowFired: lambda _: None,
            EmitEvent: self._emit,
        }
        return {kind: partial(self._answer, job, handler) for kind, handler in handlers.items()}

    def _answer(self, job: Job, handler: Callable[[Any], object], request: Request[Any]) -> object:
        """Answer a worker's request, unless the worker is cancelled before the answer is ready."""
        raise_if_cancelled()
        sid = job.sid
        if job.state == "watch" and isinstance(request, Stop | RestartMembers):  # these may wait for a hanging mount
            self._give_notice(sid, {WHOLE: Health(STOPPING)} if isinstance(request, Stop) else {})
        if isinstance(request, Start | Stop | Migrate):
            self._exits.forget(sid)
        if isinstance(request, Start | Migrate):
            self.unfinished[sid] = request
        try:
            return handler(request)
        finally:
            raise_if_cancelled()
            self.unfinished.pop(sid, None)

    # ------------------------------------------------------------------------------ the host of the operations

    def require_current(self, parts: Iterable[Part]) -> None:
        self._require_current(parts)

    def take_turn(self, job: Job) -> AbstractContextManager[None]:
        """Limit only the probes of checks. Their stops and starts may take long, and must not delay other checks."""
        turn = self._check_turns if is_check(job) else nullcontext()
        return await_turn(turn)

    def report_problem(self, sid: str, problem: BaseException) -> None:
        text = str(problem) if isinstance(problem, ServiceError) else repr(problem)
        self._problems[sid] = make_problem(problem)
        self.emit(EmitEvent("operation_failed", {"sid": sid, "problem": text}))

    def emit(self, event: EmitEvent) -> None:
        self._progress.observe(event)
        self.trace.write_request(event, None)
        self._emit(event)
