"""The state of the cluster model: one field for each fact about a node, the store or a daemon's memory.

Counterexamples show these names, so each field is described in one sentence. Times are in ticks from now: 0 means that
the moment has passed or that none is set.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import Fact, Table
from model_check.language.expr import (
    TRUE,
    Count,
    Domain,
    Duration,
    Enum,
    Expr,
    LangError,
    Ref,
    Timer,
    any_of,
    is_ahead,
    ite,
    now_plus,
    postpone,
)
from model_check.language.model import (
    ActionBody,
    Context,
    Field,
    Model,
    Premise,
    choice,
    flag,
    list_parameters,
    variable,
)
from model_check.models.configs import ModelConfig
from model_check.models.meaning import FAIR, Effect, Leftover, Length, Meaning, Occasion

MODES = ("idle", "active", "restart", "shutdown", "maintenance", "disarm")
RELEASE_MODES = ("restart", "disarm")
"""Modes by which an LRM requests its release. Each such request increments the generation."""
JOB = Enum("job", ("start", "guard", "stop", "watch", "balance", "relocate", "migrate", "halt", "skip"))
STARTING_JOBS = ("start", "migrate")
"""Jobs that may start a service on a node."""
OUTCOMES = ("success", "failed", "wrong_node", "down", "stuck", "ignored", "unknown")
OUTCOME = Enum("outcome", ("none", *OUTCOMES))
PLANNED_TABLES = ("service", "node", "disarm")
"""Tables whose rows a master first decides and later writes."""
DURATION_NAMES = ("watchdog_s", "reset_s", "lock_ttl_s", "reboot_s")


class Durations(NamedTuple):
    """The durations of one timing."""

    watchdog: Duration
    reset: Duration
    lock: Duration
    grace: Duration

    @classmethod
    def of(cls, prefix: str, *ticks: int) -> Durations:
        return cls(*map(Duration, (prefix + name for name in DURATION_NAMES), ticks))

    def resolve(self, length: Length) -> Duration:
        """Return a mechanism's own duration as it is, and for a name the duration of this timing."""
        if isinstance(length, Duration):
            return length
        if length not in DURATION_NAMES:
            raise LangError(f"{length!r} is neither a Duration nor one of {', '.join(DURATION_NAMES)}")
        return self[DURATION_NAMES.index(length)]


OTHER_DURATIONS = Durations.of("other_", 1, 1, 2, 1)
"""The second timing, if nodes may change theirs."""


