"""Which nodes an LRM lists in its lock. Each choice is safe, but a bad one ends the lease early, or lets it last."""

from __future__ import annotations

from hacore.core.documents.document_keys import PAIR_KEY
from hacore.core.documents.lrm_status import agent_lock_of
from hacore.core.documents.manager_status import status_summary_of
from hacore.core.documents.node_list import PAIR_SIZE, node_names_of
from hacore.core.documents.node_reports import list_working_levels
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.heartbeats import has_departed, heartbeat_key
from hacore.core.protocol.store_requests import Snapshot
from hacore.interlock.expiry import ChangeTracker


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
        """The grace period for the last selection: see :mod:`hacore.interlock.locks`."""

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
