"""A service or a node that gets the name of a removed one inherits none of its reports."""

import pytest

from hacore.core.documents.document_keys import MEMBERS, lrm_key
from hacore.core.documents.resources import Resource
from tests.simulation.daemons.simulated_cluster import SimulatedCluster

WEB = "ct:web"


def crash_once(cluster: SimulatedCluster) -> str:
    """Let the service crash, which must count as its first exit, and return its node."""
    cluster.run(10)
    assert cluster.show(WEB).exits == 0
    cluster.crash(WEB)
    cluster.run(30)
    assert cluster.show(WEB).exits == 1
    return cluster.show(WEB).node


@pytest.mark.parametrize("old_node", ["used again", "idle", "off"])
def test_service_inherits_no_exits(old_node: str) -> None:
    cluster = SimulatedCluster("ct:other", WEB)
    node = crash_once(cluster)
    cluster.stop(WEB)
    if old_node == "off":
        cluster.power_off(node)
        cluster.run(60)
    cluster.configure(WEB, None)
    cluster.run(10)
    cluster.configure(WEB, Resource(node if old_node == "used again" else "n1"))
    cluster.wait_for_running(WEB)
    if old_node == "off":
        assert cluster.show(WEB).exits == 0
        cluster.boot(node)
        cluster.run(60)
    crash_once(cluster)


def test_node_inherits_no_exits() -> None:
    cluster = SimulatedCluster("ct:other", WEB)
    node = crash_once(cluster)
    nodes = cluster.read(MEMBERS)
    cluster.power_off(node)
    cluster.wait_for_recovery(WEB, node, 90)
    report = cluster.read(lrm_key(node))
    cluster.sim.write(MEMBERS, [other for other in nodes if other != node])
    cluster.run(10)
    cluster.sim.write(MEMBERS, nodes)
    cluster.run(10)
    assert cluster.show(WEB).exits == 0
    assert cluster.read(lrm_key(node)) == report
