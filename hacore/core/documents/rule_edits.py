"""What becomes of the rules when services or nodes are removed."""

from __future__ import annotations

from collections.abc import Collection

from msgspec.structs import replace

from hacore.core.documents.rules import (
    NodeAffinity,
    NodeAvoidance,
    NodeCheck,
    ResourceAffinity,
    Rule,
    Rules,
    StartOrder,
)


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
