"""The three kinds of restart obey the same pauses: after a request, in a group's repair, and without the store."""

from itertools import pairwise

import pytest

from hacore.core.documents.schema import Resource
from hacore.core.protocol.requests import Start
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
