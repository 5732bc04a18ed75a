"""Check each deviation of Proxmox VE HA: it must break the property that :mod:`model_check.pve.deviations` names, or
be harmless."""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import Row
from model_check.checks.liveness import StallSearch, lasso_counterexample
from model_check.checks.safety import counterexamples, find_violation
from model_check.explore import explore
from model_check.language.ground import GroundModel
from model_check.language.model import Action, Context, Expr, Model, all_of, every, implies
from model_check.models.configs import SHUTDOWN_POLICIES, ModelConfig
from model_check.models.fields import PLANNED_TABLES, Dimensions
from model_check.models.properties import SAFETY_PROPERTIES, Property, add_safety
from model_check.models.rolling_upgrade import extra_actions
from model_check.proof.induction import Obligation, Prover
from model_check.proof.induction import ProofVerdict as Proof
from model_check.proof.invariants import INVARIANTS
from model_check.proof.invariants.predicates import row_planned
from model_check.proof.theorem import PROOF_CONFIG
from model_check.pve.deviations import (
    DEVIATIONS,
    Deviation,
    ExploredHarmless,
    ProvedHarmless,
    StallingDeviation,
    UnsafeDeviation,
)
from model_check.pve.semantics import build_pve_model
from model_check.report.outcome import Check, Figure, Verdict, Violation

MAX_OBLIGATIONS_SHOWN = 10
"""Unmet obligations in the report."""


@dataclass(frozen=True)
class DeviationResult:
    """Result for one deviation: a counterexample if there must be one, and the problem if the result is unexpected."""

    figures: dict[str, Figure]
    problem: str = ""
    counterexample: Violation | None = None


def check_deviation(name: str) -> Check:
    """Check the deviation of this name."""
    begin = time.perf_counter()
    deviation = next(deviation for deviation in DEVIATIONS if deviation.name == name)
    result = _check(deviation)
    return Check(
        group="pve",
        name=deviation.name,
        sentence=f"{deviation.substitution.sentence} {deviation.consequence}",
        verdict=Verdict.BROKEN if result.problem else Verdict.PASSED,
        seconds=time.perf_counter() - begin,
        figures=result.figures,
        problem=result.problem,
        violations=(result.counterexample,) if result.counterexample else (),
    )


def _check(deviation: Deviation) -> DeviationResult:
    match deviation:
        case UnsafeDeviation(broken_property=name):
            run, distinct = find_violation(_build_model(deviation.config, deviation), deviation.prefix, name)
            steps = len(deviation.prefix) + len(run.steps if run else ())
            figures: dict[str, Figure] = {"breaks": name, "steps": steps, "distinct states": distinct}
            return DeviationResult(figures, "" if run else _not_broken(name), run)
        case StallingDeviation(broken_property=prop):
            result = StallSearch(prop, deviation.tables, build_pve_model).run()
            run = lasso_counterexample(prop, result.ground, result.lasso) if result.lasso else None
            return DeviationResult(
                {"breaks": prop.name, "distinct states": result.states}, "" if run else _not_broken(prop.name), run
            )
        case ExploredHarmless():
            return _explore(deviation)
        case ProvedHarmless():
            obligations = list(prove_deviation(deviation))
            unmet = [obligation for obligation in obligations if obligation.verdict is not Proof.PROVED]
            return DeviationResult(
                {"harmless": "proved", "obligations": len(obligations)},
                "\n".join(map(str, unmet[:MAX_OBLIGATIONS_SHOWN])),
            )
    raise TypeError(f"unknown kind of deviation: {deviation!r}")


def _not_broken(property_name: str) -> str:
    return f"{property_name} should be broken, and is not"


def _build_model(config: ModelConfig, deviation: Deviation) -> Model:
    model = build_pve_model(config, deviation.tables, (TABLES, deviation.tables))
    add_safety(model, Dimensions.of(config))
    return model


def _explore(deviation: ExploredHarmless) -> DeviationResult:
    distinct = 0
    for config in deviation.configs:
        ground = GroundModel(_build_model(config, deviation))
        exploration = explore(ground, deadlock=True)
        distinct += exploration.distinct
        for violation in counterexamples(ground, exploration):
            return DeviationResult(
                {"distinct states": distinct}, f"{violation.property} does not hold in {config.name}", violation
            )
    return DeviationResult({"harmless": "explored", "distinct states": distinct})


# ------------------------------------------------------------------------------------------------------------- proofs

NEW_PLANS = "NewPlans"
"""Name of the invariant for the deviation's new rows. For hacore's own rows, the invariant already states what holds
while a master is about to write one."""


def prove_deviation(deviation: Deviation) -> Iterator[Obligation]:
    """Prove that each new step preserves the invariant, and that all steps preserve what is added to it."""
    config = replace(PROOF_CONFIG, events=PROOF_CONFIG.events - {"untracked"})  # that event describes hacore's code
    if not deviation.affects("lrm"):  # the shutdown policy matters to LRMs only
        config = replace(config, policy=SHUTDOWN_POLICIES[0])
    own, changed = (
        build_pve_model(config, tables, (TABLES, deviation.tables)) for tables in (TABLES, deviation.tables)
    )
    new = list(extra_actions(changed, own))
    plans = [row for name in PLANNED_TABLES for row in deviation.tables[name].rows if row.id not in TABLES[name].by_id]
    prover = _build_prover(own, [*new, *(own.actions if plans else ())], plans)
    for number in range(1, len(prover.steps)):
        for name in prover.affected_invariants(number):
            if number <= len(new) or name == NEW_PLANS:
                yield prover.check(number, name)


def _build_prover(own: Model, actions: Iterable[Action], plans: Sequence[Row]) -> Prover:
    model, dims = Model(own.name, own.fields.values()), Dimensions.of(PROOF_CONFIG)
    model.actions, model.premises = [*actions], own.premises
    added = (
        [Property(NEW_PLANS, "", lambda c, d: every(d.manager, lambda m: _plans_match(c, d, m, plans)))]
        if plans
        else []
    )
    properties = (*SAFETY_PROPERTIES, *INVARIANTS, *added)
    return Prover(model, {prop.name: prop.formula(model.state(), dims) for prop in properties})


def _plans_match(c: Context, dims: Dimensions, m: Expr, plans: Sequence[Row]) -> Expr:
    """A plan starts in its record's state, and does not move a service to the node that it is on."""

    def can_start(row: Row, s: Expr) -> Expr:
        condition: Expr = c.state[s] == row.state
        if row.target == "migrate" != row.state:
            condition &= ~c.plan_destination[m].is_none() & ~(c.plan_destination[m] == c.node_of[s])
        return condition

    def matches(row: Row) -> Expr:
        planned: Expr = c.plan[m] == row.id
        has_service = implies(planned, ~c.plan_service[m].is_none())
        return has_service & every(dims.service, lambda s: implies(row_planned(c, m, s, row.id), can_start(row, s)))

    return all_of(matches(row) for row in plans)
