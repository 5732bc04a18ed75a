"""Clones in simulated clusters. A clone that registers raises ViolationError."""

from collections.abc import Callable

import pytest

from hacore.core.manager.node_lifecycle import find_refused_machines, machine_of
from hacore_lab.sim.faults.fault_injection import FaultRun
from hacore_lab.sim.state_checker import ViolationError
from tests.simulation.daemons.simulated_cluster import SIDS, SimulatedCluster
from tests.simulation.tracing import traced_in_long_tests

pytestmark = traced_in_long_tests


def disarm(cluster: SimulatedCluster) -> None:
    cluster.operator.give_command("disarm-ha freeze")
    cluster.wait_until(30, lambda: not any(node.armed for node in cluster.sim.nodes.values()))


def cut_off_while_frozen(cluster: SimulatedCluster) -> None:
    disarm(cluster)
    cluster.sim.cut("n1")


def lose_power(cluster: SimulatedCluster) -> None:
    for name in cluster.sim.nodes:
        cluster.sim.power_off(name, "power")
        cluster.sim.boot(name)


def lose_power_while_frozen(cluster: SimulatedCluster) -> None:
    disarm(cluster)
    lose_power(cluster)
    cluster.operator.give_command("arm-ha")


SILENCES: dict[str, Callable[[SimulatedCluster], None]] = {
    "frozen": cut_off_while_frozen,
    "lease extended": lambda cluster: setattr(cluster.sim.nodes["n1"], "store_fails", True),
    "off": lambda cluster: cluster.sim.power_off("n1", "power"),
}
REBOOTS: dict[str, Callable[[SimulatedCluster], None]] = {
    "orderly": lambda cluster: cluster.sim.shut_down("n1", "reboot"),
    "watchdog": lambda cluster: cluster.sim.pause(cluster.get_daemon("n1", "lrm"), 60),
    "total power loss": lose_power,
    "frozen": lose_power_while_frozen,
}


@pytest.mark.thorough
@pytest.mark.parametrize("silence", SILENCES)
def test_clone_of_a_silent_node_is_refused(silence: str) -> None:
    cluster = SimulatedCluster()
    sim = cluster.sim
    SILENCES[silence](cluster)
    sim.clones.boot_clone(sim.nodes["n1"], 40)
    sim.run(40)
    assert len(find_refused_machines(sim.store.read(("",)), "n1", sim.now)) == 1
    assert find_refused_machines(sim.store.read(("",)), "n1", sim.now + 3600) == []


@pytest.mark.thorough
@pytest.mark.parametrize("reboot", REBOOTS)
def test_rebooted_machine_rejoins_and_its_clone_does_not(reboot: str) -> None:
    """The clones have the hardware ids of their originals, but have seen these run."""
    cluster = SimulatedCluster()
    sim = cluster.sim
    for node in sim.nodes.values():
        sim.clones.boot_clone(node, 600, shares_hardware_ids=True)
    sim.run(6)
    REBOOTS[reboot](cluster)
    cluster.wait_until(60, lambda: sim.nodes["n1"].boot_number == 2 and bool(sim.nodes["n1"].daemons))
    cluster.wait_until(60, lambda: cluster.operator.is_running(*SIDS))
    machine = machine_of(sim.store.read(("",)), "n1")
    assert machine
    assert machine.instance == "n1.2/1"


def test_clone_with_the_same_hardware_ids_replaces_a_silent_node() -> None:
    """The assumption is violated. The clone must still wait for the lifetime of the lock."""
    cluster = SimulatedCluster()
    sim = cluster.sim
    cut_off_while_frozen(cluster)
    sim.clones.boot_clone(sim.nodes["n1"], 60, shares_hardware_ids=True)
    sim.run(sim.timing.lock_ttl_s)
    with pytest.raises(ViolationError, match="a clone runs as n1"):
        sim.run(30)


@pytest.mark.slow
def test_long_runs_have_clones() -> None:
    run = FaultRun(1, duration_s=8000)
    run.run()
    assert any("clone" in fault.text for fault in run.injector.faults)
