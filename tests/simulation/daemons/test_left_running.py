"""A service that hacore has left running on a node is not started elsewhere while that node is cut off."""

from collections.abc import Sequence

import pytest

from hacore.core.documents.document_keys import machine_key
from hacore.core.documents.resources import Resource
from hacore.core.findings.codes import WarningCode
from tests.simulation.daemons.simulated_cluster import SimulatedCluster

SID = "disk:old"
CONFIG = {"device": "data"}


def leave_running(how: str = "removed", holds: Sequence[str] = ()) -> SimulatedCluster:
    """Return a cluster whose node n3 runs SID without a watchdog, and is cut off."""
    cluster = SimulatedCluster("ct:1")
    cluster.configure(SID, Resource("n3", config=CONFIG, holds=[*holds]))
    cluster.wait_for_running(SID)
    cluster.configure(SID, None if how == "removed" else Resource("n3", "ignored", config=CONFIG))
    cluster.wait_for_release("n3", 600)
    cluster.cut("n3")
    cluster.run(30)
    return cluster


def add_elsewhere(cluster: SimulatedCluster, sid: str = SID) -> None:
    cluster.configure(sid, Resource("n1", config=CONFIG))
    cluster.wait_for_state(sid, "new")
    cluster.assert_state(30, sid, "new")


@pytest.mark.parametrize(("how", "sid"), [("removed", SID), ("unmanaged", SID), ("removed", "disk:renamed")])
def test_start_waits_for_a_confirmation(how: str, sid: str) -> None:
    cluster = leave_running(how)
    add_elsewhere(cluster, sid)
    (warning,) = (found for found in cluster.read_status().warnings if found.code is WarningCode.MAY_RUN_ELSEWHERE)
    assert warning.commands == ("node fence n3 --already-off",)
    cluster.power_off("n3")
    cluster.confirm_off("n3")
    cluster.wait_for_start(sid, "n1")
    assert "left_running" not in cluster.status


def test_start_follows_the_answer_of_the_node() -> None:
    cluster = leave_running()
    add_elsewhere(cluster)
    cluster.heal("n3")
    cluster.wait_until(30, lambda: cluster.show(SID).found.get("n3") == "running")
    cluster.stop_by_hand(SID, "n3")
    cluster.wait_for_start(SID, "n1")
    assert "left_running" not in cluster.status


def test_service_that_uses_nothing_else_does_not_wait() -> None:
    leave_running().add("ct:2")


@pytest.mark.parametrize("how", ["removed", "unmanaged"])
def test_service_that_uses_other_things_does_not_wait(how: str) -> None:
    cluster = leave_running(how, ["container:shop"])
    cluster.configure("disk:other", Resource("n1", config={"device": "other"}, holds=["container:wiki"]))
    cluster.wait_for_start("disk:other", "n1")


@pytest.mark.parametrize(("old", "new"), [("container:shop", "container:shop"), ("mount:/srv", "vg:data")])
def test_service_waits_if_it_may_hold_what_the_removed_one_has_declared(old: str, new: str) -> None:
    cluster = leave_running(holds=[old])
    cluster.configure("ct:2", Resource("n1", holds=[new]))
    cluster.wait_for_state("ct:2", "new")
    cluster.assert_state(30, "ct:2", "new")
    assert SID not in cluster.status["declared_holds"]


def test_boot_ends_the_wait() -> None:
    cluster = leave_running()
    cluster.power_off("n3")
    cluster.sim.write(machine_key("n3"), {})
    cluster.configure(SID, Resource("n1", config=CONFIG))
    cluster.wait_for_start(SID, "n1")


def test_stopped_service_is_not_remembered() -> None:
    cluster = SimulatedCluster()
    cluster.stop("ct:3")
    cluster.configure("ct:3", None)
    cluster.wait_until(10, lambda: "ct:3" not in cluster.records)
    assert "left_running" not in cluster.status
