"""Count what hacore's own remedies cost while nothing else changes: the part of Calm about repeated moves and resets.

Each single move may have a reason, and each reset a cause. But a remedy that has not helped must not go on.
"""

from __future__ import annotations

from collections import Counter
from math import inf, log2

from hacore.core.documents.settings_document import settings_of
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.properties import CALM
from hacore_lab.sim.faults.real_state import RealState
from hacore_lab.sim.node_state import Node
from hacore_lab.sim.simulator import Simulator

FREE_MOVES = 2
"""How often a running service may be moved before the moves must slow down."""
MAX_DELAY_FACTOR = 64
"""The delay before a return to a node doubles up to this multiple of ``failback_delay_s``."""


def count_allowed_moves(timing: Timing, duration_s: float) -> int:
    """Return how often a running service may be moved in this time, if the waits between its moves double."""
    delays = duration_s / timing.failback_delay_s
    return int(FREE_MOVES + log2(1 + delays) + delays / MAX_DELAY_FACTOR)


class DisturbanceCounter(RealState):
    """Raises ViolationError for a move or a reset too many."""

    _since_s = inf
    _resets_left = 0

    def __init__(self, sim: Simulator) -> None:
        super().__init__(sim)
        self._moves = Counter[str]()
        self._failed_drains = set[str]()
        self._starts_until_reset: dict[Node, int] = {}

    def begin(self, settling_s: float) -> None:
        """Count from zero, after the time in which the last faults and commands may still have effects."""
        # Exemption "Recent faults"
        self._since_s = self.sim.unskipped_s + settling_s
        self._moves.clear()
        self._failed_drains.clear()
        self._resets_left = len(self._list_causes())

    def end(self) -> None:
        """Stop counting, because faults or commands follow."""
        self._since_s = inf

    def _list_causes(self) -> set[str]:
        """Return the faults that justify a reset. One that several nodes or services share justifies only one."""
        # Exemption "One reset per cause"
        causes = {sid for sid, resource in self.resources.items() if resource.fence_if_stuck}
        for node in self.sim.nodes.values():
            causes |= node.hanging | {kind for kind, _ in node.failing_requests}
        services = self.sim.services
        has_failing_stop = any(operation == "stop" for *_, operation in services.faults.operations)
        has_hanging_mount = any(node.has_hanging_mount for node in self.sim.nodes.values())
        is_stuck = has_failing_stop or has_hanging_mount or services.stuck
        # A failed stop counts as a hang, because a stalled file server causes both.
        if "hangs" in services.faults.operations.values() or (is_stuck and settings_of(self.snapshot).recover_stuck):
            causes.add("hangs")
        return causes

    def record_move(self, sid: str, *, is_failing_drain: bool) -> None:
        """Count that a master moves a running service."""
        if (elapsed_s := self.sim.unskipped_s - self._since_s) < 0:
            return
        self._moves[sid] += 1
        # Exemption "Allowed moves"
        if self._moves[sid] > count_allowed_moves(self.sim.timing, elapsed_s):
            self.fail(CALM, f"{sid} is moved {self._moves[sid]} times in {elapsed_s:.0f} s")
        if is_failing_drain:
            if sid in self._failed_drains:
                self.fail(CALM, f"{sid} is drained again, although its stop has failed")
            self._failed_drains.add(sid)

    def record_reset(self, node: Node, *, is_by_device: bool) -> None:
        """Count that a watchdog or a fence device ends a node."""
        sim = self.sim
        # A slow device may act when the fencing has ended otherwise. That is its fault, and no further remedy.
        is_late = is_by_device and self.status["nodes"].get(node.name) != "fence"
        # Exemption "Uncounted resets"
        if is_late or sim.unskipped_s < self._since_s or not sim.can_reach_store(node):
            return
        others = {*sim.list_networked()} - {node.name}
        if sim.needs_majority and 2 * len(others) <= len(sim.nodes):
            self.fail(CALM, f"{node.name} is reset, although the store's quorum needs it")
        # If a service fits nowhere else, each reset gives it another chance, and ends nothing that has started there.
        starts = sum(count for key, count in sim.services.driver_calls.items() if key[:2] == ("start", node.name))
        # Exemption "Uncounted resets"
        if self._starts_until_reset.get(node) == starts:
            return
        self._starts_until_reset[node] = starts
        self._resets_left -= 1
        if self._resets_left < 0:
            self.fail(CALM, f"{node.name} is reset without a cause, or again for the same one")
