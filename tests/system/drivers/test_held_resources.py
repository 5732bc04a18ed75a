"""Addresses and mounts that real agents lose sight of: they must not count as stopped."""

import json
import os
import shlex
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from hacore.core.operations.driver import ServiceError
from hacore.services import ocf
from hacore.services.footprint import find_held
from hacore.services.held_resources import MountCheck, explain_failed_unmount
from hacore.services.service_processes import ServiceProcesses
from hacore_lab.testing import ServiceBrokenError, ServiceCalls
from tests.support.file_server import mount_file_server
from tests.support.needs import needs
from tests.support.own_namespaces import in_own_namespaces, run_shell
from tests.support.systemd_machine import DRIVER
from tests.support.waiting import wait_until

AGENTS = Path(ocf.DEFAULT_OCF_ROOT, "resource.d", "heartbeat")
SID = "ocf:it"


@pytest.fixture
def resource(tmp_path: Path) -> Iterator[ServiceCalls]:
    yield ServiceCalls(tmp_path, "node1")
    ServiceProcesses(tmp_path, SID).cgroup.remove()


# ------------------------------------------------------------------------------------------------- addresses


class Network:
    """A network namespace with two interfaces, ``eth0`` and ``eth2``. The agent IPaddr2 enters it by itself."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.config: dict[str, Any] = {
            "agent": "heartbeat:IPaddr2",
            "parameters": {"ip": "192.0.2.7", "cidr_netmask": 24, "nic": "eth0", "network_namespace": name},
        }

    def ip(self, command: str) -> str:
        words = ["ip", "-n", self.name, *command.split()]
        return subprocess.run(words, check=True, capture_output=True, text=True).stdout

    def interfaces_with_address(self) -> list[str]:
        return [line.split()[1] for line in self.ip("-oneline address show to 192.0.2.7").splitlines()]


@pytest.fixture
def network() -> Iterator[Network]:
    with make_network("held") as network:
        yield network


@contextmanager
def make_network(name: str) -> Iterator[Network]:
    network = Network(f"hacore-{name}-{os.getpid()}")
    subprocess.run(["ip", "netns", "add", network.name], check=True)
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
        subprocess.run(["ip", "netns", "delete", network.name], check=True)


needs_address_agent = needs(str(AGENTS / "IPaddr2"), "ip", namespaces=True)


@needs_address_agent
def test_address_on_another_interface_counts_as_running_and_is_removed(
    resource: ServiceCalls, network: Network
) -> None:
    assert not resource.probe(SID, network.config)
    resource.start(SID, network.config)
    assert network.interfaces_with_address() == ["eth0"]
    network.ip("address delete 192.0.2.7/24 dev eth0")
    network.ip("address add 192.0.2.7/32 dev eth2")
    with pytest.raises(ServiceBrokenError, match=r"not running, but 192.0.2.7/32 is configured on eth2$"):
        resource.probe(SID, network.config)
    resource.stop(SID, network.config, None)
    assert network.interfaces_with_address() == []
    assert not resource.probe(SID, network.config)


@needs_address_agent
def test_arp_sender_of_a_removed_address_does_not_count_as_running(resource: ServiceCalls, network: Network) -> None:
    resource.start(SID, network.config)
    network.ip("address delete 192.0.2.7/24 dev eth0")
    assert not resource.probe(SID, network.config)


@needs_address_agent
def test_stopped_address_may_stay_on_the_loopback_interface_for_lvs(resource: ServiceCalls, network: Network) -> None:
    network.config["parameters"]["lvs_support"] = "true"
    network.ip("address add 192.0.2.7/32 dev lo")
    assert not resource.probe(SID, network.config)
    resource.start(SID, network.config)
    assert network.interfaces_with_address() == ["eth0"]
    resource.stop(SID, network.config, None)
    assert network.interfaces_with_address() == ["lo"]
    assert not resource.probe(SID, network.config)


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
            requests = "".join(json.dumps([method, SID, config]) + "\n" for method in ("glance", "probe", "probe_copy"))
            script = DRIVER.replace("/run/hacore", str(tmp_path))
            command = ["ip", "netns", "exec", machine.name, sys.executable, "-c", script]
            lines = subprocess.check_output(command, input=requests, text=True).splitlines()
            glance, *answers = (json.loads(line)[0] for line in lines)
            return [glance[0]["state"], *answers]

        assert ask(other) == ["running", True, True]
        wait_until(lambda: ask(network)[0] == "running", 60)  # the link takes a moment to come up
        assert ask(network) == ["running", False, False]


# ------------------------------------------------------------------------------------------------- mounts

MACHINE = f"""
mount -t tmpfs tmpfs /run && mkdir /run/resource-agents /run/mnt /run/source && exec {sys.executable} -B -c "$0"
"""


class MountMachine:
    """A process in a mount namespace of its own that calls hacore's resources on request."""

    def __init__(self) -> None:
        driver = DRIVER.replace("/run/hacore", f"/run/hacore-{os.getpid()}")  # services are found by their home
        command = ["unshare", "--mount", "--propagation", "private", "sh", "-c", MACHINE, driver]
        environment = {**os.environ, "PYTHONPATH": str(Path(__file__).parents[3])}
        pipe = subprocess.PIPE
        self.process = subprocess.Popen(command, env=environment, stdin=pipe, stdout=pipe, text=True)
        assert self.call("probe", {"agent": "heartbeat:Dummy"}) is False

    def call(self, action: str, config: dict[str, Any], *more: Any) -> Any:
        """``probe``, ``start`` or ``stop`` there; raises ServiceError."""
        assert self.process.stdin
        assert self.process.stdout
        self.process.stdin.write(json.dumps([action, SID, config, *more]) + "\n")
        self.process.stdin.flush()
        answer, problem = json.loads(self.process.stdout.readline())
        if problem:
            raise ServiceError(problem)
        return answer

    def enter(self, *command: str) -> list[str]:
        return ["nsenter", "--mount", "--target", str(self.process.pid), "--", *command]

    def run(self, *command: str) -> None:
        subprocess.run(self.enter(*command), check=True)

    def hold(self, *command: str) -> subprocess.Popen[str]:
        """Start a process there; return once it has printed a line."""
        process = subprocess.Popen(self.enter(*command), stdout=subprocess.PIPE, text=True)
        assert process.stdout
        process.stdout.readline()
        return process


