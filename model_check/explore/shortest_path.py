"""Reconstruct a shortest run to a state by walking back over the levels."""

from __future__ import annotations

import numpy as np

from model_check.explore.result import Exploration, RunStep, State
from model_check.language.ground import GroundModel
from model_check.language.state_encoding import Instance


def shortest_run(ground: GroundModel, exploration: Exploration, state: State) -> list[RunStep]:
    """Return the steps of a shortest run from an initial state to ``state``.

    Raises :class:`LookupError` if the exploration has not kept the state.
    """
    path = _state_path(exploration, ground.pack(state))
    before, steps = ground.unpack(path[0]), []
    for number, goal in enumerate(path[1:], 1):
        instance, after = next(
            (instance, after) for instance, after in ground.successors(before) if ground.pack(after) == goal
        )
        steps.append(make_step(ground, number, instance, before, after))
        before = after
    return steps


def make_step(ground: GroundModel, number: int, instance: Instance, before: State, after: State) -> RunStep:
    changes = {
        slot.name: (slot.decode(before[slot.number]), slot.decode(after[slot.number]))
        for slot in ground.variable_slots
        if before[slot.number] != after[slot.number]
    }
    return RunStep(number, instance, before, after, changes)


def _state_path(exploration: Exploration, state: State) -> list[State]:
    """Return packed states from an initial one to this one, one per level."""
    words = np.array(state, np.uint64)
    depth = next(
        (number for number, level in enumerate(exploration.levels) if (level == words).all(axis=1).any()), None
    )
    if depth is None:
        raise LookupError("the exploration " + ("did not reach the state" if exploration.levels else "kept no states"))
    path = [state]
    for level in reversed(exploration.levels[:depth]):
        before = exploration.predecessor(level, path[-1])
        assert before is not None
        path.append(before)
    return path[::-1]
