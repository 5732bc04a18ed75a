"""How an LRM holds its node: its lock, the watchdog's deadline, extensions without the store, and the final kill.

A node's *lease* is the time for which no master may take its lock. See :mod:`hacore.core.protocol.locks`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from math import inf

from msgspec import Struct
from msgspec.structs import replace

from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.document_keys import PAIR_KEY
from hacore.core.documents.lrm_status import agent_lock_of
from hacore.core.documents.manager_status import status_summary_of
from hacore.core.documents.node_list import PAIR_SIZE, node_names_of
from hacore.core.documents.node_reports import list_working_levels
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.job_requests import EndOrphans, FindResetReasons, Job, KillServices
from hacore.core.protocol.lease_requests import AskPeers, LeaseMessage
from hacore.core.protocol.locks import ChangeTracker, Lock, has_departed, heartbeat_key
from hacore.core.protocol.requests import JSON, RequestGenerator, ask
from hacore.core.protocol.round_requests import EmitEvent
from hacore.core.protocol.store_requests import Document, Snapshot
from hacore.core.protocol.watchdog_requests import (
    NO_DEADLINE,
    Accepted,
    CloseWatchdog,
    KeepAlive,
    OpenWatchdog,
    ResumeWatchdog,
)


class PeerSelection:
    """Selects the nodes that an LRM lists in its lock."""

    def __init__(self, node: str, timing: Timing) -> None:
        self.node = node
        self.timing = timing
        self._tracker = ChangeTracker()
        self._selected_s = 0.0
        self._majority: list[str] = []
        """The last majority that was online."""
        self.grace_s = 0.0
        """The grace period for the last selection: see :mod:`hacore.core.protocol.locks`."""

    def select(self, snapshot: Snapshot, now_s: float) -> tuple[str, ...]:
        """Return the nodes that are online, so that a node that is down prevents no extension.

        Only a listed node can measure that the lock has expired. So all nodes are listed unless a majority is online:
        then any majority includes a listed node.

        After an outage of the store, other nodes may reach it later than this one. So the last majority still counts
        for ``isolation_s``. Otherwise a node that is down would be listed, and a second outage would end the lease.

        A node that has shut down in order counts for the majority, but is not listed, because its absence must not end
        this node's services. If a majority is not listed, it could return alone, so the lock gets a grace period.

        A node of a pair lists only itself, because the loss of its peer is also an outage of the store. So does the
        last of two nodes with a witness, if a device can fence it.
        """
        if snapshot[PAIR_KEY].value:
            return self._select_own_node()
        # A node that was removed from the cluster while it runs can still be master.
        running = (
            node for node, state in status_summary_of(snapshot).nodes.items() if state in {"online", "maintenance"}
        )
        node_names = sorted({self.node, *node_names_of(snapshot), *running})
        if now_s - self._selected_s > self.timing.offline_s:
            self._tracker.record_outage(self._selected_s, now_s)
        self._selected_s = now_s
        self._tracker.observe(snapshot, map(heartbeat_key, node_names), now_s)
        if len(node_names) == PAIR_SIZE and self._is_last_of_two(snapshot, node_names, now_s):
            return self._select_own_node()
        selected = [
            node
            for node in node_names
            if node == self.node
            or self._tracker.unchanged_s(heartbeat_key(node), now_s) < self.timing.offline_s
            or has_departed(snapshot, node)
        ]
        if 2 * len(selected) > len(node_names):
            self._majority = selected
        else:
            selected = [node for node in node_names if node in selected or self._may_be_late(node, now_s)]
        listed = selected if 2 * len(selected) > len(node_names) else node_names
        peers = tuple(node for node in listed if node == self.node or not has_departed(snapshot, node))
        self.grace_s = self.timing.reboot_s if 2 * len(peers) < len(node_names) else 0.0
        return peers

    def _select_own_node(self) -> tuple[str, ...]:
        self.grace_s = 0.0
        return (self.node,)

    def _is_last_of_two(self, snapshot: Snapshot, node_names: list[str], now_s: float) -> bool:
        """Whether the other node is fenced, or is lost and has nothing to be fenced for, and this one has a device.

        While the lock listed a dead node, a reboot of the witness reset the last one. But without that entry, only a
        power-off ends the lock, so a node without a working device would depend on an operator's confirmation.
        """
        [other] = {*node_names} - {self.node}
        is_lost = self._tracker.silent_s(heartbeat_key(other), now_s) >= self.timing.offline_delay_s
        has_ended = is_lost or agent_lock_of(snapshot, other).owner != other
        is_down = status_summary_of(snapshot).nodes.get(other) == "unknown" and has_ended
        return is_down and bool(list_working_levels(snapshot, self.node))

    def _may_be_late(self, node: str, now_s: float) -> bool:
        return node in self._majority and self._tracker.silent_s(heartbeat_key(node), now_s) < self.timing.isolation_s


class LeaseExtension:
    """Which peers must agree to extend an LRM's lease, and which of them have. One request is open at a time."""

    def __init__(self, drift: float) -> None:
        self._drift = drift
        self._renewed_s = 0.0
        """When the last confirmed lock was sent."""
        self._grace_s = inf
        """The shortest grace period that the lock may have."""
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
        self.needed = frozenset(peers)
        self._grace_s = grace_s or inf
        self._renewed_s = sent_s
        self.close_request()

    def include(self, peers: Iterable[str], grace_s: float) -> None:
        """Record the peers of a lock request before it is sent: it may take effect even without an answer."""
        self._grace_s = min(self._grace_s, grace_s or inf)
        if self.needed:
            self.needed = self.needed.union(peers)

    def make_request(self, now_s: float) -> AskPeers:
        """Return the open request for the peers that are missing, or a new one for all."""
        if self.asked_s is None:
            self._number += 1
            self.asked_s = now_s
        return AskPeers(self.missing, self._number)

    def record(self, agreements: Iterable[LeaseMessage]) -> None:
        """Record the agreements to the open request. An agreement to an earlier request covers an earlier time."""
        if self.asked_s is not None:
            self._agreed.update(agreement.node for agreement in agreements if agreement.number == self._number)

    def close_request(self) -> None:
        self.asked_s = None
        self._agreed.clear()


