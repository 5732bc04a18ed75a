"""Auxiliary invariants, which the proof of hacore's own tables does not need, but the proof of a mutant may.

They are candidates: a proof uses only those that are inductive for its mutant. Often two safeguards prevent the same
failure, and the invariant relies on one of them. For example, a master may take a marked node's lock because the store
checks that it is as it was read. The other safeguard, that the mark keeps the node's LRM from taking the lock, would
suffice too.
"""

from __future__ import annotations

from hacore.protocol.tables import TABLES
from model_check.language.model import Context, Expr, every, implies, is_ahead, is_no_later
from model_check.models.fields import Dimensions, service_in_fence
from model_check.models.master_plans import verified_off
from model_check.models.properties import Property
from model_check.models.worker import MOVE_JOBS
from model_check.proof.invariants.leases import keeps_only_if
from model_check.proof.invariants.plans import FENCED_ROWS, TAKE_ON_ROWS
from model_check.proof.invariants.predicates import (
    DEADLINE_ANSWERED_STATES,
    GUARDING_STATES,
    HOLDING_STATES,
    LOCK_ANSWERED_STATES,
    RELEASING_STATES,
    SPAWNING_STATES,
    THAW_ROWS,
    about_to_start,
    about_to_write,
    can_write,
    freeze_acknowledged,
    frozen_here,
    guarding,
    has_job,
    has_opened_watchdog,
    job_chosen,
    newly_configured_here,
    not_taken_on,
    per_manager_node,
    per_node,
    per_node_service,
    per_plan,
    per_service,
    release_in_flight,
    renewal_granted,
    row_planned,
    securely_shielded,
    shielded,
    thaw_planned,
)

MARKING_ROWS = tuple(row.id for row in TABLES["node"].rows if row.target == "fence" != row.state)
WAITING_STATES = (
    *("wait_for_agent_lock", "wait.orphans_answered", "wait.publishing", "wait.round_done", "wait.arming"),
    *("maintenance.empty", "exited"),
)


def is_waiting(c: Context, n: Expr) -> Expr:
    """Whether the LRM must open or resume a watchdog before it can close one or take its lock."""
    is_refused = c.lrm[n].isin("wait.watchdog_answered", "wait.resume_answered") & ~c.watchdog_accepted[n]
    return c.lrm[n].isin(*WAITING_STATES) | is_refused


def stays_shielded(c: Context, n: Expr) -> Expr:
    """Whether the node is securely shielded, or shielded by a watchdog that a waiting LRM has left open."""
    return securely_shielded(c, n) | (shielded(c, n) & is_waiting(c, n) & ~release_in_flight(c, n))


def holds_or_has_left(c: Context, n: Expr) -> Expr:
    """Whether the LRM is securely shielded, or has given up its lock without closing its watchdog."""
    has_left = is_waiting(c, n) | (c.lrm[n].isin(*RELEASING_STATES) & ~c.lrm[n].isin(*HOLDING_STATES))
    return c.armed[n] & ~c.orphaned[n] & (has_left | (securely_shielded(c, n) & c.lrm[n].isin(*HOLDING_STATES)))


def has_been_granted(c: Context, n: Expr) -> Expr:
    """Whether the store has granted the LRM's last request for its lock, whatever the watchdog has answered."""
    is_granted = c.lrm[n].isin(*LOCK_ANSWERED_STATES) & (c.store_answer[n] == "granted")
    return c.lrm[n].isin(*GUARDING_STATES, *DEADLINE_ANSWERED_STATES) | is_granted


def relies_on_no_shield(c: Context, n: Expr, s: Expr) -> Expr:
    """Whether the node's lock could be taken although it has not expired."""
    is_idle = ~guarding(c, n) & ~renewal_granted(c, n) & ~c.peers_known[n] & ~c.kept[n, s]
    is_exempt = frozen_here(c, n, s) | (not_taken_on(c, n, s) & (c.orphaned[n] | ~about_to_start(c, n, s)))
    is_ignored = (c.worker[n, s] == "none") | ~c.worker_current[n, s]
    return is_idle & is_ignored & implies(can_write(c, n, s) | about_to_start(c, n, s), is_exempt)


def extends_not_while_waiting(c: Context, dims: Dimensions, n: Expr) -> Expr:
    late_is_own = ~c.late_renewal[n] | (c.late_other_lifetime[n] == c.other_timing[n])
    is_own_timing = (c.other_lifetime[n] == c.other_timing[n]) & late_is_own
    return (
        implies(c.peers_known[n], is_own_timing & holds_or_has_left(c, n))
        & implies(c.asked[n], c.peers_known[n] & is_no_later(c.asked_deadline[n], dims.new_deadline(c, n)))
        & implies(is_ahead(c.asked_deadline[n]), c.asked[n])
    )


