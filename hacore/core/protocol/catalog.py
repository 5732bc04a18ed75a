"""All tables of the protocol: by name, with the facts and actions that they declare, and exported as plain data."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable
from types import ModuleType

from hacore.core.protocol import tables as shared
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.table import Action, And, Fact, Guard, Or, Row, Table
from hacore.core.protocol.tables import (
    copy_table,
    crm_table,
    disarm_table,
    lrm_table,
    node_table,
    part_table,
    replica_table,
    service_table,
    takeover_table,
    watchdog_table,
    worker_table,
)

TABLES: dict[str, Table] = {
    table.name: table
    for table in (
        crm_table.CRM,
        lrm_table.LRM,
        service_table.SERVICE,
        node_table.NODE,
        disarm_table.DISARM,
        worker_table.WORKER,
        part_table.PART,
        copy_table.COPY,
        replica_table.REPLICA,
        takeover_table.TAKEOVER,
        watchdog_table.WATCHDOG,
    )
}

_MODULES: tuple[ModuleType, ...] = (
    shared,
    crm_table,
    lrm_table,
    service_table,
    node_table,
    disarm_table,
    worker_table,
    part_table,
    copy_table,
    replica_table,
    takeover_table,
    watchdog_table,
)


def declared_names() -> tuple[Fact | Action, ...]:
    """Every fact and action that a table's module declares, used or not: the lint reports those that no row uses."""
    return tuple(
        value
        for module in _MODULES
        for value in vars(module).values()
        if isinstance(value, Fact | Action) and not (module is not shared and value in vars(shared).values())
    )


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
    semantics = [
        [
            *([state.name, state.public_name, state.final] for state in table.states),
            *([*_row_semantics(row)] for row in table.rows),
        ]
        for table in tables
    ]
    return hashlib.sha256(json.dumps(semantics).encode()).hexdigest()[:16]


def _row_semantics(row: Row) -> tuple[JSON, ...]:
    fields = _row_to_dict(row)
    del fields["why"]
    return tuple(fields.values())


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
