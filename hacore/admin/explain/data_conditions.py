"""The conditions of data that would stay behind in a move, and of disks that a move could mount twice."""

from __future__ import annotations

from hacore.admin.explain.cluster_view import ClusterView
from hacore.admin.explain.codes import Conditions, WarningCode
from hacore.core.documents.late_mounts import advise_on_late_mount, describe_late_mount
from hacore.core.documents.local_data import advise_on_local_data, describe_local_data
from hacore.core.documents.schema import join_names


def check_local_data(view: ClusterView) -> Conditions:
    """Yield the services that have data on a node's own disks, unless an operator has accepted that."""
    for sid, places_by_node in view.state.placement.local_data.items():
        yield WarningCode.LOCAL_DATA(
            sid,
            f"{sid} would have empty or old data after a failover",
            advise_on_local_data(sid),
            cause=describe_local_data(sid, places_by_node),
        )


def check_late_mounts(view: ClusterView) -> Conditions:
    """Yield the mounts that close another node for a service."""
    for sid, mounts in view.state.placement.late_mounts.items():
        for mount in mounts:
            if closed := [node for node in view.nodes if view.is_online(node) and mount.closes(node)]:
                yield WarningCode.LATE_MOUNT(
                    sid,
                    f"{sid} is not moved to {join_names(closed)}, where the same disk could be mounted again",
                    advise_on_late_mount(mount.name, sid),
                    cause=describe_late_mount(mount.name, sid, mount.node),
                )
