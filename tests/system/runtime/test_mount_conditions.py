"""Only hacore mounts a managed disk: machines that boot a real systemd with its generator for fstab."""

from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial

import pytest

from hacore.core.findings.codes import WarningCode
from hacore.services.unit.start_condition import FILE_NAME, PERMISSIONS, UNIT_DIRECTORY, locate
from tests.support.clusters.systemd_cluster import TwoNodeCluster
from tests.support.etcd.member import needs_etcd
from tests.support.etcd.network import needs_namespaces
from tests.support.machine import HostMachine, needs_machines
from tests.support.needs import needs
from tests.support.processes import attach_loop, run_command

GENERATOR = "/lib/systemd/system-generators/systemd-fstab-generator"
pytestmark = [
    needs_etcd,
    needs_namespaces,
    *needs_machines,
    needs("mkfs.ext4", "losetup", "/dev/loop-control", GENERATOR),
    pytest.mark.slow,
    pytest.mark.timeout(600),
]

UUID = "0b1c2d3e-0000-4000-8000-00000000000a"
SHARED = "/dev/disk/by-id/SHARED"
LOCAL = "/dev/disk/by-id/LOCAL"
# The generator skips disks if /sys is read-only. Without udev, the real unit of fsck would wait for its device.
PREPARE = f"""
mkdir -p dev/disk/by-id dev/disk/by-uuid
cp -a {{shared}} {{local}} dev/
ln -s {{shared}} .{SHARED}
ln -s {{local}} .{LOCAL}
ln -s {{shared}} dev/disk/by-uuid/{UUID}
[ -e etc/prepared ] || : > etc/fstab
touch etc/prepared
printf '#!/bin/sh\\nexec unshare -m sh -c "mount -t tmpfs tmpfs /sys; {GENERATOR} $*"\\n' > run/none/fstab
chmod +x run/none/fstab
units=$(echo "$units" | sed s,/run/units,/run/units:/run/systemd/generator,)
cp lib/systemd/system/local-fs.target run/units
printf 'Requires=local-fs.target\\nAfter=local-fs.target\\n' >> run/units/multi-user.target
printf '[Unit]\\nDefaultDependencies=no\\n[Service]\\nType=oneshot\\nExecStart=touch /run/checked-%%i\\n' \\
    > run/units/systemd-fsck@.service
"""


class Cluster(TwoNodeCluster[HostMachine]):
    def wait_until_running(self, sid: str, machine: HostMachine) -> None:
        self.wait_for(f"{sid} on {machine.name}", lambda: self.find_node(sid) is machine)

    def wait_for_conditions(self, machine: HostMachine, *units: str) -> None:
        for unit in units:
            self.wait_for_success(machine, f"test -e '{locate(unit)}'")

    def remove(self, sid: str) -> None:
        """Remove the service, and wait until it has left no drop-in and no permission."""
        self.a.operator.remove(sid, stop=True)
        for machine in self.both:
            self.wait_for_success(machine, f'test -z "$(find {UNIT_DIRECTORY} -name {FILE_NAME}; ls {PERMISSIONS})"')


