"""How full the nodes are: their load ranks them (:class:`Load`), and their memory is a limit (:class:`Room`).

The load of the nodes, in a working copy that follows every step of a round. There are three schedulers:

basic    a node's load is the number of services on it
static   the sum of the processors and memory configured for its services
dynamic  the measured usage, plus the configured size of services that are assigned to the node but not yet running

TOPSIS ranks alternatives by their distance from the best and from the worst value of each criterion. A placement is
described by the loads (used / available) that all nodes would have. Loads are integers in units of 1 / FULL_LOAD, so
sums are exact and do not depend on their order. Equally good placements therefore have exactly equal scores, and ties
are broken by name.

Memory as a limit: a service is assigned only to a node that has room for it and its companions.

1. A service occupies memory wherever it may run, so during a move on both nodes.
2. A service that is on a node needs no room there. So nothing is stopped or moved because a node is overcommitted.
3. While a service waits for a node, the room that it could get is kept from services of lower priority. That matters
   when two nodes fail, and the one with the less important services is fenced first.
4. An unknown size, of a node or a service, limits nothing.
5. If the node of its companions is full, a service starts on a node with room for all of them, and they follow.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from math import dist, fsum, inf, sqrt
from typing import TypeAlias

from msgspec import Struct
from msgspec.structs import astuple

from hacore.core.documents.compiled_rules import CompiledRules
from hacore.core.documents.load_figures import DynamicStats, StaticStats, Usage
from hacore.core.documents.manager_status import NOT_RUNNING_STATES, UNREADABLE, ServiceRecord
from hacore.core.documents.memory_sizes import format_memory
from hacore.core.documents.resources import Resource

FULL_LOAD = 1 << 60
"""The load of a fully used node."""

Criteria: TypeAlias = tuple[float, float]
"""The average (root mean square) and the highest load of all nodes. Lower is better.

1 is added to both, so that differences between tiny loads hardly count: 0.004 is twice 0.002, but 1.004 is about 1.002.
"""

_CRITERIA_IMPORTANCE = (1.0, 2.0, 5.0, 10.0)
"""The weights of average and highest processor load, and of average and highest memory load."""
WEIGHTS = tuple(importance / fsum(_CRITERIA_IMPORTANCE) for importance in _CRITERIA_IMPORTANCE)


class Loads:
    """The current loads of all nodes; computes the criteria that result if one or two of them change."""

    def __init__(self, loads: Iterable[int]) -> None:
        self.loads = list(loads)
        self.total = sum(self.loads)
        self.squares = sum(load * load for load in self.loads)
        self._highest_first = sorted(range(len(self.loads)), key=self.loads.__getitem__, reverse=True)
        self._root = FULL_LOAD * sqrt(len(self.loads))

    def sum_squares(self, source: int, decrease: int, target: int, increase: int) -> int:
        """The sum of the squared loads after a move."""
        lost = decrease * (2 * self.loads[source] - decrease)
        gained = increase * (2 * self.loads[target] + increase)
        return self.squares - lost + gained

    def criteria_after_move(self, source: int, decrease: int, target: int, increase: int) -> Criteria:
        """The criteria after a move that decreases the load of the source and increases that of the target."""
        highest = max(self.loads[source] - decrease, self.loads[target] + increase)
        for index in self._highest_first:
            if index not in (source, target):
                highest = max(highest, self.loads[index])
                break
        return 1.0 + sqrt(self.sum_squares(source, decrease, target, increase)) / self._root, 1.0 + highest / FULL_LOAD

    def criteria_after_adding(self, increases: Iterable[int]) -> list[Criteria]:
        """For each node, the criteria if only that node's load increased, by the given amount."""
        return [self.criteria_after_move(index, 0, index, increase) for index, increase in enumerate(increases)]


def topsis_scores(cpu: Sequence[Criteria], mem: Sequence[Criteria]) -> list[float]:
    """The score of each placement relative to the others, from 0 (worst) to 1 (best); all 0 if they are equal."""
    columns = (*zip(*cpu, strict=True), *zip(*mem, strict=True))
    weighted = [_normalise(weight, column) for weight, column in zip(WEIGHTS, columns, strict=False)]
    best = [*map(min, weighted)]
    worst = [*map(max, weighted)]
    if best == worst:
        return [0.0] * len(cpu)
    distances = [(dist(placement, worst), dist(placement, best)) for placement in zip(*weighted, strict=True)]
    return [to_worst / (to_worst + to_best) for to_worst, to_best in distances]


