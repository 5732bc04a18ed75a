"""Two servers with a kernel each, and a witness.

A server is Debian 12 on User-mode Linux. It has a second disk and a second network for DRBD, and softdog resets it. Its
member of etcd runs outside, and gets the same faults.
"""

from __future__ import annotations

import shutil
import subprocess
import time
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path

import pytest

from tests.support import waiting
from tests.support.bmc import PowerSwitch, point_guide_to_bmcs, serve_bmcs
from tests.support.cluster_operator import Operator
from tests.support.clusters.process_cluster import operate
from tests.support.doc_commands import read_sections
from tests.support.etcd.cluster import make_members
from tests.support.etcd.member import needs_etcd
from tests.support.etcd.network import Network, needs_namespaces
from tests.support.etcd.releases import BUILD_DIR
from tests.support.libraries import install_for_debian_12
from tests.support.needs import needs
from tests.support.plugins import write_metadata
from tests.support.processes import run_command
from tests.support.repository import ROOT
from tests.support.uml import KERNEL
from tests.support.uml_machine import UmlMachine

DEBIAN = BUILD_DIR.with_name("drbd")
GUIDE = "recipes/postgresql.md#On DRBD"
LAB_MARKS = [
    *(pytest.mark.vm, pytest.mark.timeout(7200), needs_etcd, needs_namespaces),
    needs(str(DEBIAN / KERNEL), "mkfs.ext4", "psql", "/dev/net/tun"),
]

MAX_WAIT_S = 400.0
DISK_BYTES = 160 * 2**20
TIMING = " ".join(
    f"--set timing.{setting}"
    for setting in ("outage=20", "pause=8", "store_timeout=1", "monitor_interval=15", "watchdog_timeout=2")
)
"""Wide enough for a kernel whose system calls wait for the scheduler of a busy host, so that agents take seconds."""
ALPHA, BETA, WITNESS, ALPHA_MEMBER, BETA_MEMBER = NAMESPACES = range(5)

NODE_CONFIG = """
accepted_risks = ["plain-http", "no-authentication"]
node = "{name}"
state = "/var/lib/hacore"
[store]
engine = "etcd"
endpoints = {endpoints}
[watchdog]
device = "/dev/watchdog1"
"""
PREPARE = r"""
if [ ! -e etc/installed ]; then
    ln -sf /dev/null etc/systemd/system/systemd-logind.service
    rm -f etc/systemd/system/multi-user.target.wants/etcd.service
    cp -r srv/hacore/units/* usr/lib/systemd/system/
    echo 'import sys; sys.path.insert(0, "/srv/hacore")' > usr/lib/python3/dist-packages/hacore.pth
    printf '#!/usr/bin/python3 -P\nfrom hacore.admin.cli import main\nmain()\n' > usr/bin/hacore
    printf '#!/bin/sh\nshift 2; dpkg --status "$@" > /dev/null\n' > usr/local/bin/apt-get
    chmod +x usr/bin/hacore usr/local/bin/apt-get
    echo "mkdir -p /dev/disk/by-id; ln -s /dev/ubdc /dev/disk/by-id/LOCAL" >> usr/local/bin/lab
    echo "ip address add $replication/24 dev eth1; ip link set eth1 up" >> usr/local/bin/lab
fi
"""
RESET_SCRIPT = Path(__file__).with_name("reset_connection.py").read_text()


def wait_for(what: str, condition: Callable[[], object]) -> None:
    """Wait until the condition is true. It is checked rarely, because commands on a server are expensive."""
    waiting.wait_for(what, condition, MAX_WAIT_S, interval_s=1)


