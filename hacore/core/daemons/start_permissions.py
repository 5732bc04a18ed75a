"""Where the units of a service have the permission to start, apart from the workers' own starts and stops.

A worker's start grants the permission, and its stop or kill revokes it. This rule covers what happens without a worker:
a unit that runs already, and a service that operators manage.
"""

from __future__ import annotations

from enum import IntEnum, auto

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.manager_status import NOT_RUNNING_STATES


class PermissionChange(IntEnum):
    """What a node does with a permission. If two services name one unit, the higher value counts."""

    REVOKE = auto()
    KEEP = auto()
    GRANT = auto()


def decide_permission(duties: NodeDuties, sid: str, *, is_started: bool) -> PermissionChange:
    """Return the change for a unit of the service. ``is_started``: it has a start record here, and no worker."""
    resource = duties.resources.get(sid)
    record = duties.status.services.get(sid)
    if resource is None:  # it is invalid, or is being removed, and may run here
        return PermissionChange.KEEP
    is_own_node = resource.node == duties.node
    is_unmanaged = resource.state == "ignored" and record is None
    if is_unmanaged or duties.status.is_disarming():
        return PermissionChange.GRANT if is_own_node else PermissionChange.REVOKE
    if not duties.belongs_here(sid):
        return PermissionChange.REVOKE
    if record is None or record.node != duties.node or not is_own_node:  # it is being added, or changes its node
        return PermissionChange.KEEP
    if record.state in NOT_RUNNING_STATES:
        return PermissionChange.REVOKE
    is_running = is_started and record.state in {"started", "freeze"}
    return PermissionChange.GRANT if is_running else PermissionChange.KEEP
