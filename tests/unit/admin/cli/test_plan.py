"""hacore plan."""

from hacore.core.documents.document_keys import RESOURCES, RULES
from tests.unit.admin.cli.fake_cluster import NODES, ONLINE, FakeCluster, make_record, make_stored_rule


def test_both_an_outdated_replica_and_a_failed_check_are_named(cluster: FakeCluster) -> None:
    sid = "drbd:r0"
    cluster.put(RESOURCES, {sid: {"node": "node1", "state": "started"}})
    cluster.put_record(sid, make_record("started", running=True), nodes=ONLINE, replicas={sid: [sid]})
    cluster.put(RULES, {"uplink": make_stored_rule("node-check", sid, check={"command": "true"})})
    cluster.put(f"replica/record/{sid}", {"current": ["node1", "node3"]})
    for node, state in zip(NODES, ("passing", "passing", "failing"), strict=True):
        cluster.put(f"checks/{node}", {"uplink": {"state": state, "reason": "exit code 1"}})
    reasons = cluster.read_json("plan node-down node1")["reasons"][sid]
    assert "replica" in reasons
    assert "uplink" in reasons
