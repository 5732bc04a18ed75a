"""Addresses and mounts that real agents lose sight of: they must not count as stopped."""

import os
import shlex
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any
from uuid import uuid4

import pytest

from hacore.services import ocf
from hacore.services.holds import find_held
from hacore.services.holds.mount import MountHold
from hacore.services.service_processes import ServiceProcesses
from hacore.services.stable_names import read_file_system
from hacore_lab.testing import ServiceBrokenError
from tests.support.file_server import mount_file_server
from tests.support.needs import needs
from tests.support.own_namespaces import in_own_namespaces, run_shell
from tests.support.processes import attach_loop, read_output, run_command, run_process
from tests.support.service_handle import DriverProcess, ServiceHandle, fails, open_local
from tests.support.systemd_machine import PYTHON
from tests.support.waiting import wait_until

AGENTS = Path(ocf.DEFAULT_OCF_ROOT, "resource.d", "heartbeat")
SID = "ocf:it"
UNSHARE = ("unshare", "--mount", "--propagation", "private")


# ------------------------------------------------------------------------------------------------- addresses


class Network:
    """A network namespace with two interfaces, ``eth0`` and ``eth2``. The agent IPaddr2 enters it by itself."""

    def __init__(self, name: str) -> None:
        self.name = name

    def ip(self, command: str) -> str:
        return read_output("ip", "-n", self.name, *command.split())

    def interfaces_with_address(self) -> list[str]:
        return [line.split()[1] for line in self.ip("-oneline address show to 192.0.2.7").splitlines()]


@pytest.fixture
def network() -> Iterator[Network]:
    with make_network("held") as network:
        yield network


@contextmanager
def make_network(name: str) -> Iterator[Network]:
    network = Network(f"hacore-{name}-{os.getpid()}")
    run_command("ip", "netns", "add", network.name)
    try:
        for command in (
            "link set lo up",
            "link add eth0 type veth peer eth1",
            "link add eth2 type veth peer eth3",
            *(f"link set eth{number} up" for number in range(4)),
        ):
            network.ip(command)
        yield network
    finally:
        run_command("ip", "netns", "delete", network.name)


@pytest.fixture
def address(tmp_path: Path, network: Network) -> Iterator[ServiceHandle]:
    parameters = {"ip": "192.0.2.7", "cidr_netmask": 24, "nic": "eth0", "network_namespace": network.name}
    yield open_local(tmp_path, SID, {"agent": "heartbeat:IPaddr2", "parameters": parameters})
    ServiceProcesses(tmp_path, SID).cgroup.remove()


needs_address_agent = needs(str(AGENTS / "IPaddr2"), "ip", namespaces=True)


@needs_address_agent
def test_address_on_another_interface_counts_as_running_and_is_removed(
    address: ServiceHandle, network: Network
) -> None:
    assert not address.probe()
    address.start()
    assert network.interfaces_with_address() == ["eth0"]
    network.ip("address delete 192.0.2.7/24 dev eth0")
    network.ip("address add 192.0.2.7/32 dev eth2")
    with pytest.raises(ServiceBrokenError, match=r"not running, but 192.0.2.7/32 is configured on eth2$"):
        address.probe()
    address.stop()
    assert network.interfaces_with_address() == []


@needs_address_agent
def test_arp_sender_of_a_removed_address_does_not_count_as_running(address: ServiceHandle, network: Network) -> None:
    address.start()
    network.ip("address delete 192.0.2.7/24 dev eth0")
    assert not address.probe()


@needs_address_agent
def test_stopped_address_may_stay_on_the_loopback_interface_for_lvs(address: ServiceHandle, network: Network) -> None:
    address.config["parameters"]["lvs_support"] = "true"
    network.ip("address add 192.0.2.7/32 dev lo")
    assert not address.probe()
    address.start()
    assert network.interfaces_with_address() == ["eth0"]
    address.stop()
    assert network.interfaces_with_address() == ["lo"]


