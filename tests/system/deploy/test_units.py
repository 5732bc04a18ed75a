"""The unit files: systemd accepts them without a warning, and the programs that they start exist."""

import shutil
import sys
from pathlib import Path

import pytest

from tests.support.needs import needs
from tests.support.processes import run_captured
from tests.support.repository import ROOT
from tests.support.systemd_machine import UNITS as UNITS_IN_MACHINE
from tests.support.systemd_machine import SystemdMachine, needs_systemd

UNITS = ROOT / "packaging/systemd"
UNIT = UNITS / "hacore.service"


def verify_unit(path: Path, name: str, text: str) -> str:
    """Return the output of systemd-analyze for a unit file, with an existing program."""
    unit = path / name
    shutil.copy(UNITS / "hacore-relay.socket", path)
    unit.write_text(text.replace("hacore -C", f"{Path(sys.executable).parent}/hacore -C"))
    result = run_captured(["systemd-analyze", "verify", unit], timeout=60)
    return result.stdout + result.stderr


@needs("systemd-analyze")
@pytest.mark.parametrize("name", [path.name for path in UNITS.glob("*.service")])
def test_unit_files_are_valid(tmp_path: Path, name: str) -> None:
    text = (UNITS / name).read_text()
    assert verify_unit(tmp_path, name, text) == ""
    assert "Restrat" in verify_unit(tmp_path, name, text.replace("[Service]", "[Service]\nRestrat=no"))


def test_systemd_waits_for_an_orderly_shutdown() -> None:
    settings = dict(line.split("=", 1) for line in UNIT.read_text().splitlines() if "=" in line and line[0] != "#")
    wanted = {
        "Type": "notify",
        "KillMode": "mixed",
        "Delegate": "yes",
        "TimeoutStopSec": "infinity",
        "OOMPolicy": "continue",
    }
    assert {key: settings[key] for key in wanted} == wanted
    assert "WatchdogSec" not in settings


@needs_systemd
def test_services_stop_before_the_machine_sleeps(machine: SystemdMachine) -> None:
    machine.write_file(f"{UNITS_IN_MACHINE}/hacore.service", UNIT.read_text())
    machine.run("mkdir", f"{UNITS_IN_MACHINE}/hacore.service.d")
    # The real unit with another program, which takes a moment to stop.
    program = "/bin/sh -c 'trap \"sleep 1; exit\" TERM; while :; do sleep 0.1; done'"
    settings = f"[Service]\nType=exec\nExecStart=\nExecStart={program}\nExecStop=\n"
    machine.write_file(f"{UNITS_IN_MACHINE}/hacore.service.d/program.conf", settings)
    machine.write_file(f"{UNITS_IN_MACHINE}/sleep.target", "[Unit]\nDefaultDependencies=no\n")
    sleeps = "[Unit]\nRequires=sleep.target\nAfter=sleep.target\nDefaultDependencies=no\n"
    report = "[Service]\nType=oneshot\nExecStart=/bin/sh -c 'systemctl is-active hacore > /run/state; true'\n"
    machine.write_file(f"{UNITS_IN_MACHINE}/suspend.service", sleeps + report)
    machine.run_shell("systemctl start hacore")
    assert machine.run_shell("systemctl is-active hacore") == "active\n"
    machine.run_shell("systemctl start suspend")
    assert machine.run_shell("cat /run/state") == "inactive\n"
