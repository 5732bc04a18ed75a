"""Liveness properties, and the fairness assumptions on which they rely.

Each property has the form: whenever ``given`` holds, ``goal`` holds then or later. The goal is also reached when a
precondition of the property ends, for example when a failed node returns or a connected one is lost.

By itself, no step of the model ever has to happen. So each property lists its assumptions, each as a sentence and as
groups of steps that are taken fairly (:class:`Fairness`). The pace of connected nodes is part of the model
(:mod:`model_check.models.fault_episodes`). No property relies on faults or on operators' requests.
``hacore protocol check`` reports the result of each property, with its assumptions.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from itertools import combinations
from typing import Any

from hacore.core.protocol import properties
from hacore.core.protocol.table import ALWAYS, Fact, Row, Table
from hacore.core.protocol.tables import crm_table, disarm_table, lrm_table, service_table
from model_check.explore.fair_cycles import Fairness
from model_check.language.expr import TRUE, Expr
from model_check.language.ground import GroundModel
from model_check.language.state_encoding import Instance
from model_check.models import MODELLED_TABLES
from model_check.models.configs import ModelConfig
from model_check.models.fields import RELEASE_MODES, Cluster

OPERATOR_CHOICES = frozenset[Fact](
    {
        service_table.STOP_REQUESTED,
        service_table.MIGRATE_REQUESTED,
        service_table.RELOCATE_REQUESTED,
        service_table.REBALANCE,
        service_table.BETTER_NODE_FOUND,
        service_table.CONFIGURED_ELSEWHERE,
        disarm_table.DISARM_COMMAND,
        disarm_table.ARM_COMMAND,
    }
)
"""Facts that depend on operators or on placement: rows that need them may never fire."""
UNMODELLED_FACTS = frozenset[Fact]({crm_table.ELIGIBLE, crm_table.CHANGES_NEEDED, crm_table.FENCE_LOCK_DUE})
"""Facts whose value the model does not determine. Rows that need one are subject to strong fairness."""

Formula = Callable[[Cluster], Expr]


@dataclass(frozen=True)
class Assumption:
    """A fairness assumption: some steps are taken again and again."""

    name: str
    sentence: str
    groups: Callable[[GroundModel, Mapping[str, Table]], Iterable[Fairness]]


@dataclass(frozen=True)
class LivenessProperty:
    """Whenever ``given`` holds, ``goal`` holds then or later, under the assumptions."""

    name: str
    sentence: str
    config: ModelConfig
    given: Formula
    goal: Formula
    assumptions: tuple[Assumption, ...]


# ------------------------------------------------------------------------------------------------------- assumptions


def _is_named(name: str, binding: Mapping[str, int], instance: Instance) -> bool:
    """Whether the instance has these parameters, and the name is that of its action or its table."""
    action = instance.action
    return name in (action.name, action.row.partition(".")[0]) and binding.items() <= instance.binding.items()


def _is_of_row(row: Row, n: int, instance: Instance) -> bool:
    return instance.action.row == row.id and instance.binding["n"] == n


def _assume_weak(name: str, sentence: str, steps: str, **binding: int) -> Assumption:
    return Assumption(name, sentence, lambda *_: [Fairness(partial(_is_named, steps, binding))])


def _make_strong(steps: str, **binding: int) -> Fairness:
    return Fairness(partial(_is_named, steps, binding), strong=True)


def _node_event_fairness(event: str, ground: GroundModel, _: object) -> Iterator[Fairness]:
    for n in range(ground.model.domains["n"].size):
        yield Fairness(partial(_is_named, event, {"n": n}))


def _round_fairness(n: int, _: object, tables: Mapping[str, Table]) -> Iterator[Fairness]:
    for rows in tables["lrm"].by_state.values():
        late_row = next((at for at, row in enumerate(rows) if lrm_table.ROUND_LATE in row.guard.facts()), len(rows))
        for row in rows[late_row + 1 :]:
            if row.guard is not ALWAYS:
                yield Fairness(partial(_is_of_row, row, n), strong=True)


def _decision_fairness(m: int, ground: GroundModel, tables: Mapping[str, Table]) -> Iterator[Fairness]:
    rows = {row.id: row for name in MODELLED_TABLES for row in tables[name].rows}
    for name in dict.fromkeys(step.action.name for step in ground.instances if _is_named("crm", {"m": m}, step)):
        row, *planned = (rows[word] for word in name.split() if word in rows)
        if not UNMODELLED_FACTS.isdisjoint(row.guard.facts()) and not any(map(_needs_choice, planned)):
            yield _make_strong(name, m=m)


def _needs_choice(row: Row) -> bool:
    """Whether the row's guard cannot hold unless one of OPERATOR_CHOICES does."""
    others = [*{*row.guard.facts()} - OPERATOR_CHOICES]
    cases = (true_facts for size in range(len(others) + 1) for true_facts in combinations(others, size))
    return not any(row.guard.holds(true_facts.__contains__) for true_facts in cases)


