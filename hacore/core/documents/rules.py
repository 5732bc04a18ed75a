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

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from graphlib import CycleError, TopologicalSorter
from itertools import pairwise, product
from math import inf
from typing import Any, Literal, TypeAlias

from msgspec import Struct
from msgspec.structs import replace

from hacore.core.documents.checks import Check
from hacore.core.documents.schema import RULES, DocumentError, check_node, check_sid, parse
from hacore.core.errors import InvalidInputError
from hacore.core.protocol.requests import JSON, Document, Snapshot


class NodeAffinity(Struct, tag="node-affinity", tag_field="type", omit_defaults=True):
    """Services belong on the nodes of the highest priority that can take them."""

    resources: list[str]
    nodes: dict[str, int]
    """Priority by node; the highest is preferred."""
    strict: bool = False
    """Whether the services may run on no other node, even if none of these can take them."""
    disable: bool = False
    comment: str = ""

    def __post_init__(self) -> None:
        _check_resources(self.resources)
        if not self.nodes:
            raise InvalidInputError("a node-affinity rule needs nodes")
        for node, priority in self.nodes.items():
            check_node(node)
            if priority < 0:
                raise InvalidInputError(f"the priority of {node} must be at least 0")


class NodeAvoidance(Struct, tag="node-avoidance", tag_field="type", omit_defaults=True):
    """Services run on these nodes only if no other one can take them."""

    resources: list[str]
    nodes: list[str]
    strict: bool = False
    """Whether the services never run there."""
    disable: bool = False
    comment: str = ""

    def __post_init__(self) -> None:
        _check_resources(self.resources)
        if not self.nodes:
            raise InvalidInputError("a node-avoidance rule needs nodes")
        for node in self.nodes:
            check_node(node)


class ResourceAffinity(Struct, tag="resource-affinity", tag_field="type", omit_defaults=True):
    """Services belong together on one node (``positive``), or each on a different node (``negative``)."""

    resources: list[str]
    affinity: Literal["positive", "negative"]
    disable: bool = False
    comment: str = ""
    strict: bool = True
    """False lets the services of a negative rule share a node if no other one can take them."""

    def __post_init__(self) -> None:
        _check_resources(self.resources)
        if self.affinity == "positive" and not self.strict:
            raise InvalidInputError("a positive rule is always strict; remove `strict`")


class StartOrder(Struct, tag="start-order", tag_field="type", omit_defaults=True):
    """Services start when those in ``after`` run, on whichever nodes."""

    resources: list[str]
    after: list[str]
    timeout_s: float = 300.0
    """After this wait the services start anyway. With ``restart``: how long a planned stop waits for theirs."""
    strict: bool = False
    """Whether they wait without a time limit."""
    disable: bool = False
    comment: str = ""
    restart: bool = False
    """Whether they also stop and restart with those in ``after``. Implies ``strict``."""

    def __post_init__(self) -> None:
        self.strict = self.strict or self.restart
        _check_resources(self.resources)
        _check_resources(self.after)
        if not 0 <= self.timeout_s < inf:
            raise InvalidInputError("the timeout must be a number of seconds, 0 or more")


class CheckOfNode(Check, frozen=True):
    """A check without a start period, unless one is set: a service need not wait for a node that is not ready."""

    start_period_s: float = 0.0


class NodeCheck(Struct, tag="node-check", tag_field="type", omit_defaults=True):
    """Services run only on nodes on which the check passes. The rule's id is the name of the check."""

    resources: list[str]
    check: CheckOfNode
    disable: bool = False
    comment: str = ""

    def __post_init__(self) -> None:
        _check_resources(self.resources)


Rule: TypeAlias = NodeAffinity | NodeAvoidance | ResourceAffinity | StartOrder | NodeCheck
Rules: TypeAlias = Mapping[str, Rule]
"""Rules by their ids."""


def rules_of(snapshot: Snapshot) -> dict[str, Rule]:
    """The rules that operators have written, by id. Raises DocumentError."""
    return parse(snapshot[RULES], dict[str, Rule], RULES, {})


