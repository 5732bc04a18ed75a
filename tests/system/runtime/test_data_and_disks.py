"""Data on a node's own disks, and disks that a script mounts late, on machines with a real systemd."""

import os
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from hacore.admin.cli.json_output import ErrorKind
from hacore.core.findings.codes import WarningCode
from hacore.node.reports.data_watch import FIRST_INTERVAL_S
from tests.support.cluster_operator import CommandError, expect_error
from tests.support.clusters.systemd_cluster import TwoNodeCluster
from tests.support.etcd.member import needs_etcd
from tests.support.etcd.network import needs_namespaces
from tests.support.machine import HostMachine, needs_machines
from tests.support.needs import needs
from tests.support.processes import attach_loop, run_command

pytestmark = [needs_etcd, needs_namespaces, *needs_machines, needs("mkfs.ext4", "/dev/loop-control")]
pytestmark += [pytest.mark.slow, pytest.mark.timeout(600)]

SLEEP = "ExecStart=sleep 1000"
Cluster = TwoNodeCluster[HostMachine]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with ExitStack() as cleanup:
        yield TwoNodeCluster(tmp_path_factory.mktemp("cluster"), cleanup, HostMachine)


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[str]:
    run_command("mkfs.ext4", "-q", tmp_path / "disk", "16M")
    with attach_loop(tmp_path / "disk") as device:
        yield device


def connect(machine: HostMachine, device: str) -> str:
    """Let the machine see the disk, and return its name there."""
    name = f"/dev/disk/by-id/{Path(device).name}"
    minor = os.minor(Path(device).stat().st_rdev)
    machine.run_ok(f"rm -f {device}; mknod {device} b 7 {minor}; mkdir -p /dev/disk/by-id; ln -sf {device} {name}")
    return name


def write_units(cluster: Cluster, name: str, *lines: str) -> str:
    for machine in cluster.both:
        machine.write_unit(name, *lines)
    return f"unit:{name}"


def wait_for_node(cluster: Cluster, sid: str, machine: HostMachine) -> None:
    cluster.wait_for(f"{sid} on {machine.name}", lambda: cluster.find_node(sid) is machine)


@pytest.mark.parametrize(
    ("lines", "path"),
    [
        (["StateDirectory=ledger"], "/var/lib/ledger"),
        (["StateDirectory=ledger", "DynamicUser=yes"], "/var/lib/private/ledger"),
        (["ReadWritePaths=-/var/log/it -/srv/ledger"], "/srv/ledger"),
    ],
)
def test_new_unit_with_a_data_directory_is_refused(cluster: Cluster, lines: list[str], path: str) -> None:
    sid = write_units(cluster, "ledger", SLEEP, *lines)
    with expect_error(ErrorKind.REFUSED, path, "--local-data"):
        cluster.add(sid)
    cluster.a.write("/root/site.toml", f'[services."{sid}"]\nnode = "a"\n')
    with pytest.raises(CommandError, match=path):
        cluster.a.operator.apply("/root/site.toml")
    assert sid not in cluster.a.operator.status().services


def test_key_or_disk_or_share_lets_a_unit_in(cluster: Cluster, disk: str) -> None:
    cluster.add(write_units(cluster, "accepted", SLEEP, "StateDirectory=accepted"), local_data=True)
    cluster.add(write_units(cluster, "plain", SLEEP, "LogsDirectory=it", "CacheDirectory=it", "ReadWritePaths=/run"))
    cluster.run_on_both("echo 'files:/it /srv/share nfs defaults' >> /etc/fstab")
    cluster.add(write_units(cluster, "shared", SLEEP, "ReadWritePaths=-/srv/share/it"), state="stopped")
    cluster.run_on_both("mkdir -p /srv/linked; ln -s /srv/linked /var/lib/linked")
    sid = write_units(cluster, "linked", "ExecStart=sh -c 'exec sleep 1000 3>/var/lib/linked/db'")
    (name,) = {connect(machine, disk) for machine in cluster.both}
    cluster.a.operator.add(sid, node="a", disk=f"{name}:/srv/linked")
    cluster.a.operator.move(sid, "b")
    assert not {"unit:accepted", "unit:plain", "unit:shared", sid} & {
        *cluster.a.operator.warnings(WarningCode.LOCAL_DATA)
    }
    cluster.a.operator.remove(sid, stop=True)


