"""Compare placements by the resulting loads of all nodes, with the TOPSIS method.

TOPSIS ranks alternatives by their distance from the best and from the worst value of each criterion. A placement is
described by the loads (used / available) that all nodes would have. Loads are integers in units of 1 / FULL_LOAD, so
sums are exact and do not depend on their order. Equally good placements therefore have exactly equal scores, and ties
are broken by name.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from math import dist, fsum, sqrt
from typing import TypeAlias

FULL_LOAD = 1 << 60
"""The load of a fully used node."""

Criteria: TypeAlias = tuple[float, float]
"""The average (root mean square) and the highest load of all nodes. Lower is better.

1 is added to both, so that differences between tiny loads hardly count: 0.004 is twice 0.002, but 1.004 is about 1.002.
"""

_CRITERIA_IMPORTANCE = (1.0, 2.0, 5.0, 10.0)
"""The weights of average and highest processor load, and of average and highest memory load."""
WEIGHTS = tuple(importance / fsum(_CRITERIA_IMPORTANCE) for importance in _CRITERIA_IMPORTANCE)

_LOAD_UNIT = 1.0 / FULL_LOAD


class Loads:
    """The current loads of all nodes; computes the criteria that result if one or two of them change."""

    def __init__(self, loads: Iterable[int]) -> None:
        self.loads = list(loads)
        self.total = sum(self.loads)
        self.squares = sum(load * load for load in self.loads)
        order = sorted(range(len(self.loads)), key=self.loads.__getitem__, reverse=True)
        self._highest = [(index, self.loads[index]) for index in order[:3]]
        self._root = FULL_LOAD * sqrt(len(self.loads))

    def criteria_after_move(self, source: int, decrease: int, target: int, increase: int) -> Criteria:
        """The criteria after a move that decreases the load of the source and increases that of the target."""
        source_load, target_load = self.loads[source], self.loads[target]
        squares = self.squares - decrease * (2 * source_load - decrease) + increase * (2 * target_load + increase)
        highest = max(source_load - decrease, target_load + increase)
        for index, load in self._highest:
            if index not in (source, target):
                highest = max(highest, load)
                break
        return 1.0 + sqrt(squares) / self._root, 1.0 + highest * _LOAD_UNIT

    def criteria_after_adding(self, increases: Iterable[int]) -> list[Criteria]:
        """For each node, the criteria if only that node's load increased, by the given amount."""
        return [self.criteria_after_move(index, 0, index, increase) for index, increase in enumerate(increases)]


def scores(cpu: Sequence[Criteria], mem: Sequence[Criteria]) -> list[float]:
    """The score of each placement relative to the others, from 0 (worst) to 1 (best); all 0 if they are equal."""
    columns = (*zip(*cpu, strict=True), *zip(*mem, strict=True))
    weighted = [_normalise(weight, column) for weight, column in zip(WEIGHTS, columns, strict=False)]
    best, worst = [min(column) for column in weighted], [max(column) for column in weighted]
    if best == worst:
        return [0.0] * len(cpu)
    distances = [(dist(placement, worst), dist(placement, best)) for placement in zip(*weighted, strict=True)]
    return [to_worst / (to_worst + to_best) for to_worst, to_best in distances]


def _normalise(weight: float, column: Sequence[float]) -> list[float]:
    factor = weight / sqrt(fsum([value * value for value in column]))
    return [value * factor for value in column]
