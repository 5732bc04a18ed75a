"""Answer the requests of a worker (:mod:`hacore.core.daemons.worker`): probe, start, stop, move and unlock its
service."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace

from hacore.core.documents.checks import UNHEALTHY
from hacore.core.evidence.detached_parts import Repair, select_optional
from hacore.core.evidence.health import HealthTracker, find_last_to_start
from hacore.core.evidence.side_effects import list_unexplained
from hacore.core.evidence.verdicts import Context, GroupJudgement
from hacore.core.operations.driver import (
    Claiming,
    Config,
    Lockable,
    Migratable,
    MoveFailedError,
    NodeTies,
    NotInstalledError,
    Registered,
    ServiceError,
    StartRefusedError,
    possible_configs,
    split_config,
    with_timeouts_of,
)
from hacore.core.operations.group_repair import GroupRepair
from hacore.core.operations.host import ServiceHost
from hacore.core.operations.service import Service, find_own_check, is_upgrading
from hacore.core.operations.write_barrier import pass_full_barrier, pass_restart_barrier
from hacore.core.protocol.requests import (
    PACKAGE_UPGRADE,
    WHOLE,
    AbortOperation,
    Busy,
    Flush,
    Job,
    Migrate,
    Observation,
    Outcome,
    Probe,
    RemoveLock,
    RestartMembers,
    Start,
    Stop,
)

PROBE_TRIES = 3
PROBE_RETRY_DELAY_S = 1.0


class JobOperations:
    """The operations of one worker. ``health`` and ``silent`` are shared by all workers of an LRM.

    ``silent`` has the services that have failed because their monitor kept timing out, and has not answered since.
    """

    def __init__(self, host: ServiceHost, health: HealthTracker, silent: set[str], job: Job) -> None:
        self._host, self._health, self._silent, self._job, self._sid = host, health, silent, job, job.sid
        self._has_stopped = False
        """Whether the last change by this worker was a stop that has verified the end of the service."""
        self._is_end_expected = job.follows_upgrade
        self.main_pids: list[int] = []
        """The main processes as of the last probe."""
        self.is_self_reporting = False
        """Whether the service can fail only by the exit of one of these processes."""
        self._processless: list[str] = []
        self.failure: ServiceError | None = None
        """Why the requested stop or move has failed."""
        self._may_repair = job.state in {"started", "watch"} and not job.restart
        """Whether the worker would answer the next probe with a repair. That holds only for its first one."""
        self._repair, self._repair_config = Repair(), job.config
        """What that probe has found due for detached parts, and the configuration with which the group runs."""
        self._has_left_core_alone = False
        self._side_effects: list[Collection[str]] = []
        """Those that each observation of the current probe has found."""

    # ------------------------------------------------------------------------------------------------------- probe

    def probe(self, _: Probe) -> Observation:
        """Return the state of the service on this node. Raises :class:`ServiceError` if it is unknown."""
        job = self.add_own_checks()
        self._side_effects.clear()
        # An operation may begin or end during the probe, so a lock is searched for before it, and in doubt after.
        with self._host.take_turn(job):
            busy = self._find_lock()
            found = self._probe_locked(busy) if busy else None
        if found is None:
            found = self._probe_unlocked(job)
            if found.state != "running":
                with self._host.take_turn(job):
                    found = replace(found, busy=self._find_lock())
        self._is_end_expected = self._may_repair = False
        if found.busy:
            found = replace(found, busy=replace(found.busy, is_paused=found.state != "running"))
            found = self._assess(job, job.config, found)
        appeared = tuple(sorted({name for names in self._side_effects for name in names}))
        found = replace(found, side_effects=appeared if self._side_effects else None)
        found = replace(found, is_unflushed=self._host.unflushed.has(self._sid))
        if not job.target:
            return found
        # The master may have decided the move before the side effect was published.
        is_pinned = bool(list_unexplained(appeared, job.holds, job.unrelated))
        return self._add_local_data(replace(found, is_pinned=is_pinned))

    def add_own_checks(self) -> Job:
        """Return the job with the health checks that its running parts have brought along."""
        checks = dict(self._job.checks)
        with suppress(ServiceError):
            for part in self._host.list_parts(self._sid, self._job.config):
                if check := find_own_check(self._host.get_driver(part.sid), part):
                    checks.setdefault(WHOLE if part.sid == self._sid else part.sid.partition(":")[2], check)
        return self._job if checks == self._job.checks else replace(self._job, checks=checks)

    def add_holder(self, outcome: Outcome) -> Outcome:
        """Return the worker's outcome with its :attr:`Outcome.holder`. Raises :class:`ServiceError`."""
        if outcome.code not in {"success", "failed", "down"} or self._host.started.read(self._sid) is not None:
            return outcome
        with self._host.take_turn(self._job):
            holder = next((it.holder for it in self._read_registrations() if it.holder), "")
        # The master assigns the service to its holder, so that is a way off this node, too.
        return replace(outcome, holder=holder) if holder and self.flush(Flush(self._sid)) else outcome

    def _read_registrations(self) -> list[NodeTies]:
        parts = self._open(self._job.config).select(Registered)
        return [driver.read_registration(*part, self._job.released_by) for driver, part in parts]

    def _find_lock(self) -> Busy | None:
        if is_upgrading(self._host, self._job):
            return Busy(PACKAGE_UPGRADE)
        with suppress(ServiceError):  # an error counts as no lock, because starts and stops check again
            for driver, part in self._open(self._job.config).select(Lockable):
                if busy := driver.find_lock(*part, self._job.released_by):
                    return busy
        return None

    def _add_local_data(self, found: Observation) -> Observation:
        for registration in self._read_registrations():
            if registration.obstacle:
                self._host.report_problem(self._sid, MoveFailedError(registration.obstacle))
                return replace(found, has_local_data=True, is_pinned=True)
            if registration.has_local_data:
                return replace(found, has_local_data=True)
        return found

    def _probe_locked(self, busy: Busy) -> Observation:
        """Observe a service that is locked outside hacore. Nothing counts as a failure, and nothing is recorded."""
        state = "broken" if busy.is_paused else self._observe(self._job.config, Context()).state
        if state == "running":
            return Observation("running", busy=busy)
        has_ended = state == "stopped" and self._read_record() is None
        return Observation("stopped" if has_ended else "broken", busy=busy)

    def _probe_unlocked(self, job: Job) -> Observation:
        """Observe the service as it was started, and else as it is configured now; record what is found."""
        recorded = self._read_record()
        for config in possible_configs(job.config, recorded):
            with self._host.take_turn(job), self._explain_outdated(config):
                found = self._observe_with_retries(job, config, was_started=recorded is not None)
                observation = self._conclude(job, config, found, was_started=recorded is not None)
            replaces_record = recorded not in (None, split_config(config)[0])
            if observation.state == "running" or (observation.state == "broken" and not replaces_record):
                self._adopt(config, found)
                judged = self._assess(job, config, observation)
                return self._add_repair(config, found, judged) if self._sid in self._health.detached else judged
        return self._assess(job, job.config, Observation("stopped" if recorded is None else "broken"))

    def _observe_with_retries(self, job: Job, config: Config, *, was_started: bool) -> GroupJudgement:
        """Return the first verdict that is known, because a transient error must not put a service into state error."""
        context = Context(was_just_stopped=self._has_stopped and self._sid in self._silent)
        failures: list[GroupJudgement] = []
        while (found := self._observe(config, context)).state == "unknown":
            failures.append(found)
            if len(failures) == PROBE_TRIES or self._health.is_unhealthy(job):
                return next((it for it in reversed(failures) if not it.decisive.is_silent), found)
            self._host.report_problem(self._sid, ServiceError(found.decisive.explain()))
            self._host.pause(PROBE_RETRY_DELAY_S)
            if len(failures) == PROBE_TRIES - 1:  # only now, because an agent may seem to be missing for a moment
                context = context._replace(was_started=was_started or job.state == "watch")
        if not context.was_just_stopped:
            self._silent.discard(self._sid)
        return found

    def _observe(self, config: Config, context: Context) -> GroupJudgement:
        service = self._open(config)
        found = service.observe(context)
        if service.is_group:
            GroupRepair(service, self._health, self._job).observe(found)
        with suppress(ServiceError):  # what is published stays in force
            self._side_effects.append(service.update_side_effects(found))
        self.main_pids = found.list_main_pids()
        has_all_pids = len(self.main_pids) == len(service.parts)
        self.is_self_reporting = has_all_pids and service.works_while_alive and not self._job.checks
        self._processless = [WHOLE if sid == self._sid else sid for sid in found.list_processless()]
        return found

    def _conclude(self, job: Job, config: Config, found: GroupJudgement, *, was_started: bool) -> Observation:
        """Return the state for the worker's table. Raises :class:`ServiceError` if it is unknown."""
        if found.state == "running" or found.state == "stopped":  # noqa: PLR1714 - mypy needs this form
            return Observation(found.state)
        decisive = found.decisive
        problem = ServiceError(decisive.explain())
        if decisive.is_silent and (was_started or self._sid in self._silent):
            self._silent.add(self._sid)
        elif found.state == "unknown" and not self._health.is_unhealthy(job):
            raise problem
        observation = Observation("broken")
        if found.running and (found.state == "broken" or decisive.is_silent):
            service = self._open(config)
            position = service.core_ids.index(decisive.sid)
            observation = Observation("broken", decisive.sid, position > 0, running_members=found.running)
            was_tried = self._host.started.is_part_started(service.parts[found.position])
            if not was_tried and self._health.has_waited(job, service.core_ids, position):
                return replace(observation, failed_member="", next_member=decisive.sid)
        if not self._is_end_expected:
            self._host.report_problem(self._sid, problem)
        return observation

    def _assess(self, job: Job, config: Config, found: Observation) -> Observation:
        """Add the results of the health checks."""
        parts = []
        with suppress(ServiceError):  # a service whose configuration has become invalid must still be stopped
            parts = self._open(config).part_ids
        judged = self._health.assess(job, parts, found, self._host.read_clock_s(), self._processless)
        for part, health in self._health.report(self._sid).items():
            if health.state == UNHEALTHY and judged.state == "broken" and not health.is_detached:
                subject = self._sid if part == WHOLE else part
                problem = ServiceError(f"{subject}: health check failed: {health.reason}")
                self._host.report_problem(self._sid, problem)
        if self._is_current(config):
            return judged
        with suppress(ServiceError):
            if (changed := self._open(job.config)).is_group:
                self._health.record_new_parts(self._sid, [part for part in changed.part_ids if part not in parts])
        return replace(judged, is_repairable=False)  # a former part may belong to another service

    def _add_repair(self, config: Config, found: GroupJudgement, judged: Observation) -> Observation:
        """Observe the group as repairable if its core has not failed, and a detached part must stop or start."""
        if self._job.state not in {"started", "watch"} or not (judged.state == "running" or judged.next_member):
            return judged
        group = GroupRepair(self._open(config), self._health, self._job)
        group.adopt(found)
        if self._has_left_core_alone:  # a check may have passed meanwhile; the next job continues that start
            return Observation("running")
        if not self._may_repair:
            return judged
        self._repair, self._repair_config = group.plan(found), config
        if judged.state == "running" and any(self._repair):
            judged = replace(judged, state="broken", is_repairable=True, running_members=found.running)
        return replace(judged, failed_optional=() if self._job.follows_upgrade else self._repair.failed)

    def _adopt(self, config: Config, found: GroupJudgement) -> None:
        """Record a service that was found here as started, unless the disk has that record."""
        started, settings = self._host.started, split_config(config)[0]
        with suppress(ServiceError):
            if started.read(self._sid) == settings and started.is_saved(self._sid):
                return
        self._try(lambda: self._open(config).adopt(found))
        self._try(lambda: started.write(self._sid, settings))

    # ----------------------------------------------------------------------------------------------------- changes

    def start(self, request: Start) -> None:
        """Record the start, and start the service. A failure is reported, and shows in the next probe."""
        self._has_stopped = False
        self._health.forget(self._sid)
        if not self._try(lambda: self._prepare_start(request.config)):
            return
        # The record comes first, because a kill may follow.
        if not self._try(lambda: self._host.started.write(self._sid, split_config(request.config)[0])):
            self._host.started.remove(self._sid)
            return
        try:
            service = self._open(request.config)
            group = GroupRepair(service, self._health, self._job)
            service.start(find_last_to_start(self._job, service.core_ids), group.start)
        except ServiceError as problem:
            self._host.report_problem(self._sid, problem)
            if isinstance(problem, NotInstalledError | StartRefusedError):
                self._host.started.remove(self._sid)

    def _prepare_start(self, config: Config) -> None:
        service = self._open(config)
        self._host.require_current(part for part in service.parts if part.sid not in service.optional)
        for driver, part in service.select(Claiming):
            driver.claim(*part, self._job.released_by)

    def restart_parts(self, request: RestartMembers) -> None:
        """See :class:`RestartMembers`."""

        def restart() -> None:
            service = self._open(self._repair_config)
            group = GroupRepair(service, self._health, self._job)
            group.carry_out(self._repair)
            if not request.member:
                return
            affected = service.part_ids[service.part_ids.index(request.member) :]
            core = [part for part in affected if part in service.core_ids]
            self._host.require_current(part for part in service.parts if part.sid in core)
            self._health.prepare_stop(self._sid, (*affected, WHOLE))
            service.restart_parts(request.member, find_last_to_start(self._job, core), group.start)
            self._health.forget(self._sid, (*affected, WHOLE))

        self._has_stopped = False
        self._has_left_core_alone = not request.member
        self._try(restart)

    def stop(self, request: Stop) -> bool:
        """Stop the service, and return whether all of it has ended, and the barrier for its writes is passed."""

        def stop() -> None:
            config = with_timeouts_of(request.config, self._read_record())
            ports = self._host.list_server_ports()
            with self._explain_outdated(config):
                service = self._open(config)
                service.add_running_parts(request.config)
                service.stop(request.timeout_s)
            # The instance of a changed configuration may have been started by hand.
            if request.config not in ({}, config) and self._is_found(request.config):
                self._open(request.config).stop(request.timeout_s)
            if request.is_for_restart:
                pass_restart_barrier(self._host, self._job, config, ports)
            else:
                pass_full_barrier(self._host, self._job, ports)
            self._host.started.remove(self._sid)
            self._health.forget(self._sid)

        self._health.prepare_stop(self._sid)
        self._has_stopped = self._try(stop, is_requested=self._job.state in {"relocate", "request_stop"})
        return self._has_stopped

    def flush(self, _: Flush) -> bool:
        """See :class:`Flush`."""
        is_due = self._host.unflushed.has(self._sid)
        return not is_due or self._try(lambda: pass_full_barrier(self._host, self._job), is_requested=True)

    def _is_found(self, config: Config) -> bool:
        """Whether any part of the service is found. If that is unknown, the worker's next probe decides."""
        with suppress(ServiceError):
            return self._open(config).observe(Context()).state in {"running", "broken"}
        return False

    def unlock(self, request: AbortOperation | RemoveLock) -> bool:
        """End the operation that has locked the service, or remove its lock. Returns whether that succeeded."""

        def unlock() -> None:
            for driver, part in self._open(request.config).select(Lockable):
                driver.unlock(*part, isinstance(request, AbortOperation))

        return self._try(unlock)

    def migrate(self, request: Migrate) -> bool:
        """Move the service; return whether it has left. Raises :class:`ServiceError` if it may be on either node."""
        config = with_timeouts_of(request.config, self._read_record())
        if self._open(config).is_group or not isinstance(driver := self._host.get_driver(self._sid), Migratable):
            return False
        if not self.flush(Flush(self._sid)):  # an earlier instance may have left writes
            return False
        try:
            has_moved = driver.migrate(self._sid, config, request.target)
        except MoveFailedError as problem:
            self.failure = problem
            self._host.report_problem(self._sid, problem)
            return False
        if has_moved:
            self._host.started.remove(self._sid)
        return has_moved

    # ----------------------------------------------------------------------------------------------------- helpers

    def _open(self, config: Config) -> Service:
        service = Service(self._host, self._sid, config, self._job.holds, self._job.unrelated)
        if service.is_group:
            service.optional = select_optional(service.part_ids, self._job.optional_members)
            service.refused = self._health.list_refused(self._sid)
        return service

    def _is_current(self, config: Config) -> bool:
        return config == self._job.config or split_config(config)[0] == split_config(self._job.config)[0]

    def _read_record(self) -> Config | None:
        """Return the recorded configuration. An unreadable record counts as a start with the current one."""
        try:
            return self._host.started.read(self._sid)
        except ServiceError as problem:
            self._host.report_problem(self._sid, problem)
            return split_config(self._job.config)[0]

    @contextmanager
    def _explain_outdated(self, used: Config) -> Iterator[None]:
        """Add the way out to errors that no change of the current configuration can fix."""
        try:
            yield
        except ServiceError as problem:
            if self._is_current(used):
                raise
            raise ServiceError(
                f"{problem}; this is the configuration it was started with. If it does not run any more, "
                f"delete {self._host.started.locate(self._sid)}"
            ) from problem

    def _try(self, operation: Callable[[], None], *, is_requested: bool = False) -> bool:
        """Run an operation, report its failure, and return whether it succeeded."""
        try:
            operation()
        except ServiceError as problem:
            if is_requested:
                self.failure = problem
            self._host.report_problem(self._sid, problem)
            return False
        return True
