"""Fill in indices and unroll quantifiers, until only ``const var equal less plus and or not ite`` remain.

A *place* is a field at one index; ``var k`` is place number k. Values are still numbered by their types;
:mod:`model_check.language.state_encoding` makes them small.
"""

from __future__ import annotations

import operator
from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

from model_check.language.expr import (
    BUILDERS,
    FALSE,
    Expr,
    LangError,
    Timer,
    all_of,
    any_of,
    constant,
    free_params,
    ite,
    less,
)
from model_check.language.model import Action, Field, Model, Update, list_bindings


def plus(expr: Expr, by: int) -> Expr:
    if expr.op == "const":
        return constant(expr.args[0] + by, expr.type)
    if expr.op == "ite":
        return ite(expr.args[0], plus(expr.args[1], by), plus(expr.args[2], by))
    return Expr("plus", (expr, by), expr.type)


class RawInstance(NamedTuple):
    """An action with its parameters filled in; ``updates`` holds the new value of each place that may change."""

    action: Action
    binding: dict[str, int]
    guard: Expr
    updates: dict[int, Expr]


class UnrolledModel:
    """Places and instances, with values as numbered by their types."""

    def __init__(self, model: Model) -> None:
        self.model = model
        self.places = [(field_, index) for field_ in model.fields.values() for index in field_.indices]
        self.initial = [field_.initial_number for field_, _ in self.places]
        self.variables = [Expr("var", (number,), field_.type) for number, (field_, _) in enumerate(self.places)]
        self._numbers = {(field_.name, index): number for number, (field_, index) in enumerate(self.places)}
        self._memo: dict[tuple[int, ...], Expr] = {}
        self._writes: dict[tuple[object, ...], list[tuple[int, Expr]]] = {}
        self.instances = [
            RawInstance(action, binding, guard, self._updates(action, binding))
            for action in model.actions
            for binding in list_bindings(action.params)
            if (guard := self.ground(action.guard, binding)) is not FALSE
        ]

    def _updates(self, action: Action, binding: dict[str, int]) -> dict[int, Expr]:
        updates = {}
        if action.passes_time:
            timers = (var for var in self.variables if isinstance(var.type, Timer))
            updates = {var.args[0]: ite(var == 0, var, plus(var, -1)) for var in timers}
        bound = tuple(binding.items())
        for update in action.updates:
            key = update.field.name, update.index, update.free, update.value, bound  # most actions share some updates
            if key not in self._writes:
                self._writes[key] = [*self._list_writes(update, binding)]
            for number, value in self._writes[key]:
                if number in updates:
                    raise LangError(f"{action.name} may write {update.field.name}{list(self.places[number][1])} twice")
                updates[number] = value
        return {number: expr for number, expr in updates.items() if expr is not self.variables[number]}

    def _list_writes(self, update: Update, binding: dict[str, int]) -> Iterator[tuple[int, Expr]]:
        """Yield each place that an update may hit, with its new value."""
        for free in list_bindings(update.free):
            value, *index = (self.ground(part, binding | free) for part in (update.value, *update.index))
            for target in update.field.indices:
                hit = all_of(map(operator.eq, index, target))
                if hit is not FALSE:
                    number = self._numbers[update.field.name, target]
                    yield number, ite(hit, value, self.variables[number])

    def ground(self, expr: Expr, env: Mapping[str, int]) -> Expr:
        key = (expr.id, *[env[param.args[0]] for param in free_params(expr)])
        if key not in self._memo:
            self._memo[key] = self._ground(expr, env)
        return self._memo[key]

    def _ground(self, expr: Expr, env: Mapping[str, int]) -> Expr:  # noqa: PLR0911 - one case per operator
        if expr.op in {"some", "every"}:
            parameter, body = expr.args
            parts = (self.ground(body, {**env, **binding}) for binding in list_bindings([parameter]))
            return any_of(parts) if expr.op == "some" else all_of(parts)
        args = expr.map_parts(lambda part: self.ground(part, env))
        term: tuple[Any, ...] = (expr.op, *args)
        match term:
            case "const", _:
                return expr
            case "param", name:
                return constant(env[name], expr.type)
            case ["none" | "off" | "after", *_]:  # each is the last value of its type
                return constant(expr.type.size - 1, expr.type)
            case "later", moment, duration:
                return plus(moment, duration.ticks)
            case "next", number:
                return plus(number, 1)
            case "ahead", moment, by:
                return less(constant(by.ticks if by else 0, moment.type), moment)
            case "outlasts", moment:
                return less(constant(1, moment.type), moment)
            case "passed", moment:
                return ~less(constant(0, moment.type), moment)
            case "no_later", one, other:
                return ~less(other, one)
            case "get", field_, *index:
                return self._select(field_, index, ())
        return BUILDERS[expr.op](*args)

    def _select(self, field_: Field, index: list[Expr], done: tuple[int, ...]) -> Expr:
        """Return the place that the index selects. None selects the last element."""
        if not index:
            return self.variables[self._numbers[field_.name, done]]
        *places, selected = (self._select(field_, index[1:], (*done, at)) for at in range(index[0].domain.size))
        for at, place in reversed([*enumerate(places)]):
            selected = ite(index[0] == at, place, selected)
        return selected
