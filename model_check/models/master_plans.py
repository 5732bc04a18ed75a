"""The meaning of the service, node and disarm tables: what a master decides about a record, and what it writes.

A plan is the row that a master has decided for one record and not yet written. Deciding and writing are two steps, with
a pause of any length between them. A real transaction writes the changes of all records at once. The model writes them
one by one in any order that the tables allow, which only adds states. One order is enforced, because the transaction
guarantees it: a node's fencing lock is freed only after the services that depend on it have left state ``fence``.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from itertools import filterfalse

from hacore.core.protocol.table import Action, Fact, Row, Table
from hacore.core.protocol.tables import (
    FENCED,
    MAINTENANCE_REQUESTED,
    SERVICES_MAY_HAVE_MOVED,
    disarm_table,
    node_table,
    service_table,
)
from model_check.language.model import FALSE, TRUE, Context, Domain, Expr, every, ite, some
from model_check.models.configs import ModelConfig
from model_check.models.fault_episodes import FaultEpisodes
from model_check.models.fields import OUTCOMES, RELEASE_MODES, Dimensions, service_in_fence
from model_check.models.rows import UNKNOWN, Effect, TableSemantics, Truth, row_conditions, state_expr

PLACEMENT_ACTIONS = (
    service_table.SET_TARGET,
    service_table.TAKE_COMMAND,
    service_table.ASSIGN_FOUND_NODE,
    service_table.ADOPT_CONFIGURED_NODE,
)
"""Actions that need a node chosen by placement or by a command to move."""
NODE_OFF_ROWS = tuple(row.id for row in service_table.SERVICE.rows if service_table.NODE_OFF in row.guard.facts())
_ASSIGNING_ACTIONS = {
    service_table.ASSIGN_TARGET_NODE,
    service_table.ASSIGN_FOUND_NODE,
    service_table.ADOPT_CONFIGURED_NODE,
}
UNGUARDED_ARRIVAL_ROWS = tuple(
    row.id for row in service_table.SERVICE.rows if row.target != "new" and not _ASSIGNING_ACTIONS.isdisjoint(row.do)
)
"""Rows that assign a service to a node without waiting for the answer of that node's LRM."""


