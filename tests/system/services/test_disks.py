"""The type ``disk`` with real file systems on loop devices. /dev has no udev here, only the nodes of each test."""

from __future__ import annotations

import json
import os
import signal
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import pytest

from hacore.linux import procfs
from hacore_lab.testing.driver_contract import DriverCall, DriverContract, ExampleService
from tests.support.disk_faults import shut_file_system_down
from tests.support.needs import needs
from tests.support.processes import attach_loop, read_output, run_command, run_process
from tests.support.service_handle import DriverProcess, ServiceHandle, fails
from tests.support.systemd_machine import PYTHON

pytestmark = needs("mkfs.ext4", "losetup", "/dev/loop-control", namespaces=True)

UUID = "0b1c0000-0000-4000-8000-000000000001"
LINK = "/dev/disk/by-id/scsi-0:1"
POINT = "/run/srv/shop"
UNSHARE = ("unshare", "--mount", "--propagation", "private")
PREPARE = """
mount -t tmpfs tmpfs /run; mount -t tmpfs tmpfs /dev
mknod -m 666 /dev/null c 1 3; mkdir -p /dev/disk/by-id /run/hacore /run/other /run/etc /run/work
mount -t overlay overlay -o lowerdir=/etc,upperdir=/run/etc,workdir=/run/work /etc
umask 027; exec "$@"
"""
FIND_OVERLAPS = """
import json, sys
from hacore.services.disk_overlaps import find_overlaps
print(json.dumps(list(find_overlaps(json.loads(sys.argv[1])))))
"""


class Node(DriverProcess):
    """The drivers in a mount namespace, with its own /dev and /etc."""

    def __init__(self, cleanup: ExitStack) -> None:
        super().__init__([*UNSHARE, "sh", "-ec", PREPARE, "sh", *PYTHON])
        self.enter = ("nsenter", "--mount", "--target", str(self.process.pid), "--")
        self._cleanup = cleanup
        self.call("check_containment", "disk:ready", {"disk": f"{LINK}:{POINT}"})

    def run(self, script: str) -> str:
        return read_output(*self.enter, "sh", "-ec", script)

    def connect(self, image: Path, link: str = LINK) -> str:
        """Attach the image, with a cache of its own, and return the device."""
        device = self._cleanup.enter_context(attach_loop(image))
        self.run(f"mknod {device} b 7 {os.minor(Path(device).stat().st_rdev)}; ln -sf {device} {link}")
        return device

    def open(self, name: str = f"UUID={UUID}", directory: str = POINT) -> ServiceHandle:
        return ServiceHandle(self.call, "disk:shop", {"disk": f"{name}:{directory}"})

    def list_points(self, device: str) -> list[str]:
        return [mount.point for mount in procfs.read_mounts(self.process.pid) if mount.source == device]

    def find_overlaps(self, *configs: dict[str, object]) -> Any:
        """Return the overlaps of services with these configurations."""
        types = ["ocf" if "agent" in config else "disk" for config in configs]
        services = {f"{types[number]}:s{number}": config for number, config in enumerate(configs)}
        return json.loads(read_output(*self.enter, *PYTHON, "-c", FIND_OVERLAPS, json.dumps(services)))

    def keep_running(self, script: str) -> Any:
        """Return a context with a process that has run the script, and then sleeps."""
        return run_process(*self.enter, "sh", "-ec", f"{script}; echo; exec sleep 1000")


@pytest.fixture
def make_node() -> Iterator[Callable[[], Node]]:
    with ExitStack() as devices, ExitStack() as nodes:
        yield lambda: nodes.enter_context(closing(Node(devices)))


@pytest.fixture
def node(make_node: Callable[[], Node]) -> Node:
    return make_node()


@pytest.fixture
def image(tmp_path: Path) -> Path:
    run_command("mkfs.ext4", "-q", "-U", UUID, "-L", "my shop", tmp_path / "image", "16M", stdout=subprocess.DEVNULL)
    return tmp_path / "image"


