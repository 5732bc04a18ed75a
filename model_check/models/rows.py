"""Translate the rows of a table to actions of the model. Guards, targets and row ids are read here and nowhere else.

:class:`TableSemantics` gives each fact and action of a table a meaning. The meaning of a fact is a formula over the
model's state. A fact that the model does not track is :data:`UNKNOWN`: it may be true or false in any state (Kleene's
three-valued logic). So are facts whose documents could not be read. A row may fire if its guard may hold and no guard
above it must hold, so whatever the model leaves out can only add behaviour.

A row that writes to the store becomes several actions, one for each outcome of the call. The end of the outcome's name
determines when it is possible:

- none of the following: the call is answered, and the row's ``given`` facts hold at that moment;
- ``(unanswered)``: the call is carried out, but its answer is lost. Possible only where calls may fail;
- ``(refused)``, ``(lost)``, ``(delayed)``: it is not carried out now, because a ``given`` fact is false, or it fails;
- ``(late)``: it may still be carried out later. The effect gets ``checked``: whether the row has ``given`` facts.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache, partial
from inspect import signature
from itertools import filterfalse, product
from typing import NamedTuple, TypeAlias

from hacore.core.protocol.table import ALWAYS, Action, And, Fact, FactSource, Guard, Not, Or, Row, Scope, Table
from hacore.core.protocol.tables import QUORATE
from model_check.language.expr import BOOL, FALSE, TRUE, Expr, all_of, conjunction, disjunction, lift
from model_check.language.model import ActionBody, Context, Field, Model


class ThreeValued(NamedTuple):  # tuples compare formulas by identity first, which the cache of conditions needs
    """A partly known truth value: certainly true where ``must`` holds, possibly true where ``may`` holds."""

    may: Expr
    must: Expr

    @classmethod
    def of(cls, truth: Truth) -> ThreeValued:
        return truth if isinstance(truth, ThreeValued) else cls(lift(truth, BOOL), lift(truth, BOOL))

    def combine(self, operator: Callable[[Expr, Expr], Expr], other: ThreeValued) -> ThreeValued:
        """Apply a monotone operator."""
        return ThreeValued(operator(self.may, other.may), operator(self.must, other.must))


Truth: TypeAlias = Expr | ThreeValued | bool
UNKNOWN = ThreeValued(TRUE, FALSE)
Outcomes: TypeAlias = Mapping[str, ActionBody]
"""The ways in which an action may go, by the words that they add to the name of the row."""


def unknown_if(condition: Expr | bool) -> ThreeValued:
    """Possibly true where the condition holds, otherwise false."""
    return ThreeValued(lift(condition, BOOL), FALSE)


def do_nothing(_: Context) -> None:
    pass


def apply_effect(c: Context, effect: ActionBody, *, checked: bool) -> None:
    """Add an effect to a step. ``checked``: whether the row has ``given`` facts, for the effects that depend on it."""
    c.apply(partial(effect, checked=checked) if "checked" in signature(effect).parameters else effect)


def assign(name: str, value: object, over: str = "") -> ActionBody:
    """Return the effect that sets a field, at the parameters with the letters ``over``."""
    return lambda c: c.write(name, [*map(c.symbol, over)], value)


MAX_CASES = 256
"""Beyond this many combinations of unknown facts, a fact may be taken as both true and false in one guard."""


@dataclass
class TableSemantics:
    """The meaning of one table in the model: the field that holds its state, its facts and its actions."""

    state_field: str
    params: str
    """The letters of the parameters that identify the daemon or record, for example ``n`` for a node."""
    facts: dict[Fact, Truth]
    """Formulas over these parameters, also for the facts that the store checks at the moment of a write."""
    effects: dict[Action, ActionBody | Outcomes] = field(default_factory=dict)
    call_conditions: tuple[Expr, Expr] = TRUE, TRUE
    """When a call to the store may be answered, and when it may fail."""
    answer_resets: Mapping[Fact, ActionBody] = field(default_factory=dict)
    """How to forget an answer after the state whose rows depend on it."""
    on_enter: Callable[..., str] = lambda _, target, *__: target
    """Further effects of entering a state, such as the end of a worker. Returns the state that is actually entered."""
    on_round_end: ActionBody = do_nothing
    """Further effects of a row that ends a round."""
    false_facts: frozenset[Fact] = frozenset()
    """Facts that never hold in this configuration, whatever ``facts`` has for them."""

    def truth_of(self, fact: Fact) -> ThreeValued:
        """Return the meaning of a fact. A fact without one is unknown."""
        return ThreeValued.of(fact not in self.false_facts and self.facts.get(fact, UNKNOWN))

    def is_disabled(self, row: Row) -> bool:
        """Whether the row cannot fire because of ``false_facts``."""
        values = {fact: unknown_if(fact not in self.false_facts) for fact in row.guard.facts()}
        return not self.false_facts.isdisjoint(values) and evaluate_guard(row.guard, values).may is FALSE

    def list_outcomes(self, action: Action) -> Outcomes:
        effect = self.effects.get(action, do_nothing)
        return {"": effect} if callable(effect) else effect

    def require_state(self, c: Context, state: str) -> list[Expr]:
        """Add the guard that the daemon or record is in a state, and return its parameters."""
        over = [*map(c.symbol, self.params)]
        c.when(c.read(self.state_field, over) == state)
        return over


def evaluate_guard(guard: Guard, values: Mapping[Fact, ThreeValued]) -> ThreeValued:
    """Return a guard's value, given the values of its facts."""
    match guard:
        case Fact():
            return values[guard]
        case Not():
            part = evaluate_guard(guard.inner, values)
            return ThreeValued(~part.must, ~part.may)
        case And() | Or():
            operator = conjunction if isinstance(guard, And) else disjunction
            return evaluate_guard(guard.left, values).combine(operator, evaluate_guard(guard.right, values))
    return ThreeValued(TRUE, TRUE)


