"""A simulated cluster whose services use devices. The simulator fails if two use the same one."""

from random import Random

from hacore.core.documents.resources import Resource
from tests.simulation.daemons.simulated_cluster import SimulatedCluster

OWNER, OTHER = "disk:owner", "disk:newcomer"
"""The newcomer's id sorts first."""
FIRST, BOTH = {OWNER: "sda"}, {OWNER: "sda", OTHER: "sdb"}


class DiskCluster(SimulatedCluster):
    """A cluster in which OWNER runs on n1 with the device sda."""

    def __init__(self, seed: int = 1) -> None:
        super().__init__("ct:1", seed=seed)
        self.write(OWNER, "sda", "n1")
        self.wait_for(FIRST)

    def write(self, sid: str, device: str, node: str = "n2", state: str = "started", *, restart: bool = False) -> None:
        old = self.resources.get(sid, Resource(node))
        version = old.version + restart
        resource = Resource(old.node, state, config={"device": device}, version=version, restart_version=version)
        self.configure(sid, resource)

    def find_devices(self) -> dict[str, str]:
        nodes = self.nodes.values()
        return {sid: node.instances[sid] for node in nodes for sid in node.running if sid.startswith("disk:")}

    def wait_for(self, devices: dict[str, str]) -> None:
        self.wait_until(60, lambda: self.find_devices() == devices)

    def assert_devices_stay(self, devices: dict[str, str] = FIRST) -> None:
        self.assert_never(15, lambda: self.find_devices() != devices)


def write_at_random(seed: int) -> None:
    cluster, random = DiskCluster(seed), Random(seed)
    for _ in range(30):
        sid, node = f"disk:{random.randrange(3)}", random.choice(["n1", "n2", "n3"])
        state = random.choice(["started", "started", "stopped"])
        cluster.write(sid, f"sd{random.choice('abcde')}", node, state, restart=random.random() < 0.5)
        match random.randrange(8):
            case 0:
                cluster.cut_briefly(random.uniform(1, 15), node)
            case 1 | 2 if daemon := cluster.nodes[node].daemons.get(random.choice(["crm", "lrm"])):
                cluster.sim.pause(daemon, random.uniform(0, 10))
            case 3:
                cluster.give_command(f"relocate {sid} {node}")
        cluster.run(random.expovariate(0.5))
