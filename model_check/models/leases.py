"""Lease extension in the cluster model: the peers of a lock, their counts, requests and agreements.

Each CRM has its own count for each lock (``count_end``), and a master may take a lock when the count of one listed CRM
has ended. No daemon reads ``lock_expiry`` then: it records for the proof until when the lock is safe.

A request may reach a CRM at any time, so requests are delayed, repeated and lost. An LRM may overlook any agreement for
any time, so replies are delayed and lost. Nodes join and leave at any time. Without the event ``lease_extension`` all
fields of this module are constant.

Two more rules let a lock expire for a master that it does not list, without a report of a listed CRM: the end of its
grace period (:mod:`hacore.interlock.locks`), and the report that a takeover writes.
"""

from __future__ import annotations

from hacore.core.protocol.tables import crm_table
from model_check.language.expr import TIMER_OFF, Expr, has_passed, is_no_later, ite
from model_check.models.fields import Cluster, ClusterModel
from model_check.models.master_plans import verified_off

ANSWERING_STATES = tuple(row.state for row in crm_table.CRM.rows if crm_table.AGREE in row.do)
"""The states in which a CRM collects requests."""


# ------------------------------------------------------------------------------------------------------------ the LRM


def on_lock_requested(c: Cluster, n: Expr) -> None:
    if c.has("lease_extension"):
        c.needed[n, :] = lambda m: c.needed[n, m] | (c.peers_known[n] & c.joined[m])
    if c.has("grace_period"):
        c.limited[n] = c.limited[n] | (c.peers_known[n] & c.grace_due)


def on_lock_delayed(c: Cluster, n: Expr) -> None:
    c.late_renewal[n] = True
    if c.has("timing_change"):
        c.late_other_lifetime[n] = c.other_timing[n]
    c.late_listed[n, :] = lambda m: c.joined[m]
    if c.has("grace_period"):
        c.late_grace[n] = c.grace_due


def on_lock_written(c: Cluster, n: Expr, *, late: bool = False) -> None:
    is_other = c.late_other_lifetime[n] if late else c.other_timing[n]
    c.lock_expiry[n] = expiry = c.new_expiry(is_other)
    if c.has("timing_change"):
        c.other_lifetime[n] = is_other
    if c.has("lease_extension"):
        c.listed[n, :] = lambda m: c.late_listed[n, m] if late else c.joined[m]
        c.count_end[n, :] = expiry
        c.expiry_reported[n] = False
        c.late_renewal[n] = False
        c.late_listed[n, :] = False
    if c.has("grace_period"):
        c.has_grace[n] = c.late_grace[n] if late else c.grace_due
        c.grace_end[n] = c.add_grace(is_other, expiry)
        c.late_grace[n] = False


def on_deadline_renewed(c: Cluster, n: Expr) -> None:
    if c.has("lease_extension"):
        c.peers_known[n] = True
        c.needed[n, :] = lambda m: c.listed[n, m]
        close_request(c, n)
    if c.has("grace_period"):
        c.limited[n] = c.has_grace[n]
        c.last_deadline[n] = c.add_grace(c.other_timing[n], c.next_deadline[n])


def forget(c: Cluster, n: Expr) -> None:
    """The LRM has closed its watchdog, or has ended."""
    if c.has("lease_extension"):
        c.peers_known[n] = False
        c.needed[n, :] = False
        c.kept[n, :] = False
        close_request(c, n)


def ask(c: Cluster, n: Expr) -> None:
    c.asked[n] = True
    c.asked_deadline[n] = ite(c.asked[n], c.asked_deadline[n], c.new_deadline(n))


def is_agreed(c: Cluster, n: Expr) -> Expr:
    has_agreed = c.every(lambda m: ~c.needed[n, m] | c.agreed[n, m]) & c.asked[n]
    if c.has("grace_period"):
        return has_agreed & (~c.limited[n] | is_no_later(c.asked_deadline[n], c.last_deadline[n]))
    return has_agreed


def extend(c: Cluster, n: Expr) -> None:
    c.reset_at[n] = end = c.reset_after(n, c.asked_deadline[n])
    if c.has("lease_extension"):
        c.lock_expiry[n] = end


def on_extension_timed_out(c: Cluster, n: Expr) -> None:
    """Keep the lock safe for both the old and the new deadline, because either may count."""
    end = c.reset_after(n, c.asked_deadline[n])
    c.lock_expiry[n] = ite(is_no_later(end, c.lock_expiry[n]), c.lock_expiry[n], end)


def close_request(c: Cluster, n: Expr) -> None:
    c.asked[n] = False
    c.asked_deadline[n] = TIMER_OFF
    c.agreed[n, :] = False


# --------------------------------------------------------------------------------------------------- the CRMs


def has_expired(c: Cluster, m: Expr, n: Expr) -> Expr:
    """Whether a master has evidence that the node's lock has expired."""
    if not c.has("lease_extension"):
        return has_passed(c.lock_expiry[n])
    is_grace_over = c.has_grace[n] & has_passed(c.grace_end[n])
    return has_passed(c.count_end[n, m]) & (c.listed[n, m] | c.expiry_reported[n] | is_grace_over)


def restart_count(c: Cluster, m: Expr) -> None:
    c.count_end[:, m] = lambda n: ite(c.requester[m] == n, c.new_expiry(c.other_lifetime[n]), c.count_end[n, m])


def agree(c: Cluster, m: Expr) -> None:
    c.agreed[:, m] = lambda n: c.agreed[n, m] | ((c.requester[m] == n) & c.asked[n])
    drop_request(c, m)


def drop_request(c: Cluster, m: Expr) -> None:
    c.requester[m] = None


def add_actions(model: ClusterModel) -> None:
    @model.event_if("lease_extension")
    def lease_request_arrives(c: Cluster, m: Expr, n: Expr) -> None:
        c.when(c.crm[m].isin(*ANSWERING_STATES), c.requester[m].is_none())
        c.requester[m] = n

    @model.event_if("joining")
    def peer_joins_or_leaves(c: Cluster, m: Expr) -> None:
        c.joined[m] = ~c.joined[m]

    @model.event_if("joining")
    def peer_reports_expiry(c: Cluster, m: Expr, n: Expr) -> None:
        c.when(c.listed[n, m], has_passed(c.count_end[n, m]))
        c.expiry_reported[n] = True

    @model.event_if("takeover")
    def takeover_reports_expiry(c: Cluster, m: Expr, n: Expr) -> None:
        """Unlike the master's note of the power-off, this report outlasts a restart of the master."""
        c.when(verified_off(c, m, n))
        c.expiry_reported[n] = True
        c.lock_expiry[n] = TIMER_OFF

    @model.event_if("grace_period")
    def most_nodes_depart_or_return(c: Cluster) -> None:
        c.grace_due = ~c.grace_due
