"""Substitutions: the differences of another HA manager, each as rows that replace rows of hacore's tables."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import TypeAlias

from hacore.protocol.table import And, Fact, Guard, Not, Or, Row, State, Table, TableError
from hacore.protocol.tables.lrm_table import EXIT_REQUESTED

RowReplacements: TypeAlias = Mapping[str, Row | tuple[Row, ...]]
"""Ids of rows, and the rows that replace them; () removes a row."""


@dataclass(frozen=True)
class Substitution:
    """One difference in behaviour. It can be applied to hacore's tables alone, or together with all others."""

    name: str
    sentence: str
    """What the other manager does."""
    rows: RowReplacements = field(default_factory=dict)
    first_rows: tuple[Row, ...] = ()
    """Rows that are tried before all others of their state."""
    states: Mapping[str, tuple[State, ...]] = field(default_factory=dict)
    """By table: states that its rows use and that hacore lacks, or defines differently."""
    transforms: Mapping[str, Callable[[Row], Row]] = field(default_factory=dict)
    """By table: a function applied to every row except ``first_rows``, including rows of other substitutions."""
    facts: Mapping[Fact, Fact] = field(default_factory=dict)
    """Facts that the other manager determines differently, and the facts that replace them in all guards."""


def apply_substitutions(tables: Mapping[str, Table], *substitutions: Substitution) -> dict[str, Table]:
    """Return the tables with all these substitutions. Raises TableError if two of them replace the same row."""
    counts = Counter(row for substitution in substitutions for row in substitution.rows)
    if conflicts := sorted(row for row, count in counts.items() if count > 1):
        raise TableError(f"replaced by more than one substitution: {', '.join(conflicts)}")
    return {name: _apply_to_table(table, substitutions) for name, table in tables.items()}


def _apply_to_table(table: Table, substitutions: tuple[Substitution, ...]) -> Table:
    prefix = f"{table.name}."
    rows = {row: new for each in substitutions for row, new in each.rows.items() if row.startswith(prefix)}
    first_rows = tuple(row for each in substitutions for row in each.first_rows if row.id.startswith(prefix))
    transforms = [each.transforms[table.name] for each in substitutions if table.name in each.transforms]
    facts = {fact: new for each in substitutions for fact, new in each.facts.items() if fact in table.facts}
    if not rows and not first_rows and not transforms and not facts:
        return table
    changed = table.replace_rows(rows, *(state for each in substitutions for state in each.states.get(table.name, ())))
    for transform in transforms:
        changed = replace(changed, rows=tuple(map(transform, changed.rows)))
    return replace(
        changed,
        rows=tuple(replace(row, guard=replace_facts(row.guard, facts)) for row in (*first_rows, *changed.rows)),
        assumptions=tuple(replace_facts(guard, facts) for guard in changed.assumptions),
    )


def replace_facts(guard: Guard, facts: Mapping[Fact, Fact]) -> Guard:
    """Return the guard with these facts replaced."""
    match guard:
        case Fact():
            return facts.get(guard, guard)
        case Not():
            return Not(replace_facts(guard.inner, facts))
        case And() | Or():
            return type(guard)(replace_facts(guard.left, facts), replace_facts(guard.right, facts))
    return guard


def without_store_checks(table: Table, rows: Mapping[str, tuple[Fact, ...]]) -> dict[str, Row]:
    """Return copies of these rows for which the store no longer checks the given facts."""
    return {
        row: table.copy_row(row, given=tuple(fact for fact in table.by_id[row].given if fact not in unchecked))
        for row, unchecked in rows.items()
    }


def with_late_quit(table: Table, part: str, last_state: str) -> dict[str, Row | tuple[Row, ...]]:
    """Return the replacements that move the row ``quit`` of a part of a daemon's table to the end of the round."""
    quit_id, end_id = f"{table.name}.{part}.quit", f"{table.name}.{part}.end_round"
    late = Row(quit_id, last_state, EXIT_REQUESTED, "exited", ends_round=True)
    return {quit_id: (), end_id: (late, table.by_id[end_id])}
