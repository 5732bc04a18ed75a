"""The meaning of the LRM table's facts and actions in the cluster model."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial

from hacore.core.protocol.table import Action, Fact
from hacore.core.protocol.tables import GRANTED, MAINTENANCE_REQUESTED, RESTART_REQUESTED, SHUTDOWN_REQUESTED
from hacore.core.protocol.tables import lrm_table as protocol
from hacore.core.protocol.tables.lrm_table import INACTIVE_STATES, UNFREEZABLE_STATES
from model_check.language.model import (
    FALSE,
    TIMER_OFF,
    TRUE,
    Context,
    Domain,
    Expr,
    any_of,
    every,
    is_ahead,
    ite,
    lift,
    some,
)
from model_check.models.configs import ModelConfig
from model_check.models.fault_episodes import FaultEpisodes
from model_check.models.fields import RELEASE_MODES, Dimensions
from model_check.models.late_calls import LateCalls
from model_check.models.leases import Leases
from model_check.models.master_plans import relies_on_lock
from model_check.models.rows import (
    UNKNOWN,
    ActionOutcome,
    CallOutcome,
    Choice,
    Effect,
    TableSemantics,
    Truth,
    unknown_if,
)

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
MODE_BY_ACTION = {
    protocol.SET_MODE_ACTIVE: "active",
    protocol.SET_MODE_IDLE: "idle",
    protocol.SET_MODE_RESTART: "restart",
    protocol.SET_MODE_SHUTDOWN: "shutdown",
    protocol.SET_MODE_MAINTENANCE: "maintenance",
    protocol.SET_MODE_DISARM: "disarm",
}
MODE_BY_FACT = {
    protocol.MODE_ACTIVE: "active",
    protocol.MODE_IDLE: "idle",
    protocol.MODE_RESTART: "restart",
    protocol.MODE_SHUTDOWN: "shutdown",
    protocol.MODE_MAINTENANCE: "maintenance",
    protocol.MODE_DISARM: "disarm",
}


def involves_node(c: Context, n: Expr, s: Expr) -> Expr:
    """Whether the service's record names this node, as its node or as its target."""
    return (c.node_of[s] == n) | (c.target[s] == n)


def needs_no_guard(c: Context, n: Expr, s: Expr) -> Expr:
    """Whether the service may run unguarded. A freeze counts if it answers this LRM's last request for release."""
    is_acknowledged = (c.state[s] != "freeze") | (c.acknowledged[s] == c.generation[n])
    return c.state[s].isin(*INACTIVE_STATES) & is_acknowledged


def nothing_to_guard(c: Context, n: Expr, s: Expr) -> Expr:
    """Whether this node has nothing of the service to guard, now or later.

    That includes a new service for which no LRM has reported an outcome. An LRM does not know the workers that a killed
    predecessor has left behind.
    """
    not_adopted = (c.state[s] == "new") & (c.published_outcome[s] == "none")
    done = ((c.worker[n, s] == "none") | c.orphaned[n]) & (c.outcome[n, s] == "none")
    return done & (~involves_node(c, n, s) | needs_no_guard(c, n, s) | not_adopted)


def stopped_while_frozen(c: Context, n: Expr, s: Expr) -> Expr:
    """Whether the LRM has stopped a frozen service because the node shuts down: it reports that to the master."""
    return (c.node_of[s] == n) & (c.state[s] == "freeze") & c.stopped_for_shutdown[n, s]


def _is_stop_unreported(c: Context, n: Expr, s: Expr) -> Expr:
    return stopped_while_frozen(c, n, s) & (c.published_outcome[s] == "none")


def invalidate_lock_reads(c: Context, n: Expr) -> None:
    """Invalidate what masters and late requests have read of this node's lock."""
    c.seen_lock_unchanged[:] = lambda m: c.seen_lock_unchanged[m] & ~relies_on_lock(c, m, n)
    c.lock_untouched[:, n] = False
    c.late_valid[n] = c.late_valid[n] & (c.late_request[n] != "release")


