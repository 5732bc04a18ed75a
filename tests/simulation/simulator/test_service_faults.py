"""Simulated faults of services and machines that last for a while."""

from __future__ import annotations

import pytest

from hacore.core.daemons.worker import undetermined_outcome
from hacore.core.protocol.requests import Job, Outcome
from hacore_lab.sim.node_state import SimProcess
from hacore_lab.sim.request_handlers import PROBE_GIVE_UP_S
from hacore_lab.sim.state_checker import SafetyChecker
from tests.simulation.daemons.simulated_cluster import SimulatedCluster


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
    job = Job(first.request_id, "ct:1", "watch", {})
    assert (first == undetermined_outcome(job)) == gives_up
    assert cluster.operator.find_nodes("ct:1") == ["n1"]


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
