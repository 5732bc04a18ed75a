"""The inductive invariant, proved by Z3 for any number of nodes, services and masters and for dense time."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from multiprocessing.connection import Connection

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import Table
from model_check.checks.safety import build_checked_model, find_counterexample
from model_check.explore import explore
from model_check.language.ground import GroundModel
from model_check.mutants.configs import MutantConfig
from model_check.mutants.runner import MAX_STATES
from model_check.proof.induction import Obligation, end_when_refuted, prove_all
from model_check.proof.induction import ProofVerdict as Proof
from model_check.proof.invariants import INVARIANTS
from model_check.proof.known_proofs import KnownProofs
from model_check.proof.summary import describe_obligation
from model_check.proof.theorem import make_prover
from model_check.report.claims import describe_proved
from model_check.report.formats import headline
from model_check.report.narration import narrate
from model_check.report.outcome import Check, Figure, Verdict
from model_check.variant import as_variant

ObligationCallback = Callable[[Obligation, int], None]
UPGRADE_SENTENCE = (
    "The steps of both versions preserve the same invariant, so a cluster of both does: for any number of nodes, "
    "services and masters, and dense time."
)
MAX_OBLIGATIONS_SHOWN = 10
"""Unmet obligations in the report."""


TableSource = Callable[[], Mapping[str, Table]]
"""Returns tables; it can be pickled."""


def check_proof(
    tables: TableSource | None = None,
    on_obligation: ObligationCallback | None = None,
    old: TableSource | None = None,
    abort: Connection | None = None,
    proved: KnownProofs | None = None,
) -> Check:
    """Discharge all proof obligations, on two processors. ``tables``: returns the tables, if not hacore's own.

    The proof ends at the first obligation that is refuted. ``abort``: see :func:`prove_all`. ``proved``: the
    obligations of these tables that need no proof.

    With ``old``, only the steps that differ in those tables are proved.
    """
    factory = partial(make_prover, tables=tables, old=old)
    if proved and proved.are_few_missing:
        proof = end_when_refuted(proved.prove_missing())
    else:
        proof = prove_all(factory, only=proved.missing if proved else None, until_refuted=True, abort=abort)
    variant = as_variant(tables() if tables else TABLES)
    figures: dict[str, Figure] = {"conjuncts": len(INVARIANTS), "properties": len(variant.claims)}
    check = summarise_proof(
        proved.complete(proof) if proved else proof,
        "invariants",
        "Inductive, for any number of nodes, services and masters, and dense time.",
        figures,
        on_obligation,
    )
    if check.verdict is Verdict.PASSED and variant.has_own_claims:
        check = replace(check, sentence="\n".join(describe_proved(variant)))
    return replace(check, group="upgrade", sentence=UPGRADE_SENTENCE) if old else check


def search_violation(
    failed: Check, tables: Mapping[str, Table], configs: Sequence[MutantConfig], on_progress: Callable[[str], None]
) -> Check:
    """Add to a failed proof a run that violates a safety property, if one of the configurations has one.

    A counterexample to induction is no such run, because it may begin in a state that is never reached.
    """
    claimed = [claim.name for claim in as_variant(tables).claims]
    for number, config in enumerate(configs, 1):
        on_progress(f"not proved; searching for a violation in configuration {number} of {len(configs)}")
        ground = GroundModel(build_checked_model(config.model, tables))
        if violation := find_counterexample(explore(ground, limit=MAX_STATES, invariants=claimed)):
            problem = f"{headline(failed)}\nThe configuration '{config.model.name}' has a run with a violation."
            return failed.judge(Verdict.SAFETY, problem, narrate(violation, ground, tables))
    return replace(
        failed,
        problem=f"{failed.problem}\nNo run with a violation was found in {len(configs)} small configurations. If the "
        "tables are safe, the proof needs another invariant: see model_check/README.md#invariants.",
    )


def summarise_proof(
    proof: Iterable[Obligation],
    name: str,
    sentence: str,
    figures: Mapping[str, Figure],
    on_obligation: ObligationCallback | None = None,
) -> Check:
    """Run a proof to its end, and return the result. ``figures`` describe its invariant."""
    obligations: list[Obligation] = []
    for obligation in proof:
        obligations.append(obligation)
        if on_obligation:
            on_obligation(obligation, len(obligations))
    unmet = [obligation for obligation in obligations if obligation.verdict is not Proof.PROVED]
    cached = {"cached proofs": count} if (count := sum(obligation.is_cached for obligation in obligations)) else {}
    refuted = any(obligation.verdict is Proof.REFUTED for obligation in unmet)
    counts = {"obligations": len(obligations), "proved": len(obligations) - len(unmet)}
    problem = "\n".join(map(describe_obligation, unmet[:MAX_OBLIGATIONS_SHOWN]))
    check = Check("prove", name, sentence, figures={**counts, **cached, **figures})
    return check.judge(Verdict.NOT_PROVED if refuted else Verdict.BROKEN, problem)
