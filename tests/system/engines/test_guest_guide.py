"""docs/recipes/guest.md, typed as written, and then faults while a client writes to the guest's disk."""

import time
from functools import partial
from pathlib import Path

import pytest

from hacore.services.execution import wait_until
from tests.support.clusters.systemd_cluster import MAX_WAIT_S
from tests.system.engines.guests import GUEST_MARKS, QEMU, SID, follow_guide
from tests.system.engines.guide import ROUNDS, SAMPLE_INTERVAL_S, cut_power, isolate, stop_units

pytestmark = GUEST_MARKS

SEVERAL_CHECKS_S = 8
stop_libvirtd = stop_units("libvirtd.service libvirtd.socket libvirtd-ro.socket libvirtd-admin.socket")


@pytest.mark.timeout(600 + 600 * ROUNDS)
@pytest.mark.search
def test_guest_survives_faults_and_migrations(tmp_path: Path) -> None:
    with follow_guide(tmp_path) as client:
        cluster = client.cluster
        machine, other, boot = client.wait_until_settled()
        assert (machine, boot) == (cluster.b, 0), "the guide's three migrations must not reboot the guest"
        for fault in [cut_power, isolate, stop_libvirtd] * ROUNDS:
            with fault(cluster, machine) as server:
                assert wait_until(partial(server.has_process, QEMU), MAX_WAIT_S, SAMPLE_INTERVAL_S), cluster.describe()
                assert server is machine or not machine.has_process(QEMU), "two copies"
                client.wait_for_answer(server)
                time.sleep(SEVERAL_CHECKS_S if server is machine else 0)
            if server is machine:
                machine.operator.move(SID, other.name, timeout=MAX_WAIT_S)
                assert client.wait_until_settled() == (other, machine, boot), "it must migrate without a reboot"
            machine, other, boot = client.wait_until_settled()
