"""The services of this node: probe, start, stop and migrate them.

The part of a service's id before the colon is its type (``proc:web``). Each type is a plug-in:
docs/howto/service-type.md.
"""

from __future__ import annotations

from hacore.core.operations.driver import (
    Config,
    Containment,
    DriverUnavailableError,
    MoveFailedError,
    NoSuchServiceError,
    NotInstalledError,
    ServiceDriver,
    ServiceError,
    Starters,
    StartRefusedError,
    Uses,
    join_config,
    split_config,
)
from hacore.services.registry import (
    create_driver,
    describe_service,
    find_driver,
    list_exclusive_uses,
    list_parts,
    stop_timeout_s,
    validate,
)
from hacore.services.settings import TypeSettings

__all__ = [
    "Config",
    "Containment",
    "DriverUnavailableError",
    "MoveFailedError",
    "NoSuchServiceError",
    "NotInstalledError",
    "ServiceDriver",
    "ServiceError",
    "StartRefusedError",
    "Starters",
    "TypeSettings",
    "Uses",
    "create_driver",
    "describe_service",
    "find_driver",
    "join_config",
    "list_exclusive_uses",
    "list_parts",
    "split_config",
    "stop_timeout_s",
    "validate",
]
