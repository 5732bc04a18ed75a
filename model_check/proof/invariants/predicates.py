"""Predicates from which the invariants are built: shielded, guarding, frozen here, planned."""

from __future__ import annotations

from collections.abc import Callable

from msgspec.structs import replace

from hacore.core.protocol.table import Fact, Row
from hacore.core.protocol.tables.lrm_table import LRM
from model_check.language.expr import Expr, any_of, is_ahead, is_no_later
from model_check.models.cached_writes import has_late_write
from model_check.models.fields import RELEASE_MODES, STARTING_JOBS, Cluster
from model_check.models.lrm import JOB_KIND_BY_STATE
from model_check.models.properties import arriving, is_such_job
from model_check.proof.invariants.new_states import find_like_states, is_fact_needed

HOLDING_STATES = tuple(
    state.name
    for state in LRM.states
    if state.public_name in {"active", "maintenance", "lost_agent_lock"}
    and state.name
    not in {
        "active.releasing",
        "active.releasing_to_exit",
        "maintenance.releasing",
        "lost.releasing",
        "maintenance.empty",
        "maintenance.empty_round_done",
    }
)
"""States in which an LRM assumes that it owns its lock, and has an open watchdog."""
DEADLINE_ANSWERED_STATES = ("active.deadline_answered", "maintenance.deadline_answered")
"""States in which the LRM has the watchdog's answer to its request to move the deadline."""
GUARDING_STATES = tuple(
    state for state in HOLDING_STATES if state not in DEADLINE_ANSWERED_STATES and not state.startswith("lost")
)
"""States in which the LRM relies on its lock and watchdog: it may start services."""
LOCK_ANSWERED_STATES = (
    "wait.lock_answered",
    "active.lock_answered",
    "maintenance.lock_answered",
    "lost.retake_answered",
)
SPAWNING_STATES = ("active.spawning", "maintenance.spawning", "lost.spawning", "lost.stopping")
RELEASING_STATES = (
    *("active.closing", "active.closing_to_exit", "maintenance.closing", "lost.closing_to_exit"),
    *("active.releasing", "active.releasing_to_exit", "maintenance.releasing", "wait.releasing", "lost.releasing"),
)
"""States in which the LRM is about to close its watchdog, or to release its lock afterwards."""
STOPPING_STATES = ("request_stop", "relocate", "request_start_balance", "freeze")
"""States in which outcome ``success`` means that the service no longer runs on its node."""
RowTest = Callable[[Row], bool]
"""Selects rows of the service table."""


def list_rows(c: Cluster, is_chosen: RowTest, needs: Fact | None = None) -> list[str]:
    """Return the ids of such rows in the checked service table, and with ``needs``, of those that need this fact.

    The test sees a variant's new states as the states that they are like.
    """
    table = c.model.tables["service"]
    like = find_like_states(table)
    ids = []
    for row in table.rows:
        seen = replace(row, state=like.get(row.state, row.state), target=like.get(row.target, row.target))
        if is_chosen(seen) and (needs is None or is_fact_needed(table, row, needs)):
            ids.append(row.id)
    return ids


def is_thaw(row: Row) -> bool:
    return row.state == "freeze" and row.target not in {"freeze", "new", "recovery"}


# ------------------------------------------------------------------------------------------------------- predicates


def can_write(c: Cluster, n: Expr, s: Expr) -> Expr:
    """Whether the service runs on the node, or has left a write there. In the invariants, both count as running."""
    is_exempt = (c.holder[s] == n) | (c.moved_to[s] == n) | c.is_leftover(n, s)
    return (c.runs[n, s] | has_late_write(c, n, s)) & ~is_exempt


def shielded(c: Cluster, n: Expr) -> Expr:
    """Whether the watchdog resets the node before its lock can be taken."""
    return c.armed[n] & owns_lock(c, n) & is_no_later(c.reset_at[n], c.lock_expiry[n])


def owns_lock(c: Cluster, n: Expr) -> Expr:
    """Whether the node's LRM has the lock with the lifetime of its own timing, which no late request can change."""
    late_is_own = ~c.late_renewal[n] | (c.late_other_lifetime[n] == c.other_timing[n])
    return (c.lock[n] == "lrm") & (c.other_lifetime[n] == c.other_timing[n]) & late_is_own


def guarding(c: Cluster, n: Expr) -> Expr:
    """Whether the LRM relies on its lock and watchdog, now or after its next step."""
    return c.lrm[n].isin(*GUARDING_STATES) | (c.lrm[n].isin(*DEADLINE_ANSWERED_STATES) & c.watchdog_accepted[n])


def has_opened_watchdog(c: Cluster, n: Expr) -> Expr:
    """Whether the LRM has opened or resumed its watchdog, and has not closed it."""
    is_accepted = c.lrm[n].isin("wait.watchdog_answered", "wait.resume_answered") & c.watchdog_accepted[n]
    return c.lrm[n].isin(*HOLDING_STATES, "wait.lock_answered") | is_accepted


def renewal_granted(c: Cluster, n: Expr) -> Expr:
    """Whether the store has granted the lock, and the LRM is about to move the watchdog's deadline accordingly."""
    return c.lrm[n].isin(*LOCK_ANSWERED_STATES) & (c.store_answer[n] == "granted") & is_ahead(c.next_deadline[n])


