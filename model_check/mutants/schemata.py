"""Combine many mutants in one model, so that they cost one compilation.

A *chosen* field selects the mutant for each run. New actions of a mutant are enabled only in its runs, and actions that
it lacks are enabled in all other runs.
"""

from __future__ import annotations

from collections import ChainMap
from collections.abc import Collection, Iterable, Mapping, Sequence
from copy import copy
from functools import cached_property
from typing import NamedTuple

from hacore.core.protocol.table import ALWAYS, Row, Table
from model_check.language.expr import Enum
from model_check.language.ground import GroundModel
from model_check.language.model import Action, Field
from model_check.models import build_cluster_model, declare_cluster
from model_check.models.configs import EVENT_BY_FACT, ModelConfig
from model_check.models.fields import PLANNED_TABLES, ClusterModel
from model_check.models.properties import Property, add_safety, list_formulas
from model_check.mutants.operators import Mutant

MUTANT_FIELD = "mutant"
ORIGINAL = "none"


def _passing_rows(table: Table, state: str) -> list[Row]:
    """Return the row by which some configuration may pass through the state at once, if there is one."""
    enabled = [row for row in table.by_state[state] if EVENT_BY_FACT.keys().isdisjoint(row.guard.facts())]
    return [row for row in enabled[:1] if row.guard is ALWAYS]


def affected_rows(mutant: Mutant) -> frozenset[str]:
    """Return the rows whose actions may differ from the original: those of the changed row's state, and those whose
    targets lead through it.
    """
    table, row = mutant.table, mutant.table.by_id[mutant.row]
    states = {row.state}
    while table.name not in PLANNED_TABLES:
        before = {
            other.state for other in table.rows if other.target in states and other in _passing_rows(table, other.state)
        } - states
        if not before:
            break
        states |= before
    entering = () if table.name in PLANNED_TABLES else (other.id for other in table.rows if other.target in states)
    return frozenset((*(other.id for other in table.by_state[row.state]), *entering))


def _restrict_table(table: Table, rows: Collection[str]) -> Table:
    """Return a table in which states without any of the rows have none, except those that are passed through."""
    view = copy(table)
    vars(view)["by_state"] = {
        state: kept if _passing_rows(table, state) or any(row.id in rows for row in kept) else ()
        for state, kept in table.by_state.items()
    }
    return view


class MutantDelta(NamedTuple):
    """The actions that a mutant has and the original tables have not, and the other way round; by identity."""

    new: dict[object, Action]
    removed: set[object]


class MutantModels:
    """Models of one configuration, for the tables and their mutants."""

    def __init__(self, config: ModelConfig, tables: Mapping[str, Table]) -> None:
        self.config, self.tables = config, tables

    @cached_property
    def original(self) -> ClusterModel:
        return build_cluster_model(self.config, self.tables)

    def delta(self, mutant: Mutant) -> MutantDelta:
        rows = affected_rows(mutant)
        part = build_cluster_model(self.config, self._relevant_tables(mutant, rows), only_rows=rows)
        known = {action.identity for action in self.original.actions if not rows.isdisjoint(action.name.split())}
        new = {action.identity: action for action in part.actions}
        return MutantDelta({key: new[key] for key in new if key not in known}, {*known.difference(new)})

    def _relevant_tables(self, mutant: Mutant, rows: frozenset[str]) -> dict[str, Table]:
        """Return the tables without rows that are irrelevant to the given ones, which makes building the model much
        faster."""
        changed = mutant.table.name
        kept = (
            {"crm", changed} if changed in PLANNED_TABLES else {changed, *(PLANNED_TABLES if changed == "crm" else ())}
        )
        near = {name: _restrict_table(table, ()) for name, table in self.tables.items() if name not in kept}
        return {**self.tables, **near, changed: _restrict_table(mutant.table, rows)}

    def combine(self, deltas: Sequence[MutantDelta], invariants: Iterable[Property] = ()) -> GroundModel:
        """Combine mutants in one model, in which the choice ``str(k)`` runs mutant number k.

        ``invariants``: checked in addition to the safety properties.
        """
        model = declare_cluster(self.config, self.tables)
        number = Enum(MUTANT_FIELD, (ORIGINAL, *map(str, range(len(deltas)))))
        model.fields = self.original.fields | {MUTANT_FIELD: Field(MUTANT_FIELD, number, chosen=True)}
        chosen = model.state().read(MUTANT_FIELD, ())
        for action in self.original.actions:
            lacking = (str(k) for k, delta in enumerate(deltas) if action.identity in delta.removed)
            model.actions.append(action.restrict(~chosen.isin(*lacking)))
        for key, action in ChainMap(*(delta.new for delta in deltas)).items():
            having = (str(k) for k, delta in enumerate(deltas) if key in delta.new)
            model.actions.append(action.restrict(chosen.isin(*having)))
        add_safety(model).invariants |= list_formulas(model, invariants)
        return GroundModel(model)
