"""The drivers of simulated services, as far as daemons depend on them. The types are those of Proxmox VE HA's tests."""

from __future__ import annotations

from collections.abc import Mapping

from hacore.protocol.requests import JSON, ServiceDescription


def describe_service(sid: str, config: Mapping[str, JSON]) -> ServiceDescription:
    """Describe a simulated service. The ``device`` of a ``disk`` is replicated if its name begins with ``mirror:``."""
    instance = name_instance(sid, config)
    replicas = (instance,) if instance.startswith("mirror:") else ()
    return ServiceDescription(
        sid.startswith("vm:"), sid.startswith("disk:"), (sid, instance), (instance,), True, replicas
    )


def name_instance(sid: str, config: Mapping[str, JSON]) -> str:
    """Return what must not run twice: the ``device`` of a service of type ``disk``, or else the service itself."""
    return str(config.get("device", sid)) if sid.startswith("disk:") else sid


def survives_migration(sid: str) -> bool:
    """Whether the service keeps running if a migration is requested. A container is stopped first."""
    return not sid.startswith("ct:")