class ClusterModel(Model):
    """The model of a configuration. Its types cover the states and rows of all ``versions`` of the tables.

    With ``only_rows``, it keeps only the actions of these rows. :func:`model_check.models.declare_cluster` makes one.
    """

    def __init__(
        self,
        config: ModelConfig,
        tables: Mapping[str, Table],
        meanings: Sequence[Meaning],
        versions: Sequence[Mapping[str, Table]] = (),
        only_rows: frozenset[str] = frozenset(),
    ) -> None:
        self.config, self.tables, self._versions, self._only_rows = config, tables, versions or [tables], only_rows
        self.durations = Durations.of("", config.watchdog, config.reset, config.lock, 1)
        groups = (_lrm_fields, _job_fields, _store_fields, _holder_fields, _manager_fields, _episode_fields)
        super().__init__(config.name, (field for group in groups for field in group(self, *config.domains)))
        self._add_premise(["lock_ttl_s"], ["watchdog_s", "reset_s"])
        self.meanings = meanings
        self.facts: dict[Fact, Callable[..., Any]] = {}
        self.leftovers: list[Leftover] = []
        self.effects: dict[Occasion, list[Effect]] = defaultdict(list)
        for meaning in meanings:
            self._add_meaning(meaning)

    def _add_meaning(self, meaning: Meaning) -> None:
        for declared in meaning.fields:
            if declared.name in self.fields:
                raise LangError(f"there is already a field {declared.name}")
            self.fields[declared.name] = declared.build(self.domains, self.durations.resolve)
        for longer, shorter in meaning.premises:
            self._add_premise(longer, shorter)
        if not self._allows(meaning.only_with):
            self.facts |= {fact: lambda _: False for fact, _ in meaning.facts}
            return
        self.facts |= meaning.facts
        self.leftovers += meaning.leftovers
        for effect in meaning.effects:
            self.effects[effect.occasion].append(effect)

    def _add_premise(self, longer: Iterable[Length], shorter: Iterable[Length]) -> None:
        """Add a premise for each timing that a node can have."""
        for timing in [self.durations, OTHER_DURATIONS] if self.config.has("timing_change") else [self.durations]:
            premise = Premise(tuple(map(timing.resolve, longer)), tuple(map(timing.resolve, shorter)))
            if premise not in self.premises:
                self.premises.append(premise)

    def _allows(self, only_with: str) -> bool:
        return not only_with or self.config.has(only_with)

    def add_events(self) -> None:
        """Add the events of the meanings, as far as the configuration has them."""
        for meaning in self.meanings:
            for body, only_with, is_fair in meaning.events:
                if self._allows(meaning.only_with) and self._allows(only_with):
                    tags = [FAIR] if is_fair else []
                    self.add_action(f"world.{body.__name__}", partial(_happen, body), tags=tags)

    def list_states(self, table: str, *others: str) -> Enum:
        """Return the type of a table's state. It has hacore's states, too, because the formulas name them."""
        known = dict.fromkeys(state for tables in (*self._versions, TABLES) for state in tables[table].by_state)
        return Enum(f"state of {table}", (*others, *known))

    def list_plans(self) -> Enum:
        rows = (row for tables in self._versions for name in PLANNED_TABLES for row in tables[name].by_id)
        return Enum("plan", ("none", *dict.fromkeys(rows)))

    def list_rows_with(self, fact: Fact) -> list[str]:
        """Return the ids of the service table's rows that test a fact in some version."""
        rows = (row for tables in self._versions for row in tables["service"].rows)
        return list(dict.fromkeys(row.id for row in rows if fact in row.guard.facts()))

    def state(self, aliases: Mapping[str, Mapping[str, str]] = {}) -> Cluster:
        return Cluster(self, aliases)

    def add_action(self, name: str, body: ActionBody, **more: Any) -> None:
        def add_event(c: Cluster) -> None:
            c.apply(body)
            c.add_effects(name.removeprefix("world."), dict(c.params))

        if not self._only_rows or not self._only_rows.isdisjoint(name.split()):
            super().add_action(name, add_event if name.startswith("world.") else body, **more)

    def event_if(self, event: str) -> Callable[[ActionBody], None]:
        """Like :meth:`event`, but only if the configuration has this event."""
        return self.event if self.config.has(event) else lambda _: None


