"""Which services the real dpkg makes busy, on a machine with systemd and an empty package database."""

import json
from collections.abc import Iterator
from contextlib import closing, contextmanager

import pytest

from hacore.core.operations.driver import Config
from tests.support.needs import needs
from tests.support.systemd_machine import PYTHON, UNITS, SystemdMachine

pytestmark = needs("dpkg", "dpkg-deb")

DATABASE = "/run/dpkg"
DPKG = "dpkg --force-bad-path --log /dev/null"
PAUSE = "touch /run/paused; while [ -e /run/paused ]; do sleep 0.02; done"
FRONTEND = f"""{" ".join(PYTHON)} -c 'import fcntl, os, sys
fcntl.lockf(os.open("{DATABASE}/lock-frontend", os.O_RDWR), fcntl.LOCK_EX)
os.environ["DPKG_FRONTEND_LOCKED"] = "1"
sys.exit(bool(os.system(sys.argv[1])))'"""
"""Runs a script while it holds the lock of apt."""

SERVICES: dict[str, Config] = {
    "unit:it": {},
    "unit:own": {},
    "group:it": {"members": ["proc:first", "unit:it"], "first": {"command": "exec sleep 1000"}},
    "proc:it": {"command": "exec /run/bin/dockerd 1000"},
    "ocf:it": {"agent": "heartbeat:anything", "parameters": {"binfile": "/run/bin/dockerd"}},
    "ocf:directory": {"agent": "heartbeat:Filesystem", "parameters": {"directory": "/run/bin"}},
    "container:it": {"image": "it"},
}
LIST_BUSY = """
import json, sys
from pathlib import Path
from hacore.services import local_host
from hacore.core.operations.service import is_upgrading
from hacore.core.protocol.job_requests import Job
local_host.DPKG_PAUSE_S = float(sys.argv[1])
host = local_host.LocalHost(Path("/run/hacore"), "node1")
host.started.write("unit:own", {})
print(*(sid for sid, config in json.load(sys.stdin).items() if is_upgrading(host, Job("", sid, "watch", config))))
"""
LIST_LACKS = """
import os
from pathlib import Path
from hacore.core.daemons.assignments import NodeDuties
from hacore.core.documents.lrm_status import LrmStatus
from hacore.core.documents.resources import Resource
from hacore.core.documents.settings_document import Settings
from hacore.core.documents.manager_status import Status
from hacore.node.reports import prerequisites
prerequisites.CHECK_PAUSE_S = 0.0
prerequisites.PATIENCE_S = 60.0
prerequisites.PAUSE_FACTOR = 1e9
resources = dict.fromkeys(["unit:it", "unit:own"], Resource("node2"))
duties = NodeDuties("node1", Status(), resources, LrmStatus(), Settings())
collector = prerequisites.PrerequisiteCollector(Path("/run/hacore"))
for script in open(0):
    os.system(script)
    print([sid for sid, lack in collector.collect(duties).items() if getattr(lack, "is_per_node", False)])
"""
"""Prints a standby node's report after each line of its input."""


