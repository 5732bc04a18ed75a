"""What pictures and pages add to a table's rows: the names of guards, and the differences from hacore's own tables."""

from __future__ import annotations

from collections.abc import Container, Mapping
from functools import cache, reduce

from msgspec.structs import asdict

from hacore.core.protocol import tables
from hacore.core.protocol.catalog import TABLES, flatten
from hacore.core.protocol.table import And, Fact, FactSource, Guard, Not, Or, Table


@cache
def find_named_guards(table_name: str) -> dict[str, Guard]:
    """Return the guards that the table's module combines from facts and gives a name, such as CAN_DRAIN."""
    module = getattr(tables, f"{table_name}_table", tables)
    return {name: value for name, value in vars(module).items() if isinstance(value, And | Or | Not)}


def format_guard(table: Table, guard: Guard, expand: str = "") -> str:
    """Return the text of a guard, in which each named guard but ``expand`` is replaced by its name."""
    names = {str(named): name for name, named in find_named_guards(table.name).items() if name != expand}
    return str(_abbreviate(guard, names))


def _abbreviate(guard: Guard, names: Mapping[str, str]) -> Guard:
    # Guards are compared as text, because a table from a JSON file has lost the nesting of A & (B & C).
    if str(guard) in names:
        return Fact(names[str(guard)], FactSource.LOCAL, "")
    if isinstance(guard, Not):
        return ~_abbreviate(guard.inner, names)
    if not isinstance(guard, And | Or):
        return guard
    kind = type(guard)
    parts = flatten(guard, kind)
    cut = max((end for end in range(1, len(parts)) if str(reduce(kind, parts[:end])) in names), default=1)
    return kind(_abbreviate(reduce(kind, parts[:cut]), names), _abbreviate(reduce(kind, parts[cut:]), names))


def find_changes(table: Table) -> dict[str, str]:
    """Return how each row differs from hacore's own table, by id: "added", "removed", or such as "changed guard"."""
    own = TABLES.get(table.name, table)
    old, new = _list_fields(own, table.by_id), _list_fields(table, own.by_id)
    changes = {row: "added" for row in table.by_id if row not in old}
    for row, fields in new.items():
        if changed := [name for name in fields if fields[name] != old[row][name]]:
            changes[row] = f"changed {', '.join(changed)}"
    return changes | {row: "removed" for row in own.by_id if row not in new}


def _list_fields(table: Table, ids: Container[str]) -> dict[str, dict[str, object]]:
    """Return the fields of these rows. Other rows do not count for ``order``, so a new row moves no old one."""
    return {
        row.id: asdict(row) | {"guard": str(row.guard), "order": order}
        for rows in table.by_state.values()
        for order, row in enumerate(each for each in rows if each.id in ids)
    }
