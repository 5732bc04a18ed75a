"""Finds the nodes and services that a caller has named, or explains the mistake."""

from __future__ import annotations

from hacore.documents.schema import Resource, members_of, resources_of
from hacore.errors import NotFoundError, RefusedError
from hacore.protocol.names import check_node, check_sid
from hacore.protocol.requests import Snapshot


def require_member(snapshot: Snapshot, node: str) -> None:
    """Raise InvalidNameError or NotFoundError unless the node belongs to the cluster."""
    members = members_of(snapshot)
    if check_node(node) not in members:
        raise NotFoundError(f"{node} is not a node of this cluster; its nodes: {', '.join(members) or 'none'}")


def refuse_group_member(configured: dict[str, Resource], sid: str) -> None:
    """Raise NotFoundError if ``sid`` is no service, but the member of a group."""
    for group, resource in configured.items():
        if sid not in configured and sid in resource.member_ids():
            raise NotFoundError(
                f"{sid} is a member of {group}; name the group instead, or change the member with "
                f"`hacore set {group} --set {sid.partition(':')[2]}.KEY=VALUE`"
            )


def get_configured(configured: dict[str, Resource], sid: str) -> Resource:
    """Return the configuration of a service. Raises InvalidNameError and NotFoundError."""
    if meant := [other for other in sorted(configured) if other.partition(":")[2] == sid]:
        raise NotFoundError(f"the id of a service includes its type: write {' or '.join(meant)}")
    if check_sid(sid) not in configured:
        refuse_group_member(configured, sid)
        known = ", ".join(sorted(configured)) or "none"
        raise NotFoundError(f"there is no service {sid}; configured services: {known}")
    return configured[sid]


def get_managed(snapshot: Snapshot, sid: str) -> Resource:
    """Return the same as :func:`get_configured`, but raise RefusedError if the service is ignored."""
    resource = get_configured(resources_of(snapshot), sid)
    if resource.state == "ignored":
        raise RefusedError(f"{sid} is not managed: its requested state is ignored; see `hacore start --help`")
    return resource
