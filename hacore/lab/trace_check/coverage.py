"""Count what occurs in traces: the rows that fired, the values of facts, and pairs of consecutive rows."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field

from hacore.protocol.catalog import TABLES
from hacore.protocol.table import Fact, Row, Table
from hacore.trace.reader import ProcessRun, Traces


@dataclass(slots=True)
class Coverage:
    """Counts of rows, values and pairs. A master does not record rows that change no document: they are not counted."""

    rows: Counter[str] = field(default_factory=Counter)
    values: Counter[tuple[str, str, bool]] = field(default_factory=Counter)
    """Table, fact, and whether it held."""
    pairs: Counter[tuple[str, str]] = field(default_factory=Counter)
    """A row and the next one of the same state machine: a process, a worker, a record, a node or the disarm request."""

    def add(self, traces: Traces) -> None:
        last: dict[tuple[str, ...], str] = {}
        for run in traces.process_runs:
            for machine, row, facts in _fired_rows(run):
                self._count_row(row, facts)
                if TABLES[machine[0]].initial != row.state or machine in last:
                    self._count_pair(last.get(machine), row)
                last[machine] = row.id
            for machine in [key for key in last if key[0] in {"crm", "lrm", "watchdog", "worker"}]:
                del last[machine]

    def _count_pair(self, before: str | None, row: Row) -> None:
        if before and TABLES[row.id.partition(".")[0]].by_id[before].target == row.state:
            self.pairs[before, row.id] += 1

    def _count_row(self, row: Row, facts: frozenset[str]) -> None:
        table = TABLES[row.id.partition(".")[0]]
        self.rows[row.id] += 1
        for fact in _evaluated_facts(table, row, facts):
            self.values[table.name, fact.name, fact.name in facts] += 1


def _evaluated_facts(table: Table, row: Row, facts: frozenset[str]) -> set[Fact]:
    """Return the facts that were evaluated to choose the row."""
    evaluated = set()

    def evaluate(fact: Fact) -> bool:
        evaluated.add(fact)
        return fact.name in facts

    table.find_row(row.state, evaluate)
    return evaluated


def _fired_rows(process_run: ProcessRun) -> Iterator[tuple[tuple[str, ...], Row, frozenset[str]]]:
    for line in process_run.lines:
        name = line.row.partition(".")[0]
        if name in TABLES and line.row in TABLES[name].by_id:
            yield (name, *(line.worker or ())), TABLES[name].by_id[line.row], frozenset(line.fields["facts"])
        for decision in line.fields.get("decided", ()):
            table = TABLES[decision["row"].partition(".")[0]]
            yield (table.name, decision["subject"]), table.by_id[decision["row"]], frozenset(decision["facts"])


def possible_pairs(table: Table) -> int:
    """Return the number of pairs that the states allow."""
    return sum(len(table.by_state[row.target]) for row in table.rows)


def possible_values(table: Table) -> list[tuple[str, str, bool]]:
    """Return each fact that a guard of the table uses, as true and as false."""
    facts = dict.fromkeys(fact.name for row in table.rows for fact in row.guard.facts())
    return [(table.name, fact, held) for fact in facts for held in (True, False)]
