"""The meaning of the LRM table's facts and actions in the cluster model."""

from __future__ import annotations

from functools import partial

from hacore.core.protocol.table import Action, Fact
from hacore.core.protocol.tables import (
    GRANTED,
    INACTIVE_STATES,
    MAINTENANCE_REQUESTED,
    RESTART_REQUESTED,
    SHUTDOWN_REQUESTED,
    UNFREEZABLE_STATES,
)
from hacore.core.protocol.tables import lrm_table as protocol
from model_check.language.expr import FALSE, TIMER_OFF, TRUE, Expr, any_of, is_ahead, ite, lift
from model_check.language.model import ActionBody
from model_check.models import fault_episodes, leases
from model_check.models.fields import JOB, RELEASE_MODES, Cluster, is_marked, is_unknown_to_lrm
from model_check.models.master_plans import invalidate_late_release, relies_on_lock
from model_check.models.rows import UNKNOWN, Outcomes, TableSemantics, Truth, assign, do_nothing, unknown_if

JOB_KIND_BY_STATE = {
    "new": "guard",
    "started": "start",
    "request_stop": "stop",
    "stopped": "stop",
    "request_start_balance": "balance",
    "relocate": "relocate",
    "migrate": "migrate",
    "error": "skip",
}
JOB_KINDS = (*dict.fromkeys(JOB_KIND_BY_STATE.values()), "watch")
EVENT_BY_JOB_KIND = {"watch": "service_dies", "skip": "error_jobs"}
"""Jobs that exist only in configurations with an event."""
NAMES_BY_MODE = {
    "active": (protocol.MODE_ACTIVE, protocol.SET_MODE_ACTIVE),
    "idle": (protocol.MODE_IDLE, protocol.SET_MODE_IDLE),
    "restart": (protocol.MODE_RESTART, protocol.SET_MODE_RESTART),
    "shutdown": (protocol.MODE_SHUTDOWN, protocol.SET_MODE_SHUTDOWN),
    "maintenance": (protocol.MODE_MAINTENANCE, protocol.SET_MODE_MAINTENANCE),
    "disarm": (protocol.MODE_DISARM, protocol.SET_MODE_DISARM),
}
"""The fact that a mode is published, and the action that chooses it."""
_forget_acceptance, _forget_kill = assign("watchdog_accepted", False, "n"), assign("nothing_left", False, "n")


def involves_node(c: Cluster, n: Expr, s: Expr) -> Expr:
    """Whether the service's record names this node, as its node or as its target."""
    return (c.node_of[s] == n) | (c.target[s] == n)


def needs_no_guard(c: Cluster, n: Expr, s: Expr) -> Expr:
    """Whether the service may run unguarded. A freeze counts if it answers this LRM's last request for release."""
    is_acknowledged = (c.state[s] != "freeze") | (c.acknowledged[s] == c.generation[n])
    return c.state[s].isin(*INACTIVE_STATES) & is_acknowledged


def nothing_to_guard(c: Cluster, n: Expr, s: Expr) -> Expr:
    """Whether this node has nothing of the service to guard, now or later.

    That includes a new service for which no LRM has reported an outcome. An LRM does not know the workers that a killed
    predecessor has left behind.
    """
    not_adopted = (c.state[s] == "new") & ~c.is_answered(s)
    done = (~c.has_worker(n, s) | c.orphaned[n]) & ~c.has_outcome(n, s)
    return done & (~involves_node(c, n, s) | needs_no_guard(c, n, s) | not_adopted)


def stopped_while_frozen(c: Cluster, n: Expr, s: Expr) -> Expr:
    """Whether the LRM has stopped a frozen service because the node shuts down: it reports that to the master."""
    return (c.node_of[s] == n) & (c.state[s] == "freeze") & c.stopped_for_shutdown[n, s]


def _is_stop_unreported(c: Cluster, n: Expr, s: Expr) -> Expr:
    return stopped_while_frozen(c, n, s) & ~c.is_answered(s)


def _invalidate_masters_reads(c: Cluster, n: Expr) -> None:
    c.seen_lock_unchanged[:] = lambda m: c.seen_lock_unchanged[m] & ~relies_on_lock(c, m, n)
    c.lock_untouched[:, n] = False


