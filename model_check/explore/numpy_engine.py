"""The engine without a compiler: numpy over the whole frontier, a chunk at a time."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

import numpy as np
import numpy.typing as npt

from model_check.explore.batch_eval import ALL_ONES, CHUNK_SIZE, Batch, Columns, Expander, to_columns
from model_check.explore.result import EngineResult, EngineTask, Progress, State, Words
from model_check.explore.state_set import States, VisitedStates, concatenate, retry_with_salt
from model_check.language.expr import Expr
from model_check.language.ground import GroundModel

PROGRESS_INTERVAL_S = 1.0
"""Interval between progress reports."""
Result = TypeVar("Result")


class NumpyEngine:
    """An engine for one ground model."""

    name = "numpy"

    def __init__(self, ground: GroundModel, sometimes: Sequence[Expr]) -> None:
        self.ground, self.sometimes = ground, tuple(sometimes)
        self.expander = Expander(ground)

    def run(self, task: EngineTask) -> EngineResult:
        with ThreadPoolExecutor(max(task.threads, 1)) as pool:
            return retry_with_salt(lambda salt: NumpySearch(self, task, salt, pool).run())

    def predecessor(self, states: Words, target: State) -> State | None:
        found: list[State | None] = []
        for begin in range(0, len(states), CHUNK_SIZE):
            for _, batch, after in self.expander.steps(to_columns(states[begin : begin + CHUNK_SIZE])):
                hits = np.ones(batch.size, np.bool_)
                for column, word in zip(after, target, strict=True):
                    hits &= column == np.uint64(word)
                rows = np.flatnonzero(hits)
                found.append(min_state(tuple(batch.column(word).take(rows) for word in range(len(target)))))
        return min(filter(None, found), default=None)


class NumpySearch:
    """One run of the search."""

    def __init__(self, engine: NumpyEngine, task: EngineTask, salt: int, pool: ThreadPoolExecutor) -> None:
        self.engine, self.task, self.salt, self.pool = engine, task, salt, pool
        self.visited = VisitedStates()
        self.fired = np.zeros(len(engine.ground.instances), np.int64)
        self.seen = [False] * len(engine.sometimes)
        self.violated: tuple[int, State] | None = None
        self.deadlocked: State | None = None
        self.distinct = self.depth = 0
        self.begin = self.reported_at = time.perf_counter()

    def run(self) -> EngineResult:
        kept: list[Words] = []
        level = self._distinct(to_columns(self.task.starts))
        while len(level):
            self.visited.add(level)
            self.distinct += len(level)
            self.depth += 1
            if self.task.keep:
                kept.append(np.stack(level.columns, axis=1))
            self._inspect(level)
            if self.violated or self.deadlocked or (self.task.limit is not None and self.distinct >= self.task.limit):
                break
            level = self._next_level(level)
        return EngineResult(
            levels=tuple(kept),
            distinct=self.distinct,
            depth=self.depth,
            fired=tuple(self.fired.tolist()),
            violated=self.violated,
            deadlocked=self.deadlocked,
            seen=tuple(self.seen),
            complete=not (len(level) or self.violated or self.deadlocked),
        )

    def _distinct(self, found: Columns) -> States:
        return States.of(found, self.salt).distinct()

    # ------------------------------------------------------------------------------------------------------ a level

    def _next_level(self, level: States) -> States:
        reached = [level[:0]]
        expanded = 0
        for chunk, (fired, found, stuck) in self._map_chunks(self._expand, level):
            reached.append(found)
            self.fired += fired
            self.deadlocked = min(filter(None, (self.deadlocked, stuck)), default=None)
            expanded += len(chunk)
            self._report_progress(queue=len(level) - expanded)
        fresh = [
            found
            for _, found in self._map_chunks(self.visited.filter_new, concatenate(reached).distinct(presorted=True))
        ]
        return concatenate([level[:0], *fresh])

    def _map_chunks(self, work: Callable[[States], Result], states: States) -> Iterator[tuple[States, Result]]:
        """Process the states in chunks on all threads. Results are in the order of the states."""
        chunks = [states[begin : begin + CHUNK_SIZE] for begin in range(0, len(states), CHUNK_SIZE)]
        return zip(chunks, self.pool.map(work, chunks), strict=True)

    def _expand(self, chunk: States) -> tuple[npt.NDArray[np.int64], States, State | None]:
        """Return how often each instance fired, the successor states, and the least state without any."""
        fired, moving = np.zeros_like(self.fired), np.zeros(len(chunk), np.bool_)
        found: list[Columns] = []
        for instance, batch, after in self.engine.expander.steps(chunk.columns):
            fired[instance.number] = batch.size
            found.append(after)
            if self.task.deadlock:
                moving[batch.rows] = True
        stuck = min_state(chunk.take(np.flatnonzero(~moving)).columns) if self.task.deadlock else None
        if not found:
            return fired, chunk[:0], stuck
        return fired, self._distinct(tuple(map(np.concatenate, zip(*found, strict=True)))), stuck

    def _inspect(self, level: States) -> None:
        for _, (violated, seen) in self._map_chunks(self._inspect_chunk, level):
            self.violated = min(filter(None, (self.violated, violated)), default=None)
            self.seen = [one or other for one, other in zip(self.seen, seen, strict=True)]

    def _inspect_chunk(self, chunk: States) -> tuple[tuple[int, State] | None, list[bool]]:
        """Return the first violated invariant with the least state that violates it, and which ``sometimes`` hold."""
        batch = Batch.of(self.engine.ground, chunk.columns)
        violated = None
        for number, invariant in enumerate(self.engine.ground.invariants.values()):
            if self.task.wanted[number]:
                state = min_state(chunk.take(np.flatnonzero(~batch.truth(invariant))).columns)
                if state is not None:
                    violated = number, state
                    break
        return violated, [
            known or bool(batch.truth(sometimes).any())
            for known, sometimes in zip(self.seen, self.engine.sometimes, strict=True)
        ]

    def _report_progress(self, queue: int) -> None:
        now = time.perf_counter()
        if self.task.progress is not None and now - self.reported_at > PROGRESS_INTERVAL_S:
            self.reported_at = now
            self.task.progress(Progress(self.distinct, self.distinct / (now - self.begin), self.depth, queue))


def min_state(states: Columns) -> State | None:
    """Return the least of some states, compared word by word."""
    for word in range(len(states)):
        rows = np.flatnonzero(states[word] == states[word].min(initial=ALL_ONES))
        states = tuple(column[rows] for column in states)
    return tuple(int(column[0]) for column in states) if len(states[0]) else None
