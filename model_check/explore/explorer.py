"""Explore a ground model breadth-first, with the fastest engine available."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence

import numpy as np

from model_check.explore.c_engine import CEngine, compiler_command
from model_check.explore.numpy_engine import NumpyEngine
from model_check.explore.result import Engine, EngineTask, Exploration, Progress, State, Words
from model_check.language.expr import Expr
from model_check.language.ground import GroundModel


def explore(
    ground: GroundModel,
    *,
    start: Iterable[Sequence[int]] | None = None,
    engine: str = "auto",
    threads: int = 2,
    limit: int | None = None,
    deadlock: bool = False,
    sometimes: Mapping[str, Expr] | None = None,
    invariants: Iterable[str] | None = None,
    progress: Callable[[Progress], None] | None = None,
    keep: bool = True,
    prepared_engine: Engine | None = None,
) -> Exploration:
    """Visit every reachable state and return what was found.

    ``start``: packed states, instead of the model's initial one. ``engine``: "c", "numpy", or "auto": C if there is a
    compiler. ``invariants``: names, all if None. The search stops after the level in which an invariant is violated, in
    which with ``deadlock`` a state has no successor, or which brings the number of states to the ``limit``.
    ``sometimes``: ground formulas that shall hold in some state. ``keep``: keep the levels, which counterexamples need.
    ``prepared_engine``: from :func:`prepare_engine` with the same ``sometimes``, for one of many runs of a model.
    """
    starts = pack_starts(ground, start)
    reachable = dict(sometimes or {})
    wanted = tuple(ground.invariants if invariants is None else invariants)
    if unknown := set(wanted) - set(ground.invariants):
        raise KeyError(f"the model has no invariant {', '.join(sorted(unknown))}")
    prepared_engine = prepared_engine or prepare_engine(ground, engine, list(reachable.values()))
    task = EngineTask(
        starts=starts,
        wanted=tuple(name in wanted for name in ground.invariants),
        limit=limit,
        deadlock=deadlock,
        threads=threads,
        keep=keep,
        progress=progress,
    )
    found = prepared_engine.run(task)
    names = list(ground.invariants)
    return Exploration(
        engine=prepared_engine.name,
        distinct=found.distinct,
        generated=len(starts) + sum(found.fired),
        depth=found.depth,
        violated=found.violated and (names[found.violated[0]], ground.unpack(found.violated[1])),
        deadlocked=found.deadlocked and ground.unpack(found.deadlocked),
        fired=found.fired,
        seen=dict(zip(reachable, found.seen, strict=True)),
        complete=found.complete,
        levels=found.levels,
        predecessor=prepared_engine.predecessor,
    )


def prepare_engine(ground: GroundModel, engine: str = "auto", sometimes: Sequence[Expr] = ()) -> Engine:
    """Prepare an engine for any number of runs of one model. For the arguments see :func:`explore`."""
    if engine not in ("auto", "c", "numpy"):
        raise ValueError(f"engine {engine!r}: choose auto, c or numpy")
    is_compiled = engine == "c" or (engine == "auto" and compiler_command())
    return CEngine(ground, sometimes) if is_compiled else NumpyEngine(ground, sometimes)


def pack_starts(ground: GroundModel, start: Iterable[Sequence[int]] | None) -> Words:
    """Return the initial states as an array for the engines."""
    given: Iterable[Sequence[int]] = [ground.pack(ground.initial)] if start is None else start
    states: list[State] = [tuple(map(int, state)) for state in given]
    if not states or any(len(state) != ground.word_count for state in states):
        raise ValueError(f"start: packed states of {ground.word_count} words, at least one: see GroundModel.pack")
    return np.array(states, np.uint64)
