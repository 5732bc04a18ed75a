"""The meaning of the service, node and disarm tables: what a master decides about a record, and what it writes.

A plan is the row that a master has decided for one record and not yet written. Deciding and writing are two steps, with
a pause of any length between them. A real transaction writes the changes of all records at once. The model writes them
one by one in any order that the tables allow, which only adds states. One order is enforced, because the transaction
guarantees it: a node's fencing lock is freed only after the services that depend on it have left state ``fence``.
The proof does without that order, because a variant of the tables may keep a service in that state.

One exception: the model allows a move by hand until the arming is written, and takes the service back on a later read.
The real master does both on one read. So the assumption *Moves by hand* ends such moves with the operator's command.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from functools import partial

from hacore.core.protocol.table import Action, Fact, Row
from hacore.core.protocol.tables import (
    FENCED,
    MAINTENANCE_REQUESTED,
    SERVICES_MAY_HAVE_MOVED,
    disarm_table,
    node_table,
    service_table,
)
from model_check.language.expr import FALSE, TRUE, Expr, ite
from model_check.language.model import ActionBody
from model_check.models import fault_episodes
from model_check.models.cached_writes import has_late_write
from model_check.models.fields import OUTCOMES, RELEASE_MODES, Cluster, service_in_fence
from model_check.models.rows import UNKNOWN, TableSemantics, Truth, row_conditions, unknown_if

PLACING_ACTIONS = frozenset({service_table.ASSIGN_FOUND_NODE, service_table.ADOPT_CONFIGURED_NODE})
"""Actions that assign a service to the node that the plan names."""
NODE_CHANGING_ACTIONS = PLACING_ACTIONS | {service_table.ASSIGN_TARGET_NODE}
PLACEMENT_ACTIONS = PLACING_ACTIONS | {service_table.SET_TARGET, service_table.TAKE_COMMAND}
"""Actions that need a node chosen by placement or by a command to move."""


def build_semantics(c: Cluster) -> dict[str, TableSemantics]:
    """Return the meaning of each table whose rows a master decides."""
    after_reads = TRUE, FALSE  # a master decides only after its reads have succeeded
    service = _service_facts(c, c.symbol("s"))
    return {
        "service": TableSemantics("state", "s", service, call_conditions=after_reads, false_facts=c.config.false_facts),
        "node": TableSemantics("node_state", "n", _node_facts(c, c.symbol("n")), call_conditions=after_reads),
        "disarm": TableSemantics("disarm", "", _disarm_facts(c), call_conditions=after_reads),
    }


def _service_facts(c: Cluster, s: Expr) -> dict[Fact, Truth]:
    node, outcome = c.node_of[s], c.published_outcome[s]
    may_move, may_fail_to_stop = unknown_if(c.has("move")), unknown_if(c.has("stop_fails"))
    can_move_live = UNKNOWN if c.has("mixed_types") else TRUE
    return {
        service_table.WANT_STARTED: c.requested_state[s] == "started",
        service_table.WANT_DISABLED: c.requested_state[s] == "disabled",
        service_table.SUCCEEDED: outcome == "success",
        service_table.START_FAILED: outcome.isin("failed", "wrong_node"),
        service_table.WRONG_NODE: outcome == "wrong_node",
        service_table.FOUND_DOWN: outcome == "down",
        service_table.UNDETERMINED: outcome == "unknown",
        service_table.HELD_ELSEWHERE: ~c.named_holder[s].is_none(),
        service_table.REGISTERED: c.registered[s],
        service_table.RELEASE_OUTDATED: UNKNOWN,
        service_table.ARRIVED: UNKNOWN,
        service_table.FOLLOWED: c.followed[s],
        service_table.FOUND_ELSEWHERE: UNKNOWN,
        service_table.CHANGE_HELD_BACK: UNKNOWN,
        service_table.STOP_FAILED: outcome == "stuck",
        service_table.CLEANUP_FAILED: may_fail_to_stop,
        service_table.FENCE_IF_STUCK: may_fail_to_stop,
        service_table.ANSWERED: outcome.isin(*OUTCOMES),
        service_table.START_RECORDED: UNKNOWN,
        service_table.NODE_ONLINE: fault_episodes.seen_online(c, node),
        service_table.NODE_LOST: fault_episodes.presumed_lost(c, node),
        service_table.NODE_OVERDUE: fault_episodes.presumed_lost(c, node),
        service_table.NODE_OFF: c.some(lambda m: verified_off(c, m, node)),
        service_table.IN_MAINTENANCE: c.node_state[node] == "maintenance",
        MAINTENANCE_REQUESTED: c.maintenance_requested[node],
        service_table.LRM_RESTARTING: c.mode[node] == "restart",
        service_table.LRM_ACTIVE: c.mode[node] == "active",
        service_table.NEW_RELEASE_REQUESTED: c.mode[node].isin(*RELEASE_MODES)
        & (c.generation[node] != c.acknowledged[s]),
        service_table.DISARMING: c.disarm.isin("disarming", "disarmed"),
        SERVICES_MAY_HAVE_MOVED: UNKNOWN,
        service_table.HANDED_OVER: c.handed_over[s],
        service_table.REBALANCE: may_move,
        service_table.BETTER_NODE_FOUND: may_move,
        service_table.MOVE_PAUSED: may_fail_to_stop,
        service_table.LIVE_MIGRATABLE: c.has("live_migration") and can_move_live,
        service_table.STOP_REQUESTED: unknown_if(c.has("stop")),
        service_table.MIGRATE_REQUESTED: may_move,
        service_table.RELOCATE_REQUESTED: may_move,
        service_table.CONFIGURED_ELSEWHERE: may_move,
        FENCED: c.lock[node] == "fencing",
        service_table.MAY_RUN_AT_TARGET: ~c.target[s].is_none(),
        service_table.NODE_FOUND: UNKNOWN,
        service_table.LACKS_ROOM: may_move,
        service_table.BLOCKED_REPORTED: UNKNOWN,
        service_table.STOP_CHOSEN: UNKNOWN,
        service_table.STOP_TRIED: UNKNOWN,
    }


def _node_facts(c: Cluster, n: Expr) -> dict[Fact, Truth]:
    return {
        node_table.ONLINE: fault_episodes.seen_online(c, n),
        node_table.MEMBER: UNKNOWN if c.has("leaving") else TRUE,
        node_table.ABSENCE_TIMEOUT: unknown_if(c.has("leaving")),
        node_table.LRM_MAINTENANCE: c.mode[n] == "maintenance",
        node_table.LRM_LEAVING: c.mode[n].isin("shutdown", "restart"),
        MAINTENANCE_REQUESTED: c.maintenance_requested[n],
        node_table.SERVICES_IN_FENCE: service_in_fence(c, n),
        node_table.BLOCKS_START: unknown_if(c.has("record_stays")),
        FENCED: c.lock[n] == "fencing",
    }


def _disarm_facts(c: Cluster) -> dict[Fact, Truth]:
    return {
        disarm_table.DISARM_COMMAND: unknown_if(c.has("disarm")),
        disarm_table.ARM_COMMAND: unknown_if(c.has("disarm")),
        disarm_table.MOVE_OR_RECOVERY_PENDING: c.some(
            lambda s: c.state[s].isin("fence", "recovery", "migrate", "relocate")
        ),
        disarm_table.ALL_RELEASED: c.every(lambda n: (c.mode[n] == "disarm") & (c.lock[n] == "free")),
    }


# -------------------------------------------------------------------------------------------------------- planning


def list_planned_rows(semantics: TableSemantics, rows: Iterable[Row]) -> list[Row]:
    """Return the rows that can fire, and that change a record or have an action of a mechanism."""

    def has_effect(row: Row) -> bool:
        return changes_record(row) or not semantics.effects.keys().isdisjoint(row.do)

    return [row for row in rows if has_effect(row) and not semantics.is_disabled(row)]


def list_decisions(c: Cluster, plans: Mapping[str, TableSemantics]) -> Iterator[tuple[str, ActionBody]]:
    """Yield name and effect of deciding each row that changes a record."""
    for name, semantics in plans.items():
        for rows in c.model.tables[name].by_state.values():
            fires = row_conditions(semantics, rows)
            for row in list_planned_rows(semantics, rows):
                yield row.id, partial(_decide, semantics, row, fires[row.id])


def _decide(semantics: TableSemantics, row: Row, fires: Expr, c: Cluster, m: Expr) -> None:
    over = semantics.require_state(c, row.state)
    c.when(fires)
    c.plan[m] = row.id
    c.documents_unchanged[m] = c.seen_lock_unchanged[m] = True
    match semantics.params, over:
        case "n", [n]:
            c.plan_node[m] = n
            if node_table.FREE_LOCK in row.do:
                c.when(~service_in_fence(c, n) | c.has("untracked"))
        case "s", [s]:
            c.plan_node[m], c.plan_service[m] = c.node_of[s], s
            if service_table.ACKNOWLEDGE in row.do:
                c.read_generation[m] = c.generation[c.node_of[s]]
            if needs_placement(row):
                c.plan_destination[m] = d = c.symbol("d")
                c.when(_is_valid_destination(c, row, s, d))


def _is_valid_destination(c: Cluster, row: Row, s: Expr, d: Expr) -> Expr:
    if service_table.ASSIGN_FOUND_NODE in row.do:
        return c.node_state[d] == "online"
    if service_table.ADOPT_CONFIGURED_NODE in row.do:
        return is_configured_on(c, s, d) if row.state == "freeze" else TRUE
    return (c.node_state[d] == "online") & (c.node_of[s] != d)


# --------------------------------------------------------------------------------------------------------- writing


def write_plan(c: Cluster, m: Expr, row: Row) -> None:
    c.when(c.plan[m] == row.id)
    if row.id.startswith("service."):
        _write_service(c, row, c.plan_service[m], m)
    elif row.id.startswith("node."):
        n = c.plan_node[m]
        # A node without an entry in the manager status counts as unknown.
        c.node_state[n] = "unknown" if row.target == "removed" else row.target
        if node_table.FREE_LOCK in row.do:
            c.lock[n] = "free"
            c.lock_unchanged[n] = c.lock_untouched[:, n] = False
            invalidate_late_release(c, n)
    else:
        c.disarm = row.target


def perform(c: Cluster, m: Expr, row: Row, actions: Iterable[Action]) -> None:
    """Add what mechanisms do for these actions of a plan. For a service, ``n`` is its node before the row."""
    subjects = {"m": m, "n": c.plan_node[m], "s": c.plan_service[m]}
    letters = {"service": "mns", "node": "mn", "disarm": "m"}[row.id.partition(".")[0]]
    for action in actions:
        c.add_effects(action, {letter: subjects[letter] for letter in letters})


def _write_service(c: Cluster, row: Row, s: Expr, m: Expr) -> None:
    changes_state = row.target != row.state
    c.state[s] = row.target
    if changes_state or service_table.NEW_REQUEST_ID in row.do:
        _renew_request_id(c, s)
    if service_table.ACKNOWLEDGE in row.do:
        c.acknowledged[s] = c.read_generation[m]
    elif changes_state:
        c.acknowledged[s] = 0
    _write_place(c, row, s, m)
    if becomes_new(row):
        _forget_power_off(c, row, s, m)
    if c.has("outside_move"):
        _write_holder(c, row, s, m)
    if c.has("moves_by_hand"):
        _write_handover(c, row, s)
    if c.has("runs_elsewhere") and changes_state and service_table.RECORD_ARRIVAL not in row.do:
        c.arrived[s] = False
    if service_table.WANT_STOP in row.do:
        c.requested_state[s] = "stopped"


def _write_place(c: Cluster, row: Row, s: Expr, m: Expr) -> None:
    if needs_placement(row) and PLACING_ACTIONS.isdisjoint(row.do):
        c.target[s] = c.plan_destination[m]
    elif row.target != row.state and service_table.KEEP_TARGET not in row.do:
        c.target[s] = None
    if (node := _assigned_node(c, row, s, m)) is not None:
        c.node_of[s] = node


def _forget_power_off(c: Cluster, row: Row, s: Expr, m: Expr) -> None:
    """The master forgets the power-off of the service's node now, and any other CRM before it becomes master."""
    assigned = _assigned_node(c, row, s, m)
    node = c.node_of[s] if assigned is None else assigned
    c.lock_untouched[:, :] = lambda k, n: c.lock_untouched[k, n] & (node != n)


