"""Parameters and results of an exploration."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import ClassVar, NamedTuple, TypeAlias

import numpy as np
import numpy.typing as npt

from model_check.language.expr import Expr
from model_check.language.ground import GroundModel, State
from model_check.language.state_encoding import Instance

Words: TypeAlias = npt.NDArray[np.uint64]
"""Packed states, one per row."""
PROGRESS_INTERVAL_S = 1.0


class Progress(NamedTuple):
    """Progress of a long run. ``queue``: states found but not yet expanded."""

    states: int
    states_per_s: float
    depth: int
    queue: int


class Counts(NamedTuple):
    """Numbers of states, of steps that lead to them (including initial states), and of levels."""

    distinct: int
    generated: int
    depth: int


class RunStep(NamedTuple):
    """One step of a run."""

    instance: Instance
    before: State
    after: State


class EngineTask(NamedTuple):
    """Input of an engine; see :func:`model_check.explore.explore`."""

    starts: Words
    wanted: list[bool]
    """For each invariant, whether to check it."""
    limit: int
    deadlock: bool
    threads: int
    progress: Callable[[Progress], None]


@dataclass
class Engine(ABC):
    """Explores one ground model, any number of times."""

    name: ClassVar[str]
    ground: GroundModel
    sometimes: Sequence[Expr]

    @abstractmethod
    def run(self, task: EngineTask) -> Exploration: ...

    @abstractmethod
    def predecessor(self, states: Words, target: State) -> State:
        """Return the least of the states from which one step leads to the target; all are packed."""


@dataclass
class Exploration:
    """Result of an exploration. It is the same for every engine. States are packed."""

    engine: Engine
    fired: list[int]
    """For each instance, the number of expanded states in which its guard held."""
    seen: list[bool]
    """For each of ``sometimes``, whether it holds in some state."""
    level_parts: list[tuple[Words, ...]]
    """The states by distance from the initial ones. Each thread has found a part of each level."""
    violated: tuple[str, State] | None = None
    """A violated invariant and a state that violates it, from the shallowest level that has any."""
    deadlocked: State | None = None
    """A state without successors, from the shallowest level that has any; only searched for on request."""
    complete: bool = False
    """Whether all reachable states were visited: no limit or violation stopped the search."""

    @cached_property
    def levels(self) -> list[Words]:
        """The levels, each in one piece. This copies all states."""
        return [*map(np.concatenate, self.level_parts)]

    @property
    def distinct(self) -> int:
        return sum(len(part) for parts in self.level_parts for part in parts)

    @property
    def depth(self) -> int:
        return len(self.level_parts)

    @property
    def counts(self) -> Counts:
        return Counts(self.distinct, sum(map(len, self.level_parts[0])) + sum(self.fired), self.depth)

    def shortest_run(self, state: State) -> list[RunStep]:
        """Return the steps of a shortest run to a state that was visited, by walking back over the levels."""
        ground, steps = self.engine.ground, []
        depth = next(depth for depth, level in enumerate(self.levels) if len(find_rows(level, state)))
        for level in reversed(self.levels[:depth]):
            after, state = ground.unpack(state), self.engine.predecessor(level, state)
            before = ground.unpack(state)
            instance = next(instance for instance, reached in ground.successors(before) if reached == after)
            steps.append(RunStep(instance, before, after))
        return steps[::-1]


def find_rows(states: Words, state: State) -> npt.NDArray[np.intp]:
    """Return the positions of a state among some; all are packed."""
    return np.flatnonzero((states == np.array(state, np.uint64)).all(axis=1))
