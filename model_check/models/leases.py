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
from hacore.core.protocol.tables.lrm_table import (
    ASK_PEERS,
    CLOSE_WATCHDOG,
    EXTEND_DEADLINE,
    KEEP_ALIVE,
    PEERS_AGREED,
    PEERS_KNOWN,
    RENEW_LOCK,
    TAKE_LOCK,
)
from model_check.language.expr import TIMER_OFF, Expr, has_passed, is_no_later, ite
from model_check.models.fields import Cluster
from model_check.models.master_plans import verified_off
from model_check.models.meaning import LRM_ENDS, Meaning
from model_check.models.rows import Truth, unknown_if

ANSWERING_STATES = tuple(row.state for row in crm_table.CRM.rows if crm_table.AGREE in row.do)
"""The states in which a CRM collects requests."""

LEASES = Meaning("The peers of a lock extend its lease.", only_with="lease_extension")
LEASES.flag("joined", "m", "LRMs list the node of this CRM in their next lock request.", initial=True)
LEASES.flag("listed", "nm", "The node's lock lists this CRM as a peer.")
LEASES.timer("count_end", "nm", "When the node's lock expires on this CRM's clock.", "lock_ttl_s")
LEASES.flag("expiry_reported", "n", "A listed CRM or a takeover has reported this lock's expiry.")
LEASES.flag("peers_known", "n", "The LRM has set a deadline for a confirmed lock.")
LEASES.flag("needed", "nm", "The LRM needs this CRM's agreement to extend its lease.")
LEASES.flag("asked", "n", "The LRM has an open request to extend its lease.")
LEASES.timer("asked_deadline", "n", "The deadline that this request allows.", "watchdog_s")
LEASES.flag("agreed", "nm", "This CRM has agreed to the LRM's open request.")
LEASES.reference("requester", "m", "The node whose request the CRM answers.", to="n")
LEASES.flag("late_renewal", "n", "A lock request without an answer may still take effect.")
LEASES.flag("late_other_lifetime", "n", "That request names the lifetime of the second timing.")
LEASES.flag("late_listed", "nm", "That request lists this CRM.")
LEASES.flag("kept", "ns", "The LRM may restart the service without a request.")
LEASES.flag("grace_due", "", "LRMs name a grace period in their next lock request.")
LEASES.flag("late_grace", "n", "The lock request without an answer names a grace period.")
LEASES.flag("has_grace", "n", "The node's lock names a grace period.")
LEASES.timer("grace_end", "n", "When such a lock expires on every clock.", "lock_ttl_s", "reboot_s")
LEASES.flag("limited", "n", "The LRM has sent a grace period in or since its confirmed lock.")
LEASES.timer("last_deadline", "n", "The latest deadline to which such an LRM extends.", "watchdog_s", "reboot_s")


# ------------------------------------------------------------------------------------------------------------ the LRM


@LEASES.on(TAKE_LOCK, RENEW_LOCK)
@LEASES.on(TAKE_LOCK, RENEW_LOCK, outcome="(refused)")
@LEASES.on(TAKE_LOCK, RENEW_LOCK, outcome="(unanswered)")
@LEASES.on(TAKE_LOCK, RENEW_LOCK, outcome="(delayed)")
def request_lock(c: Cluster, n: Expr) -> None:
    c.needed[n, :] = lambda m: c.needed[n, m] | (c.peers_known[n] & c.joined[m])
    if c.has("grace_period"):
        c.limited[n] = c.limited[n] | (c.peers_known[n] & c.grace_due)


@LEASES.on(TAKE_LOCK, RENEW_LOCK, outcome="(delayed)")
def delay_lock(c: Cluster, n: Expr) -> None:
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


@LEASES.on(KEEP_ALIVE)
def renew_deadline(c: Cluster, n: Expr) -> None:
    c.peers_known[n] = True
    c.needed[n, :] = lambda m: c.listed[n, m]
    close_request(c, n)
    if c.has("grace_period"):
        c.limited[n] = c.has_grace[n]
        c.last_deadline[n] = c.add_grace(c.other_timing[n], c.next_deadline[n])


