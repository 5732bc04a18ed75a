"""Refuses a new pool of ZFS that two nodes could import at once: see :mod:`hacore.core.documents.pool_protection`."""

from __future__ import annotations

from pathlib import Path

from hacore.admin.api.configuration import Draft
from hacore.admin.api.store_access import describe_service
from hacore.core.documents.findings_report import POOLS
from hacore.core.documents.hold_names import PoolName
from hacore.core.documents.node_list import node_names_of
from hacore.core.documents.pool_protection import explain_unprotected, read_pool_reports
from hacore.core.documents.resources import Resource
from hacore.core.errors import RefusedError
from hacore.node.config.machine import load_config


def refuse_unprotected_pools(directory: Path, draft: Draft, sid: str) -> None:
    """Raise RefusedError if the service gains such a pool. That of an exported pool shows only at its first start."""
    gained = _list_pools(sid, draft.services[sid])
    if old := draft.old.services.get(sid):
        gained -= _list_pools(sid, old)
    if not gained:
        return
    from hacore.node.reports.pools import read_pool_report

    config = load_config(directory)
    reports = read_pool_reports(draft.snapshot)
    nodes = [draft.services[sid].node]
    if config.node or config.is_local:  # the operator may have changed this machine just now
        own_node = config.node or nodes[0]
        reports[own_node] = read_pool_report(shares_machine=config.is_local)
        nodes.append(own_node)
    for pool in sorted(gained):
        for node in nodes:
            if reason := explain_unprotected(pool, node, reports):
                risk = f"ZFS would let two nodes import the pool {pool}"
                raise RefusedError(f"{sid} is refused, because {risk}: {reason.text}; {reason.advice}")
    for node in node_names_of(draft.snapshot):
        if node != config.node and POOLS.is_missing(draft.snapshot, node):
            removal = f"if {node} will not return, run `hacore node remove {node}`"
            raise RefusedError(f"{POOLS.explain_refusal(node, sid)}; {removal}")


def _list_pools(sid: str, resource: Resource) -> set[str]:
    holds = (*describe_service(sid, resource.config).holds, *resource.holds)
    return set(PoolName.list_targets(holds))
