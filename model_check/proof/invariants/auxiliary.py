"""Auxiliary invariants, which the proof of hacore's own tables does not need, but the proof of a mutant may.

All but the last hold for hacore's tables as well. Often two safeguards prevent the same failure, and the invariant
relies on one of them. For example, a master may take a marked node's lock because the store checks that it is as it was
read. The other safeguard, that the mark keeps the node's LRM from taking the lock, would suffice too.
"""

from __future__ import annotations

from hacore.protocol.tables import TABLES
from model_check.language.model import every, has_passed, implies, is_ahead
from model_check.models.fields import service_in_fence
from model_check.models.master_plans import verified_off
from model_check.models.properties import Property
from model_check.proof.invariants.plans import FENCED_ROWS
from model_check.proof.invariants.predicates import (
    DEADLINE_ANSWERED_STATES,
    HOLDING_STATES,
    LOCK_ANSWERED_STATES,
    SPAWNING_STATES,
    about_to_start,
    about_to_write,
    has_job,
    newly_configured_here,
    per_manager_node,
    per_node,
    per_node_service,
    per_plan,
    per_service,
    release_in_flight,
    row_planned,
    shielded,
)

MARKING_ROWS = tuple(row.id for row in TABLES["node"].rows if row.target == "fence" != row.state)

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
                implies(
                    c.lrm[n].isin(*HOLDING_STATES)
                    | ((c.lrm[n] == "wait.lock_answered") & (c.store_answer[n] == "granted")),
                    shielded(c, n) & ~release_in_flight(c, n),
                )
                & implies(
                    c.lrm[n].isin(*HOLDING_STATES, "wait.lock_answered")
                    | ((c.lrm[n] == "wait.watchdog_answered") & c.watchdog_accepted[n]),
                    c.armed[n] & ~c.orphaned[n],
                )
            )
        ),
    ),
    Property(
        "OffHoldsNoLock",
        "No LRM holds its lock on a node that has since been verified to be off.",
        per_manager_node(
            lambda c, d, m, n: implies(
                verified_off(c, m, n),
                ~c.lrm[n].isin(*HOLDING_STATES)
                & ~((c.lrm[n] == "wait.lock_answered") & (c.store_answer[n] == "granted")),
            )
        ),
    ),
    Property(
        "PlanNodeOffEnded",
        "A frozen service that a master is about to recover has ended everywhere, even if the lock was taken since.",
        per_plan(
            lambda c, d, m, n, s: implies(
                row_planned(c, m, s, "service.freeze.node_off"), ~c.runs[n, s] & ~about_to_start(c, n, s)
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
        per_manager_node(
            lambda c, d, m, n: implies(
                c.token_current[m] & (c.crm[m] == "master.fencing") & (c.plan_node[m] == n),
                (c.node_state[n] == "fence") & ((c.lock[n] == "free") | has_passed(c.lock_expiry[n])),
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
    Property(
        "MovesOnlyStopped",
        "A service with a live move runs nowhere, so nothing is moved live.",
        per_node_service(
            lambda c, d, n, s: implies(
                (c.state[s] == "migrate") | has_job(c, n, s, "migrate"),
                ~c.runs[n, s] & ~has_job(c, n, s, "start") & ~c.startable_by_hand[s],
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
        "Every running service was running when it was configured.",
        per_node_service(lambda c, d, n, s: implies(c.runs[n, s], newly_configured_here(c, n, s))),
    ),
)
