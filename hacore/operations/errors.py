"""The errors of operations on services."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from hacore.errors import HacoreError


class ServiceError(HacoreError):
    """An operation on a service failed, or its state could not be determined. The message is one line, for
    operators."""


class NotInstalledError(ServiceError):
    """The software that manages the service is not installed on this node."""


class DriverUnavailableError(ServiceError):
    """The plug-in of the service's type cannot be loaded. The service may run all the same, so this proves nothing."""


class StartRefusedError(ServiceError):
    """A check before the start has failed, so no part of the service was started."""


class NoSuchServiceError(ServiceError):
    """No node has what the service's id names, such as a guest."""


class MoveFailedError(ServiceError):
    """A migration has ended without effect: the service is still only on this node."""


@contextmanager
def as_service_error(sid: str) -> Iterator[None]:
    """Turn an OSError into a :class:`ServiceError` about ``sid``."""
    try:
        yield
    except OSError as error:
        raise ServiceError(f"{sid}: {error}") from error
