"""Determines whether a master is active: the owner of the manager lock may be dead, so its renewals are observed."""

from __future__ import annotations

import time

from hacore.api.store_access import read_unchecked
from hacore.documents.schema import settings_of
from hacore.documents.validation import DocumentFilter
from hacore.drivers.stores import Store
from hacore.linux.clock import now_s
from hacore.protocol.locks import MANAGER_LOCK_KEY, ChangeTracker, Lock
from hacore.protocol.requests import Snapshot
from hacore.protocol.timing import Timing, TimingError

POLL_INTERVAL_S = 0.1


class MasterWatch:
    """Reads the documents of the cluster, and observes whether a master renews its lock between the reads."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._tracker = ChangeTracker()
        self._documents = DocumentFilter()

    def read(self) -> tuple[Snapshot, bool]:
        """Return all documents, and whether a master is active.

        The first call waits for a renewal: up to a round if there is a master, and otherwise for ``offline_s``. Later
        calls return at once if they follow within that time. Raises StoreError.
        """
        while True:
            snapshot, seen_s = read_unchecked(self._store), now_s()
            self._tracker.observe(snapshot, (MANAGER_LOCK_KEY,), seen_s)
            limit_s = timing_or_default(self._documents.apply(snapshot)).offline_s
            if not Lock.from_document(snapshot[MANAGER_LOCK_KEY]).owner:
                return snapshot, False
            if self._tracker.has_changed_within(MANAGER_LOCK_KEY, limit_s, seen_s):
                return snapshot, True
            if self._tracker.unchanged_s(MANAGER_LOCK_KEY, seen_s) >= limit_s:
                return snapshot, False
            time.sleep(POLL_INTERVAL_S)


def timing_or_default(snapshot: Snapshot) -> Timing:
    """Return the cluster's timing, or the default if it is invalid: its state must be shown all the same."""
    from hacore.config.directory import timing_of

    try:
        return timing_of(settings_of(snapshot))
    except TimingError:
        return Timing()