def parse_rules(items: JSON, name: str) -> dict[str, Rule]:
    """Parse rules from a mapping by id, or from a list in which each rule has an ``id`` and flags may be 0 or 1.

    Raises DocumentError, which calls the document ``name``.
    """
    if isinstance(items, dict):
        return _parse_strictly(items, name)
    rules: dict[str, JSON] = {}
    for item in parse(Document(items, 1), list[dict[str, Any]], name, []):
        id_ = item.pop("id", None)
        if not isinstance(id_, str) or id_ in rules:
            raise DocumentError(f"document '{name}': each rule needs a unique id, not {id_!r}")
        for flag in ("strict", "disable"):
            if item.get(flag) in (0, 1):
                item[flag] = bool(item[flag])
        rules[id_] = item
    return _parse_strictly(rules, name)


def _parse_strictly(items: dict[str, Any], name: str) -> dict[str, Rule]:
    """Parse rules by id. Refuses unknown fields, which are typing errors in a new rule."""
    rules = parse(Document(items, 1), dict[str, Rule], name, {})
    for id_, rule in rules.items():
        if unknown := items[id_].keys() - {"type", *rule.__struct_fields__}:
            raise DocumentError(f"document '{name}': rule {id_} has an unknown field `{min(unknown)}`")
    return rules


def list_named_services(rule: Rule) -> list[str]:
    """Return all services that a rule names."""
    return [*rule.resources, *(rule.after if isinstance(rule, StartOrder) else ())]


def drop_services(rules: Rules, sids: Collection[str]) -> dict[str, Rule]:
    """Return the rules without these services, and without the rules that have no meaning then."""
    remaining: dict[str, Rule] = {}
    for id_, rule in rules.items():
        resources = [sid for sid in rule.resources if sid not in sids]
        if not any(sid in sids for sid in list_named_services(rule)):
            remaining[id_] = rule
        elif isinstance(rule, StartOrder):
            after = [sid for sid in rule.after if sid not in sids]
            if resources and after:
                remaining[id_] = replace(rule, resources=resources, after=after)
        elif isinstance(rule, ResourceAffinity):
            if len(resources) > 1:
                remaining[id_] = replace(rule, resources=resources)
        elif resources:
            remaining[id_] = replace(rule, resources=resources)
    return remaining


def describe_rule(rule: Rule) -> str:
    """Describe a rule in one line, such as ``vm:1 prefers node1; vm:2 prefers node1``."""
    sids = rule.resources[:-1] if isinstance(rule, ResourceAffinity) else rule.resources
    return "; ".join(f"{sid} {describe_effect(sid, rule)}" for sid in sids)


def describe_effect(sid: str, rule: Rule) -> str:
    """Return what the rule means for one of the services that it names, such as ``prefers node1``."""
    others = ", ".join(it for it in rule.resources if it != sid)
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
    return "needs a node that passes this check"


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
    separate_services: dict[str, frozenset[str]] = {}
    """By leader: the services that its companions must be kept apart from."""
    separate_leaders: dict[str, frozenset[str]] = {}
    """By service: the leaders of the companions that it must be kept apart from because a rule names it."""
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
    unwanted_nodes: dict[str, dict[str, bool]] = {}
    """By leader: the nodes that its companions avoid, and whether strictly."""
    checks: dict[str, Check] = {}
    """The node checks, by name."""
    needed_checks: dict[str, list[str]] = {}
    """By leader: the names of the node checks that its companions need."""
    unwanted_neighbors: dict[str, set[str]] = {}
    """By leader: the leaders of the services that its companions are kept apart from if possible."""
    required_by: dict[str, dict[str, float]] = {}
    """See :func:`index_requirements`."""
    strict_rules: dict[str, NodeAffinity | NodeAvoidance] = {}
    """By id: the rules that forbid nodes. Only for messages; :meth:`allows` is faster."""

    def leader_of(self, sid: str) -> str:
        """The first by name of the service and its companions."""
        return self.leader.get(sid, sid)

    def allows(self, sid: str, node: str) -> bool:
        """Whether no strict rule forbids the node."""
        rule = self.node_rules.get(self.leader_of(sid))
        is_forbidden = self.unwanted_nodes.get(self.leader_of(sid), {}).get(node)
        return not is_forbidden and (rule is None or not rule.strict or node in rule.nodes)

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
    enabled = _EnabledRules({id_: rules[id_] for id_ in sorted(rules) if not rules[id_].disable}, set(nodes))
    infeasible: dict[str, list[str]] = defaultdict(list)
    checks = (*CHECKS, _find_several_priorities) if like_pve else CHECKS
    for check in checks:
        for id_, reason in check(enabled):
            if reason not in infeasible[id_]:
                infeasible[id_].append(reason)
    kept = _EnabledRules({id_: rule for id_, rule in enabled.rules.items() if id_ not in infeasible}, enabled.nodes)
    return CompiledRules(
        leader=kept.leader,
        companions_by_leader=kept.companions_by_leader,
        separate_services=_separate_services(kept),
        separate_leaders=_separate_leaders(kept),
        node_rules=_node_rules_by_leader(kept),
        needed_by=_needed_by(kept),
        prerequisites=close_transitively(_find_prerequisites(kept)),
        direct_prerequisites=_find_prerequisites(kept),
        affected_services=frozenset(
            sid for rule in kept.rules.values() if not isinstance(rule, StartOrder) for sid in rule.resources
        ),
        infeasible=dict(infeasible),
        unwanted_nodes=_unwanted_nodes(kept),
        checks={id_: rule.check for id_, rule in kept.rules.items() if isinstance(rule, NodeCheck)},
        needed_checks=_needed_checks(kept),
        unwanted_neighbors=_find_unwanted_neighbors(kept),
        required_by=index_requirements(kept.rules.values()),
        strict_rules={
            id_: rule
            for id_, rule in kept.rules.items()
            if isinstance(rule, NodeAffinity | NodeAvoidance)
            if rule.strict
        },
    )


