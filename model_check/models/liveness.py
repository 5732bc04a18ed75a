"""Liveness properties, and the fairness assumptions on which they rely.

Each property has the form: whenever ``given`` holds, ``goal`` holds then or later. The goal is also reached when a
precondition of the property ends, for example when a failed node returns or a connected one is lost.

By itself, no step of the model ever has to happen. So each property lists its assumptions, each as a sentence and as
groups of steps that are taken fairly (:class:`Fairness`). The pace of connected nodes is part of the model
(:mod:`model_check.models.fault_episodes`). No property relies on faults or on operators' requests. docs/verification.md
lists the results.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial
from itertools import combinations

from hacore.core.protocol import properties
from hacore.core.protocol.table import ALWAYS, Fact, Row, Table
from hacore.core.protocol.tables import crm_table, disarm_table, lrm_table, service_table
from model_check.explore.fair_cycles import Fairness
from model_check.language.ground import GroundModel
from model_check.language.model import TRUE, Context, Expr, every, some
from model_check.language.state_encoding import Instance
from model_check.models.configs import ModelConfig
from model_check.models.fields import RELEASE_MODES, Dimensions
from model_check.models.properties import Formula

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

FairnessGroups = Callable[[GroundModel, Mapping[str, Table]], Iterator[Fairness]]


@dataclass(frozen=True)
class Assumption:
    """A fairness assumption: some steps are taken again and again."""

    name: str
    sentence: str
    groups: FairnessGroups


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


def is_world_step(instance: Instance, name: str, n: int | None = None) -> bool:
    return instance.action.name == name and (n is None or ("n", n) in instance.binding)


def is_daemon_step(instance: Instance, table: str, key: str, number: int) -> bool:
    return instance.action.row.startswith(f"{table}.") and (key, number) in instance.binding


def is_row_step(instance: Instance, name: str, key: str, number: int) -> bool:
    return name in (instance.action.name, instance.action.row) and (key, number) in instance.binding


def _time_fairness(*_: object) -> Iterator[Fairness]:
    yield Fairness("time", partial(is_world_step, name="world.time_passes"))


def _node_event_fairness(event: str, ground: GroundModel, _: object) -> Iterator[Fairness]:
    for n in _element_numbers(ground, "Node"):
        yield Fairness(f"{event} {n}", partial(is_world_step, name=event, n=n))


def _daemon_fairness(table: str, key: str, number: int, *_: object) -> Iterator[Fairness]:
    yield Fairness(f"{table} {number}", partial(is_daemon_step, table=table, key=key, number=number))


def _round_fairness(n: int, _: object, tables: Mapping[str, Table]) -> Iterator[Fairness]:
    for rows in tables["lrm"].by_state.values():
        late_row = next((at for at, row in enumerate(rows) if lrm_table.ROUND_LATE in row.guard.facts()), len(rows))
        for row in rows[late_row + 1 :]:
            if row.guard is not ALWAYS:
                yield Fairness(f"{row.id} {n}", partial(is_row_step, name=row.id, key="n", number=n), strong=True)


def _decision_fairness(m: int, ground: GroundModel, tables: Mapping[str, Table]) -> Iterator[Fairness]:
    rows = {row.id: row for table in tables.values() for row in table.rows}

    def is_assumed(name: str) -> bool:
        row, *planned = (rows[word] for word in name.split() if word in rows)
        return _reads_any(row, UNMODELLED_FACTS) and not any(map(_needs_choice, planned))

    names = (step.action.name for step in ground.instances if is_daemon_step(step, "crm", "m", m))
    for name in dict.fromkeys(filter(is_assumed, names)):
        yield Fairness(f"{name} {m}", partial(is_row_step, name=name, key="m", number=m), strong=True)


def _needs_choice(row: Row) -> bool:
    """Whether the row's guard cannot hold unless one of OPERATOR_CHOICES does."""
    others = [*{*row.guard.facts()} - OPERATOR_CHOICES]
    cases = (true_facts for size in range(len(others) + 1) for true_facts in combinations(others, size))
    return not any(row.guard.holds(true_facts.__contains__) for true_facts in cases)


