"""Finds the driver of a service: the part of its id before the colon names an entry point in ``hacore.services``."""

from __future__ import annotations

import json
from pathlib import Path

from hacore.core.documents.schema import InvalidNameError, check_sid
from hacore.core.operations.driver import (
    Config,
    DriverUnavailableError,
    Migratable,
    Part,
    Replicated,
    ServiceDriver,
    ServiceError,
    ServiceType,
    get_duration_s,
    split_config,
)
from hacore.core.protocol.requests import ServiceDescription
from hacore.plugins import PluginError, Plugins

SERVICE_TYPES = Plugins("hacore.services", ServiceType, "type")  # type: ignore[type-abstract] # a base


def find_type(sid: str) -> type[ServiceType]:
    """Return the class of the type of ``sid``.

    Raises :class:`DriverUnavailableError`, or :class:`ServiceError` for a malformed id.
    """
    try:
        return SERVICE_TYPES.load(check_sid(sid).partition(":")[0])
    except InvalidNameError as problem:
        raise ServiceError(str(problem)) from None
    except PluginError as problem:
        raise DriverUnavailableError(f"{sid}: {problem}") from None


def find_driver(sid: str) -> type[ServiceDriver]:
    """Return the class that manages a service that is no group. Raises like :func:`find_type`."""
    if not issubclass(found := find_type(sid), ServiceDriver):
        raise DriverUnavailableError(f"{sid}: {found.__name__} is not a subclass of ServiceDriver")
    return found


def create_driver(sid: str, home: Path, node: str) -> ServiceDriver:
    """Return the driver of ``sid``; see :class:`ServiceDriver` for the arguments. Raises like :func:`find_type`."""
    return find_driver(sid)(home.resolve(), node)


def list_parts(sid: str, config: Config) -> list[Part]:
    """Return the parts of a group in start order, or else the service itself. Raises :class:`ServiceError`."""
    return find_type(sid).list_parts(sid, config)


def stop_timeout_s(sid: str, config: Config) -> float:
    """Return how long the service may take to stop before it is killed, unless a request sets another timeout.

    Raises :class:`ServiceError`.
    """
    return sum(
        get_duration_s(part.config, "stop_timeout_s", find_driver(part.sid).stop_timeout_s)
        for part in list_parts(sid, config)
    )


def validate(sid: str, config: Config) -> None:
    """Raise :class:`ServiceError`, with a one-line message, if ``sid`` with ``config`` could never be started."""
    find_type(sid).validate(sid, config)


def check_definition(sid: str, config: Config) -> None:
    """See :meth:`ServiceDriver.check_definition`. ``sid`` is no group."""
    find_type(sid).check_definition(sid, config)


def list_exclusive_uses(sid: str, config: Config) -> list[str]:
    """Return the id of the service and what it uses exclusively; only the id if its configuration is invalid.

    Raises :class:`DriverUnavailableError`.
    """
    try:
        return [sid, *find_type(sid).list_exclusive_uses(sid, config)]
    except DriverUnavailableError:
        raise
    except ServiceError:
        return [sid]


def list_replicas(part: Part) -> list[str]:
    """See :meth:`Replicated.list_replicas`. Raises :class:`ServiceError`."""
    kind = find_type(part.sid)
    return kind.list_replicas(*part) if issubclass(kind, Replicated) else []


def describe_service(sid: str, config: Config) -> ServiceDescription:
    """Return the driver's answers for the master. Accepts any id and configuration, and never raises."""
    try:
        kind, uses = find_type(sid), tuple(list_exclusive_uses(sid, config))
        parts = list_parts(sid, config)
        instances = tuple(_name_instance(*part) for part in parts)
        replicas = tuple(name for part in parts for name in list_replicas(part))
        can_migrate = issubclass(kind, Migratable) and kind.can_migrate
        return ServiceDescription(can_migrate, kind.is_identified_by_config, uses, instances, replicas=replicas)
    except Exception as problem:  # a bug in a plug-in must not end one master after the other
        # An invalid service starts nowhere, so its repair is admitted like any change. Any other may run and use more.
        is_invalid = isinstance(problem, ServiceError) and not isinstance(problem, DriverUnavailableError)
        return ServiceDescription(
            can_migrate=False, is_identified_by_config=is_invalid, uses=(sid,), instances=(), is_complete=is_invalid
        )


def _name_instance(sid: str, config: Config) -> str:
    """Return what a probe searches for. Without exclusive uses, any setting may name the instance."""
    if not find_type(sid).is_identified_by_config:
        return sid
    uses = list_exclusive_uses(sid, config)[1:]
    return ", ".join(uses) or f"{sid} {json.dumps(split_config(config)[0], sort_keys=True)}"