@pytest.fixture
def other_image(tmp_path: Path) -> Path:
    run_command("mkfs.ext4", "-q", tmp_path / "other", "16M", stdout=subprocess.DEVNULL)
    return tmp_path / "other"


class TestContract(DriverContract):
    @pytest.fixture
    def service(self, node: Node, image: Path) -> ExampleService:
        device = node.connect(image)
        config = node.open().config
        return ExampleService(
            "disk:shop", config, lambda: node.list_points(device), lambda: node.run(f"umount {POINT}")
        )

    @pytest.fixture
    def call(self, service: ExampleService, node: Node) -> DriverCall:
        return ServiceHandle(node.call, service.sid, service.config)


@pytest.mark.parametrize("name", [f"UUID={UUID}", "LABEL=my shop", LINK, r"/dev/disk/by-label/my\x20shop"])
def test_start_and_stop_can_be_repeated(node: Node, image: Path, name: str) -> None:
    device = node.connect(image)
    service = node.open(name)
    service("check_prerequisites")
    assert (service.probe(), service("probe_copy")) == (False, False)
    service.start().start()
    assert (service.probe(), service("probe_copy")) == (True, True)
    assert node.list_points(device) == [POINT]
    assert node.run("stat -c %a /run/srv").strip() == "755"
    service.stop()
    service.stop()
    assert node.list_points(device) == []


# -------------------------------------------------------------------------------------------------------- identity


def test_node_without_the_disk_is_stopped_and_not_provisioned(node: Node, other_image: Path) -> None:
    node.connect(other_image)
    service = node.open()
    assert service.probe() is False
    for method in ("check_prerequisites", "start"):
        with fails(f"this node does not see the disk UUID={UUID}"):
            service(method)
    service.stop()


def test_uuid_of_two_devices_selects_neither(node: Node, image: Path) -> None:
    devices = [node.connect(image), node.connect(image)]
    node.run(f"mkdir /dev/disk/by-uuid; ln -s {devices[0]} /dev/disk/by-uuid/{UUID}")
    for name in (f"UUID={UUID}", f"/dev/disk/by-uuid/{UUID}"):
        with fails(f"{' and '.join(sorted(devices))} have the same name"):
            node.open(name).start()
    node.open(LINK).start().stop()


def test_copy_of_the_disk_that_appears_later_disturbs_nothing(node: Node, image: Path) -> None:
    node.connect(image)
    service = node.open().start()
    node.connect(image)
    assert service.probe()
    service.stop()


def test_outdated_link_does_not_mount_another_disk(node: Node, image: Path, other_image: Path) -> None:
    device = node.connect(image)
    node.run("mkdir /dev/disk/by-uuid")
    node.connect(other_image, f"/dev/disk/by-uuid/{UUID}")
    node.open().start()
    assert node.list_points(device) == [POINT]


def test_other_disk_on_the_directory_is_left_alone(node: Node, image: Path, other_image: Path) -> None:
    node.connect(image)
    other = node.connect(other_image, "/dev/other")
    node.run(f"mkdir -p {POINT}; mount {other} {POINT}")
    service = node.open()
    assert service("probe_copy") is False
    with fails(f"{other} is mounted on {POINT}"):
        service.start()
    service.stop()
    assert node.list_points(other) == [POINT]


@pytest.mark.parametrize("name", [f"UUID={UUID}", "/dev/files/shop"])
def test_other_disk_on_the_directory_of_an_absent_one_prevents_no_stop(
    node: Node, other_image: Path, name: str
) -> None:
    other = node.connect(other_image, "/dev/other")
    node.run(f"mkdir -p {POINT}; mount {other} {POINT}")
    node.open(name).stop(0)
    assert node.list_points(other) == [POINT]


def test_mount_that_may_be_the_disk_prevents_the_stop(node: Node, image: Path) -> None:
    device = node.connect(image)
    node.run(f"mkdir -p {POINT}; mount {device} {POINT}; rm {LINK}")
    with fails(f"{device} is mounted on {POINT}, and may be {LINK}"):
        node.open(LINK).stop(0)


