"""Translate the rows of a table to actions of the model. Guards, targets and row ids are read here and nowhere else.

:class:`TableSemantics` gives each fact and action of a table a meaning. The meaning of a fact is a formula over the
model's state. A fact that the model does not track is :data:`UNKNOWN`: it may be true or false in any state (Kleene's
three-valued logic). So are facts whose documents could not be read. A row may fire if its guard may hold and no guard
above it must hold, so whatever the model leaves out can only add behaviour.

A row that writes to the store becomes several actions, one for each outcome of the call: answered, done but the answer
lost, or not done. The store checks the row's ``given`` facts at the moment of the write.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from functools import lru_cache, partial
from itertools import filterfalse
from typing import TypeAlias

from hacore.core.protocol.table import ALWAYS, Action, And, Fact, FactSource, Guard, Not, Or, Row, Scope, Table
from hacore.core.protocol.tables import QUORATE
from model_check.language.expr import conjunction, disjunction, negation
from model_check.language.model import FALSE, TRUE, Context, Domain, Expr, Model, all_of, symbols


@dataclass(frozen=True)
class ThreeValued:
    """A partly known truth value: certainly true where ``must`` holds, possibly true where ``may`` holds."""

    may: Expr
    must: Expr

    @classmethod
    def of(cls, truth: Truth) -> ThreeValued:
        return truth if isinstance(truth, ThreeValued) else cls(truth, truth)

    def combine(self, operator: Callable[[Expr, Expr], Expr], other: ThreeValued) -> ThreeValued:
        """Apply a monotone operator. Most values are fully known, and then one application is enough."""
        may, is_known = operator(self.may, other.may), self.may is self.must and other.may is other.must
        return ThreeValued(may, may if is_known else operator(self.must, other.must))


Truth: TypeAlias = Expr | ThreeValued
UNKNOWN = ThreeValued(TRUE, FALSE)
Effect: TypeAlias = Callable[..., None]


def unknown_if(condition: Expr) -> ThreeValued:
    """Possibly true where the condition holds, otherwise false."""
    return ThreeValued(condition, FALSE)


MAX_CASES = 256
"""Beyond this many combinations of unknown facts, a fact may be taken as both true and false in one guard."""


class CallOutcome(Enum):
    """The outcome of a call to the store, which determines when it is possible."""

    DONE = auto()
    """The call is answered, and the row's ``given`` facts hold at that moment."""
    UNANSWERED = auto()
    """The call is carried out, but its answer is lost. Possible only where calls may fail."""
    REFUSED = auto()
    """The call is not carried out: a ``given`` fact does not hold, or the call fails."""
    LATE = auto()
    """The request may still be carried out later. The effect gets ``checked``: whether the row has ``given`` facts."""


@dataclass(frozen=True)
class ActionOutcome:
    """One possible outcome of an action."""

    name: str
    effect: Effect
    call: CallOutcome = CallOutcome.DONE


@dataclass(frozen=True)
class Choice:
    """A local effect with several alternatives, each of which becomes an action of the model."""

    alternatives: Callable[[Context], Iterator[tuple[str, Mapping[str, Domain], Effect]]]
    """Yields name, further parameters and effect of each alternative, given the model's state."""


@dataclass
class TableSemantics:
    """The meaning of one table in the model: the field that holds its state, its facts and its actions."""

    table: str
    state_field: str
    params: Mapping[str, Domain]
    """The parameters that identify the daemon or record, for example ``n`` for a node."""
    facts: Mapping[Fact, Callable[..., Truth]]
    local_effects: Mapping[Action, Effect | Choice] = field(default_factory=dict)
    effects: Mapping[Action, Sequence[ActionOutcome]] = field(default_factory=dict)
    store_checks: Mapping[Fact, Callable[..., Expr]] = field(default_factory=dict)
    """Facts that the store checks at the moment of a write."""
    call_conditions: Callable[..., tuple[Expr, Expr]] = lambda *_, **__: (TRUE, TRUE)
    """When a call to the store may be answered, and when it may fail."""
    answer_resets: Mapping[Fact, Effect] = field(default_factory=dict)
    """How to forget an answer after the state whose rows depend on it."""
    on_enter: Callable[..., str] = lambda _, target, **__: target
    """Further effects of entering a state, such as the end of a worker. Returns the state that is actually entered."""
    on_round_end: Effect = lambda *_, **__: None
    """Further effects of a row that ends a round."""
    false_facts: frozenset[Fact] = frozenset()
    """Facts that never hold in this configuration, whatever ``facts`` has for them."""

    def truth_of(self, fact: Fact, c: Context) -> Truth:
        return FALSE if fact in self.false_facts else self.facts[fact](c, **symbols(self.params))

    def is_disabled(self, row: Row) -> bool:
        """Whether the row cannot fire because of ``false_facts``."""
        values = {fact: ThreeValued.of(FALSE) if fact in self.false_facts else UNKNOWN for fact in row.guard.facts()}
        return not self.false_facts.isdisjoint(values) and evaluate_guard(row.guard, values).may is FALSE


