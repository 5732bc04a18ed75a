"""The barriers after a stop, on a real kernel: each reports a write that is held, and no disk that is harmless.

Each test also lets the write arrive, or shows that it cannot, so that the write is known to have been pending.
"""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from tests.support.etcd.network import Network, needs_namespaces
from tests.support.needs import needs
from tests.support.processes import run_process
from tests.system.vm.image import needs_qemu
from tests.system.vm.shared_disks import (
    CREATE_MAP,
    FAIL_PATH,
    MAP,
    NO_PATH,
    ONE_PATH,
    REINSTATE_PATH,
    SECTORS,
    SharedDisk,
    format_reload,
    format_write,
    needs_storage_programs,
)
from tests.system.vm.virtual_machine import MAX_WAIT_S, run_machine

pytestmark = [
    *(pytest.mark.vm, pytest.mark.timeout(3600)),
    *(needs_qemu, needs_namespaces, needs_storage_programs, needs("/dev/net/tun")),
]

GUEST, SERVER = 0, 1
SHORT_WAIT_S, NBD_PORT, CEPH_PORT = 5, 10809, 6789
IO_URING, BUFFERED, DIRECT = "-t none -i io_uring", "-t unsafe", "-t none"
"""Options of qemu-io."""


class Lab:
    """A machine with the shared disk as /dev/vdb, and an NBD server that exports the same disk."""

    def __init__(self, directory: Path, initramfs: Path, stack: ExitStack) -> None:
        self.disk = SharedDisk(directory / "shared")
        self.network = network = stack.enter_context(closing(Network(2)))
        network.add_tap(GUEST)
        export = ["qemu-nbd", "--persistent", "--image-opts", self.disk.options]
        stack.callback(stack.enter_context(subprocess.Popen([*network.command_prefix(SERVER), *export])).kill)
        prefix = network.command_prefix(GUEST)
        machine = run_machine(initramfs, directory / "system", network=prefix, shared_disks=[self.disk.path])
        self.machine = stack.enter_context(machine)
        self.machine.wait_for("booted")
        self.machine.send("switch-root", "load-storage-modules", f"connect {network.address(GUEST)}")
        self.run = self.machine.run_shell

    def connect_nbd(self, options: str = "") -> None:
        self.run(f"nbd-client {self.network.address(SERVER)} {NBD_PORT} /dev/nbd0 {options}")

    def start_writer(self, device: str, options: str) -> None:
        """Start qemu-io, and wait until it has opened the device."""
        self.run(f"mkfifo /tmp/in; qemu-io -f raw {options} {device} <>/tmp/in >/tmp/out & echo $! >/tmp/pid")
        self.run("echo length >/tmp/in; until grep -q MiB /tmp/out; do sleep 0.1; done")

    def write(self) -> None:
        """Submit a write of "a", without waiting for its completion."""
        self.run(f"echo aio_{format_write('a')} >/tmp/in; sleep 2")

    def write_and_kill(self) -> None:
        """Submit the write, kill the writer, and wait until all its threads have ended."""
        self.write()
        has_ended = "grep -q ') Z' /proc/$pid/stat && grep -q 'Threads:.1$' /proc/$pid/status"
        self.run(f"read pid </tmp/pid; kill -9 $pid; until {has_ended}; do sleep 0.1; done")

    def observe(self, timeout_s: float = MAX_WAIT_S / 2) -> str:
        self.machine.send(f"observe-storage {timeout_s}")
        return self.machine.read()


@pytest.fixture
def lab(tmp_path_factory: pytest.TempPathFactory, initramfs: Path) -> Iterator[Lab]:
    with ExitStack() as stack:
        lab = Lab(tmp_path_factory.mktemp("lab"), initramfs, stack)
        yield lab
        print(lab.machine.format_events())


def format_delay(name: str, device: str) -> str:
    """Return the command for a disk that answers reads and flushes, and holds writes until it is suspended."""
    return f"dmsetup create {name} --table '0 {SECTORS} delay {device} 0 0 {device} 0 3600000 {device} 0 0'"


def check_barrier(lab: Lab, reason: str, repair: str) -> None:
    """Check that the barrier reports the write of "a" until the repair, and is passed only when that has arrived."""
    assert reason in lab.observe(SHORT_WAIT_S)
    assert lab.disk.read_letter() != "a"
    lab.run(f"(sleep 2; {repair}) &")
    assert lab.observe() == ""
    assert lab.disk.read_letter() == "a"


def test_write_in_a_map_without_paths_is_reported(lab: Lab) -> None:
    lab.run(CREATE_MAP)
    lab.start_writer(MAP, IO_URING)
    lab.run(format_reload(NO_PATH))
    lab.write_and_kill()
    assert lab.run("grep -o '[0-9]*$' /sys/block/dm-0/inflight") == "0"
    check_barrier(lab, f"{MAP}, which does not answer", format_reload(ONE_PATH))


