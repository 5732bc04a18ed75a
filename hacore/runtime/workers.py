"""Workers on a real node: each runs one job in a thread of its own, while the LRM's rounds continue."""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable
from contextlib import nullcontext
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from hacore.daemons.job_queue import is_check
from hacore.daemons.lrm_duties import MAX_WORKERS
from hacore.daemons.worker import Worker, undetermined_outcome
from hacore.devices.clock import time_of_day_s
from hacore.devices.resources import (
    Config,
    GroupResource,
    MemberFailedError,
    NotInstalledError,
    ResourceDriver,
    ResourceError,
    ServiceBrokenError,
    describe_service,
    resource_for,
    split_config,
)
from hacore.devices.resources.operation import OperationThread, pause, raise_if_cancelled
from hacore.protocol.requests import (
    CanMigrate,
    CollectOutcomes,
    EmitEvent,
    Job,
    Migrate,
    Outcome,
    Probe,
    Problem,
    Request,
    RowFired,
    Spawn,
    Start,
    Stop,
)
from hacore.runtime.request_loop import Handlers, run_requests
from hacore.runtime.started_configs import StartedConfigs, possible_configs, with_timeouts_of
from hacore.runtime.trace import Trace

PROBE_TRIES = 3
PROBE_RETRY_DELAY_S = 1.0
MAX_REASON_LENGTH = 300
"""How many characters of a problem are published."""


class CleanupError(ResourceError):
    """A broken service could not be stopped."""


