"""The state of the cluster model: one field for each fact about a node, the store or a daemon's memory.

Counterexamples show these names, so each field is described in one sentence. Times are in ticks from now: 0 means that
the moment has passed or that none is set.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace

from hacore.core.protocol.table import Table
from model_check.language.expr import TRUE, Expr, Type, any_of
from model_check.language.model import (
    BOOL,
    Context,
    Count,
    Domain,
    Duration,
    Enum,
    Field,
    Ref,
    Timer,
    is_ahead,
    ite,
    now_plus,
    postpone,
    some,
)
from model_check.models.configs import ModelConfig

MODES = ("idle", "active", "restart", "shutdown", "maintenance", "disarm")
RELEASE_MODES = ("restart", "disarm")
"""Modes by which an LRM requests its release. Each such request increments the generation."""
JOBS = ("start", "guard", "stop", "watch", "balance", "relocate", "migrate", "halt", "skip")
STARTING_JOBS = ("start", "migrate")
"""Jobs that may start a service on a node."""
OUTCOMES = ("success", "failed", "wrong_node", "down", "stuck", "ignored", "unknown")
PLANNED_TABLES = ("service", "node", "disarm")
"""Tables whose rows a master first decides and later writes."""


@dataclass(frozen=True)
class Dimensions:
    """The domains and durations of a cluster model."""

    node: Domain
    service: Domain
    manager: Domain
    watchdog: Duration
    reset: Duration
    lock: Duration
    grace: Duration
    other: Dimensions | None = None
    """The same with the durations of a second timing, if nodes may change theirs."""

    @classmethod
    def of(cls, config: ModelConfig) -> Dimensions:
        first = cls(
            Domain("Node", config.nodes),
            Domain("Service", config.services),
            Domain("Manager", config.managers),
            Duration("watchdog_s", config.watchdog),
            Duration("reset_s", config.reset),
            Duration("lock_ttl_s", config.lock),
            Duration("reboot_s", 1),
        )
        other = replace(
            first,
            watchdog=Duration("other_watchdog_s", 1),
            reset=Duration("other_reset_s", 1),
            lock=Duration("other_lock_ttl_s", 2),
            grace=Duration("other_reboot_s", 1),
        )
        return replace(first, other=other) if config.has("timing_change") else first

    def in_timing(self, is_other: Expr, formula: Callable[[Dimensions], Expr]) -> Expr:
        """Return the formula with the durations of the first or the other timing."""
        return ite(~is_other, formula(self), formula(self.other)) if self.other else formula(self)

    def new_deadline(self, c: Context, n: Expr) -> Expr:
        """The node's watchdog_s from now."""
        return self.in_timing(c.other_timing[n], lambda timing: now_plus(timing.watchdog))

    def reset_after(self, c: Context, n: Expr, deadline: Expr) -> Expr:
        """The node's reset_s after a deadline."""
        return self.in_timing(c.other_timing[n], lambda timing: postpone(deadline, timing.reset))

    def is_deadline_ahead(self, c: Context, n: Expr) -> Expr:
        """Whether the deadline of the node's watchdog has not been reached."""
        return self.in_timing(c.other_timing[n], lambda timing: is_ahead(c.reset_at[n], timing.reset))

    def new_expiry(self, is_other: Expr) -> Expr:
        """The lock_ttl_s of the first or the other timing from now."""
        return self.in_timing(is_other, lambda timing: now_plus(timing.lock))

    def add_grace(self, is_other: Expr, moment: Expr) -> Expr:
        """The grace period of the first or the other timing after a moment."""
        return self.in_timing(is_other, lambda timing: postpone(moment, timing.grace))


def faults_allowed(dims: Dimensions, config: ModelConfig, n: Expr) -> Expr:
    """Whether faults and operators' requests may hit this node."""
    if config.faulty_nodes >= dims.node.size:
        return TRUE
    return any_of(n == number for number in range(config.faulty_nodes))


def service_in_fence(c: Context, dims: Dimensions, n: Expr) -> Expr:
    """Whether a service of this node is in state fence."""
    return some(dims.service, lambda s: (c.node_of[s] == n) & (c.state[s] == "fence"))


