"""Substitutions: the differences of another HA manager, each as rows that replace rows of hacore's tables."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import TypeAlias

from msgspec.structs import replace

from hacore.core.protocol.table import (
    Action,
    And,
    Fact,
    FactSource,
    Guard,
    Not,
    Or,
    Row,
    Scope,
    State,
    Table,
    TableError,
)
from hacore.core.protocol.tables.lrm_table import EXIT_REQUESTED

UNCOUNTED_STATES = ("stopped", "freeze", "request_start", "error")
"""The states in which Proxmox VE HA does not count a service as active."""
RECORDS_ACTIVE = Fact(
    "RECORDS_ACTIVE",
    FactSource.LOCAL,
    "According to the last successful read, however old, a record whose node or target is this node is in a state "
    "other than stopped, freeze, request_start and error.",
)
DISARM_WANTED = Fact(
    "DISARM_WANTED", FactSource.READ, "The manager status holds a disarm request, even a deferred one."
)
STOP_UNTRIED = Fact(
    "STOP_UNTRIED", FactSource.READ, "No stop for the shutdown was yet attempted for some service here."
)
ANY_JOB_READY = Fact(
    "ANY_JOB_READY",
    FactSource.READ,
    "A record of this node needs a worker, even for a move to a node whose LRM does not guard it yet.",
)
NODES_ALREADY_STEPPED = Fact(
    "NODES_ALREADY_STEPPED", FactSource.READ, "The nodes' states were already updated in this round."
)
JUST_FENCED = Fact("JUST_FENCED", FactSource.READ, "The service's node was marked, and its lock is held for fencing.")
ALL_IN_MODE_DISARM = Fact("ALL_IN_MODE_DISARM", FactSource.READ, "Every online node's LRM has published mode disarm.")
DEFERRED = Fact("DEFERRED", FactSource.READ, "A disarm request waits until moves and recoveries are finished.")
RELOCATIONS_EXHAUSTED = Fact(
    "RELOCATIONS_EXHAUSTED",
    FactSource.READ,
    "With this failure, the service would have failed on more nodes than max_relocate allows.",
)
IGNORING = Fact(
    "IGNORING", FactSource.READ, "The cluster is disarmed in mode ignore: operators manage the services themselves."
)

MIGRATE_ANYWHERE_REQUESTED = Fact(
    "MIGRATE_ANYWHERE_REQUESTED",
    FactSource.READ,
    "The pending command is migrate, to an online node other than its own, whatever the rules.",
)
RELOCATE_ANYWHERE_REQUESTED = Fact(
    "RELOCATE_ANYWHERE_REQUESTED",
    FactSource.READ,
    "The pending command is relocate, to an online node other than its own, whatever the rules.",
)
BETTER_PREFERRED_NODE_FOUND = Fact(
    "BETTER_PREFERRED_NODE_FOUND",
    FactSource.READ,
    "Among the online nodes of the highest priority, placement now chooses another one than the service's own.",
)
PREFERRED_NODE_FOUND = Fact(
    "PREFERRED_NODE_FOUND",
    FactSource.READ,
    "Among the online nodes of the highest priority, placement finds one for the service.",
)

CHOOSE_ANY_JOB = Action("CHOOSE_ANY_JOB", Scope.LOCAL, "Remember the job that has waited longest, whatever it is.")
ADOPT_CONFIGURED_NODES = Action(
    "ADOPT_CONFIGURED_NODES", Scope.LOCAL, "Each record's node is the one that the resources document names."
)
KEEP_COMMAND = Action("KEEP_COMMAND", Scope.LOCAL, "The pending command stays in the record for the next round.")
DROP_COMMAND = Action("DROP_COMMAND", Scope.LOCAL, "A pending command is dropped.")
WITHOUT_EVENT = Action("WITHOUT_EVENT", Scope.LOCAL, "No event reports this change of state.")
RENEW_REQUEST_ID = Action(
    "RENEW_REQUEST_ID", Scope.LOCAL, "The record gets a new request id, and is otherwise unchanged."
)
EMIT_CHOSEN_NODE = Action("EMIT_CHOSEN_NODE", Scope.LOCAL, "Report which node was selected for the start.")
EMIT_EVENTS = Action(
    "EMIT_EVENTS", Scope.LOCAL, "Report the changes that were observed, if nothing was written in this round."
)
RESTART_OFFLINE_TIMERS = Action(
    "RESTART_OFFLINE_TIMERS", Scope.LOCAL, "Nodes that are not online count as last seen just now."
)


RowReplacements: TypeAlias = Mapping[str, Row | tuple[Row, ...]]
"""Ids of rows, and the rows that replace them; () removes a row."""


@dataclass(frozen=True)
class Substitution:
    """One difference in behaviour. It can be applied to hacore's tables alone, or together with all others."""

    name: str
    sentence: str
    """What the other manager does."""
    rows: RowReplacements = field(default_factory=dict)
    first_rows: tuple[Row, ...] = ()
    """Rows that are tried before all others of their state."""
    states: Mapping[str, tuple[State, ...]] = field(default_factory=dict)
    """By table: states that its rows use and that hacore lacks, or defines differently."""
    transforms: Mapping[str, Callable[[Row], Row]] = field(default_factory=dict)
    """By table: a function applied to every row except ``first_rows``, including rows of other substitutions."""
    facts: Mapping[Fact, Fact] = field(default_factory=dict)
    """Facts that the other manager determines differently, and the facts that replace them in all guards."""


