"""The replica table runs in simulated clusters, with a simulated device: no confirmed write is lost."""

from collections import Counter
from typing import Any

import pytest

from hacore.core.daemons.replica_runs import START_TRIES
from hacore.core.documents.replica_records import record_key
from hacore.core.documents.resources import Resource
from hacore.core.protocol.properties import NO_OUTDATED_PROMOTION, NO_SPLIT_BRAIN
from hacore.core.protocol.requests import Request
from hacore.core.protocol.round_requests import RowFired
from hacore.core.protocol.store_requests import Read
from hacore_lab.sim.faults.fault_actions import MIRROR_NAME, MIRRORED_SID
from hacore_lab.sim.faults.fault_injection import FaultRun
from hacore_lab.sim.node_state import SimProcess
from tests.simulation.daemons.simulated_cluster import SimulatedCluster, list_seeds, violates
from tests.simulation.daemons.weakened_variants import VARIANTS
from tests.simulation.tracing import traced_in_long_tests

pytestmark = traced_in_long_tests
FAILOVER_S = 120.0
REPLICA_FAULTS = ("replica_link", "replica_disk", "replica_primary")


class Cluster(SimulatedCluster):
    """The service runs on n1, and its replicas on n1 and n3 are recorded as current."""

    def __init__(self, **options: Any) -> None:
        super().__init__("ct:1", **options)
        self.rows = Counter[str]()
        self.on_request(RowFired, lambda _, request: self.rows.update([request.row]))
        self.mirror = self.sim.add_mirror(MIRROR_NAME, "n1", "n3")
        self.configure(MIRRORED_SID, Resource("n1", config={"device": MIRROR_NAME}))
        self.wait_for_writes("n1")
        self.wait_for_record("n1", "n3")

    def wait_for_record(self, *nodes: str) -> None:
        self.wait_until(FAILOVER_S, lambda: self.read(record_key(MIRROR_NAME)) == {"current": [*nodes]})

    def wait_for_writes(self, node: str) -> None:
        before = self.mirror.confirmed
        self.wait_until(FAILOVER_S, lambda: self.mirror.confirmed > before and self.find_nodes(MIRRORED_SID) == [node])

    def assert_no_writes(self, duration_s: float) -> None:
        before = self.mirror.confirmed
        self.assert_never(duration_s, lambda: self.mirror.confirmed > before)


def test_writes_wait_for_the_claim_and_the_peer_is_recorded_after_its_resynchronisation() -> None:
    cluster = Cluster()
    cluster.mirror.is_cut = cluster.nodes["n1"].store_is_full = True
    cluster.assert_no_writes(4)
    assert cluster.rows["replica.answered.unconfirmed"] > 1
    cluster.nodes["n1"].store_is_full = False
    cluster.wait_for_writes("n1")
    assert cluster.read(record_key(MIRROR_NAME)) == {"current": ["n1"]}
    cluster.mirror.is_cut = False
    cluster.wait_for_record("n1", "n3")
    assert cluster.mirror.replicas["n3"].version == cluster.mirror.confirmed


def test_successor_claims_before_its_promotion() -> None:
    cluster = Cluster()
    cluster.power_off("n1")
    cluster.wait_for_writes("n3")
    assert cluster.read(record_key(MIRROR_NAME)) == {"current": ["n3"]}


def test_regular_check_repeats_a_claim_that_was_killed() -> None:
    cluster, killed = Cluster(), list[SimProcess]()

    def kill(claim: SimProcess) -> None:
        killed.append(claim)
        cluster.sim.kill(claim)

    cluster.on_row("n1/replica", "replica.begin.claim", kill)
    cluster.mirror.is_cut = True
    cluster.wait_for_writes("n1")
    assert killed


def test_failed_disk_is_recorded_without_a_claim() -> None:
    cluster = Cluster()
    own = cluster.mirror.replicas["n1"]
    own.has_failed_disk, own.is_up_to_date = True, False
    cluster.wait_for_record("n3")
    cluster.wait_for_writes("n1")
    assert not cluster.rows["replica.claiming.write"]


@pytest.mark.parametrize(("failed_reads", "failed_starts"), [(START_TRIES - 1, 0), (START_TRIES, 1)])
def test_start_tolerates_some_failed_reads(failed_reads: int, failed_starts: int) -> None:
    cluster = Cluster()
    failures = iter(range(failed_reads))

    def refuse_reads_of_starts(process: SimProcess, request: Request[Any]) -> None:
        is_start = process.kind == "replica" and bool(process.node.workers) and isinstance(request, Read)
        process.node.store_refuses = is_start and next(failures, None) is not None

    cluster.sim.before_request = refuse_reads_of_starts
    cluster.crash(MIRRORED_SID)
    cluster.wait_for_writes("n1")
    assert next(failures, None) is None
    assert len(cluster.list_events("start_failed")) == failed_starts


def test_promotion_of_an_outdated_replica_loses_writes() -> None:
    cluster = Cluster(**VARIANTS["grant a claim without the store"].options)
    cluster.sim.checker.disabled_properties = frozenset({NO_OUTDATED_PROMOTION})
    cluster.cut("n1")
    with violates(NO_SPLIT_BRAIN.name):
        cluster.run(FAILOVER_S)


@pytest.mark.thorough
@pytest.mark.parametrize("seed", list_seeds(100))
def test_random_faults_lose_no_write(seed: int) -> None:
    others = ("cut", "quota", "lost_answers", "power", "kill", "pause", "relocate", "maintenance")
    sim = FaultRun(seed, {"ct:1": "n1"}, 60.0, fault_kinds=(*REPLICA_FAULTS, *others[seed % 2 :: 2])).run()
    assert sim.mirrors[MIRROR_NAME].confirmed
