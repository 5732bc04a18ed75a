"""Locks as documents: owner, fencing token, renewals. Each watcher judges on its own clock whether a lock has expired.

The store only has to provide linearizable documents and a compare-and-set transaction. Its leases, clocks and times to
live are not used, so the expiry of a lock is judged by the process that wants to take it:

1. The owner renews by rewriting the document. It reads its clock *before* it sends the renewal, and may act until
   ``watchdog_s`` after that reading.
2. A watcher records, on its own clock and *after* the answer has arrived, when it first saw this revision. Once the
   revision has not changed for the lock's lifetime, the watcher may take the lock by compare-and-set on that revision.
3. Each new owner raises the token. Writes and releases are conditional on it.

If the owner sent its last renewal at real time s, the store wrote it at or after s. So the watcher saw it after s and
takes the lock after s + lifetime: after the owner's node was reset, if the inequality in
:mod:`hacore.core.protocol.durations` holds.

The owner of a node's lock can also extend this *lease* without the store. The lock lists its *peers*, and only their
clocks count for its expiry. If each of them restarts its count after a request that was sent at s, the same argument
applies as for a renewal.

If most nodes have shut down, they could return without any listed node. So the lock then has a *grace period*. The
owner relies on no request that was sent later than this after its last confirmed renewal, and any watcher may begin its
count this long after it saw the renewal. The effect is as if the unlisted nodes had agreed in advance.
"""

from __future__ import annotations

from collections.abc import Iterable
from math import inf

from msgspec.structs import replace

from hacore.core.protocol.durations import MAX_VALUE
from hacore.core.protocol.immutable import Immutable
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import Document, Snapshot

MANAGER_LOCK_KEY = "lock/manager"
FENCING_OWNER = "fencing"
"""The owner of a node's lock while it is held as evidence that the node was fenced."""
UNKNOWN_OWNER = "unknown"
"""The owner of a lock whose document is invalid."""
DEPARTED = "departed"
"""The field of a heartbeat which announces that the node has shut down in order."""
SWITCHED_OFF = "switched_off"
"""The field by which a takeover adds that the node is off, so that the master need not wait for its heartbeats."""


def agent_lock_key(node: str) -> str:
    """The key of a node's lock."""
    return f"lock/agent/{node}"


def heartbeat_key(node: str) -> str:
    """The key of a node's heartbeat."""
    return f"heartbeat/{node}"


def has_departed(snapshot: Snapshot, node: str) -> bool:
    """Whether the node has shut down in order, and has written no heartbeat since it started again."""
    heartbeat = snapshot[heartbeat_key(node)].value
    return isinstance(heartbeat, dict) and heartbeat.get(DEPARTED) is True


def is_switched_off(snapshot: Snapshot, node: str) -> bool:
    """Whether a takeover has marked the node as lost. That is no evidence for the recovery of its services."""
    heartbeat = snapshot[heartbeat_key(node)].value
    return isinstance(heartbeat, dict) and heartbeat.get(SWITCHED_OFF) is True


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


class ChangeTracker:
    """How long each document has not changed, on the watcher's own clock. Kept for the whole process run."""

    def __init__(self) -> None:
        self._last_changes: dict[str, tuple[int, float]] = {}
        self._changed_keys: set[str] = set()
        self._extensions_s: dict[str, float] = {}
        self._outages_s: dict[str, float] = {}

    def observe(self, snapshot: Snapshot, keys: Iterable[str], now_s: float) -> None:
        """Record the revisions of a read. ``now_s`` must have been read *after* the answer arrived.

        The removal of a document does not count as a change: its last change is still the last one seen before.
        """
        for key in keys:
            revision = snapshot[key].revision
            if revision == 0 and key in self._last_changes:
                self._changed_keys.discard(key)
                self._last_changes[key] = (0, self._last_changes[key][1])
                continue
            if key not in self._last_changes or self._last_changes[key][0] != revision:
                if key in self._last_changes:
                    self._changed_keys.add(key)
                self._last_changes[key] = (revision, now_s)
                self._outages_s.pop(key, None)

    def record_outage(self, begin_s: float, end_s: float) -> None:
        """Record a time in which the watcher could not write, so that other nodes probably could not either."""
        for key, (_, changed_s) in self._last_changes.items():
            self._outages_s[key] = self._outages_s.get(key, 0.0) + max(0.0, end_s - max(begin_s, changed_s))

    def silent_s(self, key: str, now_s: float) -> float:
        """How long the document has not changed, without the outages of the store."""
        return self.unchanged_s(key, now_s) - self._outages_s.get(key, 0.0)

    def extend(self, key: str, now_s: float) -> None:
        """Restart the count for the expiry of a lock. ``now_s`` must have been read *after* the request arrived."""
        self._extensions_s[key] = now_s

    def unextended_s(self, key: str, now_s: float) -> float:
        """How long ago the lease of a lock was extended; infinite if it never was."""
        return now_s - self._extensions_s.get(key, -inf)

    def unchanged_s(self, key: str, now_s: float) -> float:
        """How long the document has not changed; 0 if it was never observed."""
        return now_s - self._last_changes.get(key, (0, now_s))[1]

    def has_changed_within(self, key: str, within_s: float, now_s: float) -> bool:
        """Whether a change of the document was seen within this time. Its mere existence does not count."""
        return key in self._changed_keys and self.unchanged_s(key, now_s) < within_s

    def is_expired(self, key: str, lock: Lock, lifetime_s: float, now_s: float) -> bool:
        """Whether the lock is free, or was not renewed for the longer of its owner's and the watcher's lifetime."""
        return not lock.owner or self.remaining_s(key, lock, lifetime_s, now_s) <= 0

    def remaining_s(self, key: str, lock: Lock, lifetime_s: float, now_s: float) -> float:
        """How much longer the lock must remain unchanged before it counts as expired; not positive if it has."""
        return max(lock.lifetime_s, lifetime_s) - min(self.unchanged_s(key, now_s), self.unextended_s(key, now_s))
