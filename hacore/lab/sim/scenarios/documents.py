"""Convert a scenario's initial state, which has Proxmox VE HA's format, to hacore's documents."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from hacore.documents.rules import parse_rules
from hacore.documents.schema import (
    MEMBERS,
    RESOURCES,
    RULES,
    SETTINGS,
    STATUS,
    Capacity,
    Resource,
    ServiceRecord,
    Settings,
    Status,
    Usage,
    dump,
)
from hacore.lab.sim.scenarios.format import Scenario
from hacore.lab.sim.state.load_stats import DEFAULT_CAPACITY, DEFAULT_USAGE, LoadStats
from hacore.protocol.requests import JSON


def initial_documents(scenario: Scenario) -> dict[str, JSON]:
    """Return the store's initial documents by key. Raises ValueError, KeyError or TypeError for an invalid scenario."""
    documents = {
        RESOURCES: {sid: dump(_to_resource(service)) for sid, service in scenario.services.items()},
        MEMBERS: sorted(scenario.nodes),
        SETTINGS: dump(_to_settings(scenario.settings)),
        RULES: dump(parse_rules([*scenario.rules], RULES)),
    }
    return {**documents, STATUS: dump(_to_status(scenario.manager_status))} if scenario.manager_status else documents


def _to_resource(service: Any) -> Resource:
    return Resource(
        service.node,
        service.state,
        service.max_restart,
        service.max_relocate,
        bool(service.failback),
        priority=service.priority,
    )


_NUMBER_SETTINGS = {
    "ha-auto-rebalance-threshold": ("rebalance_threshold", float),
    "ha-auto-rebalance-hold-duration": ("rebalance_hold_rounds", int),
    "ha-auto-rebalance-margin": ("rebalance_margin", float),
}


def _to_settings(settings: Mapping[str, Mapping[str, Any]]) -> Settings:
    """Convert settings from the format of Proxmox VE HA."""
    crs, ha = settings.get("crs", {}), settings.get("ha", {})
    numbers = {name: kind(crs[key]) for key, (name, kind) in _NUMBER_SETTINGS.items() if key in crs}
    return Settings(
        shutdown_policy=ha.get("shutdown_policy", "conditional"),
        scheduler=crs.get("ha", "basic"),
        rebalance_on_start=bool(int(crs.get("ha-rebalance-on-start", 0))),
        rebalance=bool(int(crs.get("ha-auto-rebalance", 0))),
        rebalance_method=crs.get("ha-auto-rebalance-method", "bruteforce"),
        **numbers,
    )


def _to_status(status: Mapping[str, Any]) -> Status:
    """Convert a manager status from the format of Proxmox VE HA."""
    records = {
        sid: ServiceRecord(
            entry["state"],
            entry["node"],
            entry["uid"],
            entry.get("target", ""),
            running=bool(entry.get("running", 0)),
            failed_nodes=list(entry.get("failed_nodes", [])),
            maintenance_node=entry.get("maintenance_node", ""),
        )
        for sid, entry in status.get("service_status", {}).items()
    }
    return Status(master=status.get("master_node", ""), nodes=dict(status.get("node_status", {})), services=records)


def initial_stats(scenario: Scenario) -> LoadStats:
    """Return the sizes and loads with which the scenario begins."""
    size, load = DEFAULT_CAPACITY, DEFAULT_USAGE
    return LoadStats(
        {node: Capacity(host.maxcpu, int(host.maxmem)) for node, host in scenario.nodes.items()},
        {
            sid: Capacity(_or_default(stats.maxcpu, size.maxcpu), int(_or_default(stats.maxmem, size.maxmem)))
            for sid, stats in (scenario.static_stats or {}).items()
        },
        {
            sid: Usage(_or_default(stats.cpu, load.cpu), int(_or_default(stats.mem, load.mem)))
            for sid, stats in (scenario.dynamic_stats or {}).items()
        },
    )


def _or_default(value: float | None, default: float) -> float:
    return default if value is None else value
