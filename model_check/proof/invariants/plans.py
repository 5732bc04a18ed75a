"""Invariants of masters: the reasons for a decision still hold when it is written, or the store rejects the write.

Rows are selected by what they do, and not by their ids, so the invariants also cover the rows of a variant.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import starmap

from hacore.core.protocol import properties
from hacore.core.protocol.table import Fact, Row
from hacore.core.protocol.tables import FENCED
from hacore.core.protocol.tables.node_table import FREE_LOCK
from hacore.core.protocol.tables.service_table import ADOPT_CONFIGURED_NODE, ASSIGN_HOLDER, NODE_OFF, SERVICE, SUCCEEDED
from model_check.language.expr import Expr, all_of, any_of, has_passed, implies
from model_check.models.fields import STARTING_JOBS, Cluster
from model_check.models.master_plans import (
    NODE_CHANGING_ACTIONS,
    PLACING_ACTIONS,
    is_configured_on,
    needs_placement,
    verified_off,
)
from model_check.models.properties import Property, arriving, has_one_token
from model_check.proof.invariants.predicates import (
    STOPPING_STATES,
    RowTest,
    about_to_write,
    can_write,
    freeze_acknowledged,
    guarding,
    is_thaw,
    job_chosen,
    list_rows,
    may_run,
    release_in_flight,
    renewal_granted,
    row_planned,
    runs_nowhere,
    runs_only_at,
    securely_shielded,
)


def is_planned(c: Cluster, m: Expr, s: Expr, is_chosen: RowTest, needs: Fact | None = None) -> Expr:
    """Whether a master has decided such a row for the service, and its write would take effect."""
    return row_planned(c, m, s, *list_rows(c, is_chosen, needs))


def is_any(_: Row) -> bool:
    return True


def is_adoption(row: Row) -> bool:
    """Whether the row begins to manage a new service on its node."""
    return row.state == "new" and row.target not in {"new", "recovery"}


def is_placement(row: Row) -> bool:
    return not PLACING_ACTIONS.isdisjoint(row.do)


def is_unguarded_arrival(row: Row) -> bool:
    """Whether the row assigns a service to a node without waiting for the answer of that node's LRM."""
    return row.target != "new" and not NODE_CHANGING_ACTIONS.isdisjoint(row.do)


def replaces_new_node(row: Row) -> bool:
    return row.state == "new" and is_placement(row)


def ends_freeze_on_record(row: Row) -> bool:
    """Whether the row ends a freeze, and relies on what the record knows about the service."""
    return row.state == "freeze" and row.target not in {"freeze", "new"}


def begins_recovery_after_fence(row: Row) -> bool:
    return row.state == "fence" and row.target == "recovery"


def is_failed_live_move(row: Row) -> bool:
    return row.state == "migrate" and row.target in {"started", "request_stop"}


def nothing_started_since_off(c: Cluster, n: Expr, s: Expr) -> Expr:
    """Whether the node was off and its LRM has not held its lock since, so that it has started nothing."""
    only_stops = ~c.has_worker(n, s) | (c.worker_job[n, s] == "halt")
    may_start = (job_chosen(c, n, s) & c.job_kind[n, s].isin(*STARTING_JOBS)) | c.kept[n, s]  # also as a leftover
    idle = ~guarding(c, n) & ~renewal_granted(c, n) & only_stops & ~may_start
    is_absent = ~can_write(c, n, s) & implies(c.node_of[s] == n, ~c.startable_by_hand[s])
    return idle & ~c.peers_known[n] & (is_absent | (arriving(c, n, s) & (c.node_of[s] != n)))


def plan_matches(c: Cluster, m: Expr) -> Expr:
    """Whether a plan that would take effect starts from the present state of its record."""

    table = c.model.tables["service"]
    real = c.model.state()  # a new state must not pass for the one that it is like

    def begins(state: str, rows: Iterable[Row]) -> Expr:
        return c.every(lambda s: implies(row_planned(c, m, s, *(row.id for row in rows)), real.state[s] == state))

    has_service = implies(c.plan[m].isin(*table.by_id), ~c.plan_service[m].is_none())
    return all_of(starmap(begins, table.by_state.items())) & has_service


