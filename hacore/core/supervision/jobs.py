"""Answer the requests of a worker (:mod:`hacore.core.daemons.worker`): probe, start, stop, move and unlock its service.

The state of the service is a function of the states of its parts: see :meth:`JobOperations._conclude`.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Literal

from msgspec.structs import replace

from hacore.core.documents.disk_names import apply_corrections, list_corrections
from hacore.core.documents.late_mounts import advise_on_late_mount, describe_late_mount
from hacore.core.evidence.health import find_detection_s
from hacore.core.evidence.observations import Leftover, Report
from hacore.core.evidence.side_effects import list_unexplained
from hacore.core.evidence.verdicts import NO
from hacore.core.operations.driver import (
    Claiming,
    Config,
    Lockable,
    MoveFailedError,
    NodeTies,
    Part,
    Registered,
    ServiceError,
    StartRefusedError,
    split_config,
    with_timeouts_of,
)
from hacore.core.operations.hold_watch import HoldFindings, HoldWatch
from hacore.core.operations.host import ServerPorts, ServiceHost
from hacore.core.operations.release import finish_stop, make_receipt, move_away
from hacore.core.operations.service import Service, is_upgrading, require_end
from hacore.core.operations.write_barrier import pass_full_barrier, postpone_barrier
from hacore.core.protocol.job_requests import Job, Outcome
from hacore.core.protocol.service_results import NO_HOLDS, PACKAGE_UPGRADE, WHOLE, Busy, HoldsReport, StopKill
from hacore.core.protocol.worker_requests import (
    AbortOperation,
    Flush,
    Migrate,
    Observation,
    Probe,
    RemoveLock,
    RestartMembers,
    Start,
    Stop,
    StopMembers,
)
from hacore.core.supervision.part_machine import PartMachine, PartsRequest
from hacore.core.supervision.parts import Supervision, Supervisor, Waiting, select_settings
from hacore.interlock.permits import PermitUse

_LEAVING_JOBS = frozenset({"request_stop", "relocate"})


class JobOperations:
    """The operations of one worker. Those that wait for the tasks of parts are generators: see :data:`Waiting`."""

    def __init__(self, host: ServiceHost, supervision: Supervision, job: Job, permit: PermitUse) -> None:
        self._host = host
        self._supervision = supervision
        self._job = job
        self._permit = permit
        self._sid = job.sid
        self._has_changed = False
        """Whether this worker has started or stopped any part."""
        self._is_aborted = False
        """Whether an operator's stop or move has kept this worker from completing a start or a repair."""
        self._unstarted: set[str] = set()
        """The parts that were found before any change, although hacore had not started them."""
        self._stopped: set[str] = set()
        """The parts whose stop this worker has requested."""
        self._were_restorable: set[bool] = set()
        """For the parts whose start this worker has requested."""
        self._has_old_config = False
        """See :attr:`Outcome.has_old_config`."""
        self._kills: list[StopKill] = []
        self.failure: ServiceError | None = None
        """Why an operation has failed. Later probes find only the consequences."""

    # ------------------------------------------------------------------------------------------------------- probe

    def probe(self, _: Probe) -> Waiting[Observation]:
        """Return the state of the service on this node. Raises :class:`ServiceError` if it is unknown."""
        # An operation may begin or end during the probe, so a lock is searched for before it, and in doubt after.
        if busy := self._find_lock():
            found = self._probe_locked(busy)
        else:
            found = yield from self._probe_unlocked()
            busy = self._find_lock() if found.state != "running" else None
        if busy:
            self._supervision.forget(self._sid)  # the operation may stop and start any part
            found = replace(found, busy=replace(busy, is_paused=found.state != "running"))
        found = replace(found, is_unflushed=self._host.unflushed.has(self._sid), is_aborted=self._is_aborted)
        return self._add_ties(found) if self._job.target else found

    def finish(self, outcome: Outcome) -> Outcome:
        """Return the worker's outcome with the states of the parts. The job's other operations must have ended."""
        supervisor = self._supervision.services.get(self._sid)
        if supervisor and supervisor.has_ended:
            self._supervision.forget(self._sid)
        detection_s = find_detection_s(supervisor.list_checks().values()) if supervisor else 0.0
        unstarted = self._unstarted & self._stopped if self._job.wants_running else self._unstarted
        health = self._supervision.report(self._sid)
        return replace(
            outcome,
            health=health,
            detection_s=detection_s,
            unstarted_parts=tuple(sorted(unstarted)),
            has_only_restored=self._were_restorable == {True},
            has_old_config=self._has_old_config,
            kills=tuple(self._kills),
            receipt=make_receipt(self._host, self._job, self._permit),
        )

    def add_holder(self, outcome: Outcome) -> Outcome:
        """Return the worker's outcome with its :attr:`Outcome.holder`. Raises :class:`ServiceError`.

        A stopped service that was recovered is claimed now: the fenced node may return, and start what is left there.
        """
        if outcome.code not in {"success", "failed", "down"} or self._host.started.has(self._sid):
            return outcome
        registrations = self._read_registrations()
        is_left_behind = any(ties.is_left_behind for ties in registrations)
        if self._job.state in {"request_stop", "stopped"} and is_left_behind:
            for driver, part in self._open(self._job.config).select(Claiming):
                with suppress(ServiceError):  # the next check tries again
                    driver.claim(part.sid, part.config, self._job.released_by)
        holder = next((ties.holder for ties in registrations if ties.holder not in {"", self._job.target}), "")
        # The master assigns the service to its holder, so that is a way off this node, too.
        return replace(outcome, holder=holder) if holder and self.flush() else outcome

    def _read_registrations(self) -> list[NodeTies]:
        parts = self._open(self._job.config).select(Registered)
        return [driver.read_registration(part.sid, part.config, self._job.released_by) for driver, part in parts]

    def _find_lock(self) -> Busy | None:
        if is_upgrading(self._host, self._job):
            return Busy(PACKAGE_UPGRADE)
        with suppress(ServiceError):  # an error counts as no lock, because starts and stops check again
            for driver, part in self._open(self._job.config).select(Lockable):
                if busy := driver.find_lock(part.sid, part.config, self._job.released_by):
                    return busy
        return None

    def _add_ties(self, found: Observation) -> Observation:
        """Add what keeps the service or its data on this node."""
        registrations = self._read_registrations()
        if obstacle := next((registration.obstacle for registration in registrations if registration.obstacle), ""):
            self._host.report_problem(self._sid, MoveFailedError(obstacle, self._sid))
            return replace(found, has_local_data=True, is_pinned=True)
        # The master may have decided the move before the side effect was published.
        unexplained = list_unexplained(found.side_effects or (), self._job.holds, self._job.unrelated)
        is_pinned = bool(unexplained) or any(name in self._job.holds for name in found.holds.missing)
        return replace(
            found,
            has_local_data=any(registration.has_local_data for registration in registrations),
            is_pinned=is_pinned or self._report_late_mount(),
        )

    def _report_late_mount(self) -> bool:
        """Report a mount that prevents this move, and that the master has not considered; False if there is none."""
        job = self._job
        if job.tolerated_mounts is None:
            return False
        with suppress(ServiceError):  # a damaged footprint must not keep the service here
            service = self._open(self._select_config(job.config))
            late = service.footprints.list_late_mounts(service.parts)
            for name in list_unexplained(late, job.holds, (*job.unrelated, *job.tolerated_mounts)):
                text = describe_late_mount(name, [self._sid], "its node")
                advice = advise_on_late_mount(name, [self._sid])
                self._host.report_problem(self._sid, MoveFailedError(text, self._sid, advice=advice))
                return True
        return False

    def _probe_locked(self, busy: Busy) -> Observation:
        """Observe a service that is locked outside hacore. Nothing counts as a failure, and nothing is recorded."""
        if busy.is_paused:
            return Observation("broken")
        service = self._open(self._job.config)
        found = service.observe()
        states = {part.state for part in found}
        state: Literal["running", "stopped", "broken"] = "broken"
        if states == {"running"}:
            state = "running"
        elif states == {"stopped"} and not self._host.started.has(self._sid):
            state = "stopped"
        return Observation(state, side_effects=service.update_side_effects(found))

    def _probe_unlocked(self) -> Waiting[Observation]:
        """Observe the service as it was started, and else as it is configured now; record what is found."""
        if self._is_aborted and self._host.started.has(self._sid):
            # A stop follows, whatever the monitors would find. Until its end, side effects count as those of the start.
            return Observation("broken")
        job = self._job
        config = self._select_config(job.config)
        with self._explain_outdated(config):
            supervisor = self._supervise(config)
            was_started = self._host.started.has(self._sid)
            known_parts = {part.part.sid for part in supervisor.parts if part.is_recorded}
            yield from supervisor.observe(is_hurried=self._has_changed or job.state in _LEAVING_JOBS)
            holds = self._watch_holds(supervisor)
            found = self._conclude(supervisor)
        if found.state != "stopped":
            self._note_unstarted(supervisor, was_started=was_started)
            self._adopt(supervisor, config, known_parts)
        if job.config and not self._is_current(config) and self._has_taken_change(supervisor, found):
            self._host.started.write(self._sid, split_config(job.config)[0])
            return (yield from self._probe_unlocked())
        self._has_old_config = job.state == "new" and not self._is_current(config)
        is_expected_to_run = job.state == "watch" or (job.wants_running and self._has_changed)
        if is_expected_to_run and found.state != "running":
            found = replace(found, has_left=supervisor.service.has_left(job.released_by))
        side_effects = supervisor.service.update_side_effects([part.last_seen for part in supervisor.parts])
        starter = supervisor.service.footprints.find_undeclared_starter(side_effects or ())
        report = HoldsReport(holds.states, holds.is_adopted, starter) if holds.states or starter else NO_HOLDS
        return replace(
            found, side_effects=side_effects, holds=report, has_start_timed_out=supervisor.has_start_timed_out
        )

    def _watch_holds(self, supervisor: Supervisor) -> HoldFindings:
        """Examine the holds if all parts run, and let a part fail if one of them has ended."""
        holds = HoldFindings()
        if all(part.state == "running" for part in supervisor.parts):
            with suppress(ServiceError):  # a damaged footprint is no failure of the service
                watch = HoldWatch(supervisor.service)
                if self._job.state == "new":
                    watch.forget_run()
                holds = watch.examine(self._job.proposed_holds)
        supervisor.hold_states = [state for name, state in holds.states.items() if name in self._job.holds]
        for part in supervisor.parts:
            if part.part == holds.failed_part:
                part.record_answer([Report("failed", holds.failure)])
                part.advance()
        return holds

    def _has_taken_change(self, supervisor: Supervisor, found: Observation) -> bool:
        """Whether the changed configuration describes all that runs, so that it can replace the recorded one.

        That holds after a restart by hand, and if a start continues with the only members that were changed.
        It also holds if only the names of disks were corrected.
        """
        if found.state == "running" and self._is_only_renamed(supervisor.service.config):
            return True
        present = [select_settings(part.part) for part in supervisor.parts if part.last_seen.state != "stopped"]
        if not present:
            return self._find_states(self._job.config) == {"running"}
        return found.is_repairable and present == self._list_settings()[: len(present)]

    def _is_only_renamed(self, started: Config) -> bool:
        """Whether the current configuration differs only by stable names for the disks that the service uses."""
        corrections = list_corrections(self._sid, started, self._job.config)
        if not (corrections and self._is_current(apply_corrections(started, corrections))):
            return False
        return all(self._host.is_disk_in_use(found, name) for found, name in corrections.items())

    def _conclude(self, supervisor: Supervisor) -> Observation:
        """Return the state for the worker's table. Raises :class:`ServiceError` if it is unknown."""
        if supervisor.has_ended and (held := supervisor.service.observe_declared()):
            for part in supervisor.parts:
                part.record_answer(held)
                part.advance()
        if supervisor.has_ended:
            return Observation("broken" if self._host.started.has(self._sid) else "stopped")
        if failed := supervisor.find_failed():
            return self._conclude_failed(supervisor, failed)
        if unhealthy := supervisor.explain_unhealthy(WHOLE):
            supervisor.report_problem(supervisor.examine_failure(supervisor.parts[-1].part, unhealthy))
            return Observation("broken")
        if self._job.wants_running and not self._has_changed and supervisor.is_start_due():
            return Observation("broken", is_repairable=supervisor.is_repairable)
        if self._needs_stop(supervisor) or supervisor.parts[0].has_ended:
            return Observation("broken")
        return self._conclude_running(supervisor)

    def _conclude_failed(self, supervisor: Supervisor, failed: PartMachine) -> Observation:
        """Return the state of a service of which this part has failed."""
        is_repairable = supervisor.is_repairable
        # During the pause of a repair, the failed member may be the only one that was left running.
        is_paused = self._job.is_known_down and self._job.is_start_withheld
        member = failed.name if is_paused or any(part.is_up for part in supervisor.parts) else ""
        if is_repairable and failed.is_restorable and select_settings(failed.part) in self._list_settings():
            return Observation("broken", member, is_repairable=True, is_restorable=True)
        # After a change, all of the service restarts, because a former part may belong to another service.
        return Observation("broken", member, is_repairable and self._is_current(supervisor.service.config))

    def _conclude_running(self, supervisor: Supervisor) -> Observation:
        """Return the state of a service that counts as running, and note the end of its start."""
        if not all(part.is_up for part in supervisor.parts):
            return Observation("running", is_starting=True)
        completes_start = supervisor.is_start_unfinished
        supervisor.is_start_unfinished = False
        return Observation("running", completes_start=completes_start)

    def _needs_stop(self, supervisor: Supervisor) -> bool:
        """Whether a part is unknown, and a stop may end that. Raises :class:`ServiceError` if it may not."""
        unknown = [part for part in supervisor.parts if part.state == "unknown"]
        if self._has_changed and all(part.is_recorded for part in unknown):
            return False  # the outcome must show the repair of the other parts
        for part in unknown:
            # A part that hacore has started is left running. Any other is stopped before its start, so that one node
            # with a faulty agent does not keep the service down.
            # An agent that has not answered its monitor would not answer a stop either.
            has_agent_answered = any(isinstance(seen, Report) for seen in part.last_seen.observations)
            jobs = _LEAVING_JOBS if part.is_recorded else {*_LEAVING_JOBS, "started"}
            can_stop = part.is_recorded or has_agent_answered or not part.is_answered  # the stop awaits the answer
            if self._job.state not in jobs or not can_stop:
                raise ServiceError(part.last_seen.explain())
        return bool(unknown)

    def _note_unstarted(self, supervisor: Supervisor, *, was_started: bool) -> None:
        """Note the parts that something else has started. An agent that merely fails shows no such start."""
        # The record of a service that is kept stopped stems from an adoption for a stop that has not succeeded.
        if self._has_changed or (self._job.state != "stopped" and was_started):
            return
        seen = [part.last_seen for part in supervisor.parts]
        self._unstarted.update(part.sid for part in seen if part.is_present or part.has_held_resource)
        if not self._unstarted and any(isinstance(held, Leftover) for held in supervisor.service.observe_declared()):
            self._unstarted.add(self._sid)

    def _adopt(self, supervisor: Supervisor, config: Config, known_parts: Collection[str]) -> None:
        """Take over a service and those of its parts that were found here, unless the disk has had their records.

        ``known_parts`` have had a record before the probe.
        """
        started = self._host.started
        settings = split_config(config)[0]
        is_saved = False
        with suppress(ServiceError):
            is_saved = started.read(self._sid) == settings and started.is_saved(self._sid)
        for part in supervisor.parts:
            is_found = part.state in {"running", "starting"}
            if part.name == WHOLE:
                is_found = part.is_recorded or part.last_seen.ended.answer is NO
            if is_found and not (is_saved and part.part.sid in known_parts):
                self._try(supervisor.service.adopt, part.part)
                part.is_recorded = True
        # The record of a plain service is that of its part, which an unclear answer must not give.
        if not (supervisor.service.is_group or supervisor.parts[0].is_recorded):
            postpone_barrier(self._host, self._job, config)
        elif not is_saved:
            self._try(started.write, self._sid, settings)

    # ----------------------------------------------------------------------------------------------------- changes

    def start(self, request: Start) -> Waiting[None]:
        """Start the service, or for :class:`RestartMembers` repair it. A failure shows in the next probe."""
        self._has_changed = True
        supervisor = self._supervise(self._select_config(request.config))
        is_repair = isinstance(request, RestartMembers)
        supervisor.is_start_unfinished = True
        needs_barrier = is_repair and self._job.shared_storage
        ports = self._host.list_server_ports() if needs_barrier else None
        service = supervisor.service
        yield from supervisor.change(
            PartsRequest.RUN, stop=partial(self._stop_part, service), start=partial(self._start_part, service, ports)
        )
        self._is_aborted = supervisor.is_aborting and not all(part.has_completed_start for part in supervisor.parts)
        if not self._host.started.has(self._sid):  # it was refused, so no stop follows
            postpone_barrier(self._host, self._job, service.config)

    def stop_members(self, request: StopMembers) -> Waiting[None]:
        """See :class:`StopMembers`."""
        # This is not noted as a change, because the next probe must still find the start of these members due.
        supervisor = self._supervise(self._select_config(request.config))
        yield from supervisor.change(PartsRequest.STOP_FAILED, stop=partial(self._stop_part, supervisor.service))

    def _stop_part(self, service: Service, part: Part) -> None:
        self._stopped.add(part.sid)
        service.stop_part(part)

    def _start_part(self, service: Service, server_ports: ServerPorts | None, part: Part) -> None:
        """Start one part. ``server_ports`` is None unless writes of an earlier instance may still be on their way."""
        is_restorable = service.is_restorable(part)
        self._were_restorable.add(is_restorable)
        try:
            # Its former address or unit may belong to another service.
            if select_settings(part) not in self._list_settings():
                raise ServiceError(f"its change waits for `hacore restart {self._sid}`", part.sid)
            # An address writes nothing, and the connections that wait for it could not end without it.
            if server_ports is not None and not is_restorable:
                require_end(part.sid, self._host.observe_storage(self._sid, server_ports, skips_flush=True))
        except ServiceError as problem:
            raise StartRefusedError(problem.reason) from problem
        service.start_part(part, self._job.released_by)

    def stop(self, request: Stop) -> Waiting[bool]:
        """Stop the service, and return whether all of it has ended, and the barrier for its writes is passed."""
        self._has_changed = True
        self._stopped.update(self._unstarted)
        config = self._select_config(request.config)
        ports = self._host.list_server_ports()
        try:
            with self._explain_outdated(config):
                service = self._open(config)
                service.add_running_parts(request.config)
                yield from self._supervision.supervise(service, self._job).stop(request.timeout_s)
            # The instance of a changed configuration may have been started by hand.
            if request.config not in ({}, config) and self._find_states(request.config) & {"running", "broken"}:
                yield from self._supervise(request.config).stop(request.timeout_s)
            finish_stop(service, self._job, ports, is_for_restart=request.is_for_restart)
        except ServiceError as problem:
            self._report(problem)
            return False
        return True

    def flush(self, _: Flush | None = None) -> bool:
        """See :class:`Flush`."""
        return not self._host.unflushed.has(self._sid) or self._try(pass_full_barrier, self._host, self._job)

    def _find_states(self, config: Config) -> set[str]:
        """Return the states of the parts of a configuration that hacore has not started; none if it is invalid."""
        with suppress(ServiceError):
            return {part.state for part in self._open(config).observe()}
        return set()

    def unlock(self, request: AbortOperation | RemoveLock) -> bool:
        """End the operation that has locked the service, or remove its lock. Returns whether that succeeded."""
        is_abort = isinstance(request, AbortOperation)
        parts = self._open(request.config).select(Lockable)
        return all(self._try(driver.unlock, part.sid, part.config, is_abort) for driver, part in parts)

    def migrate(self, request: Migrate) -> bool:
        """Move the service; return whether it has left. Raises :class:`ServiceError` if it may be on either node."""
        service = self._open(self._select_config(request.config))
        if not self.flush():  # an earlier instance may have left writes
            return False
        self._supervision.forget(self._sid)  # the answers of its monitor do not outlast a migration
        try:
            return move_away(service, request.target)
        except MoveFailedError as problem:
            self._report(problem)
            return False

    # ----------------------------------------------------------------------------------------------------- helpers

    def _open(self, config: Config) -> Service:
        service = Service(self._host, self._sid, config, self._job.holds, self._job.unrelated)
        service.kills = self._kills
        service.permit = self._permit
        return service

    def _supervise(self, config: Config) -> Supervisor:
        return self._supervision.supervise(self._open(config), self._job)

    def _list_settings(self) -> list[tuple[str, Config]]:
        """Return the settings of each part by the current configuration."""
        return [*map(select_settings, self._open(self._job.config).parts)]

    def _is_current(self, config: Config) -> bool:
        return split_config(config)[0] == split_config(self._job.config)[0]

    def _select_config(self, current: Config) -> Config:
        """Return the configuration that the service was started with, but with the current timeouts.

        An unreadable record counts as a start with the job's configuration.
        """
        try:
            recorded = self._host.started.read(self._sid)
        except ServiceError as problem:
            self._host.report_problem(self._sid, problem)
            recorded = split_config(self._job.config)[0]
        return with_timeouts_of(current, recorded)

    @contextmanager
    def _explain_outdated(self, used: Config) -> Iterator[None]:
        """Add the way out to errors that no change of the current configuration can fix."""
        try:
            yield
        except ServiceError as problem:
            if self._is_current(used):
                raise
            text = f"{problem.reason.text}; this is the configuration it was started with"
            way_out = f"if it does not run any more, delete {self._host.started.locate(self._sid)}"
            advice = "; ".join(filter(None, (problem.reason.advice, way_out)))
            raise ServiceError(replace(problem.reason, text=text, advice=advice)) from problem

    def _try(self, operation: Callable[..., None], *arguments: object) -> bool:
        """Run an operation, report its failure, and return whether it succeeded."""
        try:
            operation(*arguments)
        except ServiceError as problem:
            self._report(problem)
            return False
        return True

    def _report(self, problem: ServiceError) -> None:
        self.failure = problem
        self._host.report_problem(self._sid, problem)
