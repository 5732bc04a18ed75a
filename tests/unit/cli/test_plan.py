"""hacore plan."""

import json

from hacore.core.documents.schema import RESOURCES, RULES, STATUS
from tests.unit.cli.fake_cluster import NODES, FakeCluster


def test_both_an_outdated_replica_and_a_failed_check_are_named(cluster: FakeCluster) -> None:
    sid = "drbd:r0"
    record = {"state": "started", "node": "node1", "request_id": "1", "running": True}
    cluster.put(RESOURCES, {sid: {"node": "node1", "state": "started"}})
    cluster.put(STATUS, {"nodes": dict.fromkeys(NODES, "online"), "services": {sid: record}, "replicas": {sid: [sid]}})
    cluster.put(RULES, {"uplink": {"type": "node-check", "resources": [sid], "check": {"command": "true"}}})
    cluster.put(f"replica/record/{sid}", {"current": ["node1", "node3"]})
    for node, state in zip(NODES, ("passing", "passing", "failing"), strict=True):
        cluster.put(f"checks/{node}", {"uplink": {"state": state, "reason": "exit code 1"}})
    reasons = json.loads(cluster.run("plan node-down node1 --json").stdout)["reasons"][sid]
    assert "replica" in reasons
    assert "uplink" in reasons