class DpkgMachine(SystemdMachine):
    """The package ``common`` has it.service, and ``core`` has its program. own.service runs, and has no package."""

    def shell(self, script: str, text: str = "") -> str:
        done = self.run("sh", "-ec", f"export DPKG_ADMINDIR={DATABASE}; cd /tmp; {script}", text=text, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def install(self, name: str, file: str = "", depends: str = "") -> None:
        """Build and install NAME.deb. Its scripts run the variables PRERM and POSTINST."""
        control = f"Package: {name}\nVersion: 1\nArchitecture: all\nMaintainer: a\nDepends: {depends}\nDescription: a\n"
        self.shell(f"mkdir -p -m 755 {name}/DEBIAN; cat > {name}/DEBIAN/control", control)
        for script in ("prerm", "postinst"):
            self.shell(f"install /dev/stdin {name}/DEBIAN/{script}", f'#!/bin/sh\neval "${script.upper()}"\n')
        if file:
            self.shell(f"cp --parents {file} {name}")
        self.shell(f"dpkg-deb -Znone --build {name}; {DPKG} -i {name}.deb")

    @contextmanager
    def pause_in(self, command: str) -> Iterator[None]:
        """Run the command up to its PAUSE, and to its end after the block."""
        self.shell(f"({command}; touch done) > log 2>&1 & until [ -e /run/paused ]; do sleep 0.02; done")
        yield
        self.shell("rm /run/paused; until rm done; do sleep 0.02; done")

    def list_busy(self, pause_s: float = 0, prefix: str = "") -> set[str]:
        command = f"PATH=/run/bin:$PATH {prefix} {' '.join(PYTHON)} -c '{LIST_BUSY}' {pause_s}"
        return {*self.shell(command, json.dumps(SERVICES)).split()}


@pytest.fixture
def machine() -> Iterator[DpkgMachine]:
    with closing(DpkgMachine()) as machine:
        machine.wait_until_up()
        machine.shell(f"mkdir -p /run/bin {DATABASE}/updates {DATABASE}/info; cp /bin/sleep /run/bin/dockerd")
        machine.write_unit("it.service", "ExecStart=/run/bin/dockerd 1000")
        machine.write_unit("own.service", "ExecStart=/bin/sleep 1000")
        machine.install("common", f"{UNITS}/it.service")
        machine.install("core", "/run/bin/dockerd")
        machine.install("other", depends="core")
        machine.shell("systemctl start own")
        yield machine


def test_only_the_services_of_a_package_wait_for_it(machine: DpkgMachine) -> None:
    machine.install("server", depends="absent | common (>= 1)")
    units = {"unit:it", "group:it"}
    programs = {*units, "proc:it", "ocf:it", "container:it"}
    for package, busy in {"common": units, "server": units, "core": programs, "other": set()}.items():
        with machine.pause_in(f"PRERM='{PAUSE}' {DPKG} -i {package}.deb"):
            assert machine.list_busy() == busy, package


def test_standby_node_reports_an_upgrade_without_waiting_for_its_next_full_check(machine: DpkgMachine) -> None:
    begin = f"(PRERM='{PAUSE}' {DPKG} -i core.deb; touch done) > log & until [ -e /run/paused ]; do sleep 0.02; done"
    end = "rm /run/paused; until rm done; do sleep 0.02; done"
    reports = machine.shell(f"{' '.join(PYTHON)} -c '{LIST_LACKS}'", f"true\n{begin}\n{end}\n")
    assert reports.splitlines() == ["[]", "['unit:it']", "[]"]


def test_standby_node_reports_a_masked_unit_without_waiting_for_its_next_full_check(machine: DpkgMachine) -> None:
    unit = f"{UNITS}/it.service"
    # This machine has its own directory of units, so the link in the usual one stands for `systemctl mask --runtime`.
    link = "/run/systemd/system/it.service"
    begin = f"mv {unit} /run/saved; ln -s /dev/null {unit}; ln -s /dev/null {link}; systemctl daemon-reload"
    changes = f"true\ntrue\n{begin}\nrm {link}; mv /run/saved {unit}; systemctl daemon-reload\n"
    reports = machine.shell(f"{' '.join(PYTHON)} -c '{LIST_LACKS}'", changes)
    assert reports.splitlines() == ["[]", "[]", "['unit:it']", "[]"]


def test_unpacked_package_counts_only_while_a_frontend_holds_its_lock(machine: DpkgMachine) -> None:
    with machine.pause_in(f"{FRONTEND} '{DPKG} --unpack core.deb; {PAUSE}'"):
        assert "proc:it" in machine.list_busy(prefix="unshare --pid --fork --mount-proc")
    assert machine.list_busy() == set()


def test_any_package_may_stop_a_unit_but_an_idle_frontend_does_not(machine: DpkgMachine) -> None:
    with machine.pause_in(f"PRERM='systemctl stop own' POSTINST='{PAUSE}' {DPKG} -i other.deb"):
        assert machine.list_busy() == {"unit:own"}
    assert machine.list_busy(pause_s=1000) == {"unit:own"}
    with machine.pause_in(f"{FRONTEND} '{PAUSE}'"):
        assert machine.list_busy() == set()


def test_restart_by_a_hook_of_the_frontend_is_left_alone(machine: DpkgMachine) -> None:
    machine.write_unit("own.service", f"ExecStart=/bin/sleep 1000\nExecStop=/bin/sh -c '{PAUSE}'")
    with machine.pause_in(f"{FRONTEND} 'systemctl restart own'"):
        assert machine.list_busy() == {"unit:own"}


def test_crash_does_not_wait_for_another_package(machine: DpkgMachine) -> None:
    with machine.pause_in(f"POSTINST='{PAUSE}' {DPKG} -i other.deb"):
        machine.shell("pkill -KILL -xf '/bin/sleep 1000'; until systemctl is-failed own; do sleep 0.02; done")
        assert machine.list_busy() == set()


def test_nothing_waits_for_a_dpkg_that_may_wait_for_hacore(machine: DpkgMachine) -> None:
    machine.install("hacore")
    machine.shell(f"{DPKG} --unpack core.deb")
    with machine.pause_in(f"PRERM='{PAUSE}' {DPKG} -i hacore.deb"):
        assert "unit:it" in machine.list_busy()
    with machine.pause_in(f"PRERM='{PAUSE}' {DPKG} --remove hacore"):
        assert machine.list_busy() == set()
    machine.write_unit("own.service", "ExecStart=/bin/sleep 1000\nExecStop=/bin/sleep 1000")
    with machine.pause_in(f"POSTINST='{PAUSE}' {DPKG} --configure core"):
        machine.shell("systemctl start --no-block shutdown.target")
        assert machine.list_busy() == set()
