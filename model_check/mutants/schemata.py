"""Combine many mutants in one model, so that it is grounded only once.

A *chosen* field selects the mutant for each run. New actions of a mutant are enabled only in its runs, and actions that
it lacks are enabled in all other runs.
"""

from __future__ import annotations

from collections import ChainMap
from collections.abc import Iterable, Mapping, Sequence
from functools import cached_property
from typing import NamedTuple

from hacore.core.protocol.table import Table
from model_check.language.expr import Enum
from model_check.language.ground import GroundModel
from model_check.language.model import Action, Field
from model_check.models import build_cluster_model, declare_cluster
from model_check.models.configs import ModelConfig
from model_check.models.fields import ClusterModel
from model_check.models.properties import Property, add_safety, list_formulas
from model_check.models.some_rows import build_rows, list_affected_rows
from model_check.mutants.operators import Mutant

MUTANT_FIELD = "mutant"
ORIGINAL = "none"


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
        rows = list_affected_rows(mutant.table, [mutant.table.by_id[mutant.row].state])
        part = build_rows(self.config, {**self.tables, mutant.table.name: mutant.table}, rows)
        known = {action.identity for action in self.original.actions if not rows.isdisjoint(action.name.split())}
        new = {action.identity: action for action in part.actions}
        return MutantDelta({key: new[key] for key in new if key not in known}, {*known.difference(new)})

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
