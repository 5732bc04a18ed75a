"""Empty Debian machines on which the commands of the guides are typed."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from tempfile import mkdtemp

import pytest

from hacore.admin.explain.vocabulary import ServiceState
from tests.support.cluster_operator import Operator
from tests.support.clusters.nodes import check_traces
from tests.support.clusters.systemd_cluster import SystemdCluster
from tests.support.doc_commands import read_sections
from tests.support.etcd.network import needs_namespaces
from tests.support.etcd.releases import BUILD_DIR
from tests.support.machine import Machine, needs_machines
from tests.support.needs import needs, require
from tests.support.processes import run_command
from tests.support.waiting import wait_for

ROOTS = {release: BUILD_DIR.with_name(f"debian{release}") for release in (12, 13)}
DEPLOY_MARKS = [
    require("the root file systems of Debian 12 and 13", is_met=all(root.exists() for root in ROOTS.values())),
    *(needs("dh", "ssh-keygen"), needs_namespaces, *needs_machines),
    *(pytest.mark.slow, pytest.mark.timeout(1800)),
]

each_release = pytest.mark.parametrize("release", ROOTS)

THREE_NODES = "install.md#Three nodes"
VARIANTS = "install.md#Variants"
PRODUCTION = "install.md#Before production"
MONITORING = "operate.md#Monitoring"
DEAD_MACHINE = "disasters.md#A machine has died"
LOST_MAJORITY = "disasters.md#Most machines are lost"
BACKUPS = "disasters.md#Backups"
OLD_MACHINES = "disasters.md#Old machines"
UPDATES = "upgrade.md"

NAMES = ("alpha", "beta", "gamma", "delta")
THREE = ["alpha", "beta", "gamma"]
MAX_WAIT_S = 180.0

PREPARE_FILES = """
printf "$subnet.%s %s\\n" 1 alpha 2 beta 3 gamma 4 delta > etc/hosts
echo "127.0.0.1 localhost" >> etc/hosts
mkdir -p root/.ssh
cp "$shared/key" root/.ssh/id_ed25519
cp "$shared/key.pub" root/.ssh/authorized_keys
printf 'StrictHostKeyChecking no\\nUserKnownHostsFile /dev/null\\nLogLevel error\\n' > root/.ssh/config
printf '[global]\\nno-index = true\\nfind-links = /srv/shared/wheels\\n' > etc/pip.conf
echo 'export DEBIAN_FRONTEND=noninteractive NEEDRESTART_MODE=a' > etc/profile.d/unattended.sh
"""
PREPARE = f"""{PREPARE_FILES}
ln -s /proc/self/fd dev/fd

# The kernel is shared. So an empty file system hides the watchdog until a stand-in for modprobe is called.
mount -t tmpfs tmpfs sys/class/watchdog
cat > usr/local/sbin/modprobe <<'END'
#!/bin/sh
[ "$1" = softdog ] || exit 1
[ -e /sys/class/watchdog/watchdog0 ] || umount /sys/class/watchdog
END
chmod +x usr/local/sbin/modprobe
"""

KILL_AT_CALL = """
import os, subprocess, sys
from hacore.admin.api import doctor
from hacore.admin.cli import main
from hacore.node.stores.etcd_gateway import Gateway

left = int(sys.argv.pop(1))

def count(function):
    def counted(*arguments, **options):
        global left
        answer = function(*arguments, **options)
        left -= 1
        if not left:
            os._exit(99)
        return answer
    return counted

