"""Calls to the watchdog multiplexer that time out, and take effect later or never.

The multiplexer handles the calls of one connection in order, so an answered call leaves no earlier one open. The model
keeps only the last deadline that is on its way: an earlier one arrives before the next call, which the LRM cannot tell
from a later arrival. A deadline of a second client can only cause a reset, so a crash stands for it.
Without the event ``late_watchdog_calls`` there are no such calls.
"""

from __future__ import annotations

from hacore.core.protocol.tables.lrm_table import (
    CLOSE_WATCHDOG,
    EXTEND_DEADLINE,
    KEEP_ALIVE,
    OPEN_WATCHDOG,
    RESUME_WATCHDOG,
)
from model_check.language.expr import TIMER_OFF, Expr, is_ahead
from model_check.models import leases
from model_check.models.fields import Cluster
from model_check.models.meaning import NODE_ENDS, Meaning

LATE_CALLS = Meaning("Calls to the watchdog multiplexer can take effect late.", only_with="late_watchdog_calls")
LATE_CALLS.timer("late_deadline", "n", "The deadline of a call that has timed out.", "watchdog_s")
LATE_CALLS.flag("late_close", "n", "A call that has timed out may still close the watchdog.")


@LATE_CALLS.on(OPEN_WATCHDOG, RESUME_WATCHDOG, KEEP_ALIVE, EXTEND_DEADLINE, CLOSE_WATCHDOG, NODE_ENDS)
def forget(c: Cluster, n: Expr) -> None:
    """The multiplexer has answered a later call, or has ended with its node."""
    c.late_deadline[n] = TIMER_OFF
    c.late_close[n] = False


@LATE_CALLS.on(KEEP_ALIVE, outcome="(timed out)")
def time_out_keep_alive(c: Cluster, n: Expr) -> None:
    c.when(is_ahead(c.next_deadline[n]))
    c.late_deadline[n] = c.next_deadline[n]
    c.watchdog_accepted[n] = False


@LATE_CALLS.on(EXTEND_DEADLINE, outcome="(timed out)")
def time_out_extension(c: Cluster, n: Expr) -> None:
    c.when(is_ahead(c.asked_deadline[n]))
    c.late_deadline[n] = c.asked_deadline[n]
    c.watchdog_accepted[n] = False
    leases.on_extension_timed_out(c, n)


@LATE_CALLS.on(CLOSE_WATCHDOG, outcome="(timed out)")
def time_out_close(c: Cluster, n: Expr) -> None:
    """Disconnect, and continue as if the watchdog were closed."""
    c.when(c.armed[n])
    c.orphaned[n] = c.late_close[n] = True
    if c.has("lease_extension"):
        leases.forget(c, n)


@LATE_CALLS.event()
def late_open_arrives(c: Cluster, n: Expr) -> None:
    """After the timeout, the LRM has sent a close and has disconnected. This deadline is the latest one."""
    c.when(~c.armed[n])
    c.armed[n] = c.orphaned[n] = c.late_close[n] = True
    c.reset_at[n] = c.reset_after(n, c.new_deadline(n))


@LATE_CALLS.event()
def late_deadline_arrives(c: Cluster, n: Expr) -> None:
    c.when(is_ahead(c.late_deadline[n]), c.is_deadline_ahead(n))
    c.reset_at[n] = c.reset_after(n, c.late_deadline[n])
    c.late_deadline[n] = TIMER_OFF


@LATE_CALLS.event()
def late_close_arrives(c: Cluster, n: Expr) -> None:
    c.when(c.late_close[n], c.is_deadline_ahead(n))
    c.armed[n] = c.orphaned[n] = False
    c.reset_at[n] = TIMER_OFF
    forget(c, n)
