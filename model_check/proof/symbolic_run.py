"""Run a script on a model with concrete discrete values and symbolic times.

Time may pass before any step. The result is therefore a set of constraints on the times of the steps and on the
durations, which hold exactly if the run is possible.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import reduce
from typing import Any, TypeAlias

import z3

from model_check.language.expr import Bool, Duration, Expr, LangError, Timer, value_of
from model_check.language.model import Action, Field, Model, format_place, list_bindings
from model_check.language.script import parse_line
from model_check.proof.smt import OPERATORS

Value: TypeAlias = Any
"""A value's number in its type; True or False; for timers and conditions on time a term of Z3."""
EXPIRED = None
"""The value of a timer that is off or has expired."""
Place: TypeAlias = tuple[str, tuple[int, ...]]


@dataclass(frozen=True)
class SymbolicStep:
    """One step of a run: its line in the script, its time, and the fields that it changed."""

    line: str
    time: Value
    changes: Mapping[str, tuple[Value, Value]]
    """Old and new value by field, decoded. Times are terms."""


@dataclass
class SymbolicRun:
    """The run of a script from the model's initial state."""

    model: Model
    script: Sequence[str]
    steps: list[SymbolicStep] = field(default_factory=list)
    constraints: list[Value] = field(default_factory=list)
    """Constraints on times and durations."""
    durations: dict[Duration, Value] = field(default_factory=dict)
    impossible_step: str = ""
    """The step that is impossible for any durations. The run ends before it."""

    def __post_init__(self) -> None:
        self._actions = {action.name: action for action in self.model.actions}
        self._now = self._until = z3.RealVal(0)
        self.values: dict[Place, Value] = {
            (field_.name, index): _initial_value(field_)
            for field_ in self.model.fields.values()
            for index in field_.indices
        }
        for line in self.script:
            self._run_step(line)
            if self.impossible_step:
                break

    def holds(self, truth: Expr) -> bool:
        """Whether a formula that does not depend on time holds at the end of the run."""
        return bool(self._evaluate_discrete(truth, {}))

    # ------------------------------------------------------------------------------------------------------ steps

    def _run_step(self, line: str) -> None:
        action, env = self._parse(line)
        self._let_time_pass()
        if not self._add_constraints(action.guards, env):
            self.impossible_step = f"step {len(self.steps) + 1}, {line}"
            return
        after = self._compute_updates(action, env)
        changes = {
            format_place(name, index): (self.format_value(name, old), self.format_value(name, new))
            for (name, index), new in after.items()
            if not _is_same(old := self.values[name, index], new)
        }
        self.values |= after
        self.steps.append(SymbolicStep(line, self._now, changes))

    def _parse(self, line: str) -> tuple[Action, dict[str, int]]:
        name, given = parse_line(line)
        action = self._actions.get(name)
        if action is None or {param.args[0] for param in action.params} != set(given):
            raise LookupError(f"the model has no action '{line}'")
        return action, given

    def _let_time_pass(self) -> None:
        """Let any time pass that the deadlines allow. Zero is always allowed, by the invariant ResetInTime."""
        self._until = z3.Real(f"t{len(self.steps) + 1}")
        ticks = [action for action in self.model.actions if action.passes_time]
        passes = any(self._add_constraints(action.guards, {}) for action in ticks)
        self.constraints.append(self._until >= self._now if passes else self._until == self._now)
        self._now = self._until

    def _add_constraints(self, guards: Iterable[Expr], env: Mapping[str, int]) -> bool:
        """Add the constraints under which the guards hold. Returns False if a guard cannot hold."""
        values = [self._evaluate(guard, env) for guard in guards]
        possible = all(value is not False for value in values)
        self.constraints += [value for value in values if possible and z3.is_expr(value)]
        return possible

    def _compute_updates(self, action: Action, env: Mapping[str, int]) -> dict[Place, Value]:
        written: dict[Place, Value] = {}
        for update in action.updates:
            evaluate = self._evaluate if isinstance(update.field.type, Timer) else self._evaluate_discrete
            for free in list_bindings(update.free):
                inner = {**env, **free}
                place = update.field.name, tuple(self._evaluate_discrete(expr, inner) for expr in update.index)
                if place in self.values:  # else it is indexed by None
                    written[place] = evaluate(update.value, inner)
        return written

    def format_value(self, name: str, value: Value) -> Value:
        """Return a field's value, decoded."""
        type_ = self.model.fields[name].type
        return value_of(type_, value) if not isinstance(type_, Timer) else "expired" if value is EXPIRED else value

    # ------------------------------------------------------------------------------------------------- evaluation

    def _evaluate_discrete(self, expr: Expr, env: Mapping[str, int]) -> Value:
        value = self._evaluate(expr, env)
        if z3.is_expr(value):
            raise LangError(f"{expr!r} depends on time")
        return value

    def _evaluate(self, expr: Expr, env: Mapping[str, int]) -> Value:  # noqa: PLR0911, PLR0912 - one case per operator
        if expr.op in ("some", "every"):
            param, body = expr.args
            parts = (self._evaluate(body, {**env, **binding}) for binding in list_bindings([param]))
            return _join(expr.op == "some", *parts)
        if expr.op == "ite":
            return self._evaluate(expr.args[1 if self._evaluate_discrete(expr.args[0], env) else 2], env)
        args = expr.map_parts(lambda part: self._evaluate(part, env))
        match (expr.op, *args):
            case "const", number:
                return bool(number) if isinstance(expr.type, Bool) else number
            case "param", name:
                return env[name]
            case ("none",):
                return expr.type.size - 1
            case ("off",):
                return EXPIRED
            case "get", Field() as read, *index:
                sizes = (domain.size for domain in read.domains)
                return self.values[read.name, tuple(min(at, size - 1) for at, size in zip(index, sizes, strict=True))]
            case "after", duration:
                return self._now + self.duration_symbol(duration)
            case "later", moment, duration:
                return EXPIRED if moment is EXPIRED else moment + self.duration_symbol(duration)
            case "ahead", moment, by:
                return moment is not EXPIRED and self._now + (self.duration_symbol(by) if by else 0) < moment
            case "passed", moment:
                return moment is EXPIRED or self._now > moment
            case "outlasts", moment:
                return moment is not EXPIRED and self._until <= moment
            case "no_later", one, other:
                return one is EXPIRED or (other is not EXPIRED and one <= other)
            case "and" | "or" as op, one, other:
                return _join(op == "or", one, other)
            case "not", part:
                return z3.Not(part) if z3.is_expr(part) else not part
        return OPERATORS[expr.op](*args)

    def duration_symbol(self, duration: Duration) -> Value:
        """Return the Z3 symbol of a duration."""
        return self.durations.setdefault(duration, z3.Real(duration.name))


def _initial_value(field_: Field) -> Value:
    if isinstance(field_.type, Timer):
        return EXPIRED
    number = field_.initial_number
    return bool(number) if isinstance(field_.type, Bool) else number


def _is_same(one: Value, other: Value) -> bool:
    return bool(one.eq(other)) if z3.is_expr(one) and z3.is_expr(other) else one is other or one == other


def _join(deciding: bool, *parts: Value) -> Value:
    """Return the disjunction of truth values and terms if True is the deciding value, else their conjunction."""
    if any(part is deciding for part in parts):
        return deciding
    terms = [*filter(z3.is_expr, parts)]
    return reduce(z3.Or if deciding else z3.And, terms) if terms else not deciding