class Cluster(Context):
    """The state of a cluster model, with its configuration and its durations."""

    model: ClusterModel

    @property
    def config(self) -> ModelConfig:
        return self.model.config

    def has(self, event: str) -> bool:
        return self.config.has(event)

    def add_effects(self, occasion: Occasion, bound: Mapping[str, Expr], outcome: str = "") -> None:
        """Add to this step what the meanings do on an occasion, which has the ``bound`` parameters."""
        for effect in self.model.effects.get(occasion, ()):
            if effect.outcome == outcome:
                self.perform(effect.body, f"an effect on {occasion}", bound)

    def perform(self, body: Callable[..., Any], subject: str, bound: Mapping[str, Expr]) -> None:
        """Add the guards and writes of a meaning's function to this step."""
        if self._call(body, subject, bound) is not None:
            raise LangError(f"{subject} returns a value, which would be ignored; write a guard as c.when(...)")

    def evaluate(self, formula: Callable[..., Any], subject: str, bound: Mapping[str, Expr]) -> Any:
        """Return the result of a meaning's function that is no step."""
        before = len(self.guards), len(self.updates)
        result = self._call(formula, subject, bound)
        if (len(self.guards), len(self.updates)) != before:
            raise LangError(f"{subject} can neither write a field nor use c.when; return a formula")
        if result is None:
            raise LangError(f"{subject} returns nothing")
        return result

    def _call(self, function: Callable[..., Any], subject: str, bound: Mapping[str, Expr]) -> Any:
        names = list_parameters(function)[1:]
        if not set(names) <= bound.keys():
            raise LangError(f"{subject} can have only the parameters {', '.join(['c', *bound])}")
        return function(self, *(bound[name] for name in names))

    def is_leftover(self, n: Expr, s: Expr) -> Expr:
        """Whether a variant declares all that the node has of the service to be harmless. hacore declares nothing."""
        return any_of(
            self.evaluate(leftover.holds, "a leftover", {"n": n, "s": s}) for leftover in self.model.leftovers
        )

    def has_worker(self, n: Expr, s: Expr) -> Expr:
        return self.read("worker", (n, s)) != "none"

    def has_outcome(self, n: Expr, s: Expr) -> Expr:
        """Whether the node has an outcome for the service's current request that it has not published yet."""
        return self.read("outcome", (n, s)) != "none"

    def is_answered(self, s: Expr) -> Expr:
        """Whether an outcome for the service's current request is published."""
        return self.read("published_outcome", (s,)) != "none"

    def _in_timing(self, is_other: Expr, formula: Callable[[Durations], Expr]) -> Expr:
        """Return the formula with the durations of the first or the other timing."""
        first = formula(self.model.durations)
        return ite(~is_other, first, formula(OTHER_DURATIONS)) if self.has("timing_change") else first

    def new_deadline(self, n: Expr) -> Expr:
        """The node's watchdog_s from now."""
        return self._in_timing(self.other_timing[n], lambda timing: now_plus(timing.watchdog))

    def reset_after(self, n: Expr, deadline: Expr) -> Expr:
        """The node's reset_s after a deadline."""
        return self._in_timing(self.other_timing[n], lambda timing: postpone(deadline, timing.reset))

    def is_deadline_ahead(self, n: Expr) -> Expr:
        """Whether the deadline of the node's watchdog has not been reached."""
        return self._in_timing(self.other_timing[n], lambda timing: is_ahead(self.reset_at[n], timing.reset))

    def new_expiry(self, is_other: Expr) -> Expr:
        """The lock_ttl_s of the first or the other timing from now."""
        return self._in_timing(is_other, lambda timing: now_plus(timing.lock))

    def add_grace(self, is_other: Expr, moment: Expr) -> Expr:
        """The grace period of the first or the other timing after a moment."""
        return self._in_timing(is_other, lambda timing: postpone(moment, timing.grace))


def _happen(event: ActionBody, c: Cluster) -> None:
    bound = {name: c.symbol(name) for name in list_parameters(event)[1:]}
    c.perform(event, f"the event {event.__name__}", bound)


def faults_allowed(c: Cluster, n: Expr) -> Expr:
    """Whether faults and operators' requests may hit this node."""
    return TRUE if c.config.faulty_nodes >= c.config.nodes else n.isin(*range(c.config.faulty_nodes))


def service_in_fence(c: Cluster, n: Expr) -> Expr:
    """Whether a service of this node is in state fence."""
    return c.some(lambda s: (c.node_of[s] == n) & (c.state[s] == "fence"))


def is_marked(c: Cluster, n: Expr) -> Expr:
    """Whether a master has marked the node, or a service there, for fencing."""
    return (c.node_state[n] == "fence") | service_in_fence(c, n)


def is_unknown_to_lrm(c: Cluster, n: Expr, s: Expr) -> Expr:
    """Whether the service is new or arriving, so that the node's LRM may not have read of it."""
    unanswered = (c.state[s] == "new") & (c.published_outcome[s] != "success") & (c.outcome[n, s] != "success")
    return unanswered | (c.node_of[s] != n)


