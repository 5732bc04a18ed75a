"""Explore and prove the model of the store on pmxcfs."""

from __future__ import annotations

from model_check.checks.proof import summarise_proof
from model_check.checks.safety import explore_model
from model_check.models.pmxcfs import CLIENT, HEAD, NODE, Weakness, auxiliary_invariants, build_pmxcfs_model
from model_check.models.pmxcfs_processes import ProcessWeakness, build_process_model
from model_check.proof.induction import Prover
from model_check.report.outcome import Check

CLAIM = "Clients of pmxcfs see a linearizable store, although the last writes of a minority are lost or return late"


def explore_pmxcfs(weakness: Weakness | None = None) -> Check:
    """Check the properties in every state of a small cluster."""
    figures = {"nodes": NODE.size, "clients": CLIENT.size, "writes": HEAD.size - 1}
    return explore_model(build_pmxcfs_model(weakness), "explore", "pmxcfs", f"{CLAIM}.", figures)


def explore_pmxcfs_processes(weakness: ProcessWeakness | None = None) -> Check:
    """Check the properties for every order in which three pmxcfs processes stop and start."""
    claim = "Clients of pmxcfs see one history, although its three processes stop, write alone and start in any order."
    figures = {"clients": CLIENT.size, "writes": HEAD.size - 1}
    return explore_model(build_process_model(weakness), "explore", "pmxcfs restarts", claim, figures)


def prove_pmxcfs(weakness: Weakness | None = None) -> Check:
    """Prove the properties by induction."""
    model = build_pmxcfs_model(weakness)
    auxiliary = auxiliary_invariants(model.state())
    return summarise_proof(
        Prover(model, model.invariants | auxiliary).prove(),
        "pmxcfs",
        f"{CLAIM}: for any number of nodes, clients and writes, and dense time.",
        {"conjuncts": len(auxiliary), "properties": len(model.invariants)},
    )
