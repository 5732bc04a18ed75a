"""The sizes and the usage of nodes and services. Each node reports its own; what an operator has written wins."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from hacore.documents.schema import (
    Capacity,
    DynamicStats,
    Resource,
    ServiceRecord,
    StaticStats,
    Usage,
    dynamic_stats_of,
    members_of,
    parse,
    parse_memory,
    settings_of,
    static_stats_of,
)
from hacore.protocol.requests import Snapshot

SIGNIFICANT_SHARE = 0.05
"""By which share of the node's size a usage must change until it is reported again."""


class LoadReport(msgspec.Struct, omit_defaults=True):
    """What a node has measured."""

    size: Capacity
    service_sizes: dict[str, Capacity] = {}
    """Only of services whose drivers can read a size."""
    usage: Usage | None = None
    """Only with the scheduler ``dynamic``."""
    service_usages: dict[str, Usage] = {}
    """Of exactly those services that were active on the node while it measured."""

    def __post_init__(self) -> None:
        if not (self.size.maxcpu and self.size.maxmem):
            raise ValueError("a node must have processors and memory")

    def differs_from(self, old: LoadReport) -> bool:
        """Whether the difference is worth a write to the store."""
        usages, before = ({"": report.usage, **report.service_usages} for report in (self, old))
        if (self.size, self.service_sizes, usages.keys()) != (old.size, old.service_sizes, before.keys()):
            return True
        return any(self._has_changed(before[name], usage) for name, usage in usages.items())

    def _has_changed(self, old: Usage | None, new: Usage | None) -> bool:
        if old is None or new is None:
            return old is not new
        shares = abs(new.cpu - old.cpu) / self.size.maxcpu, abs(new.mem - old.mem) / self.size.maxmem
        return max(shares) >= SIGNIFICANT_SHARE


def load_key(node: str) -> str:
    """The key of a node's :class:`LoadReport`."""
    return f"stats/nodes/{node}"


def load_reports_of(snapshot: Snapshot) -> dict[str, LoadReport]:
    """Return the reports of the members, the newest last. Raises DocumentError."""
    nodes = sorted(members_of(snapshot), key=lambda node: snapshot[load_key(node)].revision)
    return {node: report for node in nodes if (report := parse(snapshot[load_key(node)], LoadReport, node, None))}


def sizes_of(snapshot: Snapshot, resources: Mapping[str, Resource]) -> StaticStats:
    """Return the sizes: a service's options, else ``stats/static``, else the reports. Raises DocumentError."""
    reports, written = load_reports_of(snapshot), static_stats_of(snapshot)
    services = {}
    if settings_of(snapshot).scheduler != "basic":  # otherwise an update would limit clusters that overcommit
        for node, report in reports.items():
            for sid, size in report.service_sizes.items():
                if sid in resources and (sid not in services or resources[sid].node == node):
                    services[sid] = size
    services |= written.services
    for sid, resource in resources.items():
        if resource.memory or resource.cpus:
            size = services.get(sid) or Capacity()
            memory = parse_memory(resource.memory) if resource.memory else size.maxmem
            services[sid] = Capacity(resource.cpus or size.maxcpu, memory)
    return StaticStats({node: report.size for node, report in reports.items()} | written.nodes, services)


def usages_of(snapshot: Snapshot) -> DynamicStats:
    """Return the usage: ``stats/dynamic``, else the reports. Raises DocumentError."""
    reports, written = load_reports_of(snapshot), dynamic_stats_of(snapshot)
    nodes = {node: report.usage for node, report in reports.items() if report.usage}
    services = {sid: usage for report in reports.values() for sid, usage in report.service_usages.items()}
    return DynamicStats(nodes | written.nodes, services | written.services)


def is_active(record: ServiceRecord) -> bool:
    """Whether the usage of the record's node includes that of the service."""
    return record.running or record.state in {"migrate", "relocate", "request_stop"}


def has_outdated_report(snapshot: Snapshot, records: Mapping[str, ServiceRecord], nodes: list[str]) -> bool:
    """Whether one of the nodes was measured with other services than it has, or is about to have after a move."""
    reports, written = load_reports_of(snapshot), dynamic_stats_of(snapshot).nodes
    expected = {node: set[str]() for node in nodes if node in reports and node not in written}
    for sid, record in records.items():
        is_arriving = record.state in {"new", "started"} and record.released_by and not record.failed_cycles
        if record.node in expected and (is_active(record) or is_arriving):
            expected[record.node].add(sid)
    return any(sids != reports[node].service_usages.keys() for node, sids in expected.items())
