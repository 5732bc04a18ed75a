"""Locks as documents: owner, fencing token, renewals. Each watcher judges on its own clock whether a lock has expired.

The store only has to provide linearizable documents and a compare-and-set transaction. Its leases, clocks and times to
live are not used, so the expiry of a lock is judged by the process that wants to take it:

1. The owner renews by rewriting the document. It reads its clock *before* it sends the renewal, and may act until
   ``watchdog_s`` after that reading.
2. A watcher records, on its own clock and *after* the answer has arrived, when it first saw this revision. Once the
   revision has not changed for the lock's lifetime, the watcher may take the lock by compare-and-set on that revision.
3. Each new owner raises the token. Writes and releases are conditional on it.

If the owner sent its last renewal at real time s, the store wrote it at or after s. So the watcher saw it after s and
takes the lock after s + lifetime. By then the owner's node was reset, because the lifetime is at least ``watchdog_s``
plus ``reset_s``, with a margin for the drift of both clocks (:mod:`hacore.core.protocol.durations`).

The owner of a node's lock can also extend this *lease* without the store. The lock lists its *peers*, and only their
clocks count for its expiry. If each of them restarts its count after a request that was sent at s, the same argument
applies as for a renewal.

If most nodes have shut down, they could return without any listed node. So the lock then has a *grace period*. The
owner relies on no request that was sent later than this after its last confirmed renewal, and any watcher may begin its
count this long after it saw the renewal. The effect is as if the unlisted nodes had agreed in advance.
"""

from __future__ import annotations

from msgspec.structs import replace

from hacore.core.protocol.durations import MAX_VALUE
from hacore.core.protocol.immutable import Immutable
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import Document

MANAGER_LOCK_KEY = "lock/manager"
FENCING_OWNER = "fencing"
"""The owner of a node's lock while it is held as evidence that the node was fenced."""
UNKNOWN_OWNER = "unknown"
"""The owner of a lock whose document is invalid."""


def agent_lock_key(node: str) -> str:
    """The key of a node's lock."""
    return f"lock/agent/{node}"


def expiry_key(node: str) -> str:
    """The key under which a node reports the revisions of locks that have expired on its clock, by their nodes."""
    return f"expiry/{node}"


class Lock(Immutable):
    """A lock document. ``owner`` is "" when it is free."""

    owner: str = ""
    token: int = 0
    """The fencing token: raised by every new owner, never lowered."""
    renewals: int = 0
    lifetime_s: float = 0.0
    """How long after a renewal the owner may still act: a watcher waits at least this long before it takes the lock."""
    peers: tuple[str, ...] = ()
    """The nodes that the owner asks to extend its lease. Empty: the lease is never extended."""
    grace_s: float = 0.0
    """For how long after a renewal the lease may be extended, on a watcher's clock. 0: without a limit."""

    @classmethod
    def from_document(cls, document: Document) -> Lock:
        """The lock stored in a document; an absent document is a lock that was never taken.

        Unknown fields are ignored, because a newer version may have written them. An invalid lock has the owner
        :data:`UNKNOWN_OWNER`, so it can be taken once it has not changed for its lifetime.
        """
        value = document.value
        if value is None:
            return cls()
        fields = value if isinstance(value, dict) else {}
        owner = fields.get("owner")
        token = fields.get("token")
        renewals = fields.get("renewals")
        lifetime_s = fields.get("lifetime_s")
        peers = fields.get("peers")
        grace_s = fields.get("grace_s")
        return cls(
            owner if isinstance(owner, str) else UNKNOWN_OWNER,
            token if isinstance(token, int) else 0,
            renewals if isinstance(renewals, int) else 0,
            lifetime_s if isinstance(lifetime_s, int | float) and 0 <= lifetime_s < MAX_VALUE else 0.0,
            tuple(map(str, peers)) if isinstance(peers, list) else (),
            grace_s if isinstance(grace_s, int | float) and 0 <= grace_s < MAX_VALUE else 0.0,
        )

    def is_timed_by(self, node: str) -> bool:
        """Whether the node's clock counts for the expiry of this lock: no extension happens without that node."""
        return not self.peers or node in self.peers

    def acquire(self, owner: str, lifetime_s: float) -> Lock:
        return Lock(owner, self.token + 1, 0, lifetime_s)

    def acquisition_event(self, owner: str) -> str:
        """The event to report when ``owner`` takes this lock: "lock_kept" if it already owned the lock."""
        return "lock_kept" if self.owner == owner else "lock_acquired"

    def renew(self) -> Lock:
        return Lock(self.owner, self.token, self.renewals + 1, self.lifetime_s, self.peers, self.grace_s)

    def release(self) -> Lock:
        return replace(self, owner="", peers=(), grace_s=0.0)

    def to_document(self) -> JSON:
        fields = {"owner": self.owner, "token": self.token, "renewals": self.renewals, "lifetime_s": self.lifetime_s}
        lease = {"peers": list(self.peers), "grace_s": self.grace_s}
        return {**fields, **{name: value for name, value in lease.items() if value}}
