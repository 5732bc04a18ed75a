"""Add the facts and effects of a model's meanings to the semantics of its tables."""

from __future__ import annotations

from functools import partial

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import Action, Fact, Scope
from model_check.language.expr import Expr, require_truths
from model_check.language.model import ActionBody
from model_check.models.fields import PLANNED_TABLES, Cluster
from model_check.models.rows import TableSemantics, ThreeValued, apply_effect, do_nothing

FAILURE = "(fails)"
"""The outcome of a mechanism's action on a device or a service that has no effect."""


def add_meanings(c: Cluster, name: str, semantics: TableSemantics) -> TableSemantics:
    """Extend the semantics of the table with this name, and return it."""
    tables = c.model.tables[name], TABLES[name]
    for fact, formula in c.model.facts.items():
        if any(fact in table.facts for table in tables):
            semantics.facts[fact] = _evaluate(c, fact, formula, semantics.params)
    for action in c.model.effects:
        if isinstance(action, Action) and any(action in table.actions for table in tables):
            if name in PLANNED_TABLES:
                semantics.effects[action] = do_nothing  # a part of the master's write: see master_plans.perform
            else:
                semantics.effects[action] = _extend_outcomes(c, semantics, action)
    return semantics


def _evaluate(c: Cluster, fact: Fact, formula: ActionBody, params: str) -> ThreeValued:
    bound: dict[str, Expr] = {letter: c.symbol(letter) for letter in params}
    truth = ThreeValued.of(c.evaluate(formula, f"the meaning of {fact}", bound))
    require_truths(*truth)
    return truth


def can_fail(c: Cluster, action: Action) -> bool:
    """Whether the meanings of an action leave it to the model that the action can fail."""
    return action.scope is not Scope.LOCAL and any(effect.can_fail for effect in c.model.effects.get(action, ()))


def require_failures(c: Cluster) -> None:
    """Restrict a step to the configurations in which the actions of mechanisms fail; the proof is one of them."""
    c.when(c.has("unanswered"))


def _extend_outcomes(c: Cluster, semantics: TableSemantics, action: Action) -> dict[str, ActionBody]:
    outcomes = dict(semantics.list_outcomes(action))
    if action not in semantics.effects and can_fail(c, action):
        outcomes |= {"(refused)": do_nothing} if action.scope is Scope.STORE else {FAILURE: require_failures}
    for effect in c.model.effects[action]:
        if effect.outcome:
            outcomes.setdefault(effect.outcome, do_nothing)
    return {name: partial(_perform, action, name, own, semantics.params) for name, own in outcomes.items()}


def _perform(action: Action, name: str, own: ActionBody, params: str, c: Cluster, *, checked: bool = False) -> None:
    apply_effect(c, own, checked=checked)
    is_success = not name.startswith("(")  # the kinds of a job are outcomes, too
    c.add_effects(action, {letter: c.symbol(letter) for letter in params}, "" if is_success else name)
