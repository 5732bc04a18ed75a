"""Target faults at one row of a table.

Random faults seldom hit the moment in which a given row matters. So the first seeds are searched for target points:
moments in which a daemon takes the row, or in which all but one part of its guard hold. Each targeted run repeats such
a seed up to the target point, with other additional faults just before, at and after it.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import zip_longest
from random import Random
from typing import Any, cast

from hacore.core.protocol.catalog import TABLES, flatten
from hacore.core.protocol.heartbeats import heartbeat_key
from hacore.core.protocol.requests import Request
from hacore.core.protocol.round_requests import RowFired
from hacore.core.protocol.store_requests import Transact
from hacore.core.protocol.table import And, Table
from hacore_lab.sim.faults.fault_actions import COIN_FLIP
from hacore_lab.sim.faults.fault_injection import MEAN_FAULT_INTERVALS_S, SERVICES, FaultInjector, FaultRun
from hacore_lab.sim.node_state import Deferral, SimProcess
from hacore_lab.sim.simulator import Simulator
from tests.simulation.daemons.invariant_checker import InvariantChecker

TARGETED_FAULT_KINDS = (
    "hold",
    "hold",
    "delay",
    "delay",
    "pause",
    "kill",
    "cut",
    "lost_answers",
    "refusal",
    "power",
    "remove",
    "remove",
)
"""The kinds of faults that are injected at the target point, and mostly around it."""
WRITES_TO_WAIT_FOR = (1, 1, 2, 4, 8, 16, 32)
"""How many writes a process or a write is delayed for: most races depend on what is written between two steps."""
HIT_TARGET_PROBABILITY = 0.7
NO_EXTRA_FAULT_PROBABILITY = 0.2
"""The probability of no additional fault: a changed row may fail as soon as it is taken."""
MAX_DELAY_S = 15.0
"""The maximum delay of a process or a write, and the time that a run continues after the target point."""
MAX_SEEDS_SCANNED, MAX_TARGET_SEEDS, SCAN_DURATION_S = 100, 10, 20.0
"""How many seeds are searched at most, how many with target points are enough, and for how long each is run."""


@dataclass(frozen=True)
class TargetPoint:
    """A moment of a seed in which the row matters."""

    seed: int
    at_s: float
    actor: str
    """The daemon that takes the step, such as ``n1/lrm``."""
    row: str
    """The row that the daemon takes at this point."""
    subject: str
    """The service or node that the row is applied to, for a table of the master or of a worker."""
    is_exact: bool
    """Whether the daemon takes the targeted row itself."""


class TargetFinder(FaultInjector):
    """Records the target points of a row."""

    def __init__(self, sim: Simulator, fault_kinds: Sequence[str], keep: Collection[str] | None, row: str) -> None:
        super().__init__(sim, fault_kinds, keep)
        table = _find_table(row)
        self.table, self.row, self.targets = table.name, table.by_id[row], list[TargetPoint]()
        self._conjuncts = flatten(self.row.guard, And)
        self._adjacent_rows = {other.id for other in table.rows if self.row.state in {other.state, other.target}}

    def _before_request(self, process: SimProcess, request: Request[Any]) -> None:
        if isinstance(request, RowFired):
            seed, now = self.sim.seed, self.sim.now
            for row, subject in self._find_relevant_rows(process, request):
                point = TargetPoint(seed, now, process.actor, request.row, subject, is_exact=row == self.row.id)
                self.targets.append(point)
        super()._before_request(process, request)

    def _find_relevant_rows(self, process: SimProcess, request: RowFired) -> Iterator[tuple[str, str]]:
        """Yield the rows taken where the targeted row matters, each with its subject.

        A row of one of the master's tables matters where a subject enters or leaves the row's state.
        """
        if process.machine.active_table.name != self.table:
            yield from (
                (decision.row, decision.subject)
                for decision in request.decisions
                if decision.row in self._adjacent_rows
            )
        elif request.state == self.row.state:
            missing = sum(not part.holds(lambda fact: fact.name in request.facts) for part in self._conjuncts)
            if missing <= 1:
                yield request.row, process.machine.job.sid if process.kind == "worker" else ""


@dataclass
class WriteTrigger:
    """Runs an action after a number of writes by any process."""

    writes_left: int
    action: Callable[[], None]


class TargetedFaultInjector(FaultInjector):
    """Injects additional faults at a target point. ``variation`` determines which."""

    def __init__(
        self,
        sim: Simulator,
        fault_kinds: Sequence[str],
        keep: Collection[str] | None,
        target: TargetPoint,
        variation: int,
    ) -> None:
        super().__init__(sim, fault_kinds, keep)
        sim.checker = InvariantChecker(sim)
        self.target, self.target_rng = (
            target,
            Random(f"{target.seed} {target.at_s} {target.actor} {target.subject} {variation}"),
        )
        self._extra_actions = {
            "hold": self._pause_for_writes,
            "delay": self._delay_write,
            "remove": self._remove_service,
        }
        """Separate from ``actions``, from which fault phases choose, so that they choose as in the original run."""
        self._targeted_count, self._hit_probability = 0, 0.0
        self._target_actions: list[Callable[[], None]] = []
        """The faults to inject at the target point."""
        self._write_triggers: list[WriteTrigger] = []

    def start_faults(self, duration_s: float) -> float:
        """Add one fault at the target point and up to two around it, or none, to those of the original run."""
        idle_s = super().start_faults(duration_s)
        rng = self.target_rng
        if rng.random() < NO_EXTRA_FAULT_PROBABILITY:
            return idle_s
        self._target_actions = [self._prepare(rng.choice(TARGETED_FAULT_KINDS), 1.0)]
        for _ in range(rng.choice([0, 1, 2])):
            offset_s = rng.choice([-3 * rng.random(), rng.random() / 20, rng.random(), 8 * rng.random()])
            inject = self._prepare(
                rng.choice(TARGETED_FAULT_KINDS if rng.random() < COIN_FLIP else self.active_kinds),
                HIT_TARGET_PROBABILITY,
            )
            self.sim.schedule(max(0.0, self.target.at_s + offset_s - self.sim.now), inject)
        return idle_s

    def _prepare(self, kind: str, hit_probability: float) -> Callable[[], None]:
        """Return a function that injects a fault, which hits the target with this probability."""
        self._targeted_count += 1
        return partial(
            self.inject,
            f"targeted {self._targeted_count}",
            Random(self.target_rng.random()),
            partial(self._run_targeted, kind, hit_probability),
        )

    def _run_targeted(self, kind: str, hit_probability: float) -> str:
        self._hit_probability = hit_probability
        try:
            return (self.actions | self._extra_actions)[kind]()
        finally:
            self._hit_probability = 0.0

    def _before_request(self, process: SimProcess, request: Request[Any]) -> None:
        if self._write_triggers and isinstance(request, Transact) and not _is_heartbeat(process, request):
            self._count_write()
        if self._target_actions and isinstance(request, RowFired) and self._is_target(process, request):
            actions, self._target_actions = self._target_actions, []
            for inject in actions:
                inject()
            self.fault_interval_s = min(MEAN_FAULT_INTERVALS_S)
        super()._before_request(process, request)

    def _is_target(self, process: SimProcess, request: RowFired) -> bool:
        point, now = self.target, self.sim.now
        return process.actor == point.actor and (now > point.at_s or (now == point.at_s and request.row == point.row))

    # ------------------------------------------------------------------------------------------- choice of the target

    def _hits_target(self) -> bool:
        return self._hit_probability > 0 and self.rng.random() < self._hit_probability

    def _pick_process(self) -> SimProcess | None:
        name, kind = self.target.actor.split("/")
        return self.sim.nodes[name].daemons.get(kind) if self._hits_target() else super()._pick_process()

    def _pick_node(self) -> str:
        if not self._hits_target():
            return super()._pick_node()
        record = self.status.get("services", {}).get(self.target.subject, {})
        related = {self.target.subject, record.get("node"), record.get("target")}
        return self.rng.choice(
            [name for name in self.sim.nodes if name in related] or [self.target.actor.split("/")[0]]
        )

    def _pick_sid(self) -> str:
        subject = self.target.subject
        return subject if subject in self.resources and self._hits_target() else super()._pick_sid()

    def _pick_extra_sid(self) -> str:
        sids = [self.target.subject, *sorted(self.sim.nodes[self.target.actor.split("/")[0]].running)]
        known = [sid for sid in sids if sid in self.resources]
        return self.rng.choice(known) if known and self._hits_target() else super()._pick_extra_sid()

    # -------------------------------------------------------------------------------------------- additional faults

    def _pause_for_writes(self) -> str:
        """Pause a process until others have written, so that it continues just after a change."""
        process = self._pick_process()
        if not process or process.paused:
            return ""
        times = self.rng.choice(WRITES_TO_WAIT_FOR)
        self.sim.pause(process, MAX_DELAY_S)
        self._run_after_writes(times, partial(self.sim.resume, process))
        return f"{process} is paused until others have written {times} times"

    def _delay_write(self) -> str:
        """Delay the next write of a process until others have written. The process receives no answer."""
        process = self._pick_process()
        if not process:
            return ""
        times = self.rng.choice(WRITES_TO_WAIT_FOR)

        def defer(writer: SimProcess, request: Transact) -> Deferral | None:
            if writer is not process or _is_heartbeat(writer, request):
                return None
            self.sim.defer_write = lambda _, __: None
            return partial(self._run_after_writes, times)

        self.sim.defer_write = defer
        return f"the next write of {process} is delayed until others have written {times} times"

    def _run_after_writes(self, writes: int, action: Callable[[], None]) -> None:
        self._write_triggers.append(WriteTrigger(writes, action))

    def _count_write(self) -> None:
        """Count a write, and run the actions that were waiting for it."""
        for trigger in self._write_triggers:
            trigger.writes_left -= 1
            if not trigger.writes_left:
                self.sim.schedule(self.rng.uniform(0, 0.03), trigger.action)
        self._write_triggers = [trigger for trigger in self._write_triggers if trigger.writes_left > 0]

    def _remove_service(self) -> str:
        """Remove a service from the configuration. If it is running, the operator has to stop it manually."""
        sid = self._pick_extra_sid()
        if sid not in self.resources:
            return ""
        self.configure(sid, None)
        self._left_running.add(sid)
        self.sim.schedule(self.rng.uniform(15, 25), partial(self._stop_manually, sid))
        return f"an operator removes {sid}, and stops it manually later"

    def _stop_manually(self, sid: str) -> None:
        self._left_running.discard(sid)
        for node in self.sim.nodes.values():
            node.running.discard(sid)


def _is_heartbeat(process: SimProcess, request: Transact) -> bool:
    return all(key.startswith(heartbeat_key(process.node.name)) for key in request.writes)


def _find_table(row: str) -> Table:
    """Return the table that contains a row. Raises LookupError."""
    for table in TABLES.values():
        if row in table.by_id:
            return table
    raise LookupError(f"there is no row '{row}': see hacore protocol tables")


def find_targets(row: str, services: Mapping[str, str] = SERVICES, **options: Any) -> list[list[TargetPoint]]:
    """Search the first seeds for target points, and return one list per seed.

    A seed in which the row itself is taken has a second list, with only these points.
    """
    near: list[list[TargetPoint]] = []
    taken: list[list[TargetPoint]] = []
    for seed in range(MAX_SEEDS_SCANNED):
        finder = partial(TargetFinder, row=row)
        run = FaultRun(seed, services, SCAN_DURATION_S, make_injector=finder, checks_operation=False, **options)
        run.run(converge=False)
        found = cast(TargetFinder, run.injector).targets
        near += [found] if found else []
        taken += [[point for point in found if point.is_exact]] if any(point.is_exact for point in found) else []
        if len(taken) == MAX_TARGET_SEEDS:
            break
    count = max(len(taken), min(len(near), MAX_TARGET_SEEDS))
    return [points for pair in zip_longest(taken[:count], near[:count]) for points in pair if points]


def make_targeted_run(
    targets: list[list[TargetPoint]], number: int, services: Mapping[str, str] = SERVICES, **options: Any
) -> FaultRun:
    """Return the targeted run of this number. It uses the seeds in turn, and a random target point of the seed."""
    rng, points = Random(number), targets[number % len(targets)]
    row = rng.choice(sorted({point.row for point in points}))
    target = rng.choice([point for point in points if point.row == row])
    duration_s = target.at_s + MAX_DELAY_S
    return FaultRun(
        target.seed,
        services,
        duration_s,
        make_injector=partial(TargetedFaultInjector, target=target, variation=number),
        checks_operation=False,
        **options,
    )
