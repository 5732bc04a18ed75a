"""All tables of the protocol, by name, and every fact and action that their modules declare."""

from __future__ import annotations

from types import ModuleType

from hacore.protocol import copy, crm, disarm, lrm, node, replica, service, shared_names, watchdog, worker
from hacore.protocol.table import Action, Fact, Table

TABLES: dict[str, Table] = {
    table.name: table
    for table in (
        crm.CRM,
        lrm.LRM,
        service.SERVICE,
        node.NODE,
        disarm.DISARM,
        worker.WORKER,
        copy.COPY,
        replica.REPLICA,
        watchdog.WATCHDOG,
    )
}

_MODULES: tuple[ModuleType, ...] = (shared_names, crm, lrm, service, node, disarm, worker, copy, replica, watchdog)


def declared_names() -> tuple[Fact | Action, ...]:
    """Every fact and action that a table's module declares, used or not: the lint reports those that no row uses."""
    return tuple(
        value
        for module in _MODULES
        for value in vars(module).values()
        if isinstance(value, Fact | Action)
        and not (module is not shared_names and value in vars(shared_names).values())
    )
