"""Invariants of masters: the reasons for a decision still hold when it is written, or the store rejects the write."""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from itertools import starmap

from hacore.core.protocol import properties
from hacore.core.protocol.table import Row
from hacore.core.protocol.tables import FENCED
from hacore.core.protocol.tables.service_table import ASSIGN_HOLDER, SERVICE
from model_check.language.expr import Expr, all_of, has_passed, implies
from model_check.models.fields import Cluster
from model_check.models.master_plans import (
    NODE_OFF_ROWS,
    PLACING_ACTIONS,
    UNGUARDED_ARRIVAL_ROWS,
    is_configured_on,
    needs_placement,
    verified_off,
)
from model_check.models.properties import Property, arriving, has_one_token
from model_check.proof.invariants.predicates import (
    THAW_ROWS,
    about_to_start,
    about_to_write,
    can_write,
    freeze_acknowledged,
    guarding,
    may_run,
    release_in_flight,
    renewal_granted,
    row_planned,
    runs_nowhere,
    runs_only_at,
    securely_shielded,
)

TAKE_ON_ROWS = ("service.new.balance", "service.new.start", "service.new.stop")
PLACED_ROWS = tuple(row.id for row in SERVICE.rows if not PLACING_ACTIONS.isdisjoint(row.do))
FOLLOW_ROWS = tuple(row.id for row in SERVICE.rows if ASSIGN_HOLDER in row.do)
FROZEN_RECOVERY_ROWS = ("service.freeze.node_off", "service.freeze.not_returned")
FENCED_ROWS = tuple(row.id for row in SERVICE.rows if FENCED in row.guard.facts())
SENDING_ROWS = tuple(row.id for row in SERVICE.rows if needs_placement(row) and row.id not in PLACED_ROWS)
FAILED_MOVE_ROWS = ("service.migrate.failed", "service.migrate.failed_stop")
"""Rows that follow a failed live move."""
ARRIVAL_ROWS = tuple(
    f"service.{state}.{way}"
    for state in ("request_start_balance", "relocate")
    for way in ("registered", "done", "done_stop")
)


def nothing_started_since_off(c: Cluster, n: Expr, s: Expr) -> Expr:
    """Whether the node was off and its LRM has not held its lock since, so that it has started nothing."""
    only_stops = ~c.has_worker(n, s) | (c.worker_job[n, s] == "halt")
    idle = ~guarding(c, n) & ~renewal_granted(c, n) & only_stops & ~about_to_start(c, n, s)
    is_absent = ~can_write(c, n, s) & implies(c.node_of[s] == n, ~c.startable_by_hand[s])
    return idle & ~c.peers_known[n] & (is_absent | (arriving(c, n, s) & (c.node_of[s] != n)))


def plan_matches(c: Cluster, m: Expr) -> Expr:
    """Whether a plan that would take effect starts from the present state of its record."""

    def begins(state: str, rows: Iterable[Row]) -> Expr:
        return c.every(lambda s: implies(row_planned(c, m, s, *(row.id for row in rows)), c.state[s] == state))

    has_service = implies(c.plan[m].isin(*SERVICE.by_id), ~c.plan_service[m].is_none())
    return all_of(starmap(begins, SERVICE.by_state.items())) & has_service


def plan_has_destination(row: str, c: Cluster, m: Expr) -> Expr:
    return implies(c.plan[m] == row, ~c.plan_destination[m].is_none())


def plan_moves_elsewhere(row: str, c: Cluster, m: Expr, s: Expr) -> Expr:
    return implies(row_planned(c, m, s, row), c.plan_destination[m] != c.node_of[s])


