"""Nodes, services and rules for tests of placement."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from hacore.core.documents.load_figures import Capacity, DynamicStats, StaticStats, Usage
from hacore.core.documents.manager_status import NodeFailure, ServiceRecord
from hacore.core.documents.rule_compiler import compile_rules
from hacore.core.documents.rules import Rule
from hacore.core.documents.settings_document import Settings
from hacore.core.manager.placement.filters import Placement

NODES = ("n1", "n2", "n3")
GIB, GB = 2**30, 10**9


def record(
    node: str = "n1", *, state: str = "started", to: str = "", failed: str = "", maintenance_node: str = ""
) -> ServiceRecord:
    return ServiceRecord(state, node, "1", to, failed_nodes=failed.split(), maintenance_node=maintenance_node)


def running_record(node: str) -> ServiceRecord:
    return ServiceRecord("started", node, "1", running=True)


@dataclass
class PlacementCase:
    """Three nodes of 16 processors and 64 GiB, all online. Each test changes what it needs."""

    online: list[str] = field(default_factory=lambda: list(NODES))
    records: dict[str, ServiceRecord] = field(default_factory=dict)
    rules: dict[str, Rule] = field(default_factory=dict)
    scheduler: str = "basic"
    static: StaticStats = field(default_factory=lambda: StaticStats({node: Capacity(16, 64 * GIB) for node in NODES}))
    dynamic: DynamicStats = field(default_factory=lambda: DynamicStats({node: Usage() for node in NODES}))

    recent_failures: frozenset[NodeFailure] = frozenset()

    def placement(self, **settings: Any) -> Placement:
        rules, chosen = compile_rules(self.rules, NODES), Settings(scheduler=self.scheduler, **settings)
        placement = Placement(rules, frozenset(self.online), chosen, self.static, self.dynamic, self.recent_failures)
        return placement.update(self.records)


def fill_nodes(counts: Mapping[str, int]) -> dict[str, ServiceRecord]:
    """Records that put the given number of services on each node."""
    return {f"ct:{node}-{number}": record(node) for node, count in counts.items() for number in range(count)}


def size_nodes(*sizes: tuple[int, int]) -> dict[str, Capacity]:
    """The nodes n1, n2 and so on, with these processors and GB."""
    return {f"n{number}": Capacity(cpus, gb * GB) for number, (cpus, gb) in enumerate(sizes, 1)}
