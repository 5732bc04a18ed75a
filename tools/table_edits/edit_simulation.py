"""Simulate an edited table in those runs in which the edit makes a difference.

Each run is recorded once with hacore's own tables: the state and the true facts of each step. A run is the same with an
edited table until the first step at which that table decides otherwise. So a run without such a step can be left out.
An added row may test facts that its state did not have. A recording lacks these, so only the simulation shows whether
such a row fires.

The protocol between CRM and LRM must be safe by itself, so only edits of the interlock's own tables run with it.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from enum import StrEnum
from functools import cache
from itertools import combinations, zip_longest
from typing import Any, NamedTuple, TypeAlias
from unittest.mock import patch

from msgspec import Struct

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.properties import CALM, NEVER_REFUSED
from hacore.core.protocol.state_machine import Stepper
from hacore.core.protocol.table import CompiledTable, Fact, Table
from hacore.core.protocol.tables.power_table import POWER
from hacore_lab.sim.faults.campaign import OPERATION_PROPERTIES
from hacore_lab.sim.state_checker import ConvergenceError, ViolationError
from hacore_lab.table_stepper import TableStepper
from model_check.models.interlock import INTERLOCK_TABLES
from model_check.mutants.operators import Mutant
from tools.table_edits.hazards import CALM_HAZARDS, HazardRun
from tools.table_edits.power_watch import NeedlessEvent

MAX_STEPS_FACTOR = 4
"""A run ends after this multiple of its steps with hacore's own tables, because an edited table may loop for ever."""
JITTERS = (1, 2)
"""A needless event counts only if it recurs with these delays, and hacore's own tables have it with none of them."""

StepObserver: TypeAlias = Callable[[Table, str, Callable[[], Collection[Fact]]], object]
"""Gets the table, the state, and a function that returns the true facts."""


@contextmanager
def observe_steps(observe: StepObserver) -> Iterator[None]:
    """Call the observer at each step of any table."""

    def wrap_step(step: Callable[..., Any]) -> Callable[..., Any]:
        def observed(stepper: Stepper, true_facts: Collection[Fact]) -> Any:
            observe(stepper.table, stepper.state, lambda: true_facts)
            return step(stepper, true_facts)

        return observed

    def find(compiled: CompiledTable[Any], state: str, subject: Any, find: Any = CompiledTable.find) -> Any:
        match = find(compiled, state, subject)
        observe(compiled.table, state, lambda: [*_evaluate_all(compiled, state, subject)])
        return match

    with ExitStack() as patches:
        for stepper in (Stepper, TableStepper):
            patches.enter_context(patch.object(stepper, "step", wrap_step(stepper.step)))
        patches.enter_context(patch.object(CompiledTable, "find", find))
        yield


def _evaluate_all(compiled: CompiledTable[Any], state: str, subject: Any) -> Iterator[Fact]:
    """Yield the true facts of the state, also those that the choice of its row has not needed."""
    for fact in compiled.table.facts_of(state):
        with suppress(Exception):  # a fact may be undefined unless an earlier one of its guard holds
            if compiled._evaluators[fact](subject):
                yield fact


class Recording(NamedTuple):
    """What hacore's own tables have decided on in a run."""

    run: HazardRun
    steps: dict[tuple[str, str], Counter[frozenset[Fact]]]
    """By table and state: how often each set of facts was true."""

    @property
    def step_count(self) -> int:
        return sum(counts.total() for counts in self.steps.values())

    def count_differences(self, edit: Mutant) -> tuple[int, int]:
        """Return for how many sets of facts, and at how many steps, the edited table may decide otherwise."""
        table = edit.table
        counts = [
            count
            for state, new_facts in _list_changed_states(table).items()
            for facts, count in self.steps.get((table.name, state), {}).items()
            if any(_differs(table, state, facts.union(further)) for further in _list_subsets(new_facts))
        ]
        return len(counts), sum(counts)


@cache
def _list_changed_states(table: Table) -> dict[str, set[Fact]]:
    """Return the states whose rows differ from hacore's, each with the facts that it has gained."""
    own = TABLES[table.name]
    changed = [state for state, rows in table.by_state.items() if rows != own.by_state[state]]
    return {state: {*table.facts_of(state)} - {*own.facts_of(state)} for state in changed}


def _list_subsets(facts: Collection[Fact]) -> Iterator[tuple[Fact, ...]]:
    for size in range(len(facts) + 1):
        yield from combinations(facts, size)


def _differs(table: Table, state: str, true_facts: Collection[Fact]) -> bool:
    return _decide(table, state, true_facts) != _decide(TABLES[table.name], state, true_facts)


def _decide(table: Table, state: str, true_facts: Collection[Fact]) -> object:
    row = table.find_row(state, true_facts.__contains__)
    return row.target, row.do, row.given, row.ends_round


def record_run(run: HazardRun) -> Recording:
    """Run hacore's own tables. Raises ViolationError if they fail, because the run could not judge an edit then."""
    steps = defaultdict[tuple[str, str], Counter[frozenset[Fact]]](Counter)
    with observe_steps(lambda table, state, list_facts: steps[table.name, state].update([frozenset(list_facts())])):
        run.run(TABLES)
    return Recording(run, dict(steps))


def needs_interlock(edit: Mutant) -> bool:
    return edit.table.name in INTERLOCK_TABLES


