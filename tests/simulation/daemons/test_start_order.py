"""Start order, with the real daemons in the simulator. The application is on n1, the database on n2."""

from __future__ import annotations

from typing import Any

import pytest

from hacore.core.documents.rules import StartOrder
from hacore.core.protocol.worker_requests import Start
from hacore_lab.sim.node_state import SimProcess
from tests.simulation.daemons.simulated_cluster import SIDS, SimulatedCluster
from tests.simulation.tracing import traced_in_long_tests

pytestmark = traced_in_long_tests
APP, DB, _ = SIDS


class OrderedCluster(SimulatedCluster):
    def __init__(self, seed: int = 1, **rule: Any) -> None:
        super().__init__(seed=seed)
        self.set_rules(boot=StartOrder([APP], [DB], **rule))
        self.starts: list[bool] = []
        """For each start of the application: whether the database was running."""
        self.run(5)
        self.on_request(Start, self._record_start)

    def _record_start(self, _: SimProcess, request: Start) -> None:
        if request.sid == APP:
            self.starts.append(bool(self.find_nodes(DB)))

    def make_application_wait(self) -> None:
        self.stop(DB)
        self.stop_by_hand(APP, "n1")
        self.assert_never(30, lambda: self.starts)

    def restart_lrm(self) -> None:
        old = self.get_daemon("n1", "lrm")
        self.update_lrm("n1")
        self.wait_until(30, lambda: old.node.daemons.get("lrm", old) is not old)
        self.run(15)


@pytest.mark.thorough
@pytest.mark.parametrize("late_s", [0, 2, 5, 100])
@pytest.mark.parametrize("disable", [False, True])
def test_cold_start_does_not_trust_the_old_status(late_s: int, disable: bool) -> None:
    cluster = OrderedCluster(disable=disable)
    cluster.services.hanging.add(DB)
    cluster.power_off(*cluster.nodes)
    cluster.boot("n1", "n3")
    cluster.sim.schedule(late_s, cluster.boot, "n2")
    cluster.wait_for_all(200)
    assert cluster.starts == [not disable]


@pytest.mark.thorough
@pytest.mark.parametrize("seed", range(3))
def test_maintenance_and_recovery(seed: int) -> None:
    cluster = OrderedCluster(seed)
    cluster.move(DB, "n1")
    cluster.services.hanging.add(DB)
    cluster.give_command("enable-node-maintenance n1")
    cluster.wait_until(200, lambda: len(cluster.starts) == 1)
    cluster.run(5)
    cluster.give_command("disable-node-maintenance n1")
    cluster.wait_until(200, lambda: cluster.services.running["n1"] == {APP, DB})
    cluster.power_off("n1")
    cluster.wait_for_all(200)
    assert cluster.starts == [True] * 3


@pytest.mark.thorough
@pytest.mark.parametrize("strict", [False, True])
def test_timeout(strict: bool) -> None:
    cluster = OrderedCluster(timeout_s=40, strict=strict)
    cluster.make_application_wait()
    cluster.run(30)
    cluster.request(DB, "started")
    cluster.wait_for_all(200)
    assert cluster.starts == [strict]


def test_waiting_start_blocks_neither_restart_nor_maintenance_nor_shutdown() -> None:
    cluster = OrderedCluster(strict=True)
    cluster.make_application_wait()
    cluster.restart_lrm()
    cluster.give_command("enable-node-maintenance n1")
    cluster.wait_until(30, lambda: cluster.read_record(APP)["node"] != "n1")
    node = cluster.read_record(APP)["node"]
    cluster.run(5)
    cluster.shut_down(node)
    cluster.wait_for_power_off(node, 10)
    assert cluster.starts == []


def test_running_service_does_not_wait_after_a_restart_of_its_lrm() -> None:
    cluster = OrderedCluster(strict=True)
    cluster.stop(DB)
    cluster.restart_lrm()
    assert cluster.read_record(APP)["running"]
    assert cluster.starts == []
