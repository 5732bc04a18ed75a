"""The extension of a node's lease without the store. :mod:`hacore.interlock.locks` has the argument."""

from __future__ import annotations

from collections.abc import Iterable
from math import inf

from hacore.core.protocol.lease_requests import AskPeers, LeaseMessage


class LeaseExtension:
    """Which peers must agree to extend an LRM's lease, and which of them have. One request is open at a time."""

    def __init__(self, drift: float) -> None:
        self._drift = drift
        self._renewed_s = 0.0
        """When the last confirmed lock was sent."""
        self._grace_s = inf
        """The shortest grace period that the lock may have."""
        self.needed: frozenset[str] = frozenset()
        """The nodes that the lock may list; empty if they are unknown, or if any node may take the lock."""
        self.asked_s: float | None = None
        """The clock before the open request was first sent."""
        self._number = 0
        self._agreed: set[str] = set()

    @property
    def missing(self) -> tuple[str, ...]:
        """The peers that must still agree to the open request."""
        return tuple(sorted(self.needed - self._agreed))

    @property
    def is_agreed(self) -> bool:
        limit_s = self._renewed_s + self._grace_s * (1 - self._drift) / (1 + self._drift)
        return self.asked_s is not None and self.asked_s <= limit_s and bool(self.needed) and not self.missing

    def rely_on(self, peers: Iterable[str], grace_s: float = 0.0, sent_s: float = 0.0) -> None:
        """Record the peers of a confirmed lock. Earlier requests to the store can no longer take effect."""
        self.needed = frozenset(peers)
        self._grace_s = grace_s or inf
        self._renewed_s = sent_s
        self.close_request()

    def include(self, peers: Iterable[str], grace_s: float) -> None:
        """Record the peers of a lock request before it is sent: it may take effect even without an answer."""
        self._grace_s = min(self._grace_s, grace_s or inf)
        listed = frozenset(peers)
        self.needed = self.needed | listed if self.needed and listed else frozenset()  # any clock times an empty list

    def make_request(self, now_s: float) -> AskPeers:
        """Return the open request for the peers that are missing, or a new one for all."""
        if self.asked_s is None:
            self._number += 1
            self.asked_s = now_s
        return AskPeers(self.missing, self._number)

    def record(self, agreements: Iterable[LeaseMessage]) -> None:
        """Record the agreements to the open request. An agreement to an earlier request covers an earlier time."""
        if self.asked_s is not None:
            self._agreed.update(agreement.node for agreement in agreements if agreement.number == self._number)

    def close_request(self) -> None:
        self.asked_s = None
        self._agreed.clear()