def evaluate_guard(guard: Guard, values: Mapping[Fact, ThreeValued]) -> ThreeValued:  # noqa: PLR0911 - one case per operator
    """Return a guard's value, given the values of its facts."""
    match guard:
        case Fact():
            return values[guard]
        case Not(inner=inner):
            part = evaluate_guard(inner, values)
            may = negation(part.must)
            return ThreeValued(may, may if part.may is part.must else negation(part.may))
        case And(left=left, right=right):
            one = evaluate_guard(left, values)
            if one.may is FALSE:
                return one
            return one.combine(conjunction, evaluate_guard(right, values))
        case Or(left=left, right=right):
            one = evaluate_guard(left, values)
            if one.must is TRUE:
                return one
            return one.combine(disjunction, evaluate_guard(right, values))
    if guard is ALWAYS:
        return ThreeValued(TRUE, TRUE)
    raise TypeError(f"unknown guard {guard!r}")


def enabling_conditions(rows: Sequence[Row], truth_of: Callable[[Fact], Truth]) -> dict[str, Expr]:
    """Return, by row id, when each row of a state may fire. The first row whose guard holds fires."""
    facts = dict.fromkeys(fact for row in rows for fact in row.guard.facts())
    values = {fact: ThreeValued.of(truth_of(fact)) for fact in facts}
    return dict(
        zip(
            (row.id for row in rows),
            _enabling_conditions(tuple(row.guard for row in rows), _HashableValues(values)),
            strict=True,
        )
    )


class _HashableValues(dict[Fact, ThreeValued]):
    """Hashable values of facts. Expressions cannot be compared, but equal ones are the same object."""

    def _key(self) -> frozenset[tuple[str, int, int]]:
        return frozenset((fact.name, value.may.id, value.must.id) for fact, value in self.items())

    def __hash__(self) -> int:  # type: ignore[override]
        return hash(self._key())

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _HashableValues) and self._key() == other._key()


@lru_cache(10_000)
def _enabling_conditions(guards: tuple[Guard, ...], values: _HashableValues) -> tuple[Expr, ...]:
    """Cached, because similar models, such as those of a table's mutants, have most states in common."""
    found: list[Expr] = []
    above: Guard | None = None
    for guard in guards:
        found.append(_may_hold(guard if above is None else above & guard, values, MAX_CASES))
        above = ~guard if above is None else above & ~guard
    return tuple(found)


