"""Simulated machines that hold the store, and have fence devices."""

from collections.abc import Callable
from typing import Any

from msgspec.structs import replace

from hacore.core.documents.resources import Resource
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.requests import JSON
from hacore.node.config.store_backends import EtcdBackend
from hacore_lab.sim.members.machine_simulator import MachineSimulator, OperatorCommand
from tests.simulation.daemons.simulated_cluster import SimulatedCluster

TIMING = Timing.from_settings(EtcdBackend.timing)
SERVICES = {"ct:1": "n1", "ct:2": "n2"}
PEERS = {"n1": "n2", "n2": "n1"}


class Machines(SimulatedCluster):
    """Machines that hold the store, and have working devices."""

    sim: MachineSimulator

    def __init__(self, sim: MachineSimulator, services: dict[str, str], timing: JSON, within_s: float) -> None:
        self.attach(sim)
        self.sids, self.devices = tuple(services), sim.fence_devices
        self.devices.behaviours = ["works"]
        sim.start_cluster(services, timing=timing)
        self.wait_for_all(within_s)
        self.run(3)

    def wait_for_rejoin(self, within_s: float = 200) -> None:
        self.wait_until(within_s, lambda: not self.sim.find_store_problem() and self.is_running(*self.sids))


class Trio(Machines):
    """A pair, and an empty third machine that can become its witness."""

    def __init__(self, services: dict[str, str] = SERVICES, *, has_devices: bool = True) -> None:
        sim = MachineSimulator(1, nodes=3, timing=TIMING)
        if has_devices:
            sim.require_devices(*PEERS)
        super().__init__(sim, {}, dict(EtcdBackend.timing), 60)
        sim.replace_machine("n3")
        self.run(TIMING.offline_delay_s)
        self.complete(sim.remove_member("n1", "n3"))
        for sid, node in services.items():
            self.configure(sid, Resource(node))
        self.sids = tuple(services)
        self.wait_for_rejoin()
        self.run(3)

    def complete(self, command: OperatorCommand) -> None:
        self.wait_until(200, lambda: not command.process.alive)
        assert command.has_succeeded, command.error

    def add_witness(self) -> None:
        self.complete(self.sim.join("n3", "n1", is_witness=True))
        self.run(5)


class Pair(Machines):
    """Two nodes with etcd's default timing."""

    def __init__(self, services: dict[str, str] = SERVICES, **options: Any) -> None:
        super().__init__(MachineSimulator(1, timing=TIMING, **options), services, dict(EtcdBackend.timing), 30)

    def wait_undisturbed(self, name: str, condition: Callable[[], bool], limit_s: float = 180) -> float:
        """Return the time until the condition holds. Meanwhile no service must stop on this node."""
        node = self.nodes[name]
        running = set(node.running)
        duration_s = self.wait_until(limit_s, lambda: condition() or not running <= node.running)
        assert running <= node.running, self.sim.format_log()
        return duration_s

    def wait_for_failover(self, survivor: str) -> float:
        return self.wait_undisturbed(survivor, lambda: self.nodes[survivor].running >= SERVICES.keys())

    def assert_nothing_moves(self) -> None:
        self.assert_uninterrupted(60)

    def bring_back(self, name: str) -> None:
        self.boot(name)
        self.wait_undisturbed(PEERS[name], lambda: not self.sim.find_store_problem())
        self.wait_undisturbed(PEERS[name], lambda: self.status["nodes"][name] == "online")

    def use_outlets(self) -> None:
        """Use devices whose answer "already off" does not count."""
        self.devices.device = replace(self.devices.device, is_off_credible=False)
