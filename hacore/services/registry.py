"""Finds the driver of a service: the part of its id before the colon names a built-in type, or a plug-in."""

from __future__ import annotations

import json
from collections.abc import Sequence

from hacore.core.documents.attachments import (
    ATTACHED_TYPES,
    drop_attachments,
    list_attached,
    name_attachment,
    order_parts,
)
from hacore.core.documents.names import InvalidNameError, check_sid
from hacore.core.operations.driver import (
    Config,
    DriverUnavailableError,
    Migratable,
    Part,
    Replicated,
    ServiceDriver,
    ServiceError,
    Uses,
    is_registered,
    split_config,
)
from hacore.core.protocol.description_requests import ServiceDescription
from hacore.plugins import PluginError, Plugins
from hacore.services.group import is_group, list_members

BUILT_IN_TYPES = {
    "container": "hacore.services.container:ContainerDriver",
    "disk": "hacore.services.disk:DiskDriver",
    "drbd": "hacore.services.drbd:DrbdDriver",
    "ip": "hacore.services.ip:IpDriver",
    "libvirt": "hacore.services.libvirt:LibvirtDriver",
    "ocf": "hacore.services.ocf:OcfDriver",
    "proc": "hacore.services.proc:ProcessDriver",
    "unit": "hacore.services.unit:SystemdDriver",
}
SERVICE_TYPES = Plugins(
    "hacore.services",
    ServiceDriver,  # type: ignore[type-abstract] # a base
    "type",
    BUILT_IN_TYPES,
    ["group"],
)


def find_driver(sid: str) -> type[ServiceDriver]:
    """Return the class that manages a service that is no group.

    Raises :class:`DriverUnavailableError`, or :class:`ServiceError` for a malformed id.
    """
    try:
        return SERVICE_TYPES.load(_require_valid_id(sid).partition(":")[0])
    except PluginError as problem:
        raise DriverUnavailableError(_explain_foreign_id(sid) or str(problem), sid) from None


def _require_valid_id(sid: str) -> str:
    try:
        return check_sid(sid)
    except InvalidNameError as problem:
        raise ServiceError(_explain_foreign_id(sid) or str(problem)) from None


def _explain_foreign_id(sid: str) -> str:
    """Return the error for an id that is the name of an agent in Pacemaker; "" for any other."""
    from hacore.spelling import suggest_type  # noqa: PLC0415 - daemons rarely need it

    advice = suggest_type(sid)
    return advice and f"Pacemaker's classes of agents are no types in hacore; {advice}"


def list_parts(sid: str, config: Config) -> list[Part]:
    """Return the members of a group, or else the service itself, with the addresses and disks, in start order.

    Raises :class:`ServiceError`, also if the driver of a part is unavailable.
    """
    own = drop_attachments(config)
    parts = list_members(_require_valid_id(sid), own) if is_group(sid) else [Part(sid, own)]
    for part in parts:
        # Each registration moves by itself, so the members could end up on different nodes.
        if is_registered(find_driver(part.sid)) and is_group(sid):
            raise ServiceError(
                f"{part.sid} cannot be part of a group", sid, advice="add it alone, and see `hacore cluster rule`"
            )
    return parts if own == config else _attach(sid, config, parts)


def _attach(sid: str, config: Config, own: list[Part]) -> list[Part]:
    """Return the service's own parts with its addresses and disks. Raises :class:`ServiceError`."""
    if not is_group(sid) and (is_registered(driver := find_driver(sid)) or _can_migrate(driver)):
        raise ServiceError("an ip or a disk would belong to its host", sid, advice="configure that in the guest")
    parts = {part.sid: part for part in own}
    for kind in ATTACHED_TYPES:
        for value in list_attached(config, kind):
            part = Part(name_attachment(kind, value), {kind: value}, is_attached=True)
            if part.sid in parts:
                raise ServiceError(f"it would have {part.sid} twice", sid, advice="remove or rename one of them")
            parts[part.sid] = part
    return [parts[part_id] for part_id in order_parts(sid, [part.sid for part in own], config)]


def _can_migrate(driver: type[ServiceDriver]) -> bool:
    return issubclass(driver, Migratable) and driver.can_migrate


def list_exclusive_uses(sid: str, config: Config) -> list[str]:
    """Return the id of the service and what it uses exclusively; only the id if its configuration is invalid.

    Raises :class:`DriverUnavailableError`.
    """
    try:
        parts = list_parts(sid, config)
    except DriverUnavailableError:
        raise
    except ServiceError:
        return [sid]
    return _join_uses(sid, parts, [_describe_uses(find_driver(part.sid), part) for part in parts])


def _describe_uses(driver: type[ServiceDriver], part: Part) -> Uses:
    """Return what the part manages; nothing if its configuration is invalid."""
    try:
        return driver.describe_uses(part.sid, part.config)
    except DriverUnavailableError:
        raise
    except ServiceError:  # an invalid part hides no other, because those before it are started all the same
        return Uses()


def _join_uses(sid: str, parts: Sequence[Part], uses_of_parts: Sequence[Uses]) -> list[str]:
    """Return the id of the service, and the ids and the exclusive uses of its parts."""
    joined = [sid]
    for part, uses in zip(parts, uses_of_parts, strict=True):
        if part.sid != sid:
            joined.append(part.sid)
        joined += uses.exclusive
    return joined


def describe_service(sid: str, config: Config) -> ServiceDescription:
    """Return the driver's answers for the master. Accepts any id and configuration, and never raises."""
    try:
        parts = list_parts(sid, config)
        drivers = [find_driver(part.sid) for part in parts]
        uses_of_parts = [*map(_describe_uses, drivers, parts)]
        uses = tuple(_join_uses(sid, parts, uses_of_parts))
        instances = tuple(map(_name_instance, drivers, parts, uses_of_parts))
        replicas = tuple(
            part.sid for driver, part in zip(drivers, parts, strict=True) if issubclass(driver, Replicated)
        )
        holds = tuple(name for part_uses in uses_of_parts for name in part_uses.holds)
        if is_group(sid) or len(parts) > 1:
            return ServiceDescription(False, True, uses, instances, replicas=replicas, holds=holds)
        (driver,) = drivers
        return ServiceDescription(
            _can_migrate(driver),
            driver.is_identified_by_config,
            uses,
            instances,
            replicas=replicas,
            is_registered=is_registered(driver),
            holds=holds,
        )
    except Exception as problem:  # a bug in a plug-in must not end one master after the other
        # An invalid service starts nowhere, so its repair is admitted like any change. Any other may run and use more.
        is_invalid = isinstance(problem, ServiceError) and not isinstance(problem, DriverUnavailableError)
        return ServiceDescription(
            can_migrate=False, is_identified_by_config=is_invalid, uses=(sid,), instances=(), is_complete=is_invalid
        )


def _name_instance(driver: type[ServiceDriver], part: Part, uses: Uses) -> str:
    """Return what a probe searches for. Without exclusive uses, any setting may name the instance."""
    if not driver.is_identified_by_config:
        return part.sid
    return ", ".join(uses.exclusive) or f"{part.sid} {json.dumps(split_config(part.config)[0], sort_keys=True)}"
