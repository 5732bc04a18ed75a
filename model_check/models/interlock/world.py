"""The steps of the interlock's model that are in no table: permits, the service, operators, faults and time."""

from __future__ import annotations

from model_check.language.expr import TRUE, Expr, implies, is_ahead, outlasts
from model_check.models.interlock.config import Event, Weakness
from model_check.models.interlock.fields import (
    Interlock,
    InterlockModel,
    allow_nothing,
    close_watchdog,
    drop_writes,
    forget_lock,
    has_predecessor_ended,
    is_in_use,
)


def add_world(model: InterlockModel) -> None:
    """Add all steps of this module."""
    for event in (
        *(start_gets_permit, permit_ends, orphan_ends, service_starts, service_stops, writes_are_flushed),
        *(end_is_verified, move_gets_permit, move_fails, move_succeeds),
        *(service_is_unmanaged, service_is_started_by_hand, service_is_managed),
        *(process_ends, node_boots, node_is_powered_off),
    ):
        model.event(event)
    model.add_action("world.time_passes", time_passes, passes_time=True)


# -------------------------------------------------------------------------------------------------------- the service


def start_gets_permit(c: Interlock, n: Expr) -> None:
    c.when(c.may_start[n])
    c.permit[n] = True
    c.ended[n] = False


def permit_ends(c: Interlock, n: Expr) -> None:
    c.when(c.permit[n])
    c.permit[n] = False


def orphan_ends(c: Interlock, n: Expr) -> None:
    c.when(c.orphan[n])
    c.orphan[n] = False


def service_starts(c: Interlock, n: Expr) -> None:
    c.when(c.permit[n] | c.orphan[n])
    c.running[n] = True


def service_stops(c: Interlock, n: Expr) -> None:
    c.when(c.has(Event.STOP, n), c.running[n])
    c.running[n] = False
    c.unflushed[n] = c.has(Event.WRITES, n)


def writes_are_flushed(c: Interlock, n: Expr) -> None:
    c.when(c.unflushed[n])
    c.unflushed[n] = False


def end_is_verified(c: Interlock, n: Expr) -> None:
    """The revocation of the permits and the flush are earlier steps."""
    c.when(c.has(Event.STOP, n), c.stored.has_node, c.home == n, ~c.lease[n].isin("unknown", "killing"))
    c.when(has_predecessor_ended(c, n), ~c.permit[n], c.moving[n].is_none(), ~c.running[n])
    c.when(~c.unflushed[n] | c.lacks_rule(Weakness.UNFLUSHED_END))
    c.ended[n] = True


def move_gets_permit(c: Interlock, n: Expr, k: Expr) -> None:
    c.when(c.may_move[n] == k, has_predecessor_ended(c, n))
    c.when(~c.permit[n] | c.lacks_rule(Weakness.MOVE_WITH_START_PERMIT))
    c.moving[n] = k
    c.ended[n] = False


def move_fails(c: Interlock, n: Expr) -> None:
    c.when(~c.moving[n].is_none())
    c.moving[n] = None


def move_succeeds(c: Interlock, n: Expr, k: Expr) -> None:
    c.when(c.moving[n] == k, k != n, c.running[n], ~c.unflushed[n], ~c.stray_writes[n])
    c.running[:] = lambda node: (node == k) | (c.running[node] & (node != n))
    c.moving[n] = None
    c.delivered = c.stored.has_node


# ---------------------------------------------------------------------------------------------------------- operators


def _is_nowhere_else(c: Interlock, n: Expr) -> Expr:
    return c.every(lambda k: implies(k != n, ~is_in_use(c, k)))


def _change_configuration(c: Interlock, *, is_managed: bool) -> None:
    c.when(c.has(Event.OPERATOR))
    c.managed = is_managed
    drop_writes(c, lambda _: TRUE)


def service_is_unmanaged(c: Interlock) -> None:
    _change_configuration(c, is_managed=False)


def service_is_started_by_hand(c: Interlock, n: Expr) -> None:
    c.when(~c.managed, (c.owner == "absent") | c.lacks_rule(Weakness.EARLY_START_BY_HAND), _is_nowhere_else(c, n))
    c.running[n] = True


def service_is_managed(c: Interlock, n: Expr) -> None:
    """While the service has a record, its configuration may name any node."""
    c.when(implies(c.owner == "absent", _is_nowhere_else(c, n) & c.moving[n].is_none()))
    _change_configuration(c, is_managed=True)
    c.configured = n


# ---------------------------------------------------------------------------------------------------- faults and time


def _lose_memory(c: Interlock, n: Expr) -> None:
    c.lease[n] = "unknown"
    c.call[n] = "none"
    c.view[n] = "unread"
    c.at_risk[n] = False
    c.ended[n] = False
    c.permit[n] = False
    allow_nothing(c, n)
    forget_lock(c, n)


def _boot(c: Interlock, n: Expr) -> None:
    _lose_memory(c, n)
    close_watchdog(c, n)
    c.running[n] = False
    c.orphan[n] = False
    c.moving[n] = None
    c.unflushed[n] = False
    c.stray_writes[n] = False


def process_ends(c: Interlock, n: Expr) -> None:
    c.when(c.has(Event.RESTART, n))
    _lose_memory(c, n)
    c.orphan[n] = c.orphan[n] | c.permit[n]


def node_boots(c: Interlock, n: Expr) -> None:
    """The node crashes, or its watchdog resets it."""
    is_overdue = c.watchdog_open[n] & ~(is_ahead(c.ends_at[n], c.model.reset_s) & outlasts(c.ends_at[n]))
    c.when(c.has(Event.CRASH, n) | (is_overdue & c.has(Event.TIME)))
    _boot(c, n)


def node_is_powered_off(c: Interlock, n: Expr) -> None:
    c.when(c.has(Event.POWER_OFF, n))
    _boot(c, n)
    c.was_off[n] = True
    c.owner_off = c.owner_off | (c.stored.has_node & (c.home == n))


def time_passes(c: Interlock) -> None:
    c.when(c.has(Event.TIME), c.every(lambda n: implies(c.watchdog_open[n], outlasts(c.ends_at[n]))))
