"""A part that fails or hangs delays only what must wait for it."""

import pytest

from hacore.core.documents.schema import Resource
from hacore_lab.sim.part_faults import ANY, Operation, Symptom
from tests.simulation.daemons.simulated_cluster import SimulatedCluster
from tests.simulation.daemons.test_group_members import ADDRESS, SERVER, GroupCluster
from tests.simulation.daemons.test_health import GROUP

pytestmark = pytest.mark.thorough
SYMPTOMS = pytest.mark.parametrize("symptom", ["fails", "times_out", "hangs"])
SICK = [f"ocf:{number}" for number in range(4)]


@SYMPTOMS
def test_member_without_a_clear_monitor_hides_no_crash(symptom: Symptom) -> None:
    cluster = GroupCluster()
    sim, services = cluster.sim, cluster.sim.services
    services.faults.operations["n2", GROUP, ADDRESS, "monitor"] = symptom
    sim.run(12)
    services.crash("n2", GROUP, SERVER)
    cluster.wait_until(3 * sim.timing.monitor_s, lambda: SERVER in services.running_parts("n2", GROUP))
    assert cluster.count("stop") == [0, 0, 1]


@pytest.mark.parametrize("symptom", ["fails", "times_out"])
def test_service_without_a_clear_monitor_can_be_moved(symptom: Symptom) -> None:
    cluster = SimulatedCluster("ocf:1")
    cluster.sim.services.faults.operations["n1", "ocf:1", ANY, "monitor"] = symptom
    cluster.operator.give_command("relocate ocf:1 n2")
    cluster.wait_until(60, lambda: cluster.operator.find_nodes("ocf:1") == ["n2"])


def test_node_whose_agent_has_no_clear_monitor_is_passed_over() -> None:
    cluster = SimulatedCluster("ocf:1")
    cluster.sim.services.faults.operations["n2", "ocf:1", ANY, "monitor"] = "fails"
    cluster.operator.give_command("relocate ocf:1 n2")
    cluster.wait_until(30, lambda: cluster.operator.find_nodes("ocf:1") == ["n2"])
    cluster.wait_until(60, lambda: cluster.operator.find_nodes("ocf:1") in (["n1"], ["n3"]))


@pytest.mark.parametrize("is_store_down", [False, True])
@pytest.mark.parametrize("operation", ["monitor", "start", "stop"])
def test_sick_services_leave_a_worker_for_a_healthy_one(operation: Operation, is_store_down: bool) -> None:
    cluster = SimulatedCluster("ct:healthy")
    sim, services = cluster.sim, cluster.sim.services
    for sid in SICK:
        cluster.operator.configure(sid, Resource("n1"))
    cluster.wait_until(60, lambda: cluster.operator.is_running(*SICK))
    sim.run(sim.timing.monitor_s)
    for sid in SICK:
        services.faults.operations["n1", sid, ANY, operation] = "hangs"
        services.crash("n1", sid, sid)
    sim.run(3 * sim.timing.monitor_s)
    if is_store_down:
        for node in sim.nodes.values():
            node.store_fails = True
    services.crash("n1", "ct:healthy", "ct:healthy")
    cluster.wait_until(3 * sim.timing.monitor_s, lambda: cluster.operator.find_nodes("ct:healthy") == ["n1"])