def invalidate_lock_reads(c: Cluster, n: Expr) -> None:
    """Invalidate what masters and late requests have read of this node's lock."""
    _invalidate_masters_reads(c, n)
    invalidate_late_release(c, n)


def end_workers(c: Cluster, n: Expr) -> None:
    c.worker[n, :] = "none"
    c.worker_job[n, :] = "start"
    c.worker_current[n, :] = False
    c.stop_failed[n, :] = False


def forget_jobs(c: Cluster, n: Expr) -> None:
    c.job_pending[n, :] = False
    c.job_kind[n, :] = "start"
    c.job_current[n, :] = False


def build_semantics(c: Cluster) -> TableSemantics:
    n = c.symbol("n")
    return TableSemantics(
        state_field="lrm",
        params="n",
        facts=_list_facts(c, n),
        effects=_list_effects(),
        call_conditions=fault_episodes.lrm_call_conditions(c, n),
        on_round_end=fault_episodes.on_round_end,
        answer_resets={
            GRANTED: _forget_call,
            protocol.ACCEPTED: _forget_acceptance,
            protocol.NOTHING_LEFT: _forget_kill,
        },
        false_facts=c.config.false_facts,
    )


# ------------------------------------------------------------------------------------------------------ facts


def _list_facts(c: Cluster, n: Expr) -> dict[Fact, Truth]:
    shuts_down = c.requested_exit[n] == "shutdown"
    has_stop_ready = c.some(partial(stop_ready, c, n))
    has_stopped_all = c.every(lambda s: (c.node_of[s] != n) | c.stopped_for_shutdown[n, s])
    has_no_work = c.every(lambda s: ~involves_node(c, n, s) & ~c.has_worker(n, s))
    return {
        protocol.FENCE_REQUESTED: is_marked(c, n),
        protocol.ACTIVE_SERVICES: c.some(lambda s: involves_node(c, n, s) & ~c.state[s].isin(*INACTIVE_STATES)),
        protocol.FROZEN_SERVICES: c.some(lambda s: involves_node(c, n, s) & (c.state[s] == "freeze")),
        protocol.RELEASABLE: c.every(lambda s: ~involves_node(c, n, s) | needs_no_guard(c, n, s)),
        protocol.NOTHING_GUARDED: c.every(lambda s: nothing_to_guard(c, n, s)),
        protocol.NO_FREEZE_PENDING: c.every(
            lambda s: (c.node_of[s] != n) | needs_no_guard(c, n, s) | c.state[s].isin(*UNFREEZABLE_STATES)
        ),
        protocol.DISARM_REQUESTED: c.disarm.isin("disarming", "disarmed"),
        protocol.POLICY_FREEZE: c.config.policy == "freeze",
        protocol.POLICY_MIGRATE: c.config.policy == "migrate",
        protocol.LOCK_LEFT_BEHIND: c.lock[n] == "lrm",
        protocol.WATCHDOG_DEFECT: unknown_if(c.has("watchdog_refuses")),
        protocol.JOB_READY: unknown_if(c.some(lambda s: job_ready(c, n, s))),
        protocol.STOP_READY: unknown_if(has_stop_ready),
        protocol.IDLE_TIMEOUT: unknown_if(has_no_work & c.has("lrm_idle")),
        protocol.ACCEPTED: c.watchdog_accepted[n],
        protocol.WORKER_RUNNING: c.some(lambda s: c.has_worker(n, s)),
        protocol.RELEASE_PUBLISHED: c.release_published[n],
        protocol.ROUND_LATE: UNKNOWN,
        protocol.RESULTS_NEW: c.some(lambda s: c.has_outcome(n, s) | _is_stop_unreported(c, n, s)),
        protocol.ALL_STOPPED: has_stopped_all,
        GRANTED: c.store_answer[n] == "granted",
        MAINTENANCE_REQUESTED: c.maintenance_requested[n],
        RESTART_REQUESTED: c.requested_exit[n] == "restart",
        SHUTDOWN_REQUESTED: shuts_down,
        # Without a deadline to take over, the attempt changes nothing.
        protocol.RESUME_DUE: unknown_if(c.orphaned[n]),
        protocol.NOTHING_LEFT: c.nothing_left[n],
        protocol.RESET_NEEDED: c.reset_needed[n],
        protocol.KILL_DUE: UNKNOWN,
        protocol.UPKEEP_READY: unknown_if(c.some(lambda s: _needs_upkeep(c, n, s))),
        protocol.GUARD_ATTEMPTS_LEFT: unknown_if(shuts_down),
        protocol.SERVICES_LEFT: unknown_if(shuts_down),
        protocol.STOPS_UNREPORTED: unknown_if(shuts_down & c.some(partial(_is_stop_unreported, c, n))),
        protocol.STOP_DUE: unknown_if(shuts_down & has_stop_ready),
        protocol.STOPS_DONE: unknown_if(shuts_down & has_stopped_all),
        protocol.STOPS_FAILED: unknown_if(shuts_down & ~has_stopped_all),
        **{fact: c.mode[n] == mode for mode, (fact, _) in NAMES_BY_MODE.items()},
        protocol.LOCK_AVAILABLE: c.lock[n].isin("free", "lrm"),
        protocol.LOCK_OWNED: c.lock_unchanged[n]
        | (c.lrm[n].isin("wait.releasing", "lost.releasing") & (c.lock[n] == "lrm")),
        protocol.NO_FENCE_MARK: ~is_marked(c, n),
        protocol.STATUS_UNCHANGED: True,
    }


