"""A node with a scripted driver and clock, whose workers run in the test's thread."""

from __future__ import annotations

from collections.abc import Callable, Collection, Generator, Iterable
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from typing import Any

from hacore.core.daemons.worker import Worker, undetermined_outcome
from hacore.core.documents.checks import CheckResult
from hacore.core.evidence.health import HealthTracker, Monitor
from hacore.core.evidence.hold_rules import Activity
from hacore.core.evidence.observations import Leftover, Observations, PendingWrites, Report, Unknown
from hacore.core.evidence.side_effects import Footprint
from hacore.core.operations.driver import (
    Claiming,
    Config,
    Lockable,
    Migratable,
    Part,
    ServiceError,
    ServiceLoss,
    Starters,
    Uses,
)
from hacore.core.operations.host import ServerPorts
from hacore.core.operations.part_stop import PartStop
from hacore.core.protocol.job_requests import CanMigrate, Job, Outcome, Permit
from hacore.core.protocol.reasons import Reason
from hacore.core.protocol.requests import Handlers, run_requests
from hacore.core.protocol.round_requests import EmitEvent, RowFired
from hacore.core.protocol.service_results import Busy
from hacore.core.protocol.worker_requests import Flush, Migrate, Probe, RestartMembers, Start, Stop, StopMembers
from hacore.core.supervision.jobs import JobOperations
from hacore.core.supervision.part_machine import PartTask
from hacore.core.supervision.parts import Supervision, Waiting
from hacore.interlock.permits import Permits
from tests.support.permits import make_permit

RUNS, ABSENT, BROKEN = [Report("running")], [Report("stopped")], [Report("failed", "it has failed")]
ERROR, SILENT = [Report("error", "no idea")], [Report("silent", "timed out")]
PLAIN, GROUP = "ocf:db", "group:shop"
CHECK = {"command": "true", "retries": 1, "start_period_s": 0}
WHOLE_CHECK, DISK_CHECK, APP_CHECK = {"": CHECK}, {"disk": CHECK}, {"app": CHECK}
MAX_JOB_S = 300
START_TIMEOUT_S = 600.0


class Records:
    """Start records in memory."""

    def __init__(self) -> None:
        self.configs: dict[str, Config] = {}
        self.parts: set[str] = set()
        self.read, self.has, self.write = self.configs.get, self.configs.__contains__, self.configs.__setitem__
        self.remove: Callable[[str], object] = lambda sid: self.configs.pop(sid, None)
        self.is_saved = lambda _: True
        self.locate = lambda _: "its record"
        self.is_part_started = lambda part: part.sid in self.parts
        self.write_part = lambda part: self.parts.add(part.sid)
        self.remove_part = lambda part: self.parts.discard(part.sid)


class SideEffects:
    """A machine on which no start has a side effect. ``held`` is what is left of the declared things."""

    def __init__(self) -> None:
        self.held: dict[str, Leftover | Unknown] = {}
        self.activities: dict[str, Activity | Unknown] = {}
        self.footprints: dict[str, Footprint] = {}
        self.read = lambda part: self.footprints.get(part.sid, Footprint())
        self.write = lambda part, footprint: self.footprints.update({part.sid: footprint})
        self.read_all = self.footprints.values
        self.list_mounted_disks = set
        self.list_shareable = lambda _: ()
        self.observe_activity = lambda name, *_: self.activities.get(name, Activity())
        self.find_held = lambda names: {name: self.held[name] for name in names if name in self.held}


