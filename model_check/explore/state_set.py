"""Sets of packed states in numpy arrays, sorted by a 64-bit key.

The key of a state of one word is the state itself. The key of a longer state is a hash, so two states may have the same
key. This is detected, because states with equal keys are compared: :class:`KeyCollisionError` is raised, and the work
is repeated with another ``salt``. So states are never confused.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import count
from typing import Literal, TypeVar

import numpy as np
import numpy.typing as npt

from model_check.explore.batch_eval import Column, Columns, Rows

Result = TypeVar("Result")
MULTIPLIER = 0xD6E8FEB86659FD93
MERGE_RATIO = 3
"""Two sorted runs are merged if the earlier one is less than this many times as long as the later one."""


class KeyCollisionError(Exception):
    """Two different states have the same key."""


def retry_with_salt(work: Callable[[int], Result]) -> Result:
    """Call ``work`` with increasing salts until no two states have the same key."""
    for salt in count():
        with suppress(KeyCollisionError):
            return work(salt)
    raise AssertionError


def keys_of(columns: Columns, salt: int) -> Column:
    """Return the keys of states."""
    if len(columns) == 1:
        return columns[0]
    multiplier = np.uint64((MULTIPLIER + 2 * salt) % (1 << 64))
    key = np.zeros_like(columns[0])
    for column in columns:
        key = (key ^ column) * multiplier
        key ^= key >> np.uint64(32)
    return key * multiplier


@dataclass(frozen=True)
class States:
    """Packed states with their keys. The key of a state of one word is the state itself."""

    key: Column
    columns: Columns

    @classmethod
    def of(cls, columns: Columns, salt: int) -> States:
        return cls(keys_of(columns, salt), columns)

    def __len__(self) -> int:
        return len(self.key)

    def __getitem__(self, part: slice) -> States:
        key = self.key[part]
        return States(key, (key,) if len(self.columns) == 1 else tuple(column[part] for column in self.columns))

    def take(self, rows: Rows) -> States:
        key = self.key.take(rows)
        return States(key, (key,) if len(self.columns) == 1 else tuple(column.take(rows) for column in self.columns))

    def distinct(self, presorted: bool = False) -> States:
        """Return the distinct states, sorted.

        ``presorted``: the states consist of long sorted runs, which a stable sort merges quickly.
        """
        kind: Literal["stable", "quicksort"] = "stable" if presorted else "quicksort"
        if len(self.columns) == 1:
            key = np.sort(self.key, kind=kind)
            return States(key, (key,)).take(np.flatnonzero(_is_first(key)))
        order = np.argsort(self.key, kind=kind)
        first = _is_first(self.key.take(order))
        repeated = np.flatnonzero(~first)
        _check_equal(self, order.take(repeated), self, order.take(repeated - 1))
        return self.take(order.take(np.flatnonzero(first)))


def _is_first(ordered: Column) -> npt.NDArray[np.bool_]:
    """Mark the entries that differ from the one before."""
    first = np.ones(len(ordered), np.bool_)
    np.not_equal(ordered[1:], ordered[:-1], out=first[1:])
    return first


def concatenate(parts: Sequence[States]) -> States:
    key = np.concatenate([part.key for part in parts])
    words = range(len(parts[0].columns))
    if len(words) == 1:
        return States(key, (key,))
    return States(key, tuple(np.concatenate([part.columns[word] for part in parts]) for word in words))


def _check_equal(one: States, rows: Rows, other: States, others: Rows) -> None:
    """Raise :class:`KeyCollisionError` unless states with equal keys are equal."""
    if len(one.columns) > 1:
        for column, against in zip(one.columns, other.columns, strict=True):
            if not np.array_equal(column.take(rows), against.take(others)):
                raise KeyCollisionError


def find_positions(states: States, among: States) -> tuple[Rows, npt.NDArray[np.bool_]]:
    """Return the position of each state among sorted ones, and whether it is there at all."""
    at = np.searchsorted(among.key, states.key)
    at[at == len(among)] = 0
    there = among.key.take(at) == states.key if len(among) else np.zeros(len(states), np.bool_)
    rows = np.flatnonzero(there)
    _check_equal(states, rows, among, at.take(rows))
    return at, there


class VisitedStates:
    """The states visited so far, as sorted runs, each much longer than the next."""

    def __init__(self) -> None:
        self._runs: list[States] = []

    def filter_new(self, states: States) -> States:
        """Return those of some sorted states that have not been visited."""
        for run in self._runs:
            states = states.take(np.flatnonzero(~find_positions(states, run)[1]))
        return states

    def add(self, states: States) -> None:
        """Add sorted states, none of which has been visited."""
        self._runs.append(states)
        while len(self._runs) > 1 and len(self._runs[-2]) < MERGE_RATIO * len(self._runs[-1]):
            last, before = self._runs.pop(), self._runs.pop()
            self._runs.append(concatenate([before, last]).distinct(presorted=True))
