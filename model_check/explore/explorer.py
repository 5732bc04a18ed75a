"""Explore a ground model breadth-first, with the fastest engine available."""

from __future__ import annotations

import sys
from collections.abc import Callable, Collection, Iterable, Sequence
from functools import lru_cache

import numpy as np

from model_check.explore.c_engine import CEngine, compiler_command
from model_check.explore.numpy_engine import NumpyEngine
from model_check.explore.result import Engine, EngineTask, Exploration, Progress
from model_check.language.expr import Expr
from model_check.language.ground import GroundModel, State


def explore(
    ground: GroundModel,
    *,
    start: Sequence[State] = (),
    threads: int = 2,
    limit: int = sys.maxsize,
    deadlock: bool = False,
    sometimes: Iterable[Expr] = (),
    invariants: Collection[str] | None = None,
    progress: Callable[[Progress], None] = lambda _: None,
) -> Exploration:
    """Visit every reachable state and return what was found.

    ``start``: packed states, instead of the model's initial one. ``invariants``: names, all if None. The search stops
    after the level in which an invariant is violated, in which with ``deadlock`` a state has no successor, or which
    brings the number of states to the ``limit``. ``sometimes``: ground formulas that shall hold in some state.
    """
    if unknown := set(invariants or ()) - set(ground.invariants):
        raise KeyError(f"the model has no invariant {', '.join(sorted(unknown))}")
    wanted = [invariants is None or name in invariants for name in ground.invariants]
    starts = np.array(start or [ground.pack(ground.initial)], np.uint64).reshape(-1, ground.word_count)
    engine = _prepare(CEngine if compiler_command() else NumpyEngine, ground, *sometimes)
    return engine.run(EngineTask(starts, wanted, limit, deadlock, threads, progress))


@lru_cache(1)  # the model of many mutants is explored once for each
def _prepare(kind: type[Engine], ground: GroundModel, *sometimes: Expr) -> Engine:
    return kind(ground, sometimes)
