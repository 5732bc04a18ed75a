"""Placement rules: on which nodes services may run, and which services must run together or apart.

:func:`compile_rules` turns the rules written by operators into the lookup tables that placement uses:

1. Disabled rules are left out.
2. Each check examines all remaining rules and reports those that cannot be followed together. All of these are dropped,
   because a service placed by fewer rules is better than a service that is not placed at all.
3. Services that the remaining positive rules keep together, directly or not, are *companions*. The first by name is
   their *leader*. If one of them must be kept apart from other services or belongs on certain nodes, the same holds for
   all. Between two sets of companions, the services that a rule names are kept apart from all of the other set; two
   services that are both not named are not kept apart.

A service without positive rules is its own leader, so that all lookups can be made by leader.

All companions need the node checks of each: see :mod:`hacore.core.manager.node_checks`.

Start-order rules affect placement only through ``needed_by``: see :mod:`hacore.core.manager.start_order`.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from graphlib import CycleError, TopologicalSorter
from itertools import pairwise, permutations, product
from math import inf
from typing import Literal, TypeAlias, TypeVar

from msgspec import Struct
from msgspec.structs import replace

from hacore.core.documents.checks import Check
from hacore.core.documents.document_codec import DocumentError, convert, make_reader
from hacore.core.documents.document_keys import RULES
from hacore.core.documents.names import check_node, check_sid
from hacore.core.errors import InvalidInputError
from hacore.core.protocol.requests import JSON

UNIT_TYPES = ("service", "socket", "mount", "automount", "swap", "target", "path", "timer", "device", "slice", "scope")
_UNIT_PATTERN = re.compile(rf"[\w:.\\-]+(@[\w:.@\\-]+)?\.({'|'.join(UNIT_TYPES)})", re.ASCII)


class _BaseRule(Struct, kw_only=True, tag_field="type", omit_defaults=True):
    disable: bool = False
    comment: str = ""


class NodeAffinity(_BaseRule, tag="node-affinity"):
    """Services belong on the nodes of the highest priority that can take them."""

    resources: list[str]
    nodes: dict[str, int]
    """Priority by node; the highest is preferred."""
    strict: bool = False
    """Whether the services may run on no other node, even if none of these can take them."""

    def __post_init__(self) -> None:
        _check_resources(self.resources)
        if not self.nodes:
            raise InvalidInputError("a node-affinity rule needs nodes")
        for node, priority in self.nodes.items():
            check_node(node)
            if priority < 0:
                raise InvalidInputError(f"the priority of {node} must be at least 0")


class NodeAvoidance(_BaseRule, tag="node-avoidance"):
    """Services run on these nodes only if no other one can take them."""

    resources: list[str]
    nodes: list[str]
    strict: bool = False
    """Whether the services never run there."""

    def __post_init__(self) -> None:
        _check_resources(self.resources)
        if not self.nodes:
            raise InvalidInputError("a node-avoidance rule needs nodes")
        for node in self.nodes:
            check_node(node)


class ResourceAffinity(_BaseRule, tag="resource-affinity"):
    """Services belong together on one node (``positive``), or each on a different node (``negative``)."""

    resources: list[str]
    affinity: Literal["positive", "negative"]
    strict: bool = True
    """False lets the services of a negative rule share a node if no other one can take them."""

    def __post_init__(self) -> None:
        _check_resources(self.resources)
        if self.affinity == "positive" and not self.strict:
            raise InvalidInputError("a positive rule is always strict; remove `strict`")


class StartOrder(_BaseRule, tag="start-order"):
    """Services start when those in ``after`` run, on whichever nodes."""

    resources: list[str]
    after: list[str]
    timeout_s: float = 300.0
    """After this wait the services start anyway. With ``restart``: how long a planned stop waits for theirs."""
    strict: bool = False
    """Whether they wait without a time limit."""
    restart: bool = False
    """Whether they also stop and restart with those in ``after``. Implies ``strict``."""

    def __post_init__(self) -> None:
        self.strict = self.strict or self.restart
        _check_resources(self.resources)
        _check_resources(self.after)
        if not 0 <= self.timeout_s < inf:
            raise InvalidInputError("the timeout must be a number of seconds, 0 or more")


class CheckOfNode(Check, frozen=True):
    """A test of something that every node has: its systemd unit, one of the tests of a :class:`Check`, or both."""

    start_period_s: float = 0.0
    """There is none by default: a service need not wait for a node that is not ready."""
    unit: str = ""
    """It passes only while this unit is active."""

    @property
    def has_test(self) -> bool:
        """Whether more is tested than the state of the unit."""
        return bool(self.command or self.http or self.tcp)

    def _check_kinds(self) -> None:
        if self.unit and not _UNIT_PATTERN.fullmatch(self.unit):
            raise InvalidInputError("unit must be a name such as haproxy.service or srv-data.mount")
        if not (self.unit or self.has_test):
            raise InvalidInputError("give it a unit, or one of health.command, health.http and health.tcp")
        if self.has_test:
            super()._check_kinds()


class NodeCheck(_BaseRule, tag="node-check"):
    """An entry of ``every_node``, whose name is the rule's id. Services run only on nodes on which its check passes."""

    resources: list[str]
    """The services that need it. There may be none."""
    check: CheckOfNode
    nodes: list[str] = []
    """If there are any, only these nodes have it, and the services never run on others."""

    def __post_init__(self) -> None:
        if self.resources:
            _check_resources(self.resources)
        for node in self.nodes:
            check_node(node)

    def is_expected_on(self, node: str) -> bool:
        return not self.nodes or node in self.nodes