def choose_runs(edit: Mutant, recordings: Sequence[Recording], max_runs: int) -> list[Recording]:
    """Return runs in which the edit may make a difference: first the best of each hazard, then the second best.

    The best run of each calm hazard is added to these ``max_runs``. The power table gets all calm runs, because each
    has another reason to leave a machine off.
    """
    recordings = [recording for recording in recordings if recording.run.has_interlock == needs_interlock(edit)]
    differences = {recording.run: recording.count_differences(edit) for recording in recordings}
    by_hazard = defaultdict[str, list[Recording]](list)
    for recording in sorted(recordings, key=lambda recording: differences[recording.run], reverse=True):
        if any(differences[recording.run]):
            by_hazard[recording.run.hazard].append(recording)
    calm_runs = None if edit.table.name == POWER.name else 1
    calm = [recording for hazard in CALM_HAZARDS for recording in by_hazard.pop(hazard, [])[:calm_runs]]
    others = [recording for rank in zip_longest(*by_hazard.values()) for recording in rank if recording]
    return others[:max_runs] + calm


class Effect(StrEnum):
    """What an edit has caused."""

    UNSAFE = "unsafe"
    NEEDLESS = "needless"
    """A reset, a power-off or a power-on that no fault justifies."""
    MALFUNCTION = "malfunction"
    """An exception, an endless loop, a request that the interlock refuses, or a cluster that does not recover."""
    HARMLESS = "harmless"
    """The edit has made a difference, and the runs have found nothing. Other runs might."""
    NOT_REACHED = "not reached"
    """The edit makes a difference in no run."""

    @property
    def is_harmful(self) -> bool:
        return self in {Effect.UNSAFE, Effect.NEEDLESS}


class SimulatedEdit(Struct, frozen=True):
    name: str
    effect: Effect
    cause: str = ""
    """The violated property, the kind of the needless event, or the type of the exception."""
    detail: str = ""
    """The run, and what has happened in it."""


class StepLimitError(BaseException):
    """No Exception, because daemons catch those."""


def simulate_edit(
    edit: Mutant, recordings: Sequence[Recording], max_runs: int, *, converge: bool = True
) -> SimulatedEdit:
    """Simulate the edit until a run shows harm, and return the worst result.

    With ``converge``, an edit is harmless only if all services come back after one of the runs that have reached it.
    """
    results = {}
    for recording in choose_runs(edit, recordings, max_runs):
        result = results[recording.run] = _judge_run(edit, recording)
        if result.effect.is_harmful:
            return result
    for result in results.values():
        if result.effect is Effect.MALFUNCTION:
            return result
    reaching = [run for run, result in results.items() if result.effect is Effect.HARMLESS]
    if not reaching:
        return SimulatedEdit(edit.name, Effect.NOT_REACHED)
    if converge and (converging := next(filter(None, map(_record_convergence, reaching)), None)):
        return _judge_run(edit, converging)
    return results[reaching[0]]


@cache
def _record_convergence(run: HazardRun) -> Recording | None:
    """Record the run with its repair. Returns None if a hazard has done more damage than the repair undoes."""
    with suppress(ConvergenceError):
        return record_run(run._replace(converge=True))
    return None


def _judge_run(edit: Mutant, recording: Recording) -> SimulatedEdit:
    def conclude(effect: Effect, cause: str, text: object) -> SimulatedEdit:
        return SimulatedEdit(edit.name, effect, cause, f"{recording.run}: {text}")

    trial = _Trial(edit.table, recording)
    problem = trial.problem
    if isinstance(problem, ViolationError) and problem.name not in {*OPERATION_PROPERTIES, NEVER_REFUSED.name}:
        return conclude(Effect.UNSAFE, problem.name, problem)
    if isinstance(problem, ViolationError) and problem.name == CALM.name:  # these runs check only its part about power
        return conclude(Effect.NEEDLESS, problem.name, problem)
    for kind, text in trial.needless.items():
        if _is_caused_by_edit(kind, edit, recording):
            return conclude(Effect.NEEDLESS, kind, text)
    if problem:
        return conclude(Effect.MALFUNCTION, type(problem).__name__, problem)
    return SimulatedEdit(edit.name, Effect.HARMLESS if trial.is_reached else Effect.NOT_REACHED)


def _is_caused_by_edit(kind: str, edit: Mutant, recording: Recording) -> bool:
    """Whether a kind of needless event depends on the table, and not on the delays, which each edit shifts."""
    own = TABLES[edit.table.name]
    recurs = all(kind in _Trial(edit.table, recording, jitter).needless for jitter in JITTERS)
    return recurs and not any(kind in _Trial(own, recording, jitter).needless for jitter in (0, *JITTERS))


class _Trial:
    """Repeats a recorded run with another table, and keeps what has happened."""

    problem: BaseException | None = None
    """What has ended the run early."""

    def __init__(self, table: Table, recording: Recording, jitter: int = 0) -> None:
        self.needless: dict[str, str] = {}
        """By kind: the first needless event."""
        self._table = table
        self._steps_left = MAX_STEPS_FACTOR * recording.step_count
        self._uncertain_states = {state for state, new_facts in _list_changed_states(table).items() if new_facts}
        self.is_reached = not self._uncertain_states
        """Whether the table has decided otherwise than hacore's. Without new facts, the recording has shown that."""
        try:
            with observe_steps(self._observe):
                recording.run._replace(jitter=jitter).run({**TABLES, table.name: table}, self._note)
        except (Exception, StepLimitError) as problem:
            self.problem = problem

    def _note(self, event: NeedlessEvent) -> None:
        self.needless.setdefault(event.kind, event.text)

    def _observe(self, table: Table, state: str, list_facts: Callable[[], Collection[Fact]]) -> None:
        if not self.is_reached and table is self._table and state in self._uncertain_states:
            self.is_reached = _differs(table, state, list_facts())
        self._steps_left -= 1
        if self._steps_left < 0:
            raise StepLimitError("the daemons take steps without end")
