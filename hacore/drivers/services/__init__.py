"""The services of this node: probe, start, stop and migrate them.

The part of a service's id before the colon is its type (``proc:web``), which determines the class that manages it.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path

from hacore.drivers.services.base import (
    Config,
    NotInstalledError,
    ServiceBrokenError,
    ServiceDriver,
    ServiceError,
    StartRefusedError,
    join_config,
    split_config,
)
from hacore.drivers.services.registry import MEMBER_TYPES, find_driver
from hacore.drivers.services.types.group import GroupDriver, MemberFailedError, list_members
from hacore.protocol.requests import EmitEvent, ServiceDescription

__all__ = [
    "Config",
    "GroupDriver",
    "MemberFailedError",
    "NotInstalledError",
    "ServiceBrokenError",
    "ServiceDriver",
    "ServiceError",
    "StartRefusedError",
    "create_driver",
    "describe_service",
    "join_config",
    "list_exclusive_uses",
    "list_members",
    "split_config",
    "stop_timeout_s",
    "validate",
]

_TYPES: dict[str, type[ServiceDriver]] = {**MEMBER_TYPES, "group": GroupDriver}


def create_driver(sid: str, home: Path, node: str, emit: Callable[[EmitEvent], None] = lambda _: None) -> ServiceDriver:
    """Return the resource that manages ``sid`` on ``node``, whose files are below ``home``. ``emit`` receives the
    events of a group's members.

    Raises :class:`ServiceError` for a malformed id or an unknown type.
    """
    driver = find_driver(sid, _TYPES)
    return GroupDriver(home, node, emit) if driver is GroupDriver else driver(home, node)


def validate(sid: str, config: Config) -> None:
    """Raise :class:`ServiceError`, with a one-line message, if ``sid`` with ``config`` could never be started."""
    find_driver(sid, _TYPES).validate(sid, config)


def list_exclusive_uses(sid: str, config: Config) -> list[str]:
    """Return the id of the service and what it uses exclusively; only the id if its configuration is invalid."""
    try:
        return [sid, *find_driver(sid, _TYPES).list_exclusive_uses(sid, config)]
    except ServiceError:
        return [sid]


def describe_service(sid: str, config: Config) -> ServiceDescription:
    """Return the driver's answers for the master. Does no input or output, and accepts any id and configuration."""
    try:
        driver = find_driver(sid, _TYPES)
        instances = tuple(_name_instance(*member) for member in list_members(sid, config))
    except ServiceError:  # it cannot be started, and its repair must be admitted like any change
        return ServiceDescription(can_migrate=False, is_identified_by_config=True, uses=(sid,), instances=())
    uses = tuple(list_exclusive_uses(sid, config))
    return ServiceDescription(driver.can_migrate, driver.is_identified_by_config, uses, instances)


def _name_instance(sid: str, config: Config) -> str:
    """Return what a probe searches for. Without exclusive uses, any setting may name the instance."""
    if not find_driver(sid, _TYPES).is_identified_by_config:
        return sid
    uses = list_exclusive_uses(sid, config)[1:]
    return ", ".join(uses) or f"{sid} {json.dumps(split_config(config)[0], sort_keys=True)}"


def stop_timeout_s(sid: str, config: Config) -> float:
    """Return how long the service may take to stop before it is killed, unless a request sets another timeout. Raises
    like :func:`validate`."""
    return sum(member.stop_timeout_s for member in list_members(sid, config))