def test_running_unit_is_refused_for_a_file_that_it_writes(cluster: Cluster) -> None:
    files = "3>/srv/open.db 4>/srv/open.log 5>/tmp/open 6>/srv/gone 7</etc/hostname >/srv/output"
    script = f"exec {files}; rm /srv/gone; exec sleep 1000"
    sid = write_units(cluster, "open", f"ExecStart=sh -c '{script}'", "PrivateTmp=yes")
    cluster.a.run_ok(
        "systemctl start open; until pidof -q sleep && test -e /srv/output && ! test -e /srv/gone; do :; done"
    )
    with expect_error(ErrorKind.REFUSED, "in /srv/open.db, "):
        cluster.add(sid)


def test_file_that_is_opened_later_is_a_problem_and_moves_need_an_override(cluster: Cluster) -> None:
    sid = "proc:later"
    cluster.add(sid, command="until test -e /run/go; do sleep 0.1; done; exec sleep 1000 3>/srv/later.db")
    wait_for_node(cluster, sid, cluster.a)
    cluster.a.run_ok("touch /run/go")
    cluster.wait_for_warning(cluster.b, WarningCode.LOCAL_DATA, sid, "/srv/later.db")
    with expect_error(ErrorKind.REFUSED, "/srv/later.db", "--leave-data"):
        cluster.b.operator.move(sid, "b")
    with expect_error(ErrorKind.REFUSED, "/srv/later.db", "--leave-data"):
        cluster.b.operator.drain("a")
    cluster.b.operator.move(sid, "b", leave_data=True)
    assert sid in cluster.b.operator.warnings(WarningCode.LOCAL_DATA)
    cluster.a.run_ok("rm /srv/later.db")
    cluster.wait_for("the end of the problem", lambda: sid not in cluster.b.operator.warnings(WarningCode.LOCAL_DATA))


def test_data_counts_across_a_restart_and_until_its_disk_is_mounted(cluster: Cluster, disk: str) -> None:
    sid, operator = "proc:kept", cluster.a.operator
    (name,) = {connect(machine, disk) for machine in cluster.both}
    cluster.run_on_both("mkdir -p /srv/kept")
    cluster.add(sid, command="until rm /run/open-now; do sleep 0.1; done; exec sleep 1000 3>/srv/kept/db")
    wait_for_node(cluster, sid, cluster.a)
    cluster.a.run_ok("touch /run/open-now")
    cluster.wait_for_warning(cluster.a, WarningCode.LOCAL_DATA, sid, "/srv/kept/db")
    operator.set(sid, prefer="b")
    operator.restart(sid)
    cluster.a.run_ok(f"hacore set {sid} --disk {name}:/srv/kept")
    time.sleep(3 * FIRST_INTERVAL_S)
    assert sid in operator.warnings(WarningCode.LOCAL_DATA)
    assert cluster.find_node(sid) is cluster.a

    operator.restart(sid)
    wait_for_node(cluster, sid, cluster.b)
    operator.remove(sid, stop=True)


def test_late_mount_closes_a_node_only_if_it_sees_the_disk(cluster: Cluster, disk: str) -> None:
    sid, mount = "proc:script", "mount:/srv/late"
    name = connect(cluster.a, disk)
    connect(cluster.b, disk)
    for machine in cluster.both:
        machine.write("/root/start", f"until test -e /run/mount-now; do sleep 0.1; done; mount -m {name} /srv/late")
    cluster.add(sid, command="sh /root/start; exec sleep 1000")
    wait_for_node(cluster, sid, cluster.a)
    cluster.a.run_ok("touch /run/mount-now; until mountpoint -q /srv/late; do :; done; rm /run/mount-now")
    with pytest.raises(CommandError, match=mount):
        cluster.b.operator.move(sid, "b")
    cluster.wait_for_warning(cluster.b, WarningCode.LATE_MOUNT, sid, mount)
    cluster.a.operator.restart(sid)
    with expect_error(ErrorKind.REFUSED, mount):
        cluster.b.operator.drain("a", leave_data=True)

    cluster.b.run_ok(f"rm {disk} {name}")
    cluster.wait_for("the end of the problem", lambda: not cluster.b.operator.warnings(WarningCode.LATE_MOUNT))
    cluster.b.operator.move(sid, "b")
    cluster.a.run_ok("umount /srv/late")
