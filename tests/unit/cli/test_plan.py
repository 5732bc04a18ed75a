"""hacore plan."""

import json

import pytest

from hacore.core.documents.schema import RESOURCES, RULES, STATUS
from tests.unit.cli.fake_cluster import FakeCluster, resource


@pytest.fixture
def two_service_cluster(cluster: FakeCluster) -> FakeCluster:
    cluster.put(RESOURCES, {"proc:a": resource("node1", "started"), "proc:b": resource("node2", "started")})
    return cluster


@pytest.mark.parametrize("words", ["plan node-down node1", "node drain node1 --dry-run", "move proc:a node3 --dry-run"])
def test_plan_changes_nothing(two_service_cluster: FakeCluster, words: str) -> None:
    before = two_service_cluster.snapshot()
    two_service_cluster.run_ok(*words.split())
    assert two_service_cluster.snapshot() == before


def test_both_an_outdated_replica_and_a_failed_check_are_named(cluster: FakeCluster) -> None:
    sid, nodes = "drbd:r0", ("node1", "node2", "node3")
    record = {"state": "started", "node": "node1", "request_id": "1", "running": True}
    cluster.put(RESOURCES, {sid: {"node": "node1", "state": "started"}})
    cluster.put(STATUS, {"nodes": dict.fromkeys(nodes, "online"), "services": {sid: record}, "replicas": {sid: [sid]}})
    cluster.put(RULES, {"uplink": {"type": "node-check", "resources": [sid], "check": {"command": "true"}}})
    cluster.put(f"replica/record/{sid}", {"current": ["node1", "node3"]})
    for node, state in zip(nodes, ("passing", "passing", "failing"), strict=True):
        cluster.put(f"checks/{node}", {"uplink": {"state": state, "reason": "exit code 1"}})
    reasons = json.loads(cluster.run("plan", "node-down", "node1", "--json").stdout)["reasons"][sid]
    assert "replica" in reasons
    assert "uplink" in reasons
