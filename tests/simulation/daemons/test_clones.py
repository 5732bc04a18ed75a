"""Clones in simulated clusters. A clone that registers raises ViolationError."""

from collections.abc import Callable

import pytest

from hacore.core.documents.registration import find_refused_machines, machine_of
from hacore_lab.sim.faults.fault_injection import FaultRun
from tests.simulation.daemons.simulated_cluster import SimulatedCluster, violates
from tests.simulation.tracing import traced_in_long_tests

pytestmark = traced_in_long_tests


def disarm(cluster: SimulatedCluster) -> None:
    cluster.give_command("disarm-ha freeze")
    cluster.wait_until(30, lambda: not any(node.armed for node in cluster.nodes.values()))


def cut_off_while_frozen(cluster: SimulatedCluster) -> None:
    disarm(cluster)
    cluster.cut("n1")


def lose_power(cluster: SimulatedCluster) -> None:
    for name in cluster.nodes:
        cluster.reset(name)


def lose_power_while_frozen(cluster: SimulatedCluster) -> None:
    disarm(cluster)
    lose_power(cluster)
    cluster.give_command("arm-ha")


SILENCES: dict[str, Callable[[SimulatedCluster], None]] = {
    "frozen": cut_off_while_frozen,
    "lease extended": lambda cluster: cluster.lose_store("n1"),
    "off": lambda cluster: cluster.power_off("n1"),
}
REBOOTS: dict[str, Callable[[SimulatedCluster], None]] = {
    "orderly": lambda cluster: cluster.shut_down("n1", "reboot"),
    "watchdog": lambda cluster: cluster.pause("n1", "lrm", 60),
    "total power loss": lose_power,
    "frozen": lose_power_while_frozen,
}


@pytest.mark.thorough
@pytest.mark.parametrize("silence", SILENCES)
def test_clone_of_a_silent_node_is_refused(silence: str) -> None:
    cluster = SimulatedCluster()
    SILENCES[silence](cluster)
    cluster.sim.clones.boot_clone(cluster.nodes["n1"], 40)
    cluster.run(40)
    assert len(find_refused_machines(cluster.snapshot, "n1", cluster.sim.now)) == 1
    assert find_refused_machines(cluster.snapshot, "n1", cluster.sim.now + 3600) == []


@pytest.mark.thorough
@pytest.mark.parametrize("reboot", REBOOTS)
def test_rebooted_machine_rejoins_and_its_clone_does_not(reboot: str) -> None:
    """The clones have the hardware ids of their originals, but have seen these run."""
    cluster = SimulatedCluster()
    for node in cluster.nodes.values():
        cluster.sim.clones.boot_clone(node, 600, shares_hardware_ids=True)
    cluster.run(6)
    REBOOTS[reboot](cluster)
    cluster.wait_until(60, lambda: cluster.nodes["n1"].boot_number == 2 and cluster.nodes["n1"].daemons)
    cluster.wait_for_all(60)
    machine = machine_of(cluster.snapshot, "n1")
    assert machine
    assert machine.instance == "n1.2/1"


def test_clone_with_the_same_hardware_ids_replaces_a_silent_node() -> None:
    """The assumption is violated. The clone must still wait for the lifetime of the lock."""
    cluster = SimulatedCluster()
    cut_off_while_frozen(cluster)
    cluster.sim.clones.boot_clone(cluster.nodes["n1"], 60, shares_hardware_ids=True)
    cluster.run(cluster.timing.lock_ttl_s)
    with violates("a clone runs as n1"):
        cluster.run(30)


@pytest.mark.slow
def test_long_runs_have_clones() -> None:
    run = FaultRun(1, duration_s=8000)
    run.run()
    assert any("clone" in fault.text for fault in run.injector.faults)