Rule: TypeAlias = NodeAffinity | NodeAvoidance | ResourceAffinity | StartOrder | NodeCheck
Rules: TypeAlias = Mapping[str, Rule]
"""Rules by their ids."""
R = TypeVar("R", bound=_BaseRule)


rules_of = make_reader(RULES, dict[str, Rule])
"""Returns the rules that operators have written, by id."""


def parse_rules(items: Iterable[dict[str, JSON]]) -> dict[str, Rule]:
    """Parse the rules of a scenario, in which each has an ``id``, and flags may be 0 or 1. Raises DocumentError."""
    rules: dict[str, Rule] = {}
    for item in items:
        id_ = item.get("id")
        if not isinstance(id_, str) or id_ in rules:
            raise DocumentError(f"document '{RULES}': each rule needs a unique id, not {id_!r}")
        flags = {name: bool(item[name]) for name in ("strict", "disable") if item.get(name) in (0, 1)}
        rules |= convert({id_: item | flags}, dict[str, Rule], RULES)
        if unknown := item.keys() - {"id", "type", *rules[id_].__struct_fields__}:
            raise DocumentError(f"document '{RULES}': rule {id_} has an unknown field `{min(unknown)}`")
    return rules


def list_named_services(rule: Rule) -> list[str]:
    """Return all services that a rule names."""
    return [*rule.resources, *(rule.after if isinstance(rule, StartOrder) else ())]


def drop_services(rules: Rules, sids: Collection[str]) -> dict[str, Rule]:
    """Return the rules without these services, and without the rules that have no meaning then."""
    remaining: dict[str, Rule] = {}
    for id_, rule in rules.items():
        resources = [sid for sid in rule.resources if sid not in sids]
        minimum = 2 if isinstance(rule, ResourceAffinity) else 1
        if isinstance(rule, StartOrder):
            after = [sid for sid in rule.after if sid not in sids]
            if resources and after:
                remaining[id_] = replace(rule, resources=resources, after=after)
        elif len(resources) >= minimum or resources == rule.resources or isinstance(rule, NodeCheck):
            remaining[id_] = replace(rule, resources=resources)
    return remaining


def list_named_nodes(rule: Rule) -> list[str]:
    """Return all nodes that a rule names."""
    return list(rule.nodes) if isinstance(rule, NodeAffinity | NodeAvoidance | NodeCheck) else []


