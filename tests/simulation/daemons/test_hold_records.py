"""Even if the master admits two services with one device, only one of them uses it."""

import pytest

from hacore.core.documents.document_keys import HOLDS
from hacore.core.manager import admission
from hacore_lab.sim.interlock_bypass import without_interlock
from tests.simulation.daemons.disk_cluster import FIRST, OTHER, OWNER, DiskCluster, write_at_random
from tests.simulation.daemons.simulated_cluster import list_seeds, violates
from tests.simulation.tracing import untraced

pytestmark = untraced  # a replay would use the correct master


@pytest.fixture(autouse=True)
def admitting_all(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(admission.UseHolders, "find_conflict", lambda *_: None)


def test_device_is_used_twice_without_the_rule_and_the_interlock() -> None:
    with violates("SingleOwner"), without_interlock():
        write_at_random(0)


@pytest.mark.parametrize("seed", list_seeds(60, quick=2))
def test_interlock_alone_keeps_a_device_with_one_service(seed: int) -> None:
    write_at_random(seed)


def test_hold_record_follows_its_service_and_passes_on_after_its_stop() -> None:
    cluster = DiskCluster()
    revision = cluster.sim.store[HOLDS].revision
    cluster.write(OTHER, "sda")
    cluster.assert_devices_stay()
    cluster.power_off("n1")
    cluster.wait_for({})
    cluster.wait_for(FIRST)
    assert cluster.sim.store[HOLDS].revision == revision
    cluster.request(OWNER, "stopped")
    cluster.wait_until(600, lambda: cluster.find_devices() == {OTHER: "sda"})


def test_running_service_gets_its_records_without_a_restart() -> None:
    cluster = DiskCluster()
    records = cluster.read(HOLDS)
    cluster.sim.write(HOLDS, None)
    cluster.assert_devices_stay()
    assert cluster.read(HOLDS) == records
    cluster.write(OTHER, "sda")
    cluster.assert_devices_stay()
