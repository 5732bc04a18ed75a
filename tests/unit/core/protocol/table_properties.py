"""Structural properties that the tables must have, each as a function that finds the rows which violate it."""

from collections.abc import Callable, Iterable
from itertools import product
from typing import Any

from msgspec.structs import replace

from hacore.core.protocol.table import Action, Fact, FactSource, Guard, Row, Scope, Table
from hacore.core.protocol.tables import GRANTED, HEARTBEAT, QUORATE
from hacore.core.protocol.tables.crm_table import (
    AGENT_LOCK_SEEN,
    CHANGES_NEEDED,
    FENCE_LOCK_DUE,
    LOCK_EXPIRED,
    LOCK_UNTOUCHED,
    MANAGER_LOCK_SEEN,
    MARK_WRITTEN,
    POWER_OFF,
    POWER_OFF_DUE,
    POWERED_OFF,
    TAKE_AGENT_LOCK,
    TAKE_MANAGER_LOCK,
    TOKEN_CURRENT,
)
from hacore.core.protocol.tables.lrm_table import (
    ACCEPTED,
    ALL_STOPPED,
    CHOOSE_STOP,
    CHOOSE_UPKEEP,
    CLOSE_WATCHDOG,
    FENCE_REQUESTED,
    FROZEN_SERVICES,
    IDLE_TIMEOUT,
    JOB_READY,
    KEEP_ALIVE,
    KILL_SERVICES,
    LOCK_AVAILABLE,
    LOCK_OWNED,
    MODE_ACTIVE,
    MODE_FACTS,
    NO_FENCE_MARK,
    NOTHING_LEFT,
    OPEN_WATCHDOG,
    PUBLISH,
    RELEASABLE,
    RELEASE_LOCK,
    RENEW_LOCK,
    SET_MODE_ACTIVE,
    SPAWN_WORKER,
    STATUS_UNCHANGED,
    STOP_DUE,
    STOP_READY,
    TAKE_LOCK,
    UPKEEP_READY,
    WORKER_RUNNING,
)

Problems = list[str]
"""The rows that violate a property."""


def requires_any(row: Row, *facts: Fact) -> bool:
    """Whether the row cannot fire unless one of the facts holds."""
    other = [fact for fact in dict.fromkeys(row.guard.facts()) if fact not in facts]
    valuations = (dict(zip(other, values, strict=True)) for values in product((False, True), repeat=len(other)))
    return not any(row.guard.holds(lambda fact, of=of: of.get(fact, False)) for of in valuations)  # type: ignore[misc]


def forbids(row: Row, fact: Fact) -> bool:
    """Whether the row cannot fire while the fact holds."""
    return requires_any(replace(row, guard=_negate_fact(row.guard, fact)), fact)


def _negate_fact(guard: Guard, fact: Fact) -> Guard:
    """The guard with the fact's values swapped."""

    class Swapped(Guard, frozen=True):
        def holds(self, value: Callable[[Fact], bool]) -> bool:
            return guard.holds(lambda each: value(each) ^ (each == fact))

        def facts(self) -> Any:
            return guard.facts()

    return Swapped()


def rows_into(table: Table, state: str) -> list[Row]:
    """The rows that lead into a state from another one."""
    return [row for row in table.rows if row.target == state != row.state]


def rows_with(table: Table, action: Action) -> list[Row]:
    return [row for row in table.rows if action in row.do]


def follows(table: Table, row: Row, *actions: Action) -> bool:
    """Whether each row into the state of this row has one of the actions."""
    return all({*actions} & {*before.do} for before in rows_into(table, row.state))


def reachable_states(
    table: Table, start: Iterable[str], is_excluded: Callable[[Row], bool] = lambda _: False
) -> set[str]:
    """The states reached from ``start`` by rows that are not excluded."""
    seen, ahead = set(start), list(start)
    while ahead:
        state = ahead.pop()
        new = {row.target for row in table.by_state[state] if not is_excluded(row)} - seen
        seen |= new
        ahead += new
    return seen


def round_start_states(table: Table) -> set[str]:
    """The states in which a round can begin."""
    return {table.initial, *(row.target for row in table.rows if row.ends_round)}


# ---------------------------------------------------------------------------------------- properties of every table


def find_effects_on_read_facts(table: Table) -> Problems:
    return [row.id for row in table.rows if row.effect and any(f.source is FactSource.READ for f in row.guard.facts())]


def find_double_effects(table: Table) -> Problems:
    return [row.id for row in table.rows if sum(action.scope is not Scope.LOCAL for action in row.do) > 1]


def find_unreachable_states(table: Table) -> Problems:
    return sorted(set(table.by_state) - reachable_states(table, [table.initial]))


def find_endless_rounds(table: Table) -> Problems:
    """States of a daemon from which no row that ends a round, and no final state, is ever reached."""
    ends = {row.state for row in table.rows if row.ends_round} | {state.name for state in table.states if state.final}
    return [name for name in table.by_state if not reachable_states(table, [name]) & ends]


