"""Extend the invariants, which name hacore's states, to the new states of a variant.

Each new state is *like* one of hacore's, and the invariants read it as that one. The choice is a guess, but it cannot
make the proof unsound: the invariants must still be proved, and the safety properties read the real state.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import Fact, Row, Table
from model_check.language.expr import FALSE
from model_check.language.model import Context, Model
from model_check.models.rows import UNKNOWN, enabling_conditions

STATE_FIELDS = {"service": "state", "node": "node_state", "lock": "lock_state"}
"""The models' field for the state of a table, unless it has the table's name."""


def view_as_own_states(model: Model, tables: Mapping[str, Table]) -> Context:
    """Return the model's state, with each new state replaced by the one that it is like."""
    names = {STATE_FIELDS.get(name, name): name for name in tables}
    return model.state({field: find_like_states(tables[names[field]]) for field in model.fields if field in names})


@cache
def find_like_states(table: Table) -> dict[str, str]:
    """Return for each new state the state of hacore whose invariants it needs, if there is such a state."""
    own = TABLES[table.name]
    known = {state: state for state in own.by_state}
    for _ in table.states:  # a new state may lead to another new one
        for row in table.rows:
            if row.state not in known and row.target in known:
                known[row.state] = _find_origin(table, row, known[row.target])
    return {state: like for state, like in known.items() if state != like}


def _find_origin(table: Table, row: Row, target: str) -> str:
    """Return the state in which hacore takes the same step for the same reasons.

    A step without hacore's actions and facts changes nothing else, so the invariants of its target must hold already.
    """
    own = TABLES[table.name]
    actions = set(row.do) & set(own.actions)
    reasons = list_needed_facts(table, row) & set(own.facts)
    for own_row in own.rows:
        own_reasons = list_needed_facts(own, own_row)
        is_same_step = own_row.target == target and set(own_row.do) == actions
        if is_same_step and own_reasons <= reasons and (actions or own_reasons):
            return own_row.state
    return target


@cache
def list_needed_facts(table: Table, row: Row) -> frozenset[Fact]:
    """Return the facts without which the row cannot fire."""
    return frozenset(fact for fact in table.facts_of(row.state) if is_fact_needed(table, row, fact))


def is_fact_needed(table: Table, row: Row, fact: Fact) -> bool:
    """Return whether the row cannot fire without the fact."""
    if fact not in table.facts_of(row.state):
        return False
    return enabling_conditions(table.by_state[row.state], lambda other: other != fact and UNKNOWN)[row.id] is FALSE
