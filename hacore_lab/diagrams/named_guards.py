"""The names that a table's module gives to guards, by which pictures and pages abbreviate them."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache, reduce

from hacore import interlock
from hacore.core.protocol import tables
from hacore.core.protocol.catalog import flatten
from hacore.core.protocol.table import And, Fact, FactSource, Guard, Not, Or, Table


@cache
def find_named_guards(table_name: str) -> dict[str, Guard]:
    """Return the guards that the table's module combines from facts and gives a name, such as CAN_DRAIN."""
    module_name = f"{table_name}_table"
    module = getattr(interlock, module_name, None) or getattr(tables, module_name, tables)
    public = {name: value for name, value in vars(module).items() if not name.startswith("_")}  # _A looks like ~A
    return {name: value for name, value in public.items() if isinstance(value, And | Or | Not)}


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
