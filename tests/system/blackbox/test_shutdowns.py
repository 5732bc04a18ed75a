"""Services come back after their node was shut down or has lost its power."""

import pytest

from tests.system.blackbox.checker import Service
from tests.system.blackbox.lab import Lab

pytestmark = pytest.mark.timeout(600)


def test_failing_stop_in_a_shutdown_ends_in_a_reset_and_keeps_no_service_down(lab: Lab) -> None:
    lab.start(Service("proc:web", "node3"), Service("ocf:stuck", "node3"), Service("ocf:disk", "node3"))
    lab.break_action("stop", "ocf:disk", "node3")
    lab.break_action("stop", "ocf:stuck", "node3")
    lab.begin_shutdown("node3")
    lab.wait_until("the reset of node3", lab.machines.list_resets)
    lab.power_off("node3")
    lab.settle()
    assert "node3" not in map(lab.locate, lab.world.services)


def test_node_that_is_shut_down_while_disarmed_needs_no_confirmation(lab: Lab) -> None:
    lab.start(Service("proc:web", "node3"), reboot_s=5)
    lab.disarm()
    lab.shut_down("node3")
    lab.arm()
    lab.settle()


def test_disabled_service_of_a_dead_node_starts_after_a_disarm(lab: Lab) -> None:
    lab.start(Service("proc:web", "node3"))
    lab.request("proc:web", "disabled")
    lab.settle()
    lab.power_off("node3")
    lab.settle(is_thorough=False)
    lab.disarm()
    lab.arm()
    lab.request("proc:web", "started")
    lab.settle()


def test_disabled_service_of_a_node_that_was_shut_down_waits_for_no_reboot(lab: Lab) -> None:
    lab.start(Service("proc:web", "node3"))
    lab.request("proc:web", "disabled")
    lab.settle()
    lab.shut_down("node3")
    lab.settle(is_thorough=False)
    lab.request("proc:web", "started")
    lab.settle()