class MasterPlans:
    """The decisions and writes of masters."""

    def __init__(
        self, dims: Dimensions, config: ModelConfig, episodes: FaultEpisodes, tables: Mapping[str, Table]
    ) -> None:
        self.dims, self.config, self.episodes, self.tables = dims, config, episodes, tables
        self.semantics = {
            "service": TableSemantics(
                "service",
                "state",
                {"s": dims.service},
                self._service_facts(),
                call_conditions=_always_answered,
                false_facts=config.false_facts,
            ),
            "node": TableSemantics(
                "node", "node_state", {"n": dims.node}, self._node_facts(), call_conditions=_always_answered
            ),
            "disarm": TableSemantics("disarm", "disarm", {}, self._disarm_facts(), call_conditions=_always_answered),
        }

    # ------------------------------------------------------------------------------------------------------ facts

    def _if_allowed(self, event: str, truth: Truth = UNKNOWN) -> Callable[..., Truth]:
        return lambda *_, **__: truth if self.config.has(event) else FALSE

    def _service_facts(self) -> dict[Fact, Callable[..., Truth]]:
        def mode(c: Context, s: Expr, *modes: str) -> Expr:
            return c.mode[c.node_of[s]].isin(*modes)

        def requests_release_again(c: Context, s: Expr) -> Expr:
            return mode(c, s, *RELEASE_MODES) & ~(c.generation[c.node_of[s]] == c.acknowledged[s])

        can_move_live = UNKNOWN if self.config.has("mixed_types") else TRUE
        return {
            service_table.WANT_STARTED: lambda c, s: c.requested_state[s] == "started",
            service_table.WANT_DISABLED: lambda c, s: c.requested_state[s] == "disabled",
            service_table.SUCCEEDED: _is_answered_with("success"),
            service_table.START_FAILED: _is_answered_with("failed", "wrong_node"),
            service_table.WRONG_NODE: _is_answered_with("wrong_node"),
            service_table.FOUND_DOWN: _is_answered_with("down"),
            service_table.UNDETERMINED: _is_answered_with("unknown"),
            service_table.HELD_ELSEWHERE: lambda c, s: ~c.named_holder[s].is_none(),
            service_table.REGISTERED: lambda c, s: c.registered[s],
            service_table.RELEASE_OUTDATED: lambda c, s: UNKNOWN,
            service_table.ARRIVED: lambda c, s: UNKNOWN,
            service_table.FOLLOWED: lambda c, s: c.followed[s],
            # The model has no search for new services on other nodes, so these facts may have any value.
            service_table.RUNS_NOWHERE_ELSE: lambda c, s: UNKNOWN,
            service_table.FOUND_ELSEWHERE: lambda c, s: UNKNOWN,
            service_table.CHANGE_HELD_BACK: lambda c, s: UNKNOWN,
            service_table.STOP_FAILED: _is_answered_with("stuck"),
            service_table.CLEANUP_FAILED: self._if_allowed("stop_fails"),
            service_table.FENCE_IF_STUCK: self._if_allowed("stop_fails"),
            service_table.ANSWERED: _is_answered_with(*OUTCOMES),
            service_table.START_RECORDED: lambda c, s: UNKNOWN,
            service_table.NODE_ONLINE: lambda c, s: self.episodes.seen_online(c, c.node_of[s]),
            service_table.NODE_LOST: lambda c, s: self.episodes.presumed_lost(c, c.node_of[s]),
            service_table.NODE_OVERDUE: lambda c, s: self.episodes.presumed_lost(c, c.node_of[s]),
            service_table.NODE_OFF: lambda c, s: some(self.dims.manager, lambda m: verified_off(c, m, c.node_of[s])),
            service_table.IN_MAINTENANCE: lambda c, s: c.node_state[c.node_of[s]] == "maintenance",
            MAINTENANCE_REQUESTED: lambda c, s: c.maintenance_requested[c.node_of[s]],
            service_table.LRM_RESTARTING: lambda c, s: mode(c, s, "restart"),
            service_table.LRM_ACTIVE: lambda c, s: mode(c, s, "active"),
            service_table.NEW_RELEASE_REQUESTED: requests_release_again,
            service_table.DISARMING: lambda c, s: c.disarm.isin("disarming", "disarmed"),
            SERVICES_MAY_HAVE_MOVED: lambda c, s: UNKNOWN,
            service_table.HANDED_OVER: lambda c, s: c.handed_over[s],
            service_table.REBALANCE: self._if_allowed("move"),
            service_table.BETTER_NODE_FOUND: self._if_allowed("move"),
            service_table.MOVE_PAUSED: self._if_allowed("stop_fails"),
            service_table.LIVE_MIGRATABLE: self._if_allowed("live_migration", can_move_live),
            service_table.STOP_REQUESTED: self._if_allowed("stop"),
            service_table.MIGRATE_REQUESTED: self._if_allowed("move"),
            service_table.RELOCATE_REQUESTED: self._if_allowed("move"),
            service_table.CONFIGURED_ELSEWHERE: self._if_allowed("move"),
            FENCED: lambda c, s: c.lock[c.node_of[s]] == "fencing",
            service_table.MAY_RUN_AT_TARGET: lambda c, s: ~c.target[s].is_none(),
            service_table.NODE_FOUND: lambda c, s: UNKNOWN,
            service_table.LACKS_ROOM: self._if_allowed("move"),
            service_table.BLOCKED_REPORTED: lambda c, s: UNKNOWN,
            service_table.STOP_CHOSEN: lambda c, s: UNKNOWN,
            service_table.STOP_TRIED: lambda c, s: UNKNOWN,
        }

    def _node_facts(self) -> dict[Fact, Callable[..., Truth]]:
        return {
            node_table.ONLINE: self.episodes.seen_online,
            node_table.MEMBER: lambda c, n: UNKNOWN if self.config.has("leaving") else TRUE,
            node_table.ABSENCE_TIMEOUT: self._if_allowed("leaving"),
            node_table.LRM_MAINTENANCE: lambda c, n: c.mode[n] == "maintenance",
            node_table.LRM_LEAVING: lambda c, n: c.mode[n].isin("shutdown", "restart"),
            MAINTENANCE_REQUESTED: lambda c, n: c.maintenance_requested[n],
            node_table.SERVICES_IN_FENCE: lambda c, n: service_in_fence(c, self.dims, n),
            FENCED: lambda c, n: c.lock[n] == "fencing",
        }

    def _disarm_facts(self) -> dict[Fact, Callable[..., Truth]]:
        def is_pending(c: Context) -> Expr:
            return some(self.dims.service, lambda s: c.state[s].isin("fence", "recovery", "migrate", "relocate"))

        return {
            disarm_table.DISARM_COMMAND: self._if_allowed("disarm"),
            disarm_table.ARM_COMMAND: self._if_allowed("disarm"),
            disarm_table.MOVE_OR_RECOVERY_PENDING: is_pending,
            disarm_table.ALL_RELEASED: lambda c: every(
                self.dims.node, lambda n: (c.mode[n] == "disarm") & (c.lock[n] == "free")
            ),
        }

    # ---------------------------------------------------------------------------------------------------- planning

    def iter_plans(self, c: Context) -> Iterator[tuple[str, Mapping[str, Domain], Effect]]:
        """Yield name, parameters and effect of deciding each row that changes a record. ``m`` is the master."""
        for semantics in self.semantics.values():
            for rows in self.tables[semantics.table].by_state.values():
                fires = row_conditions(semantics, rows, c)
                for row in filterfalse(semantics.is_disabled, filter(changes_record, rows)):
                    extra = {"d": self.dims.node} if needs_placement(row) else {}
                    yield row.id, {**semantics.params, **extra}, self._build_plan(semantics, row, fires[row.id])

    def _build_plan(self, semantics: TableSemantics, row: Row, fires: Expr) -> Effect:
        def decide(c: Context, m: Expr, **given: Expr) -> None:
            c.when(state_expr(c, semantics, {key: given[key] for key in semantics.params}) == row.state, fires)
            c.plan[m] = row.id
            c.documents_unchanged[m] = True
            c.seen_lock_unchanged[m] = True
            self._note_plan(c, m, row, given)

        return decide

    def _note_plan(self, c: Context, m: Expr, row: Row, given: Mapping[str, Expr]) -> None:
        concerned = given.get("n", c.node_of[given["s"]] if "s" in given else None)
        if concerned is not None:
            c.plan_node[m] = concerned
        if "s" in given:
            c.plan_service[m] = given["s"]
        if "d" in given:
            c.when(self._is_valid_destination(c, row, given))
            c.plan_destination[m] = given["d"]
        if service_table.ACKNOWLEDGE in row.do:
            c.read_generation[m] = c.generation[c.node_of[given["s"]]]
        if node_table.FREE_LOCK in row.do:
            c.when(~service_in_fence(c, self.dims, given["n"]))

    def _is_valid_destination(self, c: Context, row: Row, given: Mapping[str, Expr]) -> Expr:
        if service_table.ASSIGN_FOUND_NODE in row.do:
            return c.node_state[given["d"]] == "online"
        if service_table.ADOPT_CONFIGURED_NODE in row.do:
            return is_configured_on(c, given["s"], given["d"]) if row.state == "freeze" else TRUE
        return (c.node_state[given["d"]] == "online") & ~(c.node_of[given["s"]] == given["d"])

    # ----------------------------------------------------------------------------------------------------- writing

    def iter_writes(self) -> Iterator[tuple[str, Effect]]:
        """Yield name and effect of writing each row that may be planned. ``m`` is the master."""
        for name, semantics in self.semantics.items():
            for row in filterfalse(semantics.is_disabled, filter(changes_record, self.tables[name].rows)):
                yield row.id, self._build_write(name, row)

    def _build_write(self, table: str, row: Row) -> Effect:
        def write(c: Context, m: Expr) -> None:
            c.when(c.plan[m] == row.id)
            if table == "service":
                self._write_service(c, row, c.plan_service[m], m)
            elif table == "node":
                # A node without an entry in the manager status counts as unknown.
                c.node_state[c.plan_node[m]] = "unknown" if row.target == "removed" else row.target
                if node_table.FREE_LOCK in row.do:
                    self._free_lock(c, m)
            else:
                c.disarm = row.target

        return write

    def _write_service(self, c: Context, row: Row, s: Expr, m: Expr) -> None:
        changes_state = row.target != row.state
        c.state[s] = row.target
        if changes_state or service_table.NEW_REQUEST_ID in row.do:
            self._renew_request_id(c, s)
        if service_table.ACKNOWLEDGE in row.do:
            c.acknowledged[s] = c.read_generation[m]
        elif changes_state:
            c.acknowledged[s] = 0
        self._write_place(c, row, s, m)
        if self.config.has("outside_move"):
            self._write_holder(c, row, s, m)
        if self.config.has("moves_by_hand"):
            _write_handover(c, row, s)
        if service_table.WANT_STOP in row.do:
            c.requested_state[s] = "stopped"

    def _write_place(self, c: Context, row: Row, s: Expr, m: Expr) -> None:
        if needs_placement(row) and not set(row.do) & {
            service_table.ASSIGN_FOUND_NODE,
            service_table.ADOPT_CONFIGURED_NODE,
        }:
            c.target[s] = c.plan_destination[m]
        elif row.target != row.state and service_table.KEEP_TARGET not in row.do:
            c.target[s] = None
        if (node := _assigned_node(c, row, s, c.plan_destination[m])) is not None:
            c.node_of[s] = node

    def _write_holder(self, c: Context, row: Row, s: Expr, m: Expr) -> None:
        old, node = c.node_of[s], _assigned_node(c, row, s, c.plan_destination[m])
        if node is not None:
            holder = c.holder[s]
            if row.state == "new":  # a registered service runs only where it is registered
                holder = ite(c.registered[s] & (c.runs[old, s] | c.pending_write[old, s]), old, holder)
                c.startable_by_hand[s] = False
            c.holder[s] = ite(holder == node, None, holder)
        if service_table.RECORD_RELEASE in row.do and row.state not in {"fence", "recovery"}:
            c.released_early[old, s] = c.registered[s]
        if service_table.ASSIGN_HOLDER in row.do or service_table.RECORD_FOLLOWED in row.do:
            c.followed[s] = True
            # The master forgets the holder's power-off now, and any other CRM before it becomes master.
            found = c.named_holder[s] if service_table.ASSIGN_HOLDER in row.do else c.plan_destination[m]
            c.lock_untouched[:, :] = lambda k, n: c.lock_untouched[k, n] & (found != n)
        elif row.target != row.state or node is not None:
            c.followed[s] = False

    def _renew_request_id(self, c: Context, s: Expr) -> None:
        """Give the record a new request id: earlier jobs, workers and outcomes are no longer current."""
        c.published_outcome[s] = "none"
        if self.config.has("outside_move"):
            c.named_holder[s] = None
        c.worker_current[:, s] = False
        c.outcome[:, s] = "none"
        c.job_current[:, s] = False

    def _free_lock(self, c: Context, m: Expr) -> None:
        c.lock[c.plan_node[m]] = "free"
        c.lock_unchanged[c.plan_node[m]] = False
        c.lock_untouched[:, c.plan_node[m]] = False
        c.late_valid[c.plan_node[m]] = c.late_valid[c.plan_node[m]] & (c.late_request[c.plan_node[m]] != "release")