@pytest.fixture
def machine() -> Iterator[MountMachine]:
    machine = MountMachine()
    yield machine
    machine.process.communicate()


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[str]:
    image = tmp_path / "image"
    with image.open("wb") as file:
        file.truncate(16 * 1024 * 1024)
    subprocess.run(["mkfs.ext4", "-q", image], check=True)
    found = subprocess.run(["losetup", "--find", "--show", image], check=True, capture_output=True, text=True)
    yield found.stdout.strip()
    subprocess.run(["losetup", "--detach", found.stdout.strip()], check=True)


def file_system(device: str, kind: str, options: str = "") -> dict[str, Any]:
    parameters = {
        "device": device,
        "directory": "/run/mnt",
        "fstype": kind,
        **({"options": options} if options else {}),
    }
    return {"agent": "heartbeat:Filesystem", "parameters": parameters}


PRIVATE_COPY = ("unshare", "--mount", "--propagation", "private", "sh", "-c", "echo; exec sleep 1000")
"""Like a container, or a unit with PrivateTmp=yes: it keeps a copy of all mounts."""

needs_mount_agent = needs(str(AGENTS / "Filesystem"), "mkfs.ext4", "losetup", "/dev/loop-control", namespaces=True)


def check_holder_is_named(machine: MountMachine, config: dict[str, Any], holder: str, *command: str) -> None:
    """Start the service, let ``command`` hold it, and check that it counts as running until the holder has ended."""
    assert machine.call("probe", config) is False
    machine.call("start", config)
    process = machine.hold(*command)
    try:
        machine.run("umount", "--lazy", "/run/mnt")
        expected = holder.format(pid=process.pid)
        with pytest.raises(ServiceError, match=f"reports that it is not running, but {expected}"):
            machine.call("probe", config)
        with pytest.raises(ServiceError, match=f"reports that it is stopped, but {expected}"):
            machine.call("stop", config, None)
    finally:
        process.kill()
        process.communicate()
    machine.call("stop", config, None)
    assert machine.call("probe", config) is False


