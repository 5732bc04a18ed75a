"""A simulated device with a replica on each of two nodes, which behaves as docs/assumptions.md requires of DRBD.

1. Without the link, the device confirms no write and allows no promotion, until a claim is granted that it has
   requested since the link broke. Each node notices the loss of the link late.
2. A disk is not up to date from when it has failed, or is found to lag, until it is resynchronised.
3. A disk that lags is found only when the devices connect.
"""

from __future__ import annotations

from msgspec import Struct

from hacore.core.documents.node_reports import Link, ReplicaReport
from hacore_lab.sim.node_state import Node, SimProcess


class Replica(Struct, eq=False):
    """One node's half of a mirror."""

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

    @property
    def sees_peer(self) -> bool:
        return self.node.is_in_boot(self.connected_boot)


class Mirror(Struct, eq=False):
    """The two replicas of the data ``name``, and their link."""

    name: str
    replicas: dict[str, Replica]
    """By node."""
    confirmed: int = 0
    """The number of the last write that was confirmed to the service."""
    is_cut: bool = False
    """Whether a fault keeps the link down, although the nodes may reach each other."""
    _has_link: bool = False

    def get_peer(self, replica: Replica) -> Replica:
        return next(other for other in self.replicas.values() if other is not replica)

    def is_primary(self, replica: Replica) -> bool:
        """Whether a service that uses the data runs on the replica's node."""
        return any(replica.node.instances.get(sid) == self.name for sid in replica.node.running)

    def is_suspended(self, replica: Replica) -> bool:
        return self.is_primary(replica) and not replica.sees_peer and not replica.is_alone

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
                replica.connected_boot, replica.claim, replica.is_alone = replica.node.boot_number, None, False
                replica.is_up_to_date &= replica.version >= self.get_peer(replica).version

    def resynchronise(self) -> None:
        """Copy the data to a working disk that is not up to date. The devices must be connected."""
        for replica in self.replicas.values():
            if not replica.is_up_to_date and not replica.has_failed_disk:
                replica.version, replica.is_up_to_date = self.get_peer(replica).version, True

    def can_promote(self, replica: Replica) -> bool:
        return replica.is_up_to_date and (self.is_connected or replica.is_alone)

    def write(self, primary: Replica) -> None:
        """Confirm one write to the service, unless it has to wait. A disk that has missed a write stays behind."""
        if self.is_connected or primary.is_alone:
            reached = self.replicas.values() if self.is_connected else (primary,)
            for replica in reached:
                if replica.is_up_to_date and replica.version == self.confirmed:
                    replica.version += 1
            self.confirmed += 1

    def report(self, replica: Replica) -> ReplicaReport:
        """Return the node's view, which shows a link until the node has noticed its loss."""
        peer = self.get_peer(replica)
        link: Link = "connected" if replica.is_up_to_date and peer.is_up_to_date else "resyncing"
        return ReplicaReport(
            name=self.name,
            nodes=tuple(sorted(self.replicas)),
            is_primary=self.is_primary(replica),
            link=link if replica.sees_peer else "disconnected",
            is_current=replica.is_up_to_date,
            is_peer_current=replica.sees_peer and peer.is_up_to_date,
            is_suspended=self.is_suspended(replica),
        )