def _lrm_fields(model: ClusterModel, node: Domain, service: Domain, _: Domain) -> list[Field]:
    deadline, far = Timer(model.config.watchdog), Timer(model.config.watchdog + model.config.reset)
    return [
        flag("runs", "The service is running on this node.", node, service),
        flag("pending_write", "The node's kernel may still deliver a write of the killed service.", node, service),
        choice(
            "cached_writes",
            ("none", "unstopped", "unflushed"),
            "Writes of an instance that has ended, and that no flush has followed. Unstopped: no stop has succeeded "
            "since. Unflushed: the stop has left out the flush.",
            node,
            service,
        ),
        flag("reset_needed", "The node has recorded that a kill may have left writes pending.", node),
        flag("armed", "The watchdog multiplexer has a deadline of this node's LRM.", node),
        flag("orphaned", "The client that set this deadline has ended or disconnected.", node),
        flag("nothing_left", "The LRM has verified the end of what it has just killed.", node),
        flag("stray_start", "A command unknown to the LRM may still start the service.", node, service),
        variable("reset_at", far, "When everything on this node has ended at the latest: deadline + reset_s.", node),
        flag("other_timing", "The node's daemons use the second of two timings.", node),
        variable("lrm", model.list_states("lrm"), "The state of the LRM.", node),
        choice("store_answer", ("none", "granted", "refused"), "The LRM's last answer from the store.", node),
        flag("watchdog_accepted", "The multiplexer accepted the LRM's last request.", node),
        variable(
            "next_deadline",
            deadline,
            "The deadline that the LRM may set if its renewal is granted: watchdog_s after it sent the request.",
            node,
        ),
        flag("lock_unchanged", "The node's lock is as this LRM last wrote it.", node),
        choice("mode_to_publish", ("same", *MODES), "The mode that the LRM publishes next.", node),
        flag("release_published", "This LRM's request for release is confirmed as published.", node),
        choice("requested_exit", ("none", "restart", "shutdown"), "Why the init system is stopping the LRM.", node),
    ]


def _job_fields(model: ClusterModel, node: Domain, service: Domain, _: Domain) -> list[Field]:
    return [
        flag("job_pending", "The LRM has chosen a job for the service, and has not spawned it.", node, service),
        variable("job_kind", JOB, "What the worker of that job will do.", node, service),
        flag("job_current", "That job's request id is still the one in the service's record.", node, service),
        flag("passed_over", "The LRM's next batch leaves the service out, as for lack of workers.", node, service),
        variable(
            "worker",
            model.list_states("worker", "none"),
            "The state of the service's worker on this node.",
            node,
            service,
        ),
        variable("worker_job", JOB, "What the worker does.", node, service),
        flag("worker_current", "The worker's request id is still the one in the service's record.", node, service),
        flag("stop_failed", "The worker's last stop or flush has failed.", node, service),
        variable(
            "outcome", OUTCOME, "A worker's outcome for the current request id, not yet published.", node, service
        ),
        flag("stopped_for_shutdown", "The LRM has stopped the service because the node shuts down.", node, service),
        choice(
            "late_request",
            ("none", "release", *MODES),
            "A release or publication that the LRM gave up waiting for, and that may still take effect.",
            node,
        ),
        flag("late_valid", "The document that the late request writes is as the LRM read it.", node),
        flag("late_checked", "The store rejects the late request unless late_valid.", node, initial=True),
    ]