@Claiming.register
@Lockable.register
@Migratable.register
class ScriptedNode:
    """The host and the only driver of one service: GROUP with these members, or else PLAIN.

    An instance is named after its part, or after the setting ``name`` of that part.
    """

    stop_timeout_s, runs_commands, works_while_alive = 10.0, False, True
    is_restorable = False

    def __init__(self, *members: str, **shown: Observations) -> None:
        self.sid = GROUP if members else PLAIN
        self.config: dict[str, Any] = {"members": [*members]} if members else {}
        self.started, self.unflushed, self.side_effects = Records(), Records(), SideEffects()
        self.now_s = 0.0
        self.shown = shown
        """By instance: the answer of its monitor."""
        self.shown_unstarted: dict[str, Observations] = {}
        """By part: the answer where it is not expected to run, if that differs."""
        self.effects: dict[str, Callable[[], object]] = {}
        """By call, such as ``start db``: what happens in place of its usual effect."""
        self.durations_s: dict[str, float] = {}
        """By task, such as ``monitor db``. Its effect and its answer come at its end."""
        self.lock: Busy | None = None
        self.pending_writes = ""
        self.calls: list[str] = []
        self.stop_timeouts_s: list[float] = []
        self.last_stop = PartStop(0)
        """An effect may extend it, or record a kill in it, as a driver does."""
        self.tasks: list[PartTask] = []
        """All that the last job has begun."""
        self.problems: list[str] = []
        self.notices: list[dict[str, str]] = []
        self.events: list[str] = []
        self.part_events: list[EmitEvent] = []
        """Those of all operations on single parts."""
        self.failure: ServiceError | None = None
        self.restart_lrm()

    def restart_lrm(self) -> None:
        self.permits = Permits()
        self._due_s: dict[PartTask, float] = {}
        self.supervision = Supervision(self._begin, HealthTracker(lambda _: None), self._notify)

    # ------------------------------------------------------------------------------------------------ for the tests

    def run(self, state: str, permit: Permit | None = None, **more: Any) -> Outcome:
        """Run a job to its end, by default with the permit that it needs. The logs then have only its entries."""
        self.calls, self.tasks, self.problems, self.notices = [], [], [], []
        self.events = []
        host: Any = self
        job = Job("1", self.sid, state, {**self.config}, **more)
        operations = JobOperations(host, self.supervision, job, self.permits.accept(permit or make_permit(job)))
        handlers: Handlers = {
            Probe: operations.probe,
            Start: operations.start,
            RestartMembers: operations.start,
            StopMembers: operations.stop_members,
            Stop: operations.stop,
            Flush: operations.flush,
            Migrate: operations.migrate,
            EmitEvent: lambda request: self.events.append(request.event),
            **dict.fromkeys((RowFired, CanMigrate), bool),
        }
        answering = {kind: partial(self._answer, handler) for kind, handler in handlers.items()}
        try:
            outcome = run_requests(Worker("n1", job).work(), {**answering})
        except ServiceError as problem:
            self.report_problem(self.sid, problem)
            outcome = undetermined_outcome(job)
        self.failure = operations.failure
        return operations.finish(outcome)

    def answer(self, state: str, **more: Any) -> str:
        """Run a job, and return the code of its outcome."""
        return self.run(state, **more).code

    def work(self, state: str, **more: Any) -> tuple[str, str]:
        """Run a job, and return the code of its outcome and its :attr:`changes`."""
        return self.answer(state, **more), self.changes

    def launch(self, **more: Any) -> ScriptedNode:
        """Start the service, and return this node."""
        assert self.answer("started", **more) == "success"
        return self

    def show_after(self, call: str, **shown: Observations) -> None:
        """Make these answers of monitors the only effect of a call."""
        self.effects[call] = lambda: self.shown.update(shown)

    def make_fail(self, call: str, kind: type[Exception] = ServiceError) -> None:
        def fail() -> None:
            raise kind(f"{call} fails")

        self.effects[call] = fail

    def get_check(self, part: str) -> Monitor | None:
        return self.supervision.health.monitors.get(self.sid, {}).get(part and f"ocf:{part}")

    def end_check(self, part: str, outcome: Any) -> None:
        monitor = self.get_check(part)
        assert monitor
        monitor.record(CheckResult(outcome, "no page"), self.now_s)

    def list_tasks(self) -> list[str]:
        return [*map(_name_task, self.tasks)]

    @property
    def changes(self) -> str:
        """The starts and stops of the last job."""
        return ", ".join(call for call in self.calls if call.startswith(("start", "stop")))

    @property
    def states(self) -> dict[str, str]:
        """The published states of the parts, by name."""
        return {part.removeprefix("ocf:"): it.state for part, it in self.supervision.report(self.sid).items()}

    # ----------------------------------------------------------------------------------------------------- the tasks

    def _begin(self, task: PartTask) -> None:
        for earlier in [it for it in self._due_s if it.part == task.part]:
            assert earlier.kind == "monitor" != task.kind
            del self._due_s[earlier]
        self.tasks.append(task)
        self._due_s[task] = self.now_s + self.durations_s.get(_name_task(task), 0.01)

    def _answer(self, handler: Callable[[Any], object], request: object) -> object:
        answer = handler(request)
        return self.finish(answer) if isinstance(answer, Generator) else answer

    def finish(self, waiting: Waiting[Any]) -> Any:
        """Return the result of an operation, while the clock advances and the tasks end."""
        until_s = self.now_s + MAX_JOB_S
        try:
            while self.now_s < until_s:
                duration_s = next(waiting)
                assert 0.01 < duration_s <= 1
                self.pause(min([duration_s, *(due_s - self.now_s for due_s in self._due_s.values())]))
        except StopIteration as end:
            return end.value
        raise AssertionError("the worker does not end")

    def _notify(self, _: str) -> None:
        self.notices.append(self.states)

    # ------------------------------------------------------------------------------------------------------ the host

    def pause(self, duration_s: float) -> None:
        self.now_s += duration_s + 1e-6
        for task in [it for it, due_s in self._due_s.items() if due_s <= self.now_s or it.is_aborted]:
            del self._due_s[task]
            task.run()

    def read_clock_s(self) -> float:
        return self.now_s

    read_time_of_day_s = read_clock_s

    def find_start_timeout_s(self, _: Part) -> float:
        return START_TIMEOUT_S

    def list_parts(self, sid: str, config: Config) -> list[Part]:
        return [Part(f"ocf:{name}", config.get(name, {})) for name in config.get("members", ())] or [Part(sid, config)]

    def list_exclusive_uses(self, sid: str, _: Config) -> list[str]:
        return [sid]

    def get_driver(self, _: str) -> ScriptedNode:
        return self

    def observe_storage(self, _: str, __: Collection[int], *, skips_flush: bool = False) -> Observations:
        self.calls.append("barrier" if skips_flush else "flush")
        return [PendingWrites(self.pending_writes)]

    def list_server_ports(self) -> ServerPorts:
        return ()

    def observe_packages(self, _: str) -> None:
        return None

    def require_current(self, _: Iterable[Part]) -> None:
        self.effects.get("require_current", bool)()

    def require_storage(self, *_: object, **__: bool) -> None:
        """Find all storage mounted."""

    def set_mount_permission(self, *_: object, **__: bool) -> None:
        """Do nothing, because this node has no mount units."""

    def enter_stop(self, stop: PartStop) -> AbstractContextManager[None]:
        self.last_stop = stop
        return nullcontext()

    def emit(self, event: EmitEvent) -> None:
        self.part_events.append(event)

    def make_public(self, reason: Reason) -> Reason:
        return reason

    def examine_failure(self, _job: Job, _config: Config, _part: Part, reason: Reason) -> Reason:
        return reason

    def report_problem(self, _: str, problem: Exception) -> None:
        self.problems.append(str(problem))

    # ---------------------------------------------------------------------------------------------------- the driver

    def _call(self, verb: str, sid: str, config: Config, shown: Observations | None = None) -> str:
        """Log a call, let it take effect, and return the name of its instance."""
        name: str = config.get("name", sid.removeprefix("ocf:"))
        self.calls.append(f"{verb} {name}")
        if effect := self.effects.get(self.calls[-1]):
            effect()
        elif shown:
            self.shown[name] = shown
        return name

    def observe(self, sid: str, config: Config) -> Observations:
        return self.shown.get(self._call("monitor", sid, config), ABSENT)

    def observe_unstarted(self, sid: str, config: Config) -> Observations:
        observations = self.observe(sid, config)
        return self.shown_unstarted.get(sid.removeprefix("ocf:"), observations)

    def start(self, sid: str, config: Config) -> None:
        self._call("start", sid, config, RUNS)

    def stop(self, sid: str, config: Config, timeout_s: float) -> Observations:
        self.stop_timeouts_s.append(timeout_s)
        self._call("stop", sid, config, ABSENT)
        return ABSENT

    def migrate(self, sid: str, config: Config, _: str) -> bool:
        self._call("migrate", sid, config, ABSENT)
        return "migrate db" not in self.effects

    def claim(self, sid: str, config: Config, _: Collection[str]) -> None:
        self._call("claim", sid, config)

    def record_loss(self, sid: str, config: Config, loss: ServiceLoss) -> None:
        self._call("excuse" if loss is ServiceLoss.HOLD else "lose disk of", sid, config)

    def find_lock(self, *_: object) -> Busy | None:
        return self.lock

    def describe_uses(self, _: str, config: Config, /) -> Uses:
        return Uses(holds=config.get("holds", ()))

    def check_starters(self, *_: object) -> Starters:
        return Starters(())


def _name_task(task: PartTask) -> str:
    return f"{task.kind} {task.part.removeprefix('ocf:')}"
