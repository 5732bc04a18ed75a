"""Every row of the disarm table fires in a decision over real documents; nothing is touched while disarmed."""

from dataclasses import dataclass

import pytest

from hacore.core.documents.lrm_status import LrmStatus
from hacore.core.documents.manager_status import Disarm, status_of
from hacore.core.documents.resources import Resource
from hacore.core.protocol.tables.disarm_table import DISARM
from hacore.interlock.locks import Lock
from tests.unit.core.manager.cluster_state import (
    NODES,
    VM,
    WEB,
    ClusterState,
    cluster_with,
    event_kinds,
    record_fired_rows,
)


@dataclass(frozen=True)
class DisarmCase:
    """A row, and the state of the disarm request after one decision; "" is armed."""

    row: str
    expected: str
    command: str = ""
    mode: str = "freeze"
    busy: bool = False
    """A service is moving to another node."""
    released: bool = False
    """Every LRM has published mode disarm and freed its lock."""

    def build_cluster(self) -> ClusterState:
        cluster = cluster_with("freeze", generation=4, resource=Resource("n2"))
        if self.busy:
            cluster.add(VM, "migrate", "n1", "8", target="n2")
        if (state := DISARM.by_id[self.row].state) != "armed":
            cluster.status.disarm = Disarm(self.mode, state)
        if self.released:
            cluster.lrms = {node: LrmStatus("disarm", 4) for node in NODES}
        cluster.locks = {node: Lock("" if self.released else node, 3, 0, 9.0) for node in NODES}
        if self.command:
            cluster.add_command(self.command)
        return cluster


REQUEST = DisarmCase("disarm.armed.request", "disarming", "disarm-ha freeze")
ALL_RELEASED = DisarmCase("disarm.disarming.done", "disarmed", released=True)
CASES = [
    REQUEST,
    DisarmCase("disarm.armed.stay", ""),
    DisarmCase("disarm.deferred.arm", "", "arm-ha", busy=True),
    DisarmCase("disarm.deferred.start", "disarming"),
    DisarmCase("disarm.deferred.wait", "deferred", busy=True),
    DisarmCase("disarm.disarming.arm", "", "arm-ha"),
    DisarmCase("disarm.disarming.defer", "deferred", busy=True),
    ALL_RELEASED,
    DisarmCase("disarm.disarming.wait", "disarming"),
    DisarmCase("disarm.disarmed.arm", "", "arm-ha", released=True),
    DisarmCase("disarm.disarmed.stay", "disarmed", released=True),
]


@pytest.mark.parametrize("case", CASES, ids=[case.row for case in CASES])
def test_row_fires_with_the_expected_result(case: DisarmCase) -> None:
    cluster = case.build_cluster()
    with record_fired_rows() as rows:
        status = cluster.decide_status()
    assert case.row in rows
    assert (status.disarm.state if status.disarm else "") == case.expected
    assert status.disarm is None or status.disarm.mode == case.mode
    assert status.services[WEB].node == "n1"


def test_every_row_of_the_disarm_table_has_a_case() -> None:
    assert set(DISARM.by_id) <= {case.row for case in CASES}


@pytest.mark.parametrize("mode", ["freeze", "ignore"])
def test_command_carries_the_mode(mode: str) -> None:
    cluster = ClusterState()
    cluster.add_command(f"disarm-ha {mode}")
    assert cluster.decide_status().disarm == Disarm(mode, "disarming")


@pytest.mark.parametrize("node", NODES)
def test_one_held_lock_or_one_missing_answer_defers_the_end_of_disarming(node: str) -> None:
    locked, silent = ALL_RELEASED.build_cluster(), ALL_RELEASED.build_cluster()
    locked.locks[node], silent.lrms[node] = Lock(node, 3, 0, 9.0), LrmStatus("active", 4)
    assert "disarmed" not in event_kinds(locked.decide()) + event_kinds(silent.decide())


def test_node_that_is_away_does_not_defer_the_end_of_disarming() -> None:
    """Its services are in freeze, or it is fenced first: that is what deferred is for."""
    cluster = ALL_RELEASED.build_cluster()
    cluster.lose_nodes("n2", condition="away")
    cluster.locks["n2"] = Lock("n2", 3, 0, 9.0)
    assert "disarmed" in event_kinds(cluster.decide())


def test_services_freeze_with_the_generation_of_their_lrm_and_stay_until_armed() -> None:
    cluster = ClusterState()
    for number, state in enumerate(("started", "stopped", "request_stop", "request_start"), 1):
        node, wanted = f"n{number % 3 + 1}", "started" if "start" in state else "stopped"
        cluster.add(f"proc:{state.replace('_', '-')}", state, node, str(number), Resource(node, wanted))
    cluster.lrms = {node: LrmStatus("disarm", 10 + number) for number, node in enumerate(NODES)}
    cluster.add_command("disarm-ha freeze")
    settled = cluster.settle()
    records = status_of(settled).services.values()
    assert {(record.state, record.node, record.generation) for record in records} == {
        ("freeze", node, 10 + number) for number, node in enumerate(NODES)
    }
    cluster.lose_nodes("n1", "n2")
    assert {"fence", "recovery"}.isdisjoint(
        record.state for record in status_of(cluster.settle(settled)).services.values()
    )


def test_records_are_kept_while_disarmed() -> None:
    cluster = cluster_with("freeze")
    cluster.status.disarm = Disarm("freeze", "disarmed")
    cluster.resources = {VM: Resource("n1")}
    assert set(cluster.decide_status().services) == {WEB}


@pytest.mark.parametrize(("state", "event"), [("disarmed", "rearmed"), ("disarming", "disarm_withdrawn")])
def test_arming_is_reported_after_its_effects(state: str, event: str) -> None:
    cluster = ClusterState()
    cluster.status.disarm = Disarm("freeze", state)
    cluster.add(WEB, "freeze")
    cluster.add_command("arm-ha")
    assert event_kinds(cluster.decide()) == ["service_state", event]


def test_steps_are_recorded_and_their_command_is_not_refused() -> None:
    decision = REQUEST.build_cluster().decide()
    rows = [step.row for step in decision.row_decisions if step.row in DISARM.by_id]
    assert rows == ["disarm.armed.request", "disarm.deferred.start"]
    assert "command_refused" not in event_kinds(decision)


def test_service_may_be_removed_while_it_is_handed_over() -> None:
    cluster = DisarmCase("disarm.disarmed.arm", "", "arm-ha", mode="ignore").build_cluster()
    del cluster.resources[WEB]
    assert "rearmed" in event_kinds(cluster.decide())
