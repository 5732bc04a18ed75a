"""Workers on a real node: each runs one job in a thread of its own, while the LRM's rounds continue."""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from hacore.daemons.assignments import MAX_WORKERS, NodeDuties
from hacore.daemons.health import HealthTracker, find_detection_s, find_last_to_start
from hacore.daemons.job_queue import is_check
from hacore.daemons.worker import Worker, undetermined_outcome
from hacore.documents.checks import UNHEALTHY
from hacore.drivers.services import (
    Config,
    MemberFailedError,
    MonitorTimeoutError,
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
from hacore.drivers.services.effects.storage_flush import flush_shared_file_systems
from hacore.drivers.services.execution.operation import OperationThread, pause, raise_if_cancelled
from hacore.drivers.services.started_configs import StartedConfigs, possible_configs, with_timeouts_of
from hacore.linux.clock import now_s, time_of_day_s
from hacore.protocol.requests import (
    EXIT_NOTICE,
    WHOLE,
    AbortOperation,
    Busy,
    CanMigrate,
    CollectOutcomes,
    EmitEvent,
    Job,
    Migrate,
    Observation,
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
from hacore.runtime.request_loop import Handlers, drain, run_requests
from hacore.runtime.service_locks import ServiceLocks
from hacore.trace.recorder import Trace

PROBE_TRIES = 3
PROBE_RETRY_DELAY_S = 1.0
MAX_REASON_LENGTH = 300
"""How many characters of a problem are published."""


class Workers:
    """Starts workers and collects their outcomes. At most MAX_WORKERS checks probe at a time; the others wait.

    The LRM limits all other jobs. They do not wait here, because the queue of checks may be long. ``wake`` is
    called after each outcome, also the notice that a service may have ended.
    """

    def __init__(
        self,
        node: str,
        home: Path,
        trace: Trace,
        emit: Callable[[EmitEvent], None] = lambda _: None,
        wake: Callable[[], None] = lambda: None,
    ) -> None:
        self.node, self.home, self.trace, self.emit = node, home.resolve(), trace, emit
        self._wake, self._exits = wake, ExitWatcher(self._give_notice)
        self._health = HealthTracker(HealthChecks(node, self.home, self._give_notice).run)
        self._timed_out: set[str] = set()
        """Services that have failed because their monitor kept timing out, and whose monitor has not answered since."""
        self._check_turns = threading.Semaphore(MAX_WORKERS)
        self.started = StartedConfigs(home)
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
        """End the health checks that the records no longer call for, and forget stops that operators may undo."""
        self._health.retain(duties.monitored_services)
        for sid in self._timed_out.copy():
            if not (duties.is_managed(sid) and duties.belongs_here(sid)):
                self._timed_out.discard(sid)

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
        try:
            outcome = run_requests(Worker(self.node, job).work(), self._handlers(job), self.trace.for_job(job))
            if outcome.code == "unknown":  # the table's outcome of a failed cleanup
                self._problems[job.sid] = replace(self._problems[job.sid], is_cleanup=True)
        except Exception as problem:  # the service's state is unknown, so nothing may be assumed about it
            self.report_problem(job.sid, problem)
            outcome = undetermined_outcome(job)
        if outcome.code == "success" and job.state in {"started", "watch"}:
            self._watch_exit(job)
        outcome = replace(outcome, problem=self._problems.pop(job.sid, None), holder=self._find_holder(job, outcome))
        outcomes.append(replace(outcome, health=self._health.report(job.sid), detection_s=find_detection_s(job)))
        self._wake()

    @contextmanager
    def _take_turn(self, job: Job) -> Iterator[None]:
        """Limit only the probes of checks. Their stops and starts may take long, and must not delay other checks."""
        with self._check_turns if is_check(job) else nullcontext():
            raise_if_cancelled()
            yield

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
                with self._take_turn(job):
                    return self._driver(job.sid).find_holder(job.sid, job.config, job.released_by)
        return ""

    def _handlers(self, job: Job) -> Handlers:
        locks = ServiceLocks(job, self._driver, self.report_problem)
        handlers: Handlers = {
            Probe: partial(self._probe_unless_locked, job, locks),
            AbortOperation: locks.unlock,
            RemoveLock: locks.unlock,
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

    def _probe_unless_locked(self, job: Job, locks: ServiceLocks, request: Probe) -> Observation:
        """An operation may begin or end during the probe, so a lock is searched for before it, and in doubt after."""
        with self._take_turn(job):
            found = self._probe_locked(request, busy) if (busy := locks.find()) else None
        if found is None and (found := self._probe(job, request)).state != "running":
            with self._take_turn(job):
                found = replace(found, busy=locks.find())
        return locks.add_local_data(self._assess(job, request.config, found) if found.busy else found)

    def _probe_locked(self, request: Probe, busy: Busy) -> Observation:
        """Observe a service that is locked outside hacore. Nothing counts as a failure, and nothing is recorded."""
        with suppress(ServiceError):
            if not busy.is_paused and self._driver(request.sid).probe(request.sid, request.config):
                return Observation("running", busy=busy)
            if not busy.is_paused and self._read_record(request) is None:
                return Observation("stopped", busy=busy)
        return Observation("broken", busy=busy)

    def _probe(self, job: Job, request: Probe) -> Observation:
        """Observe the service as it was started, and else as it is configured now; record what is found."""
        sid, recorded = request.sid, self._read_record(request)
        for config in possible_configs(request.config, recorded):
            try:
                with self._take_turn(job):
                    observation = self._observe_with_retries(job, config, was_started=recorded is not None)
            except NotInstalledError:
                if job.state == "watch" or recorded is not None:
                    raise
                break  # hacore has not started it here since the node booted
            replaces_record = recorded not in (None, split_config(config)[0])
            if observation.state == "running" or (observation.state == "broken" and not replaces_record):
                self._try(sid, partial(self._adopt, sid, config))
                return self._assess(job, config, observation)
        return self._assess(job, request.config, Observation("stopped" if recorded is None else "broken"))

    def _assess(self, job: Job, config: Config, found: Observation) -> Observation:
        """Add the results of the health checks."""
        judged = self._health.assess(job, _list_member_ids(job.sid, config), found, now_s())
        for part, health in self._health.report(job.sid).items():
            if health.state == UNHEALTHY and judged.state == "broken":
                self.report_problem(job.sid, ServiceError(f"{part or job.sid}: health check failed: {health.reason}"))
        # After a change, a former member may belong to another service.
        is_current = split_config(config)[0] == split_config(job.config)[0]
        return judged if is_current else replace(judged, is_repairable=False)

    def _observe_with_retries(self, job: Job, config: Config, *, was_started: bool) -> Observation:
        """Retry failed probes, because a transient error must not put a service into state error."""
        sid, problems = job.sid, list[ServiceError]()
        while len(problems) < PROBE_TRIES and not (problems and self._health.is_unhealthy(job)):
            if problems:
                self.report_problem(sid, problems[-1])
                pause(PROBE_RETRY_DELAY_S)
            try:
                return self._observe(job, config)
            except ServiceError as problem:
                problems.append(problem)
        last = problems[-1]
        if isinstance(last, MonitorTimeoutError) and all(isinstance(it, MonitorTimeoutError) for it in problems):
            if was_started:
                self._timed_out.add(sid)
                return self._observe_failure(job, config, last.failure)
            if sid in self._timed_out and not isinstance(last.failure, MemberFailedError):
                return Observation("stopped")  # a stop has verified that; otherwise it could never leave this node
        if self._health.is_unhealthy(job):
            return self._observe_failure(job, config, last)
        with self._naming_outdated_record(sid, config, job.config):
            raise last

    def _observe(self, job: Job, config: Config) -> Observation:
        try:
            found = Observation("running" if self._driver(job.sid).probe(job.sid, config) else "stopped")
        except ServiceBrokenError as problem:
            found = self._observe_failure(job, config, problem)
        self._timed_out.discard(job.sid)
        return found

    def _observe_failure(self, job: Job, config: Config, problem: ServiceError) -> Observation:
        found = Observation("broken")
        if isinstance(problem, MemberFailedError):
            found = Observation("broken", problem.member, problem.position > 0, running_members=problem.running)
            members = _list_member_ids(job.sid, config)
            if not problem.was_started and self._health.has_waited(job, members, problem.position):
                return replace(found, failed_member="", next_member=problem.member)
        self.report_problem(job.sid, problem)
        return found

    def _adopt(self, sid: str, config: Config) -> None:
        """Record a service that was found here as started, unless the disk has that record."""
        settings = split_config(config)[0]
        with suppress(ServiceError):
            if self.started.read(sid) == settings and sid not in self.started.unsaved:
                return
        try:
            self._driver(sid).adopt(sid, config)
        finally:
            self.started.write(sid, settings)

    def _start(self, job: Job, request: Start) -> None:
        sid, config = request.sid, request.config
        self._health.forget(sid)
        if not self._try(sid, lambda: self._driver(sid).take_over(sid, config, job.released_by)):
            return
        if not self._try(sid, partial(self.started.write, sid, split_config(config)[0])):  # first: a kill may follow
            self.started.remove(sid)
            return
        try:
            self._driver(sid).start_until(sid, config, find_last_to_start(job, _list_member_ids(sid, config)))
        except ServiceError as problem:
            self.report_problem(sid, problem)
            if isinstance(problem, NotInstalledError | StartRefusedError):
                self.started.remove(sid)

    def _restart_members(self, job: Job, request: RestartMembers) -> None:
        sid, members = request.sid, _list_member_ids(request.sid, request.config)
        affected = members[members.index(request.member) :]
        last = find_last_to_start(job, affected)
        self._health.prepare_stop(sid, (*affected, WHOLE))
        if self._try(sid, partial(self._driver(sid).restart_members, sid, request.config, request.member, last)):
            self._health.forget(sid, (*affected, WHOLE))

    def _stop(self, job: Job, request: Stop) -> bool:
        def stop() -> None:
            driver, config = self._driver(sid), self._started_config(request)
            with self._naming_outdated_record(sid, config, request.config):
                driver.stop(sid, driver.add_running_members(sid, config, request.config), request.timeout_s)
            # The instance of a changed configuration may have been started by hand.
            if request.config not in ({}, config) and _is_found(driver, sid, request.config):
                driver.stop(sid, request.config, request.timeout_s)
            if job.shared_storage:
                flush_shared_file_systems(sid)
            self.started.remove(sid)
            self._health.forget(sid)

        sid = request.sid
        self._health.prepare_stop(sid)
        return self._try(sid, stop)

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
        return with_timeouts_of(request.config, self._read_record(request))

    def _read_record(self, request: Probe | Stop | Migrate) -> Config | None:
        """Return the recorded configuration. An unreadable record counts as a start with the current one."""
        try:
            return self.started.read(request.sid)
        except ServiceError as problem:
            self.report_problem(request.sid, problem)
            return split_config(request.config)[0]

    @contextmanager
    def _naming_outdated_record(self, sid: str, used: Config, current: Config) -> Iterator[None]:
        """Add the way out to errors that no change of the current configuration can fix."""
        try:
            yield
        except ServiceError as problem:
            if split_config(used)[0] == split_config(current)[0]:
                raise
            raise ServiceError(
                f"{problem}; this is the configuration it was started with. If it does not run any more, "
                f"delete {self.started.path(sid)}"
            ) from problem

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


def _list_member_ids(sid: str, config: Config) -> list[str]:
    """Return the members of a group; none for other services, or if the configuration is invalid."""
    with suppress(ServiceError):
        return [member.sid for member in list_members(sid, config) if member.sid != sid]
    return []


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