@pytest.mark.parametrize("point", [POINT, f"{POINT}/below"])
def test_node_with_another_mount_on_the_directory_is_not_provisioned(node: Node, image: Path, point: str) -> None:
    node.connect(image)
    service = node.open()
    node.run(f"mkdir -p {point}; mount -t tmpfs other {point}")
    with fails(f"other is mounted on {point}; run `umount {point}`"):
        service("check_prerequisites")
    node.run(f"umount {point}")
    service.start()
    node.run(f"mkdir {POINT}/below; mount -t tmpfs other {POINT}/below")
    service("check_prerequisites")


def test_other_disk_that_has_got_the_name_of_the_device_is_left_alone(
    node: Node, image: Path, other_image: Path
) -> None:
    device = node.connect(image)
    service = node.open().start()
    other = node.connect(other_image, "/dev/other")
    node.run(f"umount {POINT}; rm {LINK}; mv {other} {device}; mount {device} /run/other")
    with node.keep_running("cd /run/other") as bystander:
        service.stop(0)
        assert bystander.poll() is None
    assert node.list_points(device) == ["/run/other"]


def test_disk_with_the_state_of_the_node_is_never_unmounted(node: Node, image: Path) -> None:
    device = node.connect(image)
    node.run(f"mount {device} /run/hacore")
    with fails("is the disk of /run/hacore"):
        node.open()("kill")
    assert node.list_points(device) == ["/run/hacore"]


@pytest.mark.parametrize("name", [f"UUID={UUID}", "/dev/mapper/36001405ab-part1"])
def test_mount_on_another_directory_is_a_copy_and_is_stopped(node: Node, image: Path, name: str) -> None:
    device = node.connect(image)
    node.run(f"mount {device} /run/other; mkdir /dev/mapper; ln -s {device} /dev/mapper/36001405ab-part1")
    service = node.open(name)
    assert service("probe_copy")
    with fails(f"is not mounted on {POINT}"):
        service.probe()
    service.stop()
    assert node.list_points(device) == []


@needs("mkfs.btrfs")
def test_btrfs_is_one_disk_by_each_of_its_devices(node: Node, tmp_path: Path) -> None:
    images = [tmp_path / "first", tmp_path / "second"]
    run_command("truncate", "--size", "300M", *images)
    run_command("mkfs.btrfs", "-q", *images, stdout=subprocess.DEVNULL)
    first = node.connect(images[0], "/dev/first")
    second = node.connect(images[1])
    assert node.find_overlaps(describe_disk("/dev/first"), describe_disk(LINK))
    node.run(f"mount -o device={second} {first} /run/other")
    service = node.open(LINK)
    assert service("probe_copy")
    service.stop()
    assert node.list_points(first) == []


def describe_disk(name: str) -> dict[str, object]:
    return {"disk": f"{name}:{POINT}"}


def describe_agent(agent: str, **parameters: str) -> dict[str, object]:
    return {"agent": f"heartbeat:{agent}", "parameters": parameters}


@pytest.mark.parametrize(
    ("other", "is_same"),
    [
        (describe_disk("LABEL=my shop"), True),
        (describe_disk(LINK), True),
        (describe_disk("/dev/mapper/36001405ab-part1"), True),
        (describe_agent("Filesystem", device="-L my shop", directory="/srv"), True),
        (describe_agent("iSCSILogicalUnit", path=LINK), True),
        (describe_disk("/dev/other"), False),
        (describe_disk("LABEL=absent"), False),
    ],
)
def test_disk_is_recognized_by_any_name(
    node: Node, image: Path, other_image: Path, other: dict[str, object], is_same: bool
) -> None:
    device = node.connect(image)
    node.connect(other_image, "/dev/other")
    node.run(f"mkdir /dev/mapper; ln -s {device} /dev/mapper/36001405ab-part1")
    assert bool(node.find_overlaps(describe_disk(f"UUID={UUID}"), other)) == is_same