def _reads_any(row: Row, facts: frozenset[Fact]) -> bool:
    return not facts.isdisjoint(row.guard.facts())


def _element_numbers(ground: GroundModel, domain: str) -> range:
    return range(next(each.size for each in ground.model.domains if each.name == domain))


TIME_PASSES = Assumption(
    "time", "Time passes, unless the LRM of a connected node must end a round first.", _time_fairness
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
    lambda *_: iter([Fairness("starts", partial(is_world_step, name="worker.begin.start"), strong=True)]),
)


def lrm_assumptions(n: int) -> tuple[Assumption, ...]:
    """Return the assumptions for a running LRM on node ``n``."""
    return (
        Assumption(f"LRM {n}", f"The LRM of node {n} takes its steps.", partial(_daemon_fairness, "lrm", "n", n)),
        Assumption(
            f"workers {n}", f"The workers of node {n} take their steps.", partial(_daemon_fairness, "worker", "n", n)
        ),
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
        Assumption(f"CRM {m}", f"CRM {m} takes its steps.", partial(_daemon_fairness, "crm", "m", m)),
        Assumption(
            f"decisions {m}",
            f"CRM {m} eventually decides what it could decide again and again, except operators' commands and better "
            "placement (strong fairness per row).",
            partial(_decision_fairness, m),
        ),
    )


# -------------------------------------------------------------------------------------------------------- properties


def has_faulty_node(c: Context, dims: Dimensions) -> Expr:
    return some(dims.node, lambda n: c.fault[n] != "none")


def exceeds_release_bound(c: Context, config: ModelConfig) -> Expr:
    """Whether the LRM of node 0 is about to exceed the limit of release requests, where the model ends."""
    publishing = c.lrm[0].isin("active.publishing", "wait.publishing") & c.mode_to_publish[0].isin(*RELEASE_MODES)
    ends: Expr = publishing & (c.generation[0] == config.generations)
    return ends


def end_of(given: Formula, config: ModelConfig) -> Formula:
    """Return the formula: ``given`` no longer holds, a fault episode has begun, or the model has ended."""
    return lambda c, dims: ~given(c, dims) | has_faulty_node(c, dims) | exceeds_release_bound(c, config)


def is_updating(c: Context, dims: Dimensions) -> Expr:
    return some(dims.node, lambda n: c.requested_exit[n] == "restart")


def is_disarming(c: Context, _: Dimensions) -> Expr:
    wanted: Expr = c.disarm.isin("deferred", "disarming")
    return wanted


def has_master(c: Context, dims: Dimensions) -> Expr:
    return has_faulty_node(c, dims) | some(dims.manager, lambda m: c.token_current[m] & (c.crm[m] == "master.deciding"))


def has_frozen_service(c: Context, dims: Dimensions) -> Expr:
    asked: Expr = (c.requested_exit[0] != "none") | (c.disarm != "armed")
    return ~asked & some(dims.service, lambda s: c.state[s] == "freeze")


def has_lost_service(c: Context, dims: Dimensions) -> Expr:
    """Whether node 0 is presumed lost, and one of its services was guarded."""

    def is_lost(s: Expr) -> Expr:
        guarded = c.state[s].isin("started", "request_stop", "fence", "recovery")
        lost: Expr = guarded & (c.node_of[s] == 0) & (c.fault[0] == "presumed_lost")
        return lost

    return some(dims.service, is_lost)


def has_stopped_service(c: Context, dims: Dimensions) -> Expr:
    """Whether node 0 is presumed lost after an orderly end of its LRM, which had stopped a service for the reboot."""

    def is_stopped(s: Expr) -> Expr:
        reported = (c.state[s] == "freeze") & (c.published_outcome[s] == "success")
        stopped: Expr = reported & (c.node_of[s] == 0)
        return stopped

    has_exited: Expr = (c.fault[0] == "presumed_lost") & (c.lock[0] == "free")
    return has_exited & some(dims.service, is_stopped)


