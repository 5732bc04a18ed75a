"""The requests of the multiplexer's clients, and those of the multiplexer itself."""

from __future__ import annotations

from collections.abc import Mapping

from hacore.core.protocol.immutable import Immutable
from hacore.core.protocol.requests import Request


class Accepted(Immutable):
    deadline_s: float = 0.0
    """In the answer to :class:`ResumeWatchdog`: the deadline that was taken over."""


class Refused(Immutable):
    reason: str


class OpenWatchdog(Request[Accepted | Refused]):
    """Become a client of the multiplexer. The node is then reset at the deadline unless it is moved in time."""

    deadline_s: float


class ResumeWatchdog(Request[Accepted | Refused]):
    """Become a client in the place of one that has vanished, with its deadline. After any refusal but
    :data:`NO_DEADLINE`, such a deadline may be left."""


NO_ANSWER = Refused("timed out waiting for the multiplexer")
"""The request may have taken effect all the same."""
NO_DEADLINE = Refused("the watchdog is closed, or the deadline has passed")
"""The refusal of a multiplexer that has no clients."""


class KeepAlive(Request[Accepted | Refused]):
    """Move this client's deadline. Refused if the current deadline has passed: the node will be reset."""

    deadline_s: float


class CloseWatchdog(Request[Accepted | Refused]):
    """Stop being a client, so that this client's deadline no longer resets the node."""


class Message(Immutable):
    """A client's message: ``open``, ``resume``, ``keepalive`` or ``close``; ``gone`` if the client has vanished."""

    client: int
    verb: str
    deadline_s: float = 0.0


class Receive(Request[Message | None]):
    """The next message of a client, or None at ``until_s``."""

    until_s: float


class Reply(Request[None]):
    """Answer a client's message."""

    client: int
    answer: Accepted | Refused


class SaveDeadlines(Request[None]):
    """Save the deadline of each client for the next multiplexer, in case this one is killed."""

    deadlines: Mapping[int, float]


class OpenHardware(Request[bool]):
    """Open the hardware watchdog, which then resets the node unless it is fed. False: it could not be opened."""


class FeedHardware(Request[None]):
    """Feed the hardware watchdog, which then resets the node after ``timeout_s``."""

    timeout_s: float


class ShortenTimeout(Request[None]):
    """Set the hardware watchdog's shortest timeout, which begins at once."""


class CloseHardware(Request[None]):
    """Disarm the hardware watchdog (magic close)."""
