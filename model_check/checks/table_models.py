"""Explore and prove the tables that have a model of their own: replica and takeover."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass

from hacore.core.protocol.table import Table
from model_check.cache import ResultCache
from model_check.checks.proof import summarise_proof
from model_check.checks.safety import explore_model
from model_check.language.model import Context, Expr, Model
from model_check.models import replica, takeover
from model_check.proof.induction import Prover
from model_check.report.outcome import Check


@dataclass(frozen=True)
class TableModel:
    """The model of the table ``name``, and the texts of its checks."""

    name: str
    build: Callable[[Table], Model]
    list_auxiliary_invariants: Callable[[Context], dict[str, Expr]]
    claim: str
    explored_size: Mapping[str, int]
    proved_size: str

    def explore(self, tables: Mapping[str, Table], results: ResultCache | None = None) -> Check:
        """Check the properties in every state."""
        model, sentence = self.build(tables[self.name]), f"{self.claim}."
        return explore_model(model, "explore", self.name, sentence, self.explored_size, tables=tables, results=results)

    def prove(self, tables: Mapping[str, Table]) -> Check:
        """Prove the properties by induction."""
        model = self.build(tables[self.name])
        auxiliary = self.list_auxiliary_invariants(model.state())
        return summarise_proof(
            Prover(model, model.invariants | auxiliary).prove(),
            self.name,
            f"{self.claim}: for {self.proved_size}.",
            {"conjuncts": len(auxiliary), "properties": len(model.invariants)},
        )


REPLICA_MODEL = TableModel(
    "replica",
    replica.build_replica_model,
    replica.auxiliary_invariants,
    "An outdated copy is never promoted, despite stale views, late transactions, lost answers and crashes",
    {"runs": replica.RUN.size},
    "two replicas, and any number of simultaneous starts, claims and checks",
)
TAKEOVER_MODEL = TableModel(
    "takeover",
    takeover.build_takeover_model,
    takeover.auxiliary_invariants,
    "A pair has one store and loses no confirmed write, despite power failures, pauses, crashes and half-done steps",
    {"nodes": replica.NODE.size},
    "any number of takeovers and returns",
)
TABLE_MODELS = (REPLICA_MODEL, TAKEOVER_MODEL)