def _write_holder(c: Cluster, row: Row, s: Expr, m: Expr) -> None:
    old, node = c.node_of[s], _assigned_node(c, row, s, m)
    if node is not None:
        holder = c.holder[s]
        if row.state == "new":  # a registered service runs only where it is registered
            holder = ite(c.registered[s] & (c.runs[old, s] | has_late_write(c, old, s)), old, holder)
            c.startable_by_hand[s] = False
        c.holder[s] = ite(holder == node, None, holder)
    if service_table.RECORD_RELEASE in row.do and row.state not in {"fence", "recovery"}:
        c.released_early[old, s] = c.registered[s]
    if service_table.ASSIGN_HOLDER in row.do or service_table.RECORD_FOLLOWED in row.do:
        c.followed[s] = True
    elif row.target != row.state or node is not None:
        c.followed[s] = False


def _renew_request_id(c: Cluster, s: Expr) -> None:
    """Give the record a new request id: earlier jobs, workers and outcomes are no longer current."""
    c.published_outcome[s] = "none"
    if c.has("outside_move"):
        c.named_holder[s] = None
    if c.has("runs_elsewhere"):
        c.searched[:, s] = False
    c.worker_current[:, s] = False
    c.outcome[:, s] = "none"
    c.job_current[:, s] = False