def end_workers(c: Context, n: Expr) -> None:
    c.worker[n, :] = "none"
    c.worker_job[n, :] = "start"
    c.worker_current[n, :] = False


def forget_jobs(c: Context, n: Expr) -> None:
    c.job_pending[n, :] = False
    c.job_kind[n, :] = "start"
    c.job_current[n, :] = False


class LrmSemantics:
    """Builds the :class:`TableSemantics` of the LRMs."""

    def __init__(self, dims: Dimensions, config: ModelConfig, episodes: FaultEpisodes) -> None:
        self.dims, self.config, self.episodes = dims, config, episodes
        self.leases, self.late_calls = Leases(dims, config), LateCalls(dims, config)

    def build(self) -> TableSemantics:
        return TableSemantics(
            table="lrm",
            state_field="lrm",
            params={"n": self.dims.node},
            facts={**self.facts(), **self._outage_facts(), **self._shutdown_facts()},
            local_effects={
                **{action: self._mode_setter(mode) for action, mode in MODE_BY_ACTION.items()},
                **self._choices(),
            },
            effects={**self.effects(), **self._outage_effects()},
            store_checks={
                protocol.LOCK_AVAILABLE: lambda c, n: c.lock[n].isin("free", "lrm"),
                protocol.LOCK_OWNED: lambda c, n: (
                    c.lock_unchanged[n] | (c.lrm[n].isin("wait.releasing", "lost.releasing") & (c.lock[n] == "lrm"))
                ),
                protocol.NO_FENCE_MARK: lambda c, n: ~self.marked(c, n),
                protocol.STATUS_UNCHANGED: lambda c, n: TRUE,
            },
            call_conditions=self.episodes.lrm_call_conditions,
            on_round_end=self.episodes.on_round_end,
            answer_resets={
                GRANTED: _forget_call,
                protocol.ACCEPTED: _forget_acceptance,
                protocol.NOTHING_LEFT: _forget_kill,
            },
            false_facts=self.config.false_facts,
        )

    def marked(self, c: Context, n: Expr) -> Expr:
        """Whether a master has marked the node, or a service there, for fencing."""
        fenced = some(self.dims.service, lambda s: (c.node_of[s] == n) & (c.state[s] == "fence"))
        return (c.node_state[n] == "fence") | fenced

    # ------------------------------------------------------------------------------------------------------ facts

    def facts(self) -> dict[Fact, Callable[..., Truth]]:
        service = self.dims.service
        policy = self.config.policy
        known: dict[Fact, Callable[..., Truth]] = {
            protocol.FENCE_REQUESTED: self.marked,
            protocol.ACTIVE_SERVICES: lambda c, n: some(
                service, lambda s: involves_node(c, n, s) & ~c.state[s].isin(*INACTIVE_STATES)
            ),
            protocol.FROZEN_SERVICES: lambda c, n: some(
                service, lambda s: involves_node(c, n, s) & (c.state[s] == "freeze")
            ),
            protocol.RELEASABLE: lambda c, n: every(
                service, lambda s: ~involves_node(c, n, s) | needs_no_guard(c, n, s)
            ),
            protocol.NOTHING_GUARDED: lambda c, n: every(service, lambda s: nothing_to_guard(c, n, s)),
            protocol.NO_FREEZE_PENDING: lambda c, n: every(
                service, lambda s: ~(c.node_of[s] == n) | needs_no_guard(c, n, s) | c.state[s].isin(*UNFREEZABLE_STATES)
            ),
            protocol.DISARM_REQUESTED: lambda c, n: c.disarm.isin("disarming", "disarmed"),
            protocol.POLICY_FREEZE: lambda c, n: TRUE if policy == "freeze" else FALSE,
            protocol.POLICY_MIGRATE: lambda c, n: TRUE if policy == "migrate" else FALSE,
            protocol.LOCK_LEFT_BEHIND: lambda c, n: c.lock[n] == "lrm",
            protocol.WATCHDOG_DEFECT: lambda c, n: UNKNOWN if self.config.has("watchdog_refuses") else FALSE,
            protocol.JOB_READY: lambda c, n: unknown_if(some(service, lambda s: self.job_ready(c, n, s))),
            protocol.STOP_READY: lambda c, n: unknown_if(some(service, lambda s: self.stop_ready(c, n, s))),
            protocol.IDLE_TIMEOUT: lambda c, n: unknown_if(self._has_no_work(c, n)),
            protocol.ACCEPTED: lambda c, n: c.watchdog_accepted[n],
            protocol.WORKER_RUNNING: lambda c, n: some(service, lambda s: c.worker[n, s] != "none"),
            protocol.RELEASE_PUBLISHED: lambda c, n: c.release_published[n],
            protocol.ROUND_LATE: lambda c, n: UNKNOWN,
            protocol.RESULTS_NEW: lambda c, n: some(
                service, lambda s: (c.outcome[n, s] != "none") | _is_stop_unreported(c, n, s)
            ),
            protocol.ALL_STOPPED: self._has_stopped_all,
            GRANTED: lambda c, n: c.store_answer[n] == "granted",
            MAINTENANCE_REQUESTED: lambda c, n: c.maintenance_requested[n],
            RESTART_REQUESTED: lambda c, n: c.requested_exit[n] == "restart",
            SHUTDOWN_REQUESTED: lambda c, n: c.requested_exit[n] == "shutdown",
        }
        for fact, mode in MODE_BY_FACT.items():
            known[fact] = lambda c, n, mode=mode: c.mode[n] == mode
        return known

    def _outage_facts(self) -> dict[Fact, Callable[..., Truth]]:
        return {
            # Without a deadline to take over, the attempt changes nothing.
            protocol.RESUME_DUE: lambda c, n: unknown_if(c.orphaned[n]),
            protocol.NOTHING_LEFT: lambda c, n: c.nothing_left[n],
            protocol.RESET_NEEDED: lambda c, n: c.reset_needed[n],
            protocol.KILL_DUE: lambda c, n: UNKNOWN,
            protocol.PEERS_KNOWN: lambda c, n: unknown_if(c.peers_known[n]),
            protocol.PEERS_AGREED: lambda c, n: unknown_if(self.leases.is_agreed(c, n)),
            protocol.UPKEEP_READY: lambda c, n: unknown_if(some(self.dims.service, lambda s: _needs_upkeep(c, n, s))),
        }

    def _shutdown_facts(self) -> dict[Fact, Callable[..., Truth]]:
        service = self.dims.service

        def at_shutdown(holds: Callable[[Context, Expr], Expr]) -> Callable[..., Truth]:
            return lambda c, n: unknown_if((c.requested_exit[n] == "shutdown") & holds(c, n))

        return {
            protocol.GUARD_ATTEMPTS_LEFT: at_shutdown(lambda c, n: TRUE),
            protocol.SERVICES_LEFT: at_shutdown(lambda c, n: TRUE),
            protocol.STOPS_UNREPORTED: at_shutdown(lambda c, n: some(service, lambda s: _is_stop_unreported(c, n, s))),
            protocol.STOP_DUE: at_shutdown(lambda c, n: some(service, lambda s: self.stop_ready(c, n, s))),
            protocol.STOPS_DONE: at_shutdown(self._has_stopped_all),
        }

    def _has_stopped_all(self, c: Context, n: Expr) -> Expr:
        return every(self.dims.service, lambda s: ~(c.node_of[s] == n) | c.stopped_for_shutdown[n, s])

    def _has_no_work(self, c: Context, n: Expr) -> Expr:
        if not self.config.has("lrm_idle"):
            return FALSE
        return every(self.dims.service, lambda s: ~involves_node(c, n, s) & (c.worker[n, s] == "none"))

    # ------------------------------------------------------------------------------------------------------- jobs

    def job_ready(self, c: Context, n: Expr, s: Expr) -> Expr:
        """Whether a record of this node needs a worker."""
        return any_of(self._requests_job(c, n, s, kind) for kind in JOB_KINDS)

    def _requests_job(self, c: Context, n: Expr, s: Expr, kind: str) -> Expr:
        here = (c.node_of[s] == n) & (c.worker[n, s] == "none") & (c.outcome[n, s] == "none")
        if kind in EVENT_BY_JOB_KIND and not self.config.has(EVENT_BY_JOB_KIND[kind]):
            return FALSE
        if kind == "watch":
            watched = ("success", "unknown") if self.config.has("untracked") else ("success",)
            return here & (c.state[s] == "started") & c.published_outcome[s].isin(*watched)
        states = [state for state, needed in JOB_KIND_BY_STATE.items() if needed == kind]
        guarded = TRUE
        if kind == "migrate":
            guarded = some(self.dims.node, lambda m: (c.target[s] == m) & self.guards(c, m))
        return here & c.state[s].isin(*states) & guarded & self.is_request_open(c, s)

    def is_request_open(self, c: Context, s: Expr) -> Expr:
        """Whether the request has no published outcome, or is repeated because the service must stay stopped."""
        is_open: Expr = (c.published_outcome[s] == "none") | (c.state[s] == "stopped")
        return is_open

    def guards(self, c: Context, m: Expr) -> Expr:
        """Whether the node's LRM guards arriving services, as far as others can see: by its lock and published mode."""
        return (c.lock[m] == "lrm") & c.mode[m].isin("active", "maintenance", "restart", "disarm")

    def stop_ready(self, c: Context, n: Expr, s: Expr) -> Expr:
        return (c.node_of[s] == n) & ~c.stopped_for_shutdown[n, s] & (c.worker[n, s] == "none")

    def _choices(self) -> dict[Action, Choice]:
        def jobs(_: Context) -> Iterator[tuple[str, Mapping[str, Domain], Effect]]:
            for kind in JOB_KINDS:

                def choose(c: Context, n: Expr, s: Expr, kind: str = kind) -> None:
                    c.when(self._requests_job(c, n, s, kind))
                    self._choose_job(c, n, s, kind)

                yield kind, {"s": self.dims.service}, choose
            if self.config.has("batches"):
                yield "batch", {}, self._choose_batch

        def halts(_: Context) -> Iterator[tuple[str, Mapping[str, Domain], Effect]]:
            def choose(c: Context, n: Expr, s: Expr) -> None:
                c.when(self.stop_ready(c, n, s))
                self._choose_job(c, n, s, "halt", requested=False)

            yield "", {"s": self.dims.service}, choose

        def upkeep(_: Context) -> Iterator[tuple[str, Mapping[str, Domain], Effect]]:
            def choose(c: Context, n: Expr, s: Expr) -> None:
                c.when(_needs_upkeep(c, n, s))
                self._choose_job(c, n, s, "start", requested=False)

            yield "", {"s": self.dims.service}, choose

        return {
            protocol.CHOOSE_UPKEEP: Choice(upkeep),
            protocol.CHOOSE_JOB: Choice(jobs),
            protocol.CHOOSE_STOP: Choice(halts),
        }

    def _choose_job(self, c: Context, n: Expr, s: Expr, kind: str, *, requested: bool = True) -> None:
        """A job that the master has not requested has a request id of its own."""
        c.job_pending[n, :] = lambda t: t == s
        c.job_kind[n, :] = lambda t: ite(t == s, lift(kind, c.job_kind[n, t].type), "start")
        c.job_current[n, :] = lambda t: (t == s) if requested else FALSE
        if self.leases.is_enabled:
            c.kept[n, s] = c.named_holder[s].is_none() if kind in {"start", "watch"} else FALSE

    def _choose_batch(self, c: Context, n: Expr) -> None:
        """Choose several jobs after one read. In the proof, ``passed_over`` makes them any subset of the due jobs.

        The real LRM spawns them in turn, and the model in one step. That loses no run: a worker may pause before its
        first step, and a batch that is interrupted equals a smaller one.
        """

        def is_chosen(s: Expr) -> Expr:
            return self.job_ready(c, n, s) & ~c.passed_over[n, s]

        def find_kind(s: Expr) -> Expr:
            found = lift("start", c.job_kind[n, s].type)
            for kind in JOB_KINDS:
                found = ite(self._requests_job(c, n, s, kind) & ~c.passed_over[n, s], kind, found)
            return found

        def is_kept(s: Expr) -> Expr:
            return ite(is_chosen(s), find_kind(s).isin("start", "watch") & c.named_holder[s].is_none(), c.kept[n, s])

        c.when(some(self.dims.service, is_chosen))
        c.job_pending[n, :] = is_chosen
        c.job_kind[n, :] = find_kind
        c.job_current[n, :] = is_chosen
        if self.leases.is_enabled:
            c.kept[n, :] = is_kept

    def _mode_setter(self, mode: str) -> Effect:
        def set_mode(c: Context, n: Expr) -> None:
            c.mode_to_publish[n] = mode

        return set_mode

    # ---------------------------------------------------------------------------------------------------- effects

    def effects(self) -> Mapping[Action, Sequence[ActionOutcome]]:
        lock_outcomes = [*self._lock_outcomes(), ActionOutcome(" (refused)", self._refuse_lock, CallOutcome.REFUSED)]
        return {
            protocol.OPEN_WATCHDOG: [ActionOutcome("", self._open), ActionOutcome(" (refused)", self._open_refused)],
            protocol.KEEP_ALIVE: [
                ActionOutcome("", self._keep_alive),
                ActionOutcome(" (refused)", self._keep_alive_refused),
                *self._list_timeouts(_time_out_keep_alive),
            ],
            protocol.CLOSE_WATCHDOG: [
                ActionOutcome("", self._close),
                ActionOutcome(" (too late)", self._close_late),
                *self._list_timeouts(self._time_out_close),
            ],
            protocol.TAKE_LOCK: lock_outcomes,
            protocol.RENEW_LOCK: lock_outcomes,
            protocol.RELEASE_LOCK: [
                ActionOutcome("", self.release),
                ActionOutcome(" (lost)", lambda c, n: None, CallOutcome.REFUSED),
                *(
                    [ActionOutcome(" (late)", self._release_late, CallOutcome.LATE)]
                    if self.config.has("late_requests")
                    else []
                ),
            ],
            protocol.PUBLISH: [
                *self._publish_outcomes(),
                ActionOutcome(" (refused)", self._publish_refused, CallOutcome.REFUSED),
                *(
                    [ActionOutcome(" (late)", self._publish_late, CallOutcome.LATE)]
                    if self.config.has("late_requests")
                    else []
                ),
            ],
            protocol.SPAWN_WORKER: [ActionOutcome("", self._spawn)],
            protocol.STOP_UNGUARDED: [ActionOutcome("", _stop_all), ActionOutcome(" (pending)", lambda c, n: None)],
        }

    def _outage_effects(self) -> Mapping[Action, Sequence[ActionOutcome]]:
        failed_kill = [ActionOutcome(" (fails)", _fail_to_kill)] if self.config.has("stop_fails") else []
        writers = [ActionOutcome(" (leaves writes)", _kill_writers)] if self.config.has("pending_writes") else []
        if self.config.has("untracked"):
            writers.append(ActionOutcome(" (fails, leaves writes)", partial(_kill_writers, kill=_kill_only_workers)))
        return {
            protocol.ASK_PEERS: [ActionOutcome("", self.leases.ask)],
            protocol.EXTEND_DEADLINE: [
                ActionOutcome("", self._extend),
                ActionOutcome(" (refused)", self._not_extend),
                *self._list_timeouts(self._time_out_extension),
            ],
            protocol.KILL_SERVICES: [ActionOutcome("", _kill), *failed_kill, *writers],
            protocol.END_ORPHANS: [ActionOutcome("", _end_orphans), ActionOutcome(" (fails)", _forget_kill)],
            protocol.RESUME_WATCHDOG: [
                ActionOutcome("", self._resume),
                ActionOutcome(" (refused)", _forget_acceptance),
            ],
        }

    def _list_timeouts(self, effect: Effect) -> list[ActionOutcome]:
        return [ActionOutcome(" (timed out)", effect)] if self.late_calls.is_enabled else []

    def _time_out_extension(self, c: Context, n: Expr) -> None:
        c.when(is_ahead(c.asked_deadline[n]))
        c.late_deadline[n] = c.asked_deadline[n]
        self.leases.on_extension_timed_out(c, n)
        self._not_extend(c, n)

    def _time_out_close(self, c: Context, n: Expr) -> None:
        """Disconnect, and continue as if the watchdog were closed."""
        c.when(c.armed[n])
        c.orphaned[n] = c.late_close[n] = True
        self.leases.forget(c, n)

    def _extend(self, c: Context, n: Expr) -> None:
        c.when(self._deadline_movable(c, n), is_ahead(c.asked_deadline[n]))
        c.watchdog_accepted[n] = True
        self.late_calls.forget(c, n)
        self.leases.extend(c, n)
        self.leases.close_request(c, n)

    def _not_extend(self, c: Context, n: Expr) -> None:
        c.watchdog_accepted[n] = False
        self.leases.close_request(c, n)

    def _resume(self, c: Context, n: Expr) -> None:
        """Take over the deadline. Workers of the killed LRM that are left are unknown to this one."""
        c.when(c.orphaned[n], self.dims.is_deadline_ahead(c, n))
        c.orphaned[n] = False
        c.watchdog_accepted[n] = True
        self.late_calls.forget(c, n)
        c.stray_start[n, :] = lambda s: c.stray_start[n, s] | (c.worker[n, s] != "none")
        end_workers(c, n)

    def _open(self, c: Context, n: Expr) -> None:
        if self.late_calls.is_enabled:  # a new connection can overtake the close of the old one
            c.when(~c.armed[n] | c.late_close[n])
            c.orphaned[n] = False
        else:
            c.when(~c.armed[n])
        self.late_calls.forget(c, n)
        c.armed[n] = True
        c.reset_at[n] = self.dims.reset_after(c, n, self.dims.new_deadline(c, n))
        c.watchdog_accepted[n] = True

    def _open_refused(self, c: Context, n: Expr) -> None:
        c.when(c.armed[n] if not self.config.has("watchdog_refuses") else TRUE)
        c.watchdog_accepted[n] = False

    def _deadline_movable(self, c: Context, n: Expr) -> Expr:
        """Whether the multiplexer still accepts requests from this client, because its deadline has not passed."""
        return c.armed[n] & ~c.orphaned[n] & self.dims.is_deadline_ahead(c, n)

    def _keep_alive(self, c: Context, n: Expr) -> None:
        c.when(self._deadline_movable(c, n), is_ahead(c.next_deadline[n]))
        c.reset_at[n] = self.dims.reset_after(c, n, c.next_deadline[n])
        c.watchdog_accepted[n] = True
        self.late_calls.forget(c, n)
        self.leases.on_deadline_renewed(c, n)
        self.episodes.on_deadline_moved(c, n)

    def _keep_alive_refused(self, c: Context, n: Expr) -> None:
        c.when(
            ~(self._deadline_movable(c, n) & is_ahead(c.next_deadline[n]))
            if not self.config.has("watchdog_refuses")
            else TRUE
        )
        c.watchdog_accepted[n] = False

    def _close(self, c: Context, n: Expr) -> None:
        c.when(self._deadline_movable(c, n) | ~c.armed[n])
        c.armed[n] = False
        c.reset_at[n] = TIMER_OFF
        self.late_calls.forget(c, n)
        self.leases.forget(c, n)

    def _close_late(self, c: Context, n: Expr) -> None:
        c.when(c.armed[n] & ~self._deadline_movable(c, n))
        self.leases.forget(c, n)

    def _take_lock(self, c: Context, n: Expr) -> None:
        c.lock[n] = "lrm"
        self.leases.on_lock_written(c, n)
        invalidate_lock_reads(c, n)

    def _grant_lock(self, c: Context, n: Expr) -> None:
        self._take_lock(c, n)
        _grant(c, n)
        c.lock_unchanged[n] = True
        c.next_deadline[n] = self.dims.new_deadline(c, n)
        self.leases.on_lock_requested(c, n)
        self.episodes.on_renewal_granted(c, n)

    def _refuse_lock(self, c: Context, n: Expr) -> None:
        """Record a refused or unanswered request, and the deadline that it would have allowed."""
        _refuse(c, n)
        self.leases.on_lock_requested(c, n)
        c.next_deadline[n] = self.dims.new_deadline(c, n)

    def _lock_outcomes(self) -> Iterator[ActionOutcome]:
        def unanswered(c: Context, n: Expr) -> None:
            self._take_lock(c, n)
            self._refuse_lock(c, n)
            c.lock_unchanged[n] = False

        def late(c: Context, n: Expr) -> None:
            self._refuse_lock(c, n)
            self.leases.on_lock_delayed(c, n)

        yield ActionOutcome("", self._grant_lock)
        if self.config.has("late_requests") and self.leases.is_enabled:  # only the peers that it lists matter
            yield ActionOutcome(" (late)", late, CallOutcome.REFUSED)
        if self.config.has("unanswered"):
            yield ActionOutcome(" (unanswered)", unanswered, CallOutcome.UNANSWERED)

    def release(self, c: Context, n: Expr) -> None:
        c.lock[n] = "free"
        c.lock_expiry[n] = TIMER_OFF
        c.lock_unchanged[n] = False
        invalidate_lock_reads(c, n)

    def _release_late(self, c: Context, n: Expr, checked: bool) -> None:
        c.late_request[n] = "release"
        c.late_valid[n] = True
        c.late_checked[n] = checked

    def _publish_outcomes(self) -> Iterator[ActionOutcome]:
        def answered(c: Context, n: Expr) -> None:
            self._publish(c, n)
            c.outcome[n, :] = "none"
            c.release_published[n] = c.mode_to_publish[n].isin(*RELEASE_MODES) | (
                (c.mode_to_publish[n] == "same") & c.mode[n].isin(*RELEASE_MODES)
            )
            _grant(c, n)

        def unanswered(c: Context, n: Expr) -> None:
            self._publish(c, n)
            c.release_published[n] = False
            _refuse(c, n)

        yield ActionOutcome("", answered)
        if self.config.has("unanswered"):
            yield ActionOutcome(" (unanswered)", unanswered, CallOutcome.UNANSWERED)

    def _publish(self, c: Context, n: Expr) -> None:
        requests_release = c.mode_to_publish[n].isin(*RELEASE_MODES)
        c.when(~requests_release | (c.generation[n] < self.config.generations))
        c.mode[n] = published_mode(c, n)
        c.generation[n] = ite(requests_release, c.generation[n].next(), c.generation[n])
        c.published_outcome[:] = lambda s: ite(
            (c.node_of[s] == n) & (c.outcome[n, s] != "none"),
            c.outcome[n, s],
            ite(stopped_while_frozen(c, n, s), "success", c.published_outcome[s]),
        )
        c.mode_to_publish[n] = "same"
        c.late_valid[n] = c.late_valid[n] & (c.late_request[n] == "release")

    def _publish_refused(self, c: Context, n: Expr) -> None:
        c.mode_to_publish[n] = "same"
        c.release_published[n] = False
        _refuse(c, n)

    def _publish_late(self, c: Context, n: Expr, checked: bool) -> None:
        c.when(c.mode_to_publish[n] != "same")
        c.late_request[n] = late_mode(c, n)
        c.late_valid[n] = True
        c.late_checked[n] = checked
        self._publish_refused(c, n)

    def _spawn(self, c: Context, n: Expr) -> None:
        def is_job(s: Expr) -> Expr:
            is_pending: Expr = c.job_pending[n, s]
            return is_pending

        c.when(some(self.dims.service, is_job))
        c.worker[n, :] = lambda s: ite(is_job(s), "begin", c.worker[n, s])
        c.worker_job[n, :] = lambda s: ite(is_job(s), c.job_kind[n, s], c.worker_job[n, s])
        c.worker_current[n, :] = lambda s: ite(is_job(s), c.job_current[n, s], c.worker_current[n, s])
        c.stopped_for_shutdown[n, :] = lambda s: c.stopped_for_shutdown[n, s] & ~is_job(s)
        c.startable_by_hand[:] = lambda s: c.startable_by_hand[s] & ~is_job(s)
        forget_jobs(c, n)


