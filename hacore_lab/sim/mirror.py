"""A simulated device with a replica on each of two nodes.

It behaves as docs/reference/assumptions.md requires of DRBD:

1. Without the link, the device confirms no write and allows no promotion, until a claim is granted that it has
   requested since the link broke. Each node notices the loss of the link late.
2. A disk is not up to date from when it has failed, or is found to lag, until it is resynchronised.
3. A disk that lags is found only when the devices connect.
"""

from __future__ import annotations

from math import inf

from msgspec import Struct

from hacore.core.documents.replica_records import Link, ReplicaReport
from hacore_lab.sim.node_state import Node, SimProcess


class Replica(Struct, eq=False):
    """One node's half of a mirror."""

    mirror: Mirror
    node: Node
    version: int = 0
    """The number of the last confirmed write that its disk has. No daemon can observe it."""
    is_up_to_date: bool = True
    """Whether the device regards the disk as up to date."""
    has_failed_disk: bool = False
    connected_boot: int = 0
    """The boot of the node in which the link came up, until the node notices its loss; then 0."""
    claim: SimProcess | None = None
    """The last claim that the device has requested since the link broke."""
    is_alone: bool = False
    """Whether that claim was granted. This outlasts a reboot."""
    check: SimProcess | None = None
    """The last run of the table that has checked the replica."""
    checked_s: float = -inf
    """When that run began, without skipped time."""

    @property
    def sees_peer(self) -> bool:
        return self.node.is_in_boot(self.connected_boot)

    @property
    def peer(self) -> Replica:
        return next(other for other in self.mirror.replicas.values() if other is not self)

    @property
    def is_primary(self) -> bool:
        """Whether a service that uses the data runs on the replica's node."""
        return self.mirror.name in map(self.node.instances.get, self.node.running)

    @property
    def is_suspended(self) -> bool:
        return self.is_primary and not (self.sees_peer or self.is_alone)

    @property
    def can_promote(self) -> bool:
        return self.is_up_to_date and (self.mirror.is_connected or self.is_alone)

    def write(self) -> None:
        """Confirm one write to the service, unless it has to wait. A disk that has missed a write stays behind."""
        mirror = self.mirror
        if mirror.is_connected or self.is_alone:
            reached = [self, self.peer] if mirror.is_connected else [self]
            for replica in reached:
                if replica.is_up_to_date and replica.version == mirror.confirmed:
                    replica.version += 1
            mirror.confirmed += 1

    def report(self) -> ReplicaReport:
        """Return the node's view, which shows a link until the node has noticed its loss."""
        link: Link = "connected" if self.is_up_to_date and self.peer.is_up_to_date else "resyncing"
        return ReplicaReport(
            name=self.mirror.name,
            nodes=tuple(sorted(self.mirror.replicas)),
            is_primary=self.is_primary,
            link=link if self.sees_peer else "disconnected",
            is_current=self.is_up_to_date,
            is_peer_current=self.sees_peer and self.peer.is_up_to_date,
            is_suspended=self.is_suspended,
        )


class Mirror(Struct, eq=False):
    """The two replicas of the data ``name``, and their link."""

    name: str
    replicas: dict[str, Replica] = {}
    """By node."""
    confirmed: int = 0
    """The number of the last write that was confirmed to the service."""
    is_cut: bool = False
    """Whether a fault keeps the link down, although the nodes may reach each other."""
    _has_link: bool = False

    @property
    def is_connected(self) -> bool:
        return self._has_link and self._can_connect() and all(each.sees_peer for each in self.replicas.values())

    @property
    def is_in_sync(self) -> bool:
        return self.is_connected and all(replica.is_up_to_date for replica in self.replicas.values())

    def _can_connect(self) -> bool:
        first, second = (replica.node for replica in self.replicas.values())
        is_reachable = first.can_reach(second) and second.can_reach(first)
        return first.powered and second.powered and is_reachable and not self.is_cut

    def update_link(self) -> None:
        """Let the link break, or come up. Devices that connect find the disk that lags."""
        self._has_link = self.is_connected
        if not self._has_link and self._can_connect():
            self._has_link = True
            for replica in self.replicas.values():
                replica.connected_boot = replica.node.boot_number
                replica.claim = None
                replica.is_alone = False
                replica.is_up_to_date &= replica.version >= replica.peer.version

    def resynchronise(self) -> None:
        """Copy the data to a working disk that is not up to date. The devices must be connected."""
        for replica in self.replicas.values():
            if not replica.is_up_to_date and not replica.has_failed_disk:
                replica.version = replica.peer.version
                replica.is_up_to_date = True
