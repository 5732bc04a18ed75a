"""The largest cluster that is tested with real processes. Three of its nodes have a member of etcd."""

import pytest

from tests.system.blackbox.checker import Service
from tests.system.blackbox.lab import Lab

DEFAULT_TIMING = {"outage_s": 8, "heartbeat_s": 0, "offline_s": 0, "monitor_s": 5}
"""All nodes share this machine, so they cannot keep the short intervals of the other tests."""


@pytest.mark.slow
@pytest.mark.timed
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("node_count", [16])
@pytest.mark.search
def test_power_loss_isolation_and_rolling_update(lab: Lab) -> None:
    lab.start(*(Service(f"proc:on-{node}", node) for node in lab.nodes), **DEFAULT_TIMING)
    master = lab.machines.master().owner
    other = next(node for node in ("node2", "node3") if node != master)
    for fault, node in ((lab.power_off, master), (lab.unplug, other)):
        fault(node)
        lab.settle()
        lab.repair(node)
        lab.settle(is_thorough=False)
    for node in lab.nodes:
        old_lrm = lab.machines.daemon_pid(node, "lrm")
        lab.operate(node).update_node(node, "true")
        assert lab.machines.daemon_pids(node, "lrm") != [old_lrm]
    lab.settle()