def find_undocumented_names(table: Table) -> Problems:
    """Actions and facts without a sentence."""
    sentences = {each.name: each.sentence for each in table.actions} | {
        each.name: each.sentence for each in table.facts
    }
    return [name for name, sentence in sentences.items() if not sentence.strip().endswith(".")]


# --------------------------------------------------------------------------------------------- properties of the LRM


def is_guarded(row: Row) -> bool:
    """Whether the row fires only if the watchdog has accepted the deadline of a granted lock request."""
    return row.state.endswith(".deadline_answered") and requires_any(row, ACCEPTED)


def find_feeds_without_lock(table: Table) -> Problems:
    """Rows that move the deadline, or lead to where it counts as moved, other than by a granted lock request."""
    feeding = {row.target for row in rows_with(table, KEEP_ALIVE)}
    return [
        row.id
        for row in table.rows
        if row.target in feeding | {"active.deadline_answered", "maintenance.deadline_answered"}
        and not (KEEP_ALIVE in row.do and requires_any(row, GRANTED) and follows(table, row, TAKE_LOCK, RENEW_LOCK))
    ]


def find_unguarded(table: Table, action: Action) -> Problems:
    """Rows with this action that a round can reach without being guarded in it."""
    unguarded = reachable_states(table, round_start_states(table), is_excluded=is_guarded)
    return [row.id for row in rows_with(table, action) if row.state in unguarded]


def is_stop_without_store(row: Row) -> bool:
    return requires_any(row, STOP_DUE) and row.do == (CHOOSE_STOP,)


def find_spawns_on_stale_read(table: Table) -> Problems:
    """Rows into a state that starts a worker, unless they depend on a read made just before, in a separate state.

    The exception is the upkeep of a service that this LRM already runs, directly after an extension of its lease,
    and a stop for a shutdown.
    """

    def is_upkeep(row: Row) -> bool:
        extended = all(is_guarded(earlier) or earlier.state == row.target for earlier in rows_into(table, row.state))
        return extended and requires_any(row, UPKEEP_READY) and row.do == (CHOOSE_UPKEEP,)

    spawning = {row.state for row in rows_with(table, SPAWN_WORKER)}
    return [
        row.id
        for state in sorted(spawning)
        for row in rows_into(table, state)
        if not is_upkeep(row) and not is_stop_without_store(row)
        if not requires_any(row, JOB_READY, STOP_READY) or QUORATE not in table.facts_of(row.state)
    ]


def find_work_before_mark_check(table: Table) -> Problems:
    """States that act on a read without checking first that it succeeded and that the node is not marked."""
    wrong = []
    for state in ("active.working", "maintenance.working", "lost_agent_lock"):
        blind, marked, *_ = table.by_state[state]
        if not (blind.guard == ~QUORATE and marked.guard == FENCE_REQUESTED):
            wrong.append(state)
        targets = (".extending", ".killing") if state == "lost_agent_lock" else (".round_done", ".round_done")
        rows = zip((blind, marked), targets, strict=True)
        wrong += [row.id for row, target in rows if not row.target.endswith(target) or row.do]
    return wrong


def find_active_published_elsewhere(table: Table) -> Problems:
    shown = table.states_by_name
    return [row.id for row in rows_with(table, SET_MODE_ACTIVE) if shown[row.state].public_name != "active"]


def find_unjustified_closes(table: Table) -> Problems:
    """Rows that close the watchdog other than after a decision that allows it, a refused lock or a verified kill."""
    wrong = []
    for row in rows_with(table, CLOSE_WATCHDOG):
        refused = table.states_by_name[row.state].public_name == "wait_for_agent_lock" and follows(
            table, row, TAKE_LOCK
        )
        killed = requires_any(row, NOTHING_LEFT) and follows(table, row, KILL_SERVICES)
        if not refused and not killed:
            wrong += [before.id for before in rows_into(table, row.state) if not _may_release(before)]
    return wrong


def _may_release(row: Row) -> bool:
    idle = requires_any(row, IDLE_TIMEOUT)  # which holds with no worker only: the table assumes it
    return idle or (requires_any(row, RELEASABLE, ALL_STOPPED) and forbids(row, WORKER_RUNNING))


def find_exits_while_active(table: Table) -> Problems:
    """Rows that release frozen services although mode active is published: the master may thaw them at any time."""
    published = {fact: fact == MODE_ACTIVE for fact in MODE_FACTS}
    settled = published | {
        FROZEN_SERVICES: True,
        RELEASABLE: True,
        WORKER_RUNNING: False,
        FENCE_REQUESTED: False,
    }
    closing = {row.state for row in rows_with(table, CLOSE_WATCHDOG)}
    wrong = set()
    for state in {row.state for row in table.rows if row.target in closing and RELEASABLE in {*row.guard.facts()}}:
        free = [fact for fact in table.facts_of(state) if fact not in settled]
        for values in product((False, True), repeat=len(free)):
            case = {fact: False for guard in table.assumptions for fact in guard.facts()}
            case |= settled | dict(zip(free, values, strict=True))
            if all(guard.holds(case.__getitem__) for guard in table.assumptions):
                row = table.find_row(state, case.__getitem__)
                wrong |= {row.id} if row.target in closing else set()
    return sorted(wrong)


