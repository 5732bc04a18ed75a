"""Checks the nodes and services that a request names, and the values that are stored as they are given."""

from __future__ import annotations

from typing import Any

import msgspec

from hacore.core.documents.schema import Resource, check_node, check_sid, members_of, resources_of
from hacore.core.errors import ArgumentError, NotFoundError, RefusedError
from hacore.core.protocol.requests import Snapshot


def require_member(snapshot: Snapshot, node: str) -> None:
    """Raise InvalidNameError or NotFoundError unless the node belongs to the cluster."""
    members = members_of(snapshot)
    if check_node(node) not in members:
        names = ", ".join(members) or "none"
        raise NotFoundError(f"{node} is not a node of this cluster; its nodes: {names}")


def refuse_group_member(configured: dict[str, Resource], sid: str) -> None:
    """Raise NotFoundError if ``sid`` is no service, but the member of a group."""
    for group, resource in configured.items():
        if sid not in configured and sid in resource.part_ids():
            name = sid.partition(":")[2]
            raise NotFoundError(
                f"{sid} is a member of {group}; name the group instead. To change the member, run "
                f"`hacore set {group} --set {name}.KEY=VALUE`"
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


def convert_argument(name: str, value: object, annotation: Any) -> Any:
    """Return the value as the annotated type. Raises ArgumentError."""
    try:
        return msgspec.convert(value, annotation)
    except (msgspec.ValidationError, UnicodeEncodeError) as problem:
        raise ArgumentError(f"invalid {name}: {problem}") from None