def _is_answered_with(*outcomes: str) -> Callable[..., Truth]:
    return lambda c, s: c.published_outcome[s].isin(*outcomes)


def is_configured_on(c: Context, s: Expr, n: Expr) -> Expr:
    """Whether the configuration of a service that was handed over names this node."""
    return ite(c.moved_to[s].is_none(), c.node_of[s] == n, c.moved_to[s] == n)


def _write_handover(c: Context, row: Row, s: Expr) -> None:
    if service_table.RECORD_HANDOVER in row.do:
        c.handed_over[s] = True
    elif row.state == "freeze" and row.target != "freeze":
        c.handed_over[s] = False
        c.moved_to[s] = None


def _assigned_node(c: Context, row: Row, s: Expr, destination: Expr | None) -> Expr | None:
    """Return the node to which the row assigns the service; None if the row has no such action."""
    if service_table.ASSIGN_TARGET_NODE in row.do:
        return ite(c.target[s].is_none(), c.node_of[s], c.target[s])
    if service_table.ASSIGN_HOLDER in row.do:
        return ite(c.named_holder[s].is_none(), c.node_of[s], c.named_holder[s])
    if service_table.ASSIGN_FOUND_NODE in row.do or service_table.ADOPT_CONFIGURED_NODE in row.do:
        return destination
    return None


