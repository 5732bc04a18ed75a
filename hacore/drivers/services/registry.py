"""The driver of each type of service, except for groups, which consist of these."""

from __future__ import annotations

from hacore.drivers.services.base import ServiceDriver, ServiceError
from hacore.drivers.services.types.ocf import OcfDriver
from hacore.drivers.services.types.process import ProcessDriver
from hacore.drivers.services.types.proxmox import ContainerDriver, VmDriver
from hacore.drivers.services.types.systemd import SystemdDriver
from hacore.protocol.names import InvalidNameError, check_sid

MEMBER_TYPES: dict[str, type[ServiceDriver]] = {
    "proc": ProcessDriver,
    "unit": SystemdDriver,
    "ocf": OcfDriver,
    "vm": VmDriver,
    "ct": ContainerDriver,
}


def find_driver(sid: str, types: dict[str, type[ServiceDriver]]) -> type[ServiceDriver]:
    """Return the class that manages ``sid``. Raises :class:`ServiceError` for a malformed id or an unknown type."""
    try:
        type_name = check_sid(sid).partition(":")[0]
    except InvalidNameError as problem:
        raise ServiceError(str(problem)) from None
    if type_name not in types:
        raise ServiceError(f"{sid}: unknown type {type_name!r} (known: {', '.join(sorted(types))})")
    return types[type_name]
