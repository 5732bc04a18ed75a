"""Supervise all parts of a service, each of which is a :class:`PartMachine`.

Only the service's worker steps through the table, so nothing here needs a lock. The monitors, starts and stops are
:class:`PartTask` objects, which the host runs in the background. The worker waits for each start and stop. A monitor
that hangs may outlast it, and the next worker takes the answer.

An operator's stop or move aborts a start or a repair. No further part starts, and the timeout of a slow start action
expires early. The worker still waits for that task, so the tables see only a start that has failed.

A stop of the whole service may outlast its timeout while it works: see :class:`PartStop`. That excludes the cleanup
after a failure, and ends as soon as a recovery waits for the stop, or an operator sets a stop timeout.

The states are only a cache of the parts' records. They may be dropped at any time, because the host never runs two
tasks of one part at once.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Generator, Mapping
from contextlib import suppress
from itertools import pairwise
from math import inf
from typing import Any, TypeAlias, TypeVar

from msgspec.structs import replace

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents import checks
from hacore.core.evidence.health import HealthTracker
from hacore.core.evidence.observations import Unmonitored
from hacore.core.operations.driver import (
    Config,
    Part,
    ServiceError,
    get_duration_s,
    split_config,
)
from hacore.core.operations.part_stop import PartStop
from hacore.core.operations.service import Service
from hacore.core.protocol.job_requests import Job
from hacore.core.protocol.reasons import Cause
from hacore.core.protocol.requests import JSON, do_nothing
from hacore.core.protocol.service_results import WHOLE, Health, HoldState, RunningAction
from hacore.core.supervision.part_machine import RETRY_S, START_POLL_S, PartAction, PartMachine, PartsRequest, PartTask

A = TypeVar("A")
Waiting: TypeAlias = Generator[float, None, A]
"""An operation that waits for tasks. It yields how long the host may wait for the end of one, in seconds."""
PATIENCE_S = 2.0
"""For how long a probe waits for monitors on which its answer does not depend."""
START_WAIT_S = 15.0
"""For how long a worker waits for a start that is in progress, such as that of a unit. Later checks continue it."""


class Supervisor:
    """The parts of one service on one node, and the request on which the service's worker waits."""

    def __init__(self, supervision: Supervision, service: Service, job: Job) -> None:
        self.supervision = supervision
        self.service = service
        self.job = job
        self.parts: list[PartMachine] = []
        self.checked_part: PartMachine | None = None
        """The part that is restarted if the check of the whole service fails, so that the attached disks and addresses
        before it stay. Without one, all of the service is restarted."""
        self.request: PartsRequest | None = None
        self.actions: Mapping[str, PartAction] = {}
        """How the current request stops and starts a part, under the keys ``stop`` and ``start``."""
        self.stop_limits_s: Mapping[str, float] = {}
        """By part: the timeout of its stop in the current request."""
        self.stops: Mapping[str, PartStop] = {}
        """By part, during the stop of the whole service."""
        self.record_id = job.request_id
        """The request id in the service's record, under which reports are published. It may be newer than the job's."""
        self.is_start_unfinished = False
        """Whether a worker has started or repaired the service, and no probe has found all its parts running since."""
        self.has_start_timed_out = False
        """See the worker's fact START_TIMED_OUT."""
        self._published: Mapping[str, Health] = {}
        self._published_actions: list[tuple[str, RunningAction]] = []
        """The slow actions of the last report, each with the :attr:`record_id` of that time."""
        self.now_s = 0.0
        self.hold_states: Collection[HoldState] = ()
        """Those of the declared holds at the last probe, if all parts were running."""

    def assign(self, service: Service, job: Job) -> None:
        """Follow the service's parts. Those whose settings at a start are the same keep their states."""
        known = {part.part.sid: part for part in self.parts}
        is_new_job = job is not self.job
        self.service = service
        self.job = job
        if is_new_job:
            self.has_start_timed_out = False
        parts = []
        for part in service.parts:
            machine = known.get(part.sid)
            if machine is None or select_settings(machine.part) != select_settings(part):
                machine = self.supervision.make_part(self, part)
            machine.part = part
            if is_new_job:  # it needs evidence of its own
                machine.is_answered = False
                machine.was_tried = False
                machine.seen_s = -inf
                if machine.task and machine.task.is_done and machine.task.kind == "monitor":
                    machine.task = None
            parts.append(machine)
        self.parts = parts
        users = (later for earlier, later in pairwise(parts) if earlier.part.is_attached and not later.part.is_attached)
        self.checked_part = next(users, None)

    @property
    def has_ended(self) -> bool:
        """Whether all parts have ended. The proof of the other tables relies on this."""
        return all(part.has_ended for part in self.parts)

    @property
    def is_ending(self) -> bool:
        return self.request is PartsRequest.END

    @property
    def is_starting(self) -> bool:
        """Whether the current request is a start or a repair."""
        return self.request in {PartsRequest.RUN, PartsRequest.STOP_FAILED}

    @property
    def is_aborting(self) -> bool:
        """Whether an operator's stop or move waits for the current job."""
        return self.job.request_id in self.supervision.aborted_requests

    @property
    def is_self_reporting(self) -> bool:
        """Whether the service can fail only by the exit of a main process."""
        has_processes = all(part.last_seen.list_main_pids() for part in self.parts)
        return has_processes and self.service.works_while_alive and not (self.list_checks() or self.hold_states)

    @property
    def has_active_holds(self) -> bool:
        """Whether the declared holds show that the service works, even without a process."""
        return {*self.hold_states} - {HoldState.INTERMITTENT} == {HoldState.ACTIVE}

    @property
    def is_repairable(self) -> bool:
        """Whether a repair would leave any part running."""
        for part in self.parts:
            if part.is_up or not part.is_restorable:
                return part.is_up
        return False

    def find_failed(self) -> PartMachine | None:
        """Return the first part that the current job has found to have failed. Restorable parts count last."""
        failed = (
            part for part in self.parts if part.was_tried or (part.is_answered and part.state in {"failed", "stuck"})
        )
        return min(failed, key=lambda part: part.is_restorable, default=None)

    def examine_failure(self, part: Part, problem: ServiceError) -> ServiceError:
        """Return the part's problem with what the node shows of its cause. No requested stop or move waits for that."""
        if self.is_aborting or not self.job.wants_running:
            return problem
        reason = self.service.host.examine_failure(self.job, self.service.config, part, problem.reason)
        return problem if reason is problem.reason else ServiceError(reason)

    def report_problem(self, problem: Any) -> None:
        self.service.host.report_problem(self.job.sid, problem)

    # ---------------------------------------------------------------------------------------------------- requests

    def observe(self, *, is_hurried: bool) -> Waiting[None]:
        """Monitor all parts at once, until the state of the service is known, and no start delays a move.

        ``is_hurried``: a slow monitor matters only if it may show that the service has ended.
        """

        def is_awaited(part: PartMachine, waited_s: float) -> bool:
            if part.delays_move:
                return True
            is_decided = (is_hurried or self.find_failed()) and any(part.is_recorded for part in self.parts)
            return not part.is_answered and (waited_s < PATIENCE_S or not is_decided)

        yield from self._drive(is_awaited)

    def change(
        self, request: PartsRequest, stop_timeout_s: float | None = None, **actions: PartAction
    ) -> Waiting[None]:
        """Start and stop the parts with these :attr:`actions`, as far as the guards allow.

        ``stop_timeout_s`` is the time that the stops share, if they do not use their own timeouts.
        """

        def is_awaited(part: PartMachine, _: float) -> bool:
            if part.state == "starting" and not part.is_aborted:
                return not self.is_ending and self.now_s - part.acted_s < START_WAIT_S
            return part.state in {"launching", "stopping"} or not (part.is_answered or part.is_recorded)

        self.request = request
        self.actions = actions
        self.stop_limits_s = self.service.share_stop_timeout_s(stop_timeout_s)
        for part in self.parts:
            part.was_tried = False
        try:
            yield from self._drive(is_awaited)
        finally:
            self.request = None
            self.actions = {}

    def stop(self, timeout_s: float | None) -> Waiting[None]:
        """Stop all parts, and wait for what the service has declared. Raises :class:`ServiceError` if any is left.

        If a part cannot be stopped, the parts before it keep running, because it may still use them.
        """
        service = self.service
        shares_s = service.share_stop_timeout_s(timeout_s)
        began_s = service.host.read_clock_s()
        is_cleanup = self.job.wants_running and not self.job.restart
        may_extend = timeout_s is None and not (is_cleanup or self.job.has_failing_check)
        stops = {sid: PartStop(share_s, holds=self.job.holds) for sid, share_s in shares_s.items()}
        if may_extend:
            for member in service.parts:
                stops[member.sid].max_duration_s = _find_max_stop_s(member)

        def find_end_s() -> float:
            return began_s + sum(stop.timeout_s + stop.extension_s for stop in stops.values())

        self.stops = stops
        try:
            yield from self.change(
                PartsRequest.END, timeout_s, stop=lambda part: service.stop_part(part, stops[part.sid], find_end_s())
            )
        finally:
            self.stops = {}
        for part in reversed(self.parts):
            if not part.has_ended:
                raise part.problem or ServiceError(part.last_seen.explain())
        service.verify_stop(find_end_s())

    def limit_stops(self, duties: NodeDuties, *, is_awaited: bool) -> None:
        """Apply a stop timeout that was set during the stop, and end the extensions if a recovery waits."""
        if not (stops := self.stops):
            return
        limits_s = dict.fromkeys(stops, 0.0)
        if not is_awaited:
            limits_s = {}
            with suppress(ServiceError):  # an invalid change must not end a save
                parts = self.service.host.list_parts(self.job.sid, duties.resource_or_default(self.job.sid).config)
                limits_s = {part.sid: _find_max_stop_s(part) for part in parts}
        for sid, stop in stops.items():
            stop.max_duration_s = min(stop.max_duration_s, limits_s.get(sid, inf))

    def is_start_due(self) -> bool:
        """Whether a part has ended that waits for no earlier one, or whose later parts run without it."""
        return any(part.has_ended and (part.are_earlier_ready() or not part.have_later_ended()) for part in self.parts)

    def _drive(self, is_awaited: Callable[[PartMachine, float], bool]) -> Waiting[None]:
        """Step through the table until no row changes a state, and no part is awaited after the time so far."""
        began_s = self.service.host.read_clock_s()
        self.now_s = began_s
        self._follow_checks()  # first, so that the last failure of a changed or removed check restarts nothing
        while True:
            self.now_s = self.service.host.read_clock_s()
            has_changed = False
            for part in self.parts:
                has_changed |= part.advance()
                self._follow_checks()  # already now, because the next part may have to wait for this one's check
            for part in self.parts:
                part.monitor_if_due()
            if has_changed or any(part.task and part.task.is_done for part in self.parts):
                continue
            waited_s = self.now_s - began_s
            self._publish_action()
            if not any(is_awaited(part, waited_s) for part in self.parts):
                return
            # A report costs a write, so a start or a probe makes none unless it is slow.
            if self.is_ending or waited_s >= RETRY_S or self.find_failed():
                self._publish()
            is_starting = any(part.state == "starting" for part in self.parts)
            yield min(RETRY_S, START_POLL_S + waited_s / 10) if is_starting else RETRY_S / 2

    def _publish_action(self) -> None:
        """Publish that an action has become slow, was extended or has ended, or that a new request waits for it."""
        actions = [(self.record_id, action) for part in self.parts if (action := part.slow_action)]
        if actions != self._published_actions:
            self._published_actions = actions
            self._published = self.report()
            self.supervision.notify(self.job.sid)

    def _publish(self) -> None:
        if self.job.wants_running and (states := self.report()) != self._published:
            self._published = states
            self.supervision.notify(self.job.sid)

    # ----------------------------------------------------------------------------------------------- health checks

    def list_checks(self) -> dict[str, JSON]:
        """Return the settings of all checks, by part or WHOLE. A configured check replaces a part's own."""
        configured = self.job.checks
        found = {WHOLE: configured.get(WHOLE)}
        for part in self.parts:
            if part.part.sid == self.job.sid:
                if WHOLE not in configured:
                    found[part.name] = part.own_check
            elif not part.part.is_attached:  # its name may equal that of a member
                found[part.name] = configured.get(part.name.partition(":")[2], part.own_check)
        return {name: check for name, check in found.items() if check}

    def get_check(self, name: str) -> Health:
        """Return the result of the check of a part or WHOLE; its state is "" if no check runs."""
        return self.supervision.health.report(self.job.sid).get(name, Health(""))

    def explain_unhealthy(self, name: str) -> ServiceError | None:
        result = self.get_check(name)
        if result.state != checks.UNHEALTHY:
            return None
        return ServiceError(f"health check failed: {result.reason}", name or self.job.sid, code=Cause.UNHEALTHY)

    def _follow_checks(self) -> None:
        """Run the checks of the parts that are up. What is unhealthy stays so until a stop has succeeded."""
        wanted = {}
        for name, settings in self.list_checks().items():
            parts = [part for part in self.parts if name in {part.name, WHOLE}]
            if any(part.is_lost_address for part in (*parts, *parts[0].earlier)):
                continue  # the check may need that address, so it begins again
            is_up = all(part.is_up for part in parts) and not self.is_ending
            restarted = [self.checked_part] if name == WHOLE and self.checked_part else parts
            is_left = not any(part.has_ended for part in restarted)
            if self.job.wants_running and (is_up or (is_left and self.explain_unhealthy(name))):
                wanted[name] = settings
        self.supervision.health.follow(self.job.sid, wanted, self.now_s)

    def report(self) -> dict[str, Health]:
        """Return the state of each part, except those that run without a check."""
        states = self.supervision.health.report(self.job.sid)
        for part in self.parts:
            if not self.explain_unhealthy(part.name) and (health := part.describe()):
                states[part.name] = health
            elif Unmonitored() in part.last_seen.observations and not (WHOLE in states or self.has_active_holds):
                states.setdefault(part.name, Health(checks.UNMONITORED))
            if (action := part.slow_action) and part.name in states:
                states[part.name] = replace(states[part.name], action=action)
        if checks.has_unmonitored_part(states) and not any(self._can_show_life(part, states) for part in self.parts):
            states.setdefault(WHOLE, Health(checks.UNMONITORED))
        return states

    def _can_show_life(self, part: PartMachine, states: Mapping[str, Health]) -> bool:
        """Whether the part's monitor or health check is evidence that the service works."""
        if health := states.get(part.name):
            return health.state != checks.UNMONITORED
        return not self.service.is_passive(part.part)


