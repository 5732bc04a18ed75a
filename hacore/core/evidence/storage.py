"""Can a write of a service still reach shared storage, although the service's processes have ended?

No interface shows which service has made a write, so the evidence is about the whole node. Each way in which a write
outlasts its process has a barrier of its own:

    the write waits in                   barrier
    a request of io_uring                the kernel has freed each closed ring
    the cache of a disk or file server   the cache is written back, and the storage has answered a later request
    a closed TCP connection              the data is acknowledged, or the connection is aborted

An answer alone is no barrier: a read can overtake a write, as on another path to the same disk.

The second barrier, the *flush*, is not needed before a restart on the same node, whose instances share that cache.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct

from hacore.core.evidence.observations import PendingWrites

MAX_SUSPECTS = 8


class Barriers(Struct, frozen=True):
    """What was left when the waits for the barriers ended."""

    disks: Sequence[str]
    is_ring_ending: bool
    can_see_rings: bool
    """If not, the disks' counts of writes in flight must do. These include the writes of services that still run."""
    silent_storage: Sequence[str]
    """The disks and mount points that have not answered."""
    writing_disks: Sequence[str]
    """The disks that had writes in flight each time that they were examined."""
    unsent_to: Sequence[str]
    """The peers of closed connections that still have data to send."""


def find_pending_writes(barriers: Barriers) -> list[PendingWrites]:
    """Return an observation for each barrier that was not passed, the most specific one first."""
    places = [f"to {storage}, which does not answer" for storage in barriers.silent_storage]
    if barriers.is_ring_ending or not barriers.can_see_rings:
        places += (f"to {disk}, which has writes in flight" for disk in barriers.writing_disks)
    if barriers.is_ring_ending:
        suspects = ", ".join(barriers.disks[:MAX_SUSPECTS]) or "its storage"
        places.append(f"in io_uring, whose requests outlast their process, possibly to {suspects}")
    places += (f"to {peer}, in a closed connection that hacore cannot abort" for peer in barriers.unsent_to)
    return [PendingWrites(f"it may have pending writes {place}; reconnect the storage") for place in places]
