"""Evaluate ground expressions over many states at once, with numpy.

A :class:`Batch` holds packed states as one array per word, and evaluates expressions over all of them. The
:class:`Expander` evaluates guards in the order of :mod:`model_check.explore.decision_tree`, each only for the states in
which all conditions above it hold.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, TypeAlias

import numpy as np
import numpy.typing as npt

from model_check.explore.decision_tree import (
    Block,
    Fire,
    Path,
    Switch,
    Test,
    build_decision_tree,
    find_uses,
    place_shared,
)
from model_check.explore.result import Words
from model_check.language.expr import Bool, Expr
from model_check.language.ground import GroundModel
from model_check.language.state_encoding import Instance

Column: TypeAlias = npt.NDArray[np.uint64]
Columns: TypeAlias = tuple[Column, ...]
"""Packed states, one array per word."""
Rows: TypeAlias = npt.NDArray[np.intp]
ALL_ONES = (1 << 64) - 1
CHUNK_SIZE = 1 << 15
"""Number of states processed at a time: few enough that intermediate results fit the processor's cache."""
CODE_TYPE = np.int32
"""Type of codes, with room for additions to a counter or timer."""


def to_columns(states: Words) -> Columns:
    return tuple(np.ascontiguousarray(states[:, word]) for word in range(states.shape[1]))


@dataclass(eq=False)
class Batch:
    """Some states, with cached values of the expressions that were evaluated over them.

    A batch selected from another one takes an expression's values from the outer batch if ``places`` assigns the
    expression to that batch, where it is computed once for all inner batches.
    """

    ground: GroundModel
    size: int
    places: Mapping[Expr, Path]
    path: Path = ()
    outer: tuple[Batch, Rows] | None = None
    _columns: dict[int, Column] = field(default_factory=dict)
    _values: dict[Expr, Any] = field(default_factory=dict)

    @classmethod
    def of(cls, ground: GroundModel, columns: Columns, places: Mapping[Expr, Path] | None = None) -> Batch:
        return cls(ground, len(columns[0]), places or {}, _columns=dict(enumerate(columns)))

    def select(self, rows: Rows, path: Path) -> Batch:
        """Return the batch of some of the states."""
        return Batch(self.ground, len(rows), self.places, path, (self, rows))

    @property
    def rows(self) -> Rows:
        """The positions of its states in the outermost batch."""
        if self.outer is None:
            return np.arange(self.size)
        outer, rows = self.outer
        return outer.rows.take(rows) if outer.outer else rows

    def column(self, word: int) -> Column:
        if word not in self._columns:
            assert self.outer is not None
            outer, rows = self.outer
            self._columns[word] = outer.column(word).take(rows)
        return self._columns[word]

    def where(self, *truths: Expr) -> Rows:
        """Return the states for which all formulas hold."""
        mask = np.ones(self.size, np.bool_)
        for truth in truths:
            mask &= self.value(truth)
        return np.flatnonzero(mask)

    def truth(self, expr: Expr) -> npt.NDArray[np.bool_]:
        truth: npt.NDArray[np.bool_] = np.broadcast_to(self.value(expr), self.size)
        return truth

    def value(self, expr: Expr) -> Any:
        """Return one value per state; for a constant, one for all."""
        known = self._values.get(expr)
        if known is None:
            if self.outer and expr in self.places and len(self.places[expr]) < len(self.path):
                outer, rows = self.outer
                known = outer.value(expr).take(rows)
            else:
                known = self._compute(expr)
            self._values[expr] = known
        return known

    def _compute(self, expr: Expr) -> Any:  # noqa: PLR0911 - one case per operator
        args = expr.args
        match expr.op:
            case "const":
                return np.bool_(args[0]) if isinstance(expr.type, Bool) else CODE_TYPE(args[0])
            case "var":
                return self._slot(args[0])
            case "plus":
                return self.value(args[0]) + CODE_TYPE(args[1])
            case "not":
                return ~self.value(args[0])
            case "and":
                return self.value(args[0]) & self.value(args[1])
            case "or":
                return self.value(args[0]) | self.value(args[1])
            case "equal":
                return self.value(args[0]) == self.value(args[1])
            case "less":
                return self.value(args[0]) < self.value(args[1])
        return np.where(self.value(args[0]), self.value(args[1]), self.value(args[2]))

    def _slot(self, number: int) -> npt.NDArray[Any]:
        slot = self.ground.slots[number]
        if not slot.bits:
            return np.zeros(self.size, CODE_TYPE)
        column, mask = self.column(slot.word), (1 << slot.bits) - 1
        if isinstance(slot.field.type, Bool):
            truth: npt.NDArray[Any] = (column & np.uint64(mask << slot.shift)) != 0
            return truth
        codes = column >> np.uint64(slot.shift)
        codes &= np.uint64(mask)
        values: npt.NDArray[Any] = codes.astype(CODE_TYPE)
        return values


class Expander:
    """Computes the steps of a model from many states at once."""

    def __init__(self, ground: GroundModel) -> None:
        self.ground = ground
        self._block = build_decision_tree(ground)
        found = place_shared(find_uses(self._block))
        self._places = {expr: path for path, exprs in found.items() for expr in exprs}

    def steps(self, states: Columns) -> Iterator[tuple[Instance, Batch, Columns]]:
        """Yield each instance that is enabled in some of the states, with these states and their successors."""
        yield from self._steps(self._block, Batch.of(self.ground, states, self._places))

    def _steps(self, block: Block, batch: Batch) -> Iterator[tuple[Instance, Batch, Columns]]:
        for at, node in enumerate(block):
            path = (*batch.path, (at,))
            match node:
                case Fire(instance=instance, guards=rest):
                    fired = batch.select(batch.where(*rest), path)
                    if fired.size:
                        yield instance, fired, self._apply(instance, fired)
                case Test(condition=condition, body=body):
                    held = batch.select(batch.where(condition), path)
                    if held.size:
                        yield from self._steps(body, held)
                case Switch(var=var, cases=cases):
                    codes = batch.value(var)
                    for code, body in cases.items():
                        held = batch.select(np.flatnonzero(codes == code), (*batch.path, (at, code)))
                        if held.size:
                            yield from self._steps(body, held)

    def _apply(self, instance: Instance, batch: Batch) -> Columns:
        kept, bits = [ALL_ONES] * self.ground.word_count, [0] * self.ground.word_count
        terms: list[list[Column]] = [[] for _ in kept]
        for number, value in instance.updates.items():
            slot = self.ground.slots[number]
            kept[slot.word] &= ~(((1 << slot.bits) - 1) << slot.shift)
            if value.op == "const":
                bits[slot.word] |= value.args[0] << slot.shift
            else:
                terms[slot.word].append(batch.value(value).astype(np.uint64) << np.uint64(slot.shift))
        after = []
        for word, more in enumerate(terms):
            column = batch.column(word)
            if kept[word] != ALL_ONES:
                column = column & np.uint64(kept[word])
                column |= np.uint64(bits[word])
                for term in more:
                    column |= term
            after.append(column)
        return tuple(after)
