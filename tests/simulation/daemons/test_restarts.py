"""The three kinds of restart obey the same pauses: after a request, in a group's repair, and without the store."""

from itertools import pairwise

import pytest

from hacore.core.documents.resources import Resource
from hacore.core.documents.rules import CheckOfNode, NodeCheck
from hacore.core.findings.codes import WarningCode
from hacore.core.protocol.reasons import Cause
from hacore.core.protocol.worker_requests import Start
from hacore.node.history.event_types import WARNING, severity
from hacore_lab.sim.cluster_state import GROUP_PARTS
from tests.simulation.daemons.simulated_cluster import SimulatedCluster

KINDS = ("request", "repair", "outage", "repair in an outage")


class RestartCluster(SimulatedCluster):
    """Has a service on n2 that is restarted in one of these ways, and records its starts."""

    def __init__(self, kind: str, **settings: float) -> None:
        super().__init__("ct:other")
        is_group = "repair" in kind
        self.sid = "group:shop" if is_group else "ct:web"
        self.part = GROUP_PARTS[-1] if is_group else self.sid
        self.configure(self.sid, Resource("n2", config={"members": [*GROUP_PARTS]} if is_group else {}))
        self.change(self.sid, crash_limit=100, max_restart=100, **settings)
        self.wait_for_running(self.sid)
        self.run(10)
        if "outage" in kind:
            self.lose_store()
            self.run(10)
        self.record_calls(Start)

    def is_back(self) -> bool:
        return self.part in self.services.running_parts("n2", self.sid)

    def runs_only_first_part(self) -> bool:
        return {*self.services.running_parts("n2", self.sid)} == {GROUP_PARTS[0]}

    def measure_restart_s(self) -> float:
        """Let the service crash, and return the simulated time until it runs again."""
        self.crash(self.sid, self.part)
        down_s = self.wait_until(100, self.is_back)
        self.run(6)
        return down_s


@pytest.mark.parametrize("kind", ["request", "outage"])
def test_failed_starts_slow_down(kind: str) -> None:
    cluster = RestartCluster(kind)
    cluster.services.failing.add(cluster.sid)
    cluster.crash(cluster.sid)
    cluster.wait_until(200, lambda: len(cluster.calls) == 8)
    pauses_s = cluster.list_pauses_s(Start, cluster.sid)
    assert all(earlier < later for earlier, later in pairwise(pauses_s[2:]))
    assert pauses_s[-1] >= cluster.timing.max_start_pause_s
    cluster.run(10)
    cluster.services.failing.clear()
    cluster.wait_until(cluster.timing.max_start_pause_s, cluster.is_back)
    cluster.regain_store()
    cluster.run(10)
    assert cluster.show(cluster.sid).exits == 1


def test_return_of_the_store_ends_the_pause_of_failed_starts() -> None:
    cluster = RestartCluster("outage")
    cluster.services.failing.add(cluster.sid)
    cluster.crash(cluster.sid)
    cluster.wait_until(200, lambda: len(cluster.calls) == 7)
    cluster.run(5)
    cluster.services.failing.clear()
    cluster.regain_store()
    cluster.wait_until(cluster.timing.max_start_pause_s / 3, cluster.is_back)


@pytest.mark.parametrize("kind", KINDS)
def test_each_pause_counts_from_the_crash(kind: str) -> None:
    cluster = RestartCluster(kind)
    for pause_s in (0, 1, 2, 4, 8, 16):
        assert pause_s <= cluster.measure_restart_s() < pause_s + 2 * cluster.timing.monitor_s
    cluster.regain_store()
    cluster.run(10)
    assert cluster.show(cluster.sid).exits == 6


@pytest.mark.parametrize("kind", KINDS)
def test_restart_delay_holds_for_each_kind_of_restart(kind: str) -> None:
    cluster = RestartCluster(kind, restart_delay_s=60)
    assert 60 <= cluster.measure_restart_s() < 60 + 2 * cluster.timing.monitor_s


@pytest.mark.parametrize("kind", ["request", "repair"])
def test_status_shows_the_pause_until_it_ends(kind: str) -> None:
    cluster = RestartCluster(kind, restart_delay_s=60)
    cluster.crash(cluster.sid, cluster.part)
    for _ in range(5):
        cluster.run(11)
        shown = cluster.show(cluster.sid)
        assert shown.wait
        assert (shown.running, shown.wait.reason.code, shown.wait.pause_s) == (False, Cause.CRASH_PAUSE, 60)
        assert all(part.state == "running" for part in shown.members[:-1])
    cluster.run(20)
    shown = cluster.show(cluster.sid)
    assert (shown.running, shown.wait, shown.exits) == (True, None, 1)