@needs("addpart")
def test_partition_overlaps_its_disk_but_no_other_partition(node: Node, image: Path) -> None:
    device = node.connect(image)
    node.run(f"""
        for number in 1 2; do
            addpart {device} $number $((number * 2048)) 2048
            mknod /dev/part$number b $(tr : ' ' < /sys/class/block/{Path(device).name}p$number/dev)
        done
    """)
    try:
        assert node.find_overlaps(describe_disk("/dev/part1"), describe_agent("iSCSILogicalUnit", path=LINK))
        assert not node.find_overlaps(describe_disk("/dev/part1"), describe_disk("/dev/part2"))
    finally:
        node.run(f"delpart {device} 1; delpart {device} 2")


def test_blocks_that_a_standby_has_cached_are_dropped(make_node: Callable[[], Node], image: Path) -> None:
    active = make_node()
    standby = make_node()
    active.connect(image)
    device = standby.connect(image)
    with standby.keep_running(f"exec 3< {device}; cat <&3 > /dev/null"):
        service = active.open(LINK).start()
        active.run(f"echo new > {POINT}/file")
        service.stop()
        standby.open(LINK).start()
        assert standby.run(f"cat {POINT}/file").strip() == "new"


@needs("mkswap")
def test_mount_finds_the_file_system_that_another_node_has_made(node: Node, image: Path) -> None:
    """Some kernels drop cached blocks during a mount, but the program mount reads the disk's type before that."""
    content = image.read_bytes()
    run_command("mkswap", "--quiet", image)
    device = node.connect(image)
    with node.keep_running(f"exec 3< {device}; cat <&3 > /dev/null"):
        with image.open("r+b") as disk:
            disk.write(content)
        node.open(LINK).start()
    assert node.list_points(device) == [POINT]


# --------------------------------------------------------------------------------------------------------- starters

ENABLE_UNIT = f"""
cd /etc/systemd/system; mkdir -p local-fs.target.wants
printf '[Mount]\\nWhat={LINK}\\nWhere=/run/other\\n' > run-other.mount
printf '[Automount]\\nWhere=/run/other\\n' > run-other.automount
ln -s ../run-other.$kind local-fs.target.wants/
"""
MOVE_TO_DROP_IN = "mkdir run-other.mount.d; mv run-other.mount run-other.mount.d/a.conf; echo > run-other.mount"
MANUAL_ENTRY = f"echo {LINK} {POINT} ext4 noauto > /etc/fstab;"
STARTERS = {
    f"echo UUID={UUID} {POINT}/ ext4 defaults > /etc/fstab": True,
    f"echo /dev/alias /run/other ext4 nofail > /etc/fstab; ln -s {LINK} /dev/alias": True,
    f"echo {LINK} {POINT} ext4 noauto,x-systemd.automount > /etc/fstab": True,
    f"echo {LINK} {POINT} ext4 ro,noauto > /etc/fstab": False,
    f"echo '#{LINK} {POINT} ext4 defaults' > /etc/fstab": False,
    "echo LABEL=other /run/other ext4 defaults > /etc/fstab": False,
    f"kind=mount; {ENABLE_UNIT}": True,
    f"kind=automount; {ENABLE_UNIT}": True,
    f"kind=mount; {ENABLE_UNIT} sed -i /Where/d run-other.mount": True,
    f"kind=mount; {ENABLE_UNIT} {MOVE_TO_DROP_IN}": True,
    f"{MANUAL_ENTRY} echo {POINT}/files /run/other none bind >> /etc/fstab": True,
    f"{MANUAL_ENTRY} echo tmpfs {POINT}/cache tmpfs defaults >> /etc/fstab": True,
    f"{MANUAL_ENTRY} echo tmpfs /run/other tmpfs x-systemd.requires-mounts-for={POINT} >> /etc/fstab": True,
    f"{MANUAL_ENTRY} echo {POINT}/files /run/other none bind,noauto >> /etc/fstab": False,
    f"{MANUAL_ENTRY} echo tmpfs {POINT}2 tmpfs defaults >> /etc/fstab": False,
}


