"""Supervise the parts of a service: the code for the facts and actions of the part table.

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
from enum import Enum, auto
from functools import partial
from itertools import pairwise
from math import inf
from typing import Any, ClassVar, Literal, TypeAlias, TypeVar

from msgspec import Struct
from msgspec.structs import replace

from hacore.core.daemons.assignments import NodeDuties, is_check
from hacore.core.daemons.state_machine import Evaluators, StateMachine, performs
from hacore.core.documents import checks
from hacore.core.evidence.health import HealthTracker
from hacore.core.evidence.observations import LinkDown, Observations, PendingStart, Report, Unknown, Unmonitored
from hacore.core.evidence.verdicts import NO, Context, Judgement, judge
from hacore.core.operations.driver import (
    Config,
    Part,
    ServiceError,
    ServiceLoss,
    StartRefusedError,
    get_duration_s,
    split_config,
)
from hacore.core.operations.part_stop import PartStop
from hacore.core.operations.service import Service, require_end
from hacore.core.protocol.job_requests import Job
from hacore.core.protocol.reasons import Cause, Reason
from hacore.core.protocol.requests import JSON, do_nothing
from hacore.core.protocol.service_results import WHOLE, Health, HoldState, RunningAction
from hacore.core.protocol.table import Action
from hacore.core.protocol.tables import part_table as protocol

A = TypeVar("A")
Waiting: TypeAlias = Generator[float, None, A]
"""An operation that waits for tasks. It yields how long the host may wait for the end of one, in seconds."""
PartAction: TypeAlias = Callable[[Part], object]

MONITOR_TRIES = 3
"""How many monitors in a row must lack a clear answer until that counts. The error may be transient."""
RETRY_S = 1.0
"""The pause between these tries."""
MONITOR_AGAIN_S = 5.0
"""How often the other parts are monitored while a worker waits for a slow one."""
EXPIRY_S = 15.0
"""For how long a monitor may run until its part is unknown."""
PATIENCE_S = 2.0
"""For how long a probe waits for monitors on which its answer does not depend."""
START_WAIT_S = 15.0
"""For how long a worker waits for a start that is in progress, such as that of a unit. Later checks continue it."""
START_POLL_S = 0.1
SLOW_ACTION_S = 5.0
"""After this time a start or stop is published, and a start may be aborted. A quick one is better left to finish."""


class PartsRequest(Enum):
    """What a worker requests of the parts of its service."""

    RUN = auto()
    """A start or a repair."""
    STOP_FAILED = auto()
    """A repair that leaves its starts to a later job."""
    END = auto()
    """The stop of all parts."""


class PartTask(Struct, eq=False):
    """A monitor, start or stop of one part, from ``began_s`` by the node's clock."""

    job: Job
    part: str
    kind: Literal["monitor", "start", "stop"]
    work: Callable[[], Any]
    began_s: float
    is_routine: bool
    """Whether it may wait for its turn among the node's monitors, because nothing suggests a failure."""
    result: Any = None
    problem: ServiceError | None = None
    is_done: bool = False
    is_aborted: bool = False
    """Whether the host must end this start as its timeout would."""

    def run(self) -> None:
        """Do the work. The host calls this after the part's earlier task, which it cancels if that is a monitor."""
        try:
            self.result = self.work()
        except Exception as problem:  # whatever it is, the state of the part is unknown
            self.problem = problem if isinstance(problem, ServiceError) else ServiceError(repr(problem), self.part)
        self.is_done = True