class Lease:
    """An LRM's lock, the peers that it lists, and the extension to which they may agree."""

    def __init__(self, node: str, timing: Timing) -> None:
        self.lock = Document(None, 0)
        """The node's lock as this LRM last read or wrote it."""
        self.sent_s = 0.0
        """The clock before the last lock request was sent."""
        self._selection = PeerSelection(node, timing)
        self._peers: tuple[str, ...] = ()
        """The nodes to list in the lock."""
        self.extension = LeaseExtension(timing.drift)
        self.is_extended = False
        """Whether the deadline rests on an extension instead of a renewal."""

    def select_peers(self, snapshot: Snapshot, read_s: float) -> None:
        self._peers = self._selection.select(snapshot, read_s)

    def add_peers(self, lock: Lock) -> Lock:
        """Return the lock with the selected peers, whose agreement is needed from now on."""
        self.extension.include(self._peers, self._selection.grace_s)
        return replace(lock, peers=self._peers, grace_s=self._selection.grace_s)

    def record_renewal(self) -> None:
        """Record that the deadline now rests on the last lock request."""
        self.is_extended = False
        self.extension.rely_on(self._peers, self._selection.grace_s, self.sent_s)


class WatchdogDeadline:
    """An LRM's requests to the multiplexer, and the deadline that results from them."""

    def __init__(self, timing: Timing) -> None:
        self._timing = timing
        self.at_s = 0.0
        """The last deadline that the multiplexer has accepted."""
        self.was_accepted = False
        """Whether the multiplexer has accepted the last request."""
        self.is_resume_due = False
        """Whether this round must still try to take over the deadline of a client that has vanished."""
        self.may_have_orphan = True
        """Whether the multiplexer may have such a deadline."""
        self._may_have_predecessor = True
        """Whether that deadline may be another LRM's. A request without an answer can leave one of this LRM."""
        self._refusals_s = (0.0, -inf)
        """When the first and the last of the current attempts to open the watchdog were refused."""

    def can_open(self) -> bool | None:
        """Whether the watchdog can be opened; None if the attempts of this process do not show that."""
        first_s, last_s = self._refusals_s
        # A deadline that an earlier client has left causes refusals, too, but resets the node sooner.
        if last_s - first_s >= self._timing.lock_ttl_s:
            return False
        was_opened = self.at_s > 0 and last_s == -inf
        return True if was_opened else None

    @property
    def kill_at_s(self) -> float:
        """When the kill of the services must begin, so that it can end before the deadline."""
        return self.at_s - self._timing.kill_s

    def begin_round(self) -> None:
        self.is_resume_due = self.may_have_orphan

    def open(self, now_s: float) -> RequestGenerator[None]:
        yield from self._set(OpenWatchdog(now_s + self._timing.watchdog_s))
        self.may_have_orphan = not self.was_accepted
        first_s, last_s = self._refusals_s
        is_repeated = now_s - last_s < self._timing.lock_ttl_s
        if self.was_accepted:
            self._refusals_s = (0.0, -inf)
        else:
            self._refusals_s = (first_s if is_repeated else now_s, now_s)

    def resume(self) -> RequestGenerator[None]:
        answer = yield from ask(ResumeWatchdog())
        self.was_accepted = isinstance(answer, Accepted)
        self.may_have_orphan = not self.was_accepted and answer != NO_DEADLINE
        if isinstance(answer, Accepted):
            self.at_s = answer.deadline_s
            if self._may_have_predecessor:
                yield EmitEvent("lrm_resumed", {})
        if not self.may_have_orphan:
            self._may_have_predecessor = False

    def move(self, sent_s: float) -> RequestGenerator[None]:
        """Move the deadline to ``watchdog_s`` after ``sent_s``, the clock before a renewal or extension was sent."""
        yield from self._set(KeepAlive(sent_s + self._timing.watchdog_s))

    def close(self) -> RequestGenerator[None]:
        answer = yield from ask(CloseWatchdog())
        self.was_accepted = isinstance(answer, Accepted)
        self.may_have_orphan = not self.was_accepted

    def _set(self, request: OpenWatchdog | KeepAlive) -> RequestGenerator[None]:
        answer = yield from ask(request)
        self.was_accepted = isinstance(answer, Accepted)
        if self.was_accepted:
            self.at_s = request.deadline_s
            self._may_have_predecessor = False


