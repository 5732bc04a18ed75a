"""An LRM reacts to checks, workers and signals at once, and these cost no further rounds while nothing changes."""

from __future__ import annotations

from itertools import pairwise

import pytest

from hacore.core.documents.resources import Resource
from hacore.core.documents.rules import CheckOfNode, NodeCheck
from hacore.core.protocol.durations import PRESETS, Timing
from hacore.core.protocol.job_requests import RunCheck
from hacore.core.protocol.store_requests import Transact
from hacore.core.protocol.worker_requests import Start, Stop
from hacore.node.config.store_backends import EtcdBackend
from hacore_lab.sim.node_state import SimProcess
from tests.simulation.daemons.simulated_cluster import SIDS, SimulatedCluster, list_seeds
from tests.simulation.tracing import traced_in_long_tests

pytestmark = traced_in_long_tests
APP, OTHER, _ = SIDS
AT_ONCE_S = 0.5
"""Several rounds and a run of a check, but much less than the time between two heartbeats."""
WATCH_S = 20.0


class EtcdLikeCluster(SimulatedCluster):
    """One service on n1, with the timing of a new cluster. Idle daemons take turns."""

    def __init__(self, seed: int = 0) -> None:
        super().__init__(APP, seed=seed, timing=Timing.from_settings({**EtcdBackend.timing, **PRESETS["default"]}))
        self.sim.aligns_rounds = True
        self.run(5 + seed * 0.3)

    def need_checks(self, *intervals_s: float, timeout_s: float = 10) -> None:
        """Let the service need one check per interval. The first is called c0."""
        checks = [CheckOfNode("ping", interval_s=seconds, timeout_s=timeout_s, retries=2) for seconds in intervals_s]
        self.set_rules(**{f"c{number}": NodeCheck([APP], check) for number, check in enumerate(checks)})
        self.run(8)

    def record_times_s(self, kind: type, node: str = "") -> list[float]:
        """Return a list that gets the time of each such request, of this node or of all."""
        times_s: list[float] = []

        def record(process: SimProcess, _: object) -> None:
            if node in {"", process.node.name}:
                times_s.append(self.sim.now)

        self.on_request(kind, record)
        return times_s

    def count_writes(self) -> int:
        """Return the number of the LRMs' writes. That of the CRMs varies, because they leave out some heartbeats."""
        writers: list[str] = []
        self.on_request(Transact, lambda process, _: writers.append(process.kind))
        self.run(WATCH_S)
        return writers.count("lrm")

    def measure_stop_s(self) -> float:
        """Return the time until the stop of the service begins."""
        stops_s = self.record_times_s(Stop)
        return self.wait_until(60, lambda: stops_s)

    def wait_for_check(self) -> None:
        """Run until n1 has begun a run of a check."""
        runs_s = self.record_times_s(RunCheck, "n1")
        self.wait_until(20, lambda: runs_s)


@pytest.mark.parametrize("seed", list_seeds(7, quick=2))
@pytest.mark.parametrize("outcome", ["passed", "stopped"])
def test_default_check_causes_no_write_while_its_result_stays(seed: int, outcome: str) -> None:
    cluster = EtcdLikeCluster(seed)
    idle_writes = cluster.count_writes()
    cluster.services.check_outcomes["n2", "c0"] = outcome
    cluster.run(0.5)
    cluster.need_checks(2)
    assert cluster.count_writes() <= idle_writes + 2


@pytest.mark.parametrize("interval_s", [0.7, 2, 3])
def test_check_keeps_its_interval(interval_s: float) -> None:
    cluster = EtcdLikeCluster()
    cluster.need_checks(interval_s)
    runs_s = cluster.record_times_s(RunCheck, "n1")
    cluster.run(WATCH_S)
    gaps_s = [later - earlier for earlier, later in pairwise(runs_s)]
    assert gaps_s == pytest.approx([interval_s] * len(gaps_s), abs=0.15)
    assert len(runs_s) >= WATCH_S // interval_s


@pytest.mark.parametrize("intervals_s", [(0.001,), (0.001, 0.53, 0.61, 0.79)])
def test_frequent_checks_that_flap_do_not_drive_the_rounds(intervals_s: tuple[float, ...]) -> None:
    cluster = EtcdLikeCluster()
    cluster.need_checks(*intervals_s)
    outcomes = cluster.services.check_outcomes
    runs_s = []

    def flap(process: SimProcess, request: RunCheck) -> None:
        if (process.node.name, request.name) == ("n1", "c0"):
            runs_s.append(cluster.sim.now)
            outcomes["n1", "c0"] = "failed" if len(runs_s) % 2 else "passed"

    cluster.on_request(RunCheck, flap)
    cluster.assert_runs_on(WATCH_S, APP, "n1")
    assert WATCH_S < len(runs_s) < 2.5 * WATCH_S / cluster.timing.round_s


