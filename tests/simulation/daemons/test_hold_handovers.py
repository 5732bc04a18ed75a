"""The hold records do not keep a device from the service to which an operator has given it."""

import pytest

from tests.simulation.daemons.disk_cluster import BOTH, OTHER, OWNER, DiskCluster


@pytest.mark.parametrize("seed", range(3))
def test_services_that_have_swapped_their_devices_while_stopped_start_together(seed: int) -> None:
    cluster = DiskCluster(seed)
    cluster.write(OTHER, "sdb")
    cluster.wait_for(BOTH)
    cluster.stop(OWNER)
    cluster.stop(OTHER)
    cluster.write(OWNER, "sda", state="ignored")
    cluster.run(10)
    cluster.write(OTHER, "sda", state="stopped")
    cluster.run(10)
    cluster.write(OWNER, "sdb", state="stopped")
    cluster.run(10)
    cluster.request(OWNER, "started")
    cluster.request(OTHER, "started")
    cluster.wait_until(15, lambda: cluster.find_devices() == {OWNER: "sdb", OTHER: "sda"})