class Server(UmlMachine):
    """A server and its member of etcd. ``namespaces`` has the numbers of their network namespaces."""

    def __init__(self, lab: Lab, name: str, namespaces: tuple[int, int]) -> None:
        self.lab, self.namespaces, self.member = lab, namespaces, lab.members.get(namespaces[1])
        self.data_disk = lab.path / f"{name}.data"
        self.has_power = False
        """A reset does not change that."""
        number = namespaces[0]
        for link in (0, 1):
            lab.net.add_tap(number, link)
        self.replace_data_disk()
        super().__init__(
            name,
            lab.path,
            lab.net.command_prefix(number),
            DEBIAN,
            PREPARE,
            address=lab.net.address(number),
            shared=lab.path,
            checkout=lab.software,
            replication=f"192.0.2.{number + 1}",
        )

    def _list_hardware(self, host_number: int) -> list[str]:
        """Debian 12's kernel has neither the seccomp mode nor the vector driver."""
        cards = [f"eth{link}=tuntap,tap{link},02:00:00:00:0{link}:0{host_number}" for link in (0, 1)]
        return [f"ubdc={self.data_disk}", *cards]

    @property
    def holds(self) -> set[str]:
        """What the kernel's messages show: "primary" while DRBD has that role, and "address" for the virtual one."""
        role = self.find_last_message(r" role\( \w+ -> (\w+) \)")
        facts = {"primary": role == "Primary", "address": self.has_address(self.lab.address)}
        return {fact for fact, is_true in facts.items() if is_true}

    @property
    def was_reset(self) -> bool:
        return self._kernel.was_reset

    @property
    def peer(self) -> Server:
        return self.lab.beta if self is self.lab.alpha else self.lab.alpha

    def replace_data_disk(self) -> None:
        with self.data_disk.open("wb") as disk:
            disk.truncate(DISK_BYTES)

    def boot(self, target: str = "basic.target") -> None:
        """The default target would wait for DRBD's peer."""
        super().boot(target)

    def power_on(self) -> None:
        super().power_on()
        self.has_power = True
        if self.member:
            self.member.start()

    def power_off(self) -> None:
        if self.member:
            self.member.kill()
        super().power_off()
        self.has_power = False

    def shut_down(self) -> None:
        self.run_ok("systemd-run --on-active=1 systemctl poweroff")
        wait_for(f"{self.name} to power off", lambda: self._kernel.has_shut_down)
        self.power_off()

    def run(self, script: str) -> subprocess.CompletedProcess[str]:
        """Run a script in root's home, with the addresses of the guide."""
        return super().run(f"cd\n{self.lab.localize(script)}")

    def close(self) -> None:
        self.power_off()
        super().close()

    def _record(self, line: str) -> None:
        super()._record(line)
        self.lab.check_servers(f"{self.name}: {line}")


