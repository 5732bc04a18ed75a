"""Finds the row that fires faster than a node does, for the many steps of simulations and replays."""

from __future__ import annotations

from collections.abc import Collection
from functools import cache
from typing import TypeVar

from hacore.core.protocol.state_machine import StateMachine, Stepper
from hacore.core.protocol.table import Fact, Row, Table

M = TypeVar("M", bound=StateMachine)


class TableStepper(Stepper):
    """A stepper that searches the rows itself, without ``transitions``. A test compares both."""

    def __init__(self, table: Table) -> None:
        self.table, self.state = table, table.initial
        self._row_cache = _row_cache_of(table)

    def step(self, true_facts: Collection[Fact]) -> Row:
        case = (self.state, *[fact.name for fact in true_facts])
        row = self._row_cache.get(case)
        if row is None:
            row = self._row_cache[case] = self.table.find_row(self.state, true_facts.__contains__)
        self.state = row.target
        return row


@cache
def _row_cache_of(_: Table) -> dict[tuple[str, ...], Row]:
    """A cache for one table: the row that fires, by the state and the facts that held. Most steps recur often."""
    return {}


def use_table_stepper(machine: M) -> M:
    """Let a new state machine use the faster stepper, for simulations and replays, and return the machine."""
    machine.stepper = TableStepper(machine.active_table)
    return machine
