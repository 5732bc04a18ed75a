"""Supervise the parts of a service: the code for the facts and actions of the part table.

Only the service's worker steps through the table, so nothing here needs a lock. The monitors, starts and stops are
:class:`PartTask` objects, which the host runs in the background. The task of an optional part may outlast the worker,
and the next worker takes its result.

The states are only a cache of the parts' records. They may be dropped at any time, because the host never runs two
tasks of one part at once.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Generator, Mapping
from dataclasses import dataclass, replace
from functools import partial
from math import inf
from typing import Any, ClassVar, Literal, TypeAlias, TypeVar

from hacore.core.daemons.assignments import NodeDuties, is_check
from hacore.core.daemons.base import Evaluators, StateMachine, performs
from hacore.core.documents import checks
from hacore.core.documents.node_reports import shorten_reason
from hacore.core.evidence.health import HealthTracker
from hacore.core.evidence.observations import Observations, PendingStart, Report, Unknown, Unmonitored
from hacore.core.evidence.verdicts import Context, Judgement, judge
from hacore.core.operations.driver import Config, Part, ServiceError, StartRefusedError, split_config
from hacore.core.operations.service import Service, require_end
from hacore.core.protocol.durations import start_pause_s
from hacore.core.protocol.requests import JSON, WHOLE, Health, Job, RowFired
from hacore.core.protocol.tables import part_table as protocol

A = TypeVar("A")
Waiting: TypeAlias = Generator[float, None, A]
"""An operation that waits for tasks. It yields how long the host may wait for the end of one, in seconds."""

MONITOR_TRIES = 3
"""How many monitors in a row must lack a clear answer until that counts. The error may be transient."""
RETRY_S = 1.0
"""The pause between these tries."""
MONITOR_AGAIN_S = 5.0
"""How often the other parts are monitored while a worker waits for a slow one."""
EXPIRY_S = 15.0
"""For how long a monitor may run until its part is unknown."""
PATIENCE_S = 2.0
"""For how long a request waits for parts on which its answer does not depend."""
START_WAIT_S = 15.0
"""For how long a request waits for a start that is in progress, such as that of a unit. Later checks continue it."""
MIN_POLL_S = 0.1


@dataclass(eq=False)
class PartTask:
    """A monitor, start or stop of one part, from ``began_s`` by the node's clock."""

    job: Job
    part: str
    kind: Literal["monitor", "start", "stop"]
    work: Callable[[], Any]
    began_s: float
    is_routine: bool = False
    """Whether it may wait for its turn among the node's monitors, because nothing suggests a failure."""
    result: Any = None
    problem: ServiceError | None = None
    is_done: bool = False

    def run(self) -> None:
        """Do the work. The host calls this after the part's earlier task, which it cancels if that is a monitor."""
        try:
            self.result = self.work()
        except Exception as problem:  # whatever it is, the state of the part is unknown
            self.problem = problem if isinstance(problem, ServiceError) else ServiceError(f"{self.part}: {problem!r}")
        self.is_done = True