class PartMachine(StateMachine):
    """One part in the table."""

    table = protocol.PART

    def __init__(self, supervisor: Supervisor, part: Part) -> None:
        super().__init__(supervisor.supervision.tables)
        self.supervisor: Supervisor = supervisor
        self.part = part
        self.is_recorded: bool = supervisor.service.is_recorded(part)
        self.task: PartTask | None = None
        self._action: RunningAction | None = None
        """Its start or stop, until that has ended. The start of a unit may outlast its task."""
        self._action_began_s = -inf
        self._was_task_aborted = False
        """Whether the task of its last action was ended early."""
        self.event: str = ""
        """That of this step: the state that a monitor has found, or the end of an action (done, failed, refused)."""
        self.last_seen = judge(part.sid, ())
        self.seen_s = self.acted_s = -inf
        """When its last monitor has answered, and when its last start or stop has ended."""
        self.unclear: list[Judgement] = []
        """The last answers, up to MONITOR_TRIES, if none of them was clear."""
        self.is_answered = False
        """Whether the current job has evidence: a monitor's answer, or the end of a stop or of a failed start."""
        self.may_have_exited = False
        self._link_down_s: float | None = None
        """Since when its monitor has been finding the link down, while the part still counts as running."""
        self.was_tried: bool = False
        """See the fact TRIED."""
        self.own_check: Config = {}
        """The health check that the running part has brought along."""
        self.problem: ServiceError | None = None
        """Why it has failed or is stuck, until it is started again."""

    @property
    def name(self) -> str:
        """Its key among health checks and reports."""
        return self.part.sid if self.supervisor.service.is_group else WHOLE

    @property
    def is_restorable(self) -> bool:
        return self.supervisor.service.is_restorable(self.part)

    @property
    def earlier(self) -> list[PartMachine]:
        return self.supervisor.parts[: self.supervisor.parts.index(self)]

    @property
    def has_ended(self) -> bool:
        return self.state == "stopped"

    @property
    def is_up(self) -> bool:
        """Whether it was found running, and no failure has been found since."""
        return self.state == "running" or (self.state == "unknown" and self.is_recorded)

    @property
    def delays_checks(self) -> bool:
        """Whether a failed health check must wait for its monitor, because a lost address may be the cause."""
        return not self.is_answered and self.is_restorable

    @property
    def is_lost_address(self) -> bool:
        """Whether it is restorable, and its monitor has found that it has failed, or that its link is down."""
        has_failed = self.state == "failed" and self.last_seen.state != "running"
        return self.is_restorable and (has_failed or self._link_down_s is not None)

    @property
    def slow_action(self) -> RunningAction | None:
        """Its start or stop, if that has been running for SLOW_ACTION_S."""
        elapsed_s = self.supervisor.now_s - self._action_began_s
        if self._action is None or elapsed_s < SLOW_ACTION_S:
            return None
        stop = self.supervisor.stops.get(self.part.sid)
        if stop is None or elapsed_s < stop.timeout_s or (limit_s := stop.own_limit_s) is None:
            return self._action
        shown_s = None if limit_s == inf else float(round(limit_s))
        return replace(self._action, limit_s=shown_s, exceeded_timeout_s=stop.timeout_s)

    @property
    def is_aborted(self) -> bool:
        """For a part that is being started: whether that must end now."""
        return self.supervisor.is_aborting and self.slow_action is not None

    @property
    def delays_move(self) -> bool:
        """Whether the job is a move that must wait for this part's start, which has outlasted an earlier worker."""
        supervisor = self.supervisor
        job = supervisor.job
        # A start may hang for the same reason for which a node check fails.
        if job.state != "relocate" or job.is_urgent or job.has_failing_check or supervisor.is_aborting:
            return False
        if self.state != "starting" or self._action is None or self._action.limit_s is None:
            return False
        is_pending = PendingStart() in self.last_seen.observations
        return is_pending and supervisor.now_s - self._action_began_s < self._action.limit_s

    @property
    def has_completed_start(self) -> bool:
        """Whether it is up, or its start has returned by itself and lacks only the answer of a monitor."""
        is_incomplete = self._was_task_aborted or PendingStart() in self.last_seen.observations
        return self.is_up or (self.state == "starting" and not is_incomplete)

    def _is_monitor_failing(self) -> bool:
        return len(self.unclear) == MONITOR_TRIES

    def are_earlier_ready(self) -> bool:
        return all(
            part.is_up and self.supervisor.get_check(part.name).state != checks.STARTING for part in self.earlier
        )

    def have_later_ended(self) -> bool:
        return all(part.has_ended for part in self.supervisor.parts[len(self.earlier) + 1 :])

    def _is_earlier_down(self) -> bool:
        return any(part.state in protocol.DOWN_STATES and not part.is_restorable for part in self.earlier)

    def _explain_unhealthy(self) -> ServiceError | None:
        """Return the failure of its own health check, or of the service's if this part is restarted for that."""
        supervisor = self.supervisor
        if self.is_up and any(part.delays_checks for part in supervisor.parts):
            return None
        if problem := supervisor.explain_unhealthy(self.name):
            return problem
        return supervisor.explain_unhealthy(WHOLE) if self is supervisor.checked_part else None

    def _is_overdue(self) -> bool:
        return self.task is not None and self.supervisor.now_s - self.task.began_s > EXPIRY_S

    def _is_start_overdue(self) -> bool:
        """Whether its start has reached its timeout. systemd may have an earlier one, so any long start counts."""
        if self._action is None or self._action.kind != "start":
            return False
        limit_s = min(self._action.limit_s or inf, checks.LONG_START_S)
        return self.supervisor.now_s - self._action_began_s >= limit_s

    evaluators: ClassVar[Evaluators[PartMachine]] = {
        protocol.SEEN_RUNNING: lambda part: part.event == "running",
        protocol.SEEN_STARTING: lambda part: part.event == "starting",
        protocol.SEEN_ABSENT: lambda part: part.event == "stopped",
        protocol.SEEN_BROKEN: lambda part: part.event == "broken",
        protocol.NO_ANSWER: lambda part: part.event == "unknown" or part._is_overdue(),
        protocol.MONITOR_FAILING: _is_monitor_failing,
        protocol.UNHEALTHY: _explain_unhealthy,
        protocol.RECORDED: lambda part: part.is_recorded,
        protocol.ACTION_DONE: lambda part: part.event == "done",
        protocol.ACTION_FAILED: lambda part: part.event == "failed",
        protocol.START_REFUSED: lambda part: part.event == "refused",
        protocol.RUN_REQUESTED: lambda part: part.supervisor.is_starting and not part.supervisor.is_aborting,
        protocol.STOPS_ONLY: lambda part: part.supervisor.request is PartsRequest.STOP_FAILED,
        protocol.END_REQUESTED: lambda part: part.supervisor.is_ending,
        protocol.EARLIER_READY: are_earlier_ready,
        protocol.EARLIER_DOWN: _is_earlier_down,
        protocol.RESTORABLE: lambda part: part.is_restorable,
        protocol.LATER_ENDED: have_later_ended,
        protocol.TRIED: lambda part: part.was_tried,
    }

    @performs(protocol.START_PART, protocol.STOP_PART)
    def _act(self, action: Action) -> None:
        kind = "start" if action == protocol.START_PART else "stop"
        if kind == "stop" and self._has_lost_disk():
            self.supervisor.service.record_loss(self.part, ServiceLoss.DISK)
        if kind == "stop" and self.last_seen.ended.answer is NO:  # a stop that fails halfway may hide that sign
            self.record()
        self._note_action(kind)
        self._begin(kind, self.supervisor.actions[kind])

    @performs(protocol.RECORD_PART)
    def record(self) -> None:
        """Let the part count as started."""
        if not self.is_recorded:
            self.supervisor.service.record_found(self.part)
            self.is_recorded = True

    def _has_lost_disk(self) -> bool:
        footprints = self.supervisor.service.footprints
        return any(part.state == "failed" and footprints.is_disk(part.part) for part in self.earlier)

    def _note_action(self, kind: str) -> None:
        supervisor = self.supervisor
        host = supervisor.service.host
        limit_s = host.find_start_timeout_s(self.part) if kind == "start" else supervisor.stop_limits_s[self.part.sid]
        self._action_began_s = supervisor.now_s
        self._action = RunningAction(kind, host.read_time_of_day_s(), limit_s)

    def _begin(self, kind: Any, work: PartAction, *, is_routine: bool = False) -> None:
        supervisor = self.supervisor
        self.task = PartTask(
            supervisor.job, self.part.sid, kind, partial(work, self.part), supervisor.now_s, is_routine
        )
        supervisor.supervision.begin(self.task)

    @performs(protocol.REPORT_FAILURE)
    def _report_failure(self) -> None:
        supervisor = self.supervisor
        if self.event not in {"failed", "refused"}:
            self.problem = self._explain_unhealthy() or ServiceError(self.last_seen.explain_failure())
        if self._is_start_overdue():
            supervisor.has_start_timed_out = True
        self.is_answered = True
        self.was_tried = self.state == "stuck" or not supervisor.is_ending  # a stop includes parts that fail meanwhile
        # A stop of the whole service raises the problem, and the end of a part after an upgrade is none.
        if not supervisor.is_ending and (supervisor.request or not supervisor.job.follows_upgrade):
            supervisor.report_problem(self.problem)

    # ------------------------------------------------------------------------------------------------------ events

    def advance(self) -> bool:
        """Take one step, with the result of the task if that has ended. Returns whether others may now take one."""
        was_awaited = self.delays_checks
        if (task := self.task) and task.is_done:
            self.task = None
            self.is_recorded = self.supervisor.service.is_recorded(self.part)
            if task.kind == "monitor":
                observations, self.own_check = task.result or ([Unknown(str(task.problem))], self.own_check)
                self.record_answer(observations)
            else:
                failure = "refused" if isinstance(task.problem, StartRefusedError) else "failed"
                self.event = failure if task.problem else "done"
                self.problem = task.problem or self.problem
                self.unclear = []
                self.seen_s = -inf
                self.is_answered = task.kind == "stop"
                self.acted_s = self.supervisor.now_s
                self._was_task_aborted = task.is_aborted
        before = self.state
        for _ in self.step():
            pass  # the only request is the notice of the row, which is not traced
        self.event = ""
        if self.state in {"launching", "running"}:
            self.problem = None
        if self.state not in {"launching", "starting", "stopping"}:
            self._action = None
        elif self._action is None:  # a monitor has found a start under way, such as that of an earlier LRM
            self._note_action("start")
        if self.task and self.state == "launching":
            self.task.is_aborted = self.is_aborted
        return self.state != before or was_awaited != self.delays_checks

    def record_answer(self, observations: Observations) -> None:
        """Make a monitor's observations the event of the next step."""
        supervisor = self.supervisor
        if self._is_outage_tolerated(observations):
            observations = [Report("running")]
        # An agent may seem to be missing for a moment. In a group, that is no reason to retry each later member.
        is_in_doubt = self.name == WHOLE and (len(self.unclear) < MONITOR_TRIES - 1 or supervisor.job.state == "watch")
        lacks_earlier = any(part.has_ended or part.last_seen.state == "stopped" for part in self.earlier)
        context = Context(self.is_recorded or is_in_doubt, lacks_earlier)
        seen = self.last_seen = judge(self.part.sid, observations, context)
        self.event = seen.state
        self.seen_s = supervisor.now_s
        self.unclear = [*self.unclear, seen][-MONITOR_TRIES:] if seen.state == "unknown" else []
        if len(self.unclear) == 1:
            supervisor.report_problem(ServiceError(seen.explain()))
        if seen.state == "running" and PendingStart() in seen.observations:
            self.event = "starting"
        elif self.is_recorded and self._is_monitor_failing() and all(seen.is_silent for seen in self.unclear):
            self.event = "broken"
        self.is_answered = self._is_monitor_failing() or not self.unclear

    def _is_outage_tolerated(self, observations: Observations) -> bool:
        """Whether the link of a running part is down, but not for ``outage_s`` yet. No restart would bring it back."""
        supervisor = self.supervisor
        since_s = supervisor.now_s if self._link_down_s is None else self._link_down_s
        is_brief = supervisor.now_s - since_s < supervisor.supervision.outage_s
        is_tolerated = is_brief and self.is_up and supervisor.job.wants_running and LinkDown() in observations
        self._link_down_s = since_s if is_tolerated else None
        return is_tolerated

    def monitor_if_due(self) -> None:
        """Begin a monitor if the job needs evidence, or if that has aged while the job waits for another part."""
        supervisor = self.supervisor
        # The agent of a part that has not started may fail without the parts before it, so their answers come first.
        pending = (not part.is_answered and (part.task or not part.is_recorded) for part in self.earlier)
        if self.task or (supervisor.is_ending if self.is_recorded else any(pending)):
            return
        is_suspect = self.may_have_exited or bool(self.unclear) or self.state == "starting"
        if self.unclear:
            interval_s = RETRY_S if not self.is_answered else MONITOR_AGAIN_S
        elif is_suspect or not self.is_answered:
            interval_s = START_POLL_S
        else:
            interval_s = MONITOR_AGAIN_S if self.is_up else inf
        if supervisor.now_s - self.seen_s > interval_s:
            self.may_have_exited = False
            self._begin("monitor", supervisor.service.monitor, is_routine=is_check(supervisor.job) and not is_suspect)

    def describe(self) -> Health | None:
        """Return its state for the LRM's status; None while it runs."""
        sid = self.part.sid
        state = checks.UNOBSERVED
        if self.state == "unknown" and (self.unclear or self._is_overdue()):  # otherwise a new LRM has just begun
            reason = self.last_seen.explain() if self.unclear else Reason(Cause.OTHER, sid, "its monitor is overdue")
        elif self.state == "running" and self.may_have_exited:
            reason = Reason(Cause.OTHER, sid, "a main process has exited")
        elif self.state == "running" and self._link_down_s is not None:
            reason = Reason(Cause.OTHER, sid, "its network link is down")
        elif problem := self.problem:
            state = checks.STUCK if self.state == "stuck" else checks.FAILED
            reason = problem.reason
        elif self.state == "unknown" and not self.is_recorded and self.name != WHOLE:
            return Health(checks.WAITING)  # a new LRM must not report a group as ready before it has found this member
        else:
            published = _PUBLISHED_STATES.get(self.state)
            return Health(published) if published else None
        reason = self.supervisor.service.host.make_public(reason)
        return Health(state, reason.describe_with_advice(sid), reason)


_PUBLISHED_STATES = dict.fromkeys(("stopped", "launching", "starting"), checks.WAITING) | {"stopping": checks.STOPPING}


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
        """Whether a worker has started the service, and no probe has found all its parts running since."""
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
        for later in service.parts[1:]:  # an earlier part, which still ran, may have started it again
            service.require_absence(later)
        if held := service.await_release(find_end_s()):
            require_end(service.sid, held)
        service.require_end_of_joint_holds()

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
