"""Simplify symbolic expressions: insert fields that never change, and use the set of values that each field can have.

The result has the same value in every reachable state.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from model_check.language.expr import (
    FALSE,
    TRUE,
    Enum,
    Expr,
    Ref,
    conjunction,
    disjunction,
    free_params,
    ite,
    less,
    lift,
    negation,
    value_of,
)
from model_check.language.unroll import equal_numbers


class ConstantFolder:
    """Simplifies expressions, given the values, as numbers, that each field can have."""

    def __init__(self, values: Mapping[str, Sequence[int]]) -> None:
        self.values = values
        self._memo: dict[Expr, Expr] = {}

    def fold(self, expr: Expr) -> Expr:
        known = self._memo.get(expr)
        if known is None:
            known = self._memo[expr] = self._fold(expr)
        return known

    def _fold(self, expr: Expr) -> Expr:  # noqa: PLR0911 - one case per operator
        args = tuple(self.fold(arg) if isinstance(arg, Expr) else arg for arg in expr.args)
        match expr.op:
            case "get" if len(numbers := self.values[expr.args[0].name]) == 1:
                return lift(value_of(expr.type, numbers[0]), expr.type)
            case "and":
                return conjunction(*args)
            case "or":
                return disjunction(*args)
            case "not":
                return negation(*args)
            case "ite":
                return ite(*args)
            case "equal":
                return FALSE if self._must_differ(*args) else equal_numbers(*args)
            case "less":
                return less(*args)
            case "some" | "every" if args[0] not in free_params(args[1]):
                return args[1]
            case "ahead" if args[0].op == "const":
                return TRUE if args[0].args[0] > (args[1].ticks if args[1] else 0) else FALSE
            case "passed" if args[0].op == "const":
                return TRUE if args[0].args[0] == 0 else FALSE
            case "next" if args[0].op == "const":
                return args[0].next()
        return Expr(expr.op, args, expr.type)

    def _must_differ(self, *sides: Expr) -> bool:
        left, right = map(self._possible_numbers, sides)
        return bool(left and right) and not left & right

    def _possible_numbers(self, expr: Expr) -> set[int]:
        """Return the possible values of an enumeration or reference; empty if unknown."""
        found: Iterable[int] = ()
        match expr.op, expr.type:
            case "const", Enum() | Ref():
                found = expr.args
            case "none", Ref(domain=domain):
                found = [domain.size]
            case "param", Ref(domain=domain):
                found = range(domain.size)
            case "get", Enum() | Ref():
                found = self.values[expr.args[0].name]
            case "ite", Enum() | Ref():
                found = self._possible_numbers(expr.args[1]) | self._possible_numbers(expr.args[2])
        return set(found)
