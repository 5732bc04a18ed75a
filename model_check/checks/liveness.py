"""Check liveness properties under stated fairness, and that each assumption is needed."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from functools import partial

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import Table
from model_check.cache import ResultCache
from model_check.checks.known_explorations import explore_once
from model_check.checks.safety import build_checked_model, config_figures, counterexamples
from model_check.explore import explore
from model_check.explore.fair_cycles import Lasso, find_lasso
from model_check.language.ground import GroundModel
from model_check.language.model import Model
from model_check.models import build_cluster_model
from model_check.models.configs import QUICK_CONFIGS
from model_check.models.fields import Dimensions
from model_check.models.liveness import (
    DEFECTIVE_IS_RECOVERED,
    FAILED_IS_RECOVERED,
    FROZEN_IS_THAWED,
    MASTER_EMERGES,
    UPDATE_COMPLETES,
    LivenessProperty,
)
from model_check.models.properties import NO_NEEDLESS_RESET
from model_check.models.weakened_protocols import substitute_rows
from model_check.report.narration import LIVENESS_CONSEQUENCE, narrate
from model_check.report.outcome import Check, Verdict, Violation
from model_check.report.steps import format_steps


def check_liveness(prop: LivenessProperty, tables: Mapping[str, Table], results: ResultCache | None = None) -> Check:
    """Check a liveness property. A violation is a fair run that ends in a cycle without the goal."""
    search = StallSearch(prop, tables)
    fair_steps = [(group.strong, [*map(group.instances, search.ground.instances)]) for group in search.fairness]
    about = fair_steps, prop.name, describe_liveness(prop)
    run = partial(_judge, search, prop, tables)
    return explore_once(run, results, search.ground, (search.given, search.goal), *about)


def _judge(search: StallSearch, prop: LivenessProperty, tables: Mapping[str, Table]) -> Check:
    begin = time.perf_counter()
    result = search.run()
    problem, verdict = "", Verdict.PASSED
    if not result.triggered:
        problem, verdict = "its precondition never holds", Verdict.BROKEN
    elif result.lasso:
        ends = "" if result.lasso.cycle else ": the run ends in a state in which nothing happens"
        problem, verdict = f"{prop.name} does not hold{ends}", Verdict.LIVENESS
    violations = [lasso_counterexample(prop, result.ground, result.lasso)] if result.lasso else []
    return Check(
        group="liveness",
        name=prop.name,
        sentence=describe_liveness(prop),
        verdict=verdict,
        seconds=time.perf_counter() - begin,
        figures={"distinct states": result.states, "fair groups": len(search.fairness), **config_figures(prop.config)},
        problem=problem,
        violations=tuple(narrate(violation, result.ground, tables) for violation in violations),
    )


def describe_liveness(prop: LivenessProperty) -> str:
    """Return the property, the configuration, and the fairness that is assumed."""
    assumed = (assumption.sentence for assumption in prop.assumptions)
    return " ".join((prop.sentence, prop.config.sentence, "Assumed:", *assumed))


@dataclass(frozen=True)
class SearchResult:
    """Result of a search for a fair run that never reaches the goal.

    ``triggered``: whether the property's precondition ever held without the goal; otherwise the search proves nothing.
    """

    ground: GroundModel
    lasso: Lasso | None
    triggered: bool
    states: int


class StallSearch:
    """The search for a fair run that violates a property."""

    def __init__(
        self,
        prop: LivenessProperty,
        tables: Mapping[str, Table],
        build_model: Callable[..., Model] = build_cluster_model,
    ) -> None:
        model, dims = build_model(prop.config, tables), Dimensions.of(prop.config)
        self.ground = GroundModel(model)
        self.given = self.ground.encode_expr(prop.given(model.state(), dims))
        self.goal = self.ground.encode_expr(prop.goal(model.state(), dims))
        self.fairness = [group for assumption in prop.assumptions for group in assumption.groups(self.ground, tables)]

    def run(self) -> SearchResult:
        explored = explore(self.ground, invariants=(), sometimes={"triggered": self.given & ~self.goal})
        lasso = find_lasso(self.ground, self.given, self.goal, self.fairness, exploration=explored)
        return SearchResult(self.ground, lasso, explored.seen["triggered"], explored.distinct)


def lasso_counterexample(prop: LivenessProperty, ground: GroundModel, lasso: Lasso) -> Violation:
    prefix, cycle = format_steps(ground, lasso.prefix), format_steps(ground, lasso.cycle)
    return Violation(prop.name, prop.sentence, prefix, cycle, consequence=LIVENESS_CONSEQUENCE)


# -------------------------------------------------------------------------------------------------------- must fail


@dataclass(frozen=True)
class MissingAssumption:
    """A liveness property without something that it needs: an assumption, or rows of a table."""

    name: str
    sentence: str
    prop: LivenessProperty
    assumption: str = ""
    rows: tuple[str, ...] = ()

    def remove(self) -> tuple[LivenessProperty, Mapping[str, Table]]:
        """Return the property and the tables without it."""
        kept = tuple(assumption for assumption in self.prop.assumptions if assumption.name != self.assumption)
        tables = dict(TABLES)
        for row in self.rows:
            name = row.partition(".")[0]
            tables |= substitute_rows(tables[name], {row: ()})
        return replace(self.prop, assumptions=kept), tables


MISSING_ASSUMPTIONS = (
    MissingAssumption(
        "no CRM decides",
        "The master never takes a decision that it could take, so services are never thawed.",
        FROZEN_IS_THAWED,
        "decisions 0",
    ),
    MissingAssumption(
        "no thaw",
        "Without the rows that thaw, frozen services stay frozen.",
        FROZEN_IS_THAWED,
        rows=("service.freeze.thaw", "service.freeze.thaw_stop"),
    ),
    MissingAssumption(
        "no freeze",
        "A master that does not freeze services keeps an LRM from restarting.",
        UPDATE_COMPLETES,
        rows=("service.started.freeze",),
    ),
    MissingAssumption(
        "one CRM is stuck",
        "One CRM holds the lock and takes no steps, so there is no working master.",
        MASTER_EMERGES,
        "CRM 0",
    ),
    MissingAssumption(
        "time is stuck",
        "If a lock never expires, services are never recovered.",
        FAILED_IS_RECOVERED,
        "time",
    ),
    MissingAssumption(
        "no fence",
        "A master that marks a node and does not take its lock recovers no services.",
        FAILED_IS_RECOVERED,
        rows=("crm.master.fence",),
    ),
)
SLOW_MISSING_ASSUMPTIONS = (
    MissingAssumption(
        "no active mode",
        "An LRM that does not publish that it is locked and armed again keeps its services frozen.",
        FROZEN_IS_THAWED,
        rows=("lrm.active.set_mode_active",),
    ),
    MissingAssumption(
        "no init", "An LRM that exited is not restarted, so the update does not complete.", UPDATE_COMPLETES, "init"
    ),
    MissingAssumption(
        "always late", "An LRM whose every round is late is never released.", UPDATE_COMPLETES, "rounds 0"
    ),
    MissingAssumption(
        "no other LRM",
        "The other node's LRM takes no steps, so services that move there do not start.",
        FAILED_IS_RECOVERED,
        "LRM 1",
    ),
    MissingAssumption(
        "mark is ignored",
        "The LRM of a defective node keeps renewing its lock, so the node is never fenced.",
        DEFECTIVE_IS_RECOVERED,
        rows=("lrm.active.fenced", "lrm.active.marked"),
    ),
)
"""These take longer, or show much the same as others."""


def check_assumption_needed(missing: MissingAssumption) -> Check:
    """Check that the property fails without the missing part."""
    begin = time.perf_counter()
    prop, tables = missing.remove()
    result = StallSearch(prop, tables).run()
    steps, cycle = (len(result.lasso.prefix), len(result.lasso.cycle)) if result.lasso else (0, 0)
    return Check(
        group="must fail",
        name=missing.name,
        sentence=missing.sentence,
        verdict=Verdict.PASSED if result.lasso else Verdict.BROKEN,
        seconds=time.perf_counter() - begin,
        figures={"breaks": prop.name, "steps": steps, "cycle": cycle, "distinct states": result.states},
        problem="" if result.lasso else f"{prop.name} should be broken, and is not",
    )


def check_short_watchdog() -> Check:
    """A watchdog that expires before the next renewal resets nodes that are connected and on time."""
    begin = time.perf_counter()
    steady = next(config for config in QUICK_CONFIGS if config.name == "steady")
    ground = GroundModel(build_checked_model(replace(steady, watchdog=2, lock=3), TABLES))
    exploration = explore(ground, invariants=[NO_NEEDLESS_RESET.name])
    steps = len(next(iter(counterexamples(ground, exploration))).steps) if exploration.violated else 0
    return Check(
        group="must fail",
        name="short watchdog",
        sentence=check_short_watchdog.__doc__ or "",
        verdict=Verdict.PASSED if exploration.violated else Verdict.BROKEN,
        seconds=time.perf_counter() - begin,
        figures={"breaks": NO_NEEDLESS_RESET.name, "steps": steps, "distinct states": exploration.distinct},
        problem="" if exploration.violated else f"{NO_NEEDLESS_RESET.name} should be broken, and is not",
    )
