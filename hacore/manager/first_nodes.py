"""Choose the nodes of new services for which the operator has named none."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.structs import replace

from hacore.documents.rules import compile_rules, rules_of
from hacore.documents.schema import RESOURCES, Resource, ServiceRecord, dump, members_of, settings_of, status_of
from hacore.errors import RefusedError
from hacore.manager.decision_cache import DecisionCache
from hacore.manager.dry_run import with_documents
from hacore.manager.node_checks import assume_passing
from hacore.manager.placement.selection import choose_node
from hacore.protocol.requests import Snapshot


def assign_first_nodes(snapshot: Snapshot, services: Mapping[str, Resource]) -> dict[str, Resource]:
    """Return all services, each with a node: where it is "", the one on which the master would start the service.

    Raises RefusedError if the cluster has no nodes.
    """
    members, status = members_of(snapshot), status_of(snapshot)
    # A service that was removed just now still has its record, and may run there.
    nodes = {sid: service.node for sid, service in services.items() if service.node}
    nodes = {sid: record.node for sid, record in status.services.items() if sid in services} | nodes
    if services.keys() - nodes.keys() and not members:
        raise RefusedError("the cluster has no nodes; run `hacore member add NODE`")
    usable = [node for node in members if status.nodes.get(node, "online") == "online"] or members
    rules = compile_rules(rules_of(snapshot), members)
    snapshot = with_documents(snapshot, {RESOURCES: dump(dict(services)), **assume_passing(snapshot)})
    cache = DecisionCache()
    budget = cache.budget(snapshot, rules)
    states = dict.fromkeys(services, "started") | dict.fromkeys(budget.memory.keys() - budget.wanted, "stopped")
    records = {sid: ServiceRecord(states[sid], node, "") for sid, node in nodes.items()}
    status = replace(status, nodes=dict.fromkeys(usable, "online"), services=records)
    placement = cache.placement(snapshot, rules, settings_of(snapshot).scheduler, status, frozenset(), budget=budget)

    def order(sid: str) -> tuple[object, ...]:
        """Among equals, services with few allowed nodes choose first: others may have to keep apart from them."""
        return budget.rank(sid).negated_priority, len(placement.allowed_nodes(sid)), budget.rank(sid), sid

    for sid in sorted(services.keys() - nodes.keys(), key=order):
        allowed = [node for node in (*usable, *members) if rules.allows(sid, node)] or usable
        nodes[sid] = choose_node("best", sid, ServiceRecord("new", "", ""), placement) or allowed[0]
        placement.set_record(sid, ServiceRecord(states[sid], nodes[sid], ""))
    return {sid: replace(service, node=nodes[sid]) for sid, service in services.items()}
