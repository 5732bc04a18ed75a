"""Explore configurations: check the safety properties in every state, and count which rows fire."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from hacore.core.protocol import properties
from hacore.core.protocol.properties import (
    PropertyDeclaration,
)
from hacore.core.protocol.table import Table
from model_check.cache import ResultCache
from model_check.checks.known_explorations import explore_once
from model_check.explore import explore
from model_check.explore.result import Exploration
from model_check.language.expr import Expr
from model_check.language.ground import GroundModel
from model_check.language.model import Model
from model_check.models import build_cluster_model
from model_check.models.configs import ModelConfig
from model_check.models.fields import ClusterModel
from model_check.models.properties import REACHABILITY_PROPERTIES, list_checked, list_formulas
from model_check.models.rolling_upgrade import mixed_version_model
from model_check.report.narration import narrate
from model_check.report.outcome import Check, Figure, Verdict, Violation
from model_check.report.steps import format_steps
from model_check.variant import as_variant

PROPERTY_SENTENCES = dict(prop for prop in vars(properties).values() if isinstance(prop, PropertyDeclaration))


def build_checked_model(
    config: ModelConfig, tables: Mapping[str, Table], old: Mapping[str, Table] | None = None
) -> ClusterModel:
    """Build a configuration's model with the safety properties, or a variant's own, as invariants.

    With ``old``, some daemons run those tables.
    """
    model = mixed_version_model(config, old, tables) if old else build_cluster_model(config, tables)
    variant = as_variant(tables)
    model.invariants |= list_formulas(model, [*variant.apply_replacements(list_checked(config)), *variant.invariants])
    return model


def explore_config(
    config: ModelConfig,
    tables: Mapping[str, Table],
    old: Mapping[str, Table] | None = None,
    results: ResultCache | None = None,
    **options: Any,
) -> Check:
    """Explore a configuration. A violation comes with a shortest run. With ``old``, some daemons run those tables."""
    model = build_checked_model(config, tables, old)
    check = Check("upgrade" if old else "explore", config.name, config.sentence, figures=config_figures(config))
    reaches = {name: REACHABILITY_PROPERTIES[name].formula(model) for name in config.reaches}
    return explore_model(check, model, tables, old, results, reaches=reaches, **options)


def explore_model(
    check: Check,
    model: Model,
    tables: Mapping[str, Table],
    old: Mapping[str, Table] | None,
    results: ResultCache | None,
    *,
    reaches: Mapping[str, Expr] = {},
    **options: Any,
) -> Check:
    """Explore a model, and add the result to the check that describes it.

    Counterexamples are explained with ``tables`` and ``old``. The result shows which of the reachability properties
    ``reaches`` hold in some state. ``options`` are those of :func:`explore`.
    """
    ground = GroundModel(model)
    sometimes = [ground.encode_expr(formula) for formula in reaches.values()]

    def run() -> Check:
        found = explore(ground, deadlock=True, sometimes=sometimes, **options)
        fired = count_fired_rows(ground, found)
        figures: dict[str, Figure] = {
            "distinct states": found.distinct,
            "depth": found.depth,
            "rows": sum(count > 0 for count in fired.values()),
            "engine": found.engine.name,
        }
        reached = dict(zip(reaches, found.seen, strict=True))
        done = replace(check, figures=figures | check.figures, fired=fired, reached=reached)
        if violation := find_counterexample(found):
            problem = f"{violation.property} does not hold"
            return done.judge(Verdict.SAFETY, problem, narrate(violation, ground, tables, old))
        too_large = f"stopped at {found.distinct:,} states; take fewer nodes, faulty nodes or events"
        return done.judge(Verdict.BROKEN, "" if found.complete else too_large)

    return explore_once(run, results, ground, sometimes, list(reaches), check)


def config_figures(config: ModelConfig) -> dict[str, Figure]:
    """Describe a configuration: its size and its timeouts."""
    return {
        "nodes": config.nodes,
        "services": config.services,
        "masters": config.managers,
        "ticks": f"watchdog {config.watchdog}, reset {config.reset}, lock {config.lock}",
    }


def count_fired_rows(ground: GroundModel, exploration: Exploration) -> dict[str, int]:
    """Count how often each row fired, including rows that are part of another row's step or of a master's write."""
    counts: Counter[str] = Counter()
    for instance in ground.instances:
        action = instance.action
        for row in {action.row, *action.tags, *(word for word in action.name.split() if "." in word)} - {""}:
            counts[row] += exploration.fired[instance.number]
    return {row: count for row, count in sorted(counts.items()) if not row.startswith("world.")}


def find_counterexample(exploration: Exploration) -> Violation | None:
    """Return the violation that was found first, if any, with the run that leads to it."""
    name, state = exploration.violated or (properties.NO_DEADLOCK.name, exploration.deadlocked)
    if not state:
        return None
    steps = format_steps(exploration.engine.ground, exploration.shortest_run(state))
    return Violation(name, PROPERTY_SENTENCES.get(name, name), steps)
