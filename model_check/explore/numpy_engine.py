"""The engine without a compiler: numpy over the whole frontier, a chunk at a time."""

from __future__ import annotations

import time
from itertools import compress

import numpy as np

from model_check.explore.batch_eval import Batch, Rows, evaluate_all, map_chunks
from model_check.explore.result import PROGRESS_INTERVAL_S, Engine, EngineTask, Exploration, Progress, Words, find_rows
from model_check.explore.state_set import StateSet, VisitedStates
from model_check.language.ground import State


class NumpyEngine(Engine):
    name = "numpy"

    def run(self, task: EngineTask) -> Exploration:
        found = Exploration(self, [0] * len(self.ground.instances), [False] * len(self.sometimes), [])
        visited, begin = VisitedStates(), time.perf_counter()
        level = visited.add(task.starts)
        while len(level):
            found.level_parts.append((level,))
            self._inspect(task, found)
            if found.violated or found.deadlocked or found.distinct >= task.limit:
                return found
            if (seconds := time.perf_counter() - begin) > PROGRESS_INTERVAL_S:
                task.progress(Progress(found.distinct, found.distinct / seconds, found.depth, len(level)))
            fired, reached, stuck = zip(*map_chunks(self._expand, level), strict=True)
            found.fired = sum(fired, np.array(found.fired)).tolist()
            found.deadlocked = _min_state(*stuck) if task.deadlock else None
            level = visited.add(*reached)
        found.complete = not found.deadlocked
        return found

    def _expand(self, chunk: Words) -> tuple[Rows, Words, Words]:
        """Return how often each instance fired, the successors, and the states without any."""
        source, number, after = Batch(self.ground, chunk).expand()
        fired = np.bincount(number, minlength=len(self.ground.instances))
        return fired, StateSet(after).states, np.delete(chunk, source, axis=0)

    def _inspect(self, task: EngineTask, found: Exploration) -> None:
        """Note which of ``sometimes`` hold in the last level, and its first violated invariant."""
        (level,) = found.level_parts[-1]
        for number, formula in enumerate(self.sometimes):
            found.seen[number] |= bool(evaluate_all(self.ground, formula, level).any())
        for name in compress(self.ground.invariants, task.wanted):
            if state := _min_state(level[~evaluate_all(self.ground, self.ground.invariants[name], level)]):
                found.violated = name, state
                return

    def predecessor(self, states: Words, target: State) -> State:
        def search(chunk: Words) -> Words:
            source, _, after = Batch(self.ground, chunk).expand()
            return chunk[source[find_rows(after, target)]]

        return _min_state(*map_chunks(search, states)) or ()


def _min_state(*parts: Words) -> State | None:
    """Return the least of some states, compared word by word."""
    return min(map(tuple, np.concatenate(parts).tolist()), default=None)
