"""The requests with which a worker observes and changes its service."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Literal

from hacore.core.protocol.immutable import Immutable
from hacore.core.protocol.requests import JSON, Request
from hacore.core.protocol.service_results import NO_HOLDS, Busy, HoldsReport


class Observation(Immutable):
    """The state of a service on one node."""

    state: Literal["running", "stopped", "broken"]
    """``broken``: it has failed, or it was started here and is no longer found; only a stop can show its end."""
    failed_member: str = ""
    """In a group of which some members run: the first that has failed."""
    is_repairable: bool = False
    """Whether :class:`RestartMembers` may be used: see the worker's fact REPAIRABLE."""
    is_restorable: bool = False
    """Whether only an address has failed, so that the repair leaves all other parts running."""
    busy: Busy | None = None
    has_local_data: bool = False
    """Only for a move: whether the service has data that no other node can reach."""
    is_pinned: bool = False
    """Only for a move: whether it has such data that cannot be moved, an unowned side effect, or a missing hold."""
    is_unflushed: bool = False
    """Whether a stop for a restart may have left writes, so that the service must not leave the node yet."""
    side_effects: tuple[str, ...] | None = None
    """What has appeared on the node during its starts, and is not known to have ended; None if that is unknown."""
    is_aborted: bool = False
    """See :attr:`Outcome.is_aborted`."""
    has_start_timed_out: bool = False
    """See the worker's fact START_TIMED_OUT."""
    is_starting: bool = False
    """Whether it counts as running, although a part is still being started, or waits for an earlier one."""
    completes_start: bool = False
    """Whether this is the first probe since the service's start that finds all parts running."""
    has_left: bool = False
    """Only if it should run by now, but does not: whether it was moved away without hacore, which is no failure."""
    holds: HoldsReport = NO_HOLDS
    """It counts only if ``side_effects`` is known."""


class Probe(Request[Observation]):
    """Check the service on this node, without starting or stopping anything."""

    sid: str
    config: Mapping[str, JSON]


class Start(Request[None]):
    """Start the service on this node. Use :class:`Probe` to check whether it runs afterwards."""

    sid: str
    config: Mapping[str, JSON]


class RestartMembers(Start):
    """Stop and start the members of a group as the part table has them due, and leave the others alone."""


class StopMembers(Request[None]):
    """Stop the failed members of a group, and those after them. Use :class:`Probe` to check the result."""

    sid: str
    config: Mapping[str, JSON]


class Stop(Request[bool]):
    """Stop the service on this node, by force after ``timeout_s``. Answers whether the stop succeeded."""

    sid: str
    config: Mapping[str, JSON]
    timeout_s: float | None
    is_for_restart: bool = False
    """Whether the flush of disks and file servers is left out: see :attr:`Observation.is_unflushed`."""


class Flush(Request[bool]):
    """Wait for the writes that stops for a restart have left. Answers whether none is pending any more."""

    sid: str


class AbortOperation(Request[bool]):
    """End the operation that has locked the service. Answers whether that succeeded."""

    sid: str
    config: Mapping[str, JSON]


class RemoveLock(Request[bool]):
    """Remove the lock of an operation that has ended with its node. Answers whether that succeeded."""

    sid: str
    config: Mapping[str, JSON]


class Migrate(Request[bool]):
    """Move a service to ``target``; ``live``: while it runs. Of a stopped service, only the data is moved.

    Answers True if the service no longer runs here and, after a live move, runs on the target.
    """

    sid: str
    config: Mapping[str, JSON]
    target: str
    live: bool = True