@pytest.mark.parametrize("kind", ["request", "repair"])
def test_stop_and_start_end_the_delay(kind: str) -> None:
    cluster = RestartCluster(kind, restart_delay_s=600)
    cluster.crash(cluster.sid, cluster.part)
    cluster.run(10)
    cluster.stop(cluster.sid)
    cluster.request(cluster.sid, "started")
    cluster.wait_for_running(cluster.sid)


def test_failover_has_no_delay() -> None:
    cluster = RestartCluster("request", restart_delay_s=600)
    cluster.power_off("n2")
    cluster.wait_for_recovery(cluster.sid, "n2", 60)


@pytest.mark.parametrize("kind", ["request", "repair"])
def test_restart_by_an_operator_ends_the_delay(kind: str) -> None:
    cluster = RestartCluster(kind, restart_delay_s=600)
    cluster.crash(cluster.sid, cluster.part)
    cluster.run(10)
    cluster.change(cluster.sid, version=1, restart_version=1)
    cluster.wait_until(30, cluster.is_back)


@pytest.mark.parametrize("kind", ["repair", "repair in an outage"])
def test_members_after_the_failed_one_do_not_run_during_the_pause(kind: str) -> None:
    cluster = RestartCluster(kind, restart_delay_s=60)
    cluster.crash(cluster.sid, GROUP_PARTS[1])
    cluster.run(10)
    assert cluster.list_events("member_failed") == ["member_failed"]
    cluster.assert_never(45, lambda: not cluster.runs_only_first_part())
    cluster.wait_until(20, cluster.is_back)
    assert cluster.list_events("member_failed") == ["member_failed"]


def test_repair_waits_for_a_failing_node_check_and_operators_are_warned() -> None:
    cluster = RestartCluster("repair")
    cluster.set_rules(gateway=NodeCheck([cluster.sid], CheckOfNode("ping", interval_s=3, retries=2)))
    cluster.services.check_outcomes.update({(node, "gateway"): "failed" for node in cluster.nodes})
    cluster.run(20)
    cluster.crash(cluster.sid, GROUP_PARTS[1])
    cluster.run(30)
    assert cluster.runs_only_first_part()
    assert cluster.show(cluster.sid).node_check
    conditions = cluster.read_status().warnings
    (held,) = [condition for condition in conditions if condition.code == WarningCode.NO_SUITABLE_NODE]
    assert held.subject == cluster.sid
    assert "gateway" in held.text
    events = [entry for entry in cluster.sim.events.entries if severity(entry["event"], entry) <= WARNING]
    assert {"node_check", "member_failed"} <= {entry["event"] for entry in events}
    cluster.services.check_outcomes.clear()
    cluster.wait_for_running(cluster.sid)


def test_crash_of_another_member_begins_a_new_pause() -> None:
    cluster = RestartCluster("repair", restart_delay_s=60)
    cluster.crash(cluster.sid, cluster.part)
    cluster.run(50)
    cluster.crash(cluster.sid, GROUP_PARTS[1])
    assert cluster.wait_until(80, cluster.is_back) >= 60
    assert [part.exits for part in cluster.show(cluster.sid).members] == [0, 1, 1]


def test_group_is_checked_during_a_pause_that_outlasts_an_update() -> None:
    cluster = RestartCluster("repair", restart_delay_s=60)
    cluster.crash(cluster.sid, cluster.part)
    cluster.run(10)
    cluster.update_lrm("n2")
    cluster.assert_never(30, cluster.is_back)
    assert cluster.show(cluster.sid).members[0].state == "running"
    cluster.wait_until(60, cluster.is_back)


@pytest.mark.parametrize("kind", ["repair", "repair in an outage"])
@pytest.mark.parametrize("position", [1, 2])
def test_crash_of_the_first_member_during_a_pause_is_counted(kind: str, position: int) -> None:
    cluster = RestartCluster(kind, restart_delay_s=60)
    cluster.crash(cluster.sid, GROUP_PARTS[position])
    cluster.run(30)
    cluster.crash(cluster.sid, GROUP_PARTS[0])
    cluster.run(15)
    cluster.regain_store()
    cluster.assert_never(35, cluster.is_back)
    shown = cluster.show(cluster.sid)
    assert (shown.exits, shown.members[0].exits) == (2, 1)
    assert {part.state for part in shown.members} == {"waiting"}
    cluster.wait_for_running(cluster.sid)
    assert cluster.show(cluster.sid).exits == 2
