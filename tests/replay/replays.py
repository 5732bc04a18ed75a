"""What the replays of all models have in common."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field, replace
from typing import Any
from unittest.mock import patch

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.state_machine import Stepper
from hacore.core.protocol.table import CompiledTable, Fact, Match, Row, Table
from hacore_lab.table_stepper import TableStepper
from tests.replay.model_steps import ModelStep


@dataclass(frozen=True)
class RunHistory:
    """What has happened in one simulated run."""

    faults: list[str]
    """The faults and commands that have taken effect, in order."""
    harms: Mapping[str, str]
    """By violated property: what the simulator has observed."""
    log: str = ""
    rows: list[str] = field(default_factory=list)
    """The rows of all tables that real code has taken, in order."""


@contextmanager
def _recording_rows() -> Iterator[list[str]]:
    rows: list[str] = []
    find = CompiledTable.find

    def find_row(table: CompiledTable[Any], state: str, subject: object) -> Match:
        match = find(table, state, subject)
        rows.append(match.row.id)
        return match

    def record(step: Callable[[Any, Collection[Fact]], Row]) -> Callable[[Any, Collection[Fact]], Row]:
        def take_step(stepper: Stepper, true_facts: Collection[Fact]) -> Row:
            row = step(stepper, true_facts)
            rows.append(row.id)
            return row

        return take_step

    with ExitStack() as stack:
        stack.enter_context(patch.object(CompiledTable, "find", find_row))
        for kind in (Stepper, TableStepper):
            stack.enter_context(patch.object(kind, "step", record(kind.step)))
        yield rows


@dataclass
class Replay(ABC):
    """The faults and the schedule that were derived from one counterexample. Each run of them is deterministic.

    Both runs lack the safeguards that would make up for a wrong row, such as the interlock for the LRM's table.
    """

    wrong_tables: Mapping[str, Table]
    steps: Sequence[ModelStep]

    def run_wrong(self) -> RunHistory:
        """Run the wrong protocol."""
        with _recording_rows() as rows:
            return replace(self._run(self.wrong_tables, is_wrong=True), rows=rows)

    def run_own(self) -> RunHistory:
        """Run hacore's protocol."""
        with _recording_rows() as rows:
            return replace(self._run(TABLES, is_wrong=False), rows=rows)

    @abstractmethod
    def _run(self, tables: Mapping[str, Table], *, is_wrong: bool) -> RunHistory:
        """``is_wrong``: whether the run has the timing of the wrong protocol, too."""
