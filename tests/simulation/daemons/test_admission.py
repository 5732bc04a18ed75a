"""Of two services with one device, only the incumbent uses it. The simulator fails if both do."""

import pytest

from hacore.core.documents.document_keys import ADMITTED, RESOURCES
from hacore.core.documents.resources import Resource
from tests.simulation.daemons.disk_cluster import BOTH, FIRST, OTHER, OWNER, DiskCluster, write_at_random
from tests.simulation.daemons.simulated_cluster import list_seeds
from tests.simulation.tracing import traced_in_long_tests

pytestmark = traced_in_long_tests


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


@pytest.mark.thorough
@pytest.mark.parametrize("seed", list_seeds(60, quick=2))
def test_random_writes_during_faults(seed: int) -> None:
    write_at_random(seed)
