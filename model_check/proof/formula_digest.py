"""Hash formulas and steps by their meaning: the hashes are the same in every process, and descriptions do not count.

An enumeration counts by its name, and each of its constants by its own name. So a formula keeps its hash when a variant
adds a state or a row.
"""

from __future__ import annotations

from functools import cache

from model_check.cache import digest
from model_check.language.expr import Enum, Expr, value_of
from model_check.language.model import Action, Field, Model


def digest_effect(step: Action | None) -> str:
    """Return a hash of a step without its name and its guard; None is the initial state."""
    if step is None:
        return "initial"
    updates = [
        (update.field.name, *map(digest_formula, (update.value, *update.index, *update.free)))
        for update in step.updates
    ]
    return digest([*map(digest_formula, step.params)], updates, step.passes_time)


def digest_steps(model: Model) -> str:
    """Return a hash of all steps of a model, whatever their names and their order."""
    return digest(sorted({(digest_effect(step), digest_formula(step.guard)) for step in model.actions}))


@cache
def digest_formula(expr: Expr) -> str:
    """Return a hash of an expression."""
    kind = expr.type.name if isinstance(expr.type, Enum) else expr.type
    if expr.op == "const":
        return digest(kind, value_of(expr.type, expr.args[0]))
    # Formulas are shared between models whose fields differ in their initial values, so only a field's name counts.
    parts = [arg.name if isinstance(arg, Field) else arg for arg in expr.map_parts(digest_formula)]
    if expr.op == "equal":  # its sides may be in the order in which the process has made them
        parts.sort()
    return digest(expr.op, kind, *parts)
