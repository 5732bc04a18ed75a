"""A part that fails or hangs delays only what must wait for it."""

import pytest

from hacore_lab.sim.part_faults import Operation, Symptom
from tests.simulation.daemons.health_clusters import ADDRESS, GROUP, SERVER, GroupCluster
from tests.simulation.daemons.simulated_cluster import SimulatedCluster

pytestmark = pytest.mark.thorough
SYMPTOMS = pytest.mark.parametrize("symptom", ["fails", "times_out", "hangs"])
SICK = [f"ocf:{number}" for number in range(4)]


@SYMPTOMS
def test_member_without_a_clear_monitor_hides_no_crash(symptom: Symptom) -> None:
    cluster = GroupCluster()
    cluster.inject("n2", GROUP, "monitor", symptom, ADDRESS)
    cluster.run(12)
    cluster.crash(GROUP, SERVER)
    cluster.wait_until(3 * cluster.timing.monitor_s, lambda: SERVER in cluster.services.running_parts("n2", GROUP))
    assert cluster.count("stop") == [0, 0, 1]


@pytest.mark.parametrize("symptom", ["fails", "times_out"])
def test_service_without_a_clear_monitor_can_be_moved(symptom: Symptom) -> None:
    cluster = SimulatedCluster("ocf:1")
    cluster.inject("n1", "ocf:1", "monitor", symptom)
    cluster.move("ocf:1", "n2", 60)


def test_node_whose_agent_has_no_clear_monitor_is_passed_over() -> None:
    cluster = SimulatedCluster("ocf:1")
    cluster.inject("n2", "ocf:1", "monitor", "fails")
    cluster.move("ocf:1", "n2")
    cluster.wait_for_move("ocf:1", "n2", 60)


@pytest.mark.parametrize("is_store_down", [False, True])
@pytest.mark.parametrize("operation", ["monitor", "start", "stop"])
def test_sick_services_leave_a_worker_for_a_healthy_one(operation: Operation, is_store_down: bool) -> None:
    cluster = SimulatedCluster("ct:healthy")
    cluster.add(*SICK, within_s=60)
    cluster.run(cluster.timing.monitor_s)
    for sid in SICK:
        cluster.inject("n1", sid, operation, "hangs")
        cluster.crash(sid)
    cluster.run(3 * cluster.timing.monitor_s)
    if is_store_down:
        cluster.lose_store()
    cluster.crash("ct:healthy")
    cluster.wait_for_node("ct:healthy", "n1", 3 * cluster.timing.monitor_s)