def build_fields(dims: Dimensions, config: ModelConfig, *versions: Mapping[str, Table]) -> list[Field]:
    """Return every field. Its type covers the states and rows of all given versions of the tables."""

    def states(name: str, *others: str) -> Enum:
        known = dict.fromkeys(state for tables in versions for state in tables[name].by_state)
        return Enum(f"state of {name}", (*others, *known))

    plans = dict.fromkeys(row.id for tables in versions for name in PLANNED_TABLES for row in tables[name].rows)
    return [
        *_lrm_fields(dims, states("lrm")),
        *_job_fields(dims, states("worker", "none")),
        *_store_fields(dims, config, states("service"), states("node"), states("disarm")),
        *_holder_fields(dims, config),
        *_handover_fields(dims),
        *_manager_fields(dims, config, states("crm"), Enum("plan", ("none", *plans))),
    ]


def _lrm_fields(dims: Dimensions, lrm: Type) -> list[Field]:
    node, both = (dims.node,), (dims.node, dims.service)
    far = Timer(dims.watchdog.ticks + dims.reset.ticks)
    return [
        Field("runs", BOOL, both, False, "The service is running on this node."),
        Field("pending_write", BOOL, both, False, "The node's kernel may still deliver a write of the killed service."),
        Field("reset_needed", BOOL, node, False, "The node has recorded that a kill may have left writes pending."),
        Field("armed", BOOL, node, False, "The watchdog multiplexer has a deadline of this node's LRM."),
        Field("orphaned", BOOL, node, False, "The client that set this deadline has ended or disconnected."),
        Field("late_deadline", Timer(dims.watchdog.ticks), node, 0, "The deadline of a call that has timed out."),
        Field("late_close", BOOL, node, False, "A call that has timed out may still close the watchdog."),
        Field("nothing_left", BOOL, node, False, "The LRM has verified the end of what it has just killed."),
        Field("stray_start", BOOL, both, False, "A command unknown to the LRM may still start the service."),
        Field("reset_at", far, node, 0, "When everything on this node has ended at the latest: deadline + reset_s."),
        Field("other_timing", BOOL, node, False, "The node's daemons use the second of two timings."),
        Field("lrm", lrm, node, "wait_for_agent_lock", "The state of the LRM."),
        Field(
            "store_answer",
            Enum("answer", ("none", "granted", "refused")),
            node,
            "none",
            "The LRM's last answer from the store.",
        ),
        Field("watchdog_accepted", BOOL, node, False, "The multiplexer accepted the LRM's last request."),
        Field(
            "next_deadline",
            Timer(dims.watchdog.ticks),
            node,
            0,
            "The deadline that the LRM may set if its renewal is granted: watchdog_s after it sent the request.",
        ),
        Field("lock_unchanged", BOOL, node, False, "The node's lock is as this LRM last wrote it."),
        Field(
            "mode_to_publish",
            Enum("mode to publish", ("same", *MODES)),
            node,
            "same",
            "The mode that the LRM publishes next.",
        ),
        Field("release_published", BOOL, node, False, "This LRM's request for release is confirmed as published."),
        Field(
            "requested_exit",
            Enum("requested exit", ("none", "restart", "shutdown")),
            node,
            "none",
            "Why the init system is stopping the LRM.",
        ),
    ]


def _job_fields(dims: Dimensions, worker: Type) -> list[Field]:
    node, both = (dims.node,), (dims.node, dims.service)
    return [
        Field("job_pending", BOOL, both, False, "The LRM has chosen a job for the service, and has not spawned it."),
        Field("job_kind", Enum("job", JOBS), both, "start", "What the worker of that job will do."),
        Field("job_current", BOOL, both, False, "That job's request id is still the one in the service's record."),
        Field("passed_over", BOOL, both, False, "The LRM's next batch leaves the service out, as for lack of workers."),
        Field("worker", worker, both, "none", "The state of the service's worker on this node."),
        Field("worker_job", Enum("job", JOBS), both, "start", "What the worker does."),
        Field("worker_current", BOOL, both, False, "The worker's request id is still the one in the service's record."),
        Field(
            "outcome",
            Enum("outcome", ("none", *OUTCOMES)),
            both,
            "none",
            "A worker's outcome for the current request id, not yet published.",
        ),
        Field(
            "stopped_for_shutdown", BOOL, both, False, "The LRM has stopped the service because the node shuts down."
        ),
        Field(
            "late_request",
            Enum("late request", ("none", "release", *MODES)),
            node,
            "none",
            "A release or publication that the LRM gave up waiting for, and that may still take effect.",
        ),
        Field("late_valid", BOOL, node, False, "The document that the late request writes is as the LRM read it."),
        Field("late_checked", BOOL, node, True, "The store rejects the late request unless late_valid."),
    ]


