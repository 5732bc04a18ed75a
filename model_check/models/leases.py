"""Lease extension in the cluster model: the peers of a lock, their counts, requests and agreements.

Each CRM has its own count for each lock (``count_end``), and a master may take a lock when the count of one listed CRM
has ended. No daemon reads ``lock_expiry`` then: it records for the proof until when the lock is safe.

A request may reach a CRM at any time, so requests are delayed, repeated and lost. An LRM may overlook any agreement for
any time, so replies are delayed and lost. Nodes join and leave at any time. Without the event ``lease_extension`` all
fields of this module are constant.

Two more rules let a lock expire for a master that it does not list, without a report of a listed CRM: the end of its
grace period (:mod:`hacore.core.protocol.locks`), and the report that a takeover writes.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from hacore.core.protocol.tables import crm_table
from model_check.language.model import (
    BOOL,
    TIMER_OFF,
    Context,
    Expr,
    Field,
    Model,
    Ref,
    Timer,
    every,
    has_passed,
    is_no_later,
    ite,
)
from model_check.models.configs import ModelConfig
from model_check.models.fields import Dimensions
from model_check.models.master_plans import verified_off

ANSWERING_STATES = tuple(row.state for row in crm_table.CRM.rows if crm_table.AGREE in row.do)
"""The states in which a CRM collects requests."""


@dataclass(frozen=True)
class Leases:
    """Fields, conditions and effects of lease extension."""

    dims: Dimensions
    config: ModelConfig

    @property
    def is_enabled(self) -> bool:
        return self.config.has("lease_extension")

    @property
    def has_grace_periods(self) -> bool:
        return self.config.has("grace_period")

    def fields(self) -> Iterator[Field]:
        dims = self.dims
        node, manager, both = (dims.node,), (dims.manager,), (dims.node, dims.manager)
        yield Field("joined", BOOL, manager, True, "LRMs list the node of this CRM in their next lock request.")
        yield Field("listed", BOOL, both, False, "The node's lock lists this CRM as a peer.")
        yield Field("count_end", Timer(dims.lock.ticks), both, 0, "When the node's lock expires on this CRM's clock.")
        yield Field("expiry_reported", BOOL, node, False, "A listed CRM or a takeover has reported this lock's expiry.")
        yield Field("peers_known", BOOL, node, False, "The LRM has set a deadline for a confirmed lock.")
        yield Field("needed", BOOL, both, False, "The LRM needs this CRM's agreement to extend its lease.")
        yield Field("asked", BOOL, node, False, "The LRM has an open request to extend its lease.")
        yield Field("asked_deadline", Timer(dims.watchdog.ticks), node, 0, "The deadline that this request allows.")
        yield Field("agreed", BOOL, both, False, "This CRM has agreed to the LRM's open request.")
        yield Field("requester", Ref(dims.node, none=True), manager, None, "The node whose request the CRM answers.")
        yield Field("late_renewal", BOOL, node, False, "A lock request without an answer may still take effect.")
        yield Field("late_other_lifetime", BOOL, node, False, "That request names the lifetime of the second timing.")
        yield Field("late_listed", BOOL, both, False, "That request lists this CRM.")
        yield Field(
            "kept", BOOL, (dims.node, dims.service), False, "The LRM may restart the service without a request."
        )
        grace_end, last_deadline = (Timer(span.ticks + dims.grace.ticks) for span in (dims.lock, dims.watchdog))
        yield Field("grace_due", BOOL, (), False, "LRMs name a grace period in their next lock request.")
        yield Field("late_grace", BOOL, node, False, "The lock request without an answer names a grace period.")
        yield Field("has_grace", BOOL, node, False, "The node's lock names a grace period.")
        yield Field("grace_end", grace_end, node, 0, "When such a lock expires on every clock.")
        yield Field("limited", BOOL, node, False, "The LRM has sent a grace period in or since its confirmed lock.")
        yield Field("last_deadline", last_deadline, node, 0, "The latest deadline to which such an LRM extends.")

    # ---------------------------------------------------------------------------------------------------- the LRM

    def on_lock_requested(self, c: Context, n: Expr) -> None:
        if self.is_enabled:
            c.needed[n, :] = lambda m: c.needed[n, m] | (c.peers_known[n] & c.joined[m])
        if self.has_grace_periods:
            c.limited[n] = c.limited[n] | (c.peers_known[n] & c.grace_due)

    def on_lock_delayed(self, c: Context, n: Expr) -> None:
        c.late_renewal[n] = True
        if self.dims.other:
            c.late_other_lifetime[n] = c.other_timing[n]
        c.late_listed[n, :] = lambda m: c.joined[m]
        if self.has_grace_periods:
            c.late_grace[n] = c.grace_due

    def on_lock_written(self, c: Context, n: Expr, *, late: bool = False) -> None:
        is_other = c.late_other_lifetime[n] if late else c.other_timing[n]
        c.lock_expiry[n] = expiry = self.dims.new_expiry(is_other)
        if self.dims.other:
            c.other_lifetime[n] = is_other
        if self.is_enabled:
            c.listed[n, :] = lambda m: c.late_listed[n, m] if late else c.joined[m]
            c.count_end[n, :] = expiry
            c.expiry_reported[n] = False
            c.late_renewal[n] = False
            c.late_listed[n, :] = False
        if self.has_grace_periods:
            c.has_grace[n] = c.late_grace[n] if late else c.grace_due
            c.grace_end[n] = self.dims.add_grace(is_other, expiry)
            c.late_grace[n] = False

    def on_deadline_renewed(self, c: Context, n: Expr) -> None:
        if self.is_enabled:
            c.peers_known[n] = True
            c.needed[n, :] = lambda m: c.listed[n, m]
            self.close_request(c, n)
        if self.has_grace_periods:
            c.limited[n] = c.has_grace[n]
            c.last_deadline[n] = self.dims.add_grace(c.other_timing[n], c.next_deadline[n])

    def forget(self, c: Context, n: Expr) -> None:
        """The LRM has closed its watchdog, or has ended."""
        if self.is_enabled:
            c.peers_known[n] = False
            c.needed[n, :] = False
            c.kept[n, :] = False
            self.close_request(c, n)

    def ask(self, c: Context, n: Expr) -> None:
        c.asked[n] = True
        c.asked_deadline[n] = ite(c.asked[n], c.asked_deadline[n], self.dims.new_deadline(c, n))

    def is_agreed(self, c: Context, n: Expr) -> Expr:
        is_agreed = every(self.dims.manager, lambda m: ~c.needed[n, m] | c.agreed[n, m]) & c.asked[n]
        if self.has_grace_periods:
            return is_agreed & (~c.limited[n] | is_no_later(c.asked_deadline[n], c.last_deadline[n]))
        return is_agreed

    def extend(self, c: Context, n: Expr) -> None:
        c.reset_at[n] = end = self.dims.reset_after(c, n, c.asked_deadline[n])
        if self.is_enabled:
            c.lock_expiry[n] = end

    def on_extension_timed_out(self, c: Context, n: Expr) -> None:
        """Keep the lock safe for both the old and the new deadline, because either may count."""
        end = self.dims.reset_after(c, n, c.asked_deadline[n])
        c.lock_expiry[n] = ite(is_no_later(end, c.lock_expiry[n]), c.lock_expiry[n], end)

    def close_request(self, c: Context, n: Expr) -> None:
        c.asked[n] = False
        c.asked_deadline[n] = TIMER_OFF
        c.agreed[n, :] = False

    # --------------------------------------------------------------------------------------------------- the CRMs

    def has_expired(self, c: Context, m: Expr, n: Expr) -> Expr:
        """Whether a master has evidence that the node's lock has expired."""
        if not self.is_enabled:
            return has_passed(c.lock_expiry[n])
        is_grace_over = c.has_grace[n] & has_passed(c.grace_end[n])
        return has_passed(c.count_end[n, m]) & (c.listed[n, m] | c.expiry_reported[n] | is_grace_over)

    def restart_count(self, c: Context, m: Expr) -> None:
        c.count_end[:, m] = lambda n: ite(
            c.requester[m] == n, self.dims.new_expiry(c.other_lifetime[n]), c.count_end[n, m]
        )

    def agree(self, c: Context, m: Expr) -> None:
        c.agreed[:, m] = lambda n: c.agreed[n, m] | ((c.requester[m] == n) & c.asked[n])
        self.drop_request(c, m)

    def drop_request(self, c: Context, m: Expr) -> None:
        c.requester[m] = None

    def add_actions(self, model: Model) -> None:
        def request_arrives(c: Context, m: Expr, n: Expr) -> None:
            c.when(c.crm[m].isin(*ANSWERING_STATES), c.requester[m].is_none())
            c.requester[m] = n

        def joins_or_leaves(c: Context, m: Expr) -> None:
            c.joined[m] = ~c.joined[m]

        def reports_expiry(c: Context, m: Expr, n: Expr) -> None:
            c.when(c.listed[n, m], has_passed(c.count_end[n, m]))
            c.expiry_reported[n] = True

        def takeover_reports_expiry(c: Context, m: Expr, n: Expr) -> None:
            """Unlike the master's note of the power-off, this report outlasts a restart of the master."""
            c.when(verified_off(c, m, n))
            c.expiry_reported[n] = True
            c.lock_expiry[n] = TIMER_OFF

        def depart_or_return(c: Context) -> None:
            c.grace_due = ~c.grace_due

        both = {"m": self.dims.manager, "n": self.dims.node}
        if self.is_enabled:
            model.add_action("world.lease_request_arrives", request_arrives, both)
        if self.config.has("joining"):
            model.add_action("world.peer_joins_or_leaves", joins_or_leaves, {"m": self.dims.manager})
            model.add_action("world.peer_reports_expiry", reports_expiry, both)
        if self.config.has("takeover"):
            model.add_action("world.takeover_reports_expiry", takeover_reports_expiry, both)
        if self.has_grace_periods:
            model.add_action("world.most_nodes_depart_or_return", depart_or_return, {})
