"""Invariants of masters: the reasons for a decision still hold when it is written, or the store rejects the write."""

from __future__ import annotations

from itertools import chain

from hacore.core.protocol import properties
from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.tables import FENCED
from hacore.core.protocol.tables.service_table import ADOPT_CONFIGURED_NODE, ASSIGN_FOUND_NODE, ASSIGN_HOLDER
from model_check.language.model import Context, Expr, all_of, every, has_passed, implies
from model_check.models.fields import Dimensions
from model_check.models.master_plans import (
    NODE_OFF_ROWS,
    UNGUARDED_ARRIVAL_ROWS,
    is_configured_on,
    needs_placement,
    verified_off,
)
from model_check.models.properties import Formula, Property
from model_check.proof.invariants.predicates import (
    THAW_ROWS,
    about_to_start,
    about_to_write,
    can_write,
    freeze_acknowledged,
    guarding,
    not_taken_on,
    per_manager_node,
    per_node,
    per_plan,
    release_in_flight,
    renewal_granted,
    row_planned,
    runs_nowhere,
    runs_only_at_source,
    runs_only_at_target,
    securely_shielded,
)

TAKE_ON_ROWS = ("service.new.balance", "service.new.start", "service.new.stop")
PLACED_ROWS = tuple(
    row.id for row in TABLES["service"].rows if {ASSIGN_FOUND_NODE, ADOPT_CONFIGURED_NODE} & set(row.do)
)
FOLLOW_ROWS = tuple(row.id for row in TABLES["service"].rows if ASSIGN_HOLDER in row.do)
FROZEN_RECOVERY_ROWS = ("service.freeze.node_off", "service.freeze.not_returned")
FENCED_ROWS = tuple(row.id for row in TABLES["service"].rows if FENCED in row.guard.facts())
SENDING_ROWS = tuple(row.id for row in TABLES["service"].rows if needs_placement(row) and row.id not in PLACED_ROWS)
FAILED_MOVE_ROWS = ("service.migrate.failed", "service.migrate.failed_stop")
"""Rows that follow a failed live move."""
ARRIVAL_ROWS = tuple(
    f"service.{state}.{way}"
    for state in ("request_start_balance", "relocate")
    for way in ("registered", "done", "done_stop")
)


def nothing_started_since_off(c: Context, n: Expr, s: Expr) -> Expr:
    """Whether the node was off and its LRM has not held its lock since, so that it has started nothing."""
    only_stops = (c.worker[n, s] == "none") | (c.worker_job[n, s] == "halt")
    idle = ~guarding(c, n) & ~renewal_granted(c, n) & only_stops & ~about_to_start(c, n, s)
    return idle & ~c.peers_known[n] & (~can_write(c, n, s) | (not_taken_on(c, n, s) & ~c.followed[s]))


def plan_matches(c: Context, dims: Dimensions) -> Expr:
    """Whether each plan that would take effect starts from the present state of its record."""

    by_state = rows_by_state("service")

    def begins(m: Expr, state: str) -> Expr:
        valid = about_to_write(c, m) & c.plan[m].isin(*by_state[state])
        return every(dims.service, lambda s: implies(valid & (c.plan_service[m] == s), c.state[s] == state))

    def fits_plan(m: Expr) -> Expr:
        about = implies(c.plan[m].isin(*chain(*by_state.values())), ~c.plan_service[m].is_none())
        return all_of(begins(m, state) for state in by_state) & about

    return every(dims.manager, fits_plan)


def plan_has_destination(row: str) -> Formula:
    """A plan with this row has a destination node."""
    return lambda c, d: every(d.manager, lambda m: implies(c.plan[m] == row, ~c.plan_destination[m].is_none()))


def plan_moves_elsewhere(row: str) -> Formula:
    """The destination of a plan with this row differs from the service's node."""
    return per_plan(lambda c, d, m, n, s: implies(row_planned(c, m, s, row), ~(c.plan_destination[m] == c.node_of[s])))


def rows_by_state(table: str) -> dict[str, list[str]]:
    by_state: dict[str, list[str]] = {}
    for row in TABLES[table].rows:
        by_state.setdefault(row.state, []).append(row.id)
    return by_state


