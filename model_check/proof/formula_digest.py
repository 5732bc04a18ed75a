"""Hash formulas and steps by their meaning: the hashes are the same in every process, and descriptions do not count."""

from __future__ import annotations

from dataclasses import fields, is_dataclass
from functools import cache

from model_check.cache import digest
from model_check.language.expr import Expr
from model_check.language.model import Action, Field


def digest_step(step: Action | None) -> str:
    """Return a hash of a step without its name; None is the initial state."""
    return digest_formulas(step and (step.params, step.guards, step.updates, step.passes_time))


def digest_formulas(value: object) -> str:
    """Return a hash of a formula, or of tuples and dataclasses that contain formulas."""
    if isinstance(value, Expr):
        return _digest_expr(value)
    if isinstance(value, tuple):
        return digest(*map(digest_formulas, value))
    if is_dataclass(value):
        parts = (getattr(value, field.name) for field in fields(value) if field.name != "sentence")
        return digest(type(value).__name__, *map(digest_formulas, parts))
    return repr(value)


@cache
def _digest_expr(expr: Expr) -> str:
    # Formulas are shared between models whose fields differ in their initial values, so only a field's name counts.
    parts = [arg.name if isinstance(arg, Field) else digest_formulas(arg) for arg in expr.args]
    if expr.op == "equal":  # its sides may be in the order in which the process has made them
        parts.sort()
    return digest(expr.op, expr.type, *parts)
