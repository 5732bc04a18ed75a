"""Checks the nodes and services that a request names."""

from __future__ import annotations

import shlex
from collections import Counter
from collections.abc import Collection, Sequence

from hacore.core.documents.names import InvalidNameError, check_node, check_sid
from hacore.core.documents.node_list import node_names_of
from hacore.core.documents.resources import Resource, resources_of
from hacore.core.errors import InvalidInputError, NotFoundError, RefusedError
from hacore.core.protocol.store_requests import Snapshot

MAX_LISTED_NAMES = 8
UNIT_SUFFIXES = (".service", ".timer")


def suggest_name(name: str, known: Collection[str]) -> str:
    """Return the advice for a name that is none of the known ones: the closest of them, or else all."""
    from hacore.spelling import suggest_closest

    if not known:
        return "there are none yet"
    listed = f"choose from {', '.join(sorted(known))}" if len(known) <= MAX_LISTED_NAMES else "see `hacore status`"
    return suggest_closest(name, known, listed)


def require_node(snapshot: Snapshot, node: str) -> None:
    """Raise NotFoundError unless the node belongs to the cluster."""
    if node not in (node_names := node_names_of(snapshot)):
        raise NotFoundError(f"{node} is not a node of this cluster; {suggest_name(node, node_names)}")


def check_node_names(nodes: Sequence[str]) -> None:
    """Raise InvalidInputError for an invalid or repeated name."""
    if repeated := sorted(node for node, count in Counter(map(check_node, nodes)).items() if count > 1):
        raise InvalidInputError(f"nodes given twice: {', '.join(repeated)}; name each node once")


def check_new_sid(sid: str) -> None:
    """Raise InvalidNameError unless the id of a new service is well formed, and has a type."""
    from hacore.spelling import suggest_type

    if sid.count(":") != 1 and (advice := suggest_type(sid)):  # any other may name the type of a plug-in
        raise InvalidNameError(f"{sid} is the name of an agent, not of a service; {advice}")
    if sid and ":" not in sid:
        unit = f"unit:{sid.removesuffix('.service')}"
        meant = unit if sid.endswith(UNIT_SUFFIXES) else f"{unit} for a systemd unit, or proc:{sid} for a command"
        check_sid(unit)
        raise InvalidNameError(f"the name of a service begins with its type; write {meant}")
    check_sid(sid)


def get_configured(configured: dict[str, Resource], sid: str) -> Resource:
    """Return the configuration of a service. Raises NotFoundError."""
    if sid in configured:
        return configured[sid]
    for group, resource in configured.items():
        if sid in resource.part_ids():
            raise NotFoundError(
                f"{sid} is a member of {group}; name the group instead. To change the member, run "
                f"`hacore set {group} --set {shlex.quote(sid.partition(':')[2])}.KEY=VALUE`"
            )
        if sid in resource.list_part_ids(group):
            raise NotFoundError(f"{sid} belongs to {group}; name that service instead")
    raise NotFoundError(f"there is no service {sid}; {suggest_name(sid, configured)}")


def get_managed(snapshot: Snapshot, sid: str) -> Resource:
    """Return the same as :func:`get_configured`, but raise RefusedError if the service is unmanaged."""
    resource = get_configured(resources_of(snapshot), sid)
    if resource.state == "ignored":
        advice = f"to manage it, run `hacore start {sid}`, or `hacore set {sid} --state stopped`"
        raise RefusedError(f"{sid} is unmanaged, so hacore leaves it alone; {advice}")
    return resource
