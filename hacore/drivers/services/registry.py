"""Finds the driver of a service: the part of its id before the colon names an entry point in ``hacore.services``."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from hacore.drivers.plugins import PluginError, Plugins
from hacore.drivers.services.base import Config, DriverUnavailableError, Member, ServiceDriver, ServiceError
from hacore.drivers.services.settings import get_duration_s
from hacore.protocol.names import InvalidNameError, check_sid
from hacore.protocol.requests import EmitEvent

SERVICE_TYPES = Plugins("hacore.services", ServiceDriver, "type")  # type: ignore[type-abstract]


def find_driver(sid: str) -> type[ServiceDriver]:
    """Return the class that manages ``sid``.

    Raises :class:`DriverUnavailableError`, or :class:`ServiceError` for a malformed id.
    """
    try:
        return SERVICE_TYPES.load(check_sid(sid).partition(":")[0])
    except InvalidNameError as problem:
        raise ServiceError(str(problem)) from None
    except PluginError as problem:
        raise DriverUnavailableError(f"{sid}: {problem}") from None


def create_driver(sid: str, home: Path, node: str, emit: Callable[[EmitEvent], None] = lambda _: None) -> ServiceDriver:
    """Return the driver of ``sid``; see :class:`ServiceDriver` for the arguments. Raises like :func:`find_driver`."""
    return find_driver(sid)(home, node, emit)


def list_members(sid: str, config: Config) -> list[Member]:
    """Return the members of a group in start order, or else the service itself. Raises :class:`ServiceError`."""
    return find_driver(sid).list_members(sid, config)


def stop_timeout_s(sid: str, config: Config) -> float:
    """Return how long the service may take to stop before it is killed, unless a request sets another timeout.

    Raises :class:`ServiceError`.
    """
    return sum(
        get_duration_s(member.config, "stop_timeout_s", find_driver(member.sid).stop_timeout_s)
        for member in list_members(sid, config)
    )