def published_mode(c: Context, n: Expr) -> Expr:
    """Return the mode that a publication writes."""
    mode: Expr = c.mode[n]
    for value in MODE_BY_ACTION.values():
        mode = ite(c.mode_to_publish[n] == value, value, mode)
    return mode


def late_mode(c: Context, n: Expr) -> Expr:
    """Return the mode to publish as a late request."""
    late: Expr = c.late_request[n]
    for value in MODE_BY_ACTION.values():
        late = ite(c.mode_to_publish[n] == value, value, late)
    return late


def _needs_upkeep(c: Context, n: Expr, s: Expr) -> Expr:
    due: Expr = c.kept[n, s] & (c.worker[n, s] == "none")
    return due


def _escapes_kill(c: Context, n: Expr, s: Expr) -> Expr:
    """Whether the service is new or arriving, so that the LRM may not have read of it."""
    unanswered = (c.state[s] == "new") & (c.published_outcome[s] != "success") & (c.outcome[n, s] != "success")
    escapes: Expr = unanswered | (c.node_of[s] != n)
    return escapes


def _stop_all(c: Context, n: Expr) -> None:
    """End the node's services. The LRM waits for these stops, so the model needs no workers for them."""
    c.runs[n, :] = False
    c.stopped_for_shutdown[n, :] = lambda s: (
        c.stopped_for_shutdown[n, s] | ((c.node_of[s] == n) & (c.state[s] != "new") & ~c.orphaned[n])
    )


