"""Of two services with one device, only the incumbent uses it. The simulator fails if both do."""

from random import Random

import pytest

from hacore.core.documents.document_keys import ADMITTED, HOLDS, RESOURCES
from hacore.core.documents.resources import Resource
from hacore.core.manager import admission
from hacore_lab.sim.interlock_bypass import without_interlock
from tests.simulation.daemons.simulated_cluster import SimulatedCluster, list_seeds, violates
from tests.simulation.tracing import traced_in_long_tests

pytestmark = traced_in_long_tests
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


@pytest.mark.parametrize("node", ["n1", "n2"])
def test_added_service_waits_while_the_incumbent_is_recovered(node: str) -> None:
    cluster = DiskCluster()
    cluster.write(OTHER, "sda", node)
    cluster.assert_devices_stay()
    cluster.kill(cluster.find_master(), "crm")
    cluster.power_off("n1")
    cluster.wait_for(FIRST)
    cluster.request(OWNER, "stopped")
    cluster.wait_for({})
    cluster.assert_devices_stay({})
    cluster.boot("n1")
    cluster.configure(OWNER, None)
    cluster.wait_for({OTHER: "sda"})
    assert "held_back" not in cluster.status


def test_no_room_is_kept_for_a_stopped_service_that_is_held_back() -> None:
    cluster = DiskCluster()
    cluster.write(OTHER, "sdb")
    cluster.stop(OTHER)
    cluster.set_memory(n1=1, n2=2**30, n3=1)
    cluster.write(OTHER, "sda")
    cluster.change(OTHER, memory="800M", priority=5)
    cluster.request(OTHER, "started")
    cluster.configure("ct:low", Resource("n2", memory="800M"))
    cluster.wait_for_running("ct:low")


def test_changed_service_is_recovered_with_its_admitted_configuration() -> None:
    cluster = DiskCluster()
    cluster.write(OTHER, "sdb")
    cluster.wait_for(BOTH)
    cluster.write(OTHER, "sda", restart=True)
    cluster.assert_devices_stay(BOTH)
    cluster.power_off("n2")
    cluster.wait_for(BOTH)


@pytest.mark.parametrize("are_admissions_lost", [False, True])
def test_stopped_service_starts_only_with_its_change(are_admissions_lost: bool) -> None:
    cluster = DiskCluster()
    cluster.write(OTHER, "sdb", state="stopped")
    cluster.wait_for_state(OTHER, "stopped", 20)
    if are_admissions_lost:  # then the running service wins the conflict
        cluster.sim.write(ADMITTED, {})
    cluster.write(OTHER, "sda")
    cluster.assert_devices_stay()
    cluster.write(OTHER, "sdc")
    cluster.wait_for({OWNER: "sda", OTHER: "sdc"})


@pytest.mark.parametrize("stop", ["restart", f"relocate {OWNER} n3", "fence n1"])
def test_service_holds_its_old_device_until_it_has_stopped(stop: str) -> None:
    cluster = DiskCluster()
    cluster.write(OWNER, "sdb")
    cluster.write(OTHER, "sda", "n1")  # its own node does not search for a new service
    cluster.assert_devices_stay()
    if stop == "restart":
        cluster.write(OWNER, "sdb", restart=True)
    else:
        cluster.give_command(stop)
    cluster.wait_for({OWNER: "sdb", OTHER: "sda"})


def test_change_waits_while_it_runs_unmanaged_on_another_node() -> None:
    cluster = DiskCluster()
    cluster.write(OTHER, "sdb")
    cluster.wait_for(BOTH)
    cluster.configure(OWNER, None)
    cluster.write(OTHER, "sda", restart=True)
    cluster.assert_devices_stay(BOTH)
    assert cluster.status["held_back"] == {OTHER: "its new configuration already runs on n1"}
    cluster.crash(OWNER)
    cluster.wait_for({OTHER: "sda"})


def test_service_with_an_invalid_configuration_holds_its_device() -> None:
    cluster = DiskCluster()
    cluster.write(OTHER, "sda", "n1")
    cluster.sim.write(RESOURCES, {**cluster.read(RESOURCES), OWNER: "invalid"})
    cluster.assert_devices_stay()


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


@pytest.mark.thorough
@pytest.mark.parametrize("seed", list_seeds(60, quick=2))
def test_random_writes_during_faults(seed: int) -> None:
    write_at_random(seed)


@pytest.fixture
def admitting_all(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(admission.Holdings, "find_conflict", lambda *_: None)


@pytest.mark.usefixtures("admitting_all")
def test_device_is_used_twice_without_the_rule_and_the_interlock() -> None:
    with violates("SingleOwner"), without_interlock():
        write_at_random(0)


@pytest.mark.usefixtures("admitting_all")
@pytest.mark.parametrize("seed", list_seeds(60, quick=2))
def test_interlock_alone_keeps_a_device_with_one_service(seed: int) -> None:
    write_at_random(seed)


@pytest.mark.usefixtures("admitting_all")
def test_hold_record_follows_its_service_and_passes_on_after_its_stop() -> None:
    cluster = DiskCluster()
    revision = cluster.sim.store[HOLDS].revision
    cluster.write(OTHER, "sda")
    cluster.assert_devices_stay()
    cluster.power_off("n1")
    cluster.wait_for({})
    cluster.wait_for(FIRST)
    assert cluster.sim.store[HOLDS].revision == revision
    cluster.request(OWNER, "stopped")
    cluster.wait_until(600, lambda: cluster.find_devices() == {OTHER: "sda"})
