"""The findings of data that would stay behind in a move, and of disks that two nodes could use at once."""

from __future__ import annotations

from shlex import quote

from hacore.admin.explain.cluster_view import ClusterView
from hacore.core.documents.hold_names import PoolName
from hacore.core.documents.late_mounts import advise_on_late_mount, describe_late_mount
from hacore.core.documents.local_data import advise_on_local_data, describe_local_data
from hacore.core.documents.names import join_names
from hacore.core.findings.codes import Findings, WarningCode
from hacore.core.findings.phrases import Remedy


def check_local_data(view: ClusterView) -> Findings:
    """Yield the services that have data on a node's own disks, unless an operator has accepted that."""
    for sid, places_by_node in view.state.placement.local_data.items():
        yield WarningCode.LOCAL_DATA(
            sid,
            f"{sid} would have empty or old data after a failover",
            advise_on_local_data(sid),
            cause=describe_local_data(sid, places_by_node),
        )


def check_late_mounts(view: ClusterView) -> Findings:
    """Yield the mounts that close another node for a service."""
    for sid, mounts in view.state.placement.late_mounts.items():
        for mount in mounts:
            if closed := [node for node in view.nodes if view.is_online(node) and mount.closes(node)]:
                yield WarningCode.LATE_MOUNT(
                    sid,
                    f"{sid} is not moved to {join_names(closed)}, where the same disk could be mounted again",
                    Remedy(advise_on_late_mount(mount.name, mount.sids), (f"node dismiss {quote(mount.name)}",)),
                    cause=describe_late_mount(mount.name, mount.sids, mount.node),
                    item=mount.name,
                )


def check_pools(view: ClusterView, sid: str, node: str) -> Findings:
    """Yield the first pool of the service that ZFS does not protect. ``node`` is that of the service."""
    resource = view.resources.get(sid)
    if resource is None:
        return
    managed = view.describe(sid, resource.config).holds if view.describe else ()
    pools = PoolName.list_targets((*managed, *resource.holds))
    if not pools:
        return
    from hacore.core.documents import pool_protection  # noqa: PLC0415 - most clusters have no pools

    reports = pool_protection.read_pool_reports(view.snapshot)
    for pool in pools:
        if reason := pool_protection.explain_unprotected(pool, node, reports):
            problem = f"ZFS would let two nodes import the pool of {sid}"
            yield WarningCode.POOL_UNPROTECTED(sid, problem, reason.advice, cause=reason.text, item=pool)
            return
