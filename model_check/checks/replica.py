"""Explore and prove the model of the replica table."""

from __future__ import annotations

from collections.abc import Mapping

from hacore.protocol.table import Table
from model_check.cache import ResultCache
from model_check.checks.proof import summarise_proof
from model_check.checks.safety import explore_model
from model_check.models.replica import RUN, auxiliary_invariants, build_replica_model
from model_check.proof.induction import Prover
from model_check.report.outcome import Check

CLAIM = "An outdated copy is never promoted, despite stale views, late transactions, lost answers and crashes"


def explore_replica(tables: Mapping[str, Table], results: ResultCache | None = None) -> Check:
    """Check the properties in every state with few simultaneous runs of the table."""
    model = build_replica_model(tables["replica"])
    return explore_model(model, "explore", "replica", f"{CLAIM}.", {"runs": RUN.size}, tables=tables, results=results)


def prove_replica(tables: Mapping[str, Table]) -> Check:
    """Prove the properties by induction."""
    model = build_replica_model(tables["replica"])
    auxiliary = auxiliary_invariants(model.state())
    return summarise_proof(
        Prover(model, model.invariants | auxiliary).prove(),
        "replica",
        f"{CLAIM}: for two replicas, and any number of simultaneous starts, claims and checks.",
        {"conjuncts": len(auxiliary), "properties": len(model.invariants)},
    )
