"""Find the changed rows of a variant about which a check says nothing, because its models are the same without them."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from functools import partial

from msgspec.structs import replace

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import Table, TableError
from model_check.checks.known_checks import has_only_tables
from model_check.language.expr import LangError
from model_check.report.changed_rows import find_effective_changes
from model_check.variant import as_variant


def find_unchecked_rows(
    tables: Mapping[str, Table], fired: Collection[str], has_same_models: Callable[[Table], bool]
) -> list[str]:
    """Return the rows whose change can be taken back without changing a model.

    ``fired``: the rows that fire in some model. ``has_same_models``: whether all models stay the same with another
    version of one table.
    """

    def is_same_after(revert: Callable[[], Table | None]) -> bool:
        try:
            reverted = revert()
            return reverted is not None and has_same_models(reverted)
        except (TableError, LangError):  # other rows or formulas need the change
            return False

    unchecked: list[str] = []
    for name, table in tables.items():
        changes = find_effective_changes({name: table})
        candidates = [row for row, change in changes.items() if change != "added" or row not in fired]
        if changes and len(candidates) == len(changes) and is_same_after(partial(TABLES.get, name)):
            unchecked += changes
        elif len(changes) > 1:
            unchecked += [row for row in candidates if is_same_after(partial(_revert_row, table, row))]
    return unchecked


def is_wholly_unchecked(tables: Mapping[str, Table], unchecked_rows: Collection[str]) -> bool:
    """Return whether a variant consists of the changes of these rows."""
    if not unchecked_rows or not has_only_tables(as_variant(tables)):
        return False
    return find_effective_changes(tables).keys() == set(unchecked_rows)


def _revert_row(table: Table, row_id: str) -> Table | None:
    """Return the table with hacore's row of this id in its place, or without a new row. None if that is the same."""
    own = TABLES[table.name]
    rows = [row for row in table.rows if row.id != row_id]
    if row := own.by_id.get(row_id):
        siblings = own.by_state[row.state]
        earlier = {other.id for other in siblings[: siblings.index(row)]}
        rows.insert(max((at + 1 for at, other in enumerate(rows) if other.id in earlier), default=0), row)
    reverted = replace(table, rows=tuple(rows))
    return None if reverted.by_state == table.by_state else reverted