class PartMachine(StateMachine):
    """One part in the table. Its supervisor sets the inputs before each step."""

    table = protocol.PART

    def __init__(self, supervisor: Supervisor, part: Part) -> None:
        super().__init__(supervisor.supervision.tables)
        self.supervisor: Supervisor = supervisor
        self.part, self.sid = part, part.sid
        self.name = part.sid if supervisor.service.is_group else WHOLE
        """Its key among health checks and reports."""
        self.is_recorded: bool = supervisor.service.is_recorded(part)
        self.task: PartTask | None = None
        self.ended_task: PartTask | None = None
        """The start or stop whose end is the event of this step."""
        self.seen: Judgement | None = None
        """The answer of a monitor, if that is the event of this step."""
        self.last_seen: Judgement = judge(part.sid, [Unknown("it has not been monitored yet")])
        self.seen_s = -inf
        self.unclear: list[Judgement] = []
        """The last answers, up to MONITOR_TRIES, if none of them was clear."""
        self.is_answered = False
        """Whether the current job has evidence: a monitor's answer, or the end of a start or stop."""
        self.may_have_exited = False
        self.own_check: Config = {}
        """The health check that the running part has brought along."""
        self.problem: ServiceError | None = None
        """Why it has failed or is stuck, until it runs again."""
        self.attempts, self.attempt_s, self.retry_s = 0, -inf, -inf

    @property
    def is_optional(self) -> bool:
        return self.sid in self.supervisor.service.optional

    @property
    def has_ended(self) -> bool:
        return self.state in protocol.ENDED_STATES

    @property
    def is_up(self) -> bool:
        """Whether it was found running, and no failure has been found since."""
        return self.state == "running" or (self.state == "unknown" and self.is_recorded)

    @property
    def is_monitor_failing(self) -> bool:
        return len(self.unclear) == MONITOR_TRIES

    @property
    def has_agent_answered(self) -> bool:
        """Whether its last monitor has reached the part's agent. Otherwise a stop would not reach it either."""
        return any(isinstance(it, Report) for it in self.last_seen.observations)

    @property
    def check_state(self) -> str:
        return self.supervisor.health.get(self.name, Health("")).state

    def _has_seen(self, state: str) -> bool:
        return self.seen is not None and self.seen.state == state

    def _has_seen_start(self) -> bool:
        return self._has_seen("running") and PendingStart() in self.last_seen.observations

    def _has_seen_failure(self) -> bool:
        is_silent = self.is_recorded and self.is_monitor_failing and all(it.is_silent for it in self.unclear)
        return self._has_seen("broken") or (self._has_seen("unknown") and is_silent)

    def _is_overdue(self) -> bool:
        return self.task is not None and self.supervisor.now_s - self.task.began_s > EXPIRY_S

    def _is_paused(self) -> bool:
        # The worker stops a whole service whose start has failed, but leaves an optional part to this table.
        return self.supervisor.now_s < self.retry_s and not (self.is_optional and self.state == "failed")

    def _get_task_problem(self) -> ServiceError | None:
        return self.ended_task.problem if self.ended_task else None

    evaluators: ClassVar[Evaluators[PartMachine]] = {
        protocol.SEEN_RUNNING: lambda part: part._has_seen("running"),
        protocol.SEEN_STARTING: _has_seen_start,
        protocol.SEEN_ABSENT: lambda part: part._has_seen("stopped"),
        protocol.SEEN_BROKEN: _has_seen_failure,
        protocol.NO_ANSWER: lambda part: part._has_seen("unknown") or part._is_overdue(),
        protocol.MONITOR_FAILING: lambda part: part.is_monitor_failing,
        protocol.UNHEALTHY: lambda part: part.check_state == checks.UNHEALTHY,
        protocol.RECORDED: lambda part: part.is_recorded,
        protocol.ACTION_DONE: lambda part: part.ended_task and not part.ended_task.problem,
        protocol.ACTION_FAILED: _get_task_problem,
        protocol.START_REFUSED: lambda part: isinstance(part._get_task_problem(), StartRefusedError),
        protocol.RUN_REQUESTED: lambda part: part.supervisor.start_part,
        protocol.END_REQUESTED: lambda part: part.supervisor.is_ending,
        protocol.EARLIER_READY: lambda part: all(map(_is_ready, part.supervisor.list_earlier(part))),
        protocol.EARLIER_DOWN: lambda part: any(map(_is_down, part.supervisor.list_earlier(part))),
        protocol.LATER_ENDED: lambda part: part.supervisor.have_later_ended(part),
        protocol.PAUSED: _is_paused,
    }

    @performs(protocol.START_PART)
    def _start(self) -> None:
        self._begin("start", self.supervisor.start_part)

    @performs(protocol.STOP_PART)
    def _stop(self) -> None:
        self._begin("stop", self.supervisor.stop_part)

    def _begin(self, kind: Any, work: Callable[[Part], object] | None, *, is_routine: bool = False) -> None:
        assert work
        supervisor = self.supervisor
        self.task = PartTask(supervisor.job, self.sid, kind, partial(work, self.part), supervisor.now_s, is_routine)
        supervisor.supervision.begin(self.task)

    @performs(protocol.BEGIN_PAUSE)
    def _begin_pause(self) -> None:
        """Let an optional part pause as failed services do. The worker decides about another try of a required one."""
        job, now_s = self.supervisor.job, self.supervisor.now_s
        self.attempts = self.attempts + 1 if now_s - self.attempt_s <= 2 * job.max_start_pause_s else 1
        pause_s = max(RETRY_S, start_pause_s(job, self.attempts)) if self.is_optional else inf
        self.attempt_s, self.retry_s = now_s, now_s + pause_s

    @performs(protocol.COUNT_EXIT)
    def _count_exit(self) -> None:
        self.supervisor.exits.append(self)

    @performs(protocol.REPORT_PROBLEM)
    def _report_problem(self) -> None:
        text = self.last_seen.explain()
        if self.check_state == checks.UNHEALTHY:
            text = f"{self.sid}: health check failed: {self.supervisor.health[self.name].reason}"
        self.problem = self._get_task_problem() or ServiceError(text)
        # A stop of the whole service raises the problem, and the end of a part after an upgrade is none.
        if not self.supervisor.is_ending and (self.ended_task or not self.supervisor.job.follows_upgrade):
            self.supervisor.report_problem(self.problem)

    # ------------------------------------------------------------------------------------------------------ events

    def advance(self) -> bool:
        """Take one step, with the result of the task if that has ended. Returns whether the state has changed."""
        if (task := self.task) and task.is_done:
            self.task, self.is_recorded = None, self.supervisor.service.is_recorded(self.part)
            if task.kind == "monitor":
                observations, self.own_check = task.result or ([Unknown(str(task.problem))], self.own_check)
                self.record_answer(observations)
            else:
                self.ended_task, self.unclear, self.seen_s = task, [], -inf
                self.is_answered = task.kind == "stop" or task.problem is not None
        before = self.state
        for fired in self.step():
            assert isinstance(fired, RowFired)
            self.supervisor.supervision.record_row(fired)
        self.seen = self.ended_task = None
        if self.state == "running":
            self.problem = None
        if before == "starting" and self.attempt_s > -inf:
            self.supervisor.slowest_start_s = max(self.supervisor.slowest_start_s, self.seen_s - self.attempt_s)
        return self.state != before

    def record_answer(self, observations: Observations) -> None:
        """Make a monitor's observations the event of the next step."""
        supervisor = self.supervisor
        # An agent may seem to be missing for a moment. In a group, that is no reason to retry each later member.
        is_in_doubt = self.name == WHOLE and (len(self.unclear) < MONITOR_TRIES - 1 or supervisor.job.state == "watch")
        absent = (it.has_ended or it.last_seen.state == "stopped" for it in supervisor.list_earlier(self))
        lacks_prerequisites = self.state == "refused" or any(absent)
        seen = judge(self.sid, observations, Context(self.is_recorded or is_in_doubt, lacks_prerequisites))
        self.seen, self.last_seen, self.seen_s = seen, seen, supervisor.now_s
        self.unclear = [*self.unclear, seen][-MONITOR_TRIES:] if seen.state == "unknown" else []
        if len(self.unclear) == 1:
            supervisor.report_problem(ServiceError(seen.explain()))
        is_pending = supervisor.start_part and PendingStart() in seen.observations
        self.is_answered = self.is_monitor_failing or not (self.unclear or is_pending)

    def monitor_if_due(self) -> None:
        """Begin a monitor if the job needs evidence, or if that has aged while the job waits for another part."""
        supervisor, age_s = self.supervisor, self.supervisor.now_s - self.seen_s
        # The agent of a part that has not started may fail without the parts before it, so their answers come first.
        pending = (not it.is_answered and (it.task or not it.is_recorded) for it in supervisor.list_earlier(self))
        if self.task or (supervisor.is_ending if self.is_recorded else any(pending)):
            return
        if self.is_answered:
            is_due = not _is_down(self) and (self.may_have_exited or age_s >= MONITOR_AGAIN_S)
        else:
            is_due = age_s >= (RETRY_S if self.unclear else supervisor.poll_s)
        if is_due:
            is_suspect = self.may_have_exited or bool(self.unclear) or self.state == "starting"
            self.may_have_exited = False
            self._begin("monitor", supervisor.service.monitor, is_routine=is_check(supervisor.job) and not is_suspect)

    def describe(self) -> Health | None:
        """Return its state for the LRM's status; None while it runs."""
        state, reason = _PUBLISHED_STATES.get(self.state), ""
        # A required part that a new LRM monitors for the first time is covered by the outcome of that job.
        if self.state == "unknown" and (self.unclear or self.is_optional or self._is_overdue()):
            state, reason = checks.UNOBSERVED, self.last_seen.explain() if self.unclear else "its monitor is overdue"
        elif self.state == "running" and self.may_have_exited:
            state, reason = checks.UNOBSERVED, "a main process has exited"
        elif self.problem and self.state != "starting":
            state, reason = checks.STUCK if self.state == "stuck" else checks.FAILED, str(self.problem)
        return Health(state, shorten_reason(reason.removeprefix(f"{self.sid}: "))) if state else None


