"""The mounts without which a service would start on an empty directory, by service.

A command writes the entry of a new service, and deletes that of a removed one. The LRM that runs a service adds what it
sees, because no other node can know that. :mod:`hacore.services.data_mounts` checks the entry at each start.
"""

from __future__ import annotations

from collections.abc import Set

from msgspec import Struct

from hacore.core.documents.document_codec import convert, dump
from hacore.core.documents.document_keys import NEEDED_MOUNTS
from hacore.core.protocol.requests import JSON
from hacore.core.protocol.store_requests import Snapshot


class NeededMounts(Struct, frozen=True, omit_defaults=True):
    """What was mounted while the service ran."""

    needs_all: bool = False
    """Whether it also needs what it has never had. A service of an older release may always have run without."""
    shares: frozenset[str] = frozenset()
    """The mount points of the file servers that had its data. Each node must mount them."""
    points: frozenset[str] = frozenset()
    """Other mount points of fstab or of units that had its data. They count on the nodes that define them, too."""
    datasets: frozenset[str] = frozenset()
    """The encrypted datasets of its pools."""
    pools: frozenset[str] = frozenset()

    def join(self, seen: NeededMounts) -> NeededMounts:
        """Return the entry with what a node has seen. Nothing is dropped, because a mount may be lost at any time."""
        return NeededMounts(
            self.needs_all,
            self.shares | seen.shares,
            self.points | seen.points,
            self.datasets | seen.datasets,
            self.pools | seen.pools,
        )


def needed_mounts_of(snapshot: Snapshot, sid: str) -> NeededMounts:
    """Return the service's entry. Raises DocumentError."""
    entries = snapshot[NEEDED_MOUNTS].value or {}
    return convert(entries.get(sid, {}), NeededMounts, NEEDED_MOUNTS)


def follow_services(snapshot: Snapshot, old: Set[str], new: Set[str]) -> dict[str, JSON]:
    """Return the write with which a command replaces the ``old`` services by the ``new``; none if they are equal."""
    if old == new:
        return {}
    entries = snapshot[NEEDED_MOUNTS].value or {}
    kept = {sid: entry for sid, entry in entries.items() if sid in new}
    added = {sid: dump(NeededMounts(needs_all=True)) for sid in sorted(new - old)}
    return {NEEDED_MOUNTS: kept | added}
