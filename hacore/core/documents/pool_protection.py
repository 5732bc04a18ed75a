"""Whether ZFS itself keeps two nodes from importing one pool.

hacore imports by force, because a node that has crashed has not exported its pools. ZFS refuses that for a pool in use
only if the pool has ``multihost``, and its label has another host id than the importing node.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping
from shlex import quote

from hacore.core.documents.findings_report import POOLS, PoolReport
from hacore.core.documents.names import join_names
from hacore.core.documents.node_list import node_names_of
from hacore.core.protocol.reasons import Cause, Reason
from hacore.core.protocol.store_requests import Snapshot


def read_pool_reports(snapshot: Snapshot) -> dict[str, PoolReport]:
    """Return the reports by node; also of a node that is off, because it will return. Raises DocumentError."""
    return {node: report for node in node_names_of(snapshot) if (report := POOLS.read(snapshot, node))}


def explain_unprotected(pool: str, node: str, reports: Mapping[str, PoolReport]) -> Reason | None:
    """Return why ZFS would not protect the pool of a service on ``node``; None if no report shows a reason."""
    nodes_by_id = defaultdict[int | None, list[str]](list)
    for name, report in sorted(reports.items()):
        nodes_by_id[report.host_id].append(name)
    nodes_by_id.pop(None, None)
    if lacking := nodes_by_id.get(0):
        return Reason(Cause.OTHER, "", f"ZFS has no host id on {join_names(lacking)}", advice="run `zgenhostid` there")
    for nodes in nodes_by_id.values():
        if nodes[1:]:
            advice = "run `zgenhostid -f` on all but one of them, while they have not imported the pool"
            return Reason(Cause.OTHER, "", f"{join_names(nodes)} have the same host id", advice=advice)
    if node in reports and pool in reports[node].without_multihost:
        return explain_missing_multihost(pool)
    return None


def explain_missing_multihost(pool: str) -> Reason:
    advice = f"run `zpool set multihost=on {quote(pool)}` while the pool is imported"
    return Reason(Cause.OTHER, "", f"the pool {pool} has multihost=off", advice=advice)