TIME_PASSES = _assume_weak(
    "time", "Time passes, unless the LRM of a connected node must end a round first.", "world.time_passes"
)
WATCHDOG_RESETS = Assumption(
    "watchdog",
    "A watchdog whose deadline has passed eventually resets its node.",
    partial(_node_event_fairness, "world.watchdog_resets"),
)
LRM_RESTARTS = Assumption(
    "init", "An LRM that has exited is started again.", partial(_node_event_fairness, "world.lrm_starts")
)


STARTS_SUCCEED = Assumption(
    "starts",
    "A start that is tried again and again eventually succeeds.",
    lambda *_: [_make_strong("worker.begin.start")],
)


def lrm_assumptions(n: int) -> tuple[Assumption, ...]:
    """Return the assumptions for a running LRM on node ``n``."""
    return (
        _assume_weak(f"LRM {n}", f"The LRM of node {n} takes its steps.", "lrm", n=n),
        _assume_weak(f"workers {n}", f"The workers of node {n} take their steps.", "worker", n=n),
        Assumption(
            f"rounds {n}",
            f"Not every round of node {n}'s LRM is late: it eventually does what it could do again and again (strong "
            "fairness per row).",
            partial(_round_fairness, n),
        ),
    )


def crm_assumptions(m: int) -> tuple[Assumption, ...]:
    """Return the assumptions for a running CRM ``m``."""
    return (
        _assume_weak(f"CRM {m}", f"CRM {m} takes its steps.", "crm", m=m),
        Assumption(
            f"decisions {m}",
            f"CRM {m} eventually decides what it could decide again and again, except operators' commands and better "
            "placement (strong fairness per row).",
            partial(_decision_fairness, m),
        ),
    )


# -------------------------------------------------------------------------------------------------------- properties


def has_faulty_node(c: Cluster) -> Expr:
    return c.some(lambda n: c.fault[n] != "none")


def exceeds_release_bound(c: Cluster) -> Expr:
    """Whether the LRM of node 0 is about to exceed the limit of release requests, where the model ends."""
    publishing = c.lrm[0].isin("active.publishing", "wait.publishing") & c.mode_to_publish[0].isin(*RELEASE_MODES)
    return publishing & (c.generation[0] == c.config.generations)


def end_of(given: Formula) -> Formula:
    """Return the formula: ``given`` no longer holds, a fault episode has begun, or the model has ended."""
    return lambda c: ~given(c) | has_faulty_node(c) | exceeds_release_bound(c)


def is_updating(c: Cluster) -> Expr:
    return c.some(lambda n: c.requested_exit[n] == "restart")


def is_disarming(c: Cluster) -> Expr:
    return c.disarm.isin("deferred", "disarming")


def has_master(c: Cluster) -> Expr:
    return has_faulty_node(c) | c.some(lambda m: c.token_current[m] & (c.crm[m] == "master.deciding"))


def has_frozen_service(c: Cluster) -> Expr:
    asked = (c.requested_exit[0] != "none") | (c.disarm != "armed")
    return ~asked & c.some(lambda s: c.state[s] == "freeze")


def has_lost_service(c: Cluster) -> Expr:
    """Whether node 0 is presumed lost, and one of its services was guarded."""

    def is_lost(s: Expr) -> Expr:
        guarded = c.state[s].isin("started", "request_stop", "fence", "recovery")
        return guarded & (c.node_of[s] == 0) & (c.fault[0] == "presumed_lost")

    return c.some(is_lost)


def has_stopped_service(c: Cluster) -> Expr:
    """Whether node 0 is presumed lost after an orderly end of its LRM, which had stopped a service for the reboot."""
    has_exited = (c.fault[0] == "presumed_lost") & (c.lock[0] == "free")
    return has_exited & c.some(
        lambda s: (c.state[s] == "freeze") & (c.published_outcome[s] == "success") & (c.node_of[s] == 0)
    )


def is_started_elsewhere(c: Cluster) -> Expr:
    """Whether each service runs on another node, or node 0 is back."""
    return c.every(lambda s: (c.fault[0] != "presumed_lost") | c.some(lambda n: c.runs[n, s]))


def is_recovered(c: Cluster) -> Expr:
    """Whether each service runs on another node or is no longer recoverable, or node 0 is back."""

    def settled(s: Expr) -> Expr:
        exempt = (c.fault[0] != "presumed_lost") | c.state[s].isin("new", "freeze", "error")
        return exempt | c.some(lambda n: (n != 0) & c.runs[n, s])

    return c.every(settled)


def should_run(c: Cluster) -> Expr:
    """Whether a service that should run does not, and no operator or failed stop prevents its start."""
    return c.some(lambda s: (c.requested_state[s] == "started") & ~c.runs[0, s])


def has_lost_error(c: Cluster) -> Expr:
    lost = c.fault[0] == "presumed_lost"
    return lost & c.some(lambda s: c.state[s] == "error")


