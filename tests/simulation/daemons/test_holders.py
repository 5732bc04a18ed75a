"""A guest that was moved without hacore is followed. On a lost node, it waits until that node is verified to be off."""

import pytest

from hacore.core.documents.schema import SETTINGS, Resource
from hacore.core.evidence import verdicts
from hacore.core.protocol.durations import Timing
from hacore.core.protocol.properties import SINGLE_OWNER
from hacore_lab.sim.faults.fault_injection import FaultRun
from hacore_lab.sim.node_links import fencing_setting
from hacore_lab.sim.state_checker import ViolationError
from tests.simulation.daemons.simulated_cluster import ALL_PROPERTIES, SimulatedCluster
from tests.simulation.tracing import traced_in_long_tests

pytestmark = traced_in_long_tests
SID = "guest:1"


def move_by_hand(cluster: SimulatedCluster, target: str) -> None:
    cluster.sim.run(5)
    cluster.sim.nodes["n1"].running.discard(SID)
    cluster.sim.services.owners[SID] = target


def move_to_n3(cluster: SimulatedCluster) -> None:
    move_by_hand(cluster, "n3")
    cluster.wait_until(30, lambda: cluster.operator.service_state(SID) == "new")


def test_guest_is_followed_and_not_taken_back(monkeypatch: pytest.MonkeyPatch) -> None:
    def migrate_to_n2() -> None:
        cluster = SimulatedCluster(SID, "ct:2")
        move_by_hand(cluster, "n2")
        cluster.sim.nodes["n2"].running.add(SID)
        cluster.sim.run(30)
        assert cluster.operator.is_running(SID)
        assert cluster.operator.find_nodes(SID) == ["n2"]

    migrate_to_n2()
    monkeypatch.setattr(verdicts, "find_holder", lambda *_: "")
    with pytest.raises(ViolationError, match="SingleOwner"):
        migrate_to_n2()


@pytest.mark.thorough
@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(1, 50))])
def test_guests_are_released_whenever_hacore_moves_them(seed: int) -> None:
    FaultRun(seed, {SID: "n1", "guest:2": "n2"}).run()


def test_only_a_confirmation_after_the_move_counts() -> None:
    cluster = SimulatedCluster(SID)
    cluster.sim.power_off("n3", "power")
    cluster.sim.run(20)
    cluster.operator.confirm_off("n3")
    move_to_n3(cluster)
    cluster.assert_never(40, lambda: cluster.operator.service_state(SID) != "new")
    cluster.operator.confirm_off("n3")
    cluster.wait_until(10, lambda: cluster.operator.is_running(SID))


def test_fencing_device_replaces_the_confirmation() -> None:
    cluster = SimulatedCluster(SID, timing=Timing(reboot_s=30))
    cluster.sim.write(SETTINGS, {"fencing": fencing_setting(cluster.sim.nodes)})
    cluster.sim.cut("n3")
    move_to_n3(cluster)
    cluster.wait_until(600, lambda: cluster.operator.is_running(SID))
    assert not cluster.sim.nodes["n3"].powered


def hand_mastership_to(cluster: SimulatedCluster, name: str) -> None:
    """Pause the other CRMs until this one is master. They keep their memory."""
    pause_s = 2 * cluster.sim.timing.lock_ttl_s
    for other, node in cluster.sim.nodes.items():
        if other != name and node.powered:
            cluster.sim.pause(cluster.get_daemon(other, "crm"), pause_s)
    cluster.sim.run(pause_s + 5)
    assert cluster.operator.find_master() == name


def test_confirmation_does_not_count_after_another_master_has_followed() -> None:
    cluster = SimulatedCluster(SID)
    cluster.sim.checker.disabled_properties = ALL_PROPERTIES - {SINGLE_OWNER}
    cluster.sim.power_off("n3", "power")
    hand_mastership_to(cluster, "n1")
    cluster.operator.confirm_off("n3")
    cluster.sim.run(5)
    hand_mastership_to(cluster, "n2")
    cluster.sim.boot("n3")  # without services, its LRM does not write its lock
    cluster.sim.run(20)
    cluster.sim.cut("n3")
    move_to_n3(cluster)
    cluster.sim.nodes["n3"].running.add(SID)
    hand_mastership_to(cluster, "n1")
    cluster.assert_never(40, lambda: cluster.operator.service_state(SID) != "new")


def test_guest_recovered_to_its_unknown_holder_runs_twice() -> None:
    """A known limit: the holder's free lock counts as fencing, although its LRM has never guarded the guest."""
    cluster = SimulatedCluster(SID, "ct:2")
    cluster.sim.checker.disabled_properties = ALL_PROPERTIES - {SINGLE_OWNER}
    move_by_hand(cluster, "n3")
    cluster.sim.nodes["n3"].running.add(SID)
    cluster.sim.power_off("n1", "power")

    def cut_holder(_: object) -> None:
        cluster.sim.boot("n1")
        cluster.sim.cut("n3")

    cluster.on_row("n3/lrm", "lrm.wait.needed", cut_holder)
    with pytest.raises(ViolationError, match="SingleOwner"):
        cluster.sim.run(120)


def test_repeated_live_move_is_completed_although_the_node_was_edited() -> None:
    """A refusal would lead to the state error, whose way out forgets that the guest may run on the target."""
    cluster = SimulatedCluster("vm:1", "ct:2")
    cluster.operator.give_command("migrate vm:1 n2")
    cluster.wait_until(20, lambda: cluster.operator.find_nodes("vm:1") == ["n2"])
    cluster.sim.kill(cluster.get_daemon("n1", "lrm"))
    cluster.operator.configure("vm:1", Resource("n3"))
    cluster.wait_until(30, lambda: cluster.operator.is_running("vm:1"))
    assert cluster.operator.find_nodes("vm:1") == ["n2"]