_PUBLISHED_STATES = dict.fromkeys(("stopped", "launching", "starting"), checks.WAITING) | {"stopping": checks.STOPPING}


def _is_ready(part: PartMachine) -> bool:
    return part.is_up and part.check_state != checks.STARTING


def _is_down(part: PartMachine) -> bool:
    return part.state in protocol.DOWN_STATES


class Supervisor:
    """The parts of one service on one node, and the request on which the service's worker waits."""

    def __init__(self, supervision: Supervision, service: Service, job: Job) -> None:
        self.supervision, self.service, self.job = supervision, service, job
        self.parts: list[PartMachine] = []
        self.new_parts: Collection[str] = ()
        """Those that the configuration has gained since the start. They wait for a restart."""
        self.start_part: Callable[[Part], None] | None = None
        self.stop_part: Callable[[Part], None] | None = None
        """The actions that the current request allows: both for a start or repair, the stop alone for a stop."""
        self.exits: list[PartMachine] = []
        """The parts that were found to have failed since the worker's last probe."""
        self.health: Mapping[str, Health] = {}
        self._published: Mapping[str, Health] = {}
        self.slowest_start_s = 0.0
        self.now_s = self._began_s = 0.0

    def assign(self, service: Service, job: Job) -> None:
        """Follow the service's parts. Those whose settings at a start are the same keep their states."""
        known = {part.sid: part for part in self.parts}
        is_new_job, self.service, self.job = job is not self.job, service, job
        parts = []
        for part in service.parts:
            machine = known.get(part.sid)
            if machine is None or split_config(machine.part.config)[0] != split_config(part.config)[0]:
                machine = self.supervision.adapt(PartMachine(self, part))
            machine.part = part
            parts.append(machine)
        self.parts = parts
        if is_new_job:
            self._published = self.supervision.report(job.sid)
            self.expire_answers()

    def expire_answers(self) -> None:
        """Record what has ended in the background, and require new evidence of each part."""
        self._read_inputs()
        for part in self.parts:
            if part.task:
                part.advance()
            part.is_answered, part.seen_s = False, -inf

    @property
    def required(self) -> list[PartMachine]:
        return [part for part in self.parts if not part.is_optional]

    @property
    def has_ended(self) -> bool:
        """Whether all parts have ended. The proof of the other tables relies on this."""
        return all(part.has_ended for part in self.parts)

    @property
    def is_ending(self) -> bool:
        return self.stop_part is not None and self.start_part is None

    @property
    def poll_s(self) -> float:
        """The interval of monitors while a start is in progress."""
        return min(RETRY_S, max(MIN_POLL_S, (self.now_s - self._began_s) / 10))

    @property
    def _is_patient(self) -> bool:
        return self.now_s - self._began_s < PATIENCE_S

    def list_earlier(self, part: PartMachine) -> list[PartMachine]:
        """Return the required parts before this one."""
        return [earlier for earlier in self.parts[: self.parts.index(part)] if not earlier.is_optional]

    def have_later_ended(self, part: PartMachine) -> bool:
        """See the fact LATER_ENDED."""
        left = [later for later in self.parts[self.parts.index(part) + 1 :] if not later.has_ended]
        if self.start_part and part.is_optional:  # no part depends on it
            return True
        if self.start_part and all(later.is_optional for later in left):
            return not self._is_patient or all(later.state in {"failed", "stuck"} for later in left)
        return not left

    def find_failed(self) -> PartMachine | None:
        """Return the first required part that the current job has found to have failed."""
        failed = (part for part in self.required if part.state in {"failed", "refused", "stuck"})
        return next((part for part in failed if part.is_answered or part.check_state == checks.UNHEALTHY), None)

    def report_problem(self, problem: ServiceError) -> None:
        self.service.host.report_problem(self.job.sid, problem)

    # ---------------------------------------------------------------------------------------------------- requests

    def observe(self, *, is_hurried: bool) -> Waiting[None]:
        """Monitor all parts at once, until the state of the service is known.

        ``is_hurried``: a slow monitor matters only if it may show that the service has ended.
        """

        def is_awaited(part: PartMachine) -> bool:
            may_be_stopped = not any(it.is_recorded for it in self.parts)
            is_decisive = not (part.is_optional or is_hurried or self.find_failed())
            return not part.is_answered and (self._is_patient or may_be_stopped or is_decisive)

        yield from self._drive(is_awaited)

    def change(self, stop_part: Callable[[Part], None], start_part: Callable[[Part], None] | None) -> Waiting[None]:
        """Stop all parts, or with ``start_part`` start and repair them, as far as the guards allow."""

        def is_awaited(part: PartMachine) -> bool:
            is_needed = self._is_patient or not (start_part and part.is_optional)
            if part.state == "starting":
                is_needed = is_needed and self.now_s - part.attempt_s < START_WAIT_S
            is_unanswered = not part.is_answered and (part.state == "starting" or not part.is_recorded)
            return is_needed and (is_unanswered or part.state in {"launching", "stopping"})

        self.stop_part, self.start_part = stop_part, start_part
        for part in self.parts:
            if self.is_ending:  # it tries each part once, whatever pause an optional one is in
                part.retry_s = -inf
        try:
            yield from self._drive(is_awaited)
        finally:
            self.stop_part = self.start_part = None
            for part in self.required:
                part.retry_s = -inf

    def stop(self, timeout_s: float | None) -> Waiting[None]:
        """Stop all parts, and wait for what the service has declared. Raises :class:`ServiceError` if any is left.

        If a part cannot be stopped, the parts before it keep running, because it may still use them.
        """
        service = self.service
        shares_s = service.share_stop_timeout_s(timeout_s)
        until_s = service.host.read_clock_s() + sum(shares_s.values())
        yield from self.change(lambda part: service.stop_part(part, shares_s[part.sid], until_s), None)
        for part in reversed(self.parts):
            if not part.has_ended:
                raise part.problem or ServiceError(part.last_seen.explain())
        if held := service.await_release(until_s):
            require_end(service.sid, held)

    def record_answers(self, observations: Observations) -> None:
        """Let each part take a step with these observations, in place of those of its monitor."""
        for part in self.parts:
            part.record_answer(observations)
            part.advance()

    def is_any_spared(self, failed: PartMachine | None = None) -> bool:
        """Whether a repair would leave alone, or not wait for, a part that may run: an earlier or an optional one."""
        earlier = self.list_earlier(failed) if failed else self.parts
        spared = (part for part in self.parts if part.is_optional or part in earlier)
        return any(part.is_recorded or part.state != "unknown" for part in spared if not part.has_ended)

    def is_change_due(self) -> bool:
        """Whether a repair would start or stop any part."""
        self.start_part, self._began_s = lambda _: None, -inf
        rows = [it.active_table.find_row(it.state, partial(_holds, it)) for it in self.parts]
        self.start_part = None
        return any(row.effect for row in rows)

    def _drive(self, is_awaited: Callable[[PartMachine], bool]) -> Waiting[None]:
        """Step through the table until no row changes a state, and no part is awaited."""
        self._began_s = self.service.host.read_clock_s()
        while True:
            self._read_inputs()
            has_changed = False
            for part in self.parts:
                has_changed |= part.advance()
                self._follow_checks()  # already now, because the next part may have to wait for this one's check
            for part in self.parts:
                part.monitor_if_due()
            if has_changed or any(part.task and part.task.is_done for part in self.parts):
                continue
            if not any(map(is_awaited, self.parts)):
                return
            self._publish_progress()
            yield self.poll_s if any(part.state == "starting" for part in self.parts) else RETRY_S

    def _publish_progress(self) -> None:
        """Report changed states before a wait. That costs a write, so a start or probe does it only if it is slow."""
        is_due = self.is_ending or self.now_s - self._began_s >= RETRY_S or any(it.problem for it in self.required)
        if (
            is_due
            and self.job.state in {"started", "watch"}
            and (states := self.report(self.health)) != self._published
        ):
            self._published = states
            self.supervision.notify(self.job.sid)

    def _read_inputs(self) -> None:
        self.now_s = self.service.host.read_clock_s()
        self.health = self.supervision.health.report(self.job.sid)

    # ----------------------------------------------------------------------------------------------- health checks

    def list_checks(self) -> dict[str, JSON]:
        """Return the settings of all checks, by part or WHOLE. A configured check replaces a part's own."""
        found = {part.name: self.job.checks.get(part.name.partition(":")[2], part.own_check) for part in self.parts}
        return {name: check for name, check in ({WHOLE: self.job.checks.get(WHOLE)} | found).items() if check}

    def _follow_checks(self) -> None:
        """Run the checks of the parts that are up. An unhealthy part stays so until it has ended: its stop may fail."""
        if not (self.job.checks or self.health or any(part.own_check for part in self.parts)):
            return
        wanted = {}
        configured = self.list_checks() if self.job.state in {"started", "watch"} else {}
        for name, settings in configured.items():
            parts = [part for part in self.parts if part.name == name] or self.required
            is_up = all(part.is_up for part in parts) and not self.is_ending
            is_unhealthy = self.health.get(name, Health("")).state == checks.UNHEALTHY
            if is_up or (is_unhealthy and not all(part.has_ended for part in parts)):
                wanted[name] = settings
        self.supervision.health.follow(self.job.sid, wanted, self.now_s)
        self._read_inputs()

    def report(self, results: Mapping[str, Health]) -> dict[str, Health]:
        """Return the state of each part, except those that run without a check. ``results`` are those of the checks."""
        states = dict(results) | dict.fromkeys(self.new_parts, Health(checks.WAITING, is_optional=True))
        for part in self.parts:
            health = results.get(part.name)
            if health is None or health.state != checks.UNHEALTHY or part.is_optional:
                health = part.describe() or health
            if health is None and WHOLE not in results and Unmonitored() in part.last_seen.observations:
                health = Health(checks.UNMONITORED)
            if health:
                states[part.name] = replace(health, is_optional=part.is_optional)
        return states


