"""A plain reboot in a new cluster, with the default timing, on machines that hold the store."""

from collections.abc import Callable

import pytest

from hacore.core.documents.document_keys import SETTINGS
from hacore.core.documents.rules import CheckOfNode, NodeCheck, StartOrder
from hacore.core.documents.settings_document import NEW_CLUSTER_SETTINGS
from hacore.core.protocol.worker_requests import Start, Stop
from hacore.node.config.store_backends import EtcdBackend
from hacore_lab.sim.members.machine_simulator import MachineSimulator
from tests.simulation.daemons.simulated_cluster import pin
from tests.simulation.daemons.simulated_machines import SERVICES, TIMING, Machines
from tests.simulation.tracing import traced_in_long_tests

pytestmark = [traced_in_long_tests, pytest.mark.thorough]
DB, WEB = SERVICES
APP = "ct:3"


class NewCluster(Machines):
    """The database is on n1, and the web server on n2."""

    def __init__(self, nodes: int = 3) -> None:
        super().__init__(MachineSimulator(1, nodes=nodes, timing=TIMING), SERVICES, dict(EtcdBackend.timing), 60)
        self.sim.boot_s = 40
        self.set_settings(**self.read(SETTINGS), **NEW_CLUSTER_SETTINGS)
        self.run(3)
        self.record_calls(Start | Stop)

    def assert_no_harm(self) -> None:
        assert not self.list_events("services_killed", "reset_needed")


def pin_database(cluster: NewCluster) -> None:
    cluster.set_rules(home=pin(DB, "n1"))


def fail_checks_elsewhere(cluster: NewCluster) -> None:
    cluster.set_rules(gateway=NodeCheck([DB], CheckOfNode("ping", interval_s=1)))
    cluster.services.check_outcomes.update({(node, "gateway"): "failed" for node in ("n2", "n3")})


def drain_others(cluster: NewCluster) -> None:
    for node in ("n2", "n3"):
        cluster.give(f"enable-node-maintenance {node}")


def stop_deciding(cluster: NewCluster) -> None:
    for node in cluster.nodes:
        cluster.pause(node, "crm", 60)


@pytest.mark.parametrize("nodes", [2, 3])
@pytest.mark.parametrize("how", ["reboot", "shutdown"])
def test_service_runs_elsewhere_before_its_machine_is_off(nodes: int, how: str) -> None:
    cluster = NewCluster(nodes)
    cluster.shut_down("n1", how)
    cluster.wait_for_power_off("n1")
    assert cluster.is_running_elsewhere(DB, "n1")
    assert not cluster.list_calls(Stop, WEB)
    cluster.run(cluster.sim.boot_s - 1)
    cluster.boot("n1")
    cluster.wait_for_start(DB, "n1", 120)
    assert not cluster.list_events("fence_started")


@pytest.mark.parametrize(
    "obstruct", [pin_database, fail_checks_elsewhere, drain_others, stop_deciding, NewCluster.lose_store]
)
def test_service_that_cannot_move_is_stopped_without_a_long_wait(obstruct: Callable[[NewCluster], None]) -> None:
    cluster = NewCluster()
    obstruct(cluster)
    cluster.run(5)
    cluster.shut_down("n1", "reboot")
    cluster.wait_until(TIMING.lock_ttl_s, lambda: cluster.list_nodes(Stop, DB) == ["n1"])
    assert not cluster.list_calls(Start, DB)


def test_pinned_service_does_not_keep_the_others_from_moving() -> None:
    cluster = NewCluster()
    cluster.add(APP)
    pin_database(cluster)
    cluster.shut_down("n1", "reboot")
    cluster.wait_for_power_off("n1", TIMING.lock_ttl_s + TIMING.isolation_s)
    assert cluster.is_running_elsewhere(APP, "n1")
    cluster.wait_for_start(DB, "n1", 120)
    cluster.assert_no_harm()


def reboot_all(nodes: int, gap_s: float) -> NewCluster:
    """Return a cluster whose machines have all gone down for a reboot, one after the other."""
    cluster = NewCluster(nodes)
    for name in cluster.nodes:
        cluster.shut_down(name, "reboot")
        cluster.run(gap_s)
    cluster.wait_until(TIMING.lock_ttl_s, lambda: not any(node.powered for node in cluster.nodes.values()))
    return cluster


@pytest.mark.parametrize("nodes", [2, 3])
@pytest.mark.parametrize("gap_s", [0, 0.5, 1.2])
def test_no_service_moves_if_all_machines_reboot_at_once(nodes: int, gap_s: float) -> None:
    cluster = reboot_all(nodes, gap_s)
    cluster.wait_for_rejoin()
    for sid, node in SERVICES.items():
        assert cluster.list_nodes(Start | Stop, sid) == [node, node]
    cluster.assert_no_harm()


@pytest.mark.parametrize("nodes", [2, 3])
@pytest.mark.parametrize("gap_s", [3.5, 6])
def test_services_return_after_reboots_that_overlap(nodes: int, gap_s: float) -> None:
    cluster = reboot_all(nodes, gap_s)
    assert "n1" not in cluster.list_nodes(Start, *SERVICES)
    cluster.wait_for_rejoin()
    cluster.assert_no_harm()


def test_moves_stop_services_in_the_reverse_of_their_start_order() -> None:
    cluster = NewCluster()
    cluster.set_rules(order=StartOrder([APP], [DB]))
    cluster.add(APP)
    cluster.run(3)
    cluster.services.hanging.add(APP)
    cluster.shut_down("n1", "reboot")
    cluster.wait_for_end(DB, 90)
    assert "n1" not in cluster.find_nodes(APP)


def test_update_of_hacore_moves_nothing() -> None:
    cluster = NewCluster()
    cluster.update_lrm("n1")
    cluster.wait_for_state(DB, "freeze")
    cluster.wait_for_state(DB, "started")
    cluster.assert_uninterrupted(20)
    assert not cluster.calls
