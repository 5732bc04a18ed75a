"""The base of all state machines: a table, its state machine, and code for each fact and action of the table.

A round is a sequence of steps: evaluate the facts that the rows of the current state use, let the table choose the row,
perform the row's actions; repeat until a row ends the round. A subclass lists its facts in ``evaluators``, and binds
methods to actions with the decorators below. If a fact or an action is left unbound, defining the class fails.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from functools import cache, partial
from types import MethodType
from typing import Any, ClassVar, TypeVar

from msgspec import Struct
from transitions import EventData, Machine

from hacore.core.protocol.requests import Request, RequestGenerator
from hacore.core.protocol.round_requests import RowDecision, RowFired
from hacore.core.protocol.table import Action, Fact, FactSource, Row, Table, TableError


class Stepper:
    """The current state of one daemon in its table: a model of a ``transitions.Machine`` that is built from the table.

    The machine's states are the table's states. Its only trigger, ``step``, has one transition per row, in the order of
    the rows: the row's guard is the transition's condition, and its callback only records the row. The daemon then
    turns the row's actions into requests. So the machine is in its new state before any effect happens.
    """

    def __init__(self, table: Table) -> None:
        self.table = table
        self.state = table.initial
        self._step = build_machine(table).events["step"]

    def step(self, true_facts: Collection[Fact]) -> Row:
        """Fire the first row whose guard holds, given the true facts, and return it.

        Raises TableError if there is none; the state does not change then.
        """
        fired: list[Row] = []
        if self.table.by_state[self.state]:  # a final state has no transitions
            self._step.trigger(self, fact=true_facts.__contains__, fired=fired)
        if not fired:
            raise TableError(f"table {self.table.name}: state {self.state} is final or has no row that holds")
        return fired[0]


@cache
def build_machine(table: Table) -> Machine:
    """Build the table's machine once. It holds no state itself: each :class:`Stepper` is a model of it."""
    machine = Machine(
        model=None,
        states=[state.name for state in table.states],
        initial=table.initial,
        send_event=True,
        auto_transitions=False,
        queued=False,
    )
    for row in table.rows:
        machine.add_transition(
            "step",
            row.state,
            row.target,
            conditions=partial(_holds, row),
            after=partial(_note_row, row),
        )
    return machine


def _holds(row: Row, event: EventData) -> bool:
    return row.guard.holds(event.kwargs["fact"])


def _note_row(row: Row, event: EventData) -> None:
    event.kwargs["fired"].append(row)


F = TypeVar("F", bound=Callable[..., Any])
M = TypeVar("M", bound="StateMachine")

Evaluators = Mapping[Fact, Callable[[M], object]]
"""For each fact that the store does not check: a function that returns whether the fact holds for a machine."""


def performs(*actions: Action) -> Callable[[F], F]:
    """Bind a method that performs the action: a plain method for a local one, a generator of requests for an effect."""
    return _bind("_performs", actions)


def store_checks(*facts: Fact) -> Callable[[F], F]:
    """Bind a method that returns the revisions by which the store checks the fact; None if it is known not to hold."""
    return _bind("_checks", facts)


def _bind(attribute: str, names: tuple[Any, ...]) -> Callable[[F], F]:
    def mark(method: F) -> F:
        setattr(method, attribute, names)
        return method

    return mark


class StateInputs(Struct, frozen=True):
    """The inputs that a machine needs in a state before it can step."""

    facts: tuple[Fact, ...]
    needs_requests: bool
    """Whether requests to the host are needed: not all facts are about the process itself."""
    evaluators: tuple[tuple[Fact, Callable[[], object]], ...]
    """The facts in the order of their names, each with the function that evaluates it."""


