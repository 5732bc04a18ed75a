"""The configurations in which mutants are explored: small ones, each with other faults, and deep ones.

Most begin with a running service that is about to be guarded, so that violations are only a few steps away.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Any

from model_check.models.configs import ANY_POLICY, ModelConfig, guarded_config


@dataclass(frozen=True)
class MutantConfig:
    """A configuration, and the tables whose mutants are explored in it."""

    model: ModelConfig
    tables: frozenset[str]
    is_deep: bool = False
    """Whether it is too large to explore completely. Then conjuncts of the invariant that fail guide the search."""


ALL_TABLES = "lrm crm service node disarm worker"


def _config(name: str, events: str, tables: str = ALL_TABLES, **more: Any) -> MutantConfig:
    return MutantConfig(guarded_config(name, events, **more), frozenset(tables.split()))


LONG_TIMEOUTS: dict[str, Any] = {"watchdog": 2, "lock": 3}
"""Watchdog and lock that outlive several rounds, so that it matters whether a renewal was confirmed."""

SMALL_CONFIGS = (
    _config("suspect", "suspect"),
    _config("followed", "outside_move suspect", "service", faulty_nodes=2),
    _config("one restart", "restart", "lrm crm service", nodes=1, generations=2),
    _config(
        "one failing", "stop service_dies start_fails stop_fails move", "lrm service worker", nodes=1, faulty_nodes=0
    ),
    _config("one shut down", "shutdown", "lrm service worker", nodes=1, policy="freeze"),
    _config("one emptied", "maintenance", "lrm service node", nodes=1, services_running=False),
    _config("one new", "lrm_idle crash already_running suspect", nodes=1, services_running=False),
    _config("one killed", "lrm_dies time_passes", "lrm worker", nodes=1),
    _config("one renewing", "time_passes suspect", "lrm crm worker", nodes=1, **LONG_TIMEOUTS),
    _config("one renewing, emptied", "time_passes suspect maintenance", "lrm", nodes=1, **LONG_TIMEOUTS),
    _config("one writing", "pending_writes suspect lrm_dies", "lrm", nodes=1),
    _config("move", "move", "lrm service worker crm", faulty_nodes=0),
    _config("live", "live_migration move", "lrm service worker crm", faulty_nodes=0),
    _config("moved outside", "outside_move move", "service", faulty_nodes=0),
    _config("moved by hand", "disarm moves_by_hand", "service", faulty_nodes=0),
    _config("one in error", "stop stop_fails error_jobs", "lrm worker", nodes=1, faulty_nodes=0),
    _config("removed", "node_edited live_migration move lrm_dies", "service"),
    _config("edited", "node_edited move", "service worker", faulty_nodes=0),
    _config("one restart, late", "restart late_requests", "lrm service", nodes=1, generations=2),
    _config("one disarm", "disarm crash", "lrm service disarm node", nodes=1),
    _config("one disarm, suspect", "disarm suspect", "lrm service disarm node", nodes=1),
    _config("one powered off", "suspect power_fencing time_passes", "crm service node", nodes=1),
    _config("one locked", "service_locked service_breaks stop shutdown", "worker", nodes=1, policy="freeze"),
    _config("move, locked", "move service_locked", "worker", faulty_nodes=0),
    _config("live, broken", "live_migration move service_breaks stop_fails", "worker", faulty_nodes=0),
    _config("one disarm, restart", "disarm restart", "lrm service disarm", nodes=1, generations=2),
    _config("one, two masters", "suspect", "crm service node disarm", nodes=1, managers=2),
    _config("shut down", "shutdown suspect", "lrm service"),
    _config("shut down, freeze", "shutdown suspect", "lrm service", policy="freeze"),
    _config("shut down, migrate", "shutdown move", "lrm service", policy="migrate"),
    _config("one extended, suspect", "lease_extension time_passes suspect", "lrm crm", nodes=1, **LONG_TIMEOUTS),
    _config("one writing, stopped", "pending_writes lrm_dies time_passes stop", "lrm", nodes=1),
    _config("one killed, disarm", "lrm_dies disarm suspect", "lrm", nodes=1),
    _config("one shut down, stuck", "shutdown stop stop_fails", "lrm service worker", nodes=1, policy="freeze"),
    _config("new, suspect", "already_running suspect", "service", services_running=False),
    _config("new, moved", "already_running move", "service worker", services_running=False),
    _config("live, crash", "live_migration move crash", "lrm service worker"),
    _config("new, live, crash", "live_migration move crash already_running", "worker", services_running=False),
    _config("live, lost", "live_migration move suspect power_fencing", "service worker node"),
    _config("one restart, stopped", "restart stop suspect", "service", nodes=1),
    _config("one restart, late, suspect", "restart late_requests suspect", "lrm", nodes=1),
    _config("one disarm, late, suspect", "disarm late_requests suspect", "lrm", nodes=1),
    _config("one isolated, late", "late_requests time_passes suspect", "lrm", nodes=1),
    _config("one extended, killed", "lease_extension lrm_dies time_passes suspect", "lrm", nodes=1, **LONG_TIMEOUTS),
    _config("live, dying", "live_migration move lrm_dies service_dies", "worker"),
    _config("one locked, shut down", "service_locked shutdown", "worker", nodes=1, policy="failover"),
    _config("live, locked, killed", "live_migration move lrm_dies service_locked stop_fails", "worker"),
    _config("live, broken, killed", "live_migration move lrm_dies service_breaks", "worker"),
)
"""Those that kill many mutants, and cost little, come first."""

UNARMED_EVENTS = "pending_writes lrm_dies watchdog_refuses stop time_passes"
DEEP_CONFIGS = (
    _config("one powered off, two masters", "suspect power_fencing", "crm", nodes=1, managers=2),
    _config("one emptied, disarm, late", "maintenance disarm late_requests", "lrm", nodes=1),
    _config("one emptied, stopped, late", "maintenance stop late_requests suspect", "lrm", nodes=1),
    _config("one shut down, any policy", "shutdown disarm late_requests", "lrm", nodes=1, policy=ANY_POLICY),
    _config("one unarmed", UNARMED_EVENTS + " restart", "lrm", nodes=1),
    _config("one shut down, extended", "shutdown lease_extension suspect", "lrm", nodes=1, policy=ANY_POLICY),
    _config("live, crash, stopped", "live_migration move crash stop", "worker"),
    _config("live, confirmed", "live_migration move suspect confirmed_off", "service", faulty_nodes=2),
    _config("one unarmed, disarm", UNARMED_EVENTS + " disarm", "lrm", nodes=1, generations=2),
    _config(
        "one drained, extended", "shutdown lease_extension disarm suspect", "lrm", nodes=1, services=2, policy="migrate"
    ),
    _config("one shut down, two", "shutdown lease_extension suspect", "lrm", nodes=1, services=2, policy=ANY_POLICY),
)

CONFIGS = (*SMALL_CONFIGS, *(replace(config, is_deep=True) for config in DEEP_CONFIGS))
CONFIGS_BY_NAME = {config.model.name: config for config in CONFIGS}
