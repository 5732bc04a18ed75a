"""Check liveness properties under stated fairness, and that each assumption is needed."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import Table
from model_check.cache import ResultCache
from model_check.checks.known_explorations import explore_once
from model_check.checks.safety import build_checked_model, config_figures, expect_broken, expect_violation
from model_check.explore import explore
from model_check.explore.fair_cycles import find_lasso
from model_check.explore.result import Exploration
from model_check.language.ground import GroundModel
from model_check.models import build_cluster_model
from model_check.models.configs import QUICK_CONFIGS
from model_check.models.fields import ClusterModel
from model_check.models.liveness import (
    DEFECTIVE_IS_RECOVERED,
    FAILED_IS_RECOVERED,
    FROZEN_IS_THAWED,
    MASTER_EMERGES,
    UPDATE_COMPLETES,
    LivenessProperty,
)
from model_check.models.properties import NO_NEEDLESS_RESET
from model_check.models.weakened_protocols import change_tables
from model_check.pve_rows.substitution import remove_rows
from model_check.report.narration import LIVENESS_CONSEQUENCE, narrate
from model_check.report.outcome import Check, Verdict, Violation
from model_check.report.steps import format_steps


def check_liveness(prop: LivenessProperty, tables: Mapping[str, Table], results: ResultCache | None = None) -> Check:
    """Check a liveness property. A violation is a fair run that ends in a cycle without the goal."""
    search, sentence = StallSearch(prop, tables), describe_liveness(prop)

    def run() -> Check:
        exploration, stall = search.run()
        figures = {"distinct states": exploration.distinct, "fair groups": len(search.fairness)}
        check = Check("liveness", prop.name, sentence, figures={**figures, **config_figures(prop.config)})
        if not stall:
            return check.judge(Verdict.BROKEN, "" if all(exploration.seen) else "its precondition never holds")
        ends = "" if stall.cycle else ": the run ends in a state in which nothing happens"
        return check.judge(Verdict.LIVENESS, f"{prop.name} does not hold{ends}", narrate(stall, search.ground, tables))

    fair_steps = [(group.strong, [*map(group.instances, search.ground.instances)]) for group in search.fairness]
    return explore_once(run, results, search.ground, (search.given, search.goal), fair_steps, prop.name, sentence)


def describe_liveness(prop: LivenessProperty) -> str:
    """Return the property, the configuration, and the fairness that is assumed."""
    assumed = (assumption.sentence for assumption in prop.assumptions)
    return " ".join((prop.sentence, prop.config.sentence, "Assumed:", *assumed))


class StallSearch:
    """The search for a fair run that violates a property."""

    def __init__(
        self,
        prop: LivenessProperty,
        tables: Mapping[str, Table],
        build_model: Callable[..., ClusterModel] = build_cluster_model,
    ) -> None:
        model = build_model(prop.config, tables)
        self.prop, self.ground = prop, GroundModel(model)
        self.given, self.goal = (self.ground.encode_expr(holds(model.state())) for holds in (prop.given, prop.goal))
        self.fairness = [group for assumption in prop.assumptions for group in assumption.groups(self.ground, tables)]

    def run(self) -> tuple[Exploration, Violation | None]:
        """Return the exploration, and such a run if there is one.

        The search proves nothing unless the exploration has seen the precondition without the goal.
        """
        explored = explore(self.ground, invariants=(), sometimes=[self.given & ~self.goal])
        lasso = find_lasso(explored, self.given, self.goal, self.fairness)
        if not lasso:
            return explored, None
        prefix = format_steps(self.ground, lasso.prefix)
        cycle = format_steps(self.ground, lasso.cycle, len(prefix) + 1)
        return explored, Violation(self.prop.name, self.prop.sentence, prefix, cycle, consequence=LIVENESS_CONSEQUENCE)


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
        return replace(self.prop, assumptions=kept), TABLES | change_tables(remove_rows(*self.rows))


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
    exploration, stall = StallSearch(*missing.remove()).run()
    steps, cycle = (len(stall.steps), len(stall.cycle)) if stall else (0, 0)
    figures = {"steps": steps, "cycle": cycle, "distinct states": exploration.distinct}
    return expect_broken(Check("must fail", missing.name, missing.sentence), missing.prop.name, stall, figures)


def check_short_watchdog() -> Check:
    sentence = "A watchdog that expires before the next renewal resets nodes that are connected and on time."
    steady = next(config for config in QUICK_CONFIGS if config.name == "steady")
    model = build_checked_model(replace(steady, watchdog=2, lock=3), TABLES)
    return expect_violation(Check("must fail", "short watchdog", sentence), model, (), NO_NEEDLESS_RESET.name)
