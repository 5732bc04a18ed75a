"""``hacore node add`` and ``hacore node remove``."""

import pytest

from hacore.core.documents.schema import MEMBERS, RESOURCES, STATUS
from hacore.core.protocol.locks import Lock, agent_lock_key
from tests.unit.admin.cli.fake_cluster import NODES, FakeCluster, make_record, make_stored_rule, resource

REMOVAL_OBSTACLES = {
    "configured": (RESOURCES, {"proc:web": resource("node1", "stopped")}),
    "move target": (
        STATUS,
        {"services": {"proc:web": make_record("relocate", "node2", target="node1")}},
    ),
    "lock held": (agent_lock_key("node1"), Lock("node1", 1, 0, 9.0).to_document()),
    "online": (STATUS, {"nodes": {"node1": "online"}}),
}


@pytest.mark.parametrize("obstacle", REMOVAL_OBSTACLES)
def test_node_in_use_cannot_be_removed(cluster: FakeCluster, obstacle: str) -> None:
    cluster.put(*REMOVAL_OBSTACLES[obstacle])
    assert cluster.run_refused("node remove node1")


def test_removal_that_would_switch_off_a_rule_is_refused(cluster: FakeCluster) -> None:
    spread = make_stored_rule("resource-affinity", "proc:a", "proc:b", "proc:c", affinity="negative")
    cluster.put("rules", {"spread": spread})
    assert "would switch off rule spread" in cluster.run_refused("node remove node3")
    assert cluster.value(MEMBERS) == NODES
    cluster.run_ok("node add node4")
    cluster.run_ok("node remove node3")