def fault_episode_config(name: str, sentence: str, events: str, nodes: int = 1, **more: Any) -> ModelConfig:
    """Return a configuration with fault episodes, and a watchdog that outlives a round of a connected LRM."""
    return ModelConfig(
        name, sentence, events, nodes, faulty_nodes=1, generations=1, watchdog=3, lock=4, fault_episodes=True, **more
    )


UPDATE_CONFIG = fault_episode_config(
    "update",
    "One node with fault episodes, whose LRM is restarted and requests its release once. No other nodes, no crashes.",
    "time_passes suspect restart",
)
DISARM_CONFIG = fault_episode_config(
    "disarm", "One node with fault episodes; the cluster is disarmed and armed again.", "time_passes disarm"
)
MASTERS_CONFIG = fault_episode_config(
    "masters", "One node, two CRMs that may be killed. Time does not pass.", "suspect crm_dies", managers=2
)
FAILOVER_CONFIG = fault_episode_config(
    "failover",
    "Two nodes; the first has fault episodes, during which it may crash.",
    "time_passes suspect crash",
    nodes=2,
)
DEFECT_CONFIG = fault_episode_config(
    "defect",
    "Two nodes; the first has defects, during which its workers and its LRM may hang for ever.",
    "time_passes suspect",
    nodes=2,
    defects=True,
)
REBOOT_CONFIG = fault_episode_config(
    "reboot",
    "Two nodes; the first is rebooted, and may not return. Time does not pass.",
    "suspect shutdown",
    nodes=2,
    policy="freeze",
)

START_CONFIG = fault_episode_config("starts", "One node, on which any start may fail.", "start_fails")
ERROR_CONFIG = fault_episode_config(
    "error", "One node with fault episodes, whose service cannot always be stopped.", "suspect stop stop_fails"
)

BASE_ASSUMPTIONS = (TIME_PASSES, WATCHDOG_RESETS, *lrm_assumptions(0), *crm_assumptions(0))
MASTER_EMERGES = LivenessProperty(
    *properties.MASTER_EMERGES,
    MASTERS_CONFIG,
    lambda _: TRUE,
    has_master,
    (*crm_assumptions(0), *crm_assumptions(1)),
)
FROZEN_IS_THAWED = LivenessProperty(
    *properties.FROZEN_IS_THAWED,
    UPDATE_CONFIG,
    has_frozen_service,
    end_of(has_frozen_service),
    (*BASE_ASSUMPTIONS, LRM_RESTARTS),
)
UPDATE_COMPLETES = LivenessProperty(
    *properties.UPDATE_COMPLETES,
    UPDATE_CONFIG,
    is_updating,
    end_of(is_updating),
    (*BASE_ASSUMPTIONS, LRM_RESTARTS),
)
FAILED_IS_RECOVERED = LivenessProperty(
    *properties.FAILED_IS_RECOVERED,
    FAILOVER_CONFIG,
    has_lost_service,
    is_recovered,
    (TIME_PASSES, WATCHDOG_RESETS, *lrm_assumptions(1), *crm_assumptions(0)),
)
DEFECTIVE_IS_RECOVERED = LivenessProperty(
    *properties.DEFECTIVE_IS_RECOVERED, DEFECT_CONFIG, has_lost_service, is_recovered, FAILED_IS_RECOVERED.assumptions
)
STOPPED_IS_RECOVERED = LivenessProperty(
    *properties.STOPPED_IS_RECOVERED,
    REBOOT_CONFIG,
    has_stopped_service,
    is_started_elsewhere,
    (*lrm_assumptions(1), *crm_assumptions(0)),
)
STARTABLE_RUNS = LivenessProperty(
    *properties.STARTABLE_RUNS,
    START_CONFIG,
    should_run,
    end_of(should_run),
    (*lrm_assumptions(0), *crm_assumptions(0), STARTS_SUCCEED),
)
ERROR_ENDS_WITH_NODE = LivenessProperty(
    *properties.ERROR_ENDS_WITH_NODE,
    ERROR_CONFIG,
    has_lost_error,
    lambda c: ~has_lost_error(c),
    crm_assumptions(0),
)
DISARM_COMPLETES = LivenessProperty(
    *properties.DISARM_COMPLETES,
    DISARM_CONFIG,
    is_disarming,
    end_of(is_disarming),
    BASE_ASSUMPTIONS,
)
ARMED_IS_THAWED = LivenessProperty(
    *properties.ARMED_IS_THAWED,
    DISARM_CONFIG,
    has_frozen_service,
    end_of(has_frozen_service),
    BASE_ASSUMPTIONS,
)
QUICK_PROPERTIES = (FROZEN_IS_THAWED, STOPPED_IS_RECOVERED, STARTABLE_RUNS, ERROR_ENDS_WITH_NODE)
DEFAULT_PROPERTIES = (
    *QUICK_PROPERTIES,
    MASTER_EMERGES,
    UPDATE_COMPLETES,
    FAILED_IS_RECOVERED,
    DEFECTIVE_IS_RECOVERED,
    DISARM_COMPLETES,
    ARMED_IS_THAWED,
)