def _may_hold(guard: Guard, values: Mapping[Fact, ThreeValued], cases: int) -> Expr:
    """Return when a guard may hold, if each unknown fact has one value in the whole guard."""
    value = evaluate_guard(guard, values)
    if value.may is value.must or cases == 1:
        return value.may
    # Three-valued logic is exact except for facts that occur both with and without negation. These are tried both ways.
    literals = dict.fromkeys(_list_literals(guard))
    mixed = (fact for fact, is_negated in literals if (fact, not is_negated) in literals)
    unknown = next((fact for fact in mixed if values[fact].may is not values[fact].must), None)
    if unknown is None:
        return value.may
    highest, lowest = (
        _may_hold(guard, {**values, unknown: ThreeValued(truth, truth)}, cases // 2)
        for truth in (values[unknown].may, values[unknown].must)
    )
    return highest | lowest


def _list_literals(guard: Guard, *, is_negated: bool = False) -> Iterator[tuple[Fact, bool]]:
    """Yield each occurrence of a fact, and whether it is negated."""
    match guard:
        case Fact():
            yield guard, is_negated
        case Not(inner=inner):
            yield from _list_literals(inner, is_negated=not is_negated)
        case And(left=left, right=right) | Or(left=left, right=right):
            yield from _list_literals(left, is_negated=is_negated)
            yield from _list_literals(right, is_negated=is_negated)


def row_conditions(semantics: TableSemantics, rows: Sequence[Row], c: Context) -> dict[str, Expr]:
    """Return when each row of a state may fire, whether or not the documents for its facts could be read."""
    over = symbols(semantics.params)

    def when_read(fact: Fact) -> Truth:
        return TRUE if fact == QUORATE else semantics.truth_of(fact, c)

    def when_unread(fact: Fact) -> Truth:
        if fact == QUORATE:
            return FALSE
        return UNKNOWN if fact.source is FactSource.READ else semantics.truth_of(fact, c)

    facts = [fact for row in rows for fact in row.guard.facts()]
    if QUORATE not in facts and not any(fact.source is FactSource.READ for fact in facts):
        return enabling_conditions(rows, when_read)
    answered, fails = semantics.call_conditions(c, **over)
    reading, failing = enabling_conditions(rows, when_read), enabling_conditions(rows, when_unread)
    return {row.id: (answered & reading[row.id]) | (fails & failing[row.id]) for row in rows}


def skip_internal_states(semantics: TableSemantics, table: Table, state: str) -> tuple[str, tuple[str, ...]]:
    """Return where a daemon ends up that enters ``state``, and the rows passed on the way.

    Steps without an alternative and without an effect in the model are taken at once.
    """
    passed: list[str] = []
    while (row := next(filterfalse(semantics.is_disabled, table.by_state[state]), None)) and row.guard is ALWAYS:
        if any(action in semantics.local_effects or action in semantics.effects for action in row.do):
            break
        if row.target == row.state or row.id in passed:  # a loop
            break
        passed.append(row.id)
        state = row.target
    return state, tuple(passed)


def add_rows(model: Model, semantics: TableSemantics, table: Table) -> None:
    """Add the actions of a table's rows to the model, in the order of states and rows."""
    for rows in table.by_state.values():
        fires = row_conditions(semantics, rows, model.state())
        for row in rows:
            _add_row(model, semantics, table, row, fires[row.id])


def _add_row(model: Model, semantics: TableSemantics, table: Table, row: Row, fires: Expr) -> None:
    _, along = skip_internal_states(semantics, table, row.target)
    ends = row.ends_round or any(table.by_id[passed].ends_round for passed in along)
    for name, extra, call, perform in _row_outcomes(semantics, row, model.state()):

        def body(c: Context, call: CallOutcome | None = call, perform: Effect = perform, **given: Expr) -> None:
            over = {key: given[key] for key in semantics.params}
            c.when(state_expr(c, semantics, over) == row.state, fires, *_call_guards(semantics, row, call, c, over))
            perform(c, **given)
            _enter_state(c, semantics, table, row, over)
            if ends:
                semantics.on_round_end(c, **over)

        model.add_action(name, body, {**semantics.params, **extra}, row=row.id, tags=along)


def _call_guards(
    semantics: TableSemantics, row: Row, call: CallOutcome | None, c: Context, over: Mapping[str, Expr]
) -> Iterator[Expr]:
    """Yield the conditions under which a call to the store has this outcome."""
    answered, fails = semantics.call_conditions(c, **over)
    given = [semantics.store_checks[fact](c, **over) for fact in row.given] if call is not None else []
    match call:
        case CallOutcome.DONE:
            yield from (answered, *given)
        case CallOutcome.UNANSWERED:
            yield from (fails, *given)
        case CallOutcome.REFUSED:
            yield fails | ~all_of(given)


def _row_outcomes(
    semantics: TableSemantics, row: Row, c: Context
) -> Iterator[tuple[str, Mapping[str, Domain], CallOutcome | None, Effect]]:
    """Yield name, further parameters, outcome of the call to the store if any, and effect of each way a row may go."""
    choice = next((found for a in row.do if isinstance(found := semantics.local_effects.get(a), Choice)), None)
    local = [
        found for a in row.do if (found := semantics.local_effects.get(a)) is not None and not isinstance(found, Choice)
    ]
    effect = row.effect
    if effect is not None and effect in semantics.effects:
        for outcome in semantics.effects[effect]:
            call = outcome.call if effect.scope is Scope.STORE else None
            perform = partial(outcome.effect, checked=bool(row.given)) if call is CallOutcome.LATE else outcome.effect
            yield row.id + outcome.name, {}, call, _compose_effects(*local, perform)
    elif choice is not None:
        for name, extra, perform in choice.alternatives(c):
            yield f"{row.id} {name}".strip(), extra, None, _compose_effects(*local, perform)
    else:
        yield row.id, {}, None, _compose_effects(*local)


def _compose_effects(*effects: Effect) -> Effect:
    def perform(c: Context, **given: Expr) -> None:
        for effect in effects:
            effect(c, **given)

    return perform


def _enter_state(c: Context, semantics: TableSemantics, table: Table, row: Row, over: Mapping[str, Expr]) -> None:
    """Enter the row's target state, and forget the answers on which the rows of its old state depended."""
    target = semantics.on_enter(c, skip_internal_states(semantics, table, row.target)[0], **over)
    if target != row.state:
        getattr(c, semantics.state_field)[tuple(over.values())] = target
    for fact in table.facts_of(row.state):
        if fact in semantics.answer_resets:
            semantics.answer_resets[fact](c, **over)


def state_expr(c: Context, semantics: TableSemantics, over: Mapping[str, Expr]) -> Expr:
    """Return the field that holds the daemon's or record's state."""
    field_ = getattr(c, semantics.state_field)
    state: Expr = field_[tuple(over.values())] if over else field_
    return state
