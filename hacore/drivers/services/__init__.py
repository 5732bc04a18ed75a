"""The services of this node: probe, start, stop and migrate them.

The part of a service's id before the colon is its type (``proc:web``). Each type is a plug-in:
docs/howto/service-type.md.
"""

from __future__ import annotations

import json

from hacore.drivers.services.base import (
    Config,
    Containment,
    DriverUnavailableError,
    MemberFailedError,
    MonitorTimeoutError,
    MoveFailedError,
    NoSuchServiceError,
    NotInstalledError,
    ServiceBrokenError,
    ServiceDriver,
    ServiceError,
    Starters,
    StartRefusedError,
    join_config,
    split_config,
)
from hacore.drivers.services.registry import create_driver, find_driver, list_members, stop_timeout_s
from hacore.protocol.requests import ServiceDescription

__all__ = [
    "Config",
    "Containment",
    "DriverUnavailableError",
    "MemberFailedError",
    "MonitorTimeoutError",
    "MoveFailedError",
    "NoSuchServiceError",
    "NotInstalledError",
    "ServiceBrokenError",
    "ServiceDriver",
    "ServiceError",
    "StartRefusedError",
    "Starters",
    "create_driver",
    "describe_service",
    "find_driver",
    "join_config",
    "list_exclusive_uses",
    "list_members",
    "split_config",
    "stop_timeout_s",
    "validate",
]


def validate(sid: str, config: Config) -> None:
    """Raise :class:`ServiceError`, with a one-line message, if ``sid`` with ``config`` could never be started."""
    find_driver(sid).validate(sid, config)


def list_exclusive_uses(sid: str, config: Config) -> list[str]:
    """Return the id of the service and what it uses exclusively; only the id if its configuration is invalid.

    Raises :class:`DriverUnavailableError`.
    """
    try:
        return [sid, *find_driver(sid).list_exclusive_uses(sid, config)]
    except DriverUnavailableError:
        raise
    except ServiceError:
        return [sid]


def describe_service(sid: str, config: Config) -> ServiceDescription:
    """Return the driver's answers for the master. Accepts any id and configuration, and never raises."""
    try:
        driver, uses = find_driver(sid), tuple(list_exclusive_uses(sid, config))
        members = list_members(sid, config)
        instances = tuple(_name_instance(*member) for member in members)
        replicas = tuple(name for member in members for name in find_driver(member.sid).list_replicas(*member))
        return ServiceDescription(
            driver.can_migrate, driver.is_identified_by_config, uses, instances, replicas=replicas
        )
    except Exception as problem:  # a bug in a plug-in must not end one master after the other
        # An invalid service starts nowhere, so its repair is admitted like any change. Any other may run and use more.
        is_invalid = isinstance(problem, ServiceError) and not isinstance(problem, DriverUnavailableError)
        return ServiceDescription(
            can_migrate=False, is_identified_by_config=is_invalid, uses=(sid,), instances=(), is_complete=is_invalid
        )


def _name_instance(sid: str, config: Config) -> str:
    """Return what a probe searches for. Without exclusive uses, any setting may name the instance."""
    if not find_driver(sid).is_identified_by_config:
        return sid
    uses = list_exclusive_uses(sid, config)[1:]
    return ", ".join(uses) or f"{sid} {json.dumps(split_config(config)[0], sort_keys=True)}"
