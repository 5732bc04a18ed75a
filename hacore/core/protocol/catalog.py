"""All tables of the protocol: by name, with the facts and actions that they declare, and exported as plain data."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable

from hacore.core.protocol import tables as shared
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.table import Action, And, Fact, Guard, Or, Row, Table
from hacore.core.protocol.tables import (
    copy_table,
    crm_table,
    disarm_table,
    gate_table,
    lrm_table,
    node_table,
    part_table,
    power_table,
    replica_table,
    service_table,
    takeover_table,
    watchdog_table,
    worker_table,
)
from hacore.interlock import hold_table, lease_table, lock_table, owner_table

_MODULES = (
    shared,
    crm_table,
    lrm_table,
    gate_table,
    service_table,
    node_table,
    disarm_table,
    power_table,
    worker_table,
    part_table,
    copy_table,
    replica_table,
    takeover_table,
    watchdog_table,
    lease_table,
    lock_table,
    owner_table,
    hold_table,
)
_DECLARED = [value for module in _MODULES for value in vars(module).values()]
TABLES = {table.name: table for table in _DECLARED if isinstance(table, Table)}


def declared_names() -> tuple[Fact | Action, ...]:
    """Every fact and action that a table's module declares, used or not: the lint reports those that no row uses."""
    by_identity = {id(name): name for name in _DECLARED if isinstance(name, Fact | Action)}  # namesakes are equal
    return tuple(by_identity.values())


def export(table: Table) -> dict[str, JSON]:
    """Everything in a table. The order of rows matters: of a state's rows, the first whose guard holds fires."""
    return {
        "name": table.name,
        "theory": table.theory.strip(),
        "initial": table.initial,
        "states": [
            {"name": state.name, "public_name": state.public_name, "final": state.final, "sentence": state.sentence}
            for state in table.states
        ],
        "facts": [{"name": fact.name, "source": fact.source.value, "sentence": fact.sentence} for fact in table.facts],
        "actions": [
            {"name": action.name, "scope": action.scope.value, "sentence": action.sentence} for action in table.actions
        ],
        "assumptions": [{"text": str(guard)} for guard in table.assumptions],
        "rows": [_row_to_dict(row) for row in table.rows],
    }


def digest(tables: Iterable[Table]) -> str:
    """Sixteen hexadecimal digits that change whenever the behaviour of a table does. Descriptions do not count."""
    semantics = []
    for table in tables:
        states = [[state.name, state.public_name, state.final] for state in table.states]
        semantics.append([*states, *map(_row_semantics, table.rows)])
    return hashlib.sha256(json.dumps(semantics).encode()).hexdigest()[:16]


def _row_semantics(row: Row) -> list[JSON]:
    return [value for name, value in _row_to_dict(row).items() if name != "why"]


def _row_to_dict(row: Row) -> dict[str, JSON]:
    return {
        "id": row.id,
        "state": row.state,
        "guard": {"text": str(row.guard)},
        "target": row.target,
        "do": [action.name for action in row.do],
        "given": [fact.name for fact in row.given],
        "ends_round": row.ends_round,
        "why": row.why,
    }


def flatten(guard: Guard, kind: type[And] | type[Or]) -> list[Guard]:
    """The parts of a chain such as ``A & B & C``; the guard itself if it is not of that kind."""
    if isinstance(guard, kind):
        return [*flatten(guard.left, kind), *flatten(guard.right, kind)]
    return [guard]