class KillOrder(Struct, frozen=True):
    """The circumstances of a kill of all services of a node."""

    duties: NodeDuties
    stopped: Collection[str]
    """The services that were stopped for the shutdown."""
    deadline_s: float
    missing_peers: tuple[str, ...]
    """The peers that have not agreed to extend the lease."""
    has_documents: bool
    is_shutting_down: bool
    have_stops_failed: bool = False
    """Whether the LRM gives up, because its stops for the shutdown have failed."""


class FinalKill:
    """The kill at the end of a lease, and whether its result permits the LRM to close the watchdog."""

    def __init__(self) -> None:
        self.is_nothing_left = False
        self.reset_reasons: tuple[str, ...] = ()

    def kill_services(self, order: KillOrder) -> RequestGenerator[None]:
        """Kill the services, find out whether the node must be reset all the same, and report the result."""
        jobs = order.duties.kill_jobs(order.stopped)
        yield from self._find_reset_reasons(order, jobs)
        if order.has_documents:
            self.is_nothing_left = yield from ask(KillServices(jobs, order.deadline_s))
        else:  # the services of this node are unknown, so their end cannot be verified
            self.is_nothing_left = False
        if self.is_nothing_left:  # until the kill, a worker could still start a service that mounts shared storage
            yield from self._find_reset_reasons(order, jobs)
        is_orderly = order.is_shutting_down and self.is_nothing_left and not jobs
        if not (self.reset_reasons or is_orderly):
            event = "services_killed" if self.is_nothing_left else "kill_failed"
            yield EmitEvent(event, _describe_kill(order, jobs))

    def _find_reset_reasons(self, order: KillOrder, jobs: tuple[Job, ...]) -> RequestGenerator[None]:
        """Find and report the reasons for a reset, unless some are known."""
        if self.reset_reasons:
            return
        known = order.duties.list_reset_reasons(order.stopped)
        stopped = order.duties.list_stopped_jobs()
        self.reset_reasons = yield from ask(FindResetReasons(jobs, order.deadline_s, known, stopped))
        if self.reset_reasons:  # at once, because the kill may last until the reset
            about = _describe_kill(order, jobs) | {"reasons": list(self.reset_reasons)}
            yield EmitEvent("reset_needed", about)

    def end_orphans(self) -> RequestGenerator[None]:
        """End the commands that an earlier LRM has left, and learn whether that LRM has found reasons for a reset."""
        self.reset_reasons = yield from ask(FindResetReasons((), 0.0))
        self.is_nothing_left = yield from ask(EndOrphans())


def _describe_kill(order: KillOrder, jobs: tuple[Job, ...]) -> dict[str, JSON]:
    """Return the fields of an event about a kill."""
    is_marked = order.duties.is_fence_requested()
    missing_peers = [] if is_marked or order.have_stops_failed else list(order.missing_peers)
    return {
        "services": [job.sid for job in jobs],
        "marked": is_marked,
        "missing_peers": missing_peers,
        "failed_stops": order.have_stops_failed,
    }
