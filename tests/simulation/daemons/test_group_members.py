"""Optional members of groups, and the stop and restart of one member, in the simulator."""

import pytest

from hacore.core.documents.schema import RULES, Resource
from hacore.core.evidence.detached_parts import PartRoles
from hacore.core.operations import jobs
from hacore_lab.sim.cluster_state import GROUP_PARTS
from hacore_lab.sim.faults.fault_actions import QUICK_CHECK
from hacore_lab.sim.faults.fault_injection import FaultRun
from hacore_lab.sim.state_checker import ViolationError
from hacore_lab.trace_check.checker import check_merged
from hacore_lab.trace_check.reader import merge_traces
from tests.simulation.daemons.test_health import GROUP, PATIENT_CHECK, SID, TracedCluster

ADDRESS, DISK, SERVER = GROUP_PARTS
KINDS = ("optional", "member_stop", "member_restart")


class GroupCluster(TracedCluster):
    def __init__(self) -> None:
        super().__init__(SID)
        self.operator.configure(GROUP, Resource("n2", config={"members": [*GROUP_PARTS]}))
        self.wait_for_states("running running running")
        self.sim.services.driver_calls.clear()

    def count(self, verb: str) -> list[int]:
        """Return how often each member was started or stopped since the group's first start."""
        calls = self.sim.services.driver_calls
        return [sum(calls[verb, node, GROUP, part] for node in self.sim.nodes) for part in GROUP_PARTS]

    def wait_for_states(self, states: str, *, away_from: str = "") -> None:
        for _ in range(100):
            self.sim.run(1)
            group = self.show(GROUP)
            if group.running and group.node != away_from and [it.state for it in group.members] == states.split():
                return
        pytest.fail(f"{group}\n{self.sim.format_log()}")


@pytest.fixture
def cluster() -> GroupCluster:
    return GroupCluster()


@pytest.mark.thorough
def test_optional_member_is_retried_with_growing_pauses(cluster: GroupCluster) -> None:
    cluster.change(GROUP, optional_members=["disk"])
    cluster.sim.services.failing_parts.add((GROUP, DISK))
    cluster.sim.services.crash("n2", GROUP, DISK)
    cluster.sim.run(120)
    cluster.wait_for_states("running failed running")
    assert cluster.count("start") == [0, 7, 0]
    cluster.sim.services.failing_parts.clear()
    cluster.wait_for_states("running running running")
    assert [member.exits for member in cluster.show(GROUP).members] == [0, 1, 0]


@pytest.mark.thorough
def test_health_of_an_optional_member_neither_delays_nor_stops_the_others(cluster: GroupCluster) -> None:
    cluster.change(GROUP, optional_members=["disk"], member_health={"disk": PATIENT_CHECK})
    cluster.sim.services.never_healthy.add(("n3", f"{GROUP}/{DISK}"))
    cluster.operator.give_command(f"relocate {GROUP} n3")
    cluster.wait_for_states("running running running", away_from="n2")
    cluster.change(GROUP, member_health={"disk": QUICK_CHECK})
    cluster.wait_until(90, lambda: cluster.count("start") == [1, 5, 1])
    assert check_merged(cluster.traces, merge_traces(cluster.traces)).problems == ()


def test_members_are_not_shown_as_running_after_the_stop_for_a_shutdown(cluster: GroupCluster) -> None:
    cluster.sim.shut_down("n2", "shutdown")
    cluster.wait_until(30, lambda: not cluster.operator.find_nodes(GROUP))
    assert "running" not in [member.state for member in cluster.show(GROUP).members]


def test_stop_of_a_member_survives_a_killed_lrm_and_a_failover(cluster: GroupCluster) -> None:
    cluster.change(GROUP, stopped_members=["disk"], health=QUICK_CHECK)
    cluster.wait_for_states("running stopped stopped")
    cluster.sim.kill(cluster.get_daemon("n2", "lrm"))
    cluster.sim.run(15)
    cluster.sim.power_off("n2", "power")
    cluster.wait_for_states("running stopped stopped", away_from="n2")
    assert cluster.count("start") == [1, 0, 0]
    cluster.change(GROUP, stopped_members=[])
    cluster.wait_for_states("running running running")
    assert (cluster.count("start"), cluster.list_events("member_failed")) == ([1, 1, 1], [])


@pytest.mark.thorough
@pytest.mark.parametrize("optional", [[], ["server"]])
def test_released_member_starts_at_once_and_is_not_shown_earlier(cluster: GroupCluster, optional: list[str]) -> None:
    cluster.change(GROUP, optional_members=optional, stopped_members=["server"])
    cluster.wait_for_states("running running stopped")
    cluster.change(GROUP, stopped_members=[])
    cluster.wait_until(3, lambda: cluster.show(GROUP).members[2].state == "running")
    assert cluster.count("start") == [0, 0, 1]


def test_restart_of_a_group_with_a_released_member_is_no_exit(cluster: GroupCluster) -> None:
    cluster.change(GROUP, crash_limit=1, stopped_members=["server"])
    cluster.wait_for_states("running running stopped")
    cluster.change(GROUP, stopped_members=[], version=9, restart_version=9)
    cluster.sim.run(20)
    group = cluster.show(GROUP)
    assert (group.running, group.node, group.exits, cluster.count("start")[0]) == (True, "n2", 0, 1)
    assert cluster.list_events("service_exited", "service_crash_looping") == []


@pytest.mark.thorough
@pytest.mark.parametrize(("optional", "restarts"), [([], [0, 1, 1]), (["disk"], [0, 1, 0])])
def test_member_is_restarted_once(cluster: GroupCluster, optional: list[str], restarts: list[int]) -> None:
    cluster.change(GROUP, optional_members=optional, member_restarts={"disk": 1})
    for _ in range(2):
        cluster.sim.kill(cluster.get_daemon("n2", "lrm"))
        cluster.sim.run(15)
    assert cluster.count("stop") == cluster.count("start") == restarts
    cluster.operator.give_command(f"relocate {GROUP} n3")
    cluster.sim.run(15)
    assert cluster.count("start") == [count + 1 for count in restarts]
    assert cluster.list_events("member_failed") == []


@pytest.mark.parametrize(("member", "restarts"), [("disk", 0), ("server", 1)])
def test_dependent_restarts_only_with_a_required_member(cluster: GroupCluster, member: str, restarts: int) -> None:
    cluster.sim.write(RULES, {"needs": {"type": "start-order", "resources": [SID], "after": [GROUP], "restart": True}})
    cluster.sim.run(5)
    cluster.change(GROUP, optional_members=["disk"], member_restarts={member: 1})
    cluster.sim.run(20)
    assert cluster.sim.services.driver_calls["start", "n1", SID, SID] == restarts


@pytest.mark.thorough
@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(1, 20))])
def test_members_among_other_faults(seed: int) -> None:
    others = ("hung", "health", "crash", "power", "relocate", "failing", "stuck", "kill", "update", "outage", "upgrade")
    FaultRun(seed, {"ct:1": "n1"}, fault_kinds=(*KINDS, *KINDS, *others)).run()


@pytest.mark.thorough
@pytest.mark.parametrize("kind", ["optional", "member_stop"])
def test_campaign_notices_nodes_that_ignore_the_settings(kind: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(jobs, "assign_roles", lambda *_: PartRoles())
    with pytest.raises(ViolationError, match=r"Calm: .* has no reason to"):
        FaultRun(1, {"ct:1": "n1"}, fault_kinds=(kind, "restart")).run()
