"""Build the steps of only some rows of the cluster's model, which takes a small part of the time for all.

The steps of a row depend on the rows of its state, on those of the states that it passes at once, and on the *frame*.
All other steps, and the properties, depend only on the frame.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from copy import copy

from hacore.core.protocol.table import ALWAYS, Row, Table
from hacore.core.protocol.tables.service_table import NODE_OFF
from model_check.models import MODELLED_TABLES, build_cluster_model
from model_check.models.configs import EVENT_BY_FACT, ModelConfig
from model_check.models.fields import PLANNED_TABLES, ClusterModel
from model_check.models.leases import ANSWERING_STATES


def describe_frame(tables: Mapping[str, Table]) -> object:
    """Return all that a step takes from the tables, apart from its rows and the values of the types.

    A formula that selects rows from a whole table must have that selection here.
    """
    rows = tables["service"].rows
    return (
        [tables[name].initial for name in MODELLED_TABLES],
        [row.id for row in rows if NODE_OFF in row.guard.facts()],
        [row.id for row in rows if row.target == "fence"],
        ANSWERING_STATES,
    )


def list_affected_rows(table: Table, changed_states: Collection[str]) -> frozenset[str]:
    """Return the rows of these states, and those whose targets may lead through them."""
    own = frozenset(row.id for row in table.rows if row.state in changed_states)
    if table.name in PLANNED_TABLES:
        return own
    states = set(changed_states)
    passing = [row for state in table.by_state if (row := _find_passing_row(table, state))]
    while before := {row.state for row in passing if row.target in states} - states:
        states |= before
    return own | {row.id for row in table.rows if row.target in states}


def build_rows(config: ModelConfig, tables: Mapping[str, Table], rows: frozenset[str]) -> ClusterModel:
    """Return a configuration's model with only the steps in whose names one of the rows is. There must be a row."""
    named = {row.partition(".")[0] for row in rows}
    # A master's step has a row of the CRM, and the row that it decides or writes.
    whole = set(PLANNED_TABLES) if "crm" in named else set()
    if not named.isdisjoint(PLANNED_TABLES):
        whole.add("crm")
    near = {name: tables[name] if name in whole else _restrict_table(tables[name], rows) for name in MODELLED_TABLES}
    return build_cluster_model(config, near, only_rows=rows)


def _find_passing_row(table: Table, state: str) -> Row | None:
    """Return the row by which some configuration may pass through the state at once, if there is one."""
    first = next((row for row in table.by_state[state] if EVENT_BY_FACT.keys().isdisjoint(row.guard.facts())), None)
    return first if first and first.guard is ALWAYS else None


def _restrict_table(table: Table, rows: Collection[str]) -> Table:
    """Return a table in which states without any of the rows have none, except those that are passed through."""
    view = copy(table)
    vars(view)["by_state"] = {
        state: kept if _find_passing_row(table, state) or any(row.id in rows for row in kept) else ()
        for state, kept in table.by_state.items()
    }
    return view
