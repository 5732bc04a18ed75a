"""Parameters and results of an exploration."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Protocol, TypeAlias

import numpy as np
import numpy.typing as npt

from model_check.language.state_encoding import Instance

State: TypeAlias = tuple[int, ...]
"""A code for each slot; :meth:`GroundModel.decode` returns the values."""
Words: TypeAlias = npt.NDArray[np.uint64]
"""Packed states, one per row."""


@dataclass(frozen=True)
class Progress:
    """Progress of a long run. ``queue``: states found but not yet expanded."""

    states: int
    states_per_s: float
    depth: int
    queue: int


@dataclass(frozen=True)
class Exploration:
    """Result of an exploration. It is the same for every engine."""

    engine: str
    distinct: int
    generated: int
    """The number of initial states, plus for each expanded state the number of instances enabled in it."""
    depth: int
    """The number of levels, including that of the initial states."""
    violated: tuple[str, State] | None
    """A violated invariant and a state that violates it, from the shallowest level that has any."""
    deadlocked: State | None
    """A state without successors, from the shallowest level that has any; only searched for on request."""
    fired: tuple[int, ...] = field(repr=False)
    """For each instance, the number of expanded states in which its guard held."""
    seen: Mapping[str, bool]
    """For each of ``sometimes``, whether it holds in some state."""
    complete: bool
    """Whether all reachable states were visited: no limit, violation or interruption stopped the search."""
    levels: Sequence[Words] = field(repr=False)
    """The packed states by distance from the initial ones; empty if they were not kept."""
    predecessor: Callable[[Words, State], State | None] = field(repr=False)
    """Return the least of some packed states from which one step leads to another."""


@dataclass(frozen=True)
class RunStep:
    """One step of a run: the instance that fired, and the old and new value of each slot that changed."""

    number: int
    instance: Instance
    before: State
    after: State
    changes: Mapping[str, tuple[object, object]]

    def __str__(self) -> str:
        changes = ", ".join(f"{name}: {old} -> {new}" for name, (old, new) in self.changes.items())
        return f"{self.number:3} {self.instance.name}  {changes}"


# ------------------------------------------------------------------------------------------ between engine and user


@dataclass(frozen=True)
class EngineTask:
    """Input of an engine."""

    starts: Words
    wanted: tuple[bool, ...]
    """For each invariant, whether to check it."""
    limit: int | None
    deadlock: bool
    threads: int
    keep: bool
    progress: Callable[[Progress], None] | None


@dataclass(frozen=True)
class EngineResult:
    """Output of an engine. States are packed; invariants and ``seen`` are in the order of the model."""

    levels: Sequence[Words]
    """All levels if the search keeps them, otherwise none."""
    distinct: int
    depth: int
    fired: tuple[int, ...]
    violated: tuple[int, State] | None
    deadlocked: State | None
    seen: tuple[bool, ...]
    complete: bool


class Engine(Protocol):
    """An engine that has been prepared for one ground model."""

    name: str

    def run(self, task: EngineTask) -> EngineResult: ...

    def predecessor(self, states: Words, target: State) -> State | None:
        """Return the least of the states from which one step leads to the target; all are packed."""
        ...
