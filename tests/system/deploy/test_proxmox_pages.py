"""Runs all commands of docs/proxmox.md and of the guide for moving, on three stand-ins for Proxmox VE hosts."""

import time
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import pytest

from hacore.admin.explain.vocabulary import ServiceState
from hacore.proxmox.backend import NETWORK_OUTAGE_S, THREE_NODE_TIMEOUTS
from tests.support.cluster_operator import quote
from tests.support.clusters.systemd_cluster import SystemdCluster
from tests.support.doc_commands import accept_import_differences, read_sections
from tests.support.etcd.network import needs_namespaces
from tests.support.machine import HostMachine, needs_machines
from tests.support.needs import needs
from tests.support.pmxcfs.corosync_config import format_corosync_config
from tests.support.pmxcfs.pmxcfs_cluster import pmxcfs_cluster
from tests.support.waiting import wait_for

pytestmark = [
    *(needs("corosync"), needs_namespaces, *needs_machines),
    *(pytest.mark.slow, pytest.mark.timeout(1800)),
]

NODES = ("pve1", "pve2", "pve3")
NODES_BY_HEADING = {"on each node": NODES, "on pve1 only": NODES[:1]}
MAX_WAIT_S = 120.0


class ProxmoxCluster(SystemdCluster[HostMachine]):
    """Three hosts on which Proxmox VE HA manages vm:100 on pve1 and ct:101 on pve2."""

    def __init__(self, path: Path, cleanup: ExitStack) -> None:
        self.pmxcfs = cleanup.enter_context(pmxcfs_cluster(path))
        super().__init__(cleanup, NODES)
        corosync = format_corosync_config([self.net.address(number) for number in range(len(NODES))])
        for name in NODES:
            view = f'mount --mkdir --bind "{self.pmxcfs.mount / name}" srv/pve'
            hide_watchdog = "mount -t tmpfs tmpfs sys/class/watchdog"
            host = self.add_machine(name, path, partial(HostMachine, prepare=f"{view}\n{hide_watchdog}"))
            host.run_ok(f"echo '{corosync}' > /etc/corosync/corosync.conf\n. tests/system/deploy/proxmox_host.sh")
            host.run_ok(f"mkdir -p /etc/pve/nodes/{name}/{{qemu-server,lxc}}")
        pve1, pve2, _ = self.machines.values()
        count = "corosync-cpgtool | grep -cP '^\\t'"
        wait_for("the group of pmxcfs", lambda: pve1.run(count).stdout == f"{len(NODES)}\n", MAX_WAIT_S)
        pve1.run_ok("pvesh set /nodes/pve1/qemu/100/config --onboot 1; qm start 100")
        pve2.run_ok("pvesh set /nodes/pve2/lxc/101/config --onboot 1; pct start 101")
        pve1.run_ok("for guest in vm:100 ct:101; do ha-manager set $guest --state started; done")

    def follow(self, steps: Iterator[tuple[str, str]], last: str) -> None:
        """Run steps on the nodes that their headings name, up to the one whose heading contains ``last``."""
        for heading, script in steps:
            for name in NODES_BY_HEADING[heading.rpartition(", ")[2]]:
                self.machines[name].run_ok(accept_import_differences(script))
            if last in heading:
                return
        raise AssertionError(f"the page has no more section '{last}'")

    def settle(self) -> None:
        """Wait until hacore reports both guests as running, without warnings."""

        def is_settled() -> bool:
            time.sleep(2)
            operator = self.machines["pve3"].operator
            status = operator.try_status()
            if status is None:
                return False
            if status.warnings:
                operator.dismiss_untested_watchdogs(status)
                return False
            return [*status.service_states.values()] == [ServiceState.RUNNING] * 2

        wait_for("both guests", is_settled, MAX_WAIT_S)

    def guest_pids(self) -> list[list[str]]:
        return [host.run("pgrep -f '/sleep infinity$'").stdout.split() for host in self.machines.values()]


def read_steps(guide: str) -> Iterator[tuple[str, str]]:
    """Return the sections of a guide that have commands, each with all of them."""
    return ((heading, "\n".join(blocks)) for heading, blocks in read_sections(guide) if blocks)


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[ProxmoxCluster]:
    with ExitStack() as cleanup:
        yield ProxmoxCluster(tmp_path, cleanup)


def test_move_to_hacore_and_back(cluster: ProxmoxCluster) -> None:
    set_up, move = read_steps("proxmox.md"), read_steps("migrate.md#Move from Proxmox VE HA")
    pve1, pids = cluster.machines["pve1"], cluster.guest_pids()
    assert list(map(len, pids)) == [1, 1, 0]
    cluster.follow(move, "Release the guests")
    cluster.follow(set_up, "The watchdog")
    assert (
        quote("Proxmox's HA manager is active") in pve1.run("hacore cluster create --engine pmxcfs --node pve1").stderr
    )
    cluster.pmxcfs.advance_clocks(120)
    cluster.follow(set_up, "Start")
    cluster.follow(move, "Adopt the guests")
    cluster.settle()
    assert cluster.guest_pids() == pids

    for guest in ("vm:100", "ct:101"):
        pve1.operator.remove(guest, leave_running=True)
    cluster.wait_for_status(pve1, "the removal", lambda status: not status.services)
    cluster.follow(set_up, "Guests")
    cluster.settle()
    assert [finding for finding in pve1.operator.pass_doctor() if "corosync" in finding.text] == []
    restart_switch(cluster)
    assert cluster.guest_pids() == pids

    pve1.operator.set_settings({"shutdown_policy": "conditional"})  # so that the log shows the order of the stops
    cluster.follow(set_up, "A reboot")
    cluster.wait_until_off(pve1)
    pve1.boot()
    wait_for("the guest of pve1", lambda: cluster.guest_pids()[0], MAX_WAIT_S)
    cluster.settle()
    assert pve1.run_ok("cat /var/log/guests").splitlines() == ["start 100", "shutdown 100", "stopall", "start 100"]

    pids[0] = cluster.guest_pids()[0]
    cluster.follow(move, "Add the guests")
    assert cluster.guest_pids() == pids
    assert pve1.run_ok("ha-manager status").count("started") == 2
    assert {(host.watchdog.state(), host.watchdog.expired_s()) for host in cluster.machines.values()} == {
        ("inactive", None)
    }
    assert [*set_up, *move] == []


def restart_switch(cluster: ProxmoxCluster) -> None:
    """Cut all nodes off, and check that none kills its guests. pmxcfs returns as late as corosync's timeouts allow."""
    for number, name in enumerate(NODES):
        cluster.net.unplug(number)
        cluster.pmxcfs.control(cut=name)
    time.sleep(NETWORK_OUTAGE_S)
    cluster.net.heal()
    time.sleep(THREE_NODE_TIMEOUTS.pause_s)
    for name in NODES:
        cluster.pmxcfs.control(heal=name)
    cluster.settle()
    for name in NODES[:2]:
        journal = cluster.machines[name].run_ok("journalctl -u hacore")
        assert "lost_agent_lock" in journal
        assert "services_killed" not in journal
        assert "kill_failed" not in journal
