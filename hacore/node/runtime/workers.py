"""Workers on a real node. Each job runs in a thread of its own, and so does each monitor, start and stop of a part."""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable, Collection, Generator, Iterable, Iterator
from contextlib import contextmanager, nullcontext, suppress
from functools import partial
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from hacore.core.daemons.assignments import NodeDuties, is_check
from hacore.core.daemons.worker import Worker, undetermined_outcome
from hacore.core.evidence.health import HealthTracker
from hacore.core.operations.driver import Config, Part, ServiceError, is_duration, split_config, with_timeouts_of
from hacore.core.operations.service import Service
from hacore.core.protocol.job_requests import (
    MAX_PROBES,
    CanMigrate,
    CollectOutcomes,
    ExitNotice,
    Job,
    ProgressNotice,
    ServiceNews,
    ServiceNotice,
    Spawn,
)
from hacore.core.protocol.reasons import Cause, Reason
from hacore.core.protocol.requests import Handlers, Request, run_requests
from hacore.core.protocol.round_requests import EmitEvent, RowFired
from hacore.core.protocol.service_results import Problem
from hacore.core.protocol.worker_requests import (
    AbortOperation,
    Flush,
    Migrate,
    Probe,
    RemoveLock,
    RestartMembers,
    Start,
    Stop,
    StopMembers,
)
from hacore.core.supervision.jobs import JobOperations
from hacore.core.supervision.part_machine import PartTask
from hacore.core.supervision.parts import Supervision, Waiting
from hacore.interlock.holdings import Holdings
from hacore.interlock.permits import Permits, PermitUse
from hacore.linux.clock import now_s
from hacore.linux.error_log import ErrorLog
from hacore.linux.tasks import Task, drain
from hacore.node.reports.monitoring import ExitWatcher, HealthChecks
from hacore.node.runtime.job_host import JobHost
from hacore.node.runtime.mount_keeper import MountKeeper
from hacore.node.trace.recorder import Trace
from hacore.services import known_secrets
from hacore.services.execution import CancelledError, OperationThread, await_turn, raise_if_cancelled
from hacore.services.file_system_faults import add_file_system_fault
from hacore.services.last_output import read_last_output
from hacore.services.local_host import LocalHost
from hacore.services.public_problems import make_problem
from hacore.services.registry import describe_service, find_driver, list_parts

TURN_WAIT_S = 0.25
"""How long the next routine monitor waits for its turn. Otherwise monitors that hang would delay all others."""
OUTPUT_WAIT_S = 0.5
"""For how long after a failure its outcome may wait for the last output, unless a crash is restarted at once."""
MAX_SILENCE_S = 60.0
"""For how long a thread may neither wait for a command nor pause, in addition to the timeouts of its service."""


class WorkerThread(OperationThread):
    """Executes one job. ``news`` is set when a task of its service has ended, or a part may have failed."""

    def __init__(self, home: Path, job: Job, operate: Callable[[], None]) -> None:
        super().__init__(home, job.sid, operate)
        self.job, self.news = job, threading.Event()
        self.last_output: _LastOutput | None = None


class _LastOutput:
    """Reads the output of a failed part while the worker cleans up, because the journal may be slow to answer."""

    def __init__(self, host: LocalHost, job: Job, problem: Problem) -> None:
        self.problem = problem
        self._completed = problem
        self._until_s = now_s() + OUTPUT_WAIT_S
        self._task = Task("output", partial(self._read, host, job), self._note_error)
        self._task.start()

    def _read(self, host: LocalHost, job: Job) -> None:
        reason = self.problem.reason
        with suppress(ServiceError):  # the problem is reported without the output
            config = with_timeouts_of(job.config, host.started.read(job.sid))
            known_secrets.remember_files(config)  # an earlier LRM may have started the service
            for part in host.list_parts(job.sid, config):
                if part.sid == reason.subject:
                    output = read_last_output(host.get_driver(part.sid), part)
                    self._set_reason(replace(reason, output=output))

    def _note_error(self, error: BaseException) -> None:
        reason = self.problem.reason
        self._set_reason(replace(reason, text=f"{reason.text} (its output cannot be read: {error!r})"))

    def _set_reason(self, reason: Reason) -> None:
        self._completed = replace(self.problem, reason=known_secrets.make_public(reason))

    def complete(self, *, may_wait: bool) -> Problem:
        """Return the problem with the output, or without it if that is not read in time."""
        if may_wait:
            self._task.wait(self._until_s)
        return self._completed