def invalidate_late_release(c: Cluster, n: Expr) -> None:
    """Note that the node's lock is no longer as a late request to release it expects."""
    c.late_valid[n] = c.late_valid[n] & (c.late_request[n] != "release")


def is_configured_on(c: Cluster, s: Expr, n: Expr) -> Expr:
    """Whether the configuration of a service that was handed over names this node."""
    return ite(c.moved_to[s].is_none(), c.node_of[s] == n, c.moved_to[s] == n)


def _write_handover(c: Cluster, row: Row, s: Expr) -> None:
    if service_table.RECORD_HANDOVER in row.do:
        c.handed_over[s] = True
    elif row.state == "freeze" and row.target != "freeze":
        c.handed_over[s] = False
        c.moved_to[s] = None


def _assigned_node(c: Cluster, row: Row, s: Expr, m: Expr) -> Expr | None:
    """Return the node to which the row assigns the service; None if the row has no such action."""
    if service_table.ASSIGN_TARGET_NODE in row.do:
        return ite(c.target[s].is_none(), c.node_of[s], c.target[s])
    if service_table.ASSIGN_HOLDER in row.do:
        return ite(c.named_holder[s].is_none(), c.node_of[s], c.named_holder[s])
    return None if PLACING_ACTIONS.isdisjoint(row.do) else c.plan_destination[m]


