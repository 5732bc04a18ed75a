"""Optional members of groups in the simulator."""

import pytest

from hacore.core.documents.schema import Resource
from hacore.core.supervision import jobs
from hacore_lab.sim.cluster_state import GROUP_PARTS
from hacore_lab.sim.faults.fault_actions import QUICK_CHECK
from hacore_lab.sim.faults.fault_injection import FaultRun
from hacore_lab.sim.state_checker import ViolationError
from hacore_lab.trace_check.checker import check_merged
from hacore_lab.trace_check.reader import merge_traces
from tests.simulation.daemons.test_health import GROUP, PATIENT_CHECK, SID, TracedCluster

ADDRESS, DISK, SERVER = GROUP_PARTS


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
    assert cluster.count("start") == [0, 6, 0]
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


@pytest.mark.thorough
@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(1, 20))])
def test_members_among_other_faults(seed: int) -> None:
    others = ("hung", "health", "crash", "power", "relocate", "failing", "stuck", "kill", "update", "outage", "upgrade")
    FaultRun(seed, {"ct:1": "n1"}, fault_kinds=("optional", "optional", *others)).run()


@pytest.mark.thorough
def test_campaign_notices_nodes_that_ignore_the_settings(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(jobs, "select_optional", lambda *_: frozenset())
    with pytest.raises(ViolationError, match=r"Calm: .* has no reason to"):
        FaultRun(5, {"ct:1": "n1"}, fault_kinds=("optional", "restart")).run()