def apply_substitutions(tables: Mapping[str, Table], *substitutions: Substitution) -> dict[str, Table]:
    """Return the tables with all these substitutions. Raises TableError if two of them replace the same row."""
    counts = Counter(row for substitution in substitutions for row in substitution.rows)
    if conflicts := sorted(row for row, count in counts.items() if count > 1):
        raise TableError(f"replaced by more than one substitution: {', '.join(conflicts)}")
    return {name: _apply_to_table(table, substitutions) for name, table in tables.items()}


def _apply_to_table(table: Table, substitutions: tuple[Substitution, ...]) -> Table:
    prefix = f"{table.name}."
    rows = {row: new for each in substitutions for row, new in each.rows.items() if row.startswith(prefix)}
    first_rows = tuple(row for each in substitutions for row in each.first_rows if row.id.startswith(prefix))
    transforms = [each.transforms[table.name] for each in substitutions if table.name in each.transforms]
    facts = {fact: new for each in substitutions for fact, new in each.facts.items() if fact in table.facts}
    if not rows and not first_rows and not transforms and not facts:
        return table
    changed = table.replace_rows(rows, *(state for each in substitutions for state in each.states.get(table.name, ())))
    for transform in transforms:
        changed = replace(changed, rows=tuple(map(transform, changed.rows)))
    return replace(
        changed,
        rows=tuple(replace(row, guard=replace_facts(row.guard, facts)) for row in (*first_rows, *changed.rows)),
        assumptions=tuple(replace_facts(guard, facts) for guard in changed.assumptions),
    )


def replace_facts(guard: Guard, facts: Mapping[Fact, Fact]) -> Guard:
    """Return the guard with these facts replaced."""
    match guard:
        case Fact():
            return facts.get(guard, guard)
        case Not():
            return Not(replace_facts(guard.inner, facts))
        case And() | Or():
            return type(guard)(replace_facts(guard.left, facts), replace_facts(guard.right, facts))
    return guard


def without_store_checks(table: Table, rows: Mapping[str, tuple[Fact, ...]]) -> dict[str, Row]:
    """Return copies of these rows for which the store no longer checks the given facts."""
    return {
        row: table.copy_row(row, given=tuple(fact for fact in table.by_id[row].given if fact not in unchecked))
        for row, unchecked in rows.items()
    }


def with_late_quit(table: Table, part: str, last_state: str) -> dict[str, Row | tuple[Row, ...]]:
    """Return the replacements that move the row ``quit`` of a part of a daemon's table to the end of the round."""
    quit_id, end_id = f"{table.name}.{part}.quit", f"{table.name}.{part}.end_round"
    late = Row(quit_id, last_state, EXIT_REQUESTED, "exited", ends_round=True)
    return {quit_id: (), end_id: (late, table.by_id[end_id])}