def keep_nodes(rules: Rules, nodes: Collection[str]) -> dict[str, Rule]:
    """Return the rules without other nodes than these, and without the rules that have no meaning then.

    A rule that allows only other nodes stays as it is, because without it, its services could run anywhere.
    """
    remaining: dict[str, Rule] = {}
    for id_, rule in rules.items():
        kept = [node for node in list_named_nodes(rule) if node in nodes]
        match rule:
            case NodeAffinity() if kept:
                remaining[id_] = replace(rule, nodes={node: rule.nodes[node] for node in kept})
            case NodeAvoidance() | NodeCheck() if kept:
                remaining[id_] = replace(rule, nodes=kept)
            case NodeAvoidance() | NodeAffinity(strict=False) | NodeAffinity(disable=True):
                continue
            case _:
                remaining[id_] = rule
    return remaining


def describe_rule(rule: Rule) -> str:
    """Describe a rule in one line, such as ``vm:1 prefers node1; vm:2 prefers node1``."""
    if isinstance(rule, NodeCheck):
        nodes = ", ".join(rule.nodes) or "every node"
        return f"checked on {nodes}"
    sids = rule.resources[:-1] if isinstance(rule, ResourceAffinity) else rule.resources
    return "; ".join(f"{sid} {describe_effect(sid, rule)}" for sid in sids)


def describe_effect(sid: str, rule: Rule) -> str:
    """Return what the rule means for one of the services that it names, such as ``prefers node1``."""
    others = ", ".join(other for other in rule.resources if other != sid)
    match rule:
        case NodeAffinity():
            verb = "runs only on" if rule.strict else "prefers"
            return f"{verb} {', '.join(sorted(rule.nodes, key=lambda node: -rule.nodes[node]))}"
        case NodeAvoidance():
            verb = "never runs on" if rule.strict else "avoids"
            return f"{verb} {', '.join(rule.nodes)}"
        case ResourceAffinity():
            verb = "runs with" if rule.affinity == "positive" else "runs apart from"
            return f"{verb} {others}" if rule.strict else f"{verb} {others}, if possible"
        case StartOrder() if sid in rule.after:
            return f"is required by {others}" if rule.restart else f"starts before {others}"
        case StartOrder():
            verb = "requires" if rule.restart else "starts after"
            limit = "" if rule.restart or rule.strict else f", or after {rule.timeout_s:g} s"
            return f"{verb} {', '.join(rule.after)}{limit}"
    places = ", ".join(rule.nodes) or "every node"
    return f"needs a daemon that runs on {places}"


def _check_resources(sids: list[str]) -> None:
    if not sids:
        raise InvalidInputError("a rule needs services")
    for sid, count in Counter(sids).items():
        check_sid(sid)
        if count > 1:
            raise InvalidInputError(f"{sid} is named twice")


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


def compile_rules(rules: Rules, nodes: Iterable[str], *, like_pve: bool = False) -> CompiledRules:
    """Compile the rules for a cluster of these nodes. Takes time linear in the size of the rules.

    ``like_pve``: also drop the rules that only Proxmox VE HA cannot follow.
    """
    enabled = _RuleIndex({id_: rule for id_, rule in sorted(rules.items()) if not rule.disable}, {*nodes})
    infeasible: dict[str, list[str]] = {}
    checks = (*CHECKS, _find_several_priorities) if like_pve else CHECKS
    for check in checks:
        for ids, reason in check(enabled):
            for id_ in ids:
                if reason not in infeasible.setdefault(id_, []):
                    infeasible[id_].append(reason)
    kept = _RuleIndex({id_: rule for id_, rule in enabled.rules.items() if id_ not in infeasible}, enabled.nodes)
    return kept.compile(infeasible)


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


class _RuleIndex:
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


# --------------------------------------------------------------------------------------------------------- checks

Conflicts: TypeAlias = Iterator[tuple[list[str], str]]
"""Each conflict: the ids of the rules that cannot be followed together, and why."""