class _EnabledRules:
    """Rules, sorted by kind and indexed by what they name."""

    def __init__(self, rules: Rules, nodes: set[str]) -> None:
        self.rules = rules
        self.nodes = nodes
        self.node_rules: dict[str, NodeAffinity] = {}
        self.positive: dict[str, ResourceAffinity] = {}
        self.negative: dict[str, ResourceAffinity] = {}
        self.preferably_apart: dict[str, ResourceAffinity] = {}
        for id_, rule in rules.items():
            if isinstance(rule, NodeAffinity):
                self.node_rules[id_] = rule
            elif isinstance(rule, ResourceAffinity) and not rule.strict:
                self.preferably_apart[id_] = rule
            elif isinstance(rule, ResourceAffinity):
                (self.positive if rule.affinity == "positive" else self.negative)[id_] = rule
        self.node_rules_by_service = _index_by_service(self.node_rules)
        """Ids of the node-affinity rules that name a service."""
        self.leader, self.companions_by_leader = _merge_companions([rule.resources for rule in self.positive.values()])
        self.positive_by_leader: dict[str, list[str]] = defaultdict(list)
        """Ids of the positive rules of companions, by leader."""
        for id_, positive in self.positive.items():
            self.positive_by_leader[self.leader_of(positive.resources[0])].append(id_)
        self.avoidances: dict[str, dict[str, NodeAvoidance]] = defaultdict(dict)
        """The node-avoidance rules of companions, by leader and id."""
        for id_, rule in rules.items():
            if isinstance(rule, NodeAvoidance):
                for sid in rule.resources:
                    self.avoidances[self.leader_of(sid)][id_] = rule

    def leader_of(self, sid: str) -> str:
        return self.leader.get(sid, sid)


def _index_by_service(rules: Rules) -> dict[str, list[str]]:
    named: dict[str, list[str]] = defaultdict(list)
    for id_, rule in rules.items():
        for sid in rule.resources:
            named[sid].append(id_)
    return dict(named)


def _merge_companions(sets: Iterable[Iterable[str]]) -> tuple[dict[str, str], dict[str, tuple[str, ...]]]:
    """Merge sets that share a service. Returns the leader of each service, and the set of each leader."""
    parent: dict[str, str] = {}

    def root(sid: str) -> str:
        while parent[sid] != sid:
            parent[sid] = sid = parent[parent[sid]]
        return sid

    for sids in sets:
        first, *others = sids
        parent.setdefault(first, first)
        for sid in others:
            parent[root(parent.setdefault(sid, sid))] = root(first)
    merged: dict[str, list[str]] = defaultdict(list)
    for sid in sorted(parent):
        merged[root(sid)].append(sid)
    companions = {sids[0]: tuple(sids) for sids in merged.values()}
    return {sid: leader for leader, sids in companions.items() for sid in sids}, companions


# --------------------------------------------------------------------------------------------------------- checks

RuleProblem: TypeAlias = tuple[str, str]
"""The id of a rule that cannot be followed, and why."""


