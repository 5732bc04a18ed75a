"""Machines with the real Docker, Compose, Podman and libvirt under systemd, and a cluster of two of them.

They boot the Debian that ``tools/test-packages.sh engines`` installs. They run the hacore of this checkout, or of the
checkout that HACORE_TEST_BUILD names, which shows whether a test fails without its fix.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Generic, TypeVar

import pytest

from hacore.core.operations.driver import Details
from hacore.node.stores.etcd import EtcdStore
from tests.support.etcd.member import EtcdMember, needs_etcd, wait_for_answer
from tests.support.etcd.network import Network, needs_namespaces
from tests.support.etcd.releases import BUILD_DIR
from tests.support.machine import DEBIAN_BOOT_SCRIPT, Machine
from tests.support.needs import needs, needs_fuse, require
from tests.support.plugins import write_metadata
from tests.support.systemd_machine import ROOT, needs_systemd

T = TypeVar("T")
M = TypeVar("M", bound="LabMachine")

ENGINE_ROOT = BUILD_DIR.with_name("engines")
BUILD = Path(os.environ.get("HACORE_TEST_BUILD", ROOT))
MAX_WAIT_S = 150.0
WATCHDOG_S = 16
"""A quarter of it is the time for kills, which must suffice for the engines on a busy machine."""

LAB_MARKS = [
    *(pytest.mark.slow, pytest.mark.timeout(900)),
    *(needs_etcd, needs_namespaces, needs_fuse, needs("/sys/class/watchdog")),
    require("the root file system with the engines", is_met=ENGINE_ROOT.exists()),
    needs_systemd,
]

IMAGE = "localhost/work:latest"
"""Its command ``work NAME`` runs until SIGTERM, and ``work NAME slow`` until SIGKILL."""
ONESHOT = "Type=oneshot\nRemainAfterExit=yes"

_IMPORT_IMAGE = f"""
mkdir -p /run/image/bin && cd /run/image && cp /usr/bin/busybox bin/
for name in sh sleep true test cat touch sync httpd wget; do ln -s busybox bin/$name; done
printf '#!/bin/sh\\n[ "$2" = slow ] || trap exit TERM\\nwhile :; do sleep 86400 & wait; done\\n' > bin/work
chmod +x bin/work
for engine in docker podman; do tar -c . | $engine import -c 'ENV PATH=/bin' - {IMAGE}; done
"""

_INSTALL_HACORE = """
mkdir -p etc/hacore usr/lib/python3/dist-packages
printf '#!/bin/sh\\nexec python3 -P -m hacore "$@"\\n' > usr/local/bin/hacore
chmod +x usr/local/bin/hacore
mkdir -p opt/hacore/bin && ln -sf /usr/local/bin/hacore opt/hacore/bin/ # for the unit of an older $checkout
cp -ru srv/hacore/hacore* "$metadata"/*.dist-info usr/lib/python3/dist-packages/
cp srv/hacore/packaging/systemd/hacore.service usr/lib/systemd/system/
mkdir -p srv/shared && mount --bind "$shared" srv/shared
echo 'export HACORE_DIR=/etc/hacore' > etc/profile.d/hacore.sh
"""

_RESET_NETWORK = """
nft flush ruleset
ip -4 address flush dev eth0 secondary
for link in $(ls /sys/class/net | grep -vxE 'lo|eth0'); do ip link delete $link || true; done
"""
"""A machine's network namespace outlives its power, with all that was added to it."""


class LabMachine(Machine):
    """A machine with the Debian in ``root``, and the command ``hacore``. All below ``path`` share /srv/shared."""

    def __init__(
        self, name: str, path: Path, command_prefix: Sequence[str], root: Path, prepare: str, *, build: Path = BUILD
    ) -> None:
        write_metadata(path, "hacore", (build / "pyproject.toml").read_text())
        self.shared = path / "shared"
        self.shared.mkdir(parents=True, exist_ok=True)
        variables = {"root": root, "checkout": build, "metadata": path, "shared": self.shared}
        prepare = _INSTALL_HACORE + prepare
        super().__init__(name, path / name, command_prefix, DEBIAN_BOOT_SCRIPT, prepare=prepare, **variables)

    def boot(self, target: str = "multi-user.target") -> None:
        if self._command_prefix:
            subprocess.run([*self._command_prefix, "sh", "-ec", _RESET_NETWORK], check=True)
        super().boot(target)

    def write(self, path: str, text: str) -> None:
        self.run_ok(f"mkdir -p {Path(path).parent}; cat > {path} <<'END_OF_FILE'\n{text}\nEND_OF_FILE")

    def write_unit(self, name: str, *lines: str) -> None:
        """Write NAME.service; ``lines`` begin in the section [Service]."""
        self.write(f"/etc/systemd/system/{name}.service", "\n".join(("[Service]", *lines)))

    def has(self, test: str) -> bool:
        """Whether the machine is on, and the shell command succeeds there."""
        return self.is_on() and self.run(test).returncode == 0


class EngineMachine(LabMachine):
    """A machine with the engines and the image."""

    def __init__(self, name: str, path: Path, command_prefix: Sequence[str] = (), build: Path = BUILD) -> None:
        prepare = Path(__file__).with_name("prepare.sh").read_text()
        super().__init__(name, path, command_prefix, ENGINE_ROOT, prepare, build=build)
        self.run_ok(_IMPORT_IMAGE)

    def write_project(self, name: str, restart: str = "no") -> None:
        """Write a Compose project into /srv/NAME, and the unit NAME.service that brings it up and down."""
        service = f"image: '{IMAGE}', command: work {name}, restart: '{restart}', network_mode: none"
        self.write(f"/srv/{name}/docker-compose.yml", f"services:\n  web: {{{service}}}")
        commands = "ExecStart=docker compose up -d", "ExecStop=docker compose down"
        self.write_unit(name, ONESHOT, f"WorkingDirectory=/srv/{name}", *commands)

    def define_guest(self, name: str) -> None:
        """Define a guest from /srv/NAME.xml. Without a disk it ignores shutdown requests. It has an NVRAM file, which
        keeps the agent VirtualDomain from undefining it."""
        firmware = "<loader readonly='yes' type='pflash'>/usr/share/seabios/bios-256k.bin</loader>"
        self.run_ok(f"truncate -s 128K /srv/{name}.nvram")
        self.write(
            f"/srv/{name}.xml",
            f"<domain type='qemu'>\n<name>{name}</name>\n<uuid>{name.encode().hex():0<32}</uuid>\n"
            "<memory unit='MiB'>32</memory><features><acpi/></features>\n"
            f"<os><type arch='x86_64' machine='pc'>hvm</type>{firmware}<nvram>/srv/{name}.nvram</nvram></os>\n"
            "<devices>\n<emulator>/usr/bin/qemu-system-x86_64</emulator>\n</devices></domain>",
        )
        self.run_ok(f"virsh define /srv/{name}.xml")

    def is_running(self, name: str) -> bool:
        """Whether the kernel has a process of this container or guest, whatever its engine reports."""
        return self.has(f"pgrep -f '^/bin/sh /bin/work {name}( |$)|^[^ ]*qemu.* guest={name},'")

    def call(self, method: str, sid: str, *arguments: Any) -> Any:
        """Call a new driver of ``sid`` in a process that stays; return its result, or raise :class:`ServiceError`."""
        python = "env", "-i", "HOME=/root", "PATH=/usr/sbin:/usr/bin", "python3", "-P"
        answer = self._systemd.call_resource(method, sid, *arguments, python=python)
        return SimpleNamespace(**answer) if isinstance(answer, dict) else answer

    def call_driver(self, method: str, sid: str, *arguments: object) -> str:
        """Call the driver of ``sid``; return the ``repr`` of its result or of its :class:`ServiceError`."""
        return self.run_ok(f"""python3 -P - <<'END_OF_FILE'
from pathlib import Path
from hacore.services import ServiceError
from hacore_lab.testing import ServiceCalls
try:
    print(repr(ServiceCalls(Path("/run/driver"), {self.name!r}).{method}({sid!r}, *{arguments!r})))
except ServiceError as problem:
    print(repr(problem))
END_OF_FILE""").strip()


class LabCluster(Generic[M]):
    """The nodes ``a`` and ``b``, with an etcd outside of them."""

    def __init__(self, path: Path, cleanup: ExitStack, create_machine: Callable[[str, Path, Sequence[str]], M]) -> None:
        self.net = cleanup.enter_context(closing(Network(2)))
        etcd = EtcdMember(path, "etcd", f"http://{self.net.outside}:2379", f"http://{self.net.outside}:2380")
        etcd.start()
        cleanup.callback(etcd.kill)
        self.a, self.b = self.machines = [
            cleanup.enter_context(closing(create_machine(name, path, self.net.command_prefix(number))))
            for number, name in enumerate("ab")
        ]
        with closing(EtcdStore((etcd.url,), MAX_WAIT_S)) as store:
            wait_for_answer(store)
        risks = 'accepted_risks = ["plain-http", "no-authentication"]'
        for machine in self.machines:
            machine.run_ok(f"hacore init --endpoint {etcd.url}; sed -i '1i {risks}' /etc/hacore/hacore.toml")
        timing = f"--preset fast --set watchdog_s={WATCHDOG_S} --set call_timeout_s=1"
        self.b.run_ok(f"hacore create --node a --node b {timing}")
        for machine in self.machines:
            machine.run_ok("systemctl enable --now hacore || ! journalctl -u hacore")
        self.wait_for(
            "both nodes", lambda: self.b.has("test $(hacore status | grep -cE '^node.* heartbeat [0-9]') = 2")
        )

    def add(self, sid: str, options: str = "") -> None:
        """Add a service on ``a``."""
        self.a.run_ok(f"hacore add {sid} --node a --wait {MAX_WAIT_S} {options}")

    def find_node(self, sid: str) -> M | None:
        """Return the machine on which the service is running, if both nodes are online."""
        status = json.loads(self.b.run_ok("hacore status --json || true"))
        if "nodes" not in status:  # the store has not answered, as right after a cable was plugged in
            return None
        is_online = [node["state"] for node in status["nodes"].values()] == ["online"] * 2
        service = status["services"][sid]
        is_running = service["state"] == "started" and service["running"]
        return {"a": self.a, "b": self.b}[service["node"]] if is_online and is_running else None

    def read_state(self, sid: str) -> list[str]:
        """Return the words of the service's state in ``hacore status``, such as started and running."""
        row = re.search(rf"^service +{sid} +(.*?)  ", self.b.run_ok("hacore status"), re.MULTILINE)
        return row[1].split(", ") if row else []

    def wait_for(self, what: str, condition: Callable[[], T | None]) -> T:
        """Return the first true value of ``condition``."""
        until_s = time.monotonic() + MAX_WAIT_S
        while not (value := condition()):
            assert time.monotonic() < until_s, f"timed out waiting for {what}\n{self.describe()}"
            time.sleep(1)
        return value

    def describe(self) -> str:
        """Return the status and the latest logs, for the message of a failed test."""
        script = "hacore status || true; journalctl -u hacore -n 30 -o cat"
        return "\n".join(machine.run(script).stdout for machine in self.machines if machine.is_on())


class EngineCluster(LabCluster[EngineMachine]):
    """A cluster of machines with the engines."""

    def __init__(self, path: Path, cleanup: ExitStack) -> None:
        super().__init__(path, cleanup, EngineMachine)


def read_details(call: Callable[[str], Any]) -> Any:
    """Return a driver's details by their names, which JSON has dropped."""
    return Details(*call("read_details"))
