"""The shutdown of a node: how long its LRM waits before it stops services, and how long its CRM stays for others."""

from __future__ import annotations

from collections.abc import Collection
from math import inf

from hacore.documents.schema import lrm_of, status_summary_of
from hacore.protocol.locks import Lock, agent_lock_key, has_departed
from hacore.protocol.requests import Snapshot
from hacore.protocol.timing import Timing

MAX_GUARD_ATTEMPTS = 3
"""For how many rounds an unguarded LRM that shuts down tries to reach the store, its watchdog and its lock."""
PEER_DELAY_S = 3.0
"""How much later the shutdown of another node may begin, if all are switched off at once."""


class Drain:
    """Determines whether the services of a node that shuts down can still move away. The answer no is final."""

    def __init__(self, node: str, timing: Timing) -> None:
        self._node, self._timing = node, timing
        self.has_failed = False
        self._moved_s = inf
        """When a move was last in progress, or else when the shutdown began."""

    def observe(self, snapshot: Snapshot, now_s: float, *, is_moving: bool) -> None:
        """Process the last documents, however old they are."""
        self._moved_s = now_s if is_moving else min(self._moved_s, now_s)
        has_target = any(
            state == "online" and not has_departed(snapshot, node) and lrm_of(snapshot, node).mode != "shutdown"
            for node, state in status_summary_of(snapshot).nodes.items()
            if node != self._node
        )
        is_stalled = now_s - self._moved_s > self._timing.lock_ttl_s + self._timing.isolation_s
        self.has_failed |= is_stalled or not (has_target or is_moving)


class Departure:
    """Determines whether other nodes may still need a node whose LRM has exited for a shutdown."""

    def __init__(self, node: str, timing: Timing) -> None:
        self._node, self._timing = node, timing
        self.is_pending = self.is_silent = False
        """Whether the CRM must stay; and whether without heartbeats, which would delay the recovery of its services."""
        self._began_s, self._needed_until_s, self._asked_s = inf, -inf, -inf

    def record_lease_request(self, node: str, now_s: float) -> None:
        if node != self._node:
            self._asked_s = now_s

    def observe(self, snapshot: Snapshot | None, online: Collection[str], now_s: float) -> None:
        """Process a read; ``snapshot`` is None if it has failed."""
        timing = self._timing
        if self._began_s == inf:
            self._began_s, self._needed_until_s = now_s, now_s + PEER_DELAY_S
        others, elapsed_s = [node for node in online if node != self._node], now_s - self._began_s
        self.is_silent = False
        if snapshot is not None:
            is_announced = has_departed(snapshot, self._node)
            is_needed = any(self._is_needed_by(snapshot, node, elapsed_s) for node in others)
            is_needed |= not is_announced and elapsed_s < timing.watchdog_s
            self._needed_until_s = now_s + timing.offline_s if is_needed else -inf
            self.is_silent = is_announced and not all(_is_leaving(snapshot, node) for node in others)
        is_asked = now_s - self._asked_s < timing.watchdog_s
        self.is_pending = elapsed_s < timing.reboot_s and (is_asked or now_s < self._needed_until_s)

    def _is_needed_by(self, snapshot: Snapshot, node: str, elapsed_s: float) -> bool:
        """The wait for the other node's list of peers is limited, because an older version does not change it."""
        lock = Lock.from_document(snapshot[agent_lock_key(node)])
        wait_s = self._timing.lock_ttl_s if self._node in lock.peers else PEER_DELAY_S
        return lock.owner == node and (elapsed_s < wait_s or _is_leaving(snapshot, node))


def _is_leaving(snapshot: Snapshot, node: str) -> bool:
    """Whether the node's LRM is about to exit: it freezes, stops or moves its services for that."""
    mode = lrm_of(snapshot, node).mode
    is_draining = mode == "maintenance" and node not in status_summary_of(snapshot).maintenance
    return is_draining or mode in {"restart", "shutdown"}