@LEASES.on(CLOSE_WATCHDOG, LRM_ENDS)
@LEASES.on(CLOSE_WATCHDOG, outcome="(too late)")
def forget(c: Cluster, n: Expr) -> None:
    c.peers_known[n] = False
    c.needed[n, :] = False
    c.kept[n, :] = False
    close_request(c, n)


@LEASES.fact(PEERS_KNOWN)
def are_peers_known(c: Cluster, n: Expr) -> Truth:
    return unknown_if(c.peers_known[n])


@LEASES.on(ASK_PEERS, can_fail=False)
def ask(c: Cluster, n: Expr) -> None:
    c.asked[n] = True
    c.asked_deadline[n] = ite(c.asked[n], c.asked_deadline[n], c.new_deadline(n))


@LEASES.fact(PEERS_AGREED)
def is_agreed(c: Cluster, n: Expr) -> Truth:
    has_agreed = c.every(lambda m: ~c.needed[n, m] | c.agreed[n, m]) & c.asked[n]
    if c.has("grace_period"):
        has_agreed &= ~c.limited[n] | is_no_later(c.asked_deadline[n], c.last_deadline[n])
    return unknown_if(has_agreed)


@LEASES.on(EXTEND_DEADLINE)
def extend(c: Cluster, n: Expr) -> None:
    c.lock_expiry[n] = c.reset_after(n, c.asked_deadline[n])
    close_request(c, n)


def on_extension_timed_out(c: Cluster, n: Expr) -> None:
    """Keep the lock safe for both the old and the new deadline, because either may count."""
    end = c.reset_after(n, c.asked_deadline[n])
    c.lock_expiry[n] = ite(is_no_later(end, c.lock_expiry[n]), c.lock_expiry[n], end)
    close_request(c, n)


@LEASES.on(EXTEND_DEADLINE, outcome="(refused)")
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


@LEASES.fact(crm_table.LEASE_REQUESTED)
def is_requested(c: Cluster, m: Expr) -> Expr:
    return ~c.requester[m].is_none()


@LEASES.on(crm_table.RESTART_LOCK_COUNT)
def restart_count(c: Cluster, m: Expr) -> None:
    c.count_end[:, m] = lambda n: ite(c.requester[m] == n, c.new_expiry(c.other_lifetime[n]), c.count_end[n, m])


@LEASES.on(crm_table.AGREE, can_fail=False)
def agree(c: Cluster, m: Expr) -> None:
    c.agreed[:, m] = lambda n: c.agreed[n, m] | ((c.requester[m] == n) & c.asked[n])
    drop_request(c, m)


@LEASES.on(crm_table.DROP_LEASE_REQUEST)
def drop_request(c: Cluster, m: Expr) -> None:
    c.requester[m] = None


@LEASES.event()
def lease_request_arrives(c: Cluster, m: Expr, n: Expr) -> None:
    c.when(c.crm[m].isin(*ANSWERING_STATES), c.requester[m].is_none())
    c.requester[m] = n


@LEASES.event(only_with="joining")
def peer_joins_or_leaves(c: Cluster, m: Expr) -> None:
    c.joined[m] = ~c.joined[m]


@LEASES.event(only_with="joining")
def peer_reports_expiry(c: Cluster, m: Expr, n: Expr) -> None:
    c.when(c.listed[n, m], has_passed(c.count_end[n, m]))
    c.expiry_reported[n] = True


@LEASES.event(only_with="takeover")
def takeover_reports_expiry(c: Cluster, m: Expr, n: Expr) -> None:
    """Unlike the master's note of the power-off, this report outlasts a restart of the master."""
    c.when(verified_off(c, m, n))
    c.expiry_reported[n] = True
    c.lock_expiry[n] = TIMER_OFF


@LEASES.event(only_with="grace_period")
def most_nodes_depart_or_return(c: Cluster) -> None:
    c.grace_due = ~c.grace_due
