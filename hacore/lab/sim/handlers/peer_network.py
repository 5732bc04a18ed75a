"""The simulated network between nodes, over which LRMs ask CRMs to extend their leases."""

from __future__ import annotations

from collections.abc import Callable

from hacore.lab.sim.simulator_core import SimulatorCore
from hacore.lab.sim.state.processes import Node, Process
from hacore.protocol.requests import AskPeers, CollectAgreements, CollectLeaseRequests, LeaseMessage, SendAgreement

MAX_DELAY_S = 10.0
"""A message on a broken link may still arrive, up to this much later."""


class PeerNetwork:
    """Delivers requests and agreements, late or never if the link between their nodes is broken."""

    def __init__(self, sim: SimulatorCore) -> None:
        self.sim = sim

    def ask(self, lrm: Process, request: AskPeers) -> tuple[bool, None]:
        def arrive(peer: Node) -> None:
            if crm := peer.daemons.get("crm"):
                crm.lease_messages[lrm.node.name] = lrm, request.number
                self.sim.wake(crm)

        for name in request.peers:
            if name in self.sim.nodes:
                self._send(lrm.node, self.sim.nodes[name], arrive)
        return False, None

    def agree(self, crm: Process, request: SendAgreement) -> tuple[bool, None]:
        lrm = crm.requesters[request.peer]
        self.sim.checker.on_lease_agreed(crm, lrm.node)
        self._send(crm.node, lrm.node, lambda _: lrm.lease_messages.update({crm.node.name: (crm, request.number)}))
        return False, None

    def collect(self, process: Process, _: CollectAgreements | CollectLeaseRequests) -> tuple[bool, object]:
        messages, process.lease_messages = process.lease_messages, {}
        process.collected_s = self.sim.unskipped_s
        process.requesters = {node: sender for node, (sender, _) in messages.items()}
        return False, tuple(LeaseMessage(node, number) for node, (_, number) in messages.items())

    def _send(self, source: Node, target: Node, arrive: Callable[[Node], None]) -> None:
        sim = self.sim
        if source.can_reach(target):
            sim.schedule(sim.rng.expovariate(1 / sim.latency_s), lambda: arrive(target))
        elif sim.rng.random() < sim.late_write_probability:
            sim.schedule(sim.rng.uniform(0, MAX_DELAY_S), lambda: arrive(target) if source.can_reach(target) else None)