PLAN_INVARIANTS = (
    Property(
        "OneToken",
        "At most one CRM holds the current token.",
        lambda c, d: every(
            d.manager, lambda m: every(d.manager, lambda k: (m == k) | ~c.token_current[m] | ~c.token_current[k])
        ),
    ),
    *(
        Property(f"PlanHasDestination by {row}", "The plan names a destination node.", plan_has_destination(row))
        for row in PLACED_ROWS
    ),
    Property(*properties.NO_STALE_WRITE, lambda c, d: ~c.stale_write),
    Property(
        "PlanOnlyWhileWriting",
        "Only a master that is about to write has a plan.",
        lambda c, d: every(
            d.manager,
            lambda m: (
                implies(c.plan[m] != "none", c.crm[m] == "master.writing")
                & implies(c.plan[m] == "none", c.read_generation[m] == 0)
            ),
        ),
    ),
    Property("PlanMatchesState", "A plan that would take effect starts from its record's present state.", plan_matches),
    Property(
        "PlanThawSafe",
        "A service that a master is about to thaw is shielded if it runs, and its LRM was not released.",
        per_plan(
            lambda c, d, m, n, s: implies(
                row_planned(c, m, s, *THAW_ROWS) & (c.node_of[s] == n),
                ~freeze_acknowledged(c, n, s)
                & (securely_shielded(c, n) | ~(can_write(c, n, s) | about_to_start(c, n, s))),
            )
        ),
    ),
    Property(
        "PlanTakesBack",
        "A service that was handed over leaves its freeze only after the disarm, as new on its configured node.",
        per_plan(
            lambda c, d, m, n, s: (
                implies(row_planned(c, m, s, *THAW_ROWS, *FROZEN_RECOVERY_ROWS), ~c.handed_over[s])
                & implies(
                    row_planned(c, m, s, "service.freeze.take_back"),
                    c.disarm.isin("armed", "deferred") & is_configured_on(c, s, c.plan_destination[m]),
                )
            )
        ),
    ),
    Property(
        "PlanAdoptionSafe",
        "A new service that a master is about to manage is shielded if it runs.",
        per_plan(
            lambda c, d, m, n, s: implies(
                row_planned(c, m, s, *TAKE_ON_ROWS) & (c.node_of[s] == n),
                (securely_shielded(c, n) | ~can_write(c, n, s))
                & ~c.startable_by_hand[s]
                & (c.published_outcome[s] == "success"),
            )
        ),
    ),
    Property(
        "PlanStopTrue",
        "A service that a master is about to mark as stopped, or to place elsewhere, has ended.",
        per_plan(
            lambda c, d, m, n, s: implies(
                row_planned(c, m, s, "service.request_stop.done", "service.freeze.not_returned", *ARRIVAL_ROWS),
                runs_nowhere(c, d, s) & (c.published_outcome[s] == "success"),
            )
        ),
    ),
    Property(
        "PlanHoldsEvidence",
        "A master that is about to write state recovery holds the node's lock as evidence.",
        per_plan(
            lambda c, d, m, n, s: implies(
                row_planned(c, m, s, *FENCED_ROWS) & c.seen_lock_unchanged[m] & (c.node_of[s] == n),
                (c.lock[n] == "fencing") & (c.plan_node[m] == n),
            )
        ),
    ),
    Property(
        "PlanNodeOff",
        "A service that is about to be recovered because its node was off has ended there.",
        per_plan(
            lambda c, d, m, n, s: implies(
                row_planned(c, m, s, *NODE_OFF_ROWS) & c.seen_lock_unchanged[m] & (c.node_of[s] == n),
                nothing_started_since_off(c, n, s) & (c.plan_node[m] == n),
            )
        ),
    ),
    Property(
        "PlanFollowsHolder",
        "A master follows only a published holder.",
        per_plan(lambda c, d, m, n, s: implies(row_planned(c, m, s, *FOLLOW_ROWS), ~c.named_holder[s].is_none())),
    ),
    Property(
        "PlanRecoversFollowed",
        "A master recovers a new service only if it was followed.",
        per_plan(lambda c, d, m, n, s: implies(row_planned(c, m, s, "service.new.node_off"), c.followed[s])),
    ),
    Property(
        "PlanFitsRegistration",
        "A registered service becomes new whenever its node changes. No other one leaves a lost node while it is new.",
        per_plan(
            lambda c, d, m, n, s: (
                implies(row_planned(c, m, s, *UNGUARDED_ARRIVAL_ROWS), ~c.registered[s])
                & implies(row_planned(c, m, s, "service.new.lost"), c.registered[s] & ~c.followed[s])
            )
        ),
    ),
    Property(
        "PlanFreesOwnLock",
        "A master that is about to free a node's lock holds it.",
        per_manager_node(
            lambda c, d, m, n: implies(
                about_to_write(c, m)
                & c.seen_lock_unchanged[m]
                & (c.plan[m] == "node.fence.done")
                & (c.plan_node[m] == n),
                c.lock[n] == "fencing",
            )
        ),
    ),
    Property(
        "FencingLockExpired",
        "A master takes a node's lock for fencing only if it is free or has expired.",
        per_manager_node(
            lambda c, d, m, n: implies(
                c.token_current[m]
                & c.documents_unchanged[m]
                & c.seen_lock_unchanged[m]
                & (c.crm[m] == "master.fencing")
                & (c.plan_node[m] == n),
                (c.lock[n] == "free") | has_passed(c.lock_expiry[n]),
            )
        ),
    ),
    Property(
        "NothingSincePowerOff",
        "If a node was verified to be off, and its lock has not been written since before the power-off request, no "
        "LRM holds the lock, and only new or arriving services run there, none of which was followed.",
        per_plan(lambda c, d, m, n, s: implies(verified_off(c, m, n), nothing_started_since_off(c, n, s))),
    ),
    Property(
        "PowerOffVerified",
        "A master takes the lock of a node that is off only after verifying that.",
        per_manager_node(
            lambda c, d, m, n: implies(
                (c.crm[m] == "master.claiming") & c.documents_unchanged[m] & (c.plan_node[m] == n),
                c.power_off[m, n] == "verified",
            )
        ),
    ),
    Property(
        "LateReleaseHarmless",
        "While a late release may still free its lock, an LRM does not rely on that lock.",
        per_node(lambda c, d, n: implies(release_in_flight(c, n), ~guarding(c, n) & ~renewal_granted(c, n))),
    ),
    Property(
        "PlanMoveTrue",
        "When a master writes the result of a live move, the service runs at most on the node that follows from it.",
        per_plan(
            lambda c, d, m, n, s: (
                implies(
                    row_planned(c, m, s, "service.migrate.done"),
                    runs_only_at_target(c, d, s) & (c.published_outcome[s] == "success"),
                )
                & implies(
                    row_planned(c, m, s, *FAILED_MOVE_ROWS),
                    runs_only_at_source(c, d, s) & ~c.published_outcome[s].isin("none", "success", "wrong_node"),
                )
                & implies(row_planned(c, m, s, "service.fence.fenced"), c.target[s].is_none())
            )
        ),
    ),
    *(
        Property(
            f"PlanMovesElsewhere by {row}", "The plan moves the service to another node.", plan_moves_elsewhere(row)
        )
        for row in SENDING_ROWS
    ),
)