@pytest.mark.parametrize("seed", list_seeds(7, quick=2))
@pytest.mark.parametrize(("outcome", "steps"), [("stopped", 1), ("failed", 2)])
def test_service_leaves_at_once_after_the_second_failure(seed: int, outcome: str, steps: int) -> None:
    cluster = EtcdLikeCluster(seed)
    cluster.need_checks(2)
    cluster.wait_for_check()
    cluster.run(1)
    cluster.services.check_outcomes["n1", "c0"] = outcome
    assert 2.9 < cluster.measure_stop_s() < 3 + steps * AT_ONCE_S


@pytest.mark.parametrize("seed", list_seeds(7, quick=3))
def test_check_that_hangs_is_confirmed_by_one_further_run(seed: int) -> None:
    cluster = EtcdLikeCluster(seed)
    cluster.need_checks(2, timeout_s=4)
    cluster.services.check_outcomes["n1", "c0"] = "hangs"
    assert 3 * 4 < cluster.measure_stop_s() < 2 + 3 * 4 + 2 * AT_ONCE_S


def test_start_that_is_requested_during_a_run_of_its_check_follows_the_next_run_at_once() -> None:
    cluster = EtcdLikeCluster()
    cluster.need_checks(2)
    cluster.stop(APP)
    cluster.run(4)
    cluster.wait_for_check()
    cluster.request(APP, "started")
    starts_s = cluster.record_times_s(Start)
    assert cluster.wait_until(10, lambda: starts_s) < 2 * AT_ONCE_S


@pytest.mark.parametrize("fault", ["power", "lrm"])
def test_confirming_run_does_not_wait_for_a_node_that_is_off_or_has_no_lrm(fault: str) -> None:
    cluster = EtcdLikeCluster()
    cluster.need_checks(10)
    if fault == "power":
        cluster.power_off("n3")
    else:
        cluster.nodes["n3"].disabled_daemons.add("lrm")
        cluster.kill("n3", "lrm")
    cluster.run(40)
    cluster.wait_for_check()
    cluster.run(1)
    cluster.services.check_outcomes["n1", "c0"] = "failed"
    assert cluster.measure_stop_s() < 19 + 2 * AT_ONCE_S


def test_late_run_does_not_shorten_the_fault_that_is_tolerated() -> None:
    cluster = EtcdLikeCluster()
    cluster.need_checks(2)
    cluster.wait_for_check()
    cluster.run(1)
    cluster.pause("n1", "lrm", 1.8)
    cluster.run(1.7)
    cluster.services.check_outcomes["n1", "c0"] = "stopped"
    cluster.run(1.8)
    cluster.services.check_outcomes.clear()
    cluster.assert_runs_on(10, APP, "n1")


def test_outcome_that_arrives_at_the_end_of_a_round_is_published_at_once() -> None:
    cluster = EtcdLikeCluster()
    lrm = cluster.get_daemon("n1", "lrm")
    cluster.request(APP, "stopped")
    cluster.wait_until(10, lambda: lrm.outcomes and lrm.sleep and not cluster.find_nodes(APP))
    outcomes = lrm.outcomes  # they are withheld until the next round has made its last read
    lrm.outcomes = []
    cluster.on_row("n1/lrm", "lrm.active.end_round", lambda _: lrm.outcomes.extend(outcomes))
    cluster.wait_for_state(APP, "stopped", AT_ONCE_S)


def test_shutdown_that_is_requested_during_a_round_begins_at_once() -> None:
    cluster = EtcdLikeCluster()
    cluster.on_row("n1/lrm", "lrm.active.end_round", lambda _: cluster.shut_down("n1"))
    cluster.wait_until(5, lambda: cluster.nodes["n1"].shutdown_kind)
    assert cluster.measure_stop_s() < AT_ONCE_S


def test_job_for_which_a_round_had_no_time_follows_at_once() -> None:
    cluster = EtcdLikeCluster()
    cluster.configure(OTHER, Resource("n1"))
    cluster.wait_for_running(OTHER)
    cluster.run(2)  # no monitor is due yet, whose end would wake the LRM
    cluster.sim.aligns_rounds = False
    pause_s = cluster.timing.round_s + 0.1

    def delay_round(_: SimProcess) -> None:
        cluster.pause("n1", "lrm", pause_s)
        cluster.request(APP, "stopped")

    cluster.nodes["n1"].worker_delays_s[OTHER] = 10
    cluster.on_row("n1/lrm", "lrm.active.spawn", delay_round)
    cluster.request(OTHER, "stopped")
    cluster.wait_until(10, lambda: cluster.get_daemon("n1", "lrm").paused)
    assert cluster.measure_stop_s() < pause_s + AT_ONCE_S