def is_armed_until_killed(c: Context, _: Dimensions, n: Expr, s: Expr) -> Expr:
    is_accepted = c.lrm[n].isin("wait.watchdog_answered", "wait.resume_answered") & c.watchdog_accepted[n]
    is_unarmed = ~c.armed[n] & (c.lrm[n].isin(*HOLDING_STATES, "wait.lock_answered") | is_accepted)
    is_killing = c.lrm[n].isin("lost.killing", "lost.kill_answered")
    has_killed = (c.lrm[n] == "lost.kill_answered") & c.nothing_left[n] & ~c.reset_needed[n]
    is_spared = ~c.runs[n, s] | newly_configured_here(c, n, s) | (c.node_of[s] != n)
    return implies(is_unarmed, is_killing & ~c.pending_write[n, s] & is_spared) & implies(has_killed, is_spared)


AUXILIARY_INVARIANTS = (
    # ---------------------------------------------------------------------- values are recent
    Property(
        "NextDeadlineRecent",
        "An LRM keeps the deadline allowed by a renewal only while it handles the store's answer.",
        per_node(lambda c, d, n: implies(is_ahead(c.next_deadline[n]), c.lrm[n].isin(*LOCK_ANSWERED_STATES))),
    ),
    Property(
        "AcceptanceRecent",
        "An LRM keeps the multiplexer's answer only while it handles it.",
        per_node(
            lambda c, d, n: implies(
                c.watchdog_accepted[n],
                c.lrm[n].isin(
                    "wait.watchdog_answered",
                    "wait.resume_answered",
                    "lost.deadline_answered",
                    *DEADLINE_ANSWERED_STATES,
                ),
            )
        ),
    ),
    Property(
        "VerificationRecent",
        "An LRM keeps the result of a kill only while it handles it.",
        per_node(
            lambda c, d, n: implies(c.nothing_left[n], c.lrm[n].isin("wait.orphans_answered", "lost.kill_answered"))
        ),
    ),
    Property(
        "JobOnlyWhileSpawning",
        "Only an LRM that is about to start a worker has chosen a job.",
        per_node_service(lambda c, d, n, s: implies(c.job_service[n] == s, c.lrm[n].isin(*SPAWNING_STATES))),
    ),
    Property(
        "UpkeepNotStopped",
        "An LRM does not restart a service that it has stopped for a shutdown.",
        per_node_service(
            lambda c, d, n, s: implies(
                job_chosen(c, n, s) & (c.lrm[n] == "lost.spawning"), ~c.stopped_for_shutdown[n, s]
            )
        ),
    ),
    Property(
        "WaitingNotActive",
        "An LRM that waits for its lock does not publish mode active.",
        per_node(lambda c, d, n: implies(c.lrm[n] == "wait.publishing", ~(c.mode_to_publish[n] == "active"))),
    ),
    Property(
        "ModeOnlyWhilePublishing",
        "Only an LRM that is about to publish has chosen a mode to publish.",
        per_node(
            lambda c, d, n: implies(
                ~(c.mode_to_publish[n] == "same"), c.lrm[n].isin("wait.publishing", "active.publishing")
            )
        ),
    ),
    # ------------------------------------------------------------------------------------------ shielded from the start
    Property(
        "ShieldedSinceLocked",
        "An LRM is shielded from the moment its lock is granted, even before it relies on that.",
        per_node(
            lambda c, d, n: (
                implies(has_been_granted(c, n), shielded(c, n) & ~release_in_flight(c, n))
                & implies(
                    c.lrm[n].isin(*HOLDING_STATES)
                    | has_been_granted(c, n)
                    | (c.lrm[n].isin("wait.watchdog_answered", "wait.resume_answered") & c.watchdog_accepted[n]),
                    c.armed[n] & ~c.orphaned[n],
                )
            )
        ),
    ),
    Property(
        "OffHoldsNoLock",
        "No LRM holds its lock on a node that has since been verified to be off.",
        per_manager_node(lambda c, d, m, n: implies(verified_off(c, m, n), ~has_been_granted(c, n))),
    ),
    Property(
        "PlanNodeOffEnded",
        "A frozen service that a master is about to recover has ended everywhere, even if the lock was taken since.",
        per_plan(
            lambda c, d, m, n, s: implies(
                row_planned(c, m, s, "service.freeze.node_off"), ~can_write(c, n, s) & ~about_to_start(c, n, s)
            )
        ),
    ),
    # ------------------------------------------------------------------------------------------ the master and its mark
    Property(
        "ReadsOnlyWhileDeciding",
        "Only a master that is about to write relies on documents that it has read.",
        lambda c, d: every(
            d.manager,
            lambda m: implies(
                c.documents_unchanged[m], c.crm[m].isin("master.writing", "master.fencing", "master.claiming")
            ),
        ),
    ),
    Property(
        "MasterReadsCurrent",
        "Only the master writes, so the documents on which it decides stay as it read them.",
        lambda c, d: every(
            d.manager,
            lambda m: implies(
                c.token_current[m]
                & (
                    ((c.crm[m] == "master.writing") & (c.plan[m] != "none"))
                    | c.crm[m].isin("master.fencing", "master.claiming")
                ),
                c.documents_unchanged[m],
            ),
        ),
    ),
    Property(
        "MarkBarsLrm",
        "The LRM of a marked node cannot take its lock while a master is about to act on the mark.",
        per_plan(
            lambda c, d, m, n, s: (
                implies(row_planned(c, m, s, *FENCED_ROWS) & (c.node_of[s] == n), ~(c.lock[n] == "lrm"))
                & implies(
                    about_to_write(c, m) & (c.plan[m] == "node.fence.done") & (c.plan_node[m] == n),
                    ~(c.lock[n] == "lrm") & (c.node_state[n] == "fence"),
                )
            )
        ),
    ),
    Property(
        "MarkBarsRenewal",
        "The LRM of a marked node can neither take nor renew its lock while a master is about to take it.",
        per_plan(
            lambda c, d, m, n, s: implies(
                c.token_current[m] & (c.crm[m] == "master.fencing") & (c.plan_node[m] == n),
                (c.node_state[n] == "fence") & relies_on_no_shield(c, n, s),
            )
        ),
    ),
    Property(
        "MarkedUntilRecovered",
        "A marked node has services in state fence until its lock has been taken for fencing.",
        per_node(
            lambda c, d, n: implies(c.node_state[n] == "fence", ~(c.lock[n] == "lrm") | service_in_fence(c, d, n))
        ),
    ),
    Property(
        "MarkNeedsFencedService",
        "A master marks a node only if a service there is in state fence.",
        per_manager_node(
            lambda c, d, m, n: implies(
                about_to_write(c, m) & c.plan[m].isin(*MARKING_ROWS) & (c.plan_node[m] == n), service_in_fence(c, d, n)
            )
        ),
    ),
    # ------------------------------------------------------------------------- a waiting LRM leaves its watchdog open
    Property(
        "NothingKeptAfterKill",
        "An LRM that has just killed its services, or resumed a deadline, has no worker and restarts no service.",
        per_node_service(
            lambda c, d, n, s: implies(
                ((c.lrm[n] == "lost.kill_answered") & c.nothing_left[n])
                | ((c.lrm[n] == "wait.resume_answered") & c.watchdog_accepted[n]),
                ~c.kept[n, s] & (c.worker[n, s] == "none"),
            )
        ),
    ),
    Property(
        "RunsProtectedWhileWaiting",
        "As RunsProtected, but a watchdog that a waiting LRM has left open is a shield, too.",
        per_node_service(
            lambda c, d, n, s: implies(
                can_write(c, n, s) | about_to_start(c, n, s),
                stays_shielded(c, n)
                | frozen_here(c, n, s)
                | (not_taken_on(c, n, s) & (c.orphaned[n] | ~about_to_start(c, n, s))),
            )
        ),
    ),
    Property(
        "PlansSafeWhileWaiting",
        "As PlanThawSafe and PlanAdoptionSafe, but a watchdog that a waiting LRM has left open is a shield, too.",
        per_plan(
            lambda c, d, m, n, s: implies(
                c.node_of[s] == n,
                implies(
                    row_planned(c, m, s, *THAW_ROWS),
                    ~freeze_acknowledged(c, n, s)
                    & (stays_shielded(c, n) | ~(can_write(c, n, s) | about_to_start(c, n, s))),
                )
                & implies(
                    row_planned(c, m, s, *TAKE_ON_ROWS),
                    (stays_shielded(c, n) | ~can_write(c, n, s))
                    & ~c.startable_by_hand[s]
                    & (c.published_outcome[s] == "success"),
                ),
            )
        ),
    ),
    Property(
        "ExtendsNotWhileWaiting",
        "As ExtendsOnlyShielded, but an LRM that has left its watchdog open may still know its peers while it waits.",
        per_node(extends_not_while_waiting),
    ),
    Property(
        "UpkeepNotWhileWaiting",
        "As UpkeepShielded, but an LRM that has left its watchdog open may still keep a service while it waits.",
        per_node_service(lambda c, d, n, s: keeps_only_if(c, n, s, holds_or_has_left(c, n) & (c.state[s] != "new"))),
    ),
    # --------------------------------------------------------------------------------- killing and resuming unarmed
    Property(
        "ResumesOnlyArmed",
        "An LRM tries to resume a deadline only while there is one, and knows no peers then.",
        per_node(
            lambda c, d, n: implies(
                c.lrm[n].isin("wait.orphans_answered", "wait.resume_answered"), c.armed[n] & ~c.peers_known[n]
            )
        ),
    ),
    Property(
        "ArmedUntilKilled",
        "As ArmedUntilClosed, but an LRM may repeat a kill without a watchdog if nothing is left to kill.",
        per_node_service(is_armed_until_killed),
    ),
    Property(
        "WritesBarResumption",
        "Where a write is pending, an LRM repeats its kill, or waits without trying to resume a deadline.",
        per_node_service(
            lambda c, d, n, s: implies(
                c.pending_write[n, s],
                c.lrm[n].isin("lost.killing", "lost.kill_answered")
                | (~has_opened_watchdog(c, n) & (c.lrm[n] != "wait.resume_answered")),
            )
        ),
    ),
    # ------------------------------------------------------------------------------------- monitored and new services
    Property(
        "MonitorsOnlyItsOwn",
        "A worker monitors a service only where it may start it, and until its request has an outcome.",
        per_node_service(
            lambda c, d, n, s: implies(
                has_job(c, n, s, "watch"),
                (c.node_of[s] == n)
                & ~c.state[s].isin("new", "stopped", "request_start", "recovery")
                & ((c.state[s] == "started") | ((c.outcome[n, s] == "none") & (c.published_outcome[s] == "none")))
                & every(d.node, lambda k: (k == n) | ~can_write(c, k, s))
                & (
                    (securely_shielded(c, n) & (c.lrm[n] != "wait.releasing"))
                    | (frozen_here(c, n, s) & ~thaw_planned(c, d, s))
                ),
            )
        ),
    ),
    Property(
        "StopsOnlyBeforeMove",
        "As MovingMatchesJob, but a worker may stop a service instead of moving it, if it has not yet been moved.",
        per_node_service(
            lambda c, d, n, s: (
                implies(c.worker[n, s] == "moving", c.worker_job[n, s] == "migrate")
                & implies(
                    (c.worker[n, s] == "stopping") & (c.worker_job[n, s] == "migrate"),
                    every(d.node, lambda k: (k == n) | ~can_write(c, k, s)),
                )
            )
        ),
    ),
    Property(
        "SendsOnlyStopped",
        "A worker sends the data of a service only for a move, and only after the service has ended on its node.",
        per_node_service(
            lambda c, d, n, s: implies(
                c.worker[n, s] == "sending",
                c.worker_job[n, s].isin(*MOVE_JOBS) & implies(c.worker_current[n, s], ~can_write(c, n, s)),
            )
        ),
    ),
    Property(
        "NewNeverRecovered",
        "No master recovers a new service, because the model has no services that are moved without hacore.",
        lambda c, d: every(d.manager, lambda m: c.plan[m] != "service.new.node_off"),
    ),
    # ---------------------------------------------------------------------------------------- what a mutant never does
    Property("NeverAsks", "No LRM asks to extend its lease.", per_node(lambda c, d, n: ~c.asked[n])),
    Property(
        "NeverHalts",
        "No LRM stops a service for a shutdown.",
        per_node_service(lambda c, d, n, s: ~c.stopped_for_shutdown[n, s] & ~has_job(c, n, s, "halt")),
    ),
    Property(
        "NeverMovesLive",
        "A service runs only on its record's node.",
        per_node_service(lambda c, d, n, s: implies(can_write(c, n, s), c.node_of[s] == n)),
    ),
    Property(
        "MovesOnlyStopped",
        "A service with a live move runs nowhere, so nothing is moved live.",
        per_node_service(
            lambda c, d, n, s: implies(
                (c.state[s] == "migrate") | has_job(c, n, s, "migrate"),
                ~can_write(c, n, s) & ~has_job(c, n, s, "start") & ~c.startable_by_hand[s],
            )
        ),
    ),
    Property(
        "FencedNotMoving",
        "A service that waits for its node to be fenced was not being moved.",
        per_service(lambda c, d, s: implies(c.state[s] == "fence", c.target[s].is_none())),
    ),
    Property(
        "OnlyNewServicesRun",
        "Every running service was running when it was configured, and no worker restarts one.",
        per_node_service(
            lambda c, d, n, s: (
                implies(can_write(c, n, s), newly_configured_here(c, n, s))
                & ~c.worker[n, s].isin("cleaning", "repairing", "starting")
            )
        ),
    ),
)