def _store_fields(dims: Dimensions, config: ModelConfig, service: Type, node_state: Type, disarm: Type) -> list[Field]:
    node, one = (dims.node,), (dims.service,)
    generation = Count(config.generations)
    return [
        Field("lock", Enum("lock", ("free", "lrm", "fencing")), node, "free", "The owner of the node's lock."),
        Field("lock_expiry", Timer(dims.lock.ticks), node, 0, "When others may take the lock, if it is not renewed."),
        Field("other_lifetime", BOOL, node, False, "The lock names the lifetime of the second timing."),
        Field("mode", Enum("mode", ("none", *MODES)), node, "none", "The mode that the LRM has published."),
        Field("generation", generation, node, 0, "The number of the LRM's last published request for release."),
        Field(
            "node_state",
            node_state,
            node,
            "online" if config.services_running else "unknown",
            "The node's state in the manager status.",
        ),
        Field("maintenance_requested", BOOL, node, False, "An operator has requested maintenance."),
        Field("disarm", disarm, (), "armed", "The state of the disarm request."),
        Field(
            "state", service, one, "started" if config.services_running else "new", "The service's state in its record."
        ),
        Field("node_of", Ref(dims.node), one, 0, "The node in the service's record."),
        Field("target", Ref(dims.node, none=True), one, None, "The node to which the service is being moved."),
        Field("acknowledged", generation, one, 0, "The generation of the request for release that a freeze answers."),
        Field(
            "requested_state",
            Enum("requested state", ("started", "stopped", "disabled")),
            one,
            "started",
            "The state that operators request for the service.",
        ),
        Field(
            "published_outcome",
            Enum("outcome", ("none", *OUTCOMES)),
            one,
            "none",
            "The outcome that the service's node has published for the current request id.",
        ),
        Field(
            "startable_by_hand",
            BOOL,
            one,
            True,
            "The service has just been configured, so it may already be running without hacore.",
        ),
        Field("manager_lock_owner", Ref(dims.manager, none=True), (), None, "The owner of the manager lock."),
    ]


def _holder_fields(dims: Dimensions, config: ModelConfig) -> list[Field]:
    one, both, node = (dims.service,), (dims.node, dims.service), Ref(dims.node, none=True)
    return [
        Field("registered", BOOL, one, config.has("outside_move"), "The service is registered with one node."),
        Field("holder", node, one, None, "The node that has the registration, if the record names another one."),
        Field("named_holder", node, one, None, "The holder that the published outcome names."),
        Field("released_early", BOOL, both, False, "The node has released the service without being fenced."),
        Field("followed", BOOL, one, False, "The record notes that the service was moved to its node without hacore."),
    ]


def _handover_fields(dims: Dimensions) -> list[Field]:
    one, node = (dims.service,), Ref(dims.node, none=True)
    return [
        Field("handed_over", BOOL, one, False, "The record notes that operators may move the frozen service."),
        Field("moved_to", node, one, None, "Where an operator has last started and configured such a service."),
    ]


def _manager_fields(dims: Dimensions, config: ModelConfig, crm: Type, plan: Type) -> list[Field]:
    one, both = (dims.manager,), (dims.manager, dims.node)
    return [
        Field("crm", crm, one, "wait_for_quorum", "The state of the CRM."),
        Field("granted", BOOL, one, False, "The store has granted the CRM's last request."),
        Field("token_current", BOOL, one, False, "The manager lock is as this CRM last read or wrote it."),
        Field(
            "documents_unchanged",
            BOOL,
            one,
            False,
            "The documents on which the CRM's plan is based are as it read them.",
        ),
        Field(
            "seen_lock_unchanged", BOOL, one, False, "The node lock on which the CRM's plan is based is as it read it."
        ),
        Field(
            "power_off",
            Enum("power-off", ("none", "requested", "verified")),
            both,
            "none",
            "What became of this CRM's request to power the node off.",
        ),
        Field("lock_untouched", BOOL, both, False, "The node's lock has not been written since before that request."),
        Field("plan", plan, one, "none", "The row that the CRM has decided and not yet written."),
        Field("plan_node", Ref(dims.node, none=True), one, None, "The node that the plan concerns."),
        Field("plan_service", Ref(dims.service, none=True), one, None, "The service that the plan concerns."),
        Field("plan_destination", Ref(dims.node, none=True), one, None, "The node that placement has chosen."),
        Field(
            "read_generation", Count(config.generations), one, 0, "The node's generation when the CRM decided the plan."
        ),
        Field("stale_write", BOOL, (), False, "A write of a CRM that was no longer master took effect."),
    ]