@pytest.mark.parametrize("script", STARTERS, ids=range(len(STARTERS)))
def test_mount_at_boot_is_a_starter_that_prevents_no_start(node: Node, image: Path, script: str) -> None:
    node.connect(image)
    node.run(script)
    service = node.open(LINK)
    assert bool(service("check_starters").found) == STARTERS[script]
    service.start()


@needs("/usr/lib/ocf/resource.d/heartbeat/Filesystem")
def test_agent_has_the_same_starters_and_prerequisites_and_still_starts(node: Node, image: Path) -> None:
    parameters = {"device": LINK, "directory": POINT, "fstype": "ext4"}
    service = ServiceHandle(node.call, "ocf:shop", {"agent": "heartbeat:Filesystem", "parameters": parameters})
    with fails(f"this node does not see the disk {LINK}"):
        service("check_prerequisites")
    node.connect(image)
    service("check_prerequisites")
    node.run(f"echo {LINK} {POINT} ext4 defaults > /etc/fstab; mkdir /run/resource-agents")
    assert service("check_starters").found == [f"/etc/fstab mounts {LINK} on {POINT}"]
    service.start().stop()


# ----------------------------------------------------------------------------------------------------------- faults


@pytest.mark.parametrize("name", [f"UUID={UUID}", LINK])
@pytest.mark.parametrize("was_started", [True, False], ids=["started", "mounted by hand"])
def test_lost_disk_is_a_failure_and_is_unmounted(node: Node, image: Path, name: str, was_started: bool) -> None:
    device = node.connect(image)
    service = node.open(name)
    if was_started:
        service.start()
    else:
        node.run(f"mkdir -p {POINT}; mount {device} {POINT}")
    with node.keep_running(f"exec 3> {POINT}/file") as writer:
        shut_file_system_down(Path(device), node.process.pid)
        node.run("rm -r /dev/disk /dev/loop*")
        assert service("observe")[0]["state"] == "failed"
        service.stop()
        assert writer.wait() == -signal.SIGTERM
    assert not Path("/proc/fs/ext4", Path(device).name).exists()


def test_file_system_that_has_shut_down_is_a_failure_although_its_disk_answers(node: Node, image: Path) -> None:
    device = node.connect(image)
    service = node.open().start()
    shut_file_system_down(Path(device), node.process.pid)
    with fails(f"the file system on {POINT} has failed"):
        service.probe()
    service.stop()
    assert service.start().probe()


def test_disk_that_answers_no_read_is_a_failure(node: Node, image: Path) -> None:
    device = node.connect(image)
    service = node.open(LINK).start()
    os.truncate(image, 0)
    run_command("losetup", "--set-capacity", device)
    for method in ("probe", "check_prerequisites"):
        with fails(f"the disk {LINK} has failed"):
            service(method)
    service.stop()


def test_unreadable_disk_that_was_mounted_by_hand_is_unmounted_without_its_link(node: Node, image: Path) -> None:
    device = node.connect(image)
    node.run(f"mkdir -p {POINT}; mount {device} {POINT}; rm {LINK}")
    os.truncate(image, 0)
    run_command("losetup", "--set-capacity", device)
    node.open(LINK).stop(0)
    assert node.list_points(device) == []


def test_read_only_file_system_is_a_failure(node: Node, image: Path) -> None:
    node.connect(image)
    service = node.open().start()
    node.run(f"mount -o remount,ro {POINT}")
    with fails("has become read-only"):
        service.probe()


def test_lost_link_alone_is_no_failure(node: Node, image: Path) -> None:
    node.connect(image)
    service = node.open(LINK).start()
    node.run(f"rm {LINK}")
    assert service.probe()
    service.stop()


# ------------------------------------------------------------------------------------------------------------ stops


