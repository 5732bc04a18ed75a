"""One part of a service: the code for the facts and actions of the part table."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from enum import Enum, auto
from functools import partial
from math import inf
from typing import Any, ClassVar, Literal, Protocol, TypeAlias

from msgspec import Struct
from msgspec.structs import replace

from hacore.core.daemons.assignments import is_check
from hacore.core.documents import checks
from hacore.core.evidence.observations import LinkDown, Observations, PendingStart, Report, Unknown
from hacore.core.evidence.verdicts import NO, Context, Judgement, judge
from hacore.core.operations.driver import (
    Config,
    Part,
    ServiceError,
    ServiceLoss,
    StartRefusedError,
)
from hacore.core.operations.part_stop import PartStop
from hacore.core.operations.service import Service
from hacore.core.protocol.job_requests import Job
from hacore.core.protocol.reasons import Cause, Reason
from hacore.core.protocol.service_results import WHOLE, Health, RunningAction
from hacore.core.protocol.state_machine import Evaluators, StateMachine, performs
from hacore.core.protocol.table import Action
from hacore.core.protocol.tables import part_table as protocol

PartAction: TypeAlias = Callable[[Part], object]

MONITOR_TRIES = 3
"""How many monitors in a row must lack a clear answer until that counts. The error may be transient."""
RETRY_S = 1.0
"""The pause between these tries."""
MONITOR_AGAIN_S = 5.0
"""How often the other parts are monitored while a worker waits for a slow one."""
EXPIRY_S = 15.0
"""For how long a monitor may run until its part is unknown."""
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


class PartHost(Protocol):
    """What a part needs of the LRM's ``Supervision``, which describes these names."""

    tables: Mapping[str, Any] | None
    outage_s: float

    def begin(self, task: PartTask) -> None: ...


class AllParts(Protocol):
    """What a part needs of its service's ``Supervisor``, which describes these names."""

    service: Service
    job: Job
    parts: list[PartMachine]
    checked_part: PartMachine | None
    request: PartsRequest | None
    actions: Mapping[str, PartAction]
    stop_limits_s: Mapping[str, float]
    stops: Mapping[str, PartStop]
    is_start_unfinished: bool
    has_start_timed_out: bool
    now_s: float

    @property
    def supervision(self) -> PartHost: ...
    @property
    def is_starting(self) -> bool: ...
    @property
    def is_ending(self) -> bool: ...
    @property
    def is_aborting(self) -> bool: ...
    def get_check(self, name: str) -> Health: ...
    def explain_unhealthy(self, name: str) -> ServiceError | None: ...
    def examine_failure(self, part: Part, problem: ServiceError) -> ServiceError: ...
    def report_problem(self, problem: Any) -> None: ...


class PartMachine(StateMachine):
    """One part in the table."""

    table = protocol.PART

    def __init__(self, supervisor: AllParts, part: Part) -> None:
        super().__init__(supervisor.supervision.tables)
        self.supervisor: AllParts = supervisor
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
        is_old_end = not (supervisor.request or supervisor.is_start_unfinished) and self._is_end_explained()
        if not (supervisor.is_ending or is_old_end):  # a stop of the whole service raises the problem
            if self.problem and self.state == "failed" and self.event != "refused":
                self.problem = supervisor.examine_failure(self.part, self.problem)
            supervisor.report_problem(self.problem)

    def _is_end_explained(self) -> bool:
        """Whether the part's end is known already, or its service was moved away without hacore."""
        job = self.supervisor.job
        return job.is_end_known or (job.wants_running and self.supervisor.service.has_left(job.released_by))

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
        return Health(state, detail=self.supervisor.service.host.make_public(reason))


_PUBLISHED_STATES = dict.fromkeys(("stopped", "launching", "starting"), checks.WAITING) | {"stopping": checks.STOPPING}
