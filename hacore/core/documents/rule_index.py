"""The rules by the services and nodes that they concern, and what follows for companions."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from graphlib import TopologicalSorter
from itertools import permutations, product
from typing import TypeVar

from msgspec.structs import replace

from hacore.core.documents.compiled_rules import CompiledRules
from hacore.core.documents.rules import (
    BaseRule,
    NodeAffinity,
    NodeAvoidance,
    NodeCheck,
    ResourceAffinity,
    Rules,
    StartOrder,
)

R = TypeVar("R", bound=BaseRule)


def group_pairs(pairs: Iterable[tuple[str, str]]) -> dict[str, set[str]]:
    """Return for each first name of a pair all its second names."""
    groups: dict[str, set[str]] = {}
    for first, second in pairs:
        groups.setdefault(first, set()).add(second)
    return groups


def close_transitively(relation: dict[str, set[str]]) -> dict[str, set[str]]:
    """Add to each set the sets of its members, in place, and return the relation. It must have no cycle."""
    for name in TopologicalSorter(relation).static_order():
        for other in tuple(relation.get(name, ())):
            relation[name].update(relation.get(other, ()))
    return relation


def list_successions(rules: Iterable[StartOrder]) -> list[tuple[str, str]]:
    """Return the pairs of a service and one after which it starts."""
    return [pair for rule in rules for pair in product(rule.resources, rule.after)]


def index_requirements(rules: Iterable[StartOrder]) -> dict[str, dict[str, float]]:
    """Return for each service those that stop and restart with it, and how many seconds its stop waits for each."""
    waits_s: dict[str, dict[str, float]] = {}
    for rule in rules:
        if rule.restart:
            for required, sid in product(rule.after, rule.resources):
                known = waits_s.setdefault(required, {})
                known[sid] = max(known.get(sid, 0.0), rule.timeout_s)
    return waits_s


def select_rules(rules: Rules, kind: type[R]) -> dict[str, R]:
    """Return the enabled rules of one kind, sorted by id."""
    return {id_: rule for id_, rule in sorted(rules.items()) if isinstance(rule, kind) and not rule.disable}


def _list_pairs(rules: Mapping[str, ResourceAffinity]) -> list[tuple[str, ...]]:
    return [pair for rule in rules.values() for pair in permutations(rule.resources, 2)]


def _merge_companions(sets: Collection[list[str]]) -> CompiledRules:
    """Merge the sets that share a service, and return the tables of leaders and companions."""
    parent = {sid: sid for sids in sets for sid in sids}

    def find_root(sid: str) -> str:
        while parent[sid] != sid:
            parent[sid] = sid = parent[parent[sid]]
        return sid

    for sids in sets:
        roots = {*map(find_root, sids)}
        parent |= dict.fromkeys(roots, min(roots))
    leaders = {sid: find_root(sid) for sid in sorted(parent)}
    companions = group_pairs((leader, sid) for sid, leader in leaders.items())
    return CompiledRules(leaders, {leader: tuple(sorted(sids)) for leader, sids in companions.items()})


class RuleIndex:
    """Enabled rules, sorted by kind and indexed by what they name."""

    def __init__(self, rules: Rules, nodes: set[str]) -> None:
        self.rules = rules
        self.nodes = nodes
        self.node_rules = select_rules(rules, NodeAffinity)
        self.affinities = select_rules(rules, ResourceAffinity)
        self.positive = {id_: rule for id_, rule in self.affinities.items() if rule.affinity == "positive"}
        self.separations = {id_: rule for id_, rule in self.affinities.items() if id_ not in self.positive}
        self.negative = {id_: rule for id_, rule in self.separations.items() if rule.strict}
        self.avoidances = select_rules(rules, NodeAvoidance)
        self.bans = {id_: rule for id_, rule in self.avoidances.items() if rule.strict}
        """The strict avoidances, and one for each entry of every_node that some nodes lack."""
        for id_, entry in select_rules(rules, NodeCheck).items():
            if entry.resources and entry.nodes and (others := nodes.difference(entry.nodes)):
                self.bans[id_] = NodeAvoidance(entry.resources, sorted(others))
        self.together = _merge_companions([rule.resources for rule in self.positive.values()])
        """Has only the tables of companions."""
        self.leader_of = self.together.leader_of
        self.node_rules_by_service = group_pairs(
            (sid, id_) for id_, rule in self.node_rules.items() for sid in rule.resources
        )
        self.positive_by_leader = self.index_by_leader(self.positive)

    def index_by_leader(self, rules: Rules) -> dict[str, list[str]]:
        """Return for each leader the ids of those of the rules that name it or a companion."""
        ids = group_pairs((self.leader_of(sid), id_) for id_, rule in rules.items() for sid in rule.resources)
        return {leader: sorted(ids[leader]) for leader in ids}

    def find_node_rules(self, sids: Iterable[str]) -> list[str]:
        """Return the ids of the node-affinity rules that name any of the services."""
        return sorted({id_ for sid in sids for id_ in self.node_rules_by_service.get(sid, ())})

    def _index_avoided(self, rules: Iterable[NodeAvoidance]) -> dict[str, set[str]]:
        return group_pairs(pair for rule in rules for pair in product(map(self.leader_of, rule.resources), rule.nodes))

    def compile(self, infeasible: dict[str, list[str]]) -> CompiledRules:
        """Return the lookup tables. All rules must have passed the checks."""
        leader_of = self.leader_of
        orders = select_rules(self.rules, StartOrder)
        checks = select_rules(self.rules, NodeCheck)
        limited = {id_: rule for id_, rule in checks.items() if rule.nodes}
        strict = {id_: rule for id_, rule in (self.node_rules | self.avoidances).items() if rule.strict}
        apart = [
            (companion, other)
            for sid, other in _list_pairs(self.negative)
            for companion in self.together.companions(sid)
        ]
        spread = _list_pairs({id_: rule for id_, rule in self.separations.items() if not rule.strict})
        strict_successions = list_successions(rule for rule in orders.values() if rule.strict)
        return replace(
            self.together,
            rivals=group_pairs([*apart, *((other, sid) for sid, other in apart)]),
            node_rules={leader_of(sid): rule for rule in self.node_rules.values() for sid in rule.resources},
            needed_by=group_pairs(
                (earlier, later)
                for later, earlier in list_successions(orders.values())
                if leader_of(later) == leader_of(earlier)
            ),
            prerequisites=close_transitively(group_pairs(strict_successions)),
            direct_prerequisites=group_pairs(strict_successions),
            affected_services=frozenset(
                sid for id_, rule in self.rules.items() if id_ not in orders for sid in rule.resources
            ),
            infeasible=infeasible,
            unwanted_nodes=self._index_avoided(self.avoidances.values()),
            forbidden_nodes=self._index_avoided(self.bans.values()),
            checks=checks,
            needed_checks=self.index_by_leader(checks),
            unwanted_neighbors=group_pairs((leader_of(sid), leader_of(other)) for sid, other in spread),
            required_by=index_requirements(orders.values()),
            strict_rules=dict(sorted((strict | limited).items())),
        )
