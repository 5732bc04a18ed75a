"""A simulator in which a daemon or a worker takes its next step only when it is its turn.

A process that waits for its turn is paused between two rows, as the model allows at any time. The daemons still
evaluate each fact and choose each row themselves: a turn only ends when the awaited row has fired.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from itertools import count
from typing import Any
from unittest.mock import patch

from hacore.core.daemons.base import Daemon
from hacore.core.daemons.crm import Crm
from hacore.core.daemons.lrm import Lrm
from hacore.core.daemons.worker import Worker
from hacore.core.manager import services
from hacore.core.manager.round import Decision
from hacore.core.manager.round_state import RoundState
from hacore.core.protocol import properties
from hacore.core.protocol.description_requests import ServiceFacts
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.job_requests import Job, Permit
from hacore.core.protocol.requests import Request, RequestGenerator
from hacore.core.protocol.round_requests import RowFired, Sleep
from hacore.core.protocol.state_machine import StateMachine
from hacore.core.protocol.store_requests import Snapshot
from hacore.core.protocol.table import Row, Table
from hacore_lab.sim.node_state import ANSWER_LATER, SimProcess
from tests.replay.recording_simulator import RecordingSimulator

MAX_ROUNDS = 3
"""How many rounds a daemon may begin in a turn without patience."""
TURN_S = 8.0
"""How long a turn without patience may last: enough for the restart of a daemon, and for the move of a service."""
MAX_STEPS = 150
"""The most steps of a process in one second, and of a service in one decision."""


class EndlessDecisionError(Exception):
    """A wrong table keeps a master in one decision for ever."""


class StepBegins(Request[None]):
    """The process is about to evaluate the facts for its next row."""


class RoundBegins(Request[None]):
    """The daemon is about to read its signals and its clock."""


class SteppedMachine(StateMachine):
    """Lets the simulator pause a machine before each row."""

    def step(self) -> RequestGenerator[Row]:
        yield StepBegins()
        return (yield from super().step())


class _SteppedDaemon(SteppedMachine, Daemon):
    def run_round(self) -> RequestGenerator[Sleep | None]:
        yield RoundBegins()
        return (yield from super().run_round())


class _SteppedCrm(_SteppedDaemon, Crm):
    def _decide(self, snapshot: Snapshot, facts: Mapping[str, ServiceFacts]) -> Decision:
        steps = count()
        step = services.step

        def limit_steps(round_state: RoundState, sid: str) -> Row:
            if next(steps) > MAX_STEPS:
                raise EndlessDecisionError(f"the decision about {sid} does not end")
            return step(round_state, sid)

        with patch.object(services, "step", limit_steps):
            return super()._decide(snapshot, facts)


class _SteppedLrm(_SteppedDaemon, Lrm):
    pass


class _SteppedWorker(SteppedMachine, Worker):
    pass


def name_actor(process: SimProcess) -> str:
    """Return the name under which a process gets its turns. It outlasts a restart."""
    if process.kind == "worker":
        return f"{process.node.name}/worker/{process.machine.job.sid}"
    if process.kind == "replica":
        return f"{process.node.name}/replica/{process.number}"
    return f"{process.node.name}/{process.kind}"


@dataclass
class Turn:
    """The steps of one actor, up to an awaited row and its effects."""

    actor: str
    is_awaited: Callable[[SimProcess, RowFired], bool]
    patience_s: float = 0.0
    """For how long the actor may run its rounds at their own pace. Without patience, it takes a few at once."""
    rounds: int = 0
    process: SimProcess | None = None
    """The process that has fired the awaited row."""
    has_effects_left: bool = True

    @property
    def is_over(self) -> bool:
        if self.process is None:
            return not self.patience_s and self.rounds > MAX_ROUNDS
        return not (self.has_effects_left and self.process.alive and self.process.sleep is None)


class SteppedSimulator(RecordingSimulator):
    """Holds all daemons except the multiplexers, and the workers that an awaited row has spawned."""

    ends_slow_shutdowns = False

    def __init__(self, nodes: list[str], timing: Timing, tables: Mapping[str, Table]) -> None:
        super().__init__(
            nodes=nodes, timing=timing, tables=tables, crm=_SteppedCrm, lrm=_SteppedLrm, worker=_SteppedWorker
        )
        self.free: set[str] = set()
        """The daemons that need no turn."""
        self.held_workers: set[SimProcess] = set()
        self.holds_workers = True
        self.worker_rows: dict[str, list[str]] = {}
        """By actor: the rows of its last worker."""
        self.turn: Turn | None = None
        self._waiting: list[SimProcess] = []
        self._steps: Counter[tuple[SimProcess, int]] = Counter()
        """By process and second."""
        self.handlers |= {StepBegins: self._begin_step, RoundBegins: self._begin_round}

    def take_turn(self, turn: Turn) -> bool:
        """Let the actor run until the awaited row has taken effect. Returns whether that row has fired."""

        def is_over() -> bool:
            if not (turn.patience_s or turn.process):
                self._wake_actor(turn.actor)
            return turn.is_over

        self.turn = turn
        self._steps.clear()  # turns without patience take no time
        self.release_waiting()
        if not is_over():
            self.run(turn.patience_s + TURN_S, is_over)
        self.turn = None
        if not self.holds_workers and self._has_workers():
            self.run(TURN_S, lambda: not self._has_workers())
        return turn.process is not None

    def release_waiting(self) -> None:
        """Continue the processes that may take their next step now."""
        for process in [*self._waiting]:
            if self._may_step(process):
                self._waiting.remove(process)
                self.answer(process)

    def is_in_awaited_row(self, process: SimProcess) -> bool:
        """Whether the process is performing the actions of the row that its turn has awaited."""
        return self.turn is not None and self.turn.process is process and self.turn.has_effects_left

    def spawn(self, lrm: SimProcess, job: Job, permit: Permit) -> None:
        super().spawn(lrm, job, permit)
        self.worker_rows[name_actor(lrm.node.workers[-1])] = []
        if self.holds_workers and self.is_in_awaited_row(lrm):
            self.held_workers.add(lrm.node.workers[-1])

    def _has_workers(self) -> bool:
        return any(node.workers for node in self.nodes.values())

    def _wake_actor(self, actor: str) -> None:
        node, _, kind = actor.partition("/")
        daemon = self.nodes[node].daemons.get(kind)
        if daemon and daemon.sleep:
            self._wake_if(daemon, daemon.sleep)

    def _may_step(self, process: SimProcess) -> bool:
        actor = name_actor(process)
        if actor in self.free or (process.kind == "worker" and process not in self.held_workers):
            return True
        return self.turn is not None and self.turn.actor == actor and not self.turn.is_over

    def _begin_round(self, process: SimProcess, request: Request[Any]) -> object:
        if self.turn and self.turn.actor == name_actor(process):
            self.turn.rounds += 1
        return self._begin_step(process, request)

    def _begin_step(self, process: SimProcess, _: Request[Any]) -> object:
        if self.turn and self.turn.process is process:
            self.turn.has_effects_left = False
        if not self._may_step(process):
            self._waiting.append(process)
            return ANSWER_LATER
        self._steps[process, int(self.now)] += 1
        if self._steps[process, int(self.now)] > MAX_STEPS:
            self.checker.fail(properties.ROUNDS_END, f"{process} takes steps without end")
            return ANSWER_LATER
        return None

    def _log_row(self, process: SimProcess, request: RowFired) -> None:
        actor = name_actor(process)
        if actor not in self.free and process.kind != "mux":
            self.log(process, " ".join([request.row, *(decision.row for decision in request.decisions)]))
        if process.kind == "worker":
            self.worker_rows[actor].append(request.row)
        turn = self.turn
        if turn and turn.actor == actor and turn.process is None and turn.is_awaited(process, request):
            turn.process = process
