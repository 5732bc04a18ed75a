"""The methods of ``Cluster`` that read and change the rules for placement and start order."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import IO, Literal

from hacore.api.arguments import refuse_group_member, require_member
from hacore.api.store_access import StoreConnection, describe_service, read, update
from hacore.documents.rules import (
    Rule,
    Rules,
    compile_rules,
    find_cycles,
    list_named_nodes,
    list_named_services,
    parse_rules,
    rules_of,
)
from hacore.documents.schema import MEMBERS, RULES, DocumentError, dump, members_of, resources_of
from hacore.errors import NotFoundError, RefusedError
from hacore.manager.dry_run import Plan, plan, with_documents
from hacore.protocol.requests import Snapshot


@dataclass(frozen=True, slots=True)
class RuleReport:
    """Rules by id, and the reasons why some of them cannot be followed. The master follows the others."""

    rules: Rules
    infeasible: Mapping[str, list[str]]

    def status_of(self, id_: str) -> Literal["followed", "infeasible", "disabled"]:
        return "disabled" if self.rules[id_].disable else "infeasible" if id_ in self.infeasible else "followed"


def rules(cluster: StoreConnection) -> RuleReport:
    """Return the rules, and which of them cannot be followed."""
    seen = read(cluster.store)
    current = rules_of(seen)
    return RuleReport(current, compile_rules(current, members_of(seen)).infeasible)


def add_rule(cluster: StoreConnection, id_: str, rule: Rule, *, dry_run: bool = False) -> Plan:
    """Add a rule, and return its expected effects. With ``dry_run``, nothing is changed.

    Raises RefusedError if the id is in use, or if services would wait for each other. A rule that contradicts others is
    added, but not followed: see the plan's ``infeasible``.
    """

    def change(snapshot: Snapshot) -> dict[str, Rule]:
        current = rules_of(snapshot)
        if id_ in current:
            raise RefusedError(f"rule {id_} already exists; remove it with `hacore rules remove {id_}`")
        for node in list_named_nodes(rule):
            require_member(snapshot, node)
        for sid in list_named_services(rule):
            refuse_group_member(resources_of(snapshot), sid)
        if cycle := dict(find_cycles({**current, id_: rule})).get(id_):
            raise RefusedError(f"rule {id_} was not added, because {cycle}; see `hacore rules`")
        return {**current, id_: rule}

    expected = plan(
        read(cluster.store), lambda seen: with_documents(seen, {RULES: dump(change(seen))}), describe=describe_service
    )
    if not dry_run:
        update(cluster.store, RULES, change, depends_on=(MEMBERS,))
    return expected


def remove_rule(cluster: StoreConnection, id_: str) -> None:
    """Remove a rule. Raises NotFoundError."""

    def change(snapshot: Snapshot) -> dict[str, Rule]:
        current = rules_of(snapshot)
        if id_ not in current:
            raise NotFoundError(f"there is no rule {id_}; existing rules: {', '.join(sorted(current)) or 'none'}")
        return {name: rule for name, rule in current.items() if name != id_}

    update(cluster.store, RULES, change)


def check_rules_file(source: IO[str]) -> RuleReport:
    """Check ``{"nodes": [...], "rules": ...}`` in a JSON file, without a cluster. Raises DocumentError."""
    try:
        value = json.load(source)
    except (ValueError, RecursionError) as problem:
        raise DocumentError(f"{source.name}: this is not JSON: {problem}") from None
    if not isinstance(value, dict) or not isinstance(value.get("nodes"), dict | list):
        raise DocumentError(f'{source.name}: write {{"nodes": [...], "rules": [...]}}')
    parsed = parse_rules(value.get("rules"), f"{source.name}: rules")
    return RuleReport(parsed, compile_rules(parsed, [str(node) for node in value["nodes"]]).infeasible)
