"""`why NODE` explains an absence, unless the master has merely noticed an earlier reset late."""

import pytest

from hacore.admin.explain.incidents import START_DELAY_S, explain_node_past
from hacore.node.history.cluster_history import ClusterHistory, Entry

BOOT_S = 100.0


@pytest.mark.parametrize(("return_s", "is_absence"), [(BOOT_S + 2, False), (BOOT_S + 2 * START_DELAY_S, True)])
def test_absence_that_ends_with_the_boot_before_it_is_no_new_incident(return_s: float, is_absence: bool) -> None:
    entries = [
        Entry(BOOT_S, "node2", "node_started", 1, node="node2"),
        Entry(BOOT_S + 1, "node1", "node_state", 2, node="node2", about={"from": "online", "to": "unknown"}),
        Entry(return_s, "node1", "node_state", 3, node="node2", about={"from": "unknown", "to": "online"}),
    ]
    incident = explain_node_past(ClusterHistory(entries), "node2", False, 999.0)
    assert (incident is not None) == is_absence
