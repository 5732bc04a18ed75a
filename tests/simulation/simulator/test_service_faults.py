"""Simulated faults of services and machines that last for a while."""

from __future__ import annotations

import pytest

from hacore.core.protocol.requests import Outcome, Spawn
from hacore_lab.sim.node_state import SimProcess
from hacore_lab.sim.part_faults import AGENT_TIMEOUT_S, ANY, Symptom
from hacore_lab.sim.simulated_parts import PROBE_GIVE_UP_S
from hacore_lab.sim.state_checker import SafetyChecker
from tests.simulation.daemons.simulated_cluster import SimulatedCluster
from tests.simulation.tracing import untraced


class OutcomeRecorder(SafetyChecker):
    """Records the outcomes of all workers."""

    outcomes: list[Outcome]

    def on_outcome(self, lrm: SimProcess, outcome: Outcome) -> None:
        self.outcomes.append(outcome)
        super().on_outcome(lrm, outcome)


@pytest.mark.thorough
@pytest.mark.parametrize(("hangs_s", "gives_up"), [(PROBE_GIVE_UP_S / 2, False), (PROBE_GIVE_UP_S * 2, True)])
def test_worker_gives_up_on_a_monitor_that_hangs_for_long(hangs_s: float, gives_up: bool) -> None:
    cluster = SimulatedCluster()
    sim = cluster.sim
    sim.checker = recorder = OutcomeRecorder(sim)
    recorder.outcomes = []
    sim.services.unresponsive.add("ct:1")
    sim.schedule(hangs_s, lambda: sim.services.unresponsive.discard("ct:1"))
    sim.run(PROBE_GIVE_UP_S / 3)
    assert [worker.machine.job.sid for worker in sim.nodes["n1"].workers] == ["ct:1"]
    sim.run(PROBE_GIVE_UP_S)
    [first, *_] = [outcome for outcome in recorder.outcomes if outcome.sid == "ct:1"]
    assert (first.code == "unknown") == gives_up
    assert cluster.find_nodes("ct:1") == ["n1"]


@pytest.mark.thorough
@pytest.mark.parametrize(("symptom", "tries"), [("fails", 1), ("times_out", 1), ("hangs", 0)])
def test_start_with_a_fault_starts_nothing(symptom: Symptom, tries: int) -> None:
    cluster = SimulatedCluster()
    services = cluster.sim.services
    services.driver_calls.clear()
    services.faults.operations[ANY, "ct:1", ANY, "start"] = symptom
    services.crash("n1", "ct:1", "ct:1")
    cluster.assert_never(AGENT_TIMEOUT_S + 10, lambda: bool(cluster.find_nodes("ct:1")))
    assert min(services.driver_calls["start", "n1", "ct:1", "ct:1"], 1) == tries
    services.faults.operations.clear()
    cluster.wait_until(90, lambda: cluster.is_running("ct:1"))


@pytest.mark.thorough
def test_crash_loop_on_one_node_ends_on_another() -> None:
    cluster = SimulatedCluster()
    cluster.sim.services.faults.crash_loops["n1", "ct:1", ANY] = 2.0
    cluster.sim.services.crash("n1", "ct:1", "ct:1")
    cluster.wait_until(120, lambda: cluster.find_nodes("ct:1") in (["n2"], ["n3"]))
    cluster.assert_never(10, lambda: not cluster.find_nodes("ct:1"))


@pytest.mark.thorough
@untraced
def test_lrm_survives_an_exception_that_recurs_for_a_moment() -> None:
    cluster = SimulatedCluster()
    lrm = cluster.get_daemon("n1", "lrm")
    lrm.node.failing_requests.add(("lrm", Spawn))
    cluster.sim.services.crash("n1", "ct:1", "ct:1")
    cluster.assert_never(10, lambda: bool(cluster.find_nodes("ct:1")))
    lrm.node.failing_requests.clear()
    cluster.wait_until(10, lambda: cluster.find_nodes("ct:1") == ["n1"])
    assert lrm.alive


def test_defective_node_does_not_return_from_a_reboot() -> None:
    cluster = SimulatedCluster()
    cluster.sim.boot_s = 50.0
    cluster.sim.nodes["n1"].is_defective = True
    for name in ("n1", "n2"):
        cluster.sim.shut_down(name, "reboot")
    cluster.wait_until(20, lambda: not (cluster.sim.nodes["n1"].powered or cluster.sim.nodes["n2"].powered))
    cluster.assert_never(cluster.sim.boot_s - 20, lambda: cluster.sim.nodes["n2"].powered)
    cluster.wait_until(21, lambda: cluster.sim.nodes["n2"].powered)
    assert not cluster.sim.nodes["n1"].powered
