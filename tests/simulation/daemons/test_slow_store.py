"""A slow store leaves an LRM time to work, and its renewals still come first."""

from __future__ import annotations

from collections import defaultdict
from itertools import pairwise

import pytest

from hacore.core.protocol.durations import CALLS_PER_ROUND, PRESETS, Timing
from hacore.core.protocol.job_requests import CollectOutcomes, ProgressNotice
from hacore.core.protocol.service_results import Health
from hacore.core.protocol.store_requests import Transact
from hacore.interlock.locks import agent_lock_key
from hacore.node.config.store_backends import EtcdBackend
from hacore_lab.sim.node_state import SimProcess
from hacore_lab.sim.simulator import Simulator
from tests.simulation.daemons.simulated_cluster import SimulatedCluster

pytestmark = pytest.mark.thorough

DELAYS = [("default", 0.2), ("default", 0.55), ("default", 1.1), ("fast", 0.17), ("fast", 0.25)]
"""The longest ones are just below max_call_s."""
SPAWN_S = 0.15
"""How long a busy node takes to start a thread."""


class SlowCluster(SimulatedCluster):
    """A cluster with etcd's timing, whose services run on n3, and whose store has then become slow."""

    def __init__(self, preset: str, delay_s: float, sids: list[str]) -> None:
        self.attach(Simulator(1, timing=Timing.from_settings({**EtcdBackend.timing, **PRESETS[preset]})))
        self.sim.adapts_timeouts = True
        self.sim.start_cluster({"proc:a": "n1", "proc:b": "n2"} | dict.fromkeys(sids, "n3"))
        self.wait_for_running(*self.resources, within_s=60)
        self.sim.store_delay_s = delay_s
        self.run(5)
        self.renewals_s = defaultdict[str, list[float]](list)
        self.flapping_sid = ""
        """A service of n3 that has a new health whenever its LRM collects outcomes."""
        self.on_request(Transact | CollectOutcomes, self._follow)

    def _follow(self, process: SimProcess, request: Transact | CollectOutcomes) -> None:
        node = process.node.name
        if isinstance(request, Transact):
            if agent_lock_key(node) in request.writes:
                self.renewals_s[node].append(self.sim.now)
        elif self.flapping_sid and node == "n3":
            process.outcomes.append(ProgressNotice(self.flapping_sid, {"": Health("suspect", f"at {self.sim.now}")}))

    def count_running(self) -> int:
        return sum(len(node.running) for node in self.nodes.values())

    def count_rounds_of_failover(self) -> int:
        """Let n3 fail, and return the most rounds that an LRM takes from the first start until all services run."""
        total = self.count_running()
        self.power_off("n3")
        others = self.count_running()
        self.wait_until(120, lambda: self.count_running() > others)
        self.renewals_s.clear()
        self.wait_until(600, lambda: self.count_running() == total)
        return max(map(len, self.renewals_s.values()), default=0)

    def find_longest_gap_s(self) -> float:
        """Return the longest time between two renewals of one node."""
        pairs = [pair for times_s in self.renewals_s.values() for pair in pairwise(times_s)]
        return max(later_s - earlier_s for earlier_s, later_s in pairs)


@pytest.mark.parametrize(("preset", "delay_s"), DELAYS)
def test_light_services_start_together(preset: str, delay_s: float) -> None:
    cluster = SlowCluster(preset, delay_s, [f"proc:s{number}" for number in range(20)])
    assert cluster.count_rounds_of_failover() <= 2


@pytest.mark.parametrize(("preset", "delay_s"), DELAYS)
def test_guests_start_as_fast_as_their_workers_allow(preset: str, delay_s: float) -> None:
    cluster = SlowCluster(preset, delay_s, [f"vm:{100 + number}" for number in range(16)])
    # Each of two nodes starts twice four guests, and publishes in between.
    assert cluster.count_rounds_of_failover() <= 4


@pytest.mark.parametrize(("preset", "delay_s"), DELAYS)
def test_busy_lrm_renews_within_what_the_timing_assumes(preset: str, delay_s: float) -> None:
    cluster = SlowCluster(preset, delay_s, [f"proc:s{number}" for number in range(60)])
    cluster.sim.thread_start_s = SPAWN_S
    cluster.power_off("n3")
    cluster.wait_for_running(*cluster.resources, within_s=300)
    call_s = delay_s + 0.02
    threads_s = 2 * SPAWN_S  # the last worker of a batch, and a search for copies
    assert cluster.find_longest_gap_s() <= cluster.timing.heartbeat_s + CALLS_PER_ROUND * call_s + threads_s
    assert cluster.boot_numbers()[:2] == [1, 1]


@pytest.mark.parametrize("delay_s", [0.2, 0.3, 0.38])
def test_busy_lrm_renews_as_often_as_an_idle_one(delay_s: float) -> None:
    """Otherwise it would not survive the whole of ``outage_s``."""
    cluster = SlowCluster("default", delay_s, ["proc:s0", "proc:s1"])
    cluster.flapping_sid = "proc:s1"
    cluster.request("proc:s0", "stopped")
    cluster.run(20)
    assert cluster.find_longest_gap_s() < cluster.timing.heartbeat_s + 0.1


@pytest.mark.parametrize("delay_s", [0.55, 1.1])
def test_news_in_each_round_does_not_keep_a_job_waiting(delay_s: float) -> None:
    cluster = SlowCluster("default", delay_s, ["proc:s0", "proc:s1"])
    cluster.flapping_sid = "proc:s1"
    cluster.request("proc:s0", "stopped")
    cluster.wait_for_end("proc:s0", within_s=60)
