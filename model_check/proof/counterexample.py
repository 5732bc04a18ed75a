"""Present a step that breaks an invariant.

Z3's model over a small universe is first simplified: as many values as possible are as in the initial state, so that
the remaining differences are relevant to the failure.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from itertools import product
from textwrap import TextWrapper
from typing import Any, TypeAlias

import z3

from model_check.language.expr import Expr, Timer, value_of
from model_check.language.model import Action, Field, format_place
from model_check.proof.smt import Change, SmtEncoder, Term

Env: TypeAlias = Mapping[Expr, Term]
"""The element bound to each parameter."""
Literal: TypeAlias = tuple[Expr, Env, bool]
"""A formula with its parameters, and whether it is true."""


@dataclass(frozen=True, slots=True)
class Counterexample:
    """A state in which all assumptions hold, and a step to a state in which the invariant does not."""

    universe: tuple[str, ...]
    durations: Mapping[str, str]
    before: Mapping[str, str]
    """Values that differ from the initial state, or that the step or the invariant reads. Timers are relative to the
    clock: +2 is ahead.
    """
    step: str
    changes: Mapping[str, str]
    violation: tuple[str, ...]
    """The facts after the step that together violate the invariant."""


def render(counterexample: Counterexample) -> str:
    """Format a counterexample in five lines or more, without a final newline."""

    def state(name: str, value: str) -> str:
        return {"True": name, "False": f"~{name}"}.get(value, f"{name}={value}")

    among = (*counterexample.universe, *(f"{name}={value}" for name, value in counterexample.durations.items()))
    return "\n".join(
        (
            _line("among", among),
            _line("before", [state(*pair) for pair in counterexample.before.items()] or ["the initial state"]),
            _line("step", [counterexample.step]),
            _line(
                "after",
                [f"{name}: {value}" for name, value in counterexample.changes.items()] or ["no change"],
            ),
            _line("wrong", [counterexample.violation[0], *(f"& {part}" for part in counterexample.violation[1:])], " "),
        )
    )


def _line(title: str, words: Iterable[str], separator: str = "  ") -> str:
    """Format a titled line. It is wrapped between words, not at spaces within them."""
    text = separator.join(word.replace(" ", "\0") for word in words)
    wrapped = TextWrapper(120, f"  {title:<7}", " " * 9, break_long_words=False, break_on_hyphens=False)
    return wrapped.fill(text).replace("\0", " ")


class CounterexampleBuilder:
    """Builds a counterexample from a solver that found that a goal may fail over a universe of given sizes."""

    def __init__(self, encoder: SmtEncoder, solver: z3.Solver, action: Action | None) -> None:
        self.encoder, self.action, self.change = encoder, action, encoder.change(action)
        self.params = action.params if action else ()
        self.places = {
            format_place(field.name, index): (field, encoder.functions[field.name](*index))
            for field in encoder.model.fields.values()
            for index in product(*map(encoder.elements, field.domains))
        }
        self.model = self._simplest_model(solver)
        self.env: Env = {param: self._value(param, {}, []) for param in self.params}

    def _simplest_model(self, solver: z3.Solver) -> z3.ModelRef:
        """Return a model that satisfies as many preferences as possible; earlier ones have priority."""
        logic = self.encoder
        preferred = [logic.now == 0, logic.expired == -1]
        preferred += [term == duration.ticks for duration, term in logic.durations.items()]
        preferred += [logic.term(param) == logic.elements(param.domain)[0] for param in self.params]
        preferred += [term == logic.initial_value(field) for field, term in self.places.values()]
        while solver.check(*preferred) == z3.unsat:
            conflicting = {term.get_id() for term in solver.unsat_core()}
            del preferred[max(number for number, term in enumerate(preferred) if term.get_id() in conflicting)]
        return solver.model()

    def build(self, goal: Expr) -> Counterexample:
        reasons = list(self._reasons(goal, self.env, False))
        relevant = {name for expr, env, _ in reasons for name in self._places_read(expr, env, self.change)}
        for guard in self.action.guards if self.action else ():
            relevant |= set(self._places_read(guard, self.env, []))
        before, changes = {}, {}
        for name, (field, term) in self.places.items():
            start, old, new = (
                self._format_value(field, *at)
                for at in ((self.encoder.initial_value(field), []), (term, []), (term, self.change))
            )
            if self.action is None:
                old = new
            if name in relevant or old != start:
                before[name] = old
            if old != new and (name in relevant or not self._is_ticking(field)):
                changes[name] = f"{old} -> {new}"
        return Counterexample(
            tuple(str(element) for domain in self.encoder.domains for element in self.encoder.elements(domain)),
            {duration.name: _format_number(self._eval(term)) for duration, term in self.encoder.durations.items()},
            before,
            self._format_step(),
            changes,
            tuple(dict.fromkeys(self._format_literal(*fact) for fact in reasons)),
        )

    def _format_step(self) -> str:
        if self.action is None:
            return "none: this is the initial state"
        given = [f"{param.args[0]}={element}" for param, element in self.env.items()]
        elapsed = f", after {_format_number(self._eval(self.encoder.delta))}" if self.action.passes_time else ""
        return f"{self.action.name}({', '.join(given)}){elapsed}"

    def _is_ticking(self, field: Field) -> bool:
        return isinstance(field.type, Timer) and self.action is not None and self.action.passes_time

    # ----------------------------------------------------------------------------------------------------- values

    def _eval(self, term: Term) -> Term:
        return self.model.eval(term, model_completion=True)

    def _value(self, expr: Expr, env: Env, change: Change) -> Term:
        pairs = [(self.encoder.term(param), element) for param, element in env.items()]
        return self._eval(self.encoder.apply_change(z3.substitute(self.encoder.term(expr), *pairs), change))

    def _format_value(self, field: Field, term: Term, change: Change) -> str:
        if isinstance(field.type, Timer):
            return _format_number(self._eval(self.encoder.apply_change(term - self.encoder.now, change)), "+")
        return str(self._eval(self.encoder.apply_change(term, change)))

    def _places_read(self, expr: Expr, env: Env, change: Change) -> Iterator[str]:
        """Return the places that an expression reads, except below quantifiers."""
        if expr.op == "get":
            yield format_place(expr.args[0].name, [self._value(at, env, change) for at in expr.args[1:]])
        if expr.op not in ("some", "every"):
            for part in expr.parts:
                yield from self._places_read(part, env, change)

    # ---------------------------------------------------------------------------------------------------- failure

    def _reasons(self, expr: Expr, env: Env, truth: bool) -> Iterator[Literal]:
        """Return facts that together give ``expr`` its value after the step."""
        if expr.op == "not":
            yield from self._reasons(expr.args[0], env, not truth)
        elif (expr.op, truth) in (("and", True), ("or", False)):
            for arg in expr.args:
                yield from self._reasons(arg, env, truth)
        elif (expr.op, truth) in (("and", False), ("or", True)):
            yield from self._reasons(next(arg for arg in expr.args if self._evaluates_to(arg, env, truth)), env, truth)
        elif (expr.op, truth) in (("every", False), ("some", True)):
            param, body = expr.args
            bindings = ({**env, param: element} for element in self.encoder.elements(param.domain))
            yield from self._reasons(
                body, next(binding for binding in bindings if self._evaluates_to(body, binding, truth)), truth
            )
        else:
            yield expr, env, truth

    def _evaluates_to(self, expr: Expr, env: Env, truth: bool) -> bool:
        return bool(z3.is_true(self._value(expr, env, self.change)) == truth)

    def _format_literal(self, expr: Expr, env: Env, truth: bool) -> str:
        if expr.op == "equal" and not truth:
            for one, other in (expr.args, expr.args[::-1]):
                if one.op == "const":
                    return f"{format_expr(other, env)} == {self._value(other, env, self.change)}"
        return format_expr(expr, env) if truth else format_negation(expr, env)


def _format_number(term: Term, sign: str = "") -> str:
    return f"{float(term.as_fraction()):{sign}g}"


# --------------------------------------------------------------------------------------------------------- writing

_FORMATS = {
    "none": "none",
    "off": "off()",
    "after": "now + {.name}",
    "later": "{} + {.name}",
    "next": "{} + 1",
    "passed": "{} < now",
    "outlasts": "outlasts({})",
    "ite": "({1} if {0} else {2})",
    "equal": "{} == {}",
    "less": "{} < {}",
    "no_later": "{} <= {}",
}
_LOGICAL_FORMATS = {"not": "~{}", "and": "{} & {}", "or": "{} | {}", "some": "some {}: {}", "every": "every {}: {}"}
"""Their operands need parentheses."""


def format_expr(expr: Expr, env: Env) -> str:
    """Format an expression in Python-like notation; points in time as numbers on the clock."""
    if expr.op in _LOGICAL_FORMATS:
        return _LOGICAL_FORMATS[expr.op].format(*(_parenthesize(part, env) for part in expr.args))
    args = expr.map_parts(lambda part: format_expr(part, env))
    term: tuple[Any, ...] = (expr.op, *args)
    match term:
        case "const", number:
            return str(value_of(expr.type, number))
        case "param", name:
            return str(env.get(expr, name.rstrip("0123456789")))
        case "get", field, *index:
            return format_place(field.name, index)
        case "ahead", moment, by:
            return f"now + {by.name} < {moment}" if by else f"now < {moment}"
        case "equal", _, _ if expr.args[1].op == "get":
            args = args[::-1]
    return _FORMATS[expr.op].format(*args)


def format_negation(expr: Expr, env: Env) -> str:
    """Format the negation of an expression."""
    if expr.op == "equal":
        return format_expr(expr, env).replace(" == ", " != ")
    if expr.op in ("less", "no_later"):
        one, other = (format_expr(arg, env) for arg in expr.args)
        return f"{other} {'<=' if expr.op == 'less' else '<'} {one}"
    return f"now <= {format_expr(expr.args[0], env)}" if expr.op == "passed" else f"~{_parenthesize(expr, env)}"


def _parenthesize(expr: Expr, env: Env) -> str:
    return format_expr(expr, env) if expr.op in ("get", "not", "param") else f"({format_expr(expr, env)})"
