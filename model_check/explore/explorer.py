"""Explore a ground model breadth-first, with the fastest engine available."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Mapping, Sequence

import numpy as np

from model_check.explore.c_engine import CEngine, compiler_command
from model_check.explore.numpy_engine import NumpyEngine
from model_check.explore.result import Engine, EngineTask, Exploration, Progress, Seconds, State, Words
from model_check.explore.symmetry import Symmetry
from model_check.language.expr import Domain, Expr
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
    symmetry: Iterable[Domain] = (),
    progress: Callable[[Progress], None] | None = None,
    keep: bool = True,
    prepared_engine: Engine | None = None,
) -> Exploration:
    """Visit every reachable state and return what was found.

    ``start``: packed states, instead of the model's initial one. ``engine``: "c", "numpy", or "auto": C if there is a
    compiler. ``invariants``: names, all if None. The search stops after the level in which an invariant is violated, in
    which with ``deadlock`` a state has no successor, or which brings the number of states to the ``limit``.
    ``sometimes``: ground formulas that shall hold in some state. ``symmetry``: domains whose elements are
    interchangeable. ``keep``: keep the levels, which counterexamples need. ``prepared_engine``: from
    :func:`prepare_engine`, for one of many runs of the same model.
    """
    starts = pack_starts(ground, start)
    reachable = dict(sometimes or {})
    wanted = tuple(ground.invariants if invariants is None else invariants)
    if unknown := set(wanted) - set(ground.invariants):
        raise KeyError(f"the model has no invariant {', '.join(sorted(unknown))}")
    begin = time.perf_counter()
    symmetries = Symmetry(ground, symmetry, starts)
    if prepared_engine is None:
        prepared_engine = _build_engine(
            ground, engine, [symmetries.holds_for_any_image(formula) for formula in reachable.values()], symmetries
        )
        prepared = time.perf_counter() - begin - prepared_engine.compile_s, prepared_engine.compile_s
    else:
        prepared = 0.0, 0.0
    task = EngineTask(
        starts=starts,
        wanted=tuple(name in wanted for name in ground.invariants),
        limit=limit,
        deadlock=deadlock,
        threads=threads,
        keep=keep,
        progress=progress,
    )
    begin = time.perf_counter()
    found = prepared_engine.run(task)
    seconds = Seconds(*prepared, time.perf_counter() - begin)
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
        bytes=found.bytes,
        seconds=seconds,
        predecessor=prepared_engine.predecessor,
        canonical=symmetries.canonical,
    )


def prepare_engine(ground: GroundModel, engine: str = "auto") -> Engine:
    """Prepare an engine for many runs of one model, without ``sometimes`` and ``symmetry``."""
    return _build_engine(ground, engine, (), Symmetry(ground, (), pack_starts(ground, None)))


def pack_starts(ground: GroundModel, start: Iterable[Sequence[int]] | None) -> Words:
    """Return the initial states as an array for the engines."""
    given: Iterable[Sequence[int]] = [ground.pack(ground.initial)] if start is None else start
    states: list[State] = [tuple(map(int, state)) for state in given]
    if not states or any(len(state) != ground.word_count for state in states):
        raise ValueError(f"start: packed states of {ground.word_count} words, at least one: see GroundModel.pack")
    return np.array(states, np.uint64)


def _build_engine(ground: GroundModel, engine: str, sometimes: Sequence[Expr], symmetry: Symmetry) -> Engine:
    match engine:
        case "c":
            return CEngine(ground, sometimes, symmetry.to_c())
        case "numpy":
            return NumpyEngine(ground, sometimes, symmetry.canonical_columns)
        case "auto":
            return _build_engine(ground, "c" if compiler_command() else "numpy", sometimes, symmetry)
    raise ValueError(f"engine {engine!r}: choose auto, c or numpy")