os.replace, subprocess.run, Gateway.call = map(count, (os.replace, subprocess.run, Gateway.call))
doctor.run_checks = lambda _: os._exit(0)
main()
"""
"""Runs hacore, and ends it just after its Nth written file, program or request to etcd, or else before the doctor."""


def read_steps(guide: str) -> list[tuple[str, list[str]]]:
    """Return the sections whose headings name machines."""
    return [(title, blocks) for title, blocks in read_sections(guide) if re.search(r", on [a-z ]+$", title)]


def read_blocks(guide: str | Path, title: str) -> list[str]:
    return dict(read_sections(guide))[title]


def read_block(guide: str | Path, title: str) -> str:
    """Return the first block of a section."""
    return read_blocks(guide, title)[0]


STEPS = {title.partition(",")[0]: blocks for title, blocks in read_steps(THREE_NODES)}
INSTALL, CREATE, ADD_SERVICE = (STEPS[title][0] for title in ("1. The software", "2. The cluster", "5. A service"))
WITH_WITNESS = read_block(VARIANTS, "Two nodes and a witness")
FETCH_METRICS = "curl -fsS --retry 60 --retry-delay 1 --retry-connrefused http://127.0.0.1:9650/metrics"


def format_witness_command(name: str, number: int, options: str = "") -> str:
    """Return the command with which a node invites the machine at the address with this number."""
    invite = f"hacore node invite {name} 10.0.0.{number} --witness"
    return f"set -o pipefail; {invite} | ssh root@10.0.0.{number} hacore node join --invitation - {options}"


class DeployedCluster(SystemdCluster[Machine]):
    """The machines of the guide. Each has the current directory /srv/hacore with the package, and /srv/shared."""

    roots: Mapping[int, Path] = ROOTS
    prepare = PREPARE
    machine_class = Machine

    def __init__(self, path: Path, cleanup: ExitStack, package: Path, release: int = 13, size: int = 3) -> None:
        super().__init__(cleanup, NAMES)
        self.outputs: dict[str, str] = {}
        """By block of a page: what it has printed last."""
        self.checkout, self.shared = path / "checkout", path / "shared"
        self._path, self._package, self._root = path, package, self.roots[release]
        for directory in (self.checkout, self.shared):
            directory.mkdir()
        shutil.copy(package, self.checkout)
        run_command("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", self.shared / "key")
        for name in NAMES[:size]:
            self.add_empty_machine(name)

    def add_empty_machine(self, name: str) -> None:
        create = partial(
            self.machine_class,
            root=self._root,
            prepare=self.prepare,
            checkout=self.checkout,
            shared=self.shared,
            subnet=self.net.subnet,
        )
        self.add_machine(name, Path(mkdtemp(dir=self._path)), create)

    def run(self, name: str, script: str) -> subprocess.CompletedProcess[str]:
        """Run a script that has the addresses of the guide."""
        return self.machines[name].run(script.replace("10.0.0.", f"{self.net.subnet}."))

    def run_ok(self, name: str, script: str) -> str:
        """Run such a script, which must succeed, and return both its outputs."""
        done = self.run(name, f"exec 2>&1\n{script}")
        assert done.returncode == 0, f"{name}: {script}\n{done.stdout}"
        return done.stdout

    def operate(self, name: str) -> Operator:
        """Return an operator who is logged in on this machine."""
        return self.machines[name].operator

    def run_on_all(self, script: str) -> list[str]:
        return [self.run_ok(name, script) for name in self.machines]

    def expect_error(self, name: str, script: str, text: str) -> None:
        """Check the error of a guide's script, or of a command that the operator lacks."""
        assert text in self.run(name, script).stderr

    def wait_for_output(self, name: str, script: str, text: str) -> None:
        wait_for(f"'{text}' from {script} on {name}", lambda: text in self.run(name, script).stdout, MAX_WAIT_S)

    def wait_for_web_service(self) -> dict[str, str]:
        return wait_for("the service", self.find_web_service, MAX_WAIT_S)

    def deploy(self, last: str = "The result") -> None:
        """Follow docs/install.md#three-nodes up to this section."""
        self.follow(iter(read_steps(THREE_NODES)), last)

    def deploy_with_witness(self) -> None:
        self.run_on_all(INSTALL)
        self.run_annotated(WITH_WITNESS)

    def run_checks(self, *checks: Callable[[DeployedCluster], None]) -> None:
        """After each of the checks, the cluster must be healthy, and run the service once."""
        for check_case in checks:
            check_case(self)
            self.settle()
            assert len(self.find_web_service()) == 1
            print(f"{check_case.__name__} has passed")

    def run_section(self, title: str, blocks: list[str]) -> int:
        """Run the first block of a section on the machines that its heading names; return the number of commands."""
        names = [*self.machines] if title.endswith("each machine") else [name for name in NAMES if name in title]
        for name in names:
            self.outputs[blocks[0]] = self.run_ok(name, blocks[0]).replace(self.net.subnet, "10.0.0")
        return len(names) * len(blocks[0].replace("\\\n", "").splitlines())

    def follow(self, steps: Iterator[tuple[str, list[str]]], last: str) -> int:
        """Run sections up to the one whose heading contains ``last``, and return the number of commands."""
        count = 0
        for title, blocks in steps:
            count += self.run_section(title, blocks)
            if last in title:
                return count
        raise AssertionError(f"the page has no more section '{last}'")

    def run_annotated(self, block: str) -> None:
        """Run each line on the machines that its comment names."""
        for command, comment in re.findall(r"^(.*?) +# on (.*)", block, re.MULTILINE):
            for name in [name for name in self.machines if name in comment or "each" in comment]:
                self.run_ok(name, command)

    def interrupt_at_each_step(self, name: str, command: str) -> int:
        """Repeat a command, and end it one step later each time, until it is done. Return the number of runs."""
        (self.shared / "kill.py").write_text(KILL_AT_CALL)
        for calls in range(1, 200):
            killed = self.run(
                name, command.replace("hacore", f"/usr/lib/hacore/bin/python ../shared/kill.py {calls}", 1)
            )
            assert killed.returncode in {0, 99}, (calls, killed.stderr)
            if not killed.returncode:
                return calls
        raise AssertionError(f"{command} does not end")

    def list_voters(self, name: str) -> list[str]:
        """Return the etcd members that vote, as the member on this machine lists them; none if that does not run."""
        files = "--cacert /etc/etcd/ca.pem --cert /etc/etcd/member.pem --key /etc/etcd/member.key"
        listed = self.run(name, f"curl -fsm 10 --http1.1 {files} https://10.0.0.{NAMES.index(name) + 1}:2380/members")
        return sorted(it.get("name", "") for it in json.loads(listed.stdout or "[]") if not it.get("isLearner"))

    def install_program(self, source: str, target: str) -> None:
        """Copy a program of this computer to all machines."""
        shutil.copy(source, self.shared / "program")
        self.run_on_all(f"install -D /srv/shared/program {target}")

    def destroy(self, name: str) -> None:
        """Cut a machine's power, and put an empty one in its place."""
        self.power_off(name)
        self.add_empty_machine(name)

    def set_version(self, version: str) -> None:
        """Replace the package by one with another version, and offer that to `apt upgrade`, too."""
        script = f"""
            rm -rf unpacked checkout/*.deb shared/repository
            dpkg-deb --raw-extract {self._package} unpacked
            sed -i 's/^Version: .*/Version: {version}/' unpacked/DEBIAN/control
            sed -i 's/^__version__ = .*/__version__ = "{version}"/' unpacked/usr/lib/hacore/lib/python3/*/hacore/__init__.py
            dpkg-deb -Znone --build unpacked checkout
            mkdir shared/repository && cd shared/repository && cp ../../checkout/*.deb . && dpkg-scanpackages . > Packages
        """  # noqa: E501 - a script
        run_command("sh", "-ec", script, cwd=self._path)

    def upgrade(self, name: str) -> str:
        """Run an ordinary upgrade, with the repository of :meth:`set_version` as the only source."""
        source = "deb [trusted=yes] file:/srv/shared/repository ./"
        return self.run_ok(name, f"echo '{source}' > /etc/apt/sources.list; apt-get update; apt-get -y upgrade")

    def running_versions(self) -> dict[str, str]:
        """Return the running versions, from the status that the nodes report to systemd."""
        ask = "systemctl show hacore --property StatusText"
        return {name: machine.run_ok(ask).split()[1] for name, machine in self.machines.items()}

    def find_web_service(self) -> dict[str, str]:
        """Return the machine that runs the page's service, and its pid there."""
        find = "pgrep -xf 'python3 -m http.server 8000 --bind 127.0.0.1' || true"
        found = {name: machine.run_ok(find).strip() for name, machine in self.running_machines().items()}
        return {name: pid for name, pid in found.items() if pid}

    def settle(self) -> None:
        """Wait until the service runs, and there are no warnings. Those of untested watchdogs are dismissed."""

        def is_settled() -> bool:
            operator = next(iter(self.running_machines().values())).operator
            status = operator.try_status()
            if status is None:
                return False
            if status.warnings:
                operator.dismiss_untested_watchdogs(status)
                return False
            states = status.service_states
            is_web_up = states.get("proc:web", ServiceState.RUNNING) is ServiceState.RUNNING
            return is_web_up and ServiceState.RUNNING in states.values()

        self.wait_for("a healthy cluster", is_settled)

    def take_down(self, name: str, command: str) -> None:
        """Run a command that takes a machine down, and wait until it is down."""
        self.machines[name].run(command)
        self.wait_until_off(self.machines[name])

    def power_off(self, *names: str) -> None:
        for name in names:
            self.machines[name].power_off()

    def boot(self, *names: str) -> None:
        """Power machines on, without waiting for a quorum."""
        for name in names:
            self.machines[name].boot("basic.target")

    def boot_and_settle(self, name: str) -> None:
        """Power a machine on, and wait until the cluster is healthy without further action."""
        self.machines[name].boot()
        self.settle()

    def check_traces(self) -> None:
        """Check the traces of all daemons."""
        for name, machine in self.machines.items():
            machine.run_ok(f"mkdir -p /srv/shared/traces/{name}; cp -r /var/lib/hacore/trace /srv/shared/traces/{name}")
        check_traces(self.shared / "traces")
