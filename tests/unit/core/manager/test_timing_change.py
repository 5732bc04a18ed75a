"""Nodes reach a new timing one at a time, and their timings can coexist at every step."""

from itertools import combinations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hacore.core.documents.document_keys import MEMBERS, SETTINGS, STATUS, UPDATE
from hacore.core.documents.manager_status import Disarm, ServiceRecord, Status
from hacore.core.documents.operator_documents import Update
from hacore.core.documents.settings_document import Settings
from hacore.core.documents.timing_records import timing_key
from hacore.core.manager.node_lifecycle import TimingChange, can_coexist
from hacore.core.protocol.durations import Timing
from hacore.interlock.locks import MANAGER_LOCK_KEY, Lock
from tests.unit.core.manager.cluster_state import make_snapshot

NODES = ["n1", "n2", "n3"]
DEFAULT, SLOW = Timing(), Timing(round_s=10.0)
seconds = st.floats(0.1, 20.0)
timings = st.builds(
    Timing, round_s=seconds, call_timeout_s=seconds, hardware_s=seconds, missed_rounds=st.integers(1, 4)
)


class Cluster:
    """Three nodes with a service each."""

    def __init__(self, target: Timing = SLOW, old: Timing = DEFAULT) -> None:
        self.in_use, self.target = dict.fromkeys(NODES, old), target
        services = {f"proc:{node}": ServiceRecord("started", node, "1") for node in NODES}
        self.status = Status(nodes=dict.fromkeys(NODES, "online"), services=services)
        self.update = Update()

    @property
    def change(self) -> TimingChange:
        values = {
            MEMBERS: NODES,
            UPDATE: self.update,
            STATUS: self.status,
            SETTINGS: Settings(timing=self.target.settings()),
            MANAGER_LOCK_KEY: Lock("n1").to_document(),
            **{timing_key(node): timing.settings() for node, timing in self.in_use.items()},
        }
        return TimingChange(make_snapshot(values))

    def set_state(self, node: str, state: str) -> None:
        """Change the state of the node's service."""
        self.status.services[f"proc:{node}"] = ServiceRecord(state, node, "2")

    def restart_due_nodes(self) -> list[str]:
        change = self.change
        due = [node for node in NODES if change.is_restart_due(node)]
        self.in_use |= {node: change.next_timing(node) for node in due}
        return due


@pytest.mark.thorough
@given(old=timings, abandoned=timings, steps=st.integers(0, 5), target=timings)
def test_nodes_reach_the_target_and_always_coexist(old: Timing, abandoned: Timing, steps: int, target: Timing) -> None:
    cluster = Cluster(abandoned, old)
    for wanted in [abandoned] * steps + [target] * 2 * len(NODES):
        cluster.target = wanted
        assert len(cluster.restart_due_nodes()) <= 1
        for one, other in combinations(cluster.in_use.values(), 2):
            assert can_coexist(one, other)
            assert min(one.offline_s, other.offline_s) > max(one.round_s, other.round_s)
    assert set(cluster.in_use.values()) == {target}
    assert cluster.change.describe() == ""


def test_only_a_large_change_needs_a_second_restart() -> None:
    for target, order in (Timing(reboot_s=60), NODES), (SLOW, [*NODES, "n1", "n2"]):
        cluster = Cluster(target)
        assert [node for _ in range(9) for node in cluster.restart_due_nodes()] == order


def test_node_that_does_not_resume_stops_the_change_and_is_reverted_first() -> None:
    cluster = Cluster(Timing(hardware_s=900))
    assert cluster.restart_due_nodes() + cluster.restart_due_nodes() == ["n1", "n2"]
    cluster.set_state("n2", "freeze")
    assert cluster.restart_due_nodes() == []
    assert cluster.change.describe().endswith("on n3: n2 has not resumed its services yet")
    cluster.target = Timing()
    assert cluster.restart_due_nodes() == ["n2"]


def test_node_that_is_off_delays_nothing() -> None:
    cluster = Cluster()
    cluster.status.nodes["n1"] = "unknown"
    assert cluster.change.is_restart_due("n2")
    assert cluster.change.pending == ["n2", "n3"]


def test_longer_call_timeout_applies_at_the_first_start() -> None:
    assert Cluster(Timing(round_s=10, call_timeout_s=3)).change.next_timing("n1").call_timeout_s == 3


def test_obstacles_are_named() -> None:
    failed, disarmed, older = (Cluster() for _ in range(3))
    failed.set_state("n1", "error")
    disarmed.status.disarm = Disarm("freeze", "disarmed")
    del older.in_use["n3"]
    for cluster, text in (
        (failed, "proc:n1 is FAILED"),
        (disarmed, "hacore cluster resume"),
        (older, "n3 has not recorded"),
    ):
        assert cluster.restart_due_nodes() == []
        assert text in cluster.change.describe()


def test_change_pauses_while_the_cluster_is_shut_down() -> None:
    """A restart would freeze the services that the shutdown must stop."""
    cluster = Cluster()
    cluster.status.shutdown = True
    assert cluster.restart_due_nodes() == []
    assert "the cluster is shut down" in cluster.change.describe()
    cluster.status.shutdown = False
    assert cluster.restart_due_nodes() == ["n1"]


def test_service_that_waits_for_room_delays_nothing() -> None:
    cluster = Cluster()
    cluster.set_state("n1", "request_start")
    assert cluster.restart_due_nodes() == ["n1"]


def test_update_is_not_interrupted_in_a_cluster_without_services() -> None:
    cluster = Cluster()
    cluster.status.services.clear()
    cluster.update = Update("n2")
    assert cluster.restart_due_nodes() == ["n1", "n3"]


def test_node_that_is_off_with_frozen_services_is_named() -> None:
    cluster = Cluster()
    cluster.status.nodes["n2"] = "unknown"
    cluster.set_state("n2", "freeze")
    assert "n2 is not online" in cluster.change.describe()