def test_write_that_reads_and_flushes_overtake_is_reported(lab: Lab) -> None:
    lab.run(format_delay("shared", "/dev/vdb"))
    lab.start_writer(MAP, IO_URING)
    lab.write_and_kill()
    check_barrier(lab, f"process, possibly to /dev/vdb, {MAP}", "dmsetup suspend shared; dmsetup resume shared")


def test_cached_write_to_a_volume_that_stays_open_is_reported(lab: Lab) -> None:
    """The kernel writes a disk's cache back when its last user closes it, which here is the volume above it."""
    lab.run(f"{CREATE_MAP}; dmsetup create volume --table '0 {SECTORS} linear {MAP} 0'")
    lab.run("dmsetup create user --table '0 8 linear /dev/mapper/volume 8'")
    lab.start_writer("/dev/mapper/volume", BUFFERED)
    lab.run(FAIL_PATH)
    lab.write_and_kill()
    check_barrier(lab, "/dev/mapper/volume, which does not answer", REINSTATE_PATH)


def test_cached_write_to_a_loop_device_is_written_back(lab: Lab) -> None:
    lab.run("losetup /dev/loop0 /dev/vdb; sleep 1000 </dev/loop0 &")
    lab.start_writer("/dev/loop0", BUFFERED)
    lab.write_and_kill()
    assert lab.observe() == ""
    assert lab.disk.read_letter() == "a"


@pytest.mark.search
def test_write_to_an_unreachable_nbd_server_is_reported(lab: Lab) -> None:
    lab.connect_nbd()
    lab.start_writer("/dev/nbd0", IO_URING)
    lab.network.drop(SERVER, [GUEST])
    lab.write_and_kill()
    assert "/dev/nbd0, which does not answer" in lab.observe(SHORT_WAIT_S)
    lab.network.heal()
    assert lab.observe() == ""
    assert lab.disk.read_letter() == "a"


@pytest.mark.parametrize(("is_observed", "stored"), [(True, "b"), (False, "a")], ids=["barrier", "control"])
@pytest.mark.search
def test_write_that_nbd_has_given_up_is_discarded(lab: Lab, *, is_observed: bool, stored: str) -> None:
    """The write fails after its timeout, and stays in a socket of the kernel."""
    lab.connect_nbd("-timeout 3")
    lab.start_writer("/dev/nbd0", DIRECT)
    lab.network.drop(SERVER, [GUEST])
    lab.write_and_kill()
    if is_observed:
        assert lab.observe() == ""
    lab.disk.write_letter("b")
    lab.network.heal()
    lab.machine.await_connections(NBD_PORT, "closed")
    assert lab.disk.read_letter() == stored


def test_connection_that_a_driver_has_closed_is_aborted(lab: Lab) -> None:
    """The kernel never repeats the data of such a connection, so it does not end by itself, even with a network."""
    listen = f"import socket, sys; kept = socket.create_server(('', {CEPH_PORT})); print(flush=True); sys.stdin.read()"
    command = [*lab.network.command_prefix(SERVER), sys.executable, "-c", listen]
    image = f"{lab.network.address(SERVER)}:{CEPH_PORT} name=admin,mount_timeout=2 pool image"
    # In FIN-WAIT-1, with more to send than the FIN.
    count_closing = f"grep ':{CEPH_PORT:04X} 04 ' /proc/net/tcp | grep -vc ' 04 00000001:' || true"
    with run_process(*command):
        lab.network.drop_data(SERVER)
        # An attempt may time out before the driver has sent anything.
        lab.run(f"while [ $({count_closing}) = 0 ]; do ! echo {image} >/sys/bus/rbd/add_single_major; sleep 2; done")
        lab.network.heal()
        assert lab.run(f"sleep 20; {count_closing}") != "0"
        assert lab.observe(SHORT_WAIT_S) == ""
        assert lab.run(count_closing) == "0"


def test_harmless_disks_are_not_reported(lab: Lab) -> None:
    """A path that hangs beside one that works, a disk that fails each request, and one that is being written to."""
    lab.connect_nbd()
    paths = "2 1 round-robin 0 1 1 /dev/vdb 1 round-robin 0 1 1 /dev/nbd0 1"
    lab.run(f"dmsetup create shared --uuid mpath-shared --table '0 {SECTORS} multipath 0 0 {paths}'")
    lab.network.drop(SERVER, [GUEST])
    lab.run(f"dmsetup create unreadable --table '0 {SECTORS} error'")
    lab.run(format_delay("slow", MAP))
    lab.run(f"dmsetup create busy --table '0 {SECTORS} linear /dev/mapper/slow 0'")
    lab.start_writer("/dev/mapper/busy", IO_URING)
    lab.write()
    assert lab.run("grep -o '[0-9]*$' /sys/block/dm-3/inflight") == "1"
    assert lab.observe() == ""
