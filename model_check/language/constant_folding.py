"""Simplify symbolic expressions: insert fields that never change, and use the set of values that each field can have.

The result has the same value in every reachable state.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import cache

from model_check.language.expr import (
    BOOL,
    BUILDERS,
    FALSE,
    Expr,
    free_params,
    lift,
    value_of,
)


class ConstantFolder:
    """Simplifies expressions, given the values, as numbers, that each field can have."""

    def __init__(self, values: Mapping[str, Sequence[int]]) -> None:
        self.values = values
        self.fold = cache(self._fold)

    def _fold(self, expr: Expr) -> Expr:
        args = expr.map_parts(self.fold)
        match expr.op:
            case "get" if len(numbers := self.values[args[0].name]) == 1:
                return lift(value_of(expr.type, numbers[0]), expr.type)
            case "equal" if any(self._is_excluded(*sides) for sides in (args, args[::-1])):
                return FALSE
            case "some" | "every" if args[0] not in free_params(args[1]):
                return lift(args[1], BOOL)
        return BUILDERS[expr.op](*args) if expr.op in BUILDERS else Expr(expr.op, args, expr.type)

    def _is_excluded(self, read: Expr, value: Expr) -> bool:
        """Whether one side reads a field that never has the constant of the other side."""
        return read.op == "get" and value.op == "const" and value.args[0] not in self.values[read.args[0].name]
