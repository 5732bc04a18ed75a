"""The base of all daemons: a table, its state machine, and code for each fact and action of the table.

A round is a sequence of steps: evaluate the facts that the rows of the current state use, let the table choose the row,
perform the row's actions; repeat until a row ends the round. A subclass lists its facts in ``evaluators``, and binds
methods to actions with the decorators below. If a fact or an action is left unbound, defining the class fails.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from functools import cache, partial
from math import inf
from types import MethodType
from typing import Any, ClassVar, TypeVar

from msgspec import Struct
from transitions import EventData, Machine

from hacore.core.documents.progress import LastRound, make_progress_writes, progress_key
from hacore.core.documents.validation import DocumentFilter
from hacore.core.protocol.durations import CallTimeout, Timing
from hacore.core.protocol.locks import heartbeat_key
from hacore.core.protocol.requests import (
    JSON,
    Clock,
    Committed,
    Conflict,
    EmitEvent,
    PendingSignals,
    Request,
    RequestGenerator,
    RowDecision,
    RowFired,
    Sleep,
    Snapshot,
    Transact,
    Unavailable,
    WallClock,
    ask,
)
from hacore.core.protocol.table import Action, Fact, FactSource, Row, Table, TableError
from hacore.core.protocol.tables import GRANTED, HEARTBEAT, QUORATE, RESTART_REQUESTED, SHUTDOWN_REQUESTED


class Stepper:
    """The current state of one daemon in its table: a model of a ``transitions.Machine`` that is built from the table.

    The machine's states are the table's states. Its only trigger, ``step``, has one transition per row, in the order of
    the rows: the row's guard is the transition's condition, and its callback only records the row. The daemon then
    turns the row's actions into requests. So the machine is in its new state before any effect happens.
    """

    def __init__(self, table: Table, state: str | None = None, machine: Machine | None = None) -> None:
        if state is not None and state not in table.by_state:
            raise TableError(f"table {table.name} has no state {state}")
        self.table = table
        self.state = state or table.initial
        self._step = (machine or cached_machine(table)).events["step"]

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
def cached_machine(table: Table) -> Machine:
    """Build the table's machine once. It holds no state itself: each :class:`Stepper` is a model of it."""
    return build_machine(table)


def build_machine(table: Table) -> Machine:
    """Build a machine from the table: rows in order, guards as conditions, the row recorded after the transition."""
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
    _bindings: ClassVar[dict[str, dict[Fact | Action, str]]]
    _checked_tables: ClassVar[set[Table]]
    """Tables whose facts and actions are all bound here."""

    def __init_subclass__(cls) -> None:
        if "table" not in vars(cls):
            return
        bindings: dict[str, dict[Fact | Action, str]] = {"_performs": {}, "_checks": {}}
        for method in dir(cls):
            for kind, bound in bindings.items():
                bound.update((name, method) for name in getattr(getattr(cls, method), kind, ()))
        cls._bindings = bindings
        cls._checked_tables = set()
        cls._refuse_unbound(cls.table)

    @classmethod
    def _refuse_unbound(cls, table: Table) -> None:
        if table in cls._checked_tables:
            return
        store_facts = {fact for fact in table.facts if fact.source is FactSource.STORE}
        unbound = (
            ({*table.facts} - store_facts - cls.evaluators.keys())
            | (store_facts - cls._bindings["_checks"].keys())
            | ({*table.actions} - cls._bindings["_performs"].keys())
        )
        if unbound:
            raise TypeError(f"{cls.__name__} has no method for {', '.join(sorted(map(str, unbound)))}")
        cls._checked_tables.add(table)

    def __init__(self, tables: Mapping[str, Table] | None = None) -> None:
        """``tables``: variants of the tables, by name. Raises TypeError if a fact or action of one is unbound here."""
        default = type(self).table
        self.active_table = tables.get(default.name, default) if tables else default
        if self.active_table is not default:
            self._refuse_unbound(self.active_table)
        self.stepper = Stepper(self.active_table)
        self.given: tuple[Fact, ...] = ()
        self._state_inputs: dict[str, StateInputs] = {}
        self._action_methods: dict[str, Callable[[], RequestGenerator[None] | None]] = {}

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
            requests = (self._action_methods.get(action.name) or self._find_action_method(action))()
            if requests is not None:
                yield from requests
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
            checked = getattr(self, self._bindings["_checks"][fact])()
            if checked is None:
                return None
            revisions.update(checked)
        return revisions

    def _find_state_inputs(self, state: str) -> StateInputs:
        facts = self.active_table.facts_of(state)
        needs_requests = any(fact.source is not FactSource.LOCAL for fact in facts)
        by_name = sorted(facts, key=lambda fact: fact.name)
        evaluators = tuple((fact, MethodType(self.evaluators[fact], self)) for fact in by_name)
        inputs = self._state_inputs[state] = StateInputs(facts, needs_requests, evaluators)
        return inputs

    def _find_action_method(self, action: Action) -> Callable[[], RequestGenerator[None] | None]:
        method = getattr(self, self._bindings["_performs"][action])
        perform = self._action_methods[action.name] = partial(method, action) if len(method._performs) > 1 else method
        return perform


