"""The checks that find rules which cannot be followed together."""

from __future__ import annotations

from collections.abc import Iterator
from graphlib import CycleError, TopologicalSorter
from itertools import pairwise
from typing import TypeAlias

from hacore.core.documents.rule_index import RuleIndex, group_pairs, list_successions, select_rules
from hacore.core.documents.rules import StartOrder

Conflicts: TypeAlias = Iterator[tuple[list[str], str]]
"""Each conflict: the ids of the rules that cannot be followed together, and why."""


def _find_multiple_node_rules(rules: RuleIndex) -> Conflicts:
    for sid in rules.node_rules_by_service:
        if len(ids := rules.find_node_rules([sid])) > 1:
            yield ids, f"{sid} is in more than one rule that prefers nodes: {', '.join(ids)}"


def _find_single_resource(rules: RuleIndex) -> Conflicts:
    yield [id_ for id_, rule in rules.affinities.items() if len(rule.resources) == 1], "it names only one service"


def _find_more_than_nodes(rules: RuleIndex) -> Conflicts:
    for id_, rule in rules.negative.items():
        if len(rule.resources) > len(rules.nodes):
            yield [id_], f"it keeps {len(rule.resources)} services apart, but there are {len(rules.nodes)} nodes"


def _find_contradictions(rules: RuleIndex) -> Conflicts:
    for id_, rule in (rules.negative | rules.separations).items():
        for leader, sids in group_pairs((rules.leader_of(sid), sid) for sid in rule.resources).items():
            if len(sids) > 1:
                first, second, *_ = sorted(sids, key=rule.resources.index)
                ids = [*rules.positive_by_leader[leader], id_]
                yield ids, f"{first} and {second} would be together and apart: {', '.join(ids)}"


def find_several_priorities(rules: RuleIndex) -> Conflicts:
    for id_, rule in (rules.positive | rules.negative).items():
        for located in rules.find_node_rules(rule.resources):
            if len(set(rules.node_rules[located].nodes.values())) > 1:
                yield [id_, located], f"{located} has several priorities, and {id_} is about a resource of it"


def _find_split_companions(rules: RuleIndex) -> Conflicts:
    for leader, sids in rules.together.companions_by_leader.items():
        together = rules.positive_by_leader[leader]
        located = rules.find_node_rules(sids)
        if len(located) > 1:
            reason = f"services of {', '.join(together)} are in several rules that prefer nodes: {', '.join(located)}"
            yield together + located, reason


def _find_too_few_nodes(rules: RuleIndex) -> Conflicts:
    for id_, rule in rules.negative.items():
        sids = rules.node_rules_by_service.keys() & rule.resources
        located = rules.find_node_rules(sids)
        nodes = {node for each in located for node in rules.node_rules[each].nodes}
        if len(sids) > len(nodes):
            reason = f"{id_} keeps {len(sids)} services apart that {', '.join(located)} places on {len(nodes)} nodes"
            yield [id_, *located], reason


def _find_all_nodes_avoided(rules: RuleIndex) -> Conflicts:
    for leader, strict in rules.index_by_leader(rules.bans).items():
        located = rules.find_node_rules(rules.together.companions(leader))
        limiting = [id_ for id_ in located if rules.node_rules[id_].strict]
        allowed = rules.nodes.intersection(*(rules.node_rules[id_].nodes for id_ in limiting))
        if allowed and not allowed.difference(*(rules.bans[id_].nodes for id_ in strict)):
            yield strict + limiting, f"no node is left for {leader}: {', '.join(strict + limiting)}"


def _find_cyclic_orders(rules: RuleIndex) -> Conflicts:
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