# ------------------------------------------------------------------------------------------------------- jobs


def job_ready(c: Cluster, n: Expr, s: Expr, any_target: bool = False) -> Expr:
    """Whether a record of this node needs a worker. With ``any_target``, a live move does not wait for its target."""
    return any_of(_requests_job(c, n, s, kind, any_target) for kind in JOB_KINDS)


def _requests_job(c: Cluster, n: Expr, s: Expr, kind: str, any_target: bool) -> Expr:
    here = (c.node_of[s] == n) & ~c.has_worker(n, s) & ~c.has_outcome(n, s)
    if kind in EVENT_BY_JOB_KIND and not c.has(EVENT_BY_JOB_KIND[kind]):
        return FALSE
    if kind == "watch":
        watched = ("success", "unknown") if c.has("untracked") else ("success",)
        return here & (c.state[s] == "started") & c.published_outcome[s].isin(*watched)
    states = [state for state, needed in JOB_KIND_BY_STATE.items() if needed == kind]
    guarded = TRUE
    if kind == "migrate":
        guarded = c.some(lambda k: (c.target[s] == k) & (any_target or _is_guarding(c, k)))
    return here & c.state[s].isin(*states) & guarded & is_request_open(c, s)


def is_request_open(c: Cluster, s: Expr) -> Expr:
    """Whether the request has no published outcome, or is repeated because the service must stay stopped."""
    return ~c.is_answered(s) | (c.state[s] == "stopped")


def _is_guarding(c: Cluster, n: Expr) -> Expr:
    """Whether the node's LRM guards arriving services, as far as others can see: by its lock and published mode."""
    return (c.lock[n] == "lrm") & c.mode[n].isin("active", "maintenance", "restart", "disarm")


def stop_ready(c: Cluster, n: Expr, s: Expr) -> Expr:
    return (c.node_of[s] == n) & ~c.stopped_for_shutdown[n, s] & ~c.has_worker(n, s)


def list_job_choices(any_target: bool = False) -> Outcomes:
    def choose(kind: str, c: Cluster, n: Expr, s: Expr) -> None:
        c.when(_requests_job(c, n, s, kind, any_target))
        _choose_job(c, n, s, kind)

    return {**{kind: partial(choose, kind) for kind in JOB_KINDS}, "batch": partial(_choose_batch, any_target)}


def _choose_stop(c: Cluster, n: Expr, s: Expr) -> None:
    c.when(stop_ready(c, n, s))
    _choose_job(c, n, s, "halt", requested=False)


def _choose_upkeep(c: Cluster, n: Expr, s: Expr) -> None:
    c.when(_needs_upkeep(c, n, s))
    _choose_job(c, n, s, "start", requested=False)


def _choose_job(c: Cluster, n: Expr, s: Expr, kind: str, *, requested: bool = True) -> None:
    """A job that the master has not requested has a request id of its own."""
    c.job_pending[n, :] = lambda t: t == s
    c.job_kind[n, :] = lambda t: ite(t == s, lift(kind, JOB), "start")
    c.job_current[n, :] = lambda t: (t == s) & requested
    if c.has("lease_extension"):
        c.kept[n, s] = c.named_holder[s].is_none() if kind in {"start", "watch"} else FALSE


