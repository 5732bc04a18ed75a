"""An entry of the catalogue, and the search for the run that shows what is wrong with it."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import State, Table, TableError
from model_check.checks.liveness import StallSearch
from model_check.checks.safety import find_counterexample
from model_check.checks.table_models import SeparateModel
from model_check.explore import explore
from model_check.language.ground import GroundModel
from model_check.language.model import Model
from model_check.models import build_cluster_model
from model_check.models.configs import ModelConfig
from model_check.models.fields import ClusterModel
from model_check.models.liveness import LivenessProperty
from model_check.models.properties import add_safety
from model_check.mutants.operators import builtin_mutants
from model_check.pve_rows.substitution import RowEdits, RowReplacements, Substitution, apply_substitutions, copy_row
from model_check.report.narration import narrate
from model_check.report.outcome import Check, Violation

MAX_STATES = 60_000_000
"""A search gives up after this many states, so that an entry that is no longer wrong cannot exhaust the memory."""


@dataclass(frozen=True)
class RowCheck:
    """A check that finds its counterexample in the tables themselves, without a model."""

    name: str
    run: Callable[[Mapping[str, Table]], Check]


@dataclass(frozen=True)
class WrongProtocol:
    """hacore's protocol without one of its safeguards or assumptions, and the property that it then violates."""

    name: str
    sentence: str
    """What is wrong."""
    violates: str
    config: ModelConfig | SeparateModel | LivenessProperty | RowCheck
    """Where the explorer searches. A liveness property has its own configuration, and a check of rows needs none."""
    rows: RowReplacements = field(default_factory=dict)
    states: Mapping[str, tuple[State, ...]] = field(default_factory=dict)
    """By table: the new states that these rows use."""
    edit: str = ""
    """The name of a single edit from :mod:`model_check.mutants.operators`, instead of ``rows``."""
    meaning: Callable[[ClusterModel], None] | None = None
    """Changes what facts and actions mean in the cluster's model, for a safeguard that is in no row."""

    def build_tables(self) -> Mapping[str, Table]:
        """Return all tables. Raises TableError if hacore's tables have no such edit."""
        if self.edit:
            if self.edit not in builtin_mutants():
                raise TableError(f"the tables have no edit '{self.edit}'; update the catalogue of wrong protocols")
            table = builtin_mutants()[self.edit].table
            return {**TABLES, table.name: table}
        return apply_substitutions(TABLES, Substitution(self.name, self.sentence, self.rows, states=self.states))

    def find_violation(self) -> Violation | None:
        """Return a shortest run that violates the property, with its explanation; None if the search finds none."""
        tables = self.build_tables()
        if isinstance(self.config, RowCheck):
            return next(iter(self.config.run(tables).violations), None)
        if isinstance(self.config, LivenessProperty):
            search = StallSearch(self.config, tables)
            ground = search.ground
            _, violation = search.run()
        else:
            ground = GroundModel(self._build_model(self.config, tables))
            violation = find_counterexample(explore(ground, invariants=[self.violates], limit=MAX_STATES))
        return narrate(violation, ground, tables) if violation else None

    def _build_model(self, config: ModelConfig | SeparateModel, tables: Mapping[str, Table]) -> Model:
        if isinstance(config, SeparateModel):
            return config.build(tables)
        model = build_cluster_model(config, tables)
        if self.meaning:
            self.meaning(model)
        return add_safety(model)


def row_changes(
    config: ModelConfig | SeparateModel | RowCheck, sentence: str, violates: str, *changes: RowEdits
) -> list[WrongProtocol]:
    """Return an entry for each change of one row, and name it after what differs."""
    return [WrongProtocol(_name_change(rows), sentence, violates, config, rows) for rows in changes]


def _name_change(rows: RowEdits) -> str:
    ((row_id, new),) = rows.items()
    if not new:
        return f"{row_id}: left out"
    (row,) = new
    own = copy_row(row_id)
    differences = (
        (row.guard != own.guard, f"if {row.guard}"),
        (row.target != own.target, f"leads to {row.target}"),
        (row.do != own.do, f"does {_join(row.do)}"),
        (row.given != own.given, f"given {_join(row.given)}"),
        (own.ends_round and not row.ends_round, "does not end the round"),
    )
    return f"{row_id}: {', '.join(text for differs, text in differences if differs)}"


def _join(names: tuple[object, ...]) -> str:
    return ", ".join(map(str, names)) or "nothing"
