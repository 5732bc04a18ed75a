"""What an LRM remembers to extend its lease without the store: whom its lock lists, and who has agreed.

A node's *lease* is the time for which no master may take its lock. See :mod:`hacore.protocol.locks`.
"""

from __future__ import annotations

from collections.abc import Iterable
from math import inf

from hacore.documents.schema import members_of, status_summary_of
from hacore.protocol.locks import EXTENDS_LEASES, ChangeTracker, has_departed, heartbeat_key
from hacore.protocol.requests import AskPeers, LeaseMessage, Snapshot
from hacore.protocol.timing import Timing


class PeerSelection:
    """Selects the nodes that an LRM lists in its lock."""

    def __init__(self, node: str, timing: Timing) -> None:
        self.node, self.timing = node, timing
        self._tracker = ChangeTracker()
        self._selected_s = 0.0
        self._majority: list[str] = []
        """The last majority that was online."""
        self.grace_s = 0.0
        """The grace period for the last selection: see :mod:`hacore.protocol.locks`."""

    def select(self, snapshot: Snapshot, now_s: float) -> tuple[str, ...]:
        """Return the nodes that are online, so that a node that is down prevents no extension.

        Only a listed node can measure that the lock has expired. So all nodes are listed unless a majority is online:
        then any majority includes a listed node. A node with an older version of hacore ignores the list, so it is
        listed even while it is down.

        After an outage of the store, other nodes may reach it later than this one. So the last majority still counts
        for ``isolation_s``. Otherwise a node that is down would be listed, and a second outage would end the lease.

        A node that has shut down in order counts for the majority, but is not listed, because its absence must not end
        this node's services. If a majority is not listed, it could return alone, so the lock gets a grace period.
        """
        # A node that was removed from the members while it runs can still be master.
        running = (
            node for node, state in status_summary_of(snapshot).nodes.items() if state in {"online", "maintenance"}
        )
        members = sorted({self.node, *members_of(snapshot), *running})
        if now_s - self._selected_s > self.timing.offline_s:
            self._tracker.record_outage(self._selected_s, now_s)
        self._selected_s = now_s
        self._tracker.observe(snapshot, map(heartbeat_key, members), now_s)
        selected = [
            node
            for node in members
            if node == self.node
            or self._tracker.unchanged_s(heartbeat_key(node), now_s) < self.timing.offline_s
            or _has_older_version(snapshot, node)
            or has_departed(snapshot, node)
        ]
        if 2 * len(selected) > len(members):
            self._majority = selected
        else:
            selected = [node for node in members if node in selected or self._may_be_late(node, now_s)]
        listed = selected if 2 * len(selected) > len(members) else members
        peers = tuple(node for node in listed if node == self.node or not has_departed(snapshot, node))
        self.grace_s = self.timing.reboot_s if 2 * len(peers) < len(members) else 0.0
        return peers

    def _may_be_late(self, node: str, now_s: float) -> bool:
        return node in self._majority and self._tracker.silent_s(heartbeat_key(node), now_s) < self.timing.isolation_s


def _has_older_version(snapshot: Snapshot, node: str) -> bool:
    heartbeat = snapshot[heartbeat_key(node)].value
    return isinstance(heartbeat, dict) and not heartbeat.get(EXTENDS_LEASES)


class LeaseExtension:
    """Which peers must agree to extend an LRM's lease, and which of them have. One request is open at a time."""

    def __init__(self, drift: float) -> None:
        self._drift = drift
        self._renewed_s, self._grace_s = 0.0, inf
        """When the last confirmed lock was sent, and the shortest grace period that the lock may have."""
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
        self.needed, self._grace_s, self._renewed_s = frozenset(peers), grace_s or inf, sent_s
        self.close_request()

    def include(self, peers: Iterable[str], grace_s: float) -> None:
        """Record the peers of a lock request before it is sent: it may take effect even without an answer."""
        self._grace_s = min(self._grace_s, grace_s or inf)
        if self.needed:
            self.needed = self.needed.union(peers)

    def make_request(self, now_s: float) -> AskPeers:
        """Return the open request for the peers that are missing, or a new one for all."""
        if self.asked_s is None:
            self._number, self.asked_s = self._number + 1, now_s
        return AskPeers(self.missing, self._number)

    def record(self, agreements: Iterable[LeaseMessage]) -> None:
        """Record the agreements to the open request. An agreement to an earlier request covers an earlier time."""
        if self.asked_s is not None:
            self._agreed.update(agreement.node for agreement in agreements if agreement.number == self._number)

    def close_request(self) -> None:
        self.asked_s = None
        self._agreed.clear()
