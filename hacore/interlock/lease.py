"""How an LRM holds its node: its lock, and the peers that may extend it.

A node's *lease* is the time for which no master may take its lock. See :mod:`hacore.interlock.locks`.
"""

from __future__ import annotations

from msgspec.structs import replace

from hacore.core.protocol.durations import Timing
from hacore.core.protocol.store_requests import Document
from hacore.interlock.extension import LeaseExtension
from hacore.interlock.locks import Lock


class Lease:
    """An LRM's lock, the peers that it lists, and the extension to which they may agree."""

    def __init__(self, timing: Timing) -> None:
        self.lock = Document(None, 0)
        """The node's lock as this LRM last read or wrote it."""
        self.sent_s = 0.0
        """The clock before the last lock request was sent."""
        self.peers: tuple[str, ...] = ()
        """The nodes to list in the lock."""
        self.grace_s = 0.0
        """The grace period to state in it."""
        self.extension = LeaseExtension(timing.drift)
        self.is_extended = False
        """Whether the deadline rests on an extension instead of a renewal."""

    def add_peers(self, lock: Lock) -> Lock:
        """Return the lock with the selected peers, whose agreement is needed from now on."""
        self.extension.include(self.peers, self.grace_s)
        return replace(lock, peers=self.peers, grace_s=self.grace_s)

    def record_renewal(self) -> None:
        """Record that the deadline now rests on the last lock request."""
        self.is_extended = False
        self.extension.rely_on(self.peers, self.grace_s, self.sent_s)
