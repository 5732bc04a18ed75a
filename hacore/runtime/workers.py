"""Workers on a real node: each runs one job in a thread of its own, while the LRM's rounds continue."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from hacore.daemons.assignments import NodeDuties
from hacore.daemons.health import HealthTracker, find_detection_s, find_last_to_start
from hacore.daemons.worker import Worker, undetermined_outcome
from hacore.drivers.services import (
    Config,
    MoveFailedError,
    NotInstalledError,
    ServiceBrokenError,
    ServiceDriver,
    ServiceError,
    StartRefusedError,
    create_driver,
    describe_service,
    list_members,
    split_config,
)
from hacore.drivers.services.base import Member
from hacore.drivers.services.effects.storage_flush import flush_shared_file_systems
from hacore.drivers.services.execution.operation import OperationThread, raise_if_cancelled
from hacore.drivers.services.started_configs import StartedConfigs, with_timeouts_of
from hacore.linux.clock import time_of_day_s
from hacore.protocol.requests import (
    EXIT_NOTICE,
    WHOLE,
    AbortOperation,
    CanMigrate,
    CollectOutcomes,
    EmitEvent,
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
)
from hacore.runtime.exit_watcher import ExitWatcher
from hacore.runtime.health_checks import HealthChecks
from hacore.runtime.probes import Prober, list_member_ids
from hacore.runtime.request_loop import Handlers, drain, run_requests
from hacore.trace.recorder import Trace

MAX_REASON_LENGTH = 300
"""How many characters of a problem are published."""


class Workers:
    """Starts workers and collects their outcomes. At most MAX_WORKERS checks probe at a time; the others wait.

    The LRM limits all other jobs. They do not wait here, because the queue of checks may be long. ``wake`` is
    called after each outcome, also the notice that a service may have ended. ``require_current`` raises ServiceError if
    members must not start here, because their data may be outdated.
    """

    def __init__(
        self,
        node: str,
        home: Path,
        trace: Trace,
        emit: Callable[[EmitEvent], None] = lambda _: None,
        wake: Callable[[], None] = lambda: None,
        *,
        require_current: Callable[[Iterable[Member]], None] = lambda _: None,
    ) -> None:
        self.node, self.home, self.trace, self.emit = node, home.resolve(), trace, emit
        self._require_current = require_current
        self._wake, self._exits = wake, ExitWatcher(self._give_notice)
        self._health = HealthTracker(HealthChecks(node, self.home, self._give_notice).run)
        self.started = StartedConfigs(home)
        self._prober = Prober(self.started, self._health, self._driver, self.report_problem)
        self._outcomes: deque[Outcome] = deque()
        self._problems: dict[str, Problem] = {}
        """By service: the last failed operation of its worker."""
        self._threads: dict[OperationThread, Job] = {}
        self.copy_threads: dict[str, OperationThread] = {}
        """By service: the last search for a second copy, or its stop, unless a worker has followed."""
        self.unfinished: dict[str, Start | Migrate] = {}
        """By service: the start or migration that is in progress, or was when its worker was cancelled."""

    def spawn(self, request: Spawn) -> None:
        thread = OperationThread(self.home, request.job.sid, partial(self._run_job, request.job, self._outcomes))
        thread.start()
        self._threads = {worker: job for worker, job in self._threads.items() if worker.is_alive()} | {
            thread: request.job
        }

    def list_starting(self) -> list[Job]:
        """Return the jobs whose workers may still start their service, or a member of it."""
        return [job for worker, job in self._threads.items() if worker.is_alive() and job.state in {"started", "watch"}]

    def follow(self, duties: NodeDuties) -> None:
        """End the health checks that the records no longer call for."""
        self._health.retain(duties.monitored_services)
        self._prober.follow(duties)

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
        return drain(self._outcomes)

    def _run_job(self, job: Job, outcomes: deque[Outcome]) -> None:
        if search := self.copy_threads.get(job.sid):  # it must neither delay a start, nor probe during one
            search.cancelled.set()
            search.join()
            self.copy_threads.pop(job.sid, None)
        self._problems.pop(job.sid, None)
        detection_s = 0.0
        try:
            detection_s = find_detection_s(self._prober.add_own_checks(job))  # a stop ends those checks
            outcome = run_requests(Worker(self.node, job).work(), self._handlers(job), self.trace.for_job(job))
            if outcome.code == "unknown":  # the table's outcome of a failed cleanup
                self._problems[job.sid] = replace(self._problems[job.sid], is_cleanup=True)
        except Exception as problem:  # the service's state is unknown, so nothing may be assumed about it
            self.report_problem(job.sid, problem)
            outcome = undetermined_outcome(job)
        if outcome.code == "success" and job.state in {"started", "watch"}:
            self._watch_exit(job)
        outcome = replace(outcome, problem=self._problems.pop(job.sid, None), holder=self._find_holder(job, outcome))
        outcomes.append(replace(outcome, health=self._health.report(job.sid), detection_s=detection_s))
        self._wake()

    def _watch_exit(self, job: Job) -> None:
        def list_pids() -> list[int]:
            config = with_timeouts_of(job.config, self.started.read(job.sid))
            return self._driver(job.sid).list_main_pids(job.sid, config)

        with suppress(Exception):  # the regular checks remain
            self._exits.watch(job.sid, list_pids)

    def _give_notice(self, sid: str) -> None:
        self._outcomes.append(Outcome("", sid, EXIT_NOTICE, health=self._health.report(sid)))
        self._wake()

    def _find_holder(self, job: Job, outcome: Outcome) -> str:
        """See :attr:`Outcome.holder`. An error may be ignored, because each start checks again."""
        with suppress(Exception):
            if outcome.code in {"success", "failed", "down"} and self.started.read(job.sid) is None:
                with self._prober.take_turn(job):
                    return self._driver(job.sid).find_holder(job.sid, job.config, job.released_by)
        return ""

    def _handlers(self, job: Job) -> Handlers:
        handlers: Handlers = {
            Probe: partial(self._prober.probe, job),
            AbortOperation: self._unlock,
            RemoveLock: self._unlock,
            Start: partial(self._start, job),
            RestartMembers: partial(self._restart_members, job),
            Stop: partial(self._stop, job),
            CanMigrate: lambda _: describe_service(job.sid, job.config).can_migrate,
            Migrate: self._migrate,
            RowFired: lambda _: None,
            EmitEvent: self.emit,
        }
        return {kind: partial(self._answer, job.sid, handler) for kind, handler in handlers.items()}

    def _answer(self, sid: str, handler: Callable[[Any], object], request: Request[Any]) -> object:
        """Answer a worker's request, unless the worker is cancelled before the answer is ready."""
        raise_if_cancelled()
        if isinstance(request, Start | Stop | Migrate):
            self._exits.forget(sid)
        if isinstance(request, Start | Migrate):
            self.unfinished[sid] = request
        try:
            return handler(request)
        finally:
            raise_if_cancelled()
            self.unfinished.pop(sid, None)

    def _start(self, job: Job, request: Start) -> None:
        sid, config = request.sid, request.config
        self._health.forget(sid)
        if not self._try(sid, lambda: self._require_current(list_members(sid, config))):
            return
        if not self._try(sid, lambda: self._driver(sid).take_over(sid, config, job.released_by)):
            return
        if not self._try(sid, partial(self.started.write, sid, split_config(config)[0])):  # first: a kill may follow
            self.started.remove(sid)
            return
        try:
            self._driver(sid).start_until(sid, config, find_last_to_start(job, list_member_ids(sid, config)))
        except ServiceError as problem:
            self.report_problem(sid, problem)
            if isinstance(problem, NotInstalledError | StartRefusedError):
                self.started.remove(sid)

    def _restart_members(self, job: Job, request: RestartMembers) -> None:
        sid, members = request.sid, list_member_ids(request.sid, request.config)
        affected = members[members.index(request.member) :]
        if not self._try(sid, lambda: self._require_current(list_members(sid, request.config)[-len(affected) :])):
            return
        last = find_last_to_start(job, affected)
        self._health.prepare_stop(sid, (*affected, WHOLE))
        if self._try(sid, partial(self._driver(sid).restart_members, sid, request.config, request.member, last)):
            self._health.forget(sid, (*affected, WHOLE))

    def _stop(self, job: Job, request: Stop) -> bool:
        sid = request.sid

        def stop() -> None:
            driver, config = self._driver(sid), self._started_config(request)
            with self.started.explain_outdated(sid, config, request.config):
                driver.stop(sid, driver.add_running_members(sid, config, request.config), request.timeout_s)
            # The instance of a changed configuration may have been started by hand.
            if request.config not in ({}, config) and _is_found(driver, sid, request.config):
                driver.stop(sid, request.config, request.timeout_s)
            if job.shared_storage:
                flush_shared_file_systems(sid)
            self.started.remove(sid)
            self._health.forget(sid)

        self._health.prepare_stop(sid)
        return self._try(sid, stop)

    def _unlock(self, request: AbortOperation | RemoveLock) -> bool:
        def unlock() -> None:
            for member in list_members(request.sid, request.config):
                driver = self._driver(member.sid)
                (driver.remove_lock if isinstance(request, RemoveLock) else driver.abort_operation)(*member)

        return self._try(request.sid, unlock)

    def _migrate(self, request: Migrate) -> bool:
        try:
            has_moved = self._driver(request.sid).migrate(request.sid, self._started_config(request), request.target)
        except MoveFailedError as problem:
            self.report_problem(request.sid, problem)
            return False
        if has_moved:
            self.started.remove(request.sid)
        return has_moved

    def _driver(self, sid: str) -> ServiceDriver:
        return create_driver(sid, self.home, self.node, self._report)

    def _started_config(self, request: Stop | Migrate) -> Config:
        return with_timeouts_of(request.config, self._prober.read_record(request))

    def _try(self, sid: str, operation: Callable[[], None]) -> bool:
        """Run an operation, report its failure, and return whether it succeeded."""
        try:
            operation()
        except ServiceError as problem:
            self.report_problem(sid, problem)
            return False
        return True

    def report_problem(self, sid: str, problem: Exception) -> None:
        text = str(problem) if isinstance(problem, ServiceError) else repr(problem)
        self._problems[sid] = make_problem(problem)
        self._report(EmitEvent("operation_failed", {"sid": sid, "problem": text}))

    def _report(self, event: EmitEvent) -> None:
        self.trace.write_request(event, None)
        self.emit(event)


def _is_found(driver: ServiceDriver, sid: str, config: Config) -> bool:
    """Whether a probe finds any part of the service. After other errors, the worker's own probe decides."""
    try:
        return driver.probe(sid, config)
    except ServiceError as problem:
        return isinstance(problem, ServiceBrokenError)


def make_problem(error: Exception) -> Problem:
    """Return an error that has just occurred, as it is published."""
    return Problem(_shorten(str(error) if isinstance(error, ServiceError) else repr(error)), time_of_day_s())


def _shorten(text: str) -> str:
    """Return a text that fits into a line and that every store accepts, although it may quote a service's output."""
    return "".join(character if character.isprintable() else " " for character in text[:MAX_REASON_LENGTH])