class Workers(JobHost):
    """Starts workers and the tasks of their parts, and collects their outcomes.

    Routine monitors take turns, MAX_PROBES at a time. The LRM limits all other jobs. ``wake`` is called after each
    outcome, also the notice that a service may have ended. ``require_current`` raises ServiceError if parts must not
    start here, because their data may be outdated. ``finish_job`` is called before the outcome of each job that is no
    check.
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
        finish_job: Callable[[Job], None] = lambda _: None,
        write_holds: Callable[[Holdings], None] = lambda _: None,
        mounts: MountKeeper | None = None,
    ) -> None:
        super().__init__(home, node)
        self.trace, self._emit, self._require_current = trace, emit, require_current
        self._wake, self._finish_job = wake, finish_job
        self._write_holds = write_holds
        self._mounts = mounts
        self.permits = Permits()
        self._errors = ErrorLog("finish a job", expected=(ServiceError,))
        self._exits = ExitWatcher(self._notice_exit)
        health = HealthTracker(HealthChecks(node, self.home, self._give_notice).run)
        self.supervision = Supervision(self._begin_task, health, partial(self._give_notice, kind=ProgressNotice))
        self._queue, self._turns = threading.Lock(), threading.Semaphore(MAX_PROBES)
        self._outcomes: deque[ServiceNews] = deque()
        self._problems: dict[str, Problem] = {}
        """By service: the last failed operation of its worker."""
        self._threads: list[WorkerThread] = []
        self._tasks: dict[OperationThread, PartTask] = {}
        self._cancelling = threading.Lock()
        """Keeps a worker from beginning a task that :meth:`cancel` would miss."""
        self.copy_threads: dict[str, OperationThread] = {}
        self.unfinished: dict[str, Start | Migrate] = {}

    def spawn(self, request: Spawn) -> None:
        permit = self.permits.accept(request.permit)
        thread = WorkerThread(self.home, request.job, partial(self._run_job, request.job, permit, self._outcomes))
        self._threads = [*self._list_workers(), thread]  # before its start, because its first task may end at once
        thread.start()

    def _list_workers(self) -> list[WorkerThread]:
        return [worker for worker in self._threads if worker.is_alive()]

    def list_jobs(self) -> list[Job]:
        """Return the jobs of the workers that have not ended."""
        return [worker.job for worker in self._list_workers()]

    def list_hanging(self) -> list[str]:
        """Return the services whose worker, or the task of a part, is past its deadline."""
        # The timeouts are added because a plug-in may wait for its commands without any check for a cancellation.
        late_s = now_s() - MAX_SILENCE_S
        silent = [it for it in (*self._threads, *self._tasks) if it.seen_s < late_s and it.is_alive()]
        return [
            job.sid
            for job in self.list_jobs()
            if any(it.sid == job.sid and it.seen_s + _sum_timeouts_s(job) < late_s for it in silent)
        ]

    def follow(self, duties: NodeDuties) -> None:
        """End the moves, starts and health checks that the records no longer call for, and forget former services."""
        workers = self._list_workers()
        for worker in workers:
            worker.is_move_cancelled = worker.job.request_id in duties.cancelled_moves
        working = [worker.sid for worker in workers]
        self.supervision.follow(duties, [worker.job for worker in workers])
        for sid in {*self.copy_threads, *self._problems}.difference(duties.status.services, working):
            if (search := self.copy_threads.get(sid)) is None or (search.has_started and not search.is_alive()):
                self.copy_threads.pop(sid, None)
                self._problems.pop(sid, None)

    def cancel(self) -> list[OperationThread]:
        """Cancel all workers, discard their outcomes, and return their threads, which may not have ended yet."""
        self.permits.revoke_all()
        self._exits.forget_all()
        self._outcomes = deque()  # the workers keep the old queue
        with self._cancelling:
            threads = [*self._threads, *self._tasks, *self.copy_threads.copy().values()]
            for thread in threads:
                thread.cancelled.set()
        for worker in self._threads:
            worker.news.set()
        self.supervision.retain(None)
        return [thread for thread in threads if thread.has_started]

    def peek_outcomes(self) -> tuple[ServiceNews, ...]:
        """Return the outcomes that are not collected yet."""
        return tuple(self._outcomes.copy())

    def collect_outcomes(self, _: CollectOutcomes) -> tuple[ServiceNews, ...]:
        return drain(self._outcomes)

    def _run_job(self, job: Job, permit: PermitUse, outcomes: deque[ServiceNews]) -> None:
        if search := self.copy_threads.get(job.sid):  # it must neither delay a start, nor probe during one
            search.cancelled.set()
            search.wait(None)  # one that has not begun yet ends before its first probe
            self.copy_threads.pop(job.sid, None)
        self._problems.pop(job.sid, None)
        operations, is_cleanup = JobOperations(self, self.supervision, job, permit), False
        try:
            known_secrets.remember_config(job.config)
            known_secrets.remember_config(job.checks)
            record = self.trace.for_job(job).write_request
            outcome = run_requests(Worker(self.node, job).work(), self._handlers(job, operations), record)
            is_cleanup = outcome.code == "unknown"  # the table's outcome of a failed cleanup
        except CancelledError:
            self.supervision.forget(job.sid)  # otherwise the next worker may wait for a task that has never begun
            raise
        except Exception as problem:  # the service's state is unknown, so nothing may be assumed about it
            self.report_problem(job.sid, problem)
            outcome = undetermined_outcome(job)
        if operations.failure:
            self._problems[job.sid] = replace(make_problem(operations.failure), is_cleanup=is_cleanup)
        supervisor = self.supervision.services.get(job.sid)
        if supervisor and outcome.code in {"success", "unknown", "held"} and job.wants_running:
            with suppress(OSError, RuntimeError):  # the regular checks remain
                self._exits.watch(job.sid, [pid for it in supervisor.parts for pid in it.last_seen.list_main_pids()])
                outcome = replace(outcome, is_self_reporting=supervisor.is_self_reporting)
        with self._errors.catch():  # each start checks again
            outcome = operations.add_holder(outcome)
        if not is_check(job):
            with self._errors.catch():  # nothing may withhold the outcome
                self._finish_job(job)
        is_restart_due = outcome.code == "down" and not job.is_start_withheld
        last_problem = self._take_problem(job.sid, may_wait=not is_restart_due)
        outcomes.append(replace(operations.finish(outcome), problem=last_problem))
        self._wake()

    def _take_problem(self, sid: str, *, may_wait: bool) -> Problem | None:
        """Return the last problem of the calling worker, with the output of its service, and forget it."""
        problem = self._problems.pop(sid, None)
        worker = threading.current_thread()
        if isinstance(worker, WorkerThread) and worker.last_output and worker.last_output.problem is problem:
            return worker.last_output.complete(may_wait=may_wait)
        return problem

    def _notice_exit(self, sid: str) -> None:
        self.supervision.record_exit(sid)
        self._give_notice(sid)

    def _give_notice(self, sid: str, kind: type[ServiceNotice] = ExitNotice) -> None:
        self._wake_worker(sid)
        self._outcomes.append(kind(sid, self.supervision.report(sid)))
        self._wake()

    def _wake_worker(self, sid: str) -> None:
        for worker in self._threads:
            if worker.sid == sid:
                worker.news.set()

    def _handlers(self, job: Job, operations: JobOperations) -> Handlers:
        handlers: Handlers = {
            Probe: operations.probe,
            AbortOperation: operations.unlock,
            RemoveLock: operations.unlock,
            Start: operations.start,
            RestartMembers: operations.start,
            StopMembers: operations.stop_members,
            Stop: operations.stop,
            Flush: operations.flush,
            CanMigrate: lambda _: describe_service(job.sid, job.config).can_migrate,
            Migrate: operations.migrate,
            RowFired: lambda _: None,
            EmitEvent: self._emit,
        }
        return {kind: partial(self._answer, job.sid, handler) for kind, handler in handlers.items()}

    def _answer(self, sid: str, handler: Callable[[Any], object], request: Request[Any]) -> object:
        """Answer a worker's request, unless the worker is cancelled before the answer is ready."""
        raise_if_cancelled()
        if isinstance(request, Start | Stop | StopMembers | Migrate):
            self._exits.forget(sid)
        if isinstance(request, Start | Migrate):
            self.unfinished[sid] = request
        try:
            answer = handler(request)
            return _await(answer) if isinstance(answer, Generator) else answer
        finally:
            raise_if_cancelled()
            self.unfinished.pop(sid, None)

    # ------------------------------------------------------------------------------------------ the tasks of parts

    def _begin_task(self, task: PartTask) -> None:
        """Run the task in the background, after the earlier ones of its part."""
        with self._cancelling:
            raise_if_cancelled()
            running = {thread: it for thread, it in self._tasks.items() if thread.is_alive()}
            earlier = [thread for thread, it in running.items() if (thread.sid, it.part) == (task.job.sid, task.part)]
            for thread in earlier:
                if running[thread].kind == "monitor":  # its answer is no longer awaited
                    thread.cancelled.set()
            thread = OperationThread(self.home, task.job.sid, partial(self._run_task, task, earlier))
            thread.is_start_aborted = lambda: task.is_aborted
            with suppress(RuntimeError):
                thread.start()
            self._tasks = running | {thread: task}
        if not thread.has_started:  # the node is short of threads, so the worker has to wait
            self._run_task(task, earlier)

    def _run_task(self, task: PartTask, earlier: Iterable[OperationThread]) -> None:
        # A late monitor may remove the marks by which the processes of the next start are found.
        for thread in earlier:
            thread.join()
        with self._take_turn() if task.is_routine else nullcontext():
            raise_if_cancelled()
            task.run()
        self._wake_worker(task.job.sid)

    @contextmanager
    def _take_turn(self) -> Iterator[None]:
        with await_turn(self._queue):
            # The hanging monitors of four OCF services once held all turns, so a crashed service stayed down for a
            # minute.
            has_turn = self._turns.acquire(timeout=TURN_WAIT_S)
        try:
            yield
        finally:
            if has_turn:
                self._turns.release()

    # ------------------------------------------------------------------------------ the host of the operations

    def require_current(self, parts: Iterable[Part]) -> None:
        self._require_current(parts)

    def write_holds(self, holdings: Holdings, /) -> None:
        self._write_holds(holdings)

    def require_storage(
        self, sid: str, config: Config, holds: Collection[str], part: Part, *, is_started: bool
    ) -> None:
        if self._mounts:
            self._mounts.require_storage(Service(self, sid, config, holds), part, is_started=is_started)

    def examine_failure(self, job: Job, config: Config, part: Part, reason: Reason, /) -> Reason:
        # A first crash is restarted at once. If the fault lasts, the next failure gets the whole examination.
        is_hurried = job.state == "watch" and not (job.is_start_withheld or job.crash_looping)
        with suppress(ServiceError):
            service = Service(self, job.sid, config, job.holds)
            return add_file_system_fault(service, part, reason, self.home, self.node, is_hurried=is_hurried)
        return reason

    def report_problem(self, sid: str, problem: BaseException) -> None:
        published = self._problems[sid] = make_problem(problem)
        reason = published.reason
        worker = threading.current_thread()
        lacks_output = reason.code in {Cause.FAILED, Cause.FILE_SYSTEM, Cause.NODE_FILE_SYSTEM} and not reason.output
        if isinstance(worker, WorkerThread) and lacks_output:
            worker.last_output = _LastOutput(self, worker.job, published)
        about = {"sid": sid, "problem": reason.describe(sid)}
        if reason.advice:
            about["advice"] = reason.advice
        self.emit(EmitEvent("operation_failed", about))

    def emit(self, event: EmitEvent) -> None:
        self.trace.write_request(event, None)
        self._emit(event)


def _await(waiting: Waiting[object]) -> object:
    """Return the result of an operation that waits for tasks. Only a worker may call this."""
    worker = threading.current_thread()
    assert isinstance(worker, WorkerThread)
    try:
        while True:
            worker.news.wait(next(waiting))
            worker.news.clear()
            raise_if_cancelled()
    except StopIteration as end:
        return end.value


def _sum_timeouts_s(job: Job) -> float:
    total_s = job.timeout_s or 0.0
    with suppress(ServiceError):
        for part in list_parts(job.sid, job.config):
            timeouts = {"stop_timeout_s": find_driver(part.sid).stop_timeout_s, **split_config(part.config)[1]}
            total_s += sum(filter(is_duration, timeouts.values()))
    return total_s
