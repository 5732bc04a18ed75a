"""The lookup tables that placement uses in place of the rules."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from msgspec import Struct

from hacore.core.documents.rules import NodeAffinity, NodeAvoidance, NodeCheck


class CompiledRules(Struct, frozen=True):
    """The rules in force, as lookup tables for placement."""

    leader: dict[str, str] = {}
    """By service: the first of its companions. A service not listed here is its own leader: see :meth:`leader_of`."""
    companions_by_leader: dict[str, tuple[str, ...]] = {}
    """By leader: itself and its companions, if it has any."""
    rivals: dict[str, set[str]] = {}
    """By service: those that it must be kept apart from."""
    node_rules: dict[str, NodeAffinity] = {}
    """By leader: the one rule about the nodes of its companions."""
    needed_by: dict[str, set[str]] = {}
    """By service: its companions that start after it."""
    prerequisites: dict[str, set[str]] = {}
    """By service: those without which it never starts, because of strict start orders, also indirectly."""
    direct_prerequisites: dict[str, set[str]] = {}
    """The same, without the indirect ones."""
    affected_services: frozenset[str] = frozenset()
    """The services that are named in a rule other than a start order."""
    infeasible: dict[str, list[str]] = {}
    """By id: the reasons why a rule was dropped."""
    unwanted_nodes: dict[str, set[str]] = {}
    """By leader: the nodes that its companions avoid."""
    forbidden_nodes: dict[str, set[str]] = {}
    """The same, only by strict rules."""
    checks: dict[str, NodeCheck] = {}
    """The node checks, by name."""
    needed_checks: dict[str, list[str]] = {}
    """By leader: the names of the node checks that its companions need."""
    unwanted_neighbors: dict[str, set[str]] = {}
    """By leader: the leaders of the services that its companions are kept apart from if possible."""
    required_by: dict[str, dict[str, float]] = {}
    """See :func:`index_requirements`."""
    strict_rules: dict[str, NodeAffinity | NodeAvoidance | NodeCheck] = {}
    """By id: the rules that forbid nodes. Only for messages; :meth:`allows` is faster."""

    def leader_of(self, sid: str) -> str:
        """The first by name of the service and its companions."""
        return self.leader.get(sid, sid)

    def keep_allowed(self, sid: str, nodes: frozenset[str]) -> frozenset[str]:
        """Keep those of the nodes that no strict rule forbids."""
        rule = self.node_rules.get(self.leader_of(sid))
        nodes = nodes.intersection(rule.nodes) if rule and rule.strict else nodes
        return nodes.difference(self.forbidden_nodes.get(self.leader_of(sid), ()))

    def allows(self, sid: str, node: str) -> bool:
        return bool(self.keep_allowed(sid, frozenset({node})))

    def find_forbidding(self, sid: str, nodes: Collection[str]) -> list[str]:
        """Return the ids of the rules that forbid one of the nodes, for the service or a companion."""
        return [
            id_
            for id_, rule in self.strict_rules.items()
            if self.leader_of(sid) in map(self.leader_of, rule.resources)
            if any((node in rule.nodes) == isinstance(rule, NodeAvoidance) for node in nodes)
        ]

    def checks_of(self, sid: str) -> Sequence[str]:
        """The names of the node checks that the service needs."""
        return self.needed_checks.get(self.leader_of(sid), ())

    def companions(self, sid: str) -> tuple[str, ...]:
        """The service and its companions, sorted by name."""
        return self.companions_by_leader.get(self.leader_of(sid), (sid,))


NO_RULES = CompiledRules()


def find_newly_ignored(before: CompiledRules, after: CompiledRules) -> dict[str, list[str]]:
    """Return the rules that cannot be followed after a change, but could before, in order and with the reasons."""
    return {id_: reasons for id_, reasons in sorted(after.infeasible.items()) if id_ not in before.infeasible}