def relies_on_lock(c: Context, m: Expr, n: Expr) -> Expr:
    """Whether a master's plan depends on a node's lock as it was read: to take it, or as evidence of the node's end."""
    ended = (c.lock[n] == "fencing") | c.plan[m].isin(*NODE_OFF_ROWS)
    return (c.plan_node[m] == n) & ((c.crm[m] == "master.fencing") | ended)


def verified_off(c: Context, m: Expr, n: Expr) -> Expr:
    """Whether a master has verified that the node is off, and the node's lock has not been written since."""
    return (c.power_off[m, n] == "verified") & c.lock_untouched[m, n]


def _always_answered(*_: object, **__: object) -> tuple[Expr, Expr]:
    """A master decides only after its reads have succeeded."""
    return TRUE, FALSE


def needs_placement(row: Row) -> bool:
    """Whether this row needs a node chosen by placement or by a command to move."""
    return bool(set(row.do) & set(PLACEMENT_ACTIONS)) and service_table.WANT_STOP not in row.do


def changes_record(row: Row) -> bool:
    """Whether writing this row changes anything that the model tracks."""
    return row.target != row.state or not WRITING_ACTIONS.isdisjoint(row.do)


WRITING_ACTIONS = frozenset[Action](
    {
        service_table.SET_TARGET,
        service_table.ASSIGN_TARGET_NODE,
        service_table.ASSIGN_HOLDER,
        service_table.ASSIGN_FOUND_NODE,
        service_table.ADOPT_CONFIGURED_NODE,
        service_table.NEW_REQUEST_ID,
        service_table.ACKNOWLEDGE,
        service_table.RECORD_HANDOVER,
        service_table.WANT_STOP,
        node_table.FREE_LOCK,
        disarm_table.SET_REQUEST,
        disarm_table.DROP_REQUEST,
    }
)
"""Actions that change a record even if its state stays the same."""
