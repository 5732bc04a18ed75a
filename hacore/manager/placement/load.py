"""The load of the nodes, in a working copy that follows every step of a round. There are three schedulers:

basic    a node's load is the number of services on it
static   the sum of the processors and memory configured for its services
dynamic  the measured usage, plus the configured size of services that are assigned to the node but not yet running
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from hacore.documents.schema import DynamicStats, StaticStats
from hacore.manager.placement import topsis
from hacore.manager.placement.topsis import FULL_LOAD, Loads

NANO = 10**9
"""Processors are counted in integer billionths, so that sums are exact."""


class ResourceDemand(NamedTuple):
    """Resources of a node that services use, or that the node has."""

    cpu: int = 0
    """Billionths of processors."""
    mem: int = 0
    """Bytes."""
    unlimited: int = 0
    """How many of the services may use all processors of their node."""


NO_DEMAND = ResourceDemand()
NOMINAL_DEMAND = ResourceDemand(NANO // 10, 200 << 20)
"""That of a service without figures, as in Kubernetes. Otherwise all such services would get the same node."""


class Load:
    """The load of the online nodes; :meth:`add` updates it when a service moves.

    If the figures of any node are missing, nodes cannot be compared by size, and the scheduler falls back to ``basic``.
    """

    def __init__(self, scheduler: str, online: Iterable[str], static: StaticStats, dynamic: DynamicStats) -> None:
        self.nodes = sorted(online)
        known = static.nodes.keys() & dynamic.nodes.keys() if scheduler == "dynamic" else static.nodes.keys()
        self.scheduler = scheduler if known >= set(self.nodes) else "basic"
        self.counts = dict.fromkeys(self.nodes, 0)
        """How many services are on each node."""
        self._static, self._dynamic = static, dynamic
        self._capacity: dict[str, ResourceDemand] = {}
        self._used: dict[str, ResourceDemand] = {}
        """Resources of each node that are in use, or will be."""
        if self.scheduler != "basic":
            for node in self.nodes:
                self._capacity[node] = ResourceDemand(_nano(static.nodes[node].maxcpu), static.nodes[node].maxmem)
                self._used[node] = self._node_usage(node) if self.scheduler == "dynamic" else NO_DEMAND

    def add(self, sid: str, node: str, *, running: bool, times: int = 1) -> None:
        """Count the service on this node. If it is already running there, the measured usage includes it.

        ``times`` -1 removes it again.
        """
        self.counts[node] += times
        if self.scheduler == "static" or (self.scheduler == "dynamic" and not running):
            used, demand = self._used[node], self._configured_demand(sid)
            self._used[node] = ResourceDemand(
                used.cpu + times * demand.cpu, used.mem + times * demand.mem, used.unlimited + times * demand.unlimited
            )

    def scores(self, sid: str) -> Mapping[str, float]:
        """A score for each node as a place to start the service; lower is better."""
        if self.scheduler == "basic":
            return self.counts
        cpu, mem = self._loads(self._used)
        shares = self.shares(self._configured_demand(sid))
        scores = topsis.scores(
            cpu.criteria_after_adding(cpu_share for cpu_share, _ in shares),
            mem.criteria_after_adding(mem_share for _, mem_share in shares),
        )
        return {node: -score for node, score in zip(self.nodes, scores, strict=True)}

    def loads_to_balance(self) -> tuple[Loads, Loads]:
        """The processor and memory loads that rebalancing evens out; with ``dynamic`` only the measured usage."""
        if self.scheduler == "static":
            return self._loads(self._used)
        return self._loads({node: self._node_usage(node) for node in self.nodes})

    def demand(self, sids: Iterable[str]) -> ResourceDemand:
        """The part of :meth:`loads_to_balance` that these services cause."""
        demand_of = self._configured_demand if self.scheduler == "static" else self._measured_demand
        demands = [demand_of(sid) for sid in sids]
        return ResourceDemand(*map(sum, zip(*demands, strict=True)))

    def shares(self, demand: ResourceDemand) -> list[tuple[int, int]]:
        """The processor and memory load that this demand would be on each node, in the order of ``nodes``."""
        by_capacity: dict[ResourceDemand, tuple[int, int]] = {}  # most nodes have the same
        for capacity in self._capacity.values():
            if capacity not in by_capacity:
                by_capacity[capacity] = _load_share(demand, capacity)
        return [by_capacity[capacity] for capacity in self._capacity.values()]

    def _loads(self, used: Mapping[str, ResourceDemand]) -> tuple[Loads, Loads]:
        loads = [_load_share(used[node], capacity) for node, capacity in self._capacity.items()]
        return Loads(cpu for cpu, _ in loads), Loads(mem for _, mem in loads)

    def _configured_demand(self, sid: str) -> ResourceDemand:
        if size := self._static.services.get(sid):
            return ResourceDemand(_nano(size.maxcpu), size.maxmem, not size.maxcpu)
        measured = self._measured_demand(sid) if self.scheduler == "dynamic" else NO_DEMAND
        return NOMINAL_DEMAND if measured == NO_DEMAND else measured

    def _measured_demand(self, sid: str) -> ResourceDemand:
        usage = self._dynamic.services.get(sid)
        return ResourceDemand(_nano(usage.cpu), usage.mem) if usage else NO_DEMAND

    def _node_usage(self, node: str) -> ResourceDemand:
        usage = self._dynamic.nodes[node]
        return ResourceDemand(_nano(usage.cpu), usage.mem)


def _nano(cpus: float) -> int:
    return round(cpus * NANO)


def _load_share(demand: ResourceDemand, capacity: ResourceDemand) -> tuple[int, int]:
    return demand.unlimited * FULL_LOAD + demand.cpu * FULL_LOAD // capacity.cpu, demand.mem * FULL_LOAD // capacity.mem