PLAN_INVARIANTS = (
    Property("OneToken", "At most one CRM holds the current token.", has_one_token),
    *(
        Property(
            f"PlanHasDestination by {row}", "The plan names a destination node.", partial(plan_has_destination, row)
        )
        for row in PLACED_ROWS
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
            row_planned(c, m, s, *THAW_ROWS) & (c.node_of[s] == n),
            ~freeze_acknowledged(c, n, s) & (securely_shielded(c, n) | ~may_run(c, n, s)),
        ),
    ),
    Property(
        "PlanTakesBack",
        "A service that was handed over leaves its freeze only after the disarm, as new on its configured node.",
        lambda c, m, s: (
            implies(row_planned(c, m, s, *THAW_ROWS, *FROZEN_RECOVERY_ROWS), ~c.handed_over[s])
            & implies(
                row_planned(c, m, s, "service.freeze.take_back"),
                c.disarm.isin("armed", "deferred") & is_configured_on(c, s, c.plan_destination[m]),
            )
        ),
    ),
    Property(
        "PlanAdoptionSafe",
        "A new service that a master is about to manage is shielded if it runs.",
        lambda c, m, n, s: implies(
            row_planned(c, m, s, *TAKE_ON_ROWS) & (c.node_of[s] == n),
            (securely_shielded(c, n) | ~can_write(c, n, s))
            & ~c.startable_by_hand[s]
            & (c.published_outcome[s] == "success"),
        ),
    ),
    Property(
        "PlanStopTrue",
        "A service that a master is about to mark as stopped, or to place elsewhere, has ended.",
        lambda c, m, s: implies(
            row_planned(c, m, s, "service.request_stop.done", "service.freeze.not_returned", *ARRIVAL_ROWS),
            runs_nowhere(c, s) & (c.published_outcome[s] == "success"),
        ),
    ),
    Property(
        "PlanHoldsEvidence",
        "A master that is about to write state recovery holds the node's lock as evidence.",
        lambda c, m, n, s: implies(
            row_planned(c, m, s, *FENCED_ROWS) & c.seen_lock_unchanged[m] & (c.node_of[s] == n),
            (c.lock[n] == "fencing") & (c.plan_node[m] == n),
        ),
    ),
    Property(
        "PlanNodeOff",
        "A service that is about to be recovered because its node was off has ended there.",
        lambda c, m, n, s: implies(
            row_planned(c, m, s, *NODE_OFF_ROWS) & c.seen_lock_unchanged[m] & (c.node_of[s] == n),
            nothing_started_since_off(c, n, s) & (c.plan_node[m] == n),
        ),
    ),
    Property(
        "PlanFollowsHolder",
        "A master follows only a published holder.",
        lambda c, m, s: implies(row_planned(c, m, s, *FOLLOW_ROWS), ~c.named_holder[s].is_none()),
    ),
    Property(
        "PlanFitsRegistration",
        "A registered service becomes new whenever its node changes. No other one leaves a lost node while it is new.",
        lambda c, m, s: (
            implies(row_planned(c, m, s, *UNGUARDED_ARRIVAL_ROWS), ~c.registered[s])
            & implies(row_planned(c, m, s, "service.new.lost"), c.registered[s] & ~c.followed[s])
        ),
    ),
    Property(
        "PlanFreesOwnLock",
        "A master that is about to free a node's lock holds it.",
        lambda c, m, n: implies(
            about_to_write(c, m) & c.seen_lock_unchanged[m] & (c.plan[m] == "node.fence.done") & (c.plan_node[m] == n),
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
                row_planned(c, m, s, "service.migrate.done"),
                runs_only_at(c, s, c.target[s]) & (c.published_outcome[s] == "success"),
            )
            & implies(
                row_planned(c, m, s, *FAILED_MOVE_ROWS),
                runs_only_at(c, s, c.node_of[s]) & ~c.published_outcome[s].isin("none", "success", "wrong_node"),
            )
            & implies(row_planned(c, m, s, "service.fence.fenced"), c.target[s].is_none())
        ),
    ),
    *(
        Property(
            f"PlanMovesElsewhere by {row}",
            "The plan moves the service to another node.",
            partial(plan_moves_elsewhere, row),
        )
        for row in SENDING_ROWS
    ),
)
