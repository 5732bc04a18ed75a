"""Reuse the exploration of a model that has not changed, so that a row costs only the configurations that it affects.

A model is identified by its ground form, which has no steps that cannot fire in the configuration.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import cache

from msgspec import Struct

from model_check.cache import ResultCache, digest
from model_check.language.expr import Expr
from model_check.language.ground import GroundModel
from model_check.report.outcome import Check, Verdict, measure


class GroundSummary(Struct, frozen=True):
    """A ground model in hashes, which are the same in every process."""

    values: dict[str, list[str]]
    """The values that each field can have, in the order of their codes."""
    rows: dict[str, str]
    """By each word in the name of a step, such as the id of a row: the steps with that word."""
    rest: str
    """The layout of a state, the initial state, and the invariants."""

    @classmethod
    def of(cls, ground: GroundModel, marks: Mapping[int, object] = {}) -> GroundSummary:
        """``marks``: what else a check takes into account about each instance, by its number."""
        steps = defaultdict(list)
        for step in ground.instances:
            action = step.action
            updates = [(slot, _digest_expr(value)) for slot, value in sorted(step.updates.items())]
            about = step.name, action.row, sorted(action.tags), marks.get(step.number)
            whole = digest(about, _digest_expr(step.guard), updates)
            for word in action.name.split():
                steps[word].append(whole)
        values = {
            slot.field.name: [str(slot.decode(code)) for code in range(len(slot.values))] for slot in ground.slots
        }
        layout = [(slot.name, slot.word, slot.shift) for slot in ground.slots]
        invariants = [(name, _digest_expr(formula)) for name, formula in ground.invariants.items()]
        rows = {word: digest(sorted(steps[word])) for word in sorted(steps)}
        return cls(values, rows, digest(layout, ground.initial, invariants))

    @property
    def key(self) -> str:
        """The hash of the whole model. The cache has the summary of each explored model under it."""
        return digest(self)


@cache
def _digest_expr(expr: Expr) -> str:
    parts = expr.map_parts(_digest_expr)
    # The sides of an equation may be in the order in which the process has made them.
    return digest(expr.op, sorted(parts) if expr.op == "equal" else parts)


def explore_once(
    run: Callable[[], Check],
    results: ResultCache | None,
    ground: GroundModel,
    formulas: Sequence[Expr],
    *about: object,
    marks: Mapping[int, object] = {},
) -> Check:
    """Return the result of ``run``, or that of an earlier run which has passed.

    Such a result must depend only on the model, the ground ``formulas``, and the ``repr`` of ``about``. For ``marks``
    see :meth:`GroundSummary.of`.
    """
    if results is None:
        return run()
    summary = GroundSummary.of(ground, marks)
    key = digest(results.checker_digest, summary.key, [*map(_digest_expr, formulas)], about)
    if known := results.load(key, Check):
        return replace(known, is_cached=True)
    check = replace(measure(run), model_digest=summary.key)
    if check.verdict is Verdict.PASSED:
        results.store(summary.key, summary)
        results.store(key, check)
    return check
