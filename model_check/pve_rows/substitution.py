"""Substitutions: the differences of another HA manager, each as rows that replace rows of hacore's tables."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, TypeAlias

from msgspec.structs import replace

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.notation import local_action, local_fact, phase_row, read_fact
from hacore.core.protocol.table import And, Fact, Guard, Not, Or, Row, State, Table, TableError
from hacore.core.protocol.tables.lrm_table import EXIT_REQUESTED

UNCOUNTED_STATES = ("stopped", "freeze", "request_start", "error")
"""The states in which Proxmox VE HA does not count a service as active."""
RECORDS_ACTIVE = local_fact(
    "RECORDS_ACTIVE",
    "According to the last successful read, however old, a record whose node or target is this node is in a state "
    "other than stopped, freeze, request_start and error.",
)
DISARM_WANTED = read_fact("DISARM_WANTED", "The manager status holds a disarm request, even a deferred one.")
STOP_UNTRIED = read_fact("STOP_UNTRIED", "No stop for the shutdown was yet attempted for some service here.")
ANY_JOB_READY = read_fact(
    "ANY_JOB_READY", "A record of this node needs a worker, even for a move to a node whose LRM does not guard it yet."
)
NODES_ALREADY_STEPPED = read_fact("NODES_ALREADY_STEPPED", "The nodes' states were already updated in this round.")
JUST_FENCED = read_fact("JUST_FENCED", "The service's node was marked, and its lock is held for fencing.")
ALL_IN_MODE_DISARM = read_fact("ALL_IN_MODE_DISARM", "Every online node's LRM has published mode disarm.")
DEFERRED = read_fact("DEFERRED", "A disarm request waits until moves and recoveries are finished.")
RELOCATIONS_EXHAUSTED = read_fact(
    "RELOCATIONS_EXHAUSTED", "With this failure, the service would have failed on more nodes than max_relocate allows."
)
IGNORING = read_fact("IGNORING", "The cluster is disarmed in mode ignore: operators manage the services themselves.")

MIGRATE_ANYWHERE_REQUESTED = read_fact(
    "MIGRATE_ANYWHERE_REQUESTED",
    "The pending command is migrate, to an online node other than its own, whatever the rules.",
)
RELOCATE_ANYWHERE_REQUESTED = read_fact(
    "RELOCATE_ANYWHERE_REQUESTED",
    "The pending command is relocate, to an online node other than its own, whatever the rules.",
)
BETTER_PREFERRED_NODE_FOUND = read_fact(
    "BETTER_PREFERRED_NODE_FOUND",
    "Among the online nodes of the highest priority, placement now chooses another one than the service's own.",
)
PREFERRED_NODE_FOUND = read_fact(
    "PREFERRED_NODE_FOUND", "Among the online nodes of the highest priority, placement finds one for the service."
)

CHOOSE_ANY_JOB = local_action("CHOOSE_ANY_JOB", "Remember the job that has waited longest, whatever it is.")
ADOPT_CONFIGURED_NODES = local_action(
    "ADOPT_CONFIGURED_NODES", "Each record's node is the one that the resources document names."
)
KEEP_COMMAND = local_action("KEEP_COMMAND", "The pending command stays in the record for the next round.")
DROP_COMMAND = local_action("DROP_COMMAND", "A pending command is dropped.")
WITHOUT_EVENT = local_action("WITHOUT_EVENT", "No event reports this change of state.")
RENEW_REQUEST_ID = local_action("RENEW_REQUEST_ID", "The record gets a new request id, and is otherwise unchanged.")
EMIT_CHOSEN_NODE = local_action("EMIT_CHOSEN_NODE", "Report which node was selected for the start.")
EMIT_EVENTS = local_action(
    "EMIT_EVENTS", "Report the changes that were observed, if nothing was written in this round."
)
RESTART_OFFLINE_TIMERS = local_action(
    "RESTART_OFFLINE_TIMERS", "Nodes that are not online count as last seen just now."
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


# ------------------------------------------------------------------------ edits of hacore's rows, combined with "|"

RowEdits: TypeAlias = dict[str, tuple[Row, ...]]


def copy_row(row_id: str, **changes: Any) -> Row:
    """Return one of hacore's rows, with some fields changed."""
    return TABLES[row_id.partition(".")[0]].copy_row(row_id, **changes)


def replace_row(row_id: str, *rows: Row) -> RowEdits:
    return {row_id: rows}


def change_row(row_id: str, **changes: Any) -> RowEdits:
    return replace_row(row_id, copy_row(row_id, **changes))


def insert_before(row_id: str, *rows: Row) -> RowEdits:
    return replace_row(row_id, *rows, copy_row(row_id))


def remove_rows(*rows: str | Row) -> RowEdits:
    return {row if isinstance(row, str) else row.id: () for row in rows}


def without_store_checks(row_id: str, *unchecked: Fact) -> RowEdits:
    """Let the store no longer check these facts for the row."""
    return change_row(row_id, given=tuple(fact for fact in copy_row(row_id).given if fact not in unchecked))


def with_late_quit(part: str, last_state: str) -> RowEdits:
    """Move the row ``quit`` of a part of a daemon's table, such as ``lrm.wait``, to the end of the round."""
    late = phase_row(f"{part}.quit", last_state, EXIT_REQUESTED, "exited", ends_round=True)
    return remove_rows(late) | insert_before(f"{part}.end_round", late)
