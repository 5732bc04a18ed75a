"""The drivers of simulated services, as far as daemons depend on them. The types are those of Proxmox VE HA's tests."""

from __future__ import annotations

from collections.abc import Mapping

from hacore.protocol.requests import JSON, ServiceDescription


def describe_service(sid: str, config: Mapping[str, JSON]) -> ServiceDescription:
    """Describe a simulated service. One of type ``disk`` uses the ``device`` of its configuration exclusively."""
    is_disk = sid.startswith("disk:")
    instance = str(config.get("device", sid)) if is_disk else sid
    return ServiceDescription(sid.startswith("vm:"), is_disk, (sid, instance), (instance,))


def survives_migration(sid: str) -> bool:
    """Whether the service keeps running if a migration is requested. A container is stopped first."""
    return not sid.startswith("ct:")
