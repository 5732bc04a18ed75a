"""Sizes and measured loads of simulated nodes and services."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from hacore.documents.schema import Capacity, DynamicStats, StaticStats, Usage

MIB, GIB = 1 << 20, 1 << 30
DEFAULT_CAPACITY, DEFAULT_USAGE = Capacity(4, 4 * GIB), Usage(2, 2 * GIB)
"""Size and load of a service for which the scenario gives none."""


@dataclass
class LoadStats:
    """Sizes and loads per service. A node's measured load is the sum over its running services."""

    nodes: dict[str, Capacity] = field(default_factory=dict)
    capacities: dict[str, Capacity] = field(default_factory=dict)
    usages: dict[str, Usage] = field(default_factory=dict)

    def set_stats(self, sid: str, command: str, values: Mapping[str, str]) -> None:
        """``set-static-stats maxcpu N maxmem MIB`` or ``set-dynamic-stats cpu N mem MIB``."""
        if command == "set-static-stats":
            old = self.capacities.get(sid, DEFAULT_CAPACITY)
            memory = int(values["maxmem"]) * MIB if "maxmem" in values else old.maxmem
            self.capacities[sid] = Capacity(float(values.get("maxcpu", old.maxcpu)), memory)
        else:
            used = self.usages.get(sid, DEFAULT_USAGE)
            memory = int(values["mem"]) * MIB if "mem" in values else used.mem
            self.usages[sid] = Usage(float(values.get("cpu", used.cpu)), memory)

    def static_stats(self, sids: Iterable[str]) -> StaticStats:
        return StaticStats(self.nodes, {sid: self.capacities.get(sid, DEFAULT_CAPACITY) for sid in sids})

    def dynamic_stats(self, sids: Iterable[str], running: Mapping[str, Iterable[str]]) -> DynamicStats:
        measured = {
            node: [self.usages.get(sid, DEFAULT_USAGE) for sid in sorted(here)] for node, here in running.items()
        }
        nodes = {
            node: Usage(sum(usage.cpu for usage in uses), sum(usage.mem for usage in uses))
            for node, uses in measured.items()
        }
        return DynamicStats(nodes, {sid: self.usages.get(sid, DEFAULT_USAGE) for sid in sids})