def _choose_batch(any_target: bool, c: Cluster, n: Expr) -> None:
    """Choose several jobs after one read. In the proof, ``passed_over`` makes them any subset of the due jobs.

    The real LRM spawns them in turn, and the model in one step. That loses no run: a worker may pause before its
    first step, and a batch that is interrupted equals a smaller one.
    """

    def is_chosen(s: Expr) -> Expr:
        return job_ready(c, n, s, any_target) & ~c.passed_over[n, s]

    def find_kind(s: Expr) -> Expr:
        found = lift("start", JOB)
        for kind in JOB_KINDS:
            found = ite(_requests_job(c, n, s, kind, any_target) & ~c.passed_over[n, s], kind, found)
        return found

    def is_kept(s: Expr) -> Expr:
        return ite(is_chosen(s), find_kind(s).isin("start", "watch") & c.named_holder[s].is_none(), c.kept[n, s])

    c.when(c.has("batches"), c.some(is_chosen))
    c.job_pending[n, :] = is_chosen
    c.job_kind[n, :] = find_kind
    c.job_current[n, :] = is_chosen
    if c.has("lease_extension"):
        c.kept[n, :] = is_kept


# ---------------------------------------------------------------------------------------------------- effects


def _list_effects() -> dict[Action, ActionBody | Outcomes]:
    """Return the effects. Outcomes that need an event begin with a guard for it."""
    lock_outcomes = {
        "": _grant_lock,
        "(delayed)": _delay_lock,
        "(unanswered)": _lose_lock_answer,
        "(refused)": _refuse_lock,
    }
    return {
        **{action: assign("mode_to_publish", mode, "n") for mode, (_, action) in NAMES_BY_MODE.items()},
        protocol.CHOOSE_JOB: list_job_choices(),
        protocol.CHOOSE_STOP: _choose_stop,
        protocol.CHOOSE_UPKEEP: _choose_upkeep,
        protocol.OPEN_WATCHDOG: {"": _open, "(refused)": _open_refused},
        protocol.KEEP_ALIVE: {"": _keep_alive, "(refused)": _keep_alive_refused},
        protocol.CLOSE_WATCHDOG: {"": _close, "(too late)": _close_late},
        protocol.TAKE_LOCK: lock_outcomes,
        protocol.RENEW_LOCK: lock_outcomes,
        protocol.RELEASE_LOCK: {"": _release, "(lost)": do_nothing, "(late)": _release_late},
        protocol.PUBLISH: {
            "": _publish_answered,
            "(unanswered)": _publish_unanswered,
            "(refused)": _publish_refused,
            "(late)": _publish_late,
        },
        protocol.SPAWN_WORKER: _spawn,
        protocol.STOP_UNGUARDED: {"": _stop_all, "(pending)": do_nothing},
        protocol.EXTEND_DEADLINE: {"": _extend, "(refused)": _forget_acceptance},
        protocol.KILL_SERVICES: {
            "": _kill,
            "(fails)": _fail_to_kill,
            "(leaves writes)": _kill_writers,
            "(fails, leaves writes)": partial(_kill_writers, kill=_kill_only_workers),
        },
        protocol.END_ORPHANS: {"": _end_orphans, "(fails)": _forget_kill},
        protocol.RESUME_WATCHDOG: {"": _resume, "(refused)": _forget_acceptance},
    }


def _extend(c: Cluster, n: Expr) -> None:
    c.when(_deadline_movable(c, n), is_ahead(c.asked_deadline[n]))
    c.reset_at[n] = c.reset_after(n, c.asked_deadline[n])
    c.watchdog_accepted[n] = True


def _resume(c: Cluster, n: Expr) -> None:
    """Take over the deadline. Workers of the killed LRM that are left are unknown to this one."""
    c.when(c.orphaned[n], c.is_deadline_ahead(n))
    c.orphaned[n] = False
    c.watchdog_accepted[n] = True
    c.stray_start[n, :] = lambda s: c.stray_start[n, s] | c.has_worker(n, s)
    end_workers(c, n)


def _open(c: Cluster, n: Expr) -> None:
    if c.has("late_watchdog_calls"):  # a new connection can overtake the close of the old one
        c.when(~c.armed[n] | c.late_close[n])
        c.orphaned[n] = False
    else:
        c.when(~c.armed[n])
    c.armed[n] = True
    c.reset_at[n] = c.reset_after(n, c.new_deadline(n))
    c.watchdog_accepted[n] = True


