"""Simulated faults of services and machines that last for a while."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from hacore.core.protocol.job_requests import Spawn
from hacore_lab.sim.part_faults import AGENT_TIMEOUT_S, ANY, Symptom
from hacore_lab.sim.simulated_parts import PROBE_GIVE_UP_S
from tests.simulation.daemons.simulated_cluster import SimulatedCluster
from tests.simulation.tracing import untraced


@pytest.mark.thorough
@pytest.mark.parametrize(("hangs_s", "gives_up"), [(PROBE_GIVE_UP_S / 2, False), (PROBE_GIVE_UP_S * 2, True)])
def test_worker_gives_up_on_a_monitor_that_hangs_for_long(
    hangs_s: float, gives_up: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = SimulatedCluster()
    sim = cluster.sim
    monkeypatch.setattr(sim.checker, "on_outcome", recorder := Mock(wraps=sim.checker.on_outcome))
    sim.services.unresponsive.add("ct:1")
    sim.schedule(hangs_s, sim.services.unresponsive.clear)
    sim.run(PROBE_GIVE_UP_S / 3)
    assert [worker.machine.job.sid for worker in sim.nodes["n1"].workers] == ["ct:1"]
    sim.run(PROBE_GIVE_UP_S)
    first = next(call.args[1] for call in recorder.mock_calls if call.args[1].sid == "ct:1")
    assert (first.code == "unknown") == gives_up
    assert cluster.find_nodes("ct:1") == ["n1"]


@pytest.mark.thorough
@pytest.mark.parametrize(("symptom", "tries"), [("fails", 1), ("times_out", 1), ("hangs", 0)])
def test_start_with_a_fault_starts_nothing(symptom: Symptom, tries: int) -> None:
    cluster = SimulatedCluster()
    services = cluster.services
    services.driver_calls.clear()
    services.faults.operations[ANY, "ct:1", ANY, "start"] = symptom
    cluster.crash("ct:1")
    cluster.assert_never(AGENT_TIMEOUT_S + 10, lambda: cluster.find_nodes("ct:1"))
    assert min(services.driver_calls["start", "n1", "ct:1", "ct:1"], 1) == tries
    services.faults.operations.clear()
    cluster.wait_for_running("ct:1", within_s=90)


@pytest.mark.thorough
def test_crash_loop_on_one_node_ends_on_another() -> None:
    cluster = SimulatedCluster()
    cluster.services.faults.crash_loops["n1", "ct:1", ANY] = 2.0
    cluster.crash("ct:1")
    cluster.wait_until(120, lambda: cluster.find_nodes("ct:1") in (["n2"], ["n3"]))
    cluster.assert_never(10, lambda: not cluster.find_nodes("ct:1"))


@pytest.mark.thorough
@untraced
def test_lrm_survives_an_exception_that_recurs_for_a_moment() -> None:
    cluster = SimulatedCluster()
    lrm = cluster.get_daemon("n1", "lrm")
    lrm.node.failing_requests.add(("lrm", Spawn))
    cluster.crash("ct:1")
    cluster.assert_never(10, lambda: cluster.find_nodes("ct:1"))
    lrm.node.failing_requests.clear()
    cluster.wait_until(10, lambda: cluster.find_nodes("ct:1") == ["n1"])
    assert lrm.alive


def test_defective_node_does_not_return_from_a_reboot() -> None:
    cluster = SimulatedCluster()
    cluster.sim.boot_s = 50.0
    defective, other = cluster.nodes["n1"], cluster.nodes["n2"]
    defective.is_defective = True
    for name in ("n1", "n2"):
        cluster.sim.shut_down(name, "reboot")
    cluster.wait_until(20, lambda: not (defective.powered or other.powered))
    cluster.assert_never(cluster.sim.boot_s - 20, lambda: other.powered)
    cluster.wait_until(21, lambda: other.powered)
    assert not defective.powered
