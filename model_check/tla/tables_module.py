"""Generate ``spec/Tables.tla``: the tables as plain TLA+ data, to which the hand-written specification refers.

For each table, for example ``lrm``, there are

- ``LrmStates``, the names of its states, phases included;
- ``LrmWithin``, the phases of each state that operators see: ``LrmWithin["active"]``;
- ``LrmRows``, its rows as ``<<id, from, to, effect>>``, where the effect is the row's only action outside its process,
  or "" if it has none.

Guards are left out: the specification has its own, and TLC checks its steps against the rows.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from hacore.protocol.catalog import TABLES
from hacore.protocol.table import Row, Table

WIDTH = 80
HEADER = """\
(* Generated from the tables in hacore/protocol. Not edited by hand.                   *)
(* TStates: the states of table t. TWithin: which of them are shown as which state.    *)
(* TRows: its rows, <<id, from, to, effect>>, where "" is no effect outside a process. *)"""


def module_text(tables: Iterable[Table]) -> str:
    """Return the text of the module, which depends on the tables only."""
    parts = [
        " MODULE Tables ".center(WIDTH, "-"),
        HEADER,
        *("\n".join(_format_table(table)) for table in tables),
        "=" * WIDTH,
    ]
    return "\n\n".join(parts) + "\n"


def _format_table(table: Table) -> Iterator[str]:
    name = table.name.capitalize()
    shown: dict[str, list[str]] = {}
    for state in table.states:
        shown.setdefault(state.public_name, []).append(state.name)
    groups = [f"{state} |-> {_format_set(phases)}" for state, phases in shown.items()]
    yield f"{name}Within == [\n  " + ",\n  ".join(groups) + "]"
    yield f"{name}States == UNION {{{name}Within[shown] : shown \\in DOMAIN {name}Within}}"
    yield f"{name}Rows == {{\n  " + ",\n  ".join(map(_format_row, table.rows)) + "}"


def _format_row(row: Row) -> str:
    effect = row.effect.name if row.effect else ""
    return "<<" + ", ".join(f'"{part}"' for part in (row.id, row.state, row.target, effect)) + ">>"


def _format_set(names: Iterable[str]) -> str:
    return "{" + ", ".join(f'"{name}"' for name in names) + "}"


if __name__ == "__main__":
    print(module_text(TABLES.values()), end="")