def _normalise(weight: float, column: Sequence[float]) -> list[float]:
    factor = weight / sqrt(fsum([value * value for value in column]))
    return [value * factor for value in column]


NANO = 10**9
"""Processors are counted in integer billionths, so that sums are exact."""


class ResourceDemand(Struct, frozen=True):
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
        self._static = static
        self._dynamic = dynamic
        self._measured = {node: _convert_usage(dynamic.nodes.get(node)) for node in self.nodes}
        self._used = dict(self._measured) if self.scheduler == "dynamic" else dict.fromkeys(self.nodes, NO_DEMAND)
        """Resources of each node that are in use, or will be."""
        sizes = [] if self.scheduler == "basic" else [static.nodes[node] for node in self.nodes]
        self._capacities = [ResourceDemand(_nano(size.maxcpu), size.maxmem) for size in sizes]

    def add(self, sid: str, node: str, *, running: bool, times: int = 1) -> None:
        """Count the service on this node. If it is already running there, the measured usage includes it.

        ``times`` -1 removes it again.
        """
        self.counts[node] += times
        if self.scheduler == "static" or (self.scheduler == "dynamic" and not running):
            used = self._used[node]
            demand = self._configured_demand(sid)
            self._used[node] = ResourceDemand(
                used.cpu + times * demand.cpu, used.mem + times * demand.mem, used.unlimited + times * demand.unlimited
            )

    def scores(self, sid: str) -> Mapping[str, float]:
        """A score for each node as a place to start the service; lower is better."""
        if self.scheduler == "basic":
            return self.counts
        cpu, mem = self._loads(self._used)
        shares = self.shares(self._configured_demand(sid))
        scores = topsis_scores(
            cpu.criteria_after_adding(cpu_share for cpu_share, _ in shares),
            mem.criteria_after_adding(mem_share for _, mem_share in shares),
        )
        return {node: -score for node, score in zip(self.nodes, scores, strict=True)}

    def loads_to_balance(self) -> tuple[Loads, Loads]:
        """The processor and memory loads that rebalancing evens out; with ``dynamic`` only the measured usage."""
        return self._loads(self._used if self.scheduler == "static" else self._measured)

    def demand(self, sids: Iterable[str]) -> ResourceDemand:
        """The part of :meth:`loads_to_balance` that these services cause."""
        demand_of = self._configured_demand if self.scheduler == "static" else self._measured_demand
        demands = [demand_of(sid) for sid in sids]
        return ResourceDemand(*map(sum, zip(*map(astuple, demands), strict=True)))

    def shares(self, demand: ResourceDemand) -> list[tuple[int, int]]:
        """The processor and memory load that this demand would be on each node, in the order of ``nodes``."""
        return [_load_share(demand, capacity) for capacity in self._capacities]

    def _loads(self, used: Mapping[str, ResourceDemand]) -> tuple[Loads, Loads]:
        loads = [*map(_load_share, used.values(), self._capacities)]
        return Loads(cpu for cpu, _ in loads), Loads(mem for _, mem in loads)

    def _configured_demand(self, sid: str) -> ResourceDemand:
        if size := self._static.services.get(sid):
            return ResourceDemand(_nano(size.maxcpu), size.maxmem, unlimited=0 if size.maxcpu else 1)
        measured = self._measured_demand(sid) if self.scheduler == "dynamic" else NO_DEMAND
        return NOMINAL_DEMAND if measured == NO_DEMAND else measured

    def _measured_demand(self, sid: str) -> ResourceDemand:
        return _convert_usage(self._dynamic.services.get(sid))


def _convert_usage(usage: Usage | None) -> ResourceDemand:
    return ResourceDemand(_nano(usage.cpu), usage.mem) if usage else NO_DEMAND


def _nano(cpus: float) -> int:
    return round(cpus * NANO)


