"""Remove the phases of a table, so that each row leads from one public state to the next."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from hacore.core.protocol.table import ALWAYS, Row, Table
from model_check.models.master_plans import NODE_CHANGING_ACTIONS


def collapse_phases(table: Table) -> Table:
    """Return the same table without phases: each chain of rows through phases becomes one row.

    The guards of such a chain are all evaluated at its start. After a change of node that would be wrong, so there only
    the last row of the phase is taken, and the other rows follow in a separate step.
    """
    phases = {state.name for state in table.states if state.parent} - {table.initial}
    rows = tuple(
        collapsed for row in table.rows if row.state not in phases for collapsed in _collapse_row(table, row, phases)
    )
    return replace(table, rows=rows, states=tuple(state for state in table.states if state.name not in phases))


def _collapse_row(table: Table, row: Row, phases: set[str]) -> Iterator[Row]:
    if row.target not in phases:
        yield row
        return
    *following, last = table.by_state[row.target]
    for after in () if NODE_CHANGING_ACTIONS & set(row.do) else following:
        guard = after.guard if row.guard is ALWAYS else row.guard & after.guard
        both = replace(row, id=f"{row.id}+{after.id}", guard=guard, target=after.target, do=(*row.do, *after.do))
        yield from _collapse_row(table, both, phases)
    yield from _collapse_row(table, replace(row, target=last.target, do=(*row.do, *last.do)), phases)
