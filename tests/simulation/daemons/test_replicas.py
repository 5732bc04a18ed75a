"""Simulated clusters place a service only where its replicated data is current."""

import pytest

from hacore.core.documents.replica_records import record_key
from hacore.core.documents.resources import Resource
from hacore.core.protocol.requests import JSON
from tests.simulation.daemons.simulated_cluster import SimulatedCluster, prefer, together
from tests.simulation.tracing import traced_in_long_tests

pytestmark = traced_in_long_tests
SID, OTHER, NAME = "disk:db", "ct:1", "mirror:r0"
FAILOVER_S = 120.0


class Cluster(SimulatedCluster):
    """The service runs on n1. Its replicas are on n1 and n3, and without them it would prefer n2."""

    def __init__(self, current: JSON, nodes: int = 3) -> None:
        super().__init__(OTHER, nodes=nodes)
        self.configure(SID, Resource("n1", config={"device": NAME}))
        self.wait_for_service("n1")
        if current:
            self.record(current)

    def record(self, current: JSON) -> None:
        self.sim.write(record_key(NAME), {"current": current})

    def wait_for_service(self, node: str) -> None:
        self.wait_for_start(SID, node, FAILOVER_S)

    def assert_record_stays(self, node: str, state: str) -> None:
        record = self.read_record(SID)
        assert (record["node"], record["state"]) == (node, state)
        self.assert_never(20, lambda: self.read_record(SID)["request_id"] != record["request_id"])


@pytest.mark.parametrize(("current", "target"), [(None, "n2"), (["n1", "n3"], "n3")])
def test_recovery_goes_straight_to_a_current_replica(current: list[str] | None, target: str) -> None:
    cluster = Cluster(current)
    cluster.configure(OTHER, None)
    cluster.power_off("n1")
    cluster.wait_until(FAILOVER_S, lambda: cluster.read_record(SID)["node"] != "n1")
    assert cluster.read_record(SID)["node"] == target
    cluster.wait_for_service(target)


@pytest.mark.parametrize(("nodes", "node"), [(3, "n1"), (3, "n3"), (2, "n2")])
def test_recovery_waits_until_the_node_returns_or_the_loss_is_accepted(nodes: int, node: str) -> None:
    cluster = Cluster(["n1"], nodes)
    cluster.power_off("n1")
    cluster.wait_for_state(SID, "recovery", FAILOVER_S)
    cluster.assert_record_stays("n1", "recovery")
    if node == "n1":
        cluster.boot("n1")
    else:
        cluster.record([node])
    cluster.wait_for_service(node)


def test_maintenance_and_failback_wait_for_the_resynchronisation() -> None:
    cluster = Cluster(["n1"])
    cluster.give_command("enable-node-maintenance n1")
    cluster.assert_record_stays("n1", "started")
    cluster.record(["n1", "n3"])
    cluster.wait_for_service("n3")
    cluster.record(["n3"])
    cluster.give_command("disable-node-maintenance n1")
    cluster.assert_record_stays("n3", "started")
    cluster.record(["n1", "n3"])
    cluster.wait_for_service("n1")


@pytest.mark.parametrize("current", [["n3"], "damaged"])
def test_running_service_is_left_alone(current: JSON) -> None:
    cluster = Cluster(current)
    cluster.set_rules(home=prefer(SID, "n2"))
    cluster.give_command(f"relocate {SID} n2")
    cluster.assert_record_stays("n1", "started")
    assert NAME in cluster.read_refusals()[-1]


def test_stopped_service_leaves_an_outdated_node_when_it_starts() -> None:
    cluster = Cluster(None)
    cluster.stop(SID, FAILOVER_S)
    cluster.record(["n3"])
    cluster.request(SID, "started")
    cluster.wait_until(FAILOVER_S, lambda: cluster.find_nodes(SID))
    assert cluster.find_nodes(SID) == ["n3"]


def test_companion_is_recovered_where_the_data_is() -> None:
    cluster = Cluster(["n1", "n3"])
    cluster.set_rules(pair=together(OTHER, SID))
    cluster.power_off("n1")
    cluster.wait_until(FAILOVER_S, lambda: cluster.read_record(OTHER)["node"] != "n1")
    assert cluster.read_record(OTHER)["node"] == "n3"