class StateMachine:
    """A table's state machine in one process, with code for each fact and action."""

    table: ClassVar[Table]
    evaluators: ClassVar[Evaluators[Any]]
    _performers: ClassVar[dict[Action, str]]
    _checkers: ClassVar[dict[Fact, str]]
    """The names of the methods that :func:`performs` and :func:`store_checks` have bound."""

    def __init_subclass__(cls) -> None:
        if "table" in vars(cls):
            cls._performers = cls._find_bound("_performs")
            cls._checkers = cls._find_bound("_checks")
            cls._refuse_unbound(cls.table)

    @classmethod
    def _find_bound(cls, mark: str) -> dict[Any, str]:
        """Return the names of the methods with this mark, by the fact or the action that each is bound to."""
        methods = {}
        for name in dir(cls):
            for bound in getattr(getattr(cls, name), mark, ()):
                methods[bound] = name
        return methods

    @classmethod
    def _refuse_unbound(cls, table: Table) -> None:
        store_facts = {fact for fact in table.facts if fact.source is FactSource.STORE}
        unbound = (
            ({*table.facts} - store_facts - cls.evaluators.keys())
            | (store_facts - cls._checkers.keys())
            | ({*table.actions} - cls._performers.keys())
        )
        if unbound:
            raise TypeError(f"{cls.__name__} has no method for {', '.join(sorted(map(str, unbound)))}")

    def __init__(self, tables: Mapping[str, Table] | None = None) -> None:
        """Bind the table, or its variant in ``tables``. Raises TypeError if a fact or an action has no code here."""
        self.active_table = (tables or {}).get(self.table.name, self.table)
        if self.active_table is not self.table:
            self._refuse_unbound(self.active_table)
        self.stepper = Stepper(self.active_table)
        self.given: tuple[Fact, ...] = ()
        self._state_inputs: dict[str, StateInputs] = {}

    @property
    def state(self) -> str:
        return self.stepper.state

    @property
    def public_state(self) -> str:
        """The state that operators see."""
        return self.active_table.public_names[self.stepper.state]

    @property
    def is_finished(self) -> bool:
        return self.active_table.states_by_name[self.state].final

    def read_inputs(self, facts: tuple[Fact, ...]) -> RequestGenerator[None]:
        """Send the requests needed to evaluate these facts of the current state. Called only if there are any."""
        yield from ()

    def on_state_change(self, previous_state: str) -> RequestGenerator[None]:
        """React to a step that has changed the state that operators see."""
        yield from ()

    def decisions_of(self, row: Row) -> tuple[RowDecision, ...]:
        """The row decisions that led to the changes chosen by this row."""
        return ()

    def announce(self, row: Row, true_facts: tuple[str, ...]) -> Request[None] | None:
        """Return the notification by which the host learns that the row has fired; None if it is not recorded."""
        return RowFired(row.id, row.state, row.target, true_facts, self.decisions_of(row))

    def step(self) -> RequestGenerator[Row]:
        """Evaluate the facts, let the table choose a row, and perform its actions. The state changes before effects."""
        before = self.stepper.state
        inputs = self._state_inputs.get(before) or self._find_state_inputs(before)
        if inputs.needs_requests:
            yield from self.read_inputs(inputs.facts)
        true_facts = [fact for fact, holds in inputs.evaluators if holds()]
        row = self.stepper.step(true_facts)
        if notification := self.announce(row, tuple([fact.name for fact in true_facts])):
            yield notification
        self.given = row.given
        for action in row.do:
            yield from self._perform(action) or ()
        public_names = self.active_table.public_names
        if public_names[before] != public_names[row.target]:
            yield from self.on_state_change(public_names[before])
        return row

    def run_steps(self) -> RequestGenerator[None]:
        """Step until a row ends the round."""
        while True:
            row = yield from self.step()
            if row.ends_round:
                return

    def expected_revisions(self) -> dict[str, int] | None:
        """The revisions that the store must check for the row that fired; None if a fact is known not to hold."""
        revisions: dict[str, int] = {}
        for fact in self.given:
            checked = getattr(self, self._checkers[fact])()
            if checked is None:
                return None
            revisions.update(checked)
        return revisions

    def _perform(self, action: Action) -> Any:
        """Call the action's method, and return its generator of requests; None for a local action."""
        method = getattr(self, self._performers[action])
        return method(action) if len(method._performs) > 1 else method()

    def _find_state_inputs(self, state: str) -> StateInputs:
        facts = self.active_table.facts_of(state)
        needs_requests = any(fact.source is not FactSource.LOCAL for fact in facts)
        by_name = sorted(facts, key=lambda fact: fact.name)
        evaluators = tuple((fact, MethodType(self.evaluators[fact], self)) for fact in by_name)
        inputs = self._state_inputs[state] = StateInputs(facts, needs_requests, evaluators)
        return inputs