class Lab(ExitStack):
    """The servers alpha and beta."""

    outer_members: tuple[int, ...] = (WITNESS, ALPHA_MEMBER, BETA_MEMBER)

    def __init__(self, path: Path) -> None:
        super().__init__()
        self.path, self.software = path, path / "software"
        self.violations: list[str] = []
        """What the kernels have shown: something on both servers at once, or a split brain."""
        _copy_software(self.software)
        self.net = self.enter_context(closing(Network(len(NAMESPACES))))
        self.net.add_second_network()
        self.address = f"{self.net.subnet}.50"
        self.members = make_members(path, self.net, self.outer_members)
        self.servers: list[Server] = []

    def start(self) -> None:
        """Boot the servers, and make them the nodes of a cluster without services."""
        self.enter_context(self.members[WITNESS])
        self._boot_servers()
        for server in self.servers:
            endpoints = list(
                dict.fromkeys(member.url for member in (self.members[server.namespaces[1]], *self.members.values()))
            )
            config = NODE_CONFIG.format(name=server.name, endpoints=endpoints)
            server.run_ok(f"mkdir /etc/hacore; cat > /etc/hacore/hacore.toml <<'END'{config}END")
        (self.path / "hacore.toml").write_text(NODE_CONFIG.format(name="gamma", endpoints=[self.members[WITNESS].url]))
        self.alpha.run_ok(f"hacore cluster create --node alpha --node beta {TIMING}")
        for server in self.servers:
            server.run_ok("systemctl enable --now --no-block hacore")

    def _boot_servers(self) -> None:
        for name, namespaces in ("alpha", (ALPHA, ALPHA_MEMBER)), ("beta", (BETA, BETA_MEMBER)):
            self.servers.append(self.enter_context(closing(Server(self, name, namespaces))))
        self.alpha, self.beta = self.servers

    @property
    def operator(self) -> Operator:
        """An operator on the witness, whose commands cost the servers nothing."""
        return operate(self.path)

    def end_closed_connections(self) -> None:
        """End the connections that DRBD has closed while its peer did not answer. Needs the replication link.

        After a stop, hacore aborts them, but this kernel lacks CONFIG_INET_DIAG_DESTROY. So the peer resets them.
        """

        def reset_all() -> int:
            query = "ss -Htn state fin-wait-1 state last-ack state closing dst 192.0.2.0/24"
            closed = [(server, line.split()) for server in self.servers for line in server.run_ok(query).splitlines()]
            for server, (*_, own, other) in closed:
                server.peer.run(f"timeout 10 python3 - {other} {own} <<'END'\n{RESET_SCRIPT}END")
            return len(closed)

        wait_for("the end of closed connections", lambda: reset_all() == 0)

    def check_servers(self, line: str) -> None:
        """Check what the servers hold after this line of a console."""
        shared = [
            it for it, count in Counter(it for server in self.servers for it in server.holds).items() if count > 1
        ]
        if shared or "Split-Brain" in line:
            self.violations.append(f"{time.strftime('%T')} {line} {sorted(shared)}")

    def localize(self, script: str) -> str:
        """Replace the addresses of the guide by those of the lab."""
        return script.replace("10.0.0.", f"{self.net.subnet}.").replace("10.0.1.", "192.0.2.")

    def isolate(self, server: Server) -> None:
        """Cut a server off from its peer and the witness. Clients still reach it."""
        self.net.unplug_second(server.namespaces[0])
        others = [number for number in NAMESPACES if number not in server.namespaces]
        for number in NAMESPACES:
            self.net.drop(number, server.namespaces if number in others else others)

    def break_replication(self) -> None:
        self.net.unplug_second(ALPHA)

    def type_step(self, number: int, only: Sequence[Server] = ()) -> str:
        """Type a numbered section of the guide, on its servers or ``only`` on these; return its output."""
        sections = read_sections(GUIDE)
        heading, blocks = next(section for section in sections if section[0].startswith(f"{number}. "))
        script, place = "\n".join(blocks), heading.rpartition(", ")[2]
        if place == "on a client":
            return subprocess.check_output(["bash", "-ec", self.localize(script)], text=True)
        servers = {"on both servers": self.servers, "on alpha only": self.servers[:1]}[place]
        return [server.run_ok(script) for server in only or servers][-1]

    def type_section(self, heading: str) -> None:
        """Type the lines of another section, each on the server that its comment names."""
        (block,) = dict(read_sections(GUIDE))[heading]
        for line in block.splitlines():
            getattr(self, line.rpartition("# on ")[2]).run_ok(line)


class PairLab(Lab):
    """The servers as a pair: etcd runs inside them, and each has a BMC."""

    outer_members = ()

    def start(self) -> None:
        switches = [PowerSwitch(server.power_off, partial(getattr, server, "has_power")) for server in self.servers]
        self.enter_context(serve_bmcs(*switches))
        self._boot_servers()
        steps = dict(read_sections("two-machines.md#Set up a pair"))
        (create,) = steps["2. The cluster, on alpha only"]
        self.alpha.run_ok(f"{point_guide_to_bmcs(create, self.net.outside, switches).strip()} {TIMING}")
        invitation = self.alpha.run_ok("hacore node invite beta 10.0.0.2")
        self.beta.run_ok(f"hacore node join --invitation - <<'END'\n{invitation}END")
        for name in ("hacore.toml", "ca.pem", "client.pem", "client.key", "password"):
            (self.path / name).write_text(self.alpha.run_ok(f"cat /etc/hacore/{name}"))

    def wait_for_both_members(self) -> None:
        def is_current(server: Server) -> bool:
            return server.has("test -e /run/hacore-takeover/current.json")

        wait_for("two current members", lambda: all(map(is_current, self.servers)))


def _copy_software(directory: Path) -> None:
    """Collect hacore and its libraries, compiled, because the servers cannot write there."""
    for package in ("hacore", "hacore_lab"):  # tests call the driver through the second
        shutil.copytree(ROOT / package, directory / package)
    shutil.copytree(ROOT / "packaging/systemd", directory / "units")
    write_metadata(directory, "hacore", (ROOT / "pyproject.toml").read_text())
    install_for_debian_12(directory, "cryptography")
    run_command(DEBIAN / "usr/bin/python3", "-m", "compileall", "-q", directory)
