"""The services of this node: probe, start, stop and migrate them.

The part of a service's id before the colon is its type (``proc:web``), which determines the class that manages it.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from hacore.devices.resources.base import (
    Config,
    NotInstalledError,
    ResourceDriver,
    ResourceError,
    ServiceBrokenError,
    join_config,
    split_config,
)
from hacore.devices.resources.drivers import MEMBER_TYPES, find_driver
from hacore.devices.resources.group import GroupResource, MemberFailedError, list_members
from hacore.protocol.requests import EmitEvent

__all__ = [
    "Config",
    "GroupResource",
    "MemberFailedError",
    "NotInstalledError",
    "ResourceDriver",
    "ResourceError",
    "ServiceBrokenError",
    "join_config",
    "list_exclusive_uses",
    "list_members",
    "resource_for",
    "split_config",
    "stop_timeout_s",
    "validate",
]

_TYPES: dict[str, type[ResourceDriver]] = {**MEMBER_TYPES, "group": GroupResource}


def resource_for(sid: str, home: Path, node: str, emit: Callable[[EmitEvent], None] = lambda _: None) -> ResourceDriver:
    """Return the resource that manages ``sid`` on ``node``, whose files are below ``home``. ``emit`` receives the
    events of a group's members.

    Raises :class:`ResourceError` for a malformed id or an unknown type.
    """
    driver = find_driver(sid, _TYPES)
    return GroupResource(home, node, emit) if driver is GroupResource else driver(home, node)


def validate(sid: str, config: Config) -> None:
    """Raise :class:`ResourceError`, with a one-line message, if ``sid`` with ``config`` could never be started."""
    find_driver(sid, _TYPES).validate(sid, config)


def list_exclusive_uses(sid: str, config: Config) -> list[str]:
    """Return the id of the service and what it uses exclusively; only the id if its configuration is invalid."""
    try:
        return [sid, *find_driver(sid, _TYPES).list_exclusive_uses(sid, config)]
    except ResourceError:
        return [sid]


def stop_timeout_s(sid: str, config: Config) -> float:
    """Return how long the service may take to stop before it is killed, unless a request sets another timeout. Raises
    like :func:`validate`."""
    return sum(member.stop_timeout_s for member in list_members(sid, config))
