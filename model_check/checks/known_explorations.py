"""Reuse the exploration of a model that has not changed, so that a row costs only the configurations that it affects.

A model is identified by the program that explores it. That program has no steps that cannot fire in the configuration.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path

import model_check
from model_check.cache import ResultCache, digest, digest_program
from model_check.explore.c_source import generate_source
from model_check.language.expr import Expr
from model_check.language.ground import GroundModel
from model_check.report.outcome import Check, Verdict, measure


def explore_once(
    run: Callable[[], Check], results: ResultCache | None, ground: GroundModel, formulas: Sequence[Expr], *about: object
) -> Check:
    """Return the result of ``run``, or that of an earlier run which has passed.

    Such a result must depend only on the model, the ground ``formulas``, and the ``repr`` of ``about``.
    """
    if results is None or not results.is_enabled:
        return run()
    program = digest_program([Path(model_check.__file__).parent])
    rows = [(step.name, step.action.row, sorted(step.action.tags)) for step in ground.instances]
    key = digest(program, generate_source(ground, formulas), ground.pack(ground.initial), rows, about)
    if known := results.load(key, Check):
        return replace(known, is_cached=True)
    check = measure(run)
    if check.verdict is Verdict.PASSED:
        results.store(key, check)
    return check
