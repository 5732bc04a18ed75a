"""The requests to the fence devices."""

from __future__ import annotations

from hacore.core.protocol.immutable import Immutable
from hacore.core.protocol.requests import JSON, Request


class QueryPower(Request[None]):
    """Ask fencing devices of the node ``target`` for their status, in parallel with the rounds. Nothing is switched."""

    target: str
    devices: JSON
    """One level, as in :class:`PowerOff`."""


class PowerReport(Immutable):
    """The answers to one :class:`QueryPower`, in the order of its devices."""

    target: str
    states: tuple[str, ...]
    """``on``, ``off``, or "" if the device has failed."""
    were_on: tuple[bool, ...]
    """Whether the device reported on when its node was last alive."""
    ended_s: float


class CollectPowerReports(Request[tuple[PowerReport, ...]]):
    """The reports of the queries that have finished since the last request, each once."""


class PowerOff(Request[None]):
    """Have the fencing devices of the node ``target`` switch it off and verify that it is off.

    This runs in parallel with the daemon's rounds. If the node is not verified to be off by ``until_s``, the attempt is
    abandoned: by then the node's watchdog has reset it.
    """

    target: str
    revision: int
    """The revision of the target's lock, read before this request."""
    until_s: float
    levels: JSON
    """The node's devices, as in the settings: levels to try in order; all devices of a level must report off. They may
    contain passwords, so they are never logged."""
    number: int = 0
    """Identifies this request. A node may be powered off twice at one revision, for a service that has come since."""


class PowerOutcome(Immutable):
    """The result of one power-off. ``off``: every device of one level has switched off and then reported off."""

    target: str
    revision: int
    off: bool
    reason: str = ""
    """Why the node is not verified to be off."""
    level: int = 0
    """The level of the devices that have cut the power, from 1; 0 if the node was off already, or may be on."""
    number: int = 0
    """That of the request."""


class CollectPowerOutcomes(Request[tuple[PowerOutcome, ...]]):
    """The outcomes of the power-offs that have finished since the last request, each once."""


class PowerOn(Request[None]):
    """Have one level of the fencing devices of the node ``target`` switch it on, in parallel with the rounds."""

    target: str
    until_s: float
    levels: JSON
    """As in :class:`PowerOff`."""
    level: int


class PowerOnOutcome(Immutable):
    """The result of one power-on."""

    target: str
    reason: str = ""
    """Why the node is not verified to be on; "" if it is."""


class CollectPowerOnOutcomes(Request[tuple[PowerOnOutcome, ...]]):
    """The outcomes of the power-ons that have finished since the last request, each once."""