def _find_max_stop_s(part: Part) -> float:
    """Return the stop timeout that an operator has set. Without one, only the part's own limit ends a working stop."""
    return get_duration_s(part.config, "stop_timeout_s", inf)


def select_settings(part: Part) -> tuple[str, Config]:
    """Return the id of the part, and those of its settings that take effect at a start."""
    return part.sid, split_config(part.config)[0]


class Supervision:
    """The supervisors of one LRM.

    ``begin`` has a task run in the background; see :meth:`PartTask.run`. ``notify`` gets each service whose
    :meth:`report` should be published before its worker ends.
    """

    # The simulator replaces these two.
    tables: Mapping[str, Any] | None = None
    make_part: Callable[[Supervisor, Part], PartMachine] = PartMachine

    def __init__(
        self, begin: Callable[[PartTask], None], health: HealthTracker, notify: Callable[[str], None] = do_nothing
    ) -> None:
        self.begin = begin
        self.health = health
        self.notify = notify
        self.outage_s = 0.0
        """For how long the link of a running address may be down until that is a failure."""
        self.services: dict[str, Supervisor] = {}
        """By service, unless all its parts had ended when its last worker did."""
        self.aborted_requests: Collection[str] = ()
        """The request ids of the running jobs whose starts must end. Only the LRM's thread replaces this."""
        self._awaited_requests: Collection[str] = ()
        """The request ids of the node's records for whose stop a recovery waits."""

    def supervise(self, service: Service, job: Job) -> Supervisor:
        """Return the supervisor of the job's service, with these parts."""
        supervisor = self.services.setdefault(job.sid, Supervisor(self, service, job))
        supervisor.assign(service, job)
        return supervisor

    def forget(self, sid: str) -> None:
        """Drop the states of the service's parts, and end its checks."""
        self.services.pop(sid, None)
        self.health.follow(sid, {}, 0.0)

    def follow(self, duties: NodeDuties, jobs: Collection[Job]) -> None:
        """Pass the current records on to these running jobs, and :meth:`retain` what is still needed."""
        # A dependent stays down until its stop has ended, even if the failed service already runs again.
        self._awaited_requests = {
            record.request_id
            for sid, record in duties.local_records
            if duties.is_awaited_by_recovery(sid)
            or (record.state == "request_stop" and record.request_id in self._awaited_requests)
        }
        aborted = set()
        for job in jobs:
            # An abort is final, because the stop is carried out even if an operator requests a start again.
            if job.request_id in self.aborted_requests or duties.must_abort_start(job.sid):
                aborted.add(job.request_id)
            if (supervisor := self.services.get(job.sid)) and (record := duties.status.services.get(job.sid)):
                supervisor.record_id = record.request_id
                supervisor.limit_stops(duties, is_awaited=record.request_id in self._awaited_requests)
        self.aborted_requests = aborted
        self.retain(duties, {job.sid for job in jobs})

    def retain(self, duties: NodeDuties | None, working: Collection[str] = ()) -> None:
        """End the checks that the duties do not call for, and forget the other services, unless they have a worker."""
        for sid in self.services.copy():
            if not (duties and (sid in working or duties.belongs_here(sid))):
                self.forget(sid)
            elif sid not in duties.monitored_services:
                self.health.follow(sid, {}, 0.0)

    def record_exit(self, sid: str) -> None:
        """Have the parts that have a main process monitored at once, because one of these may have exited."""
        if supervisor := self.services.get(sid):
            for part in supervisor.parts:
                part.may_have_exited = bool(part.last_seen.list_main_pids())

    def report(self, sid: str) -> dict[str, Health]:
        """Return :attr:`Outcome.health`. Any thread may call this."""
        supervisor = self.services.get(sid)
        return supervisor.report() if supervisor else {}