def _load_share(demand: ResourceDemand, capacity: ResourceDemand) -> tuple[int, int]:
    return demand.unlimited * FULL_LOAD + demand.cpu * FULL_LOAD // capacity.cpu, demand.mem * FULL_LOAD // capacity.mem


_STATES_WITHOUT_RECOVERY = frozenset({"freeze", "error", UNREADABLE})


class Rank(Struct, frozen=True, order=True):
    """The place of a service in the order in which services get nodes. Companions share it."""

    negated_priority: int = 0
    prerequisites: int = 0
    """How many other services must run first. Otherwise a service could take their room, and wait for them for ever."""
    negated_memory: int = 0
    """Larger services come first, because smaller ones fit into the gaps."""
    leader: str = ""


class Budget(Struct, frozen=True):
    """The sizes and priorities that limit placement. Memory is in bytes."""

    limits: Mapping[str, int] = {}
    """By node."""
    memory: Mapping[str, int] = {}
    """By service, if it or a companion has a size."""
    wanted: frozenset[str] = frozenset()
    """Those of them whose requested state is started. Only they need room."""
    ranks: Mapping[str, Rank] = {}
    held_back: frozenset[str] = frozenset()
    """The services that stay stopped until a change of their configuration is admitted. No room is kept for them."""

    def rank(self, sid: str) -> Rank:
        return self.ranks.get(sid) or Rank()


NO_BUDGET = Budget()


def make_budget(sizes: StaticStats, resources: Mapping[str, Resource], rules: CompiledRules, ratio: float) -> Budget:
    """Return the budget in which services may have ``ratio`` times the memory of each node."""
    sized = {sid: size.maxmem for sid, size in sizes.services.items() if size.maxmem}
    memory = dict[str, int]()
    ranks = dict[str, Rank]()
    priorities = _inherit_priorities(resources, rules)
    leaders = {rules.leader_of(sid) for sid, priority in priorities.items() if priority or sid in sized}
    for leader in leaders:
        companions = {sid: sized.get(sid, 0) for sid in rules.companions(leader) if sid in resources}
        earlier = {other for sid in companions for other in rules.prerequisites.get(sid, ())} - companions.keys()
        rank = Rank(-max(priorities[sid] for sid in companions), len(earlier), -sum(companions.values()), leader)
        ranks |= dict.fromkeys(companions, rank)
        if rank.negated_memory:
            memory |= companions
    limits = {node: int(size.maxmem * ratio) for node, size in sizes.nodes.items()}
    return Budget(limits, memory, frozenset(sid for sid in memory if resources[sid].state == "started"), ranks)


def _inherit_priorities(resources: Mapping[str, Resource], rules: CompiledRules) -> dict[str, int]:
    """Return the priority of each service: at least that of the services that cannot start without it."""
    priorities = {sid: resource.priority for sid, resource in resources.items()}
    for sid in resources.keys() & rules.prerequisites.keys():
        for earlier in resources.keys() & rules.prerequisites[sid]:
            priorities[earlier] = max(priorities[earlier], resources[sid].priority)
    return priorities


def find_occupied(record: ServiceRecord) -> tuple[str, ...]:
    """Return the nodes on which the service occupies memory: first its own, then the target of its move."""
    is_absent = (
        record.state in {*NOT_RUNNING_STATES, "request_start_balance"}
        or (record.state == "new" and not record.arrived)
        or (record.state == "request_stop" and record.has_moved)  # it was recovered to remain stopped
    )
    return tuple(filter(None, ("" if is_absent else record.node, record.target)))