class Workers:
    """Starts workers and collects their outcomes. At most MAX_WORKERS checks run at a time; the others wait.

    The LRM limits all other jobs. They do not wait here, because the queue of checks may be long.
    """

    def __init__(
        self,
        node: str,
        home: Path,
        trace: Trace,
        emit: Callable[[EmitEvent], None] = lambda _: None,
    ) -> None:
        self.node, self.home, self.trace, self.emit = node, home.resolve(), trace, emit
        self._check_turns = threading.Semaphore(MAX_WORKERS)
        self.started = StartedConfigs(home)
        self._outcomes: deque[Outcome] = deque()
        self._problems: dict[str, Problem] = {}
        """By service: the last failed operation of its worker."""
        self._failed_members: dict[str, str] = {}
        """By group: the member that its worker has found to have failed."""
        self._threads: dict[OperationThread, Job] = {}
        self.unfinished: dict[str, Start | Migrate] = {}
        """By service: the start or migration that is in progress, or was when its worker was cancelled."""

    def spawn(self, request: Spawn) -> None:
        thread = OperationThread(self.home, request.job.sid, partial(self._run_job, request.job, self._outcomes))
        thread.start()
        self._threads = {it: job for it, job in self._threads.items() if it.is_alive()} | {thread: request.job}

    def list_starting(self) -> list[Job]:
        """Return the jobs whose workers may still start their service, or a member of it."""
        return [job for it, job in self._threads.items() if it.is_alive() and job.state in {"started", "watch"}]

    def cancel(self) -> list[OperationThread]:
        """Cancel all workers, discard their outcomes, and return their threads, which may not have ended yet."""
        self._outcomes = deque()  # the workers keep the old queue
        for thread in self._threads:
            thread.cancelled.set()
        return list(self._threads)

    def peek_outcomes(self) -> tuple[Outcome, ...]:
        """Return the outcomes that are not collected yet."""
        return tuple(self._outcomes.copy())

    def collect_outcomes(self, _: CollectOutcomes) -> tuple[Outcome, ...]:
        outcomes = []
        while self._outcomes:
            outcomes.append(self._outcomes.popleft())
        return tuple(outcomes)

    def _run_job(self, job: Job, outcomes: deque[Outcome]) -> None:
        self._problems.pop(job.sid, None)
        self._failed_members.pop(job.sid, None)
        try:
            with self._check_turns if is_check(job) else nullcontext():
                outcome = run_requests(Worker(self.node, job).work(), self._handlers(job), self.trace.for_job(job))
        except Exception as problem:  # the service's state is unknown, so nothing may be assumed about it
            self.report_problem(job.sid, problem)
            outcome = undetermined_outcome(job)
        failed_member = self._failed_members.pop(job.sid, "")
        outcomes.append(replace(outcome, problem=self._problems.pop(job.sid, None), failed_member=failed_member))

    def _handlers(self, job: Job) -> Handlers:
        handlers: Handlers = {
            Probe: partial(self._probe, job),
            Start: self._start,
            Stop: self._stop,
            CanMigrate: lambda _: describe_service(job.sid, job.config).can_migrate,
            Migrate: self._migrate,
            RowFired: _no_answer,
            EmitEvent: self.emit,
        }
        return {kind: partial(self._answer, job.sid, handler) for kind, handler in handlers.items()}

    def _answer(self, sid: str, handler: Callable[[Any], object], request: Request[Any]) -> object:
        """Answer a worker's request, unless the worker is cancelled before the answer is ready."""
        raise_if_cancelled()
        if isinstance(request, Start | Migrate):
            self.unfinished[sid] = request
        try:
            return handler(request)
        finally:
            raise_if_cancelled()
            self.unfinished.pop(sid, None)

    def _probe(self, job: Job, request: Probe) -> bool:
        """Whether the service runs, as it was started or as it is configured now; what is found is recorded."""
        sid, recorded = request.sid, self._read_record(request.sid)
        configs = possible_configs(request.config, recorded)
        try:
            found = next((config for config in configs if self._runs_as(job, config)), None)
        except NotInstalledError:
            if job.state == "watch" or self.started.read(sid) is not None:
                raise
            found = None  # hacore has not started it here since the node booted
        try:
            if found is None:
                self.started.remove(sid)
            elif (settings := split_config(found)[0]) != recorded:
                if sid.startswith("group:"):
                    GroupResource(self.home, self.node).adopt(sid, found)
                self.started.write(sid, settings)
        except ResourceError as problem:  # a full disk does not change whether the service runs
            self.report_problem(sid, problem)
        return found is not None

    def _runs_as(self, job: Job, config: Config) -> bool:
        """Whether the service runs with this configuration. Failed probes are retried, because a transient error must
        not put a service into state error.

        A broken service counts as running. If it should run on this node, it is stopped first, and then counts as down.
        A group keeps running if a restart of some members fixes it.
        """
        sid, resource = job.sid, resource_for(job.sid, self.home, self.node, self._report)
        for _ in range(PROBE_TRIES - 1):
            try:
                return resource.probe(sid, config)
            except ServiceBrokenError as problem:
                self.report_problem(sid, problem)
                if not job.here or job.state not in {"started", "watch"}:
                    return True
                if isinstance(problem, MemberFailedError) and self._restart_members(job, config, problem):
                    return True
                try:
                    resource.stop(sid, config, None)
                except ResourceError as failure:
                    raise CleanupError(str(failure)) from failure
                return False
            except ResourceError as problem:
                self.report_problem(sid, problem)
                pause(PROBE_RETRY_DELAY_S)
        try:
            return resource.probe(sid, config)
        except ResourceError as problem:
            if config == job.config:
                raise
            raise ResourceError(
                f"{problem}; this is the configuration it was started with. If it does not run any more, "
                f"delete {self.started.path(sid)}"
            ) from problem

    def _restart_members(self, job: Job, config: Config, failure: MemberFailedError) -> bool:
        """Restart a failed member and those after it; return False if the whole group must be stopped instead."""
        self._failed_members[job.sid] = failure.member
        self._report(EmitEvent("member_failed", {"sid": job.sid, "member": failure.member}))
        settings = split_config(config)[0]
        is_outdated = settings != split_config(job.config)[0]  # a former member may belong to another service by now
        if failure.position == 0 or is_outdated or job.crash_looping or job.restart:
            return False
        self.unfinished[job.sid] = Start(job.sid, config)
        try:
            self.started.write(job.sid, settings)
            GroupResource(self.home, self.node, self._report).restart_from(job.sid, config, failure.position)
        except ResourceError as problem:
            self.report_problem(job.sid, problem)
            return False
        return True

    def _start(self, request: Start) -> None:
        def start(resource: ResourceDriver) -> None:
            self.started.write(request.sid, split_config(request.config)[0])  # first: this process may be killed
            try:
                resource.start(request.sid, request.config)
            except NotInstalledError:
                self.started.remove(request.sid)
                raise

        self._try(request.sid, start)

    def _stop(self, request: Stop) -> None:
        config = self._started_config(request)
        self._try(request.sid, lambda resource: resource.stop(request.sid, config, request.timeout_s))

    def _migrate(self, request: Migrate) -> bool:
        config = self._started_config(request)
        return resource_for(request.sid, self.home, self.node).migrate(request.sid, config, request.target)

    def _started_config(self, request: Stop | Migrate) -> Config:
        return with_timeouts_of(request.config, self._read_record(request.sid))

    def _read_record(self, sid: str) -> Config | None:
        """Return the recorded configuration. An unreadable record is reported, and replaced after the next probe."""
        try:
            return self.started.read(sid)
        except ResourceError as problem:
            self.report_problem(sid, problem)
            return None

    def _try(self, sid: str, operation: Callable[[ResourceDriver], None]) -> None:
        """Run an operation and report its failure; the next probe shows whether the service runs."""
        try:
            operation(resource_for(sid, self.home, self.node, self._report))
        except ResourceError as problem:
            self.report_problem(sid, problem)

    def report_problem(self, sid: str, problem: Exception) -> None:
        text = str(problem) if isinstance(problem, ResourceError) else repr(problem)
        self._problems[sid] = Problem(_shorten(text), time_of_day_s(), is_cleanup=isinstance(problem, CleanupError))
        self._report(EmitEvent("operation_failed", {"sid": sid, "problem": text}))

    def _report(self, event: EmitEvent) -> None:
        self.trace.write_request(event, None)
        self.emit(event)


def _shorten(text: str) -> str:
    """Return a text that fits into a line and that every store accepts, although it may quote a service's output."""
    return "".join(character if character.isprintable() else " " for character in text[:MAX_REASON_LENGTH])


def _no_answer(_: Request[Any]) -> None:
    """Answer requests that are only recorded in the trace."""
