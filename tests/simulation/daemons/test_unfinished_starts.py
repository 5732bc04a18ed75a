"""A group whose start outlasts its worker counts as started only when its last member runs."""

from collections.abc import Callable

import pytest

from hacore.core.documents.resources import Resource
from hacore.core.documents.rules import StartOrder
from hacore.core.protocol.requests import JSON
from hacore.core.supervision.parts import START_WAIT_S
from hacore_lab.sim.cluster_state import GROUP_PARTS
from hacore_lab.sim.faults.fault_actions import QUICK_CHECK
from hacore_lab.trace_check.checker import find_problems
from tests.simulation.daemons.health_clusters import DISK, GROUP, SERVER, SID, TracedCluster

pytestmark = pytest.mark.thorough
DEPENDENT = "ct:2"


class SlowStartCluster(TracedCluster):
    """A cluster in which DEPENDENT starts after a group on n2."""

    def __init__(self) -> None:
        super().__init__(SID)
        self.set_rules(order=StartOrder([DEPENDENT], [GROUP], strict=True))

    def begin_start(self, group: Resource) -> None:
        self.configure(GROUP, group)
        self.configure(DEPENDENT, Resource("n3"))
        self.wait_until(30, lambda: self.has_member(DISK))

    def has_member(self, member: str) -> bool:
        return member in self.services.running_parts("n2", GROUP)

    def count_starts(self) -> int:
        events = [(entry["event"], entry.get("sid")) for entry in self.sim.events.entries]
        return events.count(("service_started", GROUP))

    def is_called_started(self) -> bool:
        return bool(self.count_starts() or self.read_record(GROUP).get("running") or self.find_nodes(DEPENDENT))


def delay_health_check(cluster: SlowStartCluster) -> Callable[[], None]:
    """Begin a start in which the middle member does not pass its check. Return what ends that fault."""
    cluster.services.never_healthy.add(("n2", f"{GROUP}/{DISK}"))
    check = {**QUICK_CHECK, "start_period_s": 1000}
    cluster.begin_start(Resource("n2", config={"members": [*GROUP_PARTS]}, member_health={"disk": check}))
    return cluster.services.never_healthy.clear


def delay_monitor(cluster: SlowStartCluster, **health: JSON) -> Callable[[], None]:
    """The same, but the first monitor after the start of that member is slow, as on an overloaded node."""
    cluster.begin_start(Resource("n2", config={"members": [*GROUP_PARTS]}, member_health=health))
    cluster.inject("n2", GROUP, "monitor", "hangs", DISK)
    return cluster.services.faults.operations.clear


@pytest.mark.parametrize("delay", [delay_health_check, delay_monitor])
def test_group_is_started_when_its_last_member_runs(delay: Callable[[SlowStartCluster], Callable[[], None]]) -> None:
    cluster = SlowStartCluster()
    end_delay = delay(cluster)
    cluster.assert_never(2 * START_WAIT_S, cluster.is_called_started)
    assert not cluster.has_member(SERVER)
    end_delay()
    cluster.wait_until(30, cluster.is_called_started)
    assert cluster.has_member(SERVER)
    cluster.wait_for_running(GROUP, DEPENDENT)
    cluster.run(3 * cluster.timing.monitor_s)
    assert cluster.count_starts() == 1
    assert [*find_problems(cluster.traces)] == []


def test_new_lrm_does_not_call_the_group_started_while_it_waits_for_a_monitor() -> None:
    cluster = SlowStartCluster()
    end_delay = delay_monitor(cluster, address=QUICK_CHECK)  # whose results are published during that wait
    cluster.run(2 * START_WAIT_S)
    cluster.kill("n2", "lrm")
    cluster.assert_never(2 * START_WAIT_S, lambda: cluster.is_called_started() and not cluster.has_member(SERVER))
    end_delay()
    cluster.wait_for_running(GROUP, DEPENDENT)