def _store_fields(model: ClusterModel, node: Domain, service: Domain, manager: Domain) -> list[Field]:
    generation = Count(model.config.generations)
    return [
        choice("lock", ("free", "lrm", "fencing"), "The owner of the node's lock.", node),
        variable("lock_expiry", Timer(model.config.lock), "When others may take the lock, if it is not renewed.", node),
        flag("other_lifetime", "The lock names the lifetime of the second timing.", node),
        choice("mode", ("none", *MODES), "The mode that the LRM has published.", node),
        variable("generation", generation, "The number of the LRM's last published request for release.", node),
        variable(
            "node_state",
            model.list_states("node"),
            "The node's state in the manager status.",
            node,
            initial="online" if model.config.services_running else "unknown",
        ),
        flag("maintenance_requested", "An operator has requested maintenance.", node),
        variable("disarm", model.list_states("disarm"), "The state of the disarm request."),
        variable(
            "state",
            model.list_states("service"),
            "The service's state in its record.",
            service,
            initial="started" if model.config.services_running else "new",
        ),
        variable("node_of", Ref(node), "The node in the service's record.", service),
        variable("target", Ref(node, none=True), "The node to which the service is being moved.", service),
        variable(
            "acknowledged", generation, "The generation of the request for release that a freeze answers.", service
        ),
        choice(
            "requested_state",
            ("started", "stopped", "disabled"),
            "The state that operators request for the service.",
            service,
        ),
        variable(
            "published_outcome",
            OUTCOME,
            "The outcome that the service's node has published for the current request id.",
            service,
        ),
        flag(
            "startable_by_hand",
            "The service has just been configured, so it may already be running without hacore.",
            service,
            initial=True,
        ),
        variable("manager_lock_owner", Ref(manager, none=True), "The owner of the manager lock."),
    ]


def _holder_fields(model: ClusterModel, node: Domain, service: Domain, _: Domain) -> list[Field]:
    any_node = Ref(node, none=True)
    return [
        flag(
            "registered", "The service is registered with one node.", service, initial=model.config.has("outside_move")
        ),
        variable("holder", any_node, "The node that has the registration, if the record names another one.", service),
        variable("named_holder", any_node, "The holder that the published outcome names.", service),
        flag("released_early", "The node has released the service without being fenced.", node, service),
        flag("followed", "The record notes that the service was moved to its node without hacore.", service),
        flag("handed_over", "The record notes that operators may move the frozen service.", service),
        variable("moved_to", any_node, "Where an operator has last started and configured such a service.", service),
    ]


def _manager_fields(model: ClusterModel, node: Domain, service: Domain, manager: Domain) -> list[Field]:
    return [
        variable("crm", model.list_states("crm"), "The state of the CRM.", manager),
        flag("granted", "The store has granted the CRM's last request.", manager),
        flag("token_current", "The manager lock is as this CRM last read or wrote it.", manager),
        flag("documents_unchanged", "The documents on which the CRM's plan is based are as it read them.", manager),
        flag("seen_lock_unchanged", "The node lock on which the CRM's plan is based is as it read it.", manager),
        choice(
            "power_off",
            ("none", "requested", "verified"),
            "What became of this CRM's request to power the node off.",
            manager,
            node,
        ),
        flag("lock_untouched", "The node's lock has not been written since before that request.", manager, node),
        variable("plan", model.list_plans(), "The row that the CRM has decided and not yet written.", manager),
        variable("plan_node", Ref(node, none=True), "The node that the plan concerns.", manager),
        variable("plan_service", Ref(service, none=True), "The service that the plan concerns.", manager),
        variable("plan_destination", Ref(node, none=True), "The node that placement has chosen.", manager),
        variable(
            "read_generation",
            Count(model.config.generations),
            "The node's generation when the CRM decided the plan.",
            manager,
        ),
        flag("stale_write", "A write of a CRM that was no longer master took effect."),
    ]


def _episode_fields(model: ClusterModel, node: Domain, *_: Domain) -> list[Field]:
    """Return the fields of :mod:`model_check.models.fault_episodes`."""
    if not model.config.fault_episodes:
        return []
    return [
        choice(
            "fault",
            ("none", "cut_off", "presumed_lost"),
            "The node's fault episode: none; the node is cut off; or masters presume it lost as well.",
            node,
        ),
        flag("round_due", "Time has passed since the LRM last ended a round.", node),
        choice(
            "reset_justified",
            ("no", "until_deadline_moves", "yes"),
            "Whether a watchdog reset would be justified. Yes: since the LRM sent the renewal on which its deadline "
            "rests, the node was cut off or a master marked it. Until_deadline_moves: a later renewal has been "
            "granted, but the watchdog's deadline does not reflect it yet.",
            node,
        ),
    ]
