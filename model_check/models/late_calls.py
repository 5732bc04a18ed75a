"""Calls to the watchdog multiplexer that time out, and take effect later or never.

The multiplexer handles the calls of one connection in order, so an answered call leaves no earlier one open. The model
keeps only the last deadline that is on its way: an earlier one arrives before the next call, which the LRM cannot tell
from a later arrival. A deadline of a second client can only cause a reset, so a crash stands for it.
"""

from __future__ import annotations

from dataclasses import dataclass

from model_check.language.model import TIMER_OFF, Context, Expr, Model, is_ahead
from model_check.models.configs import ModelConfig
from model_check.models.fields import Dimensions


@dataclass(frozen=True)
class LateCalls:
    """The effects of such calls. Without the event ``late_watchdog_calls`` there are none."""

    dims: Dimensions
    config: ModelConfig

    @property
    def is_enabled(self) -> bool:
        return self.config.has("late_watchdog_calls")

    def forget(self, c: Context, n: Expr) -> None:
        """The multiplexer has answered a later call, or has ended with its node."""
        if self.is_enabled:
            c.late_deadline[n] = TIMER_OFF
            c.late_close[n] = False

    def add_actions(self, model: Model) -> None:
        dims = self.dims

        def open_arrives(c: Context, n: Expr) -> None:
            """After the timeout, the LRM has sent a close and has disconnected. This deadline is the latest one."""
            c.when(~c.armed[n])
            c.armed[n] = c.orphaned[n] = c.late_close[n] = True
            c.reset_at[n] = dims.reset_after(c, n, dims.new_deadline(c, n))

        def deadline_arrives(c: Context, n: Expr) -> None:
            c.when(is_ahead(c.late_deadline[n]), dims.is_deadline_ahead(c, n))
            c.reset_at[n] = dims.reset_after(c, n, c.late_deadline[n])
            c.late_deadline[n] = TIMER_OFF

        def close_arrives(c: Context, n: Expr) -> None:
            c.when(c.late_close[n], dims.is_deadline_ahead(c, n))
            c.armed[n] = c.orphaned[n] = False
            c.reset_at[n] = TIMER_OFF
            self.forget(c, n)

        if self.is_enabled:
            model.add_action("world.late_open_arrives", open_arrives, {"n": dims.node})
            model.add_action("world.late_deadline_arrives", deadline_arrives, {"n": dims.node})
            model.add_action("world.late_close_arrives", close_arrives, {"n": dims.node})
