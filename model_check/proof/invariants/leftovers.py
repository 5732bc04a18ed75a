"""Invariants that the proof needs only if a variant declares leftovers. Otherwise they follow from SingleOwner."""

from __future__ import annotations

from model_check.language.expr import Expr, implies
from model_check.models.fields import Cluster
from model_check.models.properties import Property, single_owner
from model_check.proof.invariants.predicates import can_write, job_chosen


def is_source_empty(c: Cluster, n: Expr, k: Expr, s: Expr) -> Expr:
    has_start_worker = c.has_worker(k, s) & (c.worker_job[k, s] == "start")
    may_start = has_start_worker | (job_chosen(c, k, s) & (c.job_kind[k, s] == "start")) | c.kept[k, s]
    seems_to_run = c.runs[k, s] | (c.cached_writes[k, s] == "unstopped")
    return implies(can_write(c, n, s) & (c.node_of[s] == k) & (k != n), ~seems_to_run & ~may_start)


LEFTOVER_INVARIANTS = (
    Property("OneCopyThatCounts", "Apart from leftovers, no service runs on two nodes.", single_owner),
    Property(
        "SourceLeftEmpty",
        "A live move leaves not even a leftover on its source that runs, or that may be started.",
        is_source_empty,
    ),
)
