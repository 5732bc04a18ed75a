"""Check liveness properties under stated fairness."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Mapping
from functools import partial
from operator import is_

from hacore.core.protocol.table import Table
from model_check.cache import ResultCache
from model_check.checks.known_explorations import GroundSummary, explore_once
from model_check.checks.safety import config_figures
from model_check.explore import explore
from model_check.explore.fair_cycles import Fairness, find_lasso
from model_check.explore.result import Exploration
from model_check.language.ground import GroundModel
from model_check.models import build_cluster_model
from model_check.models.fields import ClusterModel
from model_check.models.liveness import (
    LivenessProperty,
)
from model_check.models.meaning import FAIR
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
            return check.judge(Verdict.LIVENESS, "" if all(exploration.seen) else "its precondition never holds")
        ends = "" if stall.cycle else ": the run ends in a state in which nothing happens"
        return check.judge(Verdict.LIVENESS, f"{prop.name} does not hold{ends}", narrate(stall, search.ground, tables))

    fair_steps = [(group.strong, [*map(group.instances, search.ground.instances)]) for group in search.fairness]
    formulas, marks = (search.given, search.goal), mark_fair_steps(prop, search.ground, tables)
    return explore_once(run, results, search.ground, formulas, fair_steps, prop.name, sentence, marks=marks)


def mark_fair_steps(
    prop: LivenessProperty, ground: GroundModel, tables: Mapping[str, Table]
) -> dict[int, list[object]]:
    """Return by number the assumptions that apply to each instance. Each of them forms its groups by name."""
    marks = defaultdict[int, list[object]](list)
    for assumption in prop.assumptions:
        for group in assumption.groups(ground, tables):
            for instance in filter(group.instances, ground.instances):
                marks[instance.number].append((assumption.name, group.strong))
    return marks


def digest_liveness_model(prop: LivenessProperty, tables: Mapping[str, Table]) -> str:
    """Return the hash of the model that :func:`check_liveness` explores."""
    ground = StallSearch(prop, tables).ground
    return GroundSummary.of(ground, mark_fair_steps(prop, ground, tables)).key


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
        fair_events = [instance for instance in self.ground.instances if FAIR in instance.action.tags]
        self.fairness += (Fairness(partial(is_, instance)) for instance in fair_events)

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
