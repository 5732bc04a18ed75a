"""The guest of docs/recipes/guest.md on the lab's machines, with guest.s as its system, and a client of that guest."""

from __future__ import annotations

import os
import re
import socket
import struct
import threading
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

from tests.support.doc_commands import read_sections
from tests.support.needs import needs, require
from tests.support.processes import attach_loop, run_command, run_in_background
from tests.system.engines.guide import follow
from tests.system.engines.lab import ENGINE_ROOT, LAB_MARKS, EngineCluster, EngineMachine

GUEST_MARKS = [
    *LAB_MARKS,
    needs("as", "ld", "losetup", "/dev/loop-control"),
    require("sshd in the root file system with the engines", is_met=(ENGINE_ROOT / "usr/sbin/sshd").exists()),
]
SID, FILE, PORT = "libvirt:web", "/etc/hacore/web.xml", 7000
QEMU = "^[^ ]*qemu-system[^ ]* -name guest=web,"
SECTOR_BYTES, WRITE_INTERVAL_S = 512, 0.2

LAB_NAMES = {
    "'kvm'": "'qemu'",
    "2048": "32",
    "<interface type='bridge'><source bridge='br0'/><mac address='52:54:00:00:00:50'/><model type='virtio'/>": (
        f"<serial type='tcp'><source mode='bind' host='0.0.0.0' service='{PORT}'/>"
    ),
    "</interface>": "</serial>",
}
"""How the lab's guest differs from that of the guide."""


class Disk:
    """The guest's disk. Each machine has a device file of its own, so QEMU's locks prevent nothing, as on a SAN."""

    def __init__(self, machines: Sequence[EngineMachine], cleanup: ExitStack) -> None:
        self._image, code = machines[0].shared / "guest.img", machines[0].shared / "guest.o"
        run_command("as", "--32", "-o", code, Path(__file__).with_name("guest.s"))
        run_command("ld", "-melf_i386", "-Ttext=0x7c00", "--entry=0x7c00", "--oformat=binary", "-o", self._image, code)
        os.truncate(self._image, 1 << 20)
        device = cleanup.enter_context(attach_loop(self._image))
        for machine in machines:
            _add_at_boot(
                machine, "disk", f"b /dev/disk/by-id/SHARED 666 - - - 7:{os.minor(Path(device).stat().st_rdev)}"
            )

    def read_counters(self) -> tuple[int, int]:
        """Return how many writes and clean shutdowns the guest has stored."""
        writes, shutdowns = struct.unpack_from("<II", self._image.read_bytes(), SECTOR_BYTES)
        return writes, shutdowns


def write_guest(machine: EngineMachine) -> None:
    """Write the XML file of the guide."""
    (script,) = dict(read_sections("recipes/guest.md"))["2. The guest, on each machine"]
    for name, own in LAB_NAMES.items():
        script = script.replace(name, own)
    machine.run_ok(script)


@contextmanager
def follow_guide(path: Path) -> Iterator[Client]:
    """Make a cluster in which root can use ssh, type the guide, and start a client."""
    with ExitStack() as cleanup:
        cluster = EngineCluster(path, cleanup, EngineMachine)
        allow_ssh(*cluster.both)
        hosts = rf"127.0.0.1 localhost\n{cluster.net.address(0)} a\n{cluster.net.address(1)} b\n"
        for machine in cluster.both:
            _add_at_boot(machine, "hosts", f"f+ /etc/hosts - - - - {hosts}")
        client = Client(cluster, Disk(cluster.both, cleanup))
        with client.run():
            follow(cluster, "recipes/guest.md", LAB_NAMES)
            yield client


def allow_ssh(*machines: EngineMachine) -> None:
    """Let root log in to each machine with the key /srv/shared/key."""
    machines[0].run_ok("ssh-keygen -q -t ed25519 -N '' -f /srv/shared/key")
    for machine in machines:
        machine.write("/root/.ssh/config", "IdentityFile /srv/shared/key\nStrictHostKeyChecking accept-new")
        machine.run_ok("cp /srv/shared/key.pub /root/.ssh/authorized_keys; systemctl enable --now ssh")


def _add_at_boot(machine: EngineMachine, name: str, line: str) -> None:
    machine.write(f"/etc/tmpfiles.d/{name}.conf", line)
    machine.run_ok(f"systemd-tmpfiles --create {name}.conf")


class Answer(NamedTuple):
    """A write that the guest has confirmed."""

    node: str
    counter: int
    since_boot: int

    @property
    def boot(self) -> int:
        """The counter at the guest's last boot. It also changes if another copy has written."""
        return self.counter - self.since_boot


class Client:
    """Writes to the guest on both machines at the same time, so a second copy would answer, too."""

    def __init__(self, cluster: EngineCluster, disk: Disk) -> None:
        self.cluster, self.disk, self._stopped = cluster, disk, threading.Event()
        self.answers: list[Answer] = []

    def run(self) -> AbstractContextManager[None]:
        """Write in the background."""
        return run_in_background(self._stopped, partial(self._write, 0), partial(self._write, 1))

    def wait_for_answer(self, machine: EngineMachine) -> Answer:
        """Return a new answer from the guest on this machine. Fail if a write was lost, or two copies have written."""
        first = len(self.answers)

        def find_answer() -> Answer | None:
            answers = [answer for answer in self.answers[first:] if answer.node == machine.name]
            return answers[-1] if len(answers) > 1 else None

        answer = self.cluster.wait_for(f"answers from {machine.name}", find_answer)
        answers = sorted(self.answers, key=lambda it: it.counter)
        assert self.disk.read_counters()[0] >= answers[-1].counter, "a confirmed write is not on the disk"
        assert len({it.counter for it in answers}) == len(answers), "a confirmed write was lost"
        # A boot that began at the counter n cannot follow a write beyond n by an earlier one.
        assert all(it.boot == last.boot or it.boot >= last.counter for last, it in pairwise(answers)), "two copies"
        return answer

    def wait_until_settled(self) -> tuple[EngineMachine, EngineMachine, int]:
        """Wait until the guest is guarded on one machine only; return that one, the other, and the last boot."""
        cluster = self.cluster

        def find_only_node() -> EngineMachine | None:
            machine = cluster.find_node(SID)
            return machine if [it for it in cluster.both if it.has_process(QEMU)] == [machine] else None

        machine = cluster.wait_for("the guest on one of two nodes", find_only_node)
        return machine, cluster.b if machine is cluster.a else cluster.a, self.wait_for_answer(machine).boot

    def _write(self, number: int) -> None:
        node, address = self.cluster.both[number].name, (self.cluster.net.address(number), PORT)
        while not self._stopped.wait(WRITE_INTERVAL_S):
            with suppress(OSError), socket.create_connection(address, timeout=3) as connection:
                received = b""
                while not self._stopped.wait(WRITE_INTERVAL_S) and connection.send(b"w"):
                    *complete, received = re.split(rb"\xff([^\xff]{6})", received + connection.recv(100))
                    self.answers += [Answer(node, _decode(it[:3]), _decode(it[3:])) for it in complete[1::2]]


def _decode(digits: bytes) -> int:
    return sum(digit << 7 * place for place, digit in enumerate(digits))
