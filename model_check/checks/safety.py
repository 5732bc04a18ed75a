"""Explore configurations: check the safety properties in every state, and count which rows fire."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Iterable, Mapping

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.properties import (
    FORCED_IN_PRIVATE,
    NO_DEADLOCK,
    NO_LOST_WRITE,
    NO_OUTDATED_PROMOTION,
    NO_SPLIT_BRAIN,
    ONE_STORE,
    TRUE_CONFIRMATION,
)
from hacore.core.protocol.table import Table
from model_check.cache import ResultCache
from model_check.checks.known_explorations import explore_once
from model_check.explore import Exploration, Progress, explore
from model_check.language.ground import GroundModel
from model_check.language.model import Expr, Model
from model_check.language.script import Script, run_script
from model_check.models import build_cluster_model
from model_check.models.configs import ModelConfig
from model_check.models.fields import Dimensions
from model_check.models.multiplexer import (
    MULTIPLEXER_PROPERTIES,
    SMALL_CONFIG,
    MultiplexerConfig,
    build_multiplexer_model,
)
from model_check.models.parts import PART, build_part_model
from model_check.models.pmxcfs import PMXCFS_PROPERTIES
from model_check.models.properties import NO_NEEDLESS_RESET, REACHABILITY_PROPERTIES, SAFETY_PROPERTIES, add_safety
from model_check.models.rolling_upgrade import mixed_version_model
from model_check.models.second_copy import build_copy_model
from model_check.report.narration import narrate
from model_check.report.outcome import Check, Figure, Verdict, Violation
from model_check.report.steps import steps_to

PROPERTY_SENTENCES = {
    **{prop.name: prop.sentence for prop in (*SAFETY_PROPERTIES, NO_NEEDLESS_RESET)},
    **{prop.name: prop.sentence for prop in (*MULTIPLEXER_PROPERTIES, *PMXCFS_PROPERTIES)},
    **dict((NO_OUTDATED_PROMOTION, NO_SPLIT_BRAIN, FORCED_IN_PRIVATE, NO_LOST_WRITE, ONE_STORE, TRUE_CONFIRMATION)),
}
MULTIPLEXER_SENTENCE = (
    "The watchdog multiplexer: clients open, move, close, vanish; it is killed, or paused between reading the clock "
    "and acting on it. Everything that the other configurations assume of it holds."
)
ProgressCallback = Callable[[Progress], None]


def build_checked_model(
    config: ModelConfig, tables: Mapping[str, Table], old: Mapping[str, Table] | None = None
) -> Model:
    """Build a configuration's model with the safety properties as invariants. With ``old``, some daemons run those
    tables."""
    model = mixed_version_model(config, old, tables) if old else build_cluster_model(config, tables)
    add_safety(model, Dimensions.of(config))
    return model


def explore_config(
    config: ModelConfig,
    tables: Mapping[str, Table],
    on_progress: ProgressCallback | None = None,
    limit: int | None = None,
    old: Mapping[str, Table] | None = None,
    *,
    results: ResultCache | None = None,
) -> Check:
    """Explore a configuration. A violation comes with a shortest run. With ``old``, some daemons run those tables."""
    model, group = build_checked_model(config, tables, old), "upgrade" if old else "explore"
    reachable = {
        name: REACHABILITY_PROPERTIES[name].formula(model.state(), Dimensions.of(config)) for name in config.reaches
    }
    return explore_model(
        model,
        group,
        config.name,
        config.sentence,
        config_figures(config),
        tables=tables,
        old=old,
        sometimes=reachable,
        on_progress=on_progress,
        limit=limit,
        results=results,
    )


def explore_watchdog_mux(
    tables: Mapping[str, Table], results: ResultCache | None = None, config: MultiplexerConfig = SMALL_CONFIG
) -> Check:
    """Explore one node's watchdog multiplexer with its clients and its hardware."""
    durations = ", ".join(
        f"{name} {getattr(config, name)}" for name in ("watchdog_s", "hardware_s", "long_hardware_s", "reset_s")
    )
    figures: dict[str, Figure] = {"clients": config.clients, "ticks": durations}
    return explore_model(
        build_multiplexer_model(tables, config),
        "explore",
        "watchdog",
        MULTIPLEXER_SENTENCE,
        figures,
        tables=tables,
        results=results,
    )