@pytest.fixture(scope="module")
def machines(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    path = tmp_path_factory.mktemp("mounts")
    run_command("mkfs.ext4", "-q", "-U", UUID, path / "shared.img", "16M")
    run_command("mkfs.ext4", "-q", path / "local.img", "16M")
    with ExitStack() as cleanup:
        devices = {name: cleanup.enter_context(attach_loop(path / f"{name}.img")) for name in ("shared", "local")}
        yield Cluster(path, cleanup, partial(HostMachine, prepare=PREPARE.format(**devices)), timing={})


@pytest.fixture
def cluster(machines: Cluster) -> Iterator[Cluster]:
    yield machines
    machines.run_on_both(f": > /etc/fstab; rm -f {UNIT_DIRECTORY}/*.mount; systemctl daemon-reload")


def write_mount(machine: HostMachine, name: str, source: str) -> None:
    """Write and enable the unit that mounts /srv/NAME."""
    text = f"[Mount]\nWhat={source}\nWhere=/srv/{name}\n[Install]\nWantedBy=multi-user.target"
    machine.write(f"{UNIT_DIRECTORY}/srv-{name}.mount", text)
    machine.run_ok(f"systemctl enable srv-{name}.mount")


def reboot(machine: HostMachine) -> None:
    machine.power_off()
    machine.boot()
    assert machine.has("systemctl is-active local-fs.target")


def list_mounted(machine: HostMachine) -> list[str]:
    """Return the names in /srv that systemd has mounted since the boot, even if they were unmounted again."""
    names = ("again", "bound", "data", "lazy", "local", "unit")
    show = "systemctl show --value --property ActiveEnterTimestampMonotonic"
    return [name for name in names if int(machine.run_ok(f"{show} srv-{name}.mount"))]


def test_boot_of_a_standby_neither_mounts_nor_checks_the_disk(cluster: Cluster) -> None:
    a, b = cluster.both
    lines = [
        f"{SHARED} /srv/data ext4 defaults 0 2",
        f"UUID={UUID} /srv/again ext4 defaults 0 2",
        f"UUID={UUID} /srv/lazy ext4 nofail,x-systemd.automount 0 0",
        "/srv/data/files /srv/bound none bind 0 0",
        f"{LOCAL} /srv/local ext4 defaults 0 2",
    ]
    b.write("/etc/fstab", "\n".join(lines))
    write_mount(b, "unit", SHARED)
    a.operator.add("proc:db", node="a", command="exec sleep 10000", disk=f"{SHARED}:/srv/data")
    cluster.wait_until_running("proc:db", a)
    cluster.wait_for_conditions(b, "srv-data.mount", "srv-lazy.automount", "srv-unit.mount")
    reboot(b)
    assert list_mounted(b) == ["local"]
    assert b.run_ok("ls /run | grep checked-").split() == [r"checked-dev-disk-by\x2did-LOCAL"]
    b.run_ok("systemctl start srv-data.mount srv-lazy.mount; ! findmnt /srv/data && ! findmnt /srv/lazy")

    cluster.wait_until_running("proc:db", a)
    cluster.retry(lambda: a.operator.move("proc:db", "b"))
    b.run_ok("systemctl start srv-bound.mount; findmnt /srv/bound")
    a.operator.move("proc:db", "a")
    b.run_ok("systemctl start srv-again.mount; ! findmnt /srv/again && ! findmnt /srv/bound")
    b.run_ok("umount /srv/local")
    cluster.remove("proc:db")
    assert not b.has("systemctl is-enabled srv-unit.mount")


@needs("/usr/lib/ocf/resource.d/heartbeat/Filesystem")
def test_unit_that_is_enabled_just_before_the_boot_does_not_mount_the_disk_of_the_agent(cluster: Cluster) -> None:
    a, b = cluster.both
    parameters = {"parameters.device": SHARED, "parameters.directory": "/srv/data", "parameters.fstype": "ext4"}
    cluster.add("ocf:data", set={"agent": "heartbeat:Filesystem", **parameters})
    cluster.wait_until_running("ocf:data", a)
    cluster.wait_for_conditions(b, "srv-data.mount")
    write_mount(b, "data", SHARED)
    reboot(b)
    assert list_mounted(b) == []
    cluster.wait_until_running("ocf:data", a)
    assert not a.operator.warnings(WarningCode.BOOT_STARTER)
    cluster.remove("ocf:data")


def test_command_can_start_its_declared_mount_only_on_its_node(cluster: Cluster) -> None:
    a, b = cluster.both
    cluster.run_on_both(f"echo '{SHARED} /srv/data ext4 noauto' > /etc/fstab; systemctl daemon-reload")
    command = "trap 'umount /srv/data; exit' TERM; systemctl start srv-data.mount; sleep 10000 & wait"
    cluster.add("proc:own", command=command, holds=["mount:/srv/data"])
    cluster.wait_until_running("proc:own", a)
    cluster.wait_for_success(b, "systemctl show -p DropInPaths srv-data.mount | grep -q hacore")
    b.run_ok("systemctl start srv-data.mount; ! findmnt /srv/data")
    a.operator.move("proc:own", "b")
    cluster.wait_for_success(b, "findmnt /srv/data")
    a.run_ok("systemctl start srv-data.mount; ! findmnt /srv/data")
    cluster.remove("proc:own")


def test_other_disk_on_the_same_directory_is_left_alone(cluster: Cluster) -> None:
    b = cluster.b
    b.write("/etc/fstab", f"{LOCAL} /srv/data ext4 defaults\n{SHARED} /srv/again ext4 defaults")
    cluster.a.operator.add("disk:data", node="a", disk=f"UUID={UUID}:/srv/data")
    cluster.wait_for_conditions(b, "srv-again.mount")
    assert not b.has(f"test -e {locate('srv-data.mount')}")
    cluster.remove("disk:data")