def _find_multiple_node_rules(rules: _EnabledRules) -> Iterator[RuleProblem]:
    for sid, ids in rules.node_rules_by_service.items():
        if len(ids) > 1:
            for id_ in ids:
                yield id_, f"{sid} is in more than one rule that prefers nodes: {', '.join(ids)}"


def _find_single_resource(rules: _EnabledRules) -> Iterator[RuleProblem]:
    for id_, rule in (rules.positive | rules.negative | rules.preferably_apart).items():
        if len(rule.resources) == 1:
            yield id_, "it names only one service"


def _find_more_than_nodes(rules: _EnabledRules) -> Iterator[RuleProblem]:
    for id_, rule in rules.negative.items():
        if len(rule.resources) > len(rules.nodes):
            yield id_, f"it keeps {len(rule.resources)} services apart, but there are {len(rules.nodes)} nodes"


def _find_contradictions(rules: _EnabledRules) -> Iterator[RuleProblem]:
    for id_, rule in (rules.negative | rules.preferably_apart).items():
        shared: dict[str, list[str]] = defaultdict(list)
        for sid in rule.resources:
            if sid in rules.leader:
                shared[rules.leader[sid]].append(sid)
        for leader, sids in shared.items():
            if len(sids) > 1:
                both = [*rules.positive_by_leader[leader], id_]
                for each in both:
                    yield each, f"{sids[0]} and {sids[1]} would be together and apart: {', '.join(both)}"


def _find_several_priorities(rules: _EnabledRules) -> Iterator[RuleProblem]:
    for id_, rule in (rules.positive | rules.negative).items():
        for located in _sort_ids(each for sid in rule.resources for each in rules.node_rules_by_service.get(sid, ())):
            if len(set(rules.node_rules[located].nodes.values())) > 1:
                for each in (id_, located):
                    yield each, f"{located} has several priorities, and {id_} is about a resource of it"


def _find_split_companions(rules: _EnabledRules) -> Iterator[RuleProblem]:
    for leader, sids in rules.companions_by_leader.items():
        located = _sort_ids(each for sid in sids for each in rules.node_rules_by_service.get(sid, ()))
        if len(located) > 1:
            together = rules.positive_by_leader[leader]
            for id_ in (*together, *located):
                yield (
                    id_,
                    f"services of {', '.join(together)} are in several rules that prefer nodes: {', '.join(located)}",
                )


def _find_too_few_nodes(rules: _EnabledRules) -> Iterator[RuleProblem]:
    for id_, rule in rules.negative.items():
        sids = [sid for sid in rule.resources if sid in rules.node_rules_by_service]
        located = _sort_ids(each for sid in sids for each in rules.node_rules_by_service[sid])
        nodes = {node for each in located for node in rules.node_rules[each].nodes}
        if len(sids) > len(nodes):
            for each in (id_, *located):
                yield (
                    each,
                    f"{id_} keeps {len(sids)} services apart that {', '.join(located)} places on {len(nodes)} nodes",
                )


def _find_all_nodes_avoided(rules: _EnabledRules) -> Iterator[RuleProblem]:
    for leader, avoidances in rules.avoidances.items():
        strict = {id_: rule for id_, rule in avoidances.items() if rule.strict}
        sids = rules.companions_by_leader.get(leader, (leader,))
        located = _sort_ids(each for sid in sids for each in rules.node_rules_by_service.get(sid, ()))
        limiting = [id_ for id_ in located if rules.node_rules[id_].strict]
        allowed = rules.nodes.intersection(*(rules.node_rules[id_].nodes for id_ in limiting))
        if allowed and not allowed.difference(*(rule.nodes for rule in strict.values())):
            for id_ in (ids := [*strict, *limiting]):
                yield id_, f"no node is left for {leader}: {', '.join(ids)}"


def _find_cyclic_orders(rules: _EnabledRules) -> Iterator[RuleProblem]:
    return find_cycles(rules.rules)


def find_cycles(rules: Rules) -> Iterator[RuleProblem]:
    """Yield start-order rules by which a service would wait for itself, until the remaining ones have no cycle."""
    orders = {id_: rule for id_, rule in sorted(rules.items()) if isinstance(rule, StartOrder) and not rule.disable}
    graph = TopologicalSorter[str]()
    for rule in orders.values():
        for sid in rule.resources:
            graph.add(sid, *rule.after)
    try:
        graph.prepare()
    except CycleError as error:
        cycle = error.args[1][::-1]
        for id_, rule in list(orders.items()):
            if any(later in rule.resources and earlier in rule.after for later, earlier in pairwise(cycle)):
                del orders[id_]
                yield id_, f"the start order has a cycle: {' after '.join(cycle)}"
        yield from find_cycles(orders)