def lock_not_held(c: Cluster, n: Expr) -> Expr:
    """Whether the LRM does not hold its lock, and an open watchdog may be closed: by the LRM, or by a late call."""
    has_resumed = (c.lrm[n] == "wait.resume_answered") & c.watchdog_accepted[n]
    return ~c.lrm[n].isin(*HOLDING_STATES) & ~has_resumed & (~c.orphaned[n] | c.late_close[n])


def releasing(c: Cluster, n: Expr) -> Expr:
    """Whether the LRM is about to close its watchdog, or to release its lock afterwards."""
    has_ended_all = (c.lrm[n] == "lost.kill_answered") & c.nothing_left[n] & ~c.reset_needed[n]
    return c.lrm[n].isin(*RELEASING_STATES) | has_ended_all


def securely_shielded(c: Cluster, n: Expr) -> Expr:
    """Whether the node is shielded and stays so: its LRM holds the lock, and no late release can free that."""
    return shielded(c, n) & ~lock_not_held(c, n) & ~release_in_flight(c, n)


def release_in_flight(c: Cluster, n: Expr) -> Expr:
    """Whether a late release may still free this node's lock."""
    return (c.late_request[n] == "release") & (c.late_valid[n] | ~c.late_checked[n])


def active_in_flight(c: Cluster, n: Expr) -> Expr:
    """Whether a late request may still publish mode ``active`` for this LRM."""
    return (c.late_request[n] == "active") & (c.late_valid[n] | ~c.late_checked[n])


def about_to_start(c: Cluster, n: Expr, s: Expr) -> Expr:
    """Whether a worker on this node may start the service."""
    return has_job(c, n, s, *STARTING_JOBS)


def has_job(c: Cluster, n: Expr, s: Expr, *jobs: str) -> Expr:
    """Whether a worker on this node has such a job, or the LRM may start one that has without reading anything."""
    worker = c.has_worker(n, s) & is_such_job(c, n, s, c.worker_job[n, s], *jobs)
    chosen = job_chosen(c, n, s) & is_such_job(c, n, s, c.job_kind[n, s], *jobs)
    return worker | chosen | (c.kept[n, s] & ~c.is_leftover(n, s) & ("start" in jobs))


def job_chosen(c: Cluster, n: Expr, s: Expr) -> Expr:
    """Whether the LRM is about to start a worker for the service."""
    return c.job_pending[n, s] & c.lrm[n].isin(*SPAWNING_STATES)


def runs_nowhere(c: Cluster, s: Expr) -> Expr:
    """Whether the service runs nowhere, and no worker may start it."""
    return c.every(lambda n: ~can_write(c, n, s) & ~about_to_start(c, n, s))


def frozen_here(c: Cluster, n: Expr, s: Expr) -> Expr:
    """Whether the service is frozen on this node, and no published mode claims that it is guarded."""
    return (c.node_of[s] == n) & (c.state[s] == "freeze") & (c.mode[n] != "active") & ~active_in_flight(c, n)


def newly_configured_here(c: Cluster, n: Expr, s: Expr) -> Expr:
    """Whether the service has just been configured here, and no LRM guards it yet."""
    adopted = (c.published_outcome[s] == "success") | (c.outcome[n, s] == "success")
    return (c.node_of[s] == n) & (c.state[s] == "new") & ~adopted


def not_taken_on(c: Cluster, n: Expr, s: Expr) -> Expr:
    """Whether the service may run here although no LRM guards it yet."""
    return newly_configured_here(c, n, s) | arriving(c, n, s)


def runs_only_at(c: Cluster, s: Expr, node: Expr) -> Expr:
    """Whether the service runs at most on this node, and no worker may start or move it."""
    return c.every(lambda n: ~about_to_start(c, n, s) & (~can_write(c, n, s) | (node == n)))


def may_run(c: Cluster, n: Expr, s: Expr) -> Expr:
    return can_write(c, n, s) | about_to_start(c, n, s)


def freeze_acknowledged(c: Cluster, n: Expr, s: Expr) -> Expr:
    """Whether the service is frozen in answer to this LRM's last request for release."""
    frozen = (c.node_of[s] == n) & (c.state[s] == "freeze")
    return frozen & (c.release_published[n] | c.mode[n].isin(*RELEASE_MODES)) & (c.acknowledged[s] == c.generation[n])


def row_planned(c: Cluster, m: Expr, s: Expr, *rows: str) -> Expr:
    """Whether a master has decided one of these rows for the service, and its write would take effect."""
    return about_to_write(c, m) & (c.plan_service[m] == s) & c.plan[m].isin(*rows)


def thaw_planned(c: Cluster, s: Expr) -> Expr:
    """Whether a master is about to thaw the service."""
    return c.some(lambda m: row_planned(c, m, s, *list_rows(c, is_thaw)))


def about_to_write(c: Cluster, m: Expr) -> Expr:
    """Whether a master is about to write its plan, and the documents are as it read them."""
    return (c.crm[m] == "master.writing") & c.token_current[m] & c.documents_unchanged[m]


def job_matches_state(kind: Expr, state: Expr) -> Expr:
    """Whether a service in this state needs a job of this kind."""
    return any_of(
        (kind == job) & state.isin(*(name for name, needed in JOB_KIND_BY_STATE.items() if needed == job))
        for job in dict.fromkeys(JOB_KIND_BY_STATE.values())
    ) | ((kind == "watch") & (state == "started"))
