"""Clones of simulated machines, which compete with their originals for the registration as a node.

A node registers only once it has been cloned. Until then its daemons start as soon as it boots, which leaves more room
for races with the fencing of its last boot.
"""

from __future__ import annotations

from collections.abc import Callable

from hacore.lab.sim.node_state import Node
from hacore.lab.sim.simulator_core import SimulatorCore
from hacore.lab.sim.state_checker import ViolationError
from hacore.manager.node_lifecycle import MachineBoot, MachineRefusedError, Registration
from hacore.protocol.properties import ONE_LOCK_OWNER
from hacore.protocol.requests import Committed

RETRY_INTERVAL_S = 1.0


class Clones:
    """Runs the registrations of cloned nodes and of their clones."""

    def __init__(self, sim: SimulatorCore) -> None:
        self.sim = sim
        self._cloned: set[str] = set()

    def boot_clone(self, original: Node, duration_s: float, *, shares_hardware_ids: bool = False) -> None:
        """Let a clone try to register for this time. The run raises ViolationError if the clone succeeds."""
        sim, name = self.sim, original.name
        if name not in self._cloned:
            self._cloned.add(name)
            self._try_once(Registration(name, _identify(original, name), is_reload=True), original)
        clone = Node(f"clone {sim.next_number()} of {name}", powered=True)
        sim.schedule(duration_s, lambda: setattr(clone, "powered", False))

        def fail() -> None:
            raise ViolationError(ONE_LOCK_OWNER, f"a clone runs as {name} (at {sim.now:.3f} s, seed {sim.seed})")

        self._register(name, clone, _identify(clone, name if shares_hardware_ids else clone.name), fail)

    def boot_original(self, node: Node, start_daemons: Callable[[], None]) -> None:
        if node.name in self._cloned:
            self._register(node.name, node, _identify(node, node.name), start_daemons)
        else:
            start_daemons()

    def _register(self, name: str, host: Node, machine: MachineBoot, on_success: Callable[[], None]) -> None:
        boot = host.boot_number

        def attempt(registration: Registration) -> None:
            if not host.powered or host.boot_number != boot:
                return
            try:
                if not self.sim.can_reach_store(host) or host.store_refuses or host.store_is_full:
                    registration.record_outage()
                elif self._try_once(registration, host):
                    on_success()
                    return
            except MachineRefusedError as problem:
                self.sim.log(host.name, problem)
                self.sim.commit(None, registration.report_refusal(self.sim.store.read(("",)), self.sim.now))
                registration = Registration(name, machine)  # the process exits, and the init system restarts it
            self.sim.schedule(RETRY_INTERVAL_S, lambda: attempt(registration))

        attempt(Registration(name, machine))

    def _try_once(self, registration: Registration, host: Node) -> bool:
        request = registration.decide(self.sim.store.read(("",)), self.sim.read_clock(host))
        return request is not None and isinstance(self.sim.commit(None, request), Committed)


def _identify(host: Node, firmware_id: str) -> MachineBoot:
    return MachineBoot(f"{host.boot_id}/1", host.name, firmware_id, [], "/etc/hacore")
