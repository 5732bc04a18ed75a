"""How a watcher measures on its own clock that a lock has expired. :mod:`hacore.interlock.locks` has the argument."""

from __future__ import annotations

from collections.abc import Iterable
from math import inf

from hacore.core.protocol.store_requests import Snapshot
from hacore.interlock.locks import Lock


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
