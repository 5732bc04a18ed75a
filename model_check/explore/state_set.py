"""Sets of packed states in numpy arrays, sorted by a 64-bit hash.

Two states may have the same hash. This is detected, because states with equal hashes are compared, so states are never
confused. Among ten million states, it happens in fewer than one of 100,000 runs.
"""

from __future__ import annotations

from random import getrandbits

import numpy as np

from model_check.explore.batch_eval import Mask, Rows
from model_check.explore.result import Words

MULTIPLIER = getrandbits(64) | 1
"""Differs between processes, so that a collision does not recur."""
MIXING_ROUNDS = 2
"""After one round, a change of a word's highest bits has changed so few bits that the next word can undo it."""
MERGE_RATIO = 3
"""Two sets of visited states are merged if the earlier one is less than this many times as large as the later one."""


def hash_states(states: Words) -> Words:
    key = np.zeros(len(states), np.uint64)
    for column in states.T:
        key ^= column
        for _ in range(MIXING_ROUNDS):
            key *= MULTIPLIER
            key ^= key >> 32
    return key


def _require_equal(one: Words, other: Words) -> None:
    if not np.array_equal(one, other):
        raise RuntimeError("two states have the same hash, by a rare chance; run the check again")


class StateSet:
    """The distinct states among some, and for each its position in them (``origins``)."""

    def __init__(self, *parts: Words) -> None:
        given = np.concatenate(parts)
        self.keys, self.origins, places = np.unique(hash_states(given), return_index=True, return_inverse=True)
        self.states = given[self.origins]
        _require_equal(self.states[places], given)

    def find(self, states: Words) -> tuple[Rows, Mask]:
        """Return the position of each state in the set, which is not empty, and whether it is there at all."""
        keys = hash_states(states)
        order = np.argsort(keys)  # searches in ascending order miss the processor's cache far less often
        at = np.empty_like(order)
        at[order] = np.searchsorted(self.keys, keys[order]) % len(self.keys)
        there = self.keys[at] == keys
        _require_equal(self.states[at[there]], states[there])
        return at, there


class VisitedStates:
    """The states visited so far, as several sets, each much larger than the next."""

    def __init__(self) -> None:
        self._sets: list[StateSet] = []

    def add(self, *parts: Words) -> Words:
        """Add states, and return those that are new."""
        new = StateSet(*parts).states
        for known in self._sets:
            new = new[~known.find(new)[1]]
        merged = new
        while self._sets and len(self._sets[-1].keys) < MERGE_RATIO * len(merged):
            merged = np.concatenate((self._sets.pop().states, merged))
        self._sets.append(StateSet(merged))
        return new
