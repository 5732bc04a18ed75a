"""A node's *lease*: the time for which no master may take its lock. :mod:`hacore.interlock.locks` has the argument."""

from __future__ import annotations

from collections.abc import Mapping

from hacore.core.protocol.durations import Timing
from hacore.core.protocol.requests import JSON, RequestGenerator, ask
from hacore.core.protocol.round_requests import Clock
from hacore.core.protocol.store_requests import Committed, Document, Transact
from hacore.interlock.extension import LeaseExtension
from hacore.interlock.locks import Lock, agent_lock_key


class Lease:
    """A node's writes of its lock, and the extension to which the peers in that lock may agree."""

    def __init__(self, node: str, timing: Timing) -> None:
        self._key = agent_lock_key(node)
        self.lock = Document(None, 0)
        """The node's lock as this process last read or wrote it."""
        self.sent_s = 0.0
        """The clock before the last write was sent."""
        self.is_renewed = False
        """Whether the store has confirmed that write, and the node still means to hold the lock."""
        self._confirmed = Lock()
        self.extension = LeaseExtension(timing.drift)
        self.is_extended = False
        """Whether the deadline rests on an extension instead of a renewal."""

    def write(self, lock: Lock, checks: Mapping[str, int], more: Mapping[str, JSON]) -> RequestGenerator[bool]:
        """Write the lock together with other documents, and return whether the store has confirmed that."""
        self.is_renewed = False
        self.extension.include(lock.peers, lock.grace_s)
        self.sent_s = yield from ask(Clock())
        answer = yield from ask(Transact(checks, {**more, self._key: lock.to_document()}))
        if isinstance(answer, Committed):
            self.lock = Document(lock.to_document(), answer.revision)
            self._confirmed = lock
            self.is_renewed = lock.owner != ""
        return isinstance(answer, Committed)

    def record_renewal(self) -> None:
        """Record that the deadline now rests on the last write."""
        self.is_extended = False
        self.extension.rely_on(self._confirmed.peers, self._confirmed.grace_s, self.sent_s)

    def end(self) -> None:
        """Forget the confirmed lock and its peers."""
        self.is_renewed = False
        self.extension.rely_on(())
