"""Two servers with a kernel each, and a witness.

A server is Debian 12 on User-mode Linux. It has a second disk and a second network for DRBD, and softdog resets it. Its
member of etcd runs outside, and gets the same faults.
"""

from __future__ import annotations

import compileall
import re
import shlex
import shutil
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing, suppress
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
from tests.support.needs import needs, require
from tests.support.plugins import locate_libraries, write_metadata
from tests.support.repository import ROOT
from tests.support.uml import KERNEL, Kernel

DEBIAN = BUILD_DIR.with_name("drbd")
GUIDE = ROOT / "docs/howto/postgresql-drbd.md"
LAB_MARKS = [
    *(pytest.mark.vm, pytest.mark.timeout(7200), needs_etcd, needs_namespaces),
    needs(str(DEBIAN / KERNEL), "mkfs.ext4", "psql", "/dev/net/tun"),
    require("Python 3.11, whose packages the servers use", is_met=sys.version_info[:2] == (3, 11)),
]

MAX_WAIT_S = 400.0
DISK_BYTES = 160 * 2**20
SHELL_PORT = 24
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
mkdir -p srv/hacore
mount --bind "$software" srv/hacore
if [ ! -e etc/installed ]; then
    ln -sf /dev/null etc/systemd/system/systemd-logind.service
    rm -f etc/systemd/system/multi-user.target.wants/etcd.service
    cp srv/hacore/units/* usr/lib/systemd/system/
    echo 'import sys; sys.path.insert(0, "/srv/hacore")' > usr/lib/python3/dist-packages/hacore.pth
    printf '#!/usr/bin/python3 -P\nfrom hacore.admin.cli import main\nmain()\n' > usr/bin/hacore
    printf '#!/bin/sh\nshift 2; dpkg --status "$@" > /dev/null\n' > usr/local/bin/apt-get
    chmod +x usr/bin/hacore usr/local/bin/apt-get
fi
"""
SETUP = """
mkdir -p /dev/disk/by-id
ln -s /dev/ubdb /dev/disk/by-id/LOCAL
ip address add {address}/24 dev eth0
ip address add {replication}/24 dev eth1
ip link set eth0 up
ip link set eth1 up
(
    until systemctl --quiet is-active basic.target; do sleep 1; done
    exec busybox nc -ll -p {port} -e /usr/bin/env --default-signal bash --login -e
) &
"""
RESET_SCRIPT = Path(__file__).with_name("reset_connection.py").read_text()


def wait_for(what: str, condition: Callable[[], object]) -> None:
    """Wait until the condition is true. It is checked rarely, because commands on a server are expensive."""
    waiting.wait_for(what, condition, MAX_WAIT_S, interval_s=1)


class Server:
    """A server and its member of etcd. ``namespaces`` has the numbers of their network namespaces."""

    def __init__(self, lab: Lab, name: str, namespaces: tuple[int, int]) -> None:
        self.name, self.namespaces, self.member = name, namespaces, lab.members.get(namespaces[1])
        self.address = lab.net.address(namespaces[0])
        self.data_disk = lab.path / f"{name}.data"
        self.is_on = False
        """Whether it has power, which a reset does not change."""
        self._lab = lab
        self._is_primary = False
        number = namespaces[0]
        for link in (0, 1):
            lab.net.add_tap(number, link)
        self.replace_data_disk()

        options = [f"ubdb={self.data_disk}"]
        options += [f"eth{link}=tuntap,tap{link},02:00:00:00:0{link}:0{number}" for link in (0, 1)]
        setup = SETUP.format(address=self.address, replication=f"192.0.2.{number + 1}", port=SHELL_PORT)
        variables = {"name": name, "prepare": PREPARE, "setup": setup, "software": str(lab.software)}
        path = lab.path / f"{name}.system"
        path.mkdir()
        self._kernel = Kernel(
            DEBIAN,
            path,
            lab.net.command_prefix(number),
            options=options,
            variables=variables,
            report=self._read_console,
        )
        lab.callback(self._kernel.close)

    @property
    def holds(self) -> set[str]:
        """What the kernel's messages show: "primary" while DRBD has that role, and "address" for the virtual one."""
        facts = {"primary": self._is_primary, "address": self._lab.address in self._kernel.addresses}
        return {fact for fact, is_true in facts.items() if is_true and self._kernel.is_running}

    @property
    def was_reset(self) -> bool:
        return self._kernel.was_reset

    @property
    def peer(self) -> Server:
        return self._lab.beta if self is self._lab.alpha else self._lab.alpha

    def replace_data_disk(self) -> None:
        with self.data_disk.open("wb") as disk:
            disk.truncate(DISK_BYTES)

    def power_on(self) -> None:
        self._is_primary = False
        self._kernel.power_on()
        self.is_on = True
        if self.member:
            self.member.start()

    def boot(self) -> None:
        self.power_on()
        self.wait_until_up()

    def power_off(self) -> None:
        if self.member:
            self.member.kill()
        self._kernel.power_off()
        self.is_on = False
        self._lab.record(self, "power is off")

    def shut_down(self) -> None:
        self.run("systemd-run --on-active=1 systemctl poweroff")
        wait_for(f"{self.name} to power off", lambda: self._kernel.has_shut_down)
        self.power_off()

    def _read_console(self, line: str) -> None:
        if role := re.search(r" role\( \w+ -> (\w+) \)", line):
            self._is_primary = role[1] == "Primary"
        self._lab.record(self, line)

    def wait_until_up(self) -> None:
        def answers() -> bool:
            with suppress(OSError), socket.create_connection((self.address, SHELL_PORT), timeout=2):
                return True
            return False

        wait_for(f"{self.name} to boot", answers)

    def try_run(self, script: str) -> tuple[int, str]:
        """Run a script up to its first error, with the addresses of the guide; return its exit code and output."""
        with socket.create_connection((self.address, SHELL_PORT), timeout=MAX_WAIT_S) as shell:
            script = self._lab.localize(script)
            shell.sendall(f"exec 2>&1; trap 'echo \"@$?\"' EXIT; {{\n{script}\n}} < /dev/null; exit\n".encode())
            with shell.makefile(errors="replace") as answer:
                output, _, code = answer.read().rpartition("@")
        return int(code), output

    def run(self, script: str) -> str:
        """Run such a script, which must succeed, and return its output."""
        code, output = self.try_run(script)
        assert code == 0, f"{self.name}: {script}\n{output}"
        return output

    @property
    def operator(self) -> Operator:
        """An operator who is logged in on this server as root."""
        return Operator(self._run_hacore)

    def _run_hacore(self, words: Sequence[str]) -> subprocess.CompletedProcess[str]:
        # The shell has only one channel, and the answer must not be mixed with the messages.
        code, stdout = self.try_run(f"{shlex.join(['hacore', *words])} 2> /run/operator.stderr")
        stderr = self.run("cat /run/operator.stderr") if code else ""
        return subprocess.CompletedProcess(words, code, stdout, stderr)


class Lab(ExitStack):
    """The servers alpha and beta, which are off at first."""

    outer_members: tuple[int, ...] = (WITNESS, ALPHA_MEMBER, BETA_MEMBER)

    def __init__(self, path: Path) -> None:
        super().__init__()
        self.path, self.software = path, path / "software"
        self.violations: list[str] = []
        """What the kernels have shown: something on both servers at once, or a split brain."""
        _copy_software(self.software)
        self._log = self.enter_context((path / "console.log").open("w", buffering=1))
        self.net = self.enter_context(closing(Network(len(NAMESPACES))))
        self.net.add_second_network()
        self.address = f"{self.net.subnet}.50"
        self.members = make_members(path, self.net, self.outer_members)
        self.alpha, self.beta = Server(self, "alpha", (ALPHA, ALPHA_MEMBER)), Server(self, "beta", (BETA, BETA_MEMBER))
        self.servers = self.alpha, self.beta

    def start(self) -> None:
        """Boot the servers, and make them the nodes of a cluster without services."""
        self.enter_context(self.members[WITNESS])
        self._boot_servers()
        for server in self.servers:
            endpoints = list(
                dict.fromkeys(member.url for member in (self.members[server.namespaces[1]], *self.members.values()))
            )
            config = NODE_CONFIG.format(name=server.name, endpoints=endpoints)
            server.run(f"mkdir /etc/hacore; cat > /etc/hacore/hacore.toml <<'END'{config}END")
        (self.path / "hacore.toml").write_text(NODE_CONFIG.format(name="gamma", endpoints=[self.members[WITNESS].url]))
        self.alpha.run(f"hacore cluster create --node alpha --node beta {TIMING}")
        for server in self.servers:
            server.run("systemctl enable --now --no-block hacore")

    def _boot_servers(self) -> None:
        for server in self.servers:
            server.power_on()
            self.callback(server.power_off)
        for server in self.servers:
            server.wait_until_up()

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
            closed = [(server, line.split()) for server in self.servers for line in server.run(query).splitlines()]
            for server, (*_, own, other) in closed:
                server.peer.try_run(f"timeout 10 python3 - {other} {own} <<'END'\n{RESET_SCRIPT}END")
            return len(closed)

        wait_for("the end of closed connections", lambda: reset_all() == 0)

    def record(self, server: Server, line: str) -> None:
        """Log a line of a server's console, and check what the servers hold now."""
        line = f"{time.strftime('%T')} {server.name}: {line}"
        print(line, file=self._log)
        if (shared := self.alpha.holds & self.beta.holds) or "Split-Brain" in line:
            self.violations.append(f"{line} {sorted(shared)}")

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
        heading, blocks = next(section for section in read_sections(GUIDE) if section[0].startswith(f"{number}. "))
        script, place = "\n".join(blocks), heading.rpartition(", ")[2]
        if place == "on a client":
            return subprocess.check_output(["bash", "-ec", self.localize(script)], text=True)
        servers = {"on both servers": self.servers, "on alpha only": self.servers[:1]}[place]
        return [server.run(script) for server in only or servers][-1]

    def type_section(self, heading: str) -> None:
        """Type the lines of another section, each on the server that its comment names."""
        (block,) = dict(read_sections(GUIDE))[heading]
        for line in block.splitlines():
            getattr(self, line.rpartition("# on ")[2]).run(line)


class PairLab(Lab):
    """The servers as a pair: etcd runs inside them, and each has a BMC."""

    outer_members = ()

    def start(self) -> None:
        switches = [PowerSwitch(server.power_off, partial(getattr, server, "is_on")) for server in self.servers]
        self.enter_context(serve_bmcs(*switches))
        self._boot_servers()
        (create,) = dict(read_sections(GUIDE.with_name("two-machines.md")))["2. The cluster, on alpha only"]
        self.alpha.run(f"{point_guide_to_bmcs(create, self.net.outside, switches).strip()} {TIMING}")
        invitation = self.alpha.run("hacore node invite beta 10.0.0.2")
        self.beta.run(f"hacore node join --invitation - <<'END'\n{invitation}END")
        for name in ("hacore.toml", "ca.pem", "client.pem", "client.key", "password"):
            (self.path / name).write_text(self.alpha.run(f"cat /etc/hacore/{name}"))

    def wait_for_both_members(self) -> None:
        def is_current(server: Server) -> bool:
            return server.try_run("test -e /run/hacore-takeover/current.json")[0] == 0

        wait_for("two current members", lambda: all(map(is_current, self.servers)))


def _copy_software(directory: Path) -> None:
    """Collect hacore and its libraries, compiled, because the servers cannot write there."""
    for package in ("hacore", "hacore_lab"):  # tests call the driver through the second
        shutil.copytree(ROOT / package, directory / package)
    shutil.copytree(ROOT / "packaging/systemd", directory / "units")
    write_metadata(directory, "hacore", (ROOT / "pyproject.toml").read_text())
    for source in locate_libraries("cryptography"):
        (shutil.copytree if source.is_dir() else shutil.copy)(source, directory / source.name)
    assert compileall.compile_dir(directory, quiet=1)
