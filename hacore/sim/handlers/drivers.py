"""The drivers of simulated services, as far as daemons depend on them. The types are those of Proxmox VE HA's tests."""

from __future__ import annotations

from collections.abc import Mapping

from hacore.documents.replicas import describe_obstacle, read_current, record_key
from hacore.protocol.requests import JSON, ServiceDescription, Start
from hacore.sim.state.store import MemoryStore


def describe_service(sid: str, config: Mapping[str, JSON]) -> ServiceDescription:
    """Describe a simulated service. The ``device`` of a ``disk`` is replicated if its name begins with ``mirror:``."""
    instance = name_instance(sid, config)
    replicas = (instance,) if instance.startswith("mirror:") else ()
    return ServiceDescription(
        sid.startswith("vm:"), sid.startswith("disk:"), (sid, instance), (instance,), True, replicas
    )


def is_outdated(store: MemoryStore, node: str, start: Start) -> bool:
    """Whether the node refuses the start, because it has no current replica of the service's data."""
    names = describe_service(start.sid, start.config).replicas
    return any(describe_obstacle(name, read_current(store.read((record_key(name),)), name), node) for name in names)


def name_instance(sid: str, config: Mapping[str, JSON]) -> str:
    """Return what must not run twice: the ``device`` of a service of type ``disk``, or else the service itself."""
    return str(config.get("device", sid)) if sid.startswith("disk:") else sid


def survives_migration(sid: str) -> bool:
    """Whether the service keeps running if a migration is requested. A container is stopped first."""
    return not sid.startswith("ct:")
