"""Upgrades on the active node: of Debian's MariaDB with its own scripts, and of a kernel that lacks the watchdog."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Unpack

import pytest

from hacore.core.findings.codes import WarningCode
from hacore.core.protocol.service_results import PACKAGE_UPGRADE
from tests.support.cluster_operator import ServiceOptions, has_condition
from tests.system.packages.servers import (
    SERVER_MARKS,
    Cluster,
    ServerMachine,
    cluster,
    forbid_double_runs,
    wait_until_running,
)

__all__ = ["cluster"]

pytestmark = [*SERVER_MARKS, pytest.mark.once]

REPACK = """
mkdir -p /root/package/DEBIAN && cd /root/package
dpkg --listfiles mariadb-server | grep -vx /lib | tar -c --no-recursion -T - | tar -x
dpkg --status mariadb-server | grep -vE '^(Status:|Conffiles:| /etc/)' > DEBIAN/control
for file in /var/lib/dpkg/info/mariadb-server.*; do cp $file DEBIAN/${file##*.}; done
rm DEBIAN/list
sed -i '1a while [ -e /run/pause ]; do touch /run/paused; sleep 0.1; done' DEBIAN/postinst
echo '[ ! -e /run/restart ] || systemctl start mariadb' >> DEBIAN/postinst
dpkg-deb -Znone --build . /root/mariadb.deb
"""
"""Builds the installed package again, because the machines have no mirror. Its postinst can be held."""
APT = "apt-get install -y --reinstall --allow-downgrades /root/mariadb.deb"
DPKG = "dpkg -i /root/mariadb.deb"
GROUP = ServiceOptions(members="proc:first,unit:mariadb", set={"first.command": "echo >> /run/starts; exec sleep 9999"})


def add_mariadb(cluster: Cluster, sid: str, **options: Unpack[ServiceOptions]) -> dict[str, tuple[str, ...]]:
    cluster.run_on_both("systemctl disable --now mariadb mariadb.socket")
    cluster.a.run_ok(REPACK)
    options["local_data"] = True  # these machines share no disk
    cluster.add(sid, **options)
    return {sid: ("mariadbd",)}


@contextmanager
def hold_upgrade(cluster: Cluster, machine: ServerMachine, sid: str, command: str) -> Iterator[None]:
    """Run the block between unpacking and configuring. MariaDB must be down, and be shown so."""
    machine.run_ok("rm -f /run/paused /run/upgraded; touch /run/pause")
    machine.run_ok(f"systemd-run --setenv DEBIAN_FRONTEND=noninteractive sh -c '{command} && touch /run/upgraded'")
    cluster.wait_for_success(machine, "test -e /run/paused")
    cluster.wait_for_warning(cluster.b, WarningCode.WAITS_FOR_OPERATION, sid, PACKAGE_UPGRADE)
    assert not cluster.b.operator.status().services[sid].running
    yield
    machine.run_ok("sleep 8")  # for a wrong start
    assert not any("mariadbd" in each.list_programs() for each in cluster.both)
    assert machine.watchdog.state() == "active"
    machine.run_ok("rm /run/pause")
    cluster.wait_for_success(machine, "test -e /run/upgraded")


@pytest.mark.parametrize(("sid", "options"), [("unit:mariadb", {}), ("group:db", GROUP)], ids=["unit", "group"])
def test_upgrade_is_no_failure(cluster: Cluster, sid: str, options: ServiceOptions) -> None:
    a = cluster.a
    programs = add_mariadb(cluster, sid, **options | ServiceOptions(health_command="mariadb-admin ping"))
    with hold_upgrade(cluster, a, sid, APT):
        pass
    wait_until_running(cluster, programs, a)
    assert not a.has("journalctl -u hacore | grep -E 'service_exited|_failed'"), cluster.describe()

    with hold_upgrade(cluster, a, sid, DPKG):
        a.operator.switch_to_installed()  # as hacore's own postinst does
    wait_until_running(cluster, programs, a)

    a.operator.update_node("a", "env", "DEBIAN_FRONTEND=noninteractive", *APT.split())
    a.run_ok("mariadb-admin ping")
    wait_until_running(cluster, programs, a)
    assert not options or a.run_ok("cat /run/starts") == "\n"


@pytest.mark.parametrize("cause", ["move", "shutdown"])
def test_service_leaves_only_after_the_postinst_that_starts_it(cluster: Cluster, cause: str) -> None:
    programs = add_mariadb(cluster, "unit:mariadb")
    cluster.a.run_ok("touch /run/restart")
    with forbid_double_runs(cluster.both, programs):
        with hold_upgrade(cluster, cluster.a, "unit:mariadb", DPKG):
            if cause == "move":
                cluster.a.operator.move("unit:mariadb", "b", no_wait=True)
            else:
                cluster.a.run_ok("systemctl stop --no-block hacore")
        wait_until_running(cluster, programs, cluster.b)


def test_all_nodes_warn_of_a_fallback_to_softdog(cluster: Cluster) -> None:
    a, b = cluster.both
    sysfs = "/sys/class/watchdog/watchdog0"
    load = f"mkdir {sysfs}; echo 0 > {sysfs}/nowayout; echo Software Watchdog > {sysfs}/identity"
    a.write("/usr/local/sbin/modprobe", f"#!/bin/sh\n{load}")  # the kernel is shared
    a.run_ok("chmod +x /usr/local/sbin/modprobe; mount -t tmpfs tmpfs /sys/class/watchdog; systemctl restart hacore")
    cluster.wait_for_warning(b, WarningCode.WATCHDOG_FALLBACK, "a")
    assert has_condition(b.operator.doctor(), WarningCode.WATCHDOG_FALLBACK, "a")
    a.run_ok("umount /sys/class/watchdog; systemctl reload hacore")
    cluster.wait_for("the end of the warning", lambda: not b.operator.warnings(WarningCode.WATCHDOG_FALLBACK))
