"""Start order and maintenance cause no move that cannot end in a running service."""

import time

import pytest

from hacore.core.findings.codes import WarningCode
from tests.support.cluster_operator import quote
from tests.system.blackbox.checker import Service
from tests.system.blackbox.lab import TIMING, Lab

pytestmark = pytest.mark.timeout(600)


@pytest.mark.slow
@pytest.mark.search
def test_failback_waits_until_the_service_can_start_again(lab: Lab) -> None:
    lab.start(Service("proc:db", "node2"), Service("proc:app", "node1", prefers_node=True, after="proc:db"))
    lab.power_off("node1")
    lab.settle(is_thorough=False)
    lab.request("proc:db", "stopped")
    lab.settle(is_thorough=False)
    lab.power_on("node1")
    lab.settle(is_thorough=False)
    time.sleep(2 * TIMING["failback_delay_s"])
    lab.settle()
    lab.request("proc:db", "started")
    lab.wait_until("proc:app has returned", lambda: lab.locate("proc:app") == "node1")


@pytest.mark.slow
@pytest.mark.search
def test_last_room_goes_to_the_service_that_starts_first(lab: Lab) -> None:
    lab.start(
        Service("proc:db", "node1", memory_percent=35),
        Service("proc:app", "node1", memory_percent=50, after="proc:db"),
        Service("proc:small", "node2", memory_percent=40),
        Service("proc:large", "node3", memory_percent=85),
    )
    plan = lab.operator.plan_node_down("node1")
    lab.power_off("node1")
    lab.settle()
    assert lab.locate("proc:db") == "node2"
    recoveries = [event.fields for event in plan.events if event.kind == "service_recovered"]
    assert [(move["sid"], move["node"], move["target"]) for move in recoveries if move["sid"] not in plan.waiting] == [
        ("proc:db", "node1", "node2")
    ]
    assert not plan.is_possible


@pytest.mark.slow
def test_reboot_does_not_end_the_maintenance(lab: Lab) -> None:
    lab.start(Service("proc:web", "node3"), Service("proc:pinned", "node3", is_pinned=True))
    # With the default policy, proc:pinned would lose its place on the drained node, and wait for the end of the drain.
    lab.operator.set_settings({"shutdown_policy": "conditional"})
    lab.begin_maintenance("node3")
    lab.settle(is_thorough=False)
    lab.shut_down("node3", for_reboot=True)
    lab.wait_for_warning("node3", WarningCode.NODE_OFFLINE)
    lab.power_on("node3")
    lab.wait_until("proc:pinned runs again", lambda: lab.locate("proc:pinned"))
    lab.settle()
    assert not any(quote("was resumed after a drain") in entry.text for entry in lab.operator.history("proc:web"))


def test_drain_whose_stop_fails_half_way_is_not_repeated(lab: Lab) -> None:
    lab.start(Service("group:shop", "node1", members=("ocf:disk", "proc:app")), failback_delay_s=1)
    lab.break_action("stop", "group:shop", "node1")
    lab.begin_maintenance("node1")
    lab.wait_until("proc:app is started again", lambda: len(lab.list_starts("proc:app")) > 1)
    time.sleep(2 * TIMING["max_start_pause_s"])
    lab.settle()
    assert lab.list_starts("proc:app") == ["node1", "node1"]
    agent_error = "the device is busy"
    assert agent_error in lab.operator.warnings(WarningCode.MOVE_FAILED)["group:shop"].cause
