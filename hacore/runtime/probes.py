"""Answer the probes of workers: what the driver finds, as locks outside hacore and health checks change it."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import replace

from hacore.daemons.assignments import MAX_WORKERS, NodeDuties
from hacore.daemons.health import HealthTracker
from hacore.daemons.job_queue import is_check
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
    list_members,
    split_config,
)
from hacore.drivers.services.execution.operation import pause, raise_if_cancelled
from hacore.drivers.services.started_configs import StartedConfigs, possible_configs
from hacore.linux.clock import now_s
from hacore.protocol.requests import (
    WHOLE,
    Busy,
    Job,
    Migrate,
    Observation,
    Probe,
    Stop,
)

PROBE_TRIES = 3
PROBE_RETRY_DELAY_S = 1.0


class Prober:
    """The probes of one node's workers. ``report_problem`` receives errors that are part of an answer."""

    def __init__(
        self,
        started: StartedConfigs,
        health: HealthTracker,
        driver: Callable[[str], ServiceDriver],
        report_problem: Callable[[str, Exception], None],
    ) -> None:
        self.started, self._health, self._driver, self.report_problem = started, health, driver, report_problem
        self._timed_out: set[str] = set()
        """Services that have failed because their monitor kept timing out, and whose monitor has not answered since."""
        self._check_turns = threading.Semaphore(MAX_WORKERS)

    def follow(self, duties: NodeDuties) -> None:
        """Forget the stops after timeouts that operators may undo."""
        for sid in self._timed_out.copy():
            if not (duties.is_managed(sid) and duties.belongs_here(sid)):
                self._timed_out.discard(sid)

    @contextmanager
    def take_turn(self, job: Job) -> Iterator[None]:
        """Limit only the probes of checks. Their stops and starts may take long, and must not delay other checks."""
        with self._check_turns if is_check(job) else nullcontext():
            raise_if_cancelled()
            yield

    def read_record(self, request: Probe | Stop | Migrate) -> Config | None:
        """Return the recorded configuration. An unreadable record counts as a start with the current one."""
        try:
            return self.started.read(request.sid)
        except ServiceError as problem:
            self.report_problem(request.sid, problem)
            return split_config(request.config)[0]

    def add_own_checks(self, job: Job) -> Job:
        """Return the job with the health checks that its running parts have brought along."""
        checks = {}
        with suppress(ServiceError):
            for member in list_members(job.sid, job.config):
                if check := self._driver(member.sid).find_health_check(*member):
                    checks[WHOLE if member.sid == job.sid else member.sid.partition(":")[2]] = check
        return replace(job, checks={**checks, **job.checks}) if checks else job

    def probe(self, job: Job, request: Probe) -> Observation:
        """An operation may begin or end during the probe, so a lock is searched for before it, and in doubt after."""
        job = self.add_own_checks(job)
        with self.take_turn(job):
            found = self._probe_locked(request, busy) if (busy := self._find_lock(job)) else None
        if found is None and (found := self._probe_unlocked(job, request)).state != "running":
            with self.take_turn(job):
                found = replace(found, busy=self._find_lock(job))
        if found.busy:
            found = self._assess(job, request.config, found)
        return self._add_local_data(job, found) if job.target else found

    def _find_lock(self, job: Job) -> Busy | None:
        """Return the first lock of any member. An error counts as none, because starts and stops check again."""
        with suppress(ServiceError):
            for member in list_members(job.sid, job.config):
                if busy := self._driver(member.sid).find_lock(*member, job.released_by):
                    return busy
        return None

    def _add_local_data(self, job: Job, found: Observation) -> Observation:
        """Add what a move depends on. Raises ServiceError."""
        try:
            members = list_members(job.sid, job.config)
            return replace(found, has_local_data=any(self._driver(it.sid).has_local_data(*it) for it in members))
        except MoveFailedError as problem:
            self.report_problem(job.sid, problem)
            return replace(found, has_local_data=True, is_pinned=True)

    def _probe_locked(self, request: Probe, busy: Busy) -> Observation:
        """Observe a service that is locked outside hacore. Nothing counts as a failure, and nothing is recorded."""
        with suppress(ServiceError):
            if not busy.is_paused and self._driver(request.sid).probe(request.sid, request.config):
                return Observation("running", busy=busy)
            if not busy.is_paused and self.read_record(request) is None:
                return Observation("stopped", busy=busy)
        return Observation("broken", busy=busy)

    def _probe_unlocked(self, job: Job, request: Probe) -> Observation:
        """Observe the service as it was started, and else as it is configured now; record what is found."""
        sid, recorded = request.sid, self.read_record(request)
        for config in possible_configs(request.config, recorded):
            try:
                with self.take_turn(job):
                    observation = self._observe_with_retries(job, config, was_started=recorded is not None)
            except NotInstalledError:
                if job.state == "watch" or recorded is not None:
                    raise
                break  # hacore has not started it here since the node booted
            replaces_record = recorded not in (None, split_config(config)[0])
            if observation.state == "running" or (observation.state == "broken" and not replaces_record):
                self._adopt(sid, config)
                return self._assess(job, config, observation)
        return self._assess(job, request.config, Observation("stopped" if recorded is None else "broken"))

    def _assess(self, job: Job, config: Config, found: Observation) -> Observation:
        """Add the results of the health checks."""
        judged = self._health.assess(job, list_member_ids(job.sid, config), found, now_s())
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
        with self.started.explain_outdated(sid, config, job.config):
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
            members = list_member_ids(job.sid, config)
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
            try:
                self._driver(sid).adopt(sid, config)
            finally:
                self.started.write(sid, settings)
        except ServiceError as problem:
            self.report_problem(sid, problem)


def list_member_ids(sid: str, config: Config) -> list[str]:
    """Return the members of a group; none for other services, or if the configuration is invalid."""
    with suppress(ServiceError):
        return [member.sid for member in list_members(sid, config) if member.sid != sid]
    return []