def _holds(part: PartMachine, fact: Any) -> bool:
    return bool(part.evaluators[fact](part))


class Supervision:
    """The supervisors of one LRM.

    ``begin`` has a task run in the background; see :meth:`PartTask.run`. ``notify`` gets each service whose
    :meth:`report` should be published before its worker ends.
    """

    tables: Mapping[str, Any] | None = None
    """Variants of the tables, for simulations."""

    def __init__(
        self, begin: Callable[[PartTask], None], health: HealthTracker, notify: Callable[[str], None] = lambda _: None
    ) -> None:
        self.begin, self.health, self.notify = begin, health, notify
        self.services: dict[str, Supervisor] = {}
        """By service, unless all its parts had ended when its last worker did."""

    def supervise(self, service: Service, job: Job) -> Supervisor:
        """Return the supervisor of the job's service, with these parts."""
        supervisor = self.services.get(job.sid) or Supervisor(self, service, job)
        supervisor.assign(service, job)
        self.services[job.sid] = supervisor
        return supervisor

    def forget(self, sid: str) -> None:
        """Drop the states of the service's parts, and end its checks."""
        self.services.pop(sid, None)
        self.health.follow(sid, {}, 0.0)

    def forget_all(self) -> None:
        self.services.clear()
        self.health.retain(())

    def retain(self, duties: NodeDuties, working: Collection[str]) -> None:
        """End the checks that the records no longer call for, and forget the former services that have no worker."""
        self.health.retain(duties.monitored_services)
        for sid in self.services.copy():
            if not (sid in working or duties.belongs_here(sid)):
                self.forget(sid)

    def list_main_pids(self, sid: str) -> list[int]:
        """Return the processes whose exit should cause :meth:`record_exit`."""
        return [pid for it in self._list_parts(sid) if it.state == "running" for pid in it.last_seen.list_main_pids()]

    def _list_parts(self, sid: str) -> list[PartMachine]:
        supervisor = self.services.get(sid)
        return supervisor.parts if supervisor else []

    def is_self_reporting(self, sid: str) -> bool:
        """Whether the service can fail only by the exit of one of these processes."""
        supervisor = self.services.get(sid)
        if supervisor is None or supervisor.list_checks() or not supervisor.service.works_while_alive:
            return False
        return len(self.list_main_pids(sid)) == len(supervisor.parts)

    def record_exit(self, sid: str) -> None:
        """Have the parts that have a main process monitored at once, because one of these may have exited."""
        for part in self._list_parts(sid):
            part.may_have_exited = bool(part.last_seen.list_main_pids())

    def report(self, sid: str) -> dict[str, Health]:
        """Return :attr:`Outcome.health`. Any thread may call this."""
        supervisor = self.services.get(sid)
        return supervisor.report(self.health.report(sid)) if supervisor else {}

    # The simulator overrides the following.

    def adapt(self, part: PartMachine) -> PartMachine:
        """Return the machine of a new part."""
        return part

    def record_row(self, fired: RowFired) -> None:
        """Observe that a row has fired."""