def _sort_ids(ids: Iterable[str]) -> list[str]:
    return sorted(set(ids))


CHECKS: tuple[Callable[[_EnabledRules], Iterator[RuleProblem]], ...] = (
    _find_multiple_node_rules,
    _find_single_resource,
    _find_more_than_nodes,
    _find_contradictions,
    _find_split_companions,
    _find_too_few_nodes,
    _find_all_nodes_avoided,
    _find_cyclic_orders,
)


# ------------------------------------------------------------------------------------------------ transformations


def _separate_services(rules: _EnabledRules) -> dict[str, frozenset[str]]:
    apart: dict[str, set[str]] = defaultdict(set)
    for rule in rules.negative.values():
        for sid in rule.resources:
            apart[rules.leader_of(sid)] |= set(rule.resources) - {sid}
    return {leader: frozenset(others) for leader, others in apart.items()}


def _separate_leaders(rules: _EnabledRules) -> dict[str, frozenset[str]]:
    apart: dict[str, set[str]] = defaultdict(set)
    for rule in rules.negative.values():
        leaders = {rules.leader[sid] for sid in rule.resources if sid in rules.leader}
        for sid in rule.resources:
            apart[sid] |= leaders - {rules.leader_of(sid)}
    return {sid: frozenset(leaders) for sid, leaders in apart.items() if leaders}


def _find_unwanted_neighbors(rules: _EnabledRules) -> dict[str, set[str]]:
    apart: dict[str, set[str]] = defaultdict(set)
    for rule in rules.preferably_apart.values():
        leaders = {*map(rules.leader_of, rule.resources)}
        for leader in leaders:
            apart[leader] |= leaders - {leader}
    return dict(apart)


def index_requirements(rules: Iterable[Rule]) -> dict[str, dict[str, float]]:
    """Return for each service those that stop and restart with it, and how many seconds its stop waits for each."""
    waits_s: dict[str, dict[str, float]] = defaultdict(dict)
    for rule in rules:
        if isinstance(rule, StartOrder) and rule.restart:
            for required, sid in product(rule.after, rule.resources):
                waits_s[required][sid] = max(waits_s[required].get(sid, 0.0), rule.timeout_s)
    return dict(waits_s)


def _needed_by(rules: _EnabledRules) -> dict[str, set[str]]:
    later: dict[str, set[str]] = defaultdict(set)
    for rule in rules.rules.values():
        if isinstance(rule, StartOrder):
            for earlier in rules.leader.keys() & rule.after:
                later[earlier] |= {sid for sid in rule.resources if rules.leader_of(sid) == rules.leader_of(earlier)}
    return dict(later)


def _find_prerequisites(rules: _EnabledRules) -> dict[str, set[str]]:
    earlier: dict[str, set[str]] = {}
    for rule in rules.rules.values():
        if isinstance(rule, StartOrder) and rule.strict:
            for sid in rule.resources:
                earlier.setdefault(sid, set()).update(rule.after)
    return earlier


def close_transitively(relation: dict[str, set[str]]) -> dict[str, set[str]]:
    """Add to each set the sets of its members, in place, and return the relation. It must have no cycle."""
    for name in TopologicalSorter(relation).static_order():
        for other in tuple(relation.get(name, ())):
            relation[name].update(relation.get(other, ()))
    return relation


def _unwanted_nodes(rules: _EnabledRules) -> dict[str, dict[str, bool]]:
    return {
        leader: dict(sorted((node, rule.strict) for rule in found.values() for node in rule.nodes))  # strict wins
        for leader, found in rules.avoidances.items()
    }


def _needed_checks(rules: _EnabledRules) -> dict[str, list[str]]:
    needed: dict[str, list[str]] = defaultdict(list)
    for id_, rule in rules.rules.items():
        if isinstance(rule, NodeCheck):
            for leader in {*map(rules.leader_of, rule.resources)}:
                needed[leader].append(id_)
    return dict(needed)


def _node_rules_by_leader(rules: _EnabledRules) -> dict[str, NodeAffinity]:
    return {rules.leader_of(sid): rule for rule in rules.node_rules.values() for sid in rule.resources}