@needs_mount_agent
@pytest.mark.parametrize("use", ["cd /run/mnt", "exec 3> /run/mnt/file", "cp /bin/sleep /run/mnt; PATH=/run/mnt"])
def test_failed_unmount_names_the_process(machine: MountMachine, disk: str, use: str) -> None:
    config = file_system(disk, "ext4") | {"stop_timeout_s": 4}
    config["parameters"]["force_unmount"] = "false"
    machine.call("start", config)
    scanner = machine.hold("sh", "-c", f"{use}; echo; exec sleep 1000")
    try:
        cause = rf"cannot unmount /run/mnt, which is in use by process {scanner.pid} \(sleep\)"
        with pytest.raises(ServiceError, match=cause):
            machine.call("stop", config, None)
    finally:
        scanner.kill()
        scanner.communicate()
    machine.call("stop", config, None)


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
        assert explain_failed_unmount({"device": "nas:/share", "directory": f"{share}/"}).endswith(users)
        assert users in str(find_held([f"mount:{share}"]))
    finally:
        server.send_signal(signal.SIGCONT)


@needs_mount_agent
def test_disk_mounted_in_another_namespace_is_not_stopped(machine: MountMachine, disk: str) -> None:
    holder = rf"{disk} is mounted on /run/mnt in the mount namespace of process {{pid}} \(sleep\)$"
    check_holder_is_named(machine, file_system(disk, "ext4"), holder, *PRIVATE_COPY)


@needs_mount_agent
def test_disk_whose_path_has_disappeared_is_not_stopped(machine: MountMachine, disk: str) -> None:
    """As a link in /dev/disk/by-id, when udev cannot read the disk any more."""
    link = Path(f"/dev/hacore-test-{os.getpid()}")
    link.symlink_to(disk)
    holder = rf"{disk} is mounted on /run/mnt in the mount namespace of process {{pid}} \(sleep\)$"
    copy = ("sh", "-c", f"rm {link}; exec {shlex.join(PRIVATE_COPY)}")
    try:
        check_holder_is_named(machine, file_system(str(link), "ext4"), holder, *copy)
    finally:
        link.unlink(missing_ok=True)


@needs_mount_agent
def test_disk_with_an_open_file_is_not_stopped(machine: MountMachine, disk: str) -> None:
    holder = rf"{disk} is not mounted, but in use by {{pid}} \(sleep\)$"
    writer = ("sh", "-c", "exec 3> /run/mnt/file; echo; exec sleep 1000")
    check_holder_is_named(machine, file_system(disk, "ext4"), holder, *writer)


@needs_mount_agent
@pytest.mark.parametrize(
    "config",
    [file_system("/run/source", "none", "bind"), file_system("server:/export", "tmpfs")],
    ids=["bind mount", "network file system"],
)
def test_mount_without_a_disk_is_looked_up_in_all_namespaces(machine: MountMachine, config: dict[str, Any]) -> None:
    """The kernel lists a tmpfs with the name of a server like a network file system."""
    device = config["parameters"]["device"]
    holder = rf"{device} is mounted on /run/mnt in the mount namespace of process {{pid}} \(sleep\)$"
    check_holder_is_named(machine, config, holder, *PRIVATE_COPY)


@in_own_namespaces
def test_disk_that_cannot_be_opened_is_held_while_it_is_mounted(tmp_path: Path) -> None:
    parameters = {"device": "/dev/shm/lost", "directory": str(tmp_path)}
    run_shell("mount -t tmpfs tmpfs /dev/shm; mknod /dev/shm/lost b 60 0")  # a number without a driver
    assert not MountCheck().find_holder("ocf:disk", parameters)
    run_shell(f"mount -t tmpfs /dev/shm/lost {tmp_path}")
    assert MountCheck().find_holder("ocf:disk", parameters) == f"/dev/shm/lost is mounted on {tmp_path}"


@in_own_namespaces
def test_lost_disk_is_held_by_a_copy_although_it_is_also_mounted_elsewhere(tmp_path: Path) -> None:
    parameters = {"device": "/dev/lost", "directory": str(tmp_path)}
    run_shell(f"mount -t tmpfs /dev/lost {tmp_path}; mount --bind {tmp_path} /mnt")
    with subprocess.Popen(PRIVATE_COPY, stdout=subprocess.PIPE) as copy:
        assert copy.stdout
        copy.stdout.readline()
        run_shell(f"umount {tmp_path}")
        holder = MountCheck().find_holder("ocf:disk", parameters)
        copy.kill()
    assert f"in the mount namespace of process {copy.pid} " in holder
