"""When the master migrates the store, and what the daemons do with a format that they do not know."""

import pytest

from hacore.core.documents.document_keys import FORMAT_KEY, OWNERS, RESOURCES, STATUS, UPDATE
from hacore.core.documents.migrations import FORMAT
from hacore.core.documents.progress import progress_key
from hacore.core.documents.stored_format import make_format_documents
from hacore.core.protocol.previous_release import MIGRATION_DELAY_S
from hacore.core.protocol.store_requests import Transact
from tests.simulation.daemons.simulated_cluster import SimulatedCluster

WAIT_S = 2 * MIGRATION_DELAY_S


class OldCluster(SimulatedCluster):
    """Its store has neither a number nor owner records, and its first service has a field of 0.4.0."""

    def __init__(self) -> None:
        super().__init__()
        resources, sid = self.read(RESOURCES), self.sids[0]
        self.sim.write(RESOURCES, resources | {sid: resources[sid] | {"lock": "backup"}})

    def start(self) -> None:
        super().start()
        self.sim.write(FORMAT_KEY, None)

    def is_migrated(self) -> bool:
        return self.read(FORMAT_KEY) == {"number": FORMAT} and "lock" not in self.read(RESOURCES)[self.sids[0]]


def test_master_migrates_without_disturbing_a_service() -> None:
    cluster = OldCluster()
    cluster.assert_never(MIGRATION_DELAY_S - 1 - cluster.sim.now, lambda: cluster.read(FORMAT_KEY))
    assert cluster.read(OWNERS) is None
    cluster.assert_uninterrupted(WAIT_S)
    assert cluster.is_migrated()
    assert cluster.list_events("store_migrated") == ["store_migrated"]
    assert cluster.read(OWNERS)["awaited"] == []
    cluster.move(cluster.sids[0], "n2")
    assert cluster.read(STATUS).items() >= make_format_documents()[STATUS].items(), "0.4.0 stays locked out"


@pytest.mark.parametrize("daemon", ["crm", "lrm"])
def test_node_that_is_off_counts_with_its_last_version(daemon: str) -> None:
    cluster = OldCluster()
    cluster.power_off("n3")
    cluster.run(1)
    cluster.sim.write(progress_key("n3", daemon), {"at_s": 1, "schema_level": 2})
    cluster.assert_never(WAIT_S, lambda: cluster.read(FORMAT_KEY))
    cluster.boot("n3")
    cluster.wait_until(WAIT_S, cluster.is_migrated)


def test_updated_node_that_is_off_delays_nothing() -> None:
    cluster = OldCluster()
    cluster.run(5)
    cluster.power_off("n3")
    cluster.wait_until(WAIT_S, cluster.is_migrated)


def test_migration_waits_for_the_end_of_an_update() -> None:
    cluster = OldCluster()
    cluster.sim.write(UPDATE, {"node": "n3"})
    cluster.assert_never(WAIT_S, lambda: cluster.read(FORMAT_KEY))
    cluster.sim.write(UPDATE, None)
    cluster.wait_until(WAIT_S, cluster.is_migrated)


def test_next_master_completes_the_migration() -> None:
    cluster = OldCluster()
    cluster.wait_until(WAIT_S, lambda: cluster.read(FORMAT_KEY))
    cluster.power_off(cluster.find_master())
    assert not cluster.is_migrated()
    cluster.wait_until(2 * WAIT_S, cluster.is_migrated)
    cluster.wait_for_all()


def test_step_that_always_fails_prevents_no_failover() -> None:
    def spoil(_: object, request: Transact) -> None:
        if FORMAT_KEY in request.writes:
            cluster.sim.write(UPDATE, {})

    cluster = OldCluster()
    cluster.on_request(Transact, spoil)
    cluster.run(WAIT_S)
    sid, node = cluster.find_service_off_master()
    cluster.power_off(node)
    cluster.wait_for_recovery(sid, node)
    assert not cluster.is_migrated()


def test_daemons_leave_a_newer_store_and_its_services_alone() -> None:
    cluster = SimulatedCluster()
    cluster.run(5)
    cluster.sim.write(FORMAT_KEY, {"number": FORMAT + 1})
    cluster.request(cluster.sids[0], "stopped")
    before = cluster.sim.store.revision
    cluster.assert_uninterrupted(WAIT_S)
    assert cluster.count_resets() == 0
    written = {key for key, document in cluster.sim.store.documents.items() if document.revision > before}
    assert {key.partition("/")[0] for key in written} == {"heartbeat", "lock"}
    errors = [event["problem"] for event in cluster.sim.events.entries if event["event"] == "document_error"]
    assert len(errors) == 6
    assert all(f"has format {FORMAT + 1}" in error for error in errors)