class Room:
    """The memory in use on each node, as a working copy. ``available`` returns the nodes that other filters pass."""

    def __init__(
        self, budget: Budget, rules: CompiledRules, online: frozenset[str], available: Callable[[str], frozenset[str]]
    ) -> None:
        self.budget = budget
        self._rules = rules
        self._online = online
        self._available = available
        self.used = Counter[str]()
        self._occupied: dict[str, tuple[str, ...]] = {}
        self._waiting: dict[int, dict[str, str]] = defaultdict(dict)
        """By negated priority: the services that need a node, each with the one on which it starts unfiltered."""

    def set_record(self, sid: str, record: ServiceRecord | None) -> bool:
        """Follow a change of a service's record; return whether that affects the room of other services."""
        if sid not in self.budget.memory:
            return False
        waiting = self._waiting[self.budget.rank(sid).negated_priority]
        old = self._occupied.get(sid, ())
        waited_on = waiting.pop(sid, None)
        # A stopped guest is new on its next node for a moment, and must not take the room of a running one.
        is_wanted = sid in self.budget.wanted
        new = self._occupied[sid] = find_occupied(record) if record and (is_wanted or record.state != "new") else ()
        self.used.subtract(dict.fromkeys(old, self.budget.memory[sid]))
        self.used.update(dict.fromkeys(new, self.budget.memory[sid]))
        if record and is_wanted and self._online.isdisjoint(new):
            awaits_own_node = record.state == "new" and record.node not in self._online
            awaits_admission = record.state == "stopped" and sid in self.budget.held_back
            if not (awaits_own_node or awaits_admission or record.state in _STATES_WITHOUT_RECOVERY):
                waiting[sid] = "" if record.state == "recovery" else record.node
        return (old, waited_on) != (new, waiting.get(sid))

    def keep_fitting(self, sid: str, nodes: frozenset[str]) -> frozenset[str]:
        """Keep those of the nodes that have room for the service."""
        if sid not in self.budget.wanted:
            return nodes
        fitting = self._keep_fitting(sid, nodes, self.used)
        if fitting and (used := self._add_claims(sid)) is not self.used:
            return self._keep_fitting(sid, nodes, used)
        return fitting

    def explain_shortage(self, sid: str, nodes: frozenset[str]) -> str:
        """Return why none of these nodes has room for the service; "" if one has."""
        if self.keep_fitting(sid, nodes):
            return ""
        used = self._add_claims(sid)
        node = min(self._find_joined(sid, nodes) or nodes, key=lambda node: (-self._free(node, used), node))
        need = self._find_needs(sid)[node]
        subject = "it and its companions need" if need > self.budget.memory[sid] else "it needs"
        free = format_memory(int(max(0, self._free(node, used))))
        kept = ", because services of higher priority come first" if used[node] > self.used[node] else ""
        return f"{subject} {format_memory(need)} of memory, but only {free} is free on {node}{kept}"

    def _keep_fitting(self, sid: str, nodes: frozenset[str], used: Counter[str]) -> frozenset[str]:
        needs = self._find_needs(sid)
        return frozenset(node for node in nodes if not needs[node] or needs[node] <= self._free(node, used))

    def _find_joined(self, sid: str, nodes: frozenset[str]) -> frozenset[str]:
        others = (other for other in self._rules.companions(sid) if other != sid)
        return nodes.intersection(node for other in others for node in self._occupied.get(other, ())[-1:])

    def _find_needs(self, sid: str) -> dict[str, int]:
        """Return for any node the memory of the service and of those companions that are not there yet."""
        companions = {
            other: self.budget.memory[other] for other in self._rules.companions(sid) if other in self.budget.wanted
        }
        total = sum(companions.values())
        needs = defaultdict[str, int](lambda: total)
        for other, memory in companions.items():
            for node in self._occupied.get(other, ()):
                needs[node] -= memory
        return needs | dict.fromkeys(self._occupied.get(sid, ()), 0)

    def _free(self, node: str, used: Counter[str]) -> float:
        return self.budget.limits.get(node, inf) - used[node]

    def _add_claims(self, sid: str) -> Counter[str]:
        """Return the memory in use if the waiting services of higher priority had their own or the tightest nodes."""
        own = self.budget.rank(sid).negated_priority
        higher = (entry for level, waiting in self._waiting.items() if level < own for entry in waiting.items())
        claimants = {self.budget.rank(other): (other, home) for other, home in sorted(higher)}
        used = self.used.copy() if claimants else self.used
        for _, (other, home) in sorted(claimants.items()):
            at_home = self._keep_fitting(other, self._online & {home}, used)
            if nodes := at_home or self._keep_fitting(other, self._available(other), used):
                node = min(nodes, key=lambda node: (self._free(node, used), node))
                used[node] += self._find_needs(other)[node]
        return used
