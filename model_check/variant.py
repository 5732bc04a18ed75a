"""A variant of the protocol: your own tables, with your own meanings, invariants and configurations.

A module for ``hacore protocol check --tables`` needs only this module and hacore's tables.
docs/protocol.md#check-your-own-idea is a tutorial, and model_check/README.md#variants the reference.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import Action, Fact, Table, TableError
from model_check.language.expr import (
    TIMER_OFF,
    Duration,
    has_passed,
    implies,
    is_ahead,
    is_no_later,
    ite,
    now_plus,
    outlasts,
    postpone,
)
from model_check.models import TablesWithMeanings
from model_check.models.cached_writes import has_late_write
from model_check.models.configs import ModelConfig
from model_check.models.environment import end_node
from model_check.models.meaning import LRM_ENDS, NODE_ENDS, Meaning
from model_check.models.properties import SAFETY_PROPERTIES, has_anything, runs_managed
from model_check.models.properties import Property as Invariant
from model_check.models.rows import unknown_if

__all__ = [
    "LRM_ENDS",
    "NODE_ENDS",
    "TIMER_OFF",
    "Duration",
    "Invariant",
    "Meaning",
    "ModelConfig",
    "Variant",
    "end_node",
    "has_anything",
    "has_late_write",
    "has_passed",
    "implies",
    "is_ahead",
    "is_no_later",
    "ite",
    "now_plus",
    "outlasts",
    "postpone",
    "runs_managed",
    "unknown_if",
]


class Variant(TablesWithMeanings):
    """All tables by name: the given ones, and hacore's own for the rest.

    The tables may have new states, rows, facts and actions, to which the ``meanings`` give formulas and effects.
    Without one, a fact may be true or false at any time, and an action changes nothing that the model tracks. Such an
    action with an effect outside its process is not proved, unless ``irrelevant`` has it, with the reason why it cannot
    affect safety.

    The ``invariants`` are checked in each configuration of the cluster's model, and proved. So are those in
    ``replaces``, instead of hacore's property or invariant with that name. The ``configs`` are explored at each level,
    in addition to hacore's.
    """

    def __init__(
        self,
        *tables: Table,
        meanings: Iterable[Meaning] = (),
        invariants: Iterable[Invariant] = (),
        replaces: Mapping[str, Invariant] = {},
        configs: Iterable[ModelConfig] = (),
        irrelevant: Mapping[Action, str] = {},
    ) -> None:
        names = [table.name for table in tables]
        for name in names:
            if names.count(name) > 1:
                raise TableError(f"there are two tables '{name}'; make the second change to the result of the first")
        self._tables = TABLES | {table.name: table for table in tables}
        self.meanings = tuple(meanings)
        self.invariants = tuple(invariants)
        self.replaces = replaces
        self.configs = tuple(configs)
        self.irrelevant = irrelevant

    @property
    def claims(self) -> tuple[Invariant, ...]:
        """The safety properties that are explored and proved."""
        return (*self.apply_replacements(SAFETY_PROPERTIES), *self.invariants)

    @property
    def has_own_claims(self) -> bool:
        """Whether a proof of the variant shows or assumes something else than that of hacore."""
        return bool(self.meanings or self.invariants or self.replaces)

    def apply_replacements(self, own: Iterable[Invariant]) -> list[Invariant]:
        """Return these properties or invariants of hacore, with the variant's in place of those that it replaces."""
        return [self.replaces.get(invariant.name, invariant) for invariant in own]

    def has_meaning(self, name: Fact | Action) -> bool:
        """Return whether one of the meanings has a formula for the fact, or an effect for the action."""
        facts = [fact for meaning in self.meanings for fact, _ in meaning.facts]
        occasions = [effect.occasion for meaning in self.meanings for effect in meaning.effects]
        return name in (*facts, *occasions)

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
    """Return the names of the facts and actions without a meaning that hacore's table of the same name lacks."""
    variant = as_variant(tables)
    new = set[Fact | Action]()
    for name, table in tables.items():
        own = TABLES[name]
        new.update(set(table.facts) - set(own.facts), set(table.actions) - set(own.actions))
    return sorted(str(name) for name in new if not variant.has_meaning(name))


def list_new_rows(tables: Mapping[str, Table]) -> list[str]:
    """Return the ids of the rows that hacore lacks."""
    return [row.id for name, table in tables.items() for row in table.rows if row.id not in TABLES[name].by_id]


def has_own_steps(tables: Mapping[str, Table]) -> bool:
    """Return whether the tables have new rows or meanings, which the specification in TLA+ cannot judge."""
    return bool(list_new_rows(tables) or as_variant(tables).meanings)