def enabling_conditions(rows: Sequence[Row], truth_of: Callable[[Fact], Truth]) -> dict[str, Expr]:
    """Return, by row id, when each row of a state may fire. The first row whose guard holds fires."""
    values = {fact: ThreeValued.of(truth_of(fact)) for row in rows for fact in row.guard.facts()}
    return _enabling_conditions(tuple(rows), tuple(values.items()))


@lru_cache(10_000)
def _enabling_conditions(rows: tuple[Row, ...], values: tuple[tuple[Fact, ThreeValued], ...]) -> dict[str, Expr]:
    """Cached, because similar models, such as those of a table's mutants, have most states in common."""
    found, above = {}, ALWAYS
    for row in rows:
        guard = above & row.guard
        found[row.id] = _may_hold(guard, dict(values), _list_mixed_facts(guard), MAX_CASES)
        above &= ~row.guard
    return found


def _may_hold(guard: Guard, values: Mapping[Fact, ThreeValued], mixed: Sequence[Fact], cases: int) -> Expr:
    """Return when a guard may hold, if each unknown fact has one value in the whole guard."""
    value = evaluate_guard(guard, values)
    # Three-valued logic is exact except for the mixed facts. These are tried both ways.
    unknown = next((fact for fact in mixed if values[fact].may is not values[fact].must), None)
    if value.may is value.must or cases == 1 or unknown is None:
        return value.may
    highest, lowest = (
        _may_hold(guard, {**values, unknown: ThreeValued(truth, truth)}, mixed, cases // 2)
        for truth in (values[unknown].may, values[unknown].must)
    )
    return highest | lowest


def _list_mixed_facts(guard: Guard) -> list[Fact]:
    """Return the facts that occur both with and without negation."""
    literals = dict.fromkeys(_list_literals(guard))
    return [fact for fact, is_negated in literals if (fact, not is_negated) in literals]


def _list_literals(guard: Guard, *, is_negated: bool = False) -> Iterator[tuple[Fact, bool]]:
    """Yield each occurrence of a fact, and whether it is negated."""
    match guard:
        case Fact():
            yield guard, is_negated
        case Not():
            yield from _list_literals(guard.inner, is_negated=not is_negated)
        case And() | Or():
            yield from _list_literals(guard.left, is_negated=is_negated)
            yield from _list_literals(guard.right, is_negated=is_negated)


def row_conditions(semantics: TableSemantics, rows: Sequence[Row]) -> dict[str, Expr]:
    """Return when each row of a state may fire, whether or not the documents for its facts could be read."""
    facts = [fact for row in rows for fact in row.guard.facts()]
    known: dict[Fact, Truth] = {fact: semantics.truth_of(fact) for fact in facts if fact != QUORATE}
    reading = enabling_conditions(rows, {**known, QUORATE: TRUE}.__getitem__)
    unread = {fact: UNKNOWN for fact in facts if fact.source is FactSource.READ}
    if not unread:
        return reading
    failing = enabling_conditions(rows, {**known, **unread, QUORATE: FALSE}.__getitem__)
    answered, fails = semantics.call_conditions
    return {row.id: (answered & reading[row.id]) | (fails & failing[row.id]) for row in rows}


def skip_internal_states(semantics: TableSemantics, table: Table, state: str) -> tuple[str, tuple[str, ...]]:
    """Return where a daemon ends up that enters ``state``, and the rows passed on the way.

    Steps without an alternative and without an effect in the model are taken at once.
    """
    passed: list[str] = []
    while (row := next(filterfalse(semantics.is_disabled, table.by_state[state]), None)) and row.guard is ALWAYS:
        is_loop = row.target == row.state or row.id in passed
        if is_loop or not semantics.effects.keys().isdisjoint(row.do):
            break
        passed.append(row.id)
        state = row.target
    return state, tuple(passed)


def add_rows(model: Model, semantics: TableSemantics, table: Table) -> None:
    """Add the actions of a table's rows to the model, in the order of states and rows."""
    for rows in table.by_state.values():
        fires = row_conditions(semantics, rows)
        for row in rows:
            _add_row(model, semantics, table, row, fires[row.id])


def _add_row(model: Model, semantics: TableSemantics, table: Table, row: Row, fires: Expr) -> None:
    target, along = skip_internal_states(semantics, table, row.target)

    def fire(name: str, effects: Iterable[ActionBody], c: Context) -> None:
        over = semantics.require_state(c, row.state)
        c.when(fires, *_call_guards(semantics, row, name))
        for effect in effects:
            apply_effect(c, effect, checked=bool(row.given))
        entered = semantics.on_enter(c, target, *over)
        if entered != row.state:
            c.write(semantics.state_field, over, entered)
        for fact in table.facts_of(row.state):
            if fact in semantics.answer_resets:
                c.apply(semantics.answer_resets[fact])
        if any(table.by_id[passed].ends_round for passed in (row.id, *along)):
            c.apply(semantics.on_round_end)

    for chosen in product(*(semantics.list_outcomes(action).items() for action in row.do)):
        name = " ".join([row.id, *(words for words, _ in chosen if words)])
        model.add_action(name, partial(fire, name, [effect for _, effect in chosen]), row=row.id, tags=along)


def _call_guards(semantics: TableSemantics, row: Row, name: str) -> list[Expr]:
    """Return the conditions under which the row's call to the store, if it has one, has the outcome of this name."""
    if row.effect not in semantics.effects or row.effect.scope is not Scope.STORE or name.endswith("(late)"):
        return []
    answered, fails = semantics.call_conditions
    given = [semantics.truth_of(fact) for fact in row.given]
    if name.endswith(("(refused)", "(lost)", "(delayed)")):
        return [fails | ~all_of(truth.must for truth in given)]
    return [fails if name.endswith("(unanswered)") else answered, *(truth.may for truth in given)]


def build_table_model(
    name: str, fields: Iterable[Field], table: Table, build: Callable[[Context], TableSemantics]
) -> Model:
    """Return a model with the rows of one table, given the function that builds their meaning."""
    model = Model(name, fields)
    add_rows(model, build(model.state()), table)
    return model