def _kill(c: Context, n: Expr) -> None:
    c.runs[n, :] = lambda s: c.runs[n, s] & _escapes_kill(c, n, s)
    c.outcome[n, :] = "none"
    c.kept[n, :] = False
    _end_orphans(c, n)


def _kill_writers(c: Context, n: Expr, kill: Effect = _kill) -> None:
    """Kill services that use shared storage. The LRM detects the storage, but neither the writes nor their arrival."""
    c.reset_needed[n] = True
    c.pending_write[n, :] = lambda s: c.pending_write[n, s] | (c.runs[n, s] & ~_escapes_kill(c, n, s))
    kill(c, n)


def _kill_only_workers(c: Context, n: Expr) -> None:
    end_workers(c, n)
    c.outcome[n, :] = "none"
    c.nothing_left[n] = False


def _fail_to_kill(c: Context, n: Expr) -> None:
    c.outcome[n, :] = "none"
    c.worker_current[n, :] = False
    c.nothing_left[n] = False


def _end_orphans(c: Context, n: Expr) -> None:
    end_workers(c, n)
    c.nothing_left[n] = True


def _forget_kill(c: Context, n: Expr) -> None:
    c.nothing_left[n] = False


def _time_out_keep_alive(c: Context, n: Expr) -> None:
    c.when(is_ahead(c.next_deadline[n]))
    c.late_deadline[n] = c.next_deadline[n]
    c.watchdog_accepted[n] = False


def _grant(c: Context, n: Expr) -> None:
    c.store_answer[n] = "granted"


def _refuse(c: Context, n: Expr) -> None:
    c.store_answer[n] = "refused"


def _forget_call(c: Context, n: Expr) -> None:
    c.store_answer[n] = "none"
    c.next_deadline[n] = TIMER_OFF


def _forget_acceptance(c: Context, n: Expr) -> None:
    c.watchdog_accepted[n] = False
