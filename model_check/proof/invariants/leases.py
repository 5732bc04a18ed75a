"""Invariants of lease extension: the agreement of all peers shields a node as a renewal does."""

from __future__ import annotations

from model_check.language.expr import Expr, has_passed, implies, is_ahead, is_no_later
from model_check.models.fields import Cluster
from model_check.models.properties import Property
from model_check.proof.invariants.predicates import job_chosen, renewal_granted, securely_shielded


def keeps_only_if(c: Cluster, n: Expr, s: Expr, condition: Expr) -> Expr:
    """Whether the LRM may restart the service without a request only if ``condition`` holds, and no stop has begun."""
    return implies(
        c.kept[n, s],
        condition
        & (~c.has_worker(n, s) | c.worker_job[n, s].isin("start", "watch"))
        & implies(job_chosen(c, n, s), c.job_kind[n, s].isin("start", "watch"))
        & implies(c.stopped_for_shutdown[n, s], job_chosen(c, n, s)),
    ) & implies(job_chosen(c, n, s) & (c.lrm[n] == "lost.spawning"), c.kept[n, s])


def is_within_grace(c: Cluster, n: Expr, deadline: Expr) -> Expr:
    """Whether the node would be reset after this deadline before the grace period of its lock ends, if it has one."""
    return implies(c.has_grace[n], is_no_later(c.reset_after(n, deadline), c.grace_end[n]))


LEASE_INVARIANTS = (
    Property(
        "ExtendsOnlyShielded",
        "Only an LRM that is shielded by its own watchdog asks to extend its lease.",
        lambda c, n: (
            implies(c.peers_known[n], securely_shielded(c, n) & ~c.orphaned[n])
            & implies(c.asked[n], c.peers_known[n] & is_no_later(c.asked_deadline[n], c.new_deadline(n)))
            & implies(is_ahead(c.asked_deadline[n]), c.asked[n])
        ),
    ),
    Property(
        "ListedAreNeeded",
        "An LRM needs the agreement of every CRM that its lock lists, or that a late request may make it list.",
        lambda c, m, n: (
            implies(c.peers_known[n] & (c.listed[n, m] | c.late_listed[n, m]), c.needed[n, m])
            & implies(renewal_granted(c, n), ~c.late_listed[n, m])
        ),
    ),
    Property(
        "AgreementOutlivesDeadline",
        "The count of a CRM that has agreed lasts until the node would be reset after the requested deadline.",
        lambda c, m, n: implies(
            c.agreed[n, m],
            c.asked[n]
            & implies(
                is_ahead(c.asked_deadline[n]),
                is_no_later(c.reset_after(n, c.asked_deadline[n]), c.count_end[n, m]),
            ),
        ),
    ),
    Property(
        "CountsOutliveLease",
        "No listed CRM measures or reports the expiry of a lock before its lease has ended.",
        lambda c, m, n: implies(
            c.lock[n] == "lrm",
            is_no_later(c.lock_expiry[n], c.new_expiry(c.other_lifetime[n]))
            & implies(c.listed[n, m] & ~c.expiry_reported[n], is_no_later(c.lock_expiry[n], c.count_end[n, m]))
            & implies(c.expiry_reported[n], has_passed(c.lock_expiry[n])),
        ),
    ),
    Property(
        "ExtendsWithinGrace",
        "If its lock has a grace period, or a late request may add one, an LRM extends its lease only within it.",
        lambda c, n: implies(
            c.peers_known[n],
            implies(c.has_grace[n] | c.late_grace[n], c.limited[n])
            & is_within_grace(c, n, c.last_deadline[n])
            & is_no_later(c.last_deadline[n], c.add_grace(c.other_timing[n], c.new_deadline(n))),
        ),
    ),
    Property(
        "RenewalBeginsGrace",
        "The grace period of a granted renewal ends no earlier for others than for its LRM.",
        lambda c, n: implies(
            renewal_granted(c, n),
            ~c.late_grace[n] & is_within_grace(c, n, c.add_grace(c.other_timing[n], c.next_deadline[n])),
        ),
    ),
    Property(
        "GraceOutlivesLease",
        "The grace period of a lock does not end before its lease.",
        lambda c, n: implies(
            (c.lock[n] == "lrm") & c.has_grace[n] & ~c.expiry_reported[n],
            is_no_later(c.lock_expiry[n], c.grace_end[n]),
        ),
    ),
    Property(
        "UpkeepShielded",
        "An LRM restarts a service without a request only while it is shielded, and has not begun to stop or move it.",
        lambda c, n, s: keeps_only_if(c, n, s, securely_shielded(c, n) & ~c.orphaned[n]),
    ),
)
