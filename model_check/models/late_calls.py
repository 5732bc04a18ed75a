"""Calls to the watchdog multiplexer that time out, and take effect later or never.

The multiplexer handles the calls of one connection in order, so an answered call leaves no earlier one open. The model
keeps only the last deadline that is on its way: an earlier one arrives before the next call, which the LRM cannot tell
from a later arrival. A deadline of a second client can only cause a reset, so a crash stands for it.
Without the event ``late_watchdog_calls`` there are no such calls.
"""

from __future__ import annotations

from model_check.language.expr import TIMER_OFF, Expr, is_ahead
from model_check.models.fields import Cluster, ClusterModel


def forget(c: Cluster, n: Expr) -> None:
    """The multiplexer has answered a later call, or has ended with its node."""
    if c.has("late_watchdog_calls"):
        c.late_deadline[n] = TIMER_OFF
        c.late_close[n] = False


def add_actions(model: ClusterModel) -> None:
    @model.event_if("late_watchdog_calls")
    def late_open_arrives(c: Cluster, n: Expr) -> None:
        """After the timeout, the LRM has sent a close and has disconnected. This deadline is the latest one."""
        c.when(~c.armed[n])
        c.armed[n] = c.orphaned[n] = c.late_close[n] = True
        c.reset_at[n] = c.reset_after(n, c.new_deadline(n))

    @model.event_if("late_watchdog_calls")
    def late_deadline_arrives(c: Cluster, n: Expr) -> None:
        c.when(is_ahead(c.late_deadline[n]), c.is_deadline_ahead(n))
        c.reset_at[n] = c.reset_after(n, c.late_deadline[n])
        c.late_deadline[n] = TIMER_OFF

    @model.event_if("late_watchdog_calls")
    def late_close_arrives(c: Cluster, n: Expr) -> None:
        c.when(c.late_close[n], c.is_deadline_ahead(n))
        c.armed[n] = c.orphaned[n] = False
        c.reset_at[n] = TIMER_OFF
        forget(c, n)
