"""Find the mistakes in what a variant adds to its tables: meanings, invariants and configurations."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator
from dataclasses import replace

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import Action, Fact
from hacore.core.protocol.tables.crm_table import CHOOSE_CHANGES, WRITE_CHANGES
from model_check.language.expr import NOW, Duration, LangError, require_truths
from model_check.models import MODELLED_TABLES, build_cluster_model, declare_cluster
from model_check.models.configs import EVENTS, LONG_CONFIGS, PROOF_CONFIG, QUICK_CONFIGS, SHUTDOWN_POLICIES
from model_check.models.fields import DURATION_NAMES, OTHER_DURATIONS, PLANNED_TABLES, Cluster, ClusterModel
from model_check.models.meaning import LRM_ENDS, NODE_ENDS, Effect
from model_check.models.properties import NO_NEEDLESS_RESET, REACHABILITY_PROPERTIES, SAFETY_PROPERTIES, Property
from model_check.proof.invariants import INVARIANTS
from model_check.proof.invariants.leftovers import LEFTOVER_INVARIANTS
from model_check.variant import Variant

OUTCOMES = ("(refused)", "(unanswered)", "(lost)", "(late)", "(delayed)", "(timed out)", "(too late)", "(fails)")
"""The outcomes of an action that a variant can extend or add, besides its success."""
TICKS = range(1, 21)
"""The lengths that a duration may have in explorations. Each tick multiplies the states."""
MEANINGS_PAGE = "model_check/README.md#meanings"
INVARIANTS_PAGE = "model_check/README.md#invariants"


def find_variant_problems(variant: Variant) -> Iterator[str]:
    """Yield what would replace something else unnoticed, would be ignored, or cannot be evaluated.

    The functions of the meanings are called, so they may raise anything.
    """
    if variant.meanings:
        yield from (f"{problem}; see {MEANINGS_PAGE}" for problem in _find_meaning_problems(variant))
    yield from _find_invariant_problems(variant)
    yield from _find_config_problems(variant)


def _find_meaning_problems(variant: Variant) -> Iterator[str]:
    yield from _find_fact_problems(variant)
    yield from _find_field_problems(variant)
    yield from _find_duration_problems(variant)
    for meaning in variant.meanings:
        for event in {meaning.only_with, *(event.only_with for event in meaning.events)} - {"", *EVENTS}:
            yield f"only_with={event!r} is no event of a configuration"
        if meaning.leftovers and "SingleOwner" not in variant.replaces:
            yield "with leftovers, a service may run twice; say what holds instead, with replaces={'SingleOwner': ...}"
    model = build_cluster_model(replace(PROOF_CONFIG, policy=SHUTDOWN_POLICIES[0]), variant)
    c = model.state()
    require_truths(c.is_leftover(c.symbol("n"), c.symbol("s")))
    events = Counter(action.name.removeprefix("world.") for action in model.actions if not action.row)
    yield from (f"there are two events {name}; rename your function" for name, count in events.items() if count > 1)
    for meaning in variant.meanings:
        for effect in meaning.effects:
            yield from _find_effect_problems(variant, effect, events)


def _find_fact_problems(variant: Variant) -> Iterator[str]:
    facts = Counter(fact for meaning in variant.meanings for fact, _ in meaning.facts)
    for fact, count in facts.items():
        if any(fact in table.facts for table in TABLES.values()):
            yield f"{fact} already has hacore's meaning; give your fact a new name"
        elif count > 1:
            yield f"{fact} has {count} meanings"
        else:
            yield from _find_unmodelled_use(variant, fact)


def _find_unmodelled_use(variant: Variant, name: Fact | Action) -> Iterator[str]:
    tables = [table.name for table in variant.values() if name in (*table.facts, *table.actions)]
    if not tables:
        yield f"{name} has a meaning, but no row uses it"
    elif set(tables).isdisjoint(MODELLED_TABLES):
        yield f"{name} belongs to the table {tables[0]}, but meanings apply only to {', '.join(MODELLED_TABLES)}"


def _find_effect_problems(variant: Variant, effect: Effect, events: Counter[str]) -> Iterator[str]:
    occasion = effect.occasion
    has_outcomes = isinstance(occasion, Action) and all(
        occasion not in variant[name].actions for name in PLANNED_TABLES
    )
    if occasion in (CHOOSE_CHANGES, WRITE_CHANGES):
        yield f"{occasion} stands for many rows; add an action to the row that you mean, and give that the effect"
    elif isinstance(occasion, Action):
        yield from _find_unmodelled_use(variant, occasion)
    elif occasion not in (NODE_ENDS, LRM_ENDS, *events):
        yield f"{occasion!r} is neither an action nor one of {', '.join((NODE_ENDS, LRM_ENDS, *events))}"
    if effect.outcome and not has_outcomes:
        yield f"{occasion} has no outcomes; only the actions of the tables lrm, crm and worker have"
    elif effect.outcome not in ("", *OUTCOMES):
        yield f"{effect.outcome!r} is none of the outcomes {', '.join(OUTCOMES)}"


def _find_field_problems(variant: Variant) -> Iterator[str]:
    reserved = {NOW, "vars", *dir(Cluster), *Cluster.__annotations__, *vars(declare_cluster(PROOF_CONFIG).state())}
    for field in (field for meaning in variant.meanings for field in meaning.fields):
        if not re.fullmatch(r"[a-z][a-z0-9_]+", field.name):
            yield f"a field cannot be called {field.name!r}; take two or more small letters, digits and underscores"
        elif field.name in reserved:
            yield f"a field cannot be called {field.name!r}, because the checker uses that name"


def _find_duration_problems(variant: Variant) -> Iterator[str]:
    """Yield the durations that the proof would confuse, and the premises that would make it vacuous."""
    own = {length for meaning in variant.meanings for length in meaning.lengths if isinstance(length, Duration)}
    names = Counter([*DURATION_NAMES, *(length.name for length in (*OTHER_DURATIONS, *own))])
    for duration in own:
        if names[duration.name] > 1:
            yield f"there are two durations {duration.name}"
        if duration.ticks not in TICKS:
            yield f"the duration {duration.name} must be a whole number of ticks, from {TICKS[0]} to {TICKS[-1]}"
    configs = (*LONG_CONFIGS, *variant.configs)
    for config in {(config.watchdog, config.reset, config.lock): config for config in configs}.values():
        own_premises = declare_cluster(config).premises
        for premise in declare_cluster(config, variant).premises:
            longer, shorter = (sum(part.ticks for part in side) for side in (premise.longer, premise.shorter))
            if longer < shorter and premise not in own_premises:
                yield f"it assumes {premise}, but these are {longer} and {shorter} ticks in '{config.name}'"


def _find_invariant_problems(variant: Variant) -> Iterator[str]:
    taken = {prop.name for prop in (*SAFETY_PROPERTIES, NO_NEEDLESS_RESET, *INVARIANTS, *LEFTOVER_INVARIANTS)}
    for name in variant.replaces.keys() - taken:
        known = ", ".join(prop.name for prop in (*SAFETY_PROPERTIES, NO_NEEDLESS_RESET))
        yield f"hacore has no property or invariant {name!r} to replace; its properties are {known}"
    for invariant in (*variant.invariants, *variant.replaces.values()):
        if invariant.name in taken:
            yield f"there is already an invariant {invariant.name}; choose another name"
        taken.add(invariant.name)
        has_episodes = invariant is variant.replaces.get(NO_NEEDLESS_RESET.name)
        config = replace(QUICK_CONFIGS[0], fault_episodes=has_episodes)
        yield from _find_formula_problems(invariant, declare_cluster(config, variant))


def _find_formula_problems(invariant: Property, model: ClusterModel) -> Iterator[str]:
    c = model.state()
    try:
        require_truths(c.evaluate(invariant.formula_in, "an invariant", {}))
    except KeyError as error:
        yield f"invariant {invariant.name}: no parameter begins with {error}; use n, s and m: see {INVARIANTS_PAGE}"
    except (LangError, TypeError, AttributeError) as error:
        yield f"invariant {invariant.name}: {error}; see {INVARIANTS_PAGE}"


def _find_config_problems(variant: Variant) -> Iterator[str]:
    taken = {config.name for config in LONG_CONFIGS}
    for config in variant.configs:
        if config.name in taken:
            yield f"there is already a configuration '{config.name}'; choose another name"
        taken.add(config.name)
        if not set(config.reaches) <= set(REACHABILITY_PROPERTIES):
            known = tuple(REACHABILITY_PROPERTIES)
            yield f"configuration '{config.name}' has reaches={config.reaches!r}; write a tuple with some of {known}"