def _find_multiple_node_rules(rules: _RuleIndex) -> Conflicts:
    for sid in rules.node_rules_by_service:
        if len(ids := rules.find_node_rules([sid])) > 1:
            yield ids, f"{sid} is in more than one rule that prefers nodes: {', '.join(ids)}"


def _find_single_resource(rules: _RuleIndex) -> Conflicts:
    yield [id_ for id_, rule in rules.affinities.items() if len(rule.resources) == 1], "it names only one service"


def _find_more_than_nodes(rules: _RuleIndex) -> Conflicts:
    for id_, rule in rules.negative.items():
        if len(rule.resources) > len(rules.nodes):
            yield [id_], f"it keeps {len(rule.resources)} services apart, but there are {len(rules.nodes)} nodes"


def _find_contradictions(rules: _RuleIndex) -> Conflicts:
    for id_, rule in (rules.negative | rules.separations).items():
        for leader, sids in group_pairs((rules.leader_of(sid), sid) for sid in rule.resources).items():
            if len(sids) > 1:
                first, second, *_ = sorted(sids, key=rule.resources.index)
                ids = [*rules.positive_by_leader[leader], id_]
                yield ids, f"{first} and {second} would be together and apart: {', '.join(ids)}"


def _find_several_priorities(rules: _RuleIndex) -> Conflicts:
    for id_, rule in (rules.positive | rules.negative).items():
        for located in rules.find_node_rules(rule.resources):
            if len(set(rules.node_rules[located].nodes.values())) > 1:
                yield [id_, located], f"{located} has several priorities, and {id_} is about a resource of it"


def _find_split_companions(rules: _RuleIndex) -> Conflicts:
    for leader, sids in rules.together.companions_by_leader.items():
        together = rules.positive_by_leader[leader]
        located = rules.find_node_rules(sids)
        if len(located) > 1:
            reason = f"services of {', '.join(together)} are in several rules that prefer nodes: {', '.join(located)}"
            yield together + located, reason


def _find_too_few_nodes(rules: _RuleIndex) -> Conflicts:
    for id_, rule in rules.negative.items():
        sids = rules.node_rules_by_service.keys() & rule.resources
        located = rules.find_node_rules(sids)
        nodes = {node for each in located for node in rules.node_rules[each].nodes}
        if len(sids) > len(nodes):
            reason = f"{id_} keeps {len(sids)} services apart that {', '.join(located)} places on {len(nodes)} nodes"
            yield [id_, *located], reason


def _find_all_nodes_avoided(rules: _RuleIndex) -> Conflicts:
    for leader, strict in rules.index_by_leader(rules.bans).items():
        located = rules.find_node_rules(rules.together.companions(leader))
        limiting = [id_ for id_ in located if rules.node_rules[id_].strict]
        allowed = rules.nodes.intersection(*(rules.node_rules[id_].nodes for id_ in limiting))
        if allowed and not allowed.difference(*(rules.bans[id_].nodes for id_ in strict)):
            yield strict + limiting, f"no node is left for {leader}: {', '.join(strict + limiting)}"


def _find_cyclic_orders(rules: _RuleIndex) -> Conflicts:
    return find_cycles(select_rules(rules.rules, StartOrder))


def find_cycles(orders: dict[str, StartOrder]) -> Conflicts:
    """Yield the rules by which a service would wait for itself, until the remaining ones have no cycle."""
    graph = TopologicalSorter[str]()
    for pair in list_successions(orders.values()):
        graph.add(*pair)
    try:
        graph.prepare()
    except CycleError as error:
        cycle = error.args[1][::-1]
        ids = [id_ for id_, rule in orders.items() if {*pairwise(cycle)}.intersection(list_successions([rule]))]
        yield ids, f"the start order has a cycle: {' after '.join(cycle)}"
        yield from find_cycles({id_: rule for id_, rule in orders.items() if id_ not in ids})


CHECKS = (
    _find_multiple_node_rules,
    _find_single_resource,
    _find_more_than_nodes,
    _find_contradictions,
    _find_split_companions,
    _find_too_few_nodes,
    _find_all_nodes_avoided,
    _find_cyclic_orders,
)
