"""Cross-check of :mod:`model_check.proof.lint`: the same results by truth tables instead of a solver.

A state's n facts have 2**n valuations. A set of valuations is an integer with one bit per valuation, so a guard is
evaluated for all valuations at once. A row fires in the cases in which its guard holds, minus those in which a row
above fires.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from hacore.core.protocol.table import ALWAYS, And, Fact, Guard, Not, Or, Table

MAX_FACTS = 27
"""Facts per state, at most. A truth table of 27 facts has 134 million cases: an integer of 16 MiB."""


@dataclass(frozen=True)
class TableAnalysis:
    """Rows that never fire, redundant facts, and unreachable states of a table."""

    shadowed: frozenset[str]
    redundant_facts: frozenset[tuple[str, str, bool]]
    """Row, fact, and the constant that could replace it."""
    unreachable: frozenset[str]


def fact_columns(facts: Sequence[Fact]) -> dict[Fact, int]:
    """Return for each fact the valuations in which it is true: fact number k is bit k of the valuation's number."""
    size = 1 << len(facts)
    columns: dict[Fact, int] = {}
    for k, fact in enumerate(facts):
        half = 1 << k
        column, width = ((1 << half) - 1) << half, 2 * half  # half zeros, half ones, repeated
        while width < size:
            column, width = column | column << width, 2 * width
        columns[fact] = column
    return columns


def satisfying_cases(guard: Guard, columns: Mapping[Fact, int], all_cases: int) -> int:
    """Return the valuations in which a guard holds."""
    match guard:
        case Fact():
            return columns[guard]
        case Not(inner=inner):
            return all_cases & ~satisfying_cases(inner, columns, all_cases)
        case And(left=left, right=right):
            return satisfying_cases(left, columns, all_cases) & satisfying_cases(right, columns, all_cases)
        case Or(left=left, right=right):
            return satisfying_cases(left, columns, all_cases) | satisfying_cases(right, columns, all_cases)
    if guard is ALWAYS:
        return all_cases
    raise TypeError(f"unknown guard {guard!r}")


def analyse_table(table: Table) -> TableAnalysis:
    """Analyse the rows of a table. Raises ValueError if a state has too many facts."""
    shadowed: set[str] = set()
    redundant: set[tuple[str, str, bool]] = set()
    for state, rows in table.by_state.items():
        assumed = _relevant_assumptions(table, state)
        facts = tuple(dict.fromkeys((*table.facts_of(state), *(f for guard in assumed for f in guard.facts()))))
        if len(facts) > MAX_FACTS:
            raise ValueError(f"state {state} of table {table.name} depends on {len(facts)} facts, over {MAX_FACTS}")
        all_cases, columns = (1 << (1 << len(facts))) - 1, fact_columns(facts)
        remaining = all_cases
        for guard in assumed:
            remaining &= satisfying_cases(guard, columns, all_cases)
        for row in rows:
            fires = remaining & satisfying_cases(row.guard, columns, all_cases)
            if not fires:
                shadowed.add(row.id)
            for fact in row.guard.facts():
                for value in (True, False):
                    replaced = {**columns, fact: all_cases if value else 0}
                    if remaining & satisfying_cases(row.guard, replaced, all_cases) == fires:
                        redundant.add((row.id, fact.name, value))
            remaining &= ~fires
    return TableAnalysis(frozenset(shadowed), frozenset(redundant), frozenset(_unreachable_states(table, shadowed)))


def _relevant_assumptions(table: Table, state: str) -> list[Guard]:
    """Return the table's assumptions about the facts of a state, including indirect ones through other facts."""
    known = set(table.facts_of(state))
    remaining: list[Guard] = list(table.assumptions)
    relevant: list[Guard] = []
    while related := [guard for guard in remaining if known & set(guard.facts())]:
        relevant += related
        known.update(fact for guard in related for fact in guard.facts())
        remaining = [guard for guard in remaining if guard not in related]
    return relevant


def _unreachable_states(table: Table, shadowed: set[str]) -> set[str]:
    """Iterate until nothing is added; deliberately not the algorithm of the lint."""
    reached, before = {table.initial}, set[str]()
    while reached != before:
        before = set(reached)
        reached |= {row.target for row in table.rows if row.state in reached and row.id not in shadowed}
    return set(table.by_state) - reached
