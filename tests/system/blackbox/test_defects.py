"""A service or a node that is alive, but cannot work, does not count as healthy."""

import pytest

from hacore.core.findings.codes import WarningCode
from tests.system.blackbox.checker import Service
from tests.system.blackbox.lab import NODES, Lab
from tests.system.blackbox.machines import needs_disks

pytestmark = pytest.mark.timeout(600)


def test_service_whose_helper_outlives_its_main_process_is_restarted(lab: Lab) -> None:
    lab.start(Service("proc:web", "node1"))
    lab.crash("proc:web")
    lab.settle()
    assert lab.list_starts("proc:web") == ["node1", "node1"]


@pytest.mark.slow
def test_watchdog_is_missing_after_a_power_failure(lab: Lab) -> None:
    lab.start(Service("proc:db", "node1"), Service("proc:web", "node2"))
    for node in NODES:
        lab.power_off(node)
    lab.remove_watchdog("node1")
    for node in NODES:
        lab.power_on(node)
    lab.settle()
    lab.wait_for_warning("node1", WarningCode.NODE_DEFECTIVE)


@pytest.mark.slow
@pytest.mark.search
def test_watchdog_is_missing_on_the_idle_node_to_which_a_failover_goes(lab: Lab) -> None:
    lab.remove_watchdog("node3")
    lab.start(Service("proc:db", "node1"), Service("proc:web", "node2"))
    lab.power_off("node2")
    lab.settle()
    lab.wait_for_warning("node3", WarningCode.NODE_DEFECTIVE)


@pytest.mark.parametrize("policy", ["migrate", "conditional"])
def test_watchdog_is_missing_after_a_reboot(lab: Lab, policy: str) -> None:
    """A service that has moved stays where it is, and one that has waited for its node fails over."""
    lab.start(Service("proc:db", "node3"))
    lab.operator.set_settings({"shutdown_policy": policy})
    lab.shut_down("node3", for_reboot=True)
    lab.remove_watchdog("node3")
    lab.power_on("node3")
    lab.settle()
    lab.wait_for_warning("node3", WarningCode.NODE_DEFECTIVE)
    assert len(lab.list_starts("proc:db")) == 2


@needs_disks
@pytest.mark.slow
def test_service_leaves_a_node_whose_disk_hangs(lab: Lab) -> None:
    lab.machines.add_disk("node1")
    lab.start(Service("proc:db", "node1", has_health_check=True), Service("proc:web", "node2"))
    lab.freeze_disk("node1")
    lab.settle()
    lab.wait_for_warning("node1", WarningCode.NODE_DEFECTIVE, WarningCode.NODE_FENCING, WarningCode.NODE_OFFLINE)


@needs_disks
def test_full_disk_is_a_warning_and_does_not_end_a_failover(lab: Lab) -> None:
    lab.machines.add_disk("node3")
    lab.start(Service("proc:db", "node1"), Service("proc:web", "node2"))
    lab.fill_disk("node3")
    lab.wait_for_warning("node3", WarningCode.DISK_FULL)
    lab.power_off("node1")
    lab.settle()