class Daemon(StateMachine):
    """A state machine that runs in rounds on a node: the CRM or the LRM."""

    name: ClassVar[str]
    wake_on: ClassVar[tuple[str, ...]]

    def __init__(self, node: str, timing: Timing, tables: Mapping[str, Table] | None = None) -> None:
        super().__init__(tables)
        self.node, self.timing = node, timing
        self.signals: frozenset[str] = frozenset()
        self.round_start_s = self.now_s = 0.0
        self.last_busy_s = 0.0
        """When there was last something to do."""
        self.snapshot = Snapshot({}, 0)
        """The last read documents, without their invalid parts."""
        self.read_revision = 0
        """The revision of the last read; newer documents have not been processed yet."""
        self.granted = self.quorate = False
        self.has_written_heartbeat = False
        """Whether another transaction of this round has included the heartbeat."""
        self.completed_s: float | None = None
        """When the last round that has read the documents came to its end."""
        self.documents = DocumentFilter()
        self.call_timeout = CallTimeout(timing, self.get_call_limit_s)
        """For the host, which calls the store."""

    @property
    def turn(self) -> int:
        """The daemon's place when idle daemons take turns: after those whose locks it observes."""
        return 0

    @property
    def is_shutting_down(self) -> bool:
        return "shutdown" in self.signals or "reboot" in self.signals

    def postpones_shutdown(self) -> bool:
        """Whether a shutdown waits for another round. The protocol allows any signal to be late."""
        return False

    def get_call_limit_s(self) -> float:
        """Return the time of the clock after which a slow store is no reason to wait for longer than usual."""
        return inf

    def run_round(self) -> RequestGenerator[Sleep | None]:
        """Run one round. Returns when the next one is due, or None if the daemon has exited."""
        signals = yield from ask(PendingSignals())
        is_new_shutdown = bool(signals - {"restart"}) and not self.signals
        if not (is_new_shutdown and self.postpones_shutdown()):
            self.signals = signals
        self.round_start_s = yield from ask(Clock())
        self.has_written_heartbeat = False
        yield from self.run_steps()
        if self.is_finished:
            return None
        interval_s = self.timing.heartbeat_s if self.quorate and self.granted else self.timing.round_s
        return Sleep(self.round_start_s + interval_s, self.read_revision, self.wake_on)

    def leave_out_invalid(self, snapshot: Snapshot) -> RequestGenerator[Snapshot]:
        """Return the snapshot without the invalid parts of its documents, and report each of these once."""
        before = self.documents.invalid_parts
        valid = self.documents.apply(snapshot)
        if self.documents.invalid_parts != before:
            self.forget_documents()
            for part in self.documents.invalid_parts:
                if part not in before:
                    yield from ask(EmitEvent("document_error", {"problem": str(part)}))
        return valid

    def forget_documents(self) -> None:
        """Discard what was computed from earlier documents: without their invalid parts, the same revisions differ."""

    def transact(self, writes: dict[str, Any]) -> RequestGenerator[Committed | Conflict | Unavailable]:
        """Write the documents if the row's ``given`` facts hold.

        If one is already known not to hold, no request is sent, and the answer is a Conflict.
        """
        conditions = self.expected_revisions()
        if conditions is None:
            answer: Committed | Conflict | Unavailable = Conflict("known not to hold")
        else:
            answer = yield from ask(Transact(conditions, writes))
        self.granted = isinstance(answer, Committed)
        return answer

    def on_state_change(self, previous_state: str) -> RequestGenerator[None]:
        if not self.is_finished:  # the host reports the exit
            yield from ask(EmitEvent("daemon_state", {"from": previous_state, "to": self.public_state}))

    evaluators: ClassVar[Evaluators[Any]] = {
        QUORATE: lambda daemon: daemon.quorate,
        GRANTED: lambda daemon: daemon.granted,
        RESTART_REQUESTED: lambda daemon: "restart" in daemon.signals and not daemon.is_shutting_down,
        SHUTDOWN_REQUESTED: lambda daemon: daemon.is_shutting_down,
    }

    @performs(HEARTBEAT)
    def _heartbeat(self) -> RequestGenerator[None]:
        reports = yield from self.make_reports()
        if self.quorate:
            self.completed_s = self.now_s
        if reports or not self.has_written_heartbeat:
            heartbeat = yield from self.make_heartbeat()
            yield from self.transact(heartbeat | reports)

    def make_heartbeat(self) -> RequestGenerator[dict[str, JSON]]:
        """Return the node's next heartbeat, and this daemon's progress if that is due, by their keys."""
        at_s = yield from ask(WallClock())
        writes: dict[str, JSON] = {heartbeat_key(self.node): {"by": self.name, "at_s": round(at_s, 1)}}
        if self.completed_s is not None:
            progress = LastRound(round(at_s - self.now_s + self.completed_s, 1), self.list_unconfirmed())
            writes |= make_progress_writes(self.snapshot, progress_key(self.node, self.name), progress)
        return writes

    def list_unconfirmed(self) -> list[str]:
        """Return :attr:`LastRound.unconfirmed`."""
        return []

    def make_reports(self) -> RequestGenerator[dict[str, JSON]]:
        """Return the documents to write together with a heartbeat."""
        yield from ()
        return {}
