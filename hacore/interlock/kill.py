"""The kill of a node's services at the end of its lease, which may replace the reset."""

from __future__ import annotations

from msgspec import Struct

from hacore.core.protocol.job_requests import EndOrphans, FindResetReasons, Job, KillServices
from hacore.core.protocol.requests import JSON, RequestGenerator, ask
from hacore.core.protocol.round_requests import EmitEvent


class KillOrder(Struct, frozen=True):
    """The circumstances of a kill of all services of a node."""

    jobs: tuple[Job, ...]
    """The services that may run."""
    stopped: tuple[Job, ...]
    """Those that should not."""
    known_reasons: tuple[str, ...]
    """Why the documents require a reset."""
    deadline_s: float
    missing_peers: tuple[str, ...]
    """The peers that have not agreed to extend the lease."""
    is_verifiable: bool
    """False if the node's services are unknown, or if a command of an earlier process could still start one."""
    is_shutting_down: bool
    is_marked: bool = False
    have_stops_failed: bool = False
    """Whether the LRM gives up, because its stops for the shutdown have failed."""


class FinalKill:
    """The kill at the end of a lease, and whether its result permits the LRM to close the watchdog."""

    def __init__(self) -> None:
        self.is_nothing_left = False
        self.reset_reasons: tuple[str, ...] = ()
        self._has_inherited = False
        """Whether the reasons of earlier processes have been read."""

    def kill_services(self, order: KillOrder) -> RequestGenerator[None]:
        """Kill the services, find out whether the node must be reset all the same, and report the result."""
        yield from self._find_reset_reasons(order)
        if order.is_verifiable:
            self.is_nothing_left = yield from ask(KillServices(order.jobs, order.deadline_s))
        else:
            self.is_nothing_left = False
        if self.is_nothing_left:  # until the kill, a worker could still start a service that mounts shared storage
            yield from self._find_reset_reasons(order)
        is_orderly = order.is_shutting_down and self.is_nothing_left and not order.jobs
        if not (self.reset_reasons or is_orderly):
            event = "services_killed" if self.is_nothing_left else "kill_failed"
            yield EmitEvent(event, _describe_kill(order))

    def _find_reset_reasons(self, order: KillOrder) -> RequestGenerator[None]:
        """Find and report the reasons for a reset, unless some are known."""
        if self.reset_reasons:
            return
        search = FindResetReasons(order.jobs, order.deadline_s, order.known_reasons, order.stopped)
        self.reset_reasons = yield from ask(search)
        if self.reset_reasons:  # at once, because the kill may last until the reset
            about = _describe_kill(order) | {"reasons": list(self.reset_reasons)}
            yield EmitEvent("reset_needed", about)

    def end_orphans(self) -> RequestGenerator[None]:
        """End the commands that an earlier LRM has left, and learn whether that LRM has found reasons for a reset."""
        if not self._has_inherited:  # later, the search would also examine the starts of this process, and end them
            self.reset_reasons = yield from ask(FindResetReasons((), 0.0))
            self._has_inherited = True
        self.is_nothing_left = yield from ask(EndOrphans())


def _describe_kill(order: KillOrder) -> dict[str, JSON]:
    """Return the fields of an event about a kill."""
    missing_peers = [] if order.is_marked or order.have_stops_failed else list(order.missing_peers)
    return {
        "services": [job.sid for job in order.jobs],
        "marked": order.is_marked,
        "missing_peers": missing_peers,
        "failed_stops": order.have_stops_failed,
    }
