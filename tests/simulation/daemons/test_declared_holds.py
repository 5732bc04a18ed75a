"""A declared hold is active where its service runs, and nowhere else; and no two services hold the same."""

from __future__ import annotations

import pytest

from hacore.core.documents.node_reports import COPIES_REPORT
from hacore.core.documents.resources import Resource
from hacore.core.documents.unowned import unowned_of
from hacore.core.operations.hold_watch import HoldFindings, HoldWatch
from hacore.core.operations.searches import CopySearch
from hacore.core.protocol.service_results import HoldsReport
from hacore_lab.sim.faults.fault_injection import FaultRun
from hacore_lab.sim.faults.real_state import RealState
from hacore_lab.sim.state_checker import ConvergenceError, ViolationError
from tests.simulation.daemons.simulated_cluster import SimulatedCluster, violates
from tests.simulation.tracing import untraced

APP, GROUP, CONTAINER = "ct:app", "group:shop", "container:app"
PATIENCE_S = 60


class HoldingCluster(SimulatedCluster):
    """The service runs on n1 with CONTAINER, and has declared ``hold``."""

    def __init__(self, sid: str = APP, hold: str = CONTAINER) -> None:
        super().__init__("ct:1")
        self.sid = sid
        self.services.containers[sid] = CONTAINER
        self.configure(sid, Resource("n1", holds=[hold]))
        self.wait_until(30, lambda: self.records.get(sid, {}).get("running"))

    def list_places(self) -> list[str]:
        return [name for name, node in self.nodes.items() if CONTAINER in node.side_effects.present]

    def count_stops(self) -> int:
        return sum(
            count
            for (verb, _, sid, _), count in self.services.driver_calls.items()
            if (verb, sid) == ("stop", self.sid)
        )


@pytest.mark.parametrize("sid", [APP, GROUP])
@pytest.mark.parametrize("is_store_down", [False, True])
def test_service_restarts_when_its_container_has_died(sid: str, is_store_down: bool) -> None:
    cluster = HoldingCluster(sid)
    for node in cluster.nodes.values():
        node.store_fails = is_store_down
    del cluster.nodes["n1"].side_effects.present[CONTAINER]
    cluster.wait_until(PATIENCE_S, lambda: cluster.list_places() == ["n1"] and cluster.is_running(sid))


def test_silent_engine_neither_restarts_nor_keeps_a_service() -> None:
    cluster = HoldingCluster()
    cluster.nodes["n1"].side_effects.is_engine_silent = True
    cluster.assert_never(PATIENCE_S, lambda: cluster.count_stops() or unowned_of(cluster.snapshot))
    assert cluster.show(APP).running


def test_container_on_another_node_is_stopped_and_reported() -> None:
    cluster = HoldingCluster()
    cluster.nodes["n3"].side_effects.present[CONTAINER] = ""
    cluster.wait_until(PATIENCE_S, lambda: cluster.list_places() == ["n1"])
    cluster.run(5)
    assert (COPIES_REPORT.read(cluster.snapshot, "n3")[APP].state, cluster.count_stops()) == ("stopped", 0)


@pytest.mark.parametrize("is_reported", [True, False], ids=["missing", "node of 0.3.0"])
def test_container_that_the_running_service_never_had_is_no_copy(
    monkeypatch: pytest.MonkeyPatch, is_reported: bool
) -> None:
    """Release 0.3.0 has accepted any name, also that of a container which a standby runs for itself."""
    if not is_reported:
        monkeypatch.setattr(HoldWatch, "examine", lambda *_: HoldFindings())
    unrelated = "container:proxy"
    cluster = HoldingCluster(hold=unrelated)
    present = cluster.nodes["n3"].side_effects.present
    present[unrelated] = ""
    cluster.update_lrm("n1")
    cluster.assert_never(PATIENCE_S, lambda: unrelated not in present or COPIES_REPORT.read(cluster.snapshot, "n3"))


def test_container_of_a_stopped_service_is_stopped_on_another_node() -> None:
    cluster = HoldingCluster()
    cluster.stop(APP)
    cluster.nodes["n3"].side_effects.present[CONTAINER] = ""
    cluster.wait_until(PATIENCE_S, lambda: not cluster.list_places())


def move_with_a_wrong_declaration() -> HoldingCluster:
    """The real container was there before the service was added, so its start gave no warning."""
    cluster = HoldingCluster()
    cluster.services.leaking[APP] = CONTAINER
    cluster.configure(APP, Resource("n1", holds=["container:typo"], dismissed=[CONTAINER]))
    cluster.run(10)
    cluster.give_command("enable-node-maintenance n1")
    cluster.run(PATIENCE_S)
    return cluster


def test_hold_that_was_never_seen_keeps_its_service_running_on_the_node() -> None:
    cluster = move_with_a_wrong_declaration()
    assert (cluster.find_nodes(APP), cluster.count_stops()) == (["n1"], 0)
    assert unowned_of(cluster.snapshot)[APP].missing == ("container:typo",)
    cluster.sim.end_leak(APP)
    cluster.configure(APP, Resource("n1", holds=[CONTAINER]))
    cluster.wait_for_move(APP, "n1", PATIENCE_S)


def test_service_runs_twice_without_the_guard_for_missing_holds(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(HoldsReport, "missing", [])
    with violates("SingleOwner"):
        move_with_a_wrong_declaration()


def test_service_whose_hold_was_never_seen_is_recovered_after_a_reset() -> None:
    cluster = HoldingCluster(hold="container:typo")
    cluster.cut("n1")
    cluster.wait_for_move(APP, "n1", PATIENCE_S)


def test_master_holds_back_a_second_holder() -> None:
    cluster = HoldingCluster()
    cluster.configure("ct:other", Resource("n2", holds=[CONTAINER]))
    cluster.assert_never(PATIENCE_S, lambda: cluster.find_nodes("ct:other"))
    assert APP in cluster.status["held_back"]["ct:other"]


def test_running_services_that_hold_the_same_are_left_alone() -> None:
    """Release 0.3.0 has accepted a hold that the type of another service manages."""
    cluster = HoldingCluster()
    cluster.configure("ct:other", Resource("n2"))
    cluster.wait_for_running("ct:other")
    cluster.nodes["n2"].side_effects.present[CONTAINER] = ""
    cluster.configure("ct:other", Resource("n2", holds=[CONTAINER]))
    cluster.kill(cluster.find_master(), "crm")
    cluster.assert_never(
        PATIENCE_S, lambda: cluster.list_places() != ["n1", "n2"] or not cluster.is_running(APP, "ct:other")
    )
    assert RealState(cluster.sim).read_view().services["ct:other"].conflict


@pytest.mark.thorough
@untraced
@pytest.mark.parametrize(
    ("kind", "owner", "guard", "replacement"),
    [
        ("dead_container", HoldWatch, "examine", lambda *_: HoldFindings()),
        ("container_copy", CopySearch, "_list_held", lambda *_: []),
    ],
    ids=["monitor", "search"],
)
def test_random_faults_need_each_guard(
    monkeypatch: pytest.MonkeyPatch, kind: str, owner: type, guard: str, replacement: object
) -> None:
    def run_seeds() -> None:
        for seed in range(8):  # in some, a reset ends the fault
            FaultRun(seed, fault_kinds=[kind]).run()

    monkeypatch.setattr(owner, guard, replacement)
    with pytest.raises((ViolationError, ConvergenceError), match="container"):
        run_seeds()