def _open_refused(c: Cluster, n: Expr) -> None:
    c.when(c.armed[n] | c.has("watchdog_refuses"))
    c.watchdog_accepted[n] = False


def _deadline_movable(c: Cluster, n: Expr) -> Expr:
    """Whether the multiplexer still accepts requests from this client, because its deadline has not passed."""
    return c.armed[n] & ~c.orphaned[n] & c.is_deadline_ahead(n)


def _keep_alive(c: Cluster, n: Expr) -> None:
    c.when(_deadline_movable(c, n), is_ahead(c.next_deadline[n]))
    c.reset_at[n] = c.reset_after(n, c.next_deadline[n])
    c.watchdog_accepted[n] = True
    fault_episodes.on_deadline_moved(c, n)


def _keep_alive_refused(c: Cluster, n: Expr) -> None:
    c.when(~(_deadline_movable(c, n) & is_ahead(c.next_deadline[n])) | c.has("watchdog_refuses"))
    c.watchdog_accepted[n] = False


def _close(c: Cluster, n: Expr) -> None:
    c.when(_deadline_movable(c, n) | ~c.armed[n])
    c.armed[n] = False
    c.reset_at[n] = TIMER_OFF


def _close_late(c: Cluster, n: Expr) -> None:
    c.when(c.armed[n] & ~_deadline_movable(c, n))


def _take_lock(c: Cluster, n: Expr) -> None:
    c.lock[n] = "lrm"
    leases.on_lock_written(c, n)
    invalidate_lock_reads(c, n)


def _grant_lock(c: Cluster, n: Expr) -> None:
    _take_lock(c, n)
    c.store_answer[n] = "granted"
    c.lock_unchanged[n] = True
    c.next_deadline[n] = c.new_deadline(n)
    fault_episodes.on_renewal_granted(c, n)


def _refuse_lock(c: Cluster, n: Expr) -> None:
    """Record a refused or unanswered request, and the deadline that it would have allowed."""
    c.store_answer[n] = "refused"
    c.next_deadline[n] = c.new_deadline(n)


def _lose_lock_answer(c: Cluster, n: Expr) -> None:
    c.when(c.has("unanswered"))
    _take_lock(c, n)
    _refuse_lock(c, n)
    c.lock_unchanged[n] = False


def _delay_lock(c: Cluster, n: Expr) -> None:
    c.when(c.has("late_requests"), c.has("lease_extension"))  # only the peers that it lists matter
    _refuse_lock(c, n)


def free_lock(c: Cluster, n: Expr) -> None:
    c.lock[n] = "free"
    c.lock_expiry[n] = TIMER_OFF
    c.lock_unchanged[n] = False
    _invalidate_masters_reads(c, n)


def _release(c: Cluster, n: Expr) -> None:
    free_lock(c, n)
    invalidate_late_release(c, n)


def _release_late(c: Cluster, n: Expr, checked: bool) -> None:
    c.when(c.has("late_requests"))
    c.late_request[n] = "release"
    c.late_valid[n] = True
    c.late_checked[n] = checked


def _publish_answered(c: Cluster, n: Expr) -> None:
    _publish(c, n)
    c.outcome[n, :] = "none"
    is_repeated = (c.mode_to_publish[n] == "same") & c.mode[n].isin(*RELEASE_MODES)
    c.release_published[n] = c.mode_to_publish[n].isin(*RELEASE_MODES) | is_repeated
    c.store_answer[n] = "granted"


def _publish_unanswered(c: Cluster, n: Expr) -> None:
    c.when(c.has("unanswered"))
    _publish(c, n)
    c.release_published[n] = False
    c.store_answer[n] = "refused"


def _convert_mode(mode: Expr, otherwise: Expr) -> Expr:
    """Return a mode as a value of the type of ``otherwise``, which is the result if ``mode`` names none."""
    for value in NAMES_BY_MODE:
        otherwise = ite(mode == value, value, otherwise)
    return otherwise


def publish_mode(c: Cluster, n: Expr, mode: Expr) -> None:
    requests_release = mode.isin(*RELEASE_MODES)
    c.when(~requests_release | (c.generation[n] < c.config.generations))
    c.mode[n] = _convert_mode(mode, c.mode[n])
    c.generation[n] = ite(requests_release, c.generation[n].next(), c.generation[n])


