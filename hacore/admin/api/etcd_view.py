"""The documents of a cluster together with the answers of etcd's members, for commands that take a node away."""

from __future__ import annotations

from hacore.admin.explain.cluster_view import (
    ClusterView,
)
from hacore.admin.explain.codes import Condition
from hacore.admin.explain.request_conditions import warn_of_quorum
from hacore.admin.machine.relay import read_health
from hacore.core.protocol.requests import Snapshot
from hacore.linux.clock import time_of_day_s
from hacore.node.runtime.lease_messages import PeerDirectory
from hacore.node.stores import Store


def find_quorum_warnings(store: Store, snapshot: Snapshot, node: str) -> tuple[Condition, ...]:
    """Ask etcd's members, and return a warning if the store would be lost with the machine of ``node``."""
    return tuple(warn_of_quorum(view_with_etcd_members(store, snapshot), node))


def view_with_etcd_members(store: Store | None, snapshot: Snapshot) -> ClusterView:
    """Return a view of these documents, with the present answers of etcd's members."""
    health = read_health(store) if store else None
    return ClusterView(snapshot, time_of_day_s(), etcd=health, addresses=PeerDirectory.of(snapshot).index_addresses())
