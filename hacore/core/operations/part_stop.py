"""One stop of one part: how long it may take, and what its driver has found meanwhile."""

from __future__ import annotations

from collections.abc import Collection

from msgspec import Struct


class PartStop(Struct, eq=False):
    """The LRM, the worker and the driver share this object. Each field has one writer.

    A driver kills the part after ``timeout_s``. If the part is still working then, and has a longer limit of its own,
    the driver *extends* the stop: see :mod:`hacore.services.stop_timer`.
    """

    timeout_s: float
    max_duration_s: float = 0.0
    """No extension makes the stop longer than this. The LRM may lower it at any time."""
    holds: Collection[str] = ()
    """What the service has declared. The work of a stop may be done there, as in the containers of a unit."""

    own_limit_s: float | None = None
    """While the stop is extended: the limit that applies, which may be infinite."""
    extension_s: float = 0.0
    """By how much the stop has been extended so far."""
    kills: list[str] = []
    """For each use of force: its cause, as a clause about the part."""