def has_ended_on_new_evidence(c: Cluster, m: Expr, s: Expr) -> Expr:
    """Whether the service runs nowhere, if a master is about to recover it because of a variant's own fact."""
    new_facts = [fact for fact in c.model.facts if fact not in SERVICE.facts]
    planned = any_of(is_planned(c, m, s, lambda row: row.target == "recovery", needs=fact) for fact in new_facts)
    return implies(planned & c.seen_lock_unchanged[m], runs_nowhere(c, s))


def plan_frees_lock(c: Cluster, m: Expr) -> Expr:
    return c.plan[m].isin(*(row.id for row in c.model.tables["node"].rows if FREE_LOCK in row.do))


PLAN_INVARIANTS = (
    Property("OneToken", "At most one CRM holds the current token.", has_one_token),
    Property(
        "PlanHasDestination",
        "A plan that places a service names a destination node.",
        lambda c, m: implies(c.plan[m].isin(*list_rows(c, is_placement)), ~c.plan_destination[m].is_none()),
    ),
    Property(*properties.NO_STALE_WRITE, lambda c: ~c.stale_write),
    Property(
        "PlanOnlyWhileWriting",
        "Only a master that is about to write has a plan.",
        lambda c, m: (
            implies(c.plan[m] != "none", c.crm[m] == "master.writing")
            & implies(c.plan[m] == "none", c.read_generation[m] == 0)
        ),
    ),
    Property("PlanMatchesState", "A plan that would take effect starts from its record's present state.", plan_matches),
    Property(
        "PlanThawSafe",
        "A service that a master is about to thaw is shielded if it runs, and its LRM was not released.",
        lambda c, m, n, s: implies(
            is_planned(c, m, s, is_thaw) & (c.node_of[s] == n),
            ~freeze_acknowledged(c, n, s) & (securely_shielded(c, n) | ~may_run(c, n, s)),
        ),
    ),
    Property(
        "PlanTakesBack",
        "A service that was handed over leaves its freeze only after the disarm, as new on its configured node.",
        lambda c, m, s: (
            implies(
                is_planned(c, m, s, ends_freeze_on_record),
                ~c.handed_over[s],
            )
            & implies(
                is_planned(c, m, s, lambda row: row.state == "freeze" and ADOPT_CONFIGURED_NODE in row.do),
                c.disarm.isin("armed", "deferred") & is_configured_on(c, s, c.plan_destination[m]),
            )
        ),
    ),
    Property(
        "PlanAdoptionSafe",
        "A new service that a master is about to manage is shielded if it runs.",
        lambda c, m, n, s: implies(
            is_planned(c, m, s, is_adoption) & (c.node_of[s] == n),
            (securely_shielded(c, n) | ~can_write(c, n, s))
            & ~c.startable_by_hand[s]
            & (c.published_outcome[s] == "success"),
        ),
    ),
    Property(
        "PlanStopTrue",
        "A service that a master is about to mark as stopped, or to place elsewhere, has ended.",
        lambda c, m, s: implies(
            is_planned(c, m, s, lambda row: row.state in STOPPING_STATES, needs=SUCCEEDED),
            runs_nowhere(c, s) & (c.published_outcome[s] == "success"),
        ),
    ),
    Property(
        "PlanHoldsEvidence",
        "A master that is about to write state recovery holds the node's lock as evidence.",
        lambda c, m, n, s: implies(
            is_planned(c, m, s, is_any, needs=FENCED) & c.seen_lock_unchanged[m] & (c.node_of[s] == n),
            (c.lock[n] == "fencing") & (c.plan_node[m] == n),
        ),
    ),
    Property(
        "PlanNodeOff",
        "A service that is about to be recovered because its node was off has ended there.",
        lambda c, m, n, s: implies(
            is_planned(c, m, s, is_any, needs=NODE_OFF) & c.seen_lock_unchanged[m] & (c.node_of[s] == n),
            nothing_started_since_off(c, n, s) & (c.plan_node[m] == n),
        ),
    ),
    Property(
        "PlanHasOwnEvidence",
        "A service that is about to be recovered because of a variant's own fact runs nowhere, and is not started.",
        has_ended_on_new_evidence,
    ),
    Property(
        "PlanFollowsHolder",
        "A master follows only a published holder.",
        lambda c, m, s: implies(is_planned(c, m, s, lambda row: ASSIGN_HOLDER in row.do), ~c.named_holder[s].is_none()),
    ),
    Property(
        "PlanFitsRegistration",
        "A registered service becomes new whenever its node changes. No other one leaves a lost node while it is new.",
        lambda c, m, s: (
            implies(is_planned(c, m, s, is_unguarded_arrival), ~c.registered[s])
            & implies(
                is_planned(c, m, s, replaces_new_node),
                c.registered[s] & ~c.followed[s],
            )
        ),
    ),
    Property(
        "PlanFreesOwnLock",
        "A master that is about to free a node's lock holds it.",
        lambda c, m, n: implies(
            about_to_write(c, m) & c.seen_lock_unchanged[m] & plan_frees_lock(c, m) & (c.plan_node[m] == n),
            c.lock[n] == "fencing",
        ),
    ),
    Property(
        "FencingLockExpired",
        "A master takes a node's lock for fencing only if it is free or has expired.",
        lambda c, m, n: implies(
            c.token_current[m]
            & c.documents_unchanged[m]
            & c.seen_lock_unchanged[m]
            & (c.crm[m] == "master.fencing")
            & (c.plan_node[m] == n),
            (c.lock[n] == "free") | has_passed(c.lock_expiry[n]),
        ),
    ),
    Property(
        "NothingSincePowerOff",
        "If a node was verified to be off, and its lock has not been written since before the power-off request, no "
        "LRM holds the lock, only arriving services run there, and none is started there by hand.",
        lambda c, m, n, s: implies(verified_off(c, m, n), nothing_started_since_off(c, n, s)),
    ),
    Property(
        "PowerOffVerified",
        "A master takes the lock of a node that is off only after verifying that.",
        lambda c, m, n: implies(
            (c.crm[m] == "master.claiming") & c.documents_unchanged[m] & (c.plan_node[m] == n),
            c.power_off[m, n] == "verified",
        ),
    ),
    Property(
        "LateReleaseHarmless",
        "While a late release may still free its lock, an LRM does not rely on that lock.",
        lambda c, n: implies(release_in_flight(c, n), ~guarding(c, n) & ~renewal_granted(c, n)),
    ),
    Property(
        "PlanMoveTrue",
        "When a master writes the result of a live move, the service runs at most on the node that follows from it.",
        lambda c, m, s: (
            implies(
                is_planned(c, m, s, lambda row: row.state == "migrate", needs=SUCCEEDED),
                runs_only_at(c, s, c.target[s]) & (c.published_outcome[s] == "success"),
            )
            & implies(
                is_planned(c, m, s, is_failed_live_move),
                runs_only_at(c, s, c.node_of[s]) & ~c.published_outcome[s].isin("none", "success", "wrong_node"),
            )
            & implies(
                is_planned(c, m, s, begins_recovery_after_fence),
                c.target[s].is_none(),
            )
        ),
    ),
    Property(
        "PlanMovesElsewhere",
        "A plan that sets a target moves the service to another node.",
        lambda c, m, s: implies(
            is_planned(c, m, s, lambda row: needs_placement(row) and not is_placement(row)),
            c.plan_destination[m] != c.node_of[s],
        ),
    ),
)