def _publish(c: Cluster, n: Expr) -> None:
    publish_mode(c, n, c.mode_to_publish[n])
    c.published_outcome[:] = lambda s: ite(
        (c.node_of[s] == n) & c.has_outcome(n, s),
        c.outcome[n, s],
        ite(stopped_while_frozen(c, n, s), "success", c.published_outcome[s]),
    )
    c.mode_to_publish[n] = "same"
    c.late_valid[n] = c.late_valid[n] & (c.late_request[n] == "release")


def _publish_refused(c: Cluster, n: Expr) -> None:
    c.mode_to_publish[n] = "same"
    c.release_published[n] = False
    c.store_answer[n] = "refused"


def _publish_late(c: Cluster, n: Expr, checked: bool) -> None:
    c.when(c.has("late_requests"), c.mode_to_publish[n] != "same")
    c.late_request[n] = _convert_mode(c.mode_to_publish[n], c.late_request[n])
    c.late_valid[n] = True
    c.late_checked[n] = checked
    _publish_refused(c, n)


def _spawn(c: Cluster, n: Expr) -> None:
    def is_job(s: Expr) -> Expr:
        return c.job_pending[n, s]

    c.when(c.some(is_job))
    c.worker[n, :] = lambda s: ite(is_job(s), "begin", c.worker[n, s])
    c.worker_job[n, :] = lambda s: ite(is_job(s), c.job_kind[n, s], c.worker_job[n, s])
    c.worker_current[n, :] = lambda s: ite(is_job(s), c.job_current[n, s], c.worker_current[n, s])
    c.stopped_for_shutdown[n, :] = lambda s: c.stopped_for_shutdown[n, s] & ~is_job(s)
    c.startable_by_hand[:] = lambda s: c.startable_by_hand[s] & ~is_job(s)
    forget_jobs(c, n)


def _needs_upkeep(c: Cluster, n: Expr, s: Expr) -> Expr:
    return c.kept[n, s] & ~c.has_worker(n, s)


def _stop_all(c: Cluster, n: Expr) -> None:
    """End the node's services. The LRM waits for these stops, so the model needs no workers for them."""
    c.runs[n, :] = False
    c.cached_writes[n, :] = "none"
    c.stopped_for_shutdown[n, :] = lambda s: (
        c.stopped_for_shutdown[n, s] | ((c.node_of[s] == n) & (c.state[s] != "new") & ~c.orphaned[n])
    )


def _kill(c: Cluster, n: Expr) -> None:
    """Kill the services, and flush their cached writes. :func:`_kill_writers` adds the writes that this misses."""
    c.runs[n, :] = lambda s: c.runs[n, s] & is_unknown_to_lrm(c, n, s)
    c.cached_writes[n, :] = lambda s: ite(is_unknown_to_lrm(c, n, s), c.cached_writes[n, s], "none")
    c.outcome[n, :] = "none"
    c.kept[n, :] = False
    _end_orphans(c, n)


def _kill_writers(c: Cluster, n: Expr, kill: ActionBody = _kill) -> None:
    """Kill services that use shared storage. The LRM detects the storage, but neither the writes nor their arrival."""

    def is_left(s: Expr) -> Expr:
        return (c.runs[n, s] | (c.cached_writes[n, s] != "none")) & ~is_unknown_to_lrm(c, n, s)

    c.when(c.has("pending_writes"))
    c.reset_needed[n] = True
    c.pending_write[n, :] = lambda s: c.pending_write[n, s] | is_left(s)
    kill(c, n)


def _kill_only_workers(c: Cluster, n: Expr) -> None:
    c.when(c.has("untracked"))
    end_workers(c, n)
    c.outcome[n, :] = "none"
    c.nothing_left[n] = False


def _fail_to_kill(c: Cluster, n: Expr) -> None:
    c.when(c.has("stop_fails"))
    c.outcome[n, :] = "none"
    c.worker_current[n, :] = False
    c.nothing_left[n] = False


def _end_orphans(c: Cluster, n: Expr) -> None:
    end_workers(c, n)
    c.nothing_left[n] = True


def _forget_call(c: Cluster, n: Expr) -> None:
    c.store_answer[n] = "none"
    c.next_deadline[n] = TIMER_OFF
