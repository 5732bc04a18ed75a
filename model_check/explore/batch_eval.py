"""Evaluate ground expressions over many states at once, with numpy."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Any, TypeAlias, TypeVar

import numpy as np
import numpy.typing as npt

from model_check.explore.result import Words
from model_check.language.expr import BOOL, Expr
from model_check.language.ground import GroundModel
from model_check.language.state_encoding import Instance

Rows: TypeAlias = npt.NDArray[np.intp]
Mask: TypeAlias = npt.NDArray[np.bool_]
Result = TypeVar("Result")
CHUNK_SIZE = 1 << 15
"""Number of states processed at a time. The value of every subexpression is kept for all of them."""
OPERATORS: Mapping[str, Callable[..., Any]] = {
    "const": int,
    "plus": np.add,
    "not": np.logical_not,
    "and": np.logical_and,
    "or": np.logical_or,
    "equal": np.equal,
    "less": np.less,
    "ite": np.where,
}


def map_chunks(work: Callable[[Any], Result], items: npt.NDArray[Any]) -> list[Result]:
    """Process an array in chunks on two threads. There is always a chunk, which may be empty."""
    with ThreadPoolExecutor(2) as pool:
        return [*pool.map(work, np.array_split(items, len(items) // CHUNK_SIZE + 1))]


def evaluate_all(ground: GroundModel, formula: Expr, states: Words) -> Mask:
    """Return for each state whether a formula holds."""
    return np.concatenate(map_chunks(lambda chunk: Batch(ground, chunk).truth(formula), states))


class Batch:
    """Some packed states, with cached values of the expressions that were evaluated over them."""

    def __init__(self, ground: GroundModel, states: Words) -> None:
        self.ground, self.states = ground, states
        self._values: dict[Expr, Any] = {}

    def truth(self, expr: Expr) -> Mask:
        return np.full(len(self.states), self.value(expr), np.bool_)

    def value(self, expr: Expr) -> Any:
        """Return one value per state; for a constant, one for all."""
        if expr not in self._values:
            compute = self._read_slot if expr.op == "var" else OPERATORS[expr.op]
            self._values[expr] = compute(*expr.map_parts(self.value))
        return self._values[expr]

    def _read_slot(self, number: int) -> npt.NDArray[Any]:
        slot = self.ground.slots[number]
        codes = self.states[:, slot.word] >> slot.shift & slot.mask
        return codes.astype(np.bool_ if slot.field.type == BOOL else np.int32)

    def expand(self) -> tuple[Rows, Rows, Words]:
        """Return for each step the position of the state that it leaves, its instance's number, and its successor."""
        steps = [(np.arange(0), np.arange(0), self.states[:0])]
        for instance in self.ground.instances:
            rows = np.flatnonzero(self.truth(instance.guard))
            if len(rows):
                after = Batch(self.ground, self.states[rows])._apply(instance)
                steps.append((rows, np.full_like(rows, instance.number), after))
        source, number, after = map(np.concatenate, zip(*steps, strict=True))
        return source, number, after

    def _apply(self, instance: Instance) -> Words:
        after = self.states.copy()
        for number, value in instance.updates.items():
            slot = self.ground.slots[number]
            after[:, slot.word] &= ~np.uint64(slot.mask << slot.shift)
            after[:, slot.word] |= np.uint64(self.value(value)) << slot.shift
        return after