def explore_second_copy(tables: Mapping[str, Table]) -> Check:
    """Check the copy table in its own model."""
    sentence = "The stop of a second copy spares a service that belongs on the node, or is being assigned to it."
    return explore_model(build_copy_model(tables["copy"]), "explore", "second copy", sentence, {}, tables=tables)


def explore_parts(tables: Mapping[str, Table], results: ResultCache | None = None) -> Check:
    """Check the part table in its own model."""
    sentence = "A service has ended only if all its parts have, despite actions that fail, and monitors that err."
    model, figures = build_part_model(tables["part"]), {"parts": PART.size}
    return explore_model(model, "explore", "parts", sentence, figures, tables=tables, results=results)


def explore_model(
    model: Model,
    group: str,
    name: str,
    sentence: str,
    figures: Mapping[str, Figure],
    *,
    tables: Mapping[str, Table] = TABLES,
    old: Mapping[str, Table] | None = None,
    sometimes: Mapping[str, Expr] | None = None,
    on_progress: ProgressCallback | None = None,
    limit: int | None = None,
    results: ResultCache | None = None,
) -> Check:
    """Explore a model. ``figures`` describe it. For each formula in ``sometimes``, the result shows whether it holds in
    some state. Counterexamples are explained with ``tables`` and ``old``."""
    begin = time.perf_counter()
    ground = GroundModel(model)
    reachable = {name: ground.encode_expr(formula) for name, formula in (sometimes or {}).items()}

    def run() -> Check:
        exploration = explore(ground, deadlock=True, progress=on_progress, limit=limit, sometimes=reachable)
        fired = count_fired_rows(ground, exploration)
        violations = tuple(
            narrate(violation, ground, tables, old) for violation in counterexamples(ground, exploration)
        )
        unfinished = "" if exploration.complete or violations else f"stopped at {exploration.distinct:,} states"
        return Check(
            group=group,
            name=name,
            sentence=sentence,
            verdict=Verdict.SAFETY if violations else Verdict.BROKEN if unfinished else Verdict.PASSED,
            seconds=time.perf_counter() - begin,
            figures={
                "distinct states": exploration.distinct,
                "depth": exploration.depth,
                "rows": sum(count > 0 for count in fired.values()),
                "engine": exploration.engine,
                **figures,
            },
            problem="; ".join(f"{violation.property} does not hold" for violation in violations) or unfinished,
            violations=violations,
            fired=fired,
            reached=dict(exploration.seen),
        )

    return explore_once(run, results, ground, [*reachable.values()], [*reachable], group, name, sentence, figures)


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


def find_violation(model: Model, prefix: Script, property_name: str) -> tuple[Violation | None, int]:
    """Search for a shortest run, from where ``prefix`` leads, that violates a property.

    Returns the run, or None, and the number of states explored.
    """
    ground = GroundModel(model)
    exploration = explore(ground, start=[run_script(ground, prefix)], invariants=[property_name])
    return next(iter(counterexamples(ground, exploration)), None), exploration.distinct


def counterexamples(ground: GroundModel, exploration: Exploration) -> Iterable[Violation]:
    """Return the violation that was found first, if any, with the run that leads to it."""
    if exploration.violated is not None:
        name, state = exploration.violated
        yield Violation(name, PROPERTY_SENTENCES.get(name, name), steps_to(ground, exploration, state))
    elif exploration.deadlocked is not None:
        yield Violation(*NO_DEADLOCK, steps_to(ground, exploration, exploration.deadlocked))