@needs(str(AGENTS / "IPv6addr"), "ip", namespaces=True)
def test_address_of_another_machine_neither_runs_here_nor_is_a_copy(network: Network, tmp_path: Path) -> None:
    """The monitor of IPv6addr pings the address, so it reports "running" on every machine that reaches it."""
    config = {"agent": "heartbeat:IPv6addr", "parameters": {"ipv6addr": "2001:db8::7", "cidr_netmask": 64}}
    with make_network("other") as other:
        network.ip(f"link add near type veth peer far netns {other.name}")
        for machine, link, address in ((network, "near", "2001:db8::1"), (other, "far", "2001:db8::7")):
            machine.ip(f"address add {address}/64 dev {link} nodad")
            machine.ip(f"link set {link} up")

        def ask(machine: Network) -> list[Any]:
            with closing(DriverProcess(["ip", "netns", "exec", machine.name, sys.executable], tmp_path)) as driver:
                service = ServiceHandle(driver.call, SID, config)
                return [service("glance")[0]["state"], service.probe(), service("probe_copy")]

        assert ask(other) == ["running", True, True]
        wait_until(lambda: ask(network)[0] == "running", 60)  # the link takes a moment to come up
        assert ask(network) == ["running", False, False]


# ------------------------------------------------------------------------------------------------- mounts


class MountMachine(DriverProcess):
    """The drivers in a mount namespace of their own."""

    def __init__(self) -> None:
        prepare = 'mount -t tmpfs tmpfs /run && mkdir /run/resource-agents /run/mnt /run/source && exec "$@"'
        # Services are found by their home, so each machine has its own.
        super().__init__([*UNSHARE, "sh", "-c", prepare, "sh", *PYTHON], f"/run/hacore-{os.getpid()}")
        self.enter = ("nsenter", "--mount", "--target", str(self.process.pid), "--")

    def mount(self, device: str, kind: str = "ext4", **more: str) -> ServiceHandle:
        """Start a service that mounts the device."""
        parameters = {"device": device, "directory": "/run/mnt", "fstype": kind, **more}
        service = ServiceHandle(self.call, SID, {"agent": "heartbeat:Filesystem", "parameters": parameters})
        assert service.probe() is False
        return service.start()


@pytest.fixture
def machine() -> Iterator[MountMachine]:
    with closing(MountMachine()) as machine:
        yield machine


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[str]:
    run_shell(f"mkfs.ext4 -q {tmp_path}/image 16M")
    with attach_loop(tmp_path / "image") as device:
        yield device


PRIVATE_COPY = (*UNSHARE, "sh", "-c", "echo; exec sleep 1000")
"""Like a container, or a unit with PrivateTmp=yes: it keeps a copy of all mounts."""

needs_mount_agent = needs(str(AGENTS / "Filesystem"), "mkfs.ext4", "losetup", "/dev/loop-control", namespaces=True)


def check_holder_is_named(machine: MountMachine, service: ServiceHandle, holder: str, *command: str) -> None:
    """Let ``command`` hold the service's mount, and check that it counts as running until the holder has ended."""
    with run_process(*machine.enter, *command) as process:
        run_command(*machine.enter, "umount", "--lazy", "/run/mnt")
        expected = holder.format(pid=process.pid)
        with fails(f"reports that it is not running, but {expected}"):
            service.probe()
        with fails(f"reports that it is stopped, but {expected}"):
            service.stop()
    service.stop()


@needs_mount_agent
@pytest.mark.parametrize("use", ["cd /run/mnt", "exec 3> /run/mnt/file", "cp /bin/sleep /run/mnt; PATH=/run/mnt"])
def test_failed_unmount_names_the_process(machine: MountMachine, disk: str, use: str) -> None:
    service = machine.mount(disk, force_unmount="false").with_settings(stop_timeout_s=4)
    with (
        run_process(*machine.enter, "sh", "-c", f"{use}; echo; exec sleep 1000") as scanner,
        fails(rf"cannot unmount /run/mnt, which is in use by process {scanner.pid} \(sleep\)"),
    ):
        service.stop()
    service.stop()


@needs("/dev/fuse")
@in_own_namespaces
def test_user_of_a_mount_is_named_while_its_server_does_not_answer(tmp_path: Path) -> None:
    share = tmp_path / "share"
    server = mount_file_server(share)
    with (share / "file").open("rb") as file:
        scanner = subprocess.Popen(["sleep", "1000"], stdin=file)
    server.send_signal(signal.SIGSTOP)
    try:
        users = f"which is in use by process {scanner.pid} (sleep)"
        assert MountHold("nas:/share", f"{share}/").explain_failed_unmount().endswith(users)
        assert users in str(find_held([f"mount:{share}"]))
    finally:
        server.send_signal(signal.SIGCONT)