@pytest.mark.parametrize(
    "use", [f"cd {POINT}", f"cp /bin/sleep {POINT}; PATH={POINT}", f"cd {POINT}/below", "cd /run/other"]
)
def test_stop_ends_only_the_users_and_unmounts_all(node: Node, image: Path, use: str) -> None:
    device = node.connect(image)
    service = node.open().start()
    node.run(f"mkdir {POINT}/below; mount --bind /run/work {POINT}/below; mount --bind {POINT} /run/other")
    with node.keep_running(f"trap '' TERM; {use}") as user, node.keep_running("cd /run/work") as bystander:
        service.stop(0)
        assert user.wait() == -signal.SIGKILL
        assert bystander.poll() is None
    assert node.list_points(device) == []
    assert f"{user.pid} (sleep)" in node.run("cat /run/hacore/services/*.log")


def test_stop_outlasts_a_brief_use_as_by_a_measurement_of_the_free_space(node: Node, image: Path) -> None:
    device = node.connect(image)
    service = node.open().start()
    # This keeps the disk busy during the first unmount, and is gone before the search for users.
    script = f"""
    real=$(command -v umount); cp "$real" /run/work/umount
    printf '#!/bin/sh\\n[ -e /run/work/was-busy ] || {{ touch /run/work/was-busy; exec 3<{POINT}; }}\\n' >/run/work/busy
    echo 'exec /run/work/umount "$@"' >>/run/work/busy; chmod +x /run/work/busy; mount --bind /run/work/busy "$real"
    """
    node.run(script)
    service.stop(0)
    node.run("test -e /run/work/was-busy")
    assert node.list_points(device) == []


def test_stop_leaves_the_originals_of_a_recursive_bind_mount(node: Node, image: Path) -> None:
    device = node.connect(image)
    node.run("mount --make-shared /run; mkdir -p /run/other/pts; mount -t tmpfs original /run/other/pts")
    service = node.open().start()
    node.run(f"mkdir {POINT}/dev; mount --rbind /run/other {POINT}/dev")
    like_a_unit = ("unshare", "--mount", "--propagation", "slave", "sh", "-c", "echo; exec sleep 1000")
    with run_process(*node.enter, *like_a_unit) as unit:
        service.stop(0)
        assert [mount.point for mount in procfs.read_mounts(unit.pid) if mount.source == "original"] == [
            "/run/other/pts"
        ]
    assert node.list_points("original") == ["/run/other/pts"]
    assert node.list_points(device) == []


@pytest.mark.parametrize("fault", ["true", "rm -r /dev/disk /dev/loop*"])
def test_mount_in_another_namespace_fails_the_stop(node: Node, image: Path, fault: str) -> None:
    device = node.connect(image)
    service = node.open().start()
    with run_process(*node.enter, *UNSHARE, "sh", "-c", "echo; exec sleep 1000") as container:
        node.run(fault)
        holder = f"{device} is mounted on {POINT} in the mount namespace of process {container.pid} "
        with fails(holder):
            service.stop(0)
        with fails(holder):
            service.probe()
    service.stop()


def test_stop_ends_the_user_of_a_lazily_unmounted_disk(node: Node, image: Path) -> None:
    node.connect(image)
    service = node.open().start()
    with node.keep_running(f"exec 3> {POINT}/file") as writer:
        node.run(f"umount --lazy {POINT}")
        with fails(f"is not mounted, but in use by {writer.pid} "):
            service.probe()
        service.stop()


@pytest.mark.parametrize("kind", [pytest.param(kind, marks=needs(f"mkfs.{kind}")) for kind in ("xfs", "btrfs")])
def test_other_file_systems_are_stopped_after_their_disk_has_gone(node: Node, tmp_path: Path, kind: str) -> None:
    image = tmp_path / "image"
    run_command("truncate", "--size", "300M", image)
    run_command(f"mkfs.{kind}", "-q", "-L", "shop", image, stdout=subprocess.DEVNULL)
    device = node.connect(image)
    service = node.open("LABEL=shop").start()
    assert service.probe()
    with node.keep_running(f"exec 3> {POINT}/file"):
        if kind == "xfs":
            shut_file_system_down(Path(device), node.process.pid)
            with fails("the file system on .* has failed"):
                service.probe()
        node.run("rm /dev/loop*")
        assert service("observe")[0]["state"] == "failed"
        service.stop(4)
    assert node.list_points(device) == []