def is_started_elsewhere(c: Context, dims: Dimensions) -> Expr:
    """Whether each service runs on another node, or node 0 is back."""
    return every(dims.service, lambda s: (c.fault[0] != "presumed_lost") | some(dims.node, lambda n: c.runs[n, s]))


def is_recovered(c: Context, dims: Dimensions) -> Expr:
    """Whether each service runs on another node or is no longer recoverable, or node 0 is back."""

    def settled(s: Expr) -> Expr:
        exempt: Expr = (c.fault[0] != "presumed_lost") | c.state[s].isin("new", "freeze", "error")
        return exempt | some(dims.node, lambda n: (n != 0) & c.runs[n, s])

    return every(dims.service, settled)


def should_run(c: Context, dims: Dimensions) -> Expr:
    """Whether a service that should run does not, and no operator or failed stop prevents its start."""
    return some(dims.service, lambda s: (c.requested_state[s] == "started") & ~c.runs[0, s])


def has_lost_error(c: Context, dims: Dimensions) -> Expr:
    lost: Expr = c.fault[0] == "presumed_lost"
    return lost & some(dims.service, lambda s: c.state[s] == "error")


def fault_episode_config(name: str, sentence: str, events: str, nodes: int = 1, managers: int = 1) -> ModelConfig:
    """Return a configuration with fault episodes, and a watchdog that outlives a round of a connected LRM."""
    return ModelConfig(
        name,
        sentence,
        frozenset(events.split()),
        nodes=nodes,
        managers=managers,
        faulty_nodes=1,
        generations=1,
        watchdog=3,
        lock=4,
        fault_episodes=True,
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
DEFECT_CONFIG = replace(
    fault_episode_config(
        "defect",
        "Two nodes; the first has defects, during which its workers and its LRM may hang for ever.",
        "time_passes suspect",
        nodes=2,
    ),
    defects=True,
)
REBOOT_CONFIG = replace(
    fault_episode_config(
        "reboot",
        "Two nodes; the first is rebooted, and may not return. Time does not pass.",
        "suspect shutdown",
        nodes=2,
    ),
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
    lambda *_: TRUE,
    has_master,
    (*crm_assumptions(0), *crm_assumptions(1)),
)
FROZEN_IS_THAWED = LivenessProperty(
    *properties.FROZEN_IS_THAWED,
    UPDATE_CONFIG,
    has_frozen_service,
    end_of(has_frozen_service, UPDATE_CONFIG),
    (*BASE_ASSUMPTIONS, LRM_RESTARTS),
)
UPDATE_COMPLETES = LivenessProperty(
    *properties.UPDATE_COMPLETES,
    UPDATE_CONFIG,
    is_updating,
    end_of(is_updating, UPDATE_CONFIG),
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
    end_of(should_run, START_CONFIG),
    (*lrm_assumptions(0), *crm_assumptions(0), STARTS_SUCCEED),
)
ERROR_ENDS_WITH_NODE = LivenessProperty(
    *properties.ERROR_ENDS_WITH_NODE,
    ERROR_CONFIG,
    has_lost_error,
    lambda c, dims: ~has_lost_error(c, dims),
    crm_assumptions(0),
)
DISARM_COMPLETES = LivenessProperty(
    *properties.DISARM_COMPLETES,
    DISARM_CONFIG,
    is_disarming,
    end_of(is_disarming, DISARM_CONFIG),
    BASE_ASSUMPTIONS,
)
ARMED_IS_THAWED = LivenessProperty(
    *properties.ARMED_IS_THAWED,
    DISARM_CONFIG,
    has_frozen_service,
    end_of(has_frozen_service, DISARM_CONFIG),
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
