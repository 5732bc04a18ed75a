"""Memory as a limit: a service is assigned only to a node that has room for it and its companions.

1. A service occupies memory wherever it may run, so during a move on both nodes.
2. A service that is on a node needs no room there. So nothing is stopped or moved because a node is overcommitted.
3. While a service waits for a node, the room that it could get is kept from services of lower priority. That matters
   when two nodes fail, and the one with the less important services is fenced first.
4. An unknown size, of a node or a service, limits nothing.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from math import inf
from typing import NamedTuple

from hacore.documents.rules import CompiledRules
from hacore.documents.schema import NOT_RUNNING_STATES, UNREADABLE, Resource, ServiceRecord, StaticStats, format_memory

_STATES_WITHOUT_RECOVERY = frozenset({"freeze", "error", UNREADABLE})


class Rank(NamedTuple):
    """The place of a service in the order in which services get nodes. Companions share it."""

    negated_priority: int = 0
    negated_memory: int = 0
    """Larger services come first, because smaller ones fit into the gaps."""
    leader: str = ""


@dataclass(frozen=True, slots=True)
class Budget:
    """The sizes and priorities that limit placement. Memory is in bytes."""

    limits: Mapping[str, int] = field(default_factory=dict)
    """By node."""
    memory: Mapping[str, int] = field(default_factory=dict)
    """By service, if it or a companion has a size."""
    wanted: frozenset[str] = frozenset()
    """Those of them whose requested state is started. Only they need room."""
    ranks: Mapping[str, Rank] = field(default_factory=dict)

    def rank(self, sid: str) -> Rank:
        return self.ranks.get(sid) or Rank()


NO_BUDGET = Budget()


def make_budget(sizes: StaticStats, resources: Mapping[str, Resource], rules: CompiledRules, ratio: float) -> Budget:
    """Return the budget in which services may have ``ratio`` times the memory of each node."""
    sized = {sid: size.maxmem for sid, size in sizes.services.items() if size.maxmem}
    memory, ranks = dict[str, int](), dict[str, Rank]()
    for leader in {rules.group(sid) for sid, resource in resources.items() if resource.priority or sid in sized}:
        group = {sid: sized.get(sid, 0) for sid in rules.companions(leader) if sid in resources}
        rank = Rank(-max(resources[sid].priority for sid in group), -sum(group.values()), leader)
        ranks |= dict.fromkeys(group, rank)
        memory |= group if rank.negated_memory else {}
    limits = {node: int(size.maxmem * ratio) for node, size in sizes.nodes.items()}
    return Budget(limits, memory, frozenset(sid for sid in memory if resources[sid].state == "started"), ranks)


def find_occupied(record: ServiceRecord) -> tuple[str, ...]:
    """Return the nodes on which the service occupies memory: first its own, then the target of its move."""
    is_absent = (
        record.state in {*NOT_RUNNING_STATES, "request_start_balance"}
        or (record.state == "new" and not record.arrived)
        or (record.state == "request_stop" and bool(record.released_by))  # it was recovered to remain stopped
    )
    return tuple(filter(None, ("" if is_absent else record.node, record.target)))


class Room:
    """The memory in use on each node, as a working copy. ``available`` returns the nodes that the rules allow."""

    def __init__(
        self, budget: Budget, rules: CompiledRules, online: frozenset[str], available: Callable[[str], frozenset[str]]
    ) -> None:
        self.budget, self._rules, self._online, self._available = budget, rules, online, available
        self.used = Counter[str]()
        self._occupied: dict[str, tuple[str, ...]] = {}
        self._waiting: dict[int, dict[str, str]] = defaultdict(dict)
        """By negated priority: the services that need a node, each with that of its record."""

    def set_record(self, sid: str, record: ServiceRecord | None) -> bool:
        """Follow a change of a service's record; return whether that affects the room of other services."""
        if sid not in self.budget.memory:
            return False
        waiting = self._waiting[self.budget.rank(sid).negated_priority]
        old, waited_on = self._occupied.get(sid, ()), waiting.pop(sid, None)
        new = self._occupied[sid] = find_occupied(record) if record else ()
        self.used.subtract(dict.fromkeys(old, self.budget.memory[sid]))
        self.used.update(dict.fromkeys(new, self.budget.memory[sid]))
        is_placed = record is None or record.state in _STATES_WITHOUT_RECOVERY or not self._online.isdisjoint(new)
        if record and sid in self.budget.wanted and not is_placed:
            waiting[sid] = record.node
        return (old, waited_on) != (new, waiting.get(sid))

    def keep_fitting(self, sid: str, nodes: frozenset[str]) -> frozenset[str]:
        """Keep those of the nodes that have room for the service."""
        if sid not in self.budget.wanted:
            return nodes
        fitting = self._keep_fitting(sid, nodes, self.used)
        if fitting and (used := self._add_claims(sid)) is not self.used:
            return self._keep_fitting(sid, nodes, used)
        return fitting

    def has_room(self, sid: str, node: str) -> bool:
        return bool(self.keep_fitting(sid, frozenset({node})))

    def explain_shortage(self, sid: str, candidates: Iterable[str]) -> str:
        """Return why none of these nodes has room for the service; "" if one has, or if there are none."""
        if not (nodes := frozenset(candidates)) or self.keep_fitting(sid, nodes):
            return ""
        used = self._add_claims(sid)
        node = min(self._find_joined(sid, nodes) or nodes, key=lambda node: (-self._free(node, used), node))
        need = self._find_needs(sid)[node]
        subject = "it and its companions need" if need > self.budget.memory[sid] else "it needs"
        free = format_memory(int(max(0, self._free(node, used))))
        kept = ", because services of higher priority come first" if used[node] > self.used[node] else ""
        return f"{subject} {format_memory(need)} of memory, but only {free} is free on {node}{kept}"

    def _keep_fitting(self, sid: str, nodes: frozenset[str], used: Counter[str]) -> frozenset[str]:
        """If the node of its companions is full, no other one will do: they would have to follow the service."""
        needs, joined = self._find_needs(sid), self._find_joined(sid, nodes)
        fitting = frozenset(node for node in nodes if not needs[node] or needs[node] <= self._free(node, used))
        return fitting if fitting & joined or not joined else frozenset()

    def _find_joined(self, sid: str, nodes: frozenset[str]) -> frozenset[str]:
        others = (other for other in self._rules.companions(sid) if other != sid)
        return nodes.intersection(node for other in others for node in self._occupied.get(other, ())[-1:])

    def _find_needs(self, sid: str) -> dict[str, int]:
        """Return for any node the memory of the service and of those companions that are not there yet."""
        group = {
            other: self.budget.memory[other] for other in self._rules.companions(sid) if other in self.budget.wanted
        }
        total = sum(group.values())
        needs = defaultdict[str, int](lambda: total)
        for other, memory in group.items():
            for node in self._occupied.get(other, ()):
                needs[node] -= memory
        return needs | dict.fromkeys(self._occupied.get(sid, ()), 0)

    def _free(self, node: str, used: Counter[str]) -> float:
        return self.budget.limits.get(node, inf) - used[node]

    def _add_claims(self, sid: str) -> Counter[str]:
        """Return the memory in use if the waiting services of higher priority had their own or the tightest nodes."""
        own = self.budget.rank(sid).negated_priority
        higher = (entry for level, waiting in self._waiting.items() if level < own for entry in waiting.items())
        groups = {self.budget.rank(other): (other, home) for other, home in sorted(higher)}
        used = self.used.copy() if groups else self.used
        for _, (other, home) in sorted(groups.items()):
            at_home = self._keep_fitting(other, self._online & {home}, used)
            if nodes := at_home or self._keep_fitting(other, self._available(other), used):
                node = min(nodes, key=lambda node: (self._free(node, used), node))
                used[node] += self._find_needs(other)[node]
        return used
