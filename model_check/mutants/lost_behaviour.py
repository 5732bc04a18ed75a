"""Find behaviour that a mutant has lost: rows that never fire, states that are never reached, deadlocks."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

import numpy as np

from model_check.explore import Exploration
from model_check.language.ground import GroundModel

OBSERVED_FIELDS = {
    "lrm": "the LRM is never",
    "crm": "the CRM is never",
    "state": "the service is never",
    "node_state": "the node is never",
    "disarm": "the disarm request is never",
    "mode": "the LRM never publishes",
    "worker": "the worker is never",
    "outcome": "the worker never reports",
    "lock": "the lock is never",
    "power_off": "the power-off is never",
    "runs": "whether the service runs is never",
}
"""Fields whose values an operator could observe; the others are internal."""


@dataclass(frozen=True)
class ObservedBehaviour:
    """The observable behaviour in an exploration."""

    fired: frozenset[str]
    """Ids of the rows that fired, including those that a master decided and wrote."""
    reached: frozenset[tuple[str, str]]
    """All values of each observed field."""
    deadlocks: bool
    """Whether some state has no successor."""

    @classmethod
    def of(cls, ground: GroundModel, found: Exploration) -> ObservedBehaviour:
        return cls(
            frozenset(_fired_rows(ground, found)),
            frozenset(_reached_values(ground, found)),
            found.deadlocked is not None,
        )

    def find_losses(self, other: ObservedBehaviour, row: str) -> Iterator[str]:
        """Describe what the other behaviour lacks, most important first. That the changed row itself does not fire is
        no loss.
        """
        if other.deadlocks:
            yield "a state from which nothing can happen"
        yield from (f"{OBSERVED_FIELDS[name]} {value}" for name, value in sorted(self.reached - other.reached))
        yield from (f"{lost} never fires" for lost in sorted(self.fired - other.fired - {row}))


def _fired_rows(ground: GroundModel, found: Exploration) -> Iterator[str]:
    for instance in ground.instances:
        if found.fired[instance.number]:
            action = instance.action
            ids = (action.row, *action.tags, *(word for word in action.name.split() if "." in word))
            yield from (row for row in ids if row and not row.startswith("world."))


def _reached_values(ground: GroundModel, found: Exploration) -> Iterator[tuple[str, str]]:
    for slot in ground.slots:
        if slot.field.name in OBSERVED_FIELDS and not slot.bits:  # constant here, but perhaps not in another mutant
            yield slot.field.name, str(slot.decode(0))
        elif slot.field.name in OBSERVED_FIELDS:
            reached = np.zeros(1 << slot.bits, np.bool_)
            for level in found.levels:
                codes = level[:, slot.word] >> np.uint64(slot.shift) & np.uint64((1 << slot.bits) - 1)
                reached[codes.astype(np.intp)] = True
            yield from ((slot.field.name, str(slot.decode(int(code)))) for code in np.flatnonzero(reached))
