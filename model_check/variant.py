"""A variant of the protocol: your own tables, with your own invariants and configurations.

A module for ``hacore protocol check --tables`` needs only this module and hacore's tables.
docs/protocol.md#check-your-own-idea is a tutorial, and model_check/README.md#variants the reference.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import Action, Table, TableError
from model_check.language.expr import implies
from model_check.models.configs import ModelConfig
from model_check.models.properties import Property as Invariant
from model_check.models.properties import runs_managed

__all__ = ["Invariant", "ModelConfig", "Variant", "implies", "runs_managed"]


class Variant(Mapping[str, Table]):
    """All tables by name: the given ones, and hacore's own for the rest.

    The tables may have new states, rows, facts and actions. A new fact may be true or false at any time. A new local
    action changes nothing that the model tracks. A new action with an effect outside its process is not proved, unless
    ``irrelevant`` has it, with the reason why it cannot affect safety.

    The ``invariants`` are checked in each configuration of the cluster's model, and proved. The ``configs`` are
    explored at each level, in addition to hacore's.
    """

    def __init__(
        self,
        *tables: Table,
        invariants: Iterable[Invariant] = (),
        configs: Iterable[ModelConfig] = (),
        irrelevant: Mapping[Action, str] = {},
    ) -> None:
        names = [table.name for table in tables]
        for name in names:
            if names.count(name) > 1:
                raise TableError(f"there are two tables '{name}'; make the second change to the result of the first")
        self._tables = TABLES | {table.name: table for table in tables}
        self.invariants = tuple(invariants)
        self.configs = tuple(configs)
        self.irrelevant = irrelevant

    def __getitem__(self, name: str) -> Table:
        return self._tables[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._tables)

    def __len__(self) -> int:
        return len(self._tables)


def as_variant(tables: Mapping[str, Table]) -> Variant:
    """Return the tables as a variant. Plain tables have neither invariants nor configurations of their own."""
    return tables if isinstance(tables, Variant) else Variant(*tables.values())


def list_new_names(tables: Mapping[str, Table]) -> list[str]:
    """Return the names of the facts and actions that hacore's table of the same name lacks."""
    new = set[str]()
    for name, table in tables.items():
        own = TABLES[name]
        new |= set(map(str, {*table.facts, *table.actions} - {*own.facts, *own.actions}))
    return sorted(new)


def list_new_rows(tables: Mapping[str, Table]) -> list[str]:
    """Return the ids of the rows that hacore lacks."""
    return [row.id for name, table in tables.items() for row in table.rows if row.id not in TABLES[name].by_id]
