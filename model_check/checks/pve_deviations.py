"""Check each deviation of Proxmox VE HA: it must break the property that :mod:`model_check.pve.deviations` names, or
be harmless."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import Row
from model_check.checks.liveness import StallSearch
from model_check.checks.proof import summarise_proof
from model_check.checks.safety import find_counterexample
from model_check.explore import explore
from model_check.language.expr import Expr, all_of, implies
from model_check.language.ground import GroundModel
from model_check.language.model import Model
from model_check.models import declare_cluster, extra_actions
from model_check.models.configs import PROOF_CONFIG, SHUTDOWN_POLICIES, ModelConfig
from model_check.models.fields import PLANNED_TABLES, Cluster
from model_check.models.properties import SAFETY_PROPERTIES, Property, add_safety, list_formulas
from model_check.proof.induction import Obligation, Prover
from model_check.proof.invariants import INVARIANTS
from model_check.proof.invariants.predicates import row_planned
from model_check.pve.deviations import (
    DEVIATIONS,
    Deviation,
    ExploredHarmless,
    StallingDeviation,
    UnsafeDeviation,
)
from model_check.pve.semantics import build_pve_model
from model_check.report.outcome import Check, Verdict, Violation, measure


def check_deviation(name: str) -> Check:
    """Check the deviation of this name."""
    deviation = next(deviation for deviation in DEVIATIONS if deviation.name == name)
    check = Check("pve", name, f"{deviation.substitution.sentence} {deviation.consequence}")
    return measure(partial(_check, check, deviation))


def _check(check: Check, deviation: Deviation) -> Check:
    match deviation:
        case UnsafeDeviation(broken_property=name):
            exploration = explore(GroundModel(_build_model(deviation.config, deviation)), invariants=[name])
            return _expect_broken(check, name, find_counterexample(exploration), exploration.distinct)
        case StallingDeviation(broken_property=prop):
            exploration, stall = StallSearch(prop, deviation.tables, build_pve_model).run()
            return _expect_broken(check, prop.name, stall, exploration.distinct)
        case ExploredHarmless():
            return _explore(check, deviation)
    proof = summarise_proof(prove_deviation(deviation), "", "", {})
    figures = {"harmless": "proved", "obligations": proof.figures["obligations"]}
    return replace(check, figures=figures).judge(Verdict.BROKEN, proof.problem)


def _expect_broken(check: Check, name: str, violation: Violation | None, states: int) -> Check:
    """Return the check of a property that must fail, with the run that violates it."""
    check = replace(check, figures={"breaks": name, "distinct states": states})
    if not violation:
        return check.judge(Verdict.BROKEN, f"{name} should be broken, and is not")
    return replace(check, violations=(violation,))


def _build_model(config: ModelConfig, deviation: Deviation) -> Model:
    return add_safety(build_pve_model(config, deviation.tables, (TABLES, deviation.tables)))


def _explore(check: Check, deviation: ExploredHarmless) -> Check:
    distinct = 0
    for config in deviation.configs:
        exploration = explore(GroundModel(_build_model(config, deviation)), deadlock=True)
        distinct += exploration.distinct
        if violation := find_counterexample(exploration):
            return check.judge(Verdict.BROKEN, f"{violation.property} does not hold in {config.name}", violation)
    return replace(check, figures={"harmless": "explored", "distinct states": distinct})


# ------------------------------------------------------------------------------------------------------------- proofs

NEW_PLANS = "NewPlans"
"""Name of the invariant for the deviation's new rows. For hacore's own rows, the invariant already states what holds
while a master is about to write one."""


def prove_deviation(deviation: Deviation) -> Iterator[Obligation]:
    """Prove that each new step preserves the invariant, and that all steps preserve what is added to it."""
    config = replace(PROOF_CONFIG, events=PROOF_CONFIG.events.replace("untracked", ""))  # that is about hacore's code
    if not deviation.affects("lrm"):  # the shutdown policy matters to LRMs only
        config = replace(config, policy=SHUTDOWN_POLICIES[0])
    versions = TABLES, deviation.tables
    own, changed = (build_pve_model(config, tables, versions) for tables in versions)
    new = extra_actions(changed.actions, own.actions)
    plans = [row for name in PLANNED_TABLES for row in deviation.tables[name].rows if row.id not in TABLES[name].by_id]
    own.actions = [*new, *(own.actions if plans else ())]
    added = [Property(NEW_PLANS, "", partial(_plans_match, plans))] if plans else []
    claimed = (*SAFETY_PROPERTIES, *INVARIANTS, *added)
    prover = Prover(own, list_formulas(declare_cluster(PROOF_CONFIG, versions=versions), claimed))
    for number in range(1, len(prover.steps)):
        for name in prover.affected_invariants(number):
            if number <= len(new) or name == NEW_PLANS:
                yield prover.check(number, name)


def _plans_match(plans: Sequence[Row], c: Cluster, m: Expr) -> Expr:
    """A plan starts in its record's state, and does not move a service to the node that it is on."""

    def can_start(row: Row, s: Expr) -> Expr:
        condition: Expr = c.state[s] == row.state
        if row.target == "migrate" != row.state:
            condition &= ~c.plan_destination[m].is_none() & (c.plan_destination[m] != c.node_of[s])
        return condition

    def matches(row: Row) -> Expr:
        planned: Expr = c.plan[m] == row.id
        has_service = implies(planned, ~c.plan_service[m].is_none())
        return has_service & c.every(lambda s: implies(row_planned(c, m, s, row.id), can_start(row, s)))

    return all_of(matches(row) for row in plans)