@needs_mount_agent
def test_disk_mounted_in_another_namespace_is_not_stopped(machine: MountMachine, disk: str) -> None:
    holder = rf"{disk} is mounted on /run/mnt in the mount namespace of process {{pid}} \(sleep\)$"
    check_holder_is_named(machine, machine.mount(disk), holder, *PRIVATE_COPY)


@needs_mount_agent
def test_disk_whose_path_has_disappeared_is_not_stopped(machine: MountMachine, disk: str) -> None:
    """As a link in /dev/disk/by-id, when udev cannot read the disk any more."""
    link = Path(f"/dev/hacore-test-{os.getpid()}")
    link.symlink_to(disk)
    holder = rf"{disk} is mounted on /run/mnt in the mount namespace of process {{pid}} \(sleep\)$"
    copy = ("sh", "-c", f"rm {link}; exec {shlex.join(PRIVATE_COPY)}")
    try:
        check_holder_is_named(machine, machine.mount(str(link)), holder, *copy)
    finally:
        link.unlink(missing_ok=True)


@needs_mount_agent
def test_disk_with_an_open_file_is_not_stopped(machine: MountMachine, disk: str) -> None:
    holder = rf"{disk} is not mounted, but in use by {{pid}} \(sleep\)$"
    writer = ("sh", "-c", "exec 3> /run/mnt/file; echo; exec sleep 1000")
    check_holder_is_named(machine, machine.mount(disk), holder, *writer)


@needs_mount_agent
@pytest.mark.parametrize(
    ("device", "kind", "options"),
    [("/run/source", "none", "bind"), ("server:/export", "tmpfs", "")],
    ids=["bind mount", "network file system"],
)
def test_mount_without_a_disk_is_looked_up_in_all_namespaces(
    machine: MountMachine, device: str, kind: str, options: str
) -> None:
    """The kernel lists a tmpfs with the name of a server like a network file system."""
    holder = rf"{device} is mounted on /run/mnt in the mount namespace of process {{pid}} \(sleep\)$"
    check_holder_is_named(machine, machine.mount(device, kind, options=options), holder, *PRIVATE_COPY)


@in_own_namespaces
def test_disk_that_cannot_be_opened_is_held_while_it_is_mounted(tmp_path: Path) -> None:
    hold = MountHold("/dev/shm/lost", str(tmp_path))
    run_shell("mount -t tmpfs tmpfs /dev/shm; mknod /dev/shm/lost b 60 0")  # a number without a driver
    assert not hold.observe("ocf:disk")
    run_shell(f"mount -t tmpfs /dev/shm/lost {tmp_path}")
    assert hold.observe("ocf:disk") == f"/dev/shm/lost is mounted on {tmp_path}"


@in_own_namespaces
def test_lost_disk_is_held_by_a_copy_although_it_is_also_mounted_elsewhere(tmp_path: Path) -> None:
    hold = MountHold("/dev/lost", str(tmp_path))
    run_shell(f"mount -t tmpfs /dev/lost {tmp_path}; mount --bind {tmp_path} /mnt")
    with run_process(*PRIVATE_COPY) as copy:
        run_shell(f"umount {tmp_path}")
        holder = hold.observe("ocf:disk")
    assert f"in the mount namespace of process {copy.pid} " in holder


@needs_mount_agent
@pytest.mark.parametrize("tag", ["UUID", "LABEL"])
def test_disk_may_be_named_as_in_fstab(machine: MountMachine, disk: str, tag: str) -> None:
    run_command("tune2fs", "-L", uuid4().hex[:16], disk)
    name = f"{tag}={read_file_system(disk)[tag]}"
    assert read_file_system(name)["TYPE"] == "ext4"
    service = machine.mount(name)
    assert Path("/proc/fs/ext4", Path(disk).name).exists()
    service.stop()
    assert not Path("/proc/fs/ext4", Path(disk).name).exists()
