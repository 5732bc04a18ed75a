"""Each move that the master performs later, without a new event, is forecast."""

from __future__ import annotations

import pytest

from hacore.admin.api.control import plan_command
from hacore.core.documents.instructions import ResumeNode
from hacore.core.documents.resources import Resource
from hacore.core.documents.rules import ResourceAffinity
from hacore.core.findings.codes import WarningCode
from hacore.core.manager.queries import find_delayed_returns, read_state
from hacore.core.protocol.durations import Timing
from tests.simulation.daemons.simulated_cluster import SimulatedCluster, prefer, together

DB, APP = "ct:1", "ct:2"
TIMING = Timing.from_settings({"failback_delay_s": 30.0})


class ReturningCluster(SimulatedCluster):
    """DB runs on n1."""

    def __init__(self) -> None:
        super().__init__(DB, timing=TIMING)

    def crash_twice(self) -> None:
        for _ in range(2):
            self.run(3)
            self.crash(DB)
            self.wait_for_running(DB)
        self.wait_until(5, lambda: self.status["crash_loops"][DB].get("is_looping"))

    def locate(self) -> dict[str, str]:
        return {sid: record["node"] for sid, record in self.records.items()}

    def assert_forecast(self, returns: dict[str, str]) -> None:
        """Exactly these moves are forecast once the cluster is idle, and exactly these follow."""
        self.run(10)
        before = self.locate()
        assert find_delayed_returns(read_state(self.snapshot)) == returns
        warnings = self.read_status().warnings
        assert {warning.subject for warning in warnings if warning.code is WarningCode.RETURN_DELAYED} == returns.keys()
        self.wait_until(120, lambda: self.locate() == before | returns and self.is_running(*before))
        self.assert_uninterrupted(10)
        assert find_delayed_returns(read_state(self.snapshot)) == {}


def test_service_that_had_crashed_before_a_drain() -> None:
    cluster = ReturningCluster()
    cluster.crash_twice()
    cluster.give("enable-node-maintenance n1")
    assert find_delayed_returns(read_state(cluster.snapshot)) == {}
    expected = plan_command(cluster.snapshot, ResumeNode("n1"))
    assert expected.nodes == {DB: "n1"}
    cluster.give_command("disable-node-maintenance n1")
    cluster.assert_forecast({DB: "n1"})


@pytest.mark.parametrize("has_failback", [True, False])
def test_crashing_service_that_prefers_another_node(has_failback: bool) -> None:
    cluster = ReturningCluster()
    cluster.change(DB, failback=has_failback)
    cluster.crash_twice()
    cluster.set_rules(home=prefer(DB, "n3"))
    cluster.assert_forecast({DB: "n3"} if has_failback else {})


def test_companion_that_only_follows_a_return() -> None:
    cluster = ReturningCluster()
    cluster.configure(APP, Resource("n1", failback=False))
    cluster.set_rules(home=prefer(DB, "n1"), pair=together(DB, APP))
    cluster.wait_for_running(APP)
    cluster.power_off("n1")
    cluster.wait_for_recovery(APP, "n1", 60)
    cluster.boot("n1")
    cluster.assert_forecast({DB: "n1", APP: "n1"})


def test_service_that_takes_the_place_of_a_returning_one() -> None:
    cluster = ReturningCluster()
    cluster.configure(APP, Resource("n2"))
    cluster.wait_for_running(APP)
    cluster.crash_twice()
    cluster.set_rules(db=prefer(DB, "n3"), app=prefer(APP, "n1"), apart=ResourceAffinity([DB, APP], "negative"))
    cluster.assert_forecast({DB: "n3", APP: "n1"})