def relies_on_lock(c: Cluster, m: Expr, n: Expr) -> Expr:
    """Whether a master's plan depends on a node's lock as it was read: to take it, or as evidence of the node's end."""
    ended = (c.lock[n] == "fencing") | _plans_on_power_off(c, m)
    return (c.plan_node[m] == n) & ((c.crm[m] == "master.fencing") | ended)


def _plans_on_power_off(c: Cluster, m: Expr) -> Expr:
    return c.plan[m].isin(*c.model.list_rows_with(service_table.NODE_OFF))


def verified_off(c: Cluster, m: Expr, n: Expr) -> Expr:
    """Whether a master has verified that the node is off, and the node's lock has not been written since."""
    return (c.power_off[m, n] == "verified") & c.lock_untouched[m, n]


def becomes_new(row: Row) -> bool:
    """Whether the row makes a service new, or assigns a new one to another node."""
    return row.target == "new" and (row.state != "new" or not NODE_CHANGING_ACTIONS.isdisjoint(row.do))


def may_rely_on_power_off(c: Cluster, n: Expr) -> Expr:
    """Whether a master has evidence that the node was off, or is about to write what follows from that."""

    def is_planned(m: Expr) -> Expr:
        return _plans_on_power_off(c, m) & (c.plan_node[m] == n) & c.seen_lock_unchanged[m]

    return c.some(lambda m: verified_off(c, m, n) | is_planned(m))


def needs_placement(row: Row) -> bool:
    """Whether this row needs a node chosen by placement or by a command to move."""
    return not PLACEMENT_ACTIONS.isdisjoint(row.do) and service_table.WANT_STOP not in row.do


def changes_record(row: Row) -> bool:
    """Whether writing this row changes anything that the model tracks."""
    return row.target != row.state or not WRITING_ACTIONS.isdisjoint(row.do)


WRITING_ACTIONS = frozenset[Action](
    {
        service_table.SET_TARGET,
        *NODE_CHANGING_ACTIONS,
        service_table.ASSIGN_HOLDER,
        service_table.NEW_REQUEST_ID,
        service_table.ACKNOWLEDGE,
        service_table.RECORD_HANDOVER,
        service_table.RECORD_ARRIVAL,
        service_table.RECORD_FOLLOWED,
        service_table.RECORD_RELEASE,
        service_table.TAKE_COMMAND,
        service_table.WANT_STOP,
        node_table.FREE_LOCK,
        disarm_table.SET_REQUEST,
        disarm_table.DROP_REQUEST,
    }
)
"""Actions that change a record even if its state stays the same."""
