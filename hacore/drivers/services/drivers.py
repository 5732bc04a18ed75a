"""The driver of each type of service, except for groups, which consist of these."""

from __future__ import annotations

from hacore.drivers.services.base import ResourceDriver, ResourceError
from hacore.drivers.services.ocf import OcfResource
from hacore.drivers.services.process import ProcessResource
from hacore.drivers.services.proxmox import ContainerResource, VmResource
from hacore.drivers.services.systemd import SystemdResource
from hacore.protocol.names import InvalidNameError, check_sid

MEMBER_TYPES: dict[str, type[ResourceDriver]] = {
    "proc": ProcessResource,
    "unit": SystemdResource,
    "ocf": OcfResource,
    "vm": VmResource,
    "ct": ContainerResource,
}


def find_driver(sid: str, types: dict[str, type[ResourceDriver]]) -> type[ResourceDriver]:
    """Return the class that manages ``sid``. Raises :class:`ResourceError` for a malformed id or an unknown type."""
    try:
        type_name = check_sid(sid).partition(":")[0]
    except InvalidNameError as problem:
        raise ResourceError(str(problem)) from None
    if type_name not in types:
        raise ResourceError(f"{sid}: unknown type {type_name!r} (known: {', '.join(sorted(types))})")
    return types[type_name]