def find_releases_before_close(table: Table) -> Problems:
    """Rows that free the lock while the watchdog is still armed, so that it would reset a healthy node."""

    def closed(before: Row) -> bool:
        return CLOSE_WATCHDOG in before.do or before.state == "wait_for_agent_lock"

    return [
        row.id
        for row in rows_with(table, RELEASE_LOCK)
        if not all(closed(before) for before in rows_into(table, row.state))
    ]


def find_unconditional_lock_requests(table: Table) -> Problems:
    """Lock requests that do not check the owner or, for a new token, the fence mark."""
    given = {
        TAKE_LOCK: {LOCK_AVAILABLE, NO_FENCE_MARK},
        RENEW_LOCK: {LOCK_OWNED},
        RELEASE_LOCK: {LOCK_OWNED},
        PUBLISH: {STATUS_UNCHANGED},
    }
    return [row.id for row in table.rows for action in row.do if not given.get(action, set()) <= {*row.given}]


def find_unarmed_lock_requests(table: Table) -> Problems:
    """Rows of the waiting LRM that request the lock before the multiplexer has accepted the client."""
    wait = [row for row in rows_with(table, TAKE_LOCK) if row.state.startswith("wait")]
    return [row.id for row in wait if not requires_any(row, ACCEPTED) or not follows(table, row, OPEN_WATCHDOG)]


# --------------------------------------------------------------------------------------------- properties of the CRM


def find_writes_without_token(table: Table) -> Problems:
    """Effects of a master on the store, its heartbeat aside, that do not depend on its token."""
    return [
        row.id
        for row in table.rows
        if table.states_by_name[row.state].public_name == "master"
        and row.effect
        and row.effect.scope is Scope.STORE
        and row.effect is not HEARTBEAT
        and TOKEN_CURRENT not in row.given
    ]


def find_fences_without_mark(table: Table) -> Problems:
    """Rows that take a node's lock without checking that the node is marked and its lock unchanged."""
    looks = {"master.fencing": AGENT_LOCK_SEEN, "master.claiming": LOCK_UNTOUCHED}
    return [row.id for row in rows_with(table, TAKE_AGENT_LOCK) if not {MARK_WRITTEN, looks[row.state]} <= {*row.given}]


def find_fences_before_write(table: Table) -> Problems:
    """Pending changes must be written before a node to fence is chosen."""
    rows = [row.guard for row in table.by_state["master.deciding"]]
    order = [CHANGES_NEEDED, FENCE_LOCK_DUE, POWERED_OFF, POWER_OFF_DUE]
    return [] if [guard for guard in rows if guard in order] == order else ["master.deciding"]


def find_undecided_power_offs(table: Table) -> Problems:
    """Rows that lead to a power-off without the decision that a power-off is due."""
    shooting = {row.state for row in rows_with(table, POWER_OFF)}
    return [
        row.id
        for row in table.rows
        if row.target in shooting and (row.guard, row.state) != (POWER_OFF_DUE, "master.deciding")
    ]


def find_masters_without_lock(table: Table) -> Problems:
    """Rows into the master's states that do not follow a granted lock."""
    is_master = {state.name for state in table.states if state.public_name == "master"}
    return [
        row.id
        for row in table.rows
        if row.target in is_master
        and row.state not in is_master
        and not (requires_any(row, GRANTED) and follows(table, row, TAKE_MANAGER_LOCK))
    ]


def find_premature_campaigns(table: Table) -> Problems:
    """Rows that try to take a manager lock that has not expired, or may have changed since."""
    return [
        row.id
        for row in rows_with(table, TAKE_MANAGER_LOCK)
        if not (requires_any(row, LOCK_EXPIRED) and MANAGER_LOCK_SEEN in row.given)
    ]


def find_unconfirmed_masters(table: Table) -> Problems:
    """States in which a master can act in a round without having confirmed its lock."""
    confirmed = {row.id for row in table.rows if requires_any(row, GRANTED) and row.state.endswith(".lock_answered")}
    unconfirmed = reachable_states(table, round_start_states(table), is_excluded=lambda row: row.id in confirmed)
    deciding = {"master.deciding", "master.writing", "master.retiring"}
    return sorted(unconfirmed & {*deciding, "master.fencing", "master.powering_off", "master.claiming"})


def find_unguarded_spawns(table: Table) -> Problems:
    """Only a stop for a shutdown may begin after a renewal has failed."""
    unguarded = (table.by_id[id_] for id_ in find_unguarded(table, SPAWN_WORKER))
    return [row.id for row in unguarded if not all(map(is_stop_without_store, rows_into(table, row.state)))]


def find_unguarded_active(table: Table) -> Problems:
    return find_unguarded(table, SET_MODE_ACTIVE)
