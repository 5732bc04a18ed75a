"""Find the resets, power-offs and power-ons of a simulated run that nothing justifies.

The simulator's own check excuses the reset of each node that a master has given up, so it cannot judge the master.
This one looks only at the faults and at what operators want. In doubt, it counts an event as justified.
"""

from __future__ import annotations

from collections.abc import Callable
from math import inf
from typing import Any, NamedTuple

from hacore.core.documents.settings_document import settings_of
from hacore.core.protocol.power_requests import PowerOn
from hacore.core.protocol.requests import Request
from hacore.core.protocol.store_requests import Read
from hacore_lab.sim.faults.real_state import RealState
from hacore_lab.sim.node_links import MAX_LATE_S
from hacore_lab.sim.node_state import Node, SimProcess
from hacore_lab.sim.simulator import Simulator
from hacore_lab.sim.state_checker import RESET_GRACE_S

GRACE_S = RESET_GRACE_S + MAX_LATE_S
"""For how long after its end a fault justifies the end of its node, because a fence device may be late."""
ENDS_BY_HACORE = frozenset({"watchdog", "fencing device", "reset"})
"""Among the reasons for which a simulated node loses its power."""
RESET, POWER_ON = "needless reset", "needless power-on"
"""A power-off counts as a reset, because timing decides whether the device or the watchdog ends a node."""


class NeedlessEvent(NamedTuple):
    kind: str
    text: str


class PowerWatch(RealState):
    """An observer of a simulator that reports each event without a justification."""

    def __init__(self, sim: Simulator, report: Callable[[NeedlessEvent], object]) -> None:
        super().__init__(sim)
        self._report = report
        self._faulty_s = dict.fromkeys(self.nodes, -inf)
        """By node: when it was last seen with a fault."""
        self._started_s = dict.fromkeys(self.nodes, -inf)
        """By node: when a daemon last started there."""

    def on_daemon_started(self, process: SimProcess) -> None:
        self._started_s[process.node.name] = self.sim.now

    def on_answer(self, _process: SimProcess, request: Request[Any], _answer: Any) -> None:
        if type(request) is Read:  # each round of a daemon has one
            self._note_faults()
        elif type(request) is PowerOn and (reason := self._explain_staying_off(request.target)):
            self._report(NeedlessEvent(POWER_ON, f"{request.target} is switched on at {self.sim.now:.1f} s, {reason}"))

    def on_node_off(self, node: Node, reason: str) -> None:
        self._note_faults()
        if reason in ENDS_BY_HACORE and not self._is_end_justified(node):
            self._report(
                NeedlessEvent(RESET, f"{node.name} is ended at {self.sim.now:.1f} s ({reason}), without a fault")
            )
        self._faulty_s[node.name] = self.sim.now

    def _note_faults(self) -> None:
        is_stuck = self._may_fence_for_service()
        for node in self.nodes.values():
            if is_stuck or self._has_fault(node):
                self._faulty_s[node.name] = self.sim.now

    def _has_fault(self, node: Node) -> bool:
        is_paused = any(daemon.paused for daemon in node.daemons.values())
        has_broken_link = not all(node.can_reach(peer) and peer.can_reach(node) for peer in self._list_networked())
        return is_paused or has_broken_link or bool(node.hanging or node.disabled_daemons) or not self.is_healthy(node)

    def _list_networked(self) -> list[Node]:
        return [self.nodes[name] for name in self.sim.list_networked()]

    def _may_fence_for_service(self) -> bool:
        """Whether a service may fail to stop, and operators have asked for a fencing in that case."""
        services = self.services
        has_hanging_mount = any(node.has_hanging_mount for node in self.nodes.values())
        if not (
            has_hanging_mount or services.stuck or services.hidden or services.hanging or services.faults.operations
        ):
            return False
        return settings_of(self.snapshot).recover_stuck or any(it.fence_if_stuck for it in self.resources.values())

    def _is_end_justified(self, node: Node) -> bool:
        last_fault_s = max(self._faulty_s[node.name], node.failed_call_s, *node.kills_s)
        since_s = self.sim.now - GRACE_S
        return last_fault_s >= since_s or self._is_fenced_by_operator(node.name, since_s)

    def _explain_staying_off(self, name: str) -> str:
        """Return why the machine must not be switched on, or ""."""
        if self._is_fenced_by_operator(name, self._started_s[name]):
            return "although an operator has fenced it, or has confirmed that it is off"
        if name not in self.node_names:
            return "although it has left the cluster"
        if not settings_of(self.snapshot).power_on:
            return "although the setting power_on is false"
        if self.status.get("disarm") or self.status.get("shutdown"):
            return "although the cluster is paused or shut down"
        return ""

    def _is_fenced_by_operator(self, name: str, since_s: float) -> bool:
        events = (event for event in self.sim.events.entries if event["event"] == "command" and event["t"] >= since_s)
        return any(event["text"].split()[:2] in (["fence", name], ["confirm-off", name]) for event in events)
