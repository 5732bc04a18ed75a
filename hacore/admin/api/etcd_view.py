"""The documents of a cluster together with the answers of etcd's members, for commands that take a node away."""

from __future__ import annotations

from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.request_findings import warn_of_quorum
from hacore.admin.machine.etcd_health import read_store_health
from hacore.core.documents.node_list import index_addresses, listeners_of
from hacore.core.evidence.observations import EtcdHealth
from hacore.core.findings.codes import Finding
from hacore.core.protocol.store_requests import Snapshot
from hacore.linux.clock import time_of_day_s
from hacore.node.stores import Store


def find_quorum_warnings(store: Store, snapshot: Snapshot, node: str) -> tuple[Finding, ...]:
    """Ask etcd's members, and return a warning if the store would be lost with the machine of ``node``.

    The store is that of a command that writes, so no relay stands before it.
    """
    return tuple(warn_of_quorum(view_with_etcd_members(read_store_health(store), snapshot), node))


def view_with_etcd_members(health: EtcdHealth | None, snapshot: Snapshot) -> ClusterView:
    """Return a view of these documents, with these answers of etcd's members."""
    return ClusterView(snapshot, time_of_day_s(), etcd=health, addresses=index_addresses(listeners_of(snapshot)))
