"""hacore node watchdog."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from hacore.admin.api.watchdog_checks import RESET_TEST_COMMAND
from hacore.linux.clock import boot_id, now_s
from hacore.node.config.machine import load_config
from hacore.node.watchdogs import watchdog_info
from hacore.node.watchdogs.watchdog_info import LOG_PATH
from tests.support.needs import needs_fuse
from tests.support.waiting import wait_until
from tests.support.watchdog_machine import ROOT, WatchdogMachine, watchdog_machine
from tests.unit.admin.cli.fake_cluster import FakeCluster

Attach = Callable[..., WatchdogMachine]


@pytest.fixture
def root_without_watchdog(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The root of a machine without a watchdog, whose configuration selects the watchdog automatically."""
    root = cluster.directory / "machine"
    root.mkdir()
    monkeypatch.setattr(watchdog_info, "SYSTEM_ROOT", root)
    configure(cluster, "auto")
    return root


@pytest.fixture
def attach(root_without_watchdog: Path) -> Iterator[Attach]:
    """A function that gives the machine a watchdog with these settings."""
    with ExitStack() as stack:
        yield lambda **settings: stack.enter_context(watchdog_machine(root_without_watchdog, **settings))


def configure(cluster: FakeCluster, device: str) -> None:
    (cluster.directory / "hacore.toml").write_text(f'[watchdog]\ndevice = "{device}"\n')
    cluster.put("settings", {"timing": {"hardware_s": 4}})


def read_problem(cluster: FakeCluster) -> str:
    """Return the problem, which the command reports on stderr and with its exit code."""
    result = cluster.run("node watchdog")
    assert result.exit_code == 1
    (line,) = result.stderr.splitlines()
    return line.removeprefix("hacore: ")


def test_missing_watchdog_names_the_module_to_load(cluster: FakeCluster, root_without_watchdog: Path) -> None:
    modules = root_without_watchdog / "lib/modules" / os.uname().release
    device = root_without_watchdog / "sys/bus/acpi/devices/IPI0001:00"
    for directory in (modules, device):
        directory.mkdir(parents=True)
    (modules / "modules.alias").write_text("alias acpi*:IPI0001:* ipmi_si\n")
    (device / "modalias").write_text("acpi:IPI0001:\n")
    assert read_problem(cluster) == "there is no watchdog: modprobe ipmi_watchdog or softdog"
    configure(cluster, f"{root_without_watchdog}/dev/watchdog0")
    assert "there is no such device: modprobe ipmi_watchdog or softdog" in read_problem(cluster)
    assert "No such file" in cluster.run_refused("node watchdog --test")


@pytest.mark.usefixtures("root_without_watchdog")
def test_local_cluster_has_emulated_watchdogs(cluster: FakeCluster) -> None:
    (cluster.directory / "hacore.toml").unlink()
    assert "emulated" in cluster.run_ok("node watchdog")
    assert "name a device" in cluster.run_refused("node watchdog --test")


@needs_fuse
def test_hardware_is_used_before_softdog(cluster: FakeCluster, root_without_watchdog: Path, attach: Attach) -> None:
    attach(identity="i6300ESB timer", min_timeout_s=2)
    text = cluster.run_ok("node watchdog")
    assert f"hacore uses {root_without_watchdog}/dev/watchdog0: the first that is not softdog" in text
    assert "i6300ESB timer" in text
    assert "never seen to reset this machine" in text
    assert "2 s to 600 s" in text
    assert "WARNING" not in text


@needs_fuse
def test_unusable_watchdog(cluster: FakeCluster, root_without_watchdog: Path, attach: Attach) -> None:
    machine = attach(min_timeout_s=3)
    cluster.put("settings", {"timing": {"hardware_s": 2}})
    assert "can be from 3 to 600 s, not 2 s; stop the cluster and set" in read_problem(cluster)
    cluster.put("settings", {"timing": {"hardware_s": 4}})
    holder = os.open(machine.device, os.O_WRONLY)
    assert f"process {os.getpid()} (" in read_problem(cluster)
    assert f"{os.getpid()} (" in cluster.run("node watchdog").stdout
    os.close(holder)
    assert "the process that armed it has died" in read_problem(cluster)
    os.write(holder := os.open(machine.device, os.O_WRONLY), b"V")
    os.close(holder)
    cluster.run_ok("node watchdog")
    (root_without_watchdog / "fuse/nowayout").write_text("1")
    assert "nowayout=0" in read_problem(cluster)


@needs_fuse
@pytest.mark.timed
def test_test_feeds_and_closes_the_watchdog(cluster: FakeCluster, attach: Attach) -> None:
    machine = attach(identity="i6300ESB timer", boot_status=0x20)
    seen = cluster.run_json("node watchdog --test")
    assert [seen[key] for key in ("identity", "asked_s", "timeout_s", "disarmed")] == ["i6300ESB timer", 4, 4, True]
    assert seen["left_s"] == [[2, 3]] * 3
    assert seen["last_boot"] == ["the watchdog reset the machine"]
    assert machine.expired_s() is None
    assert "can be from 1 to 600 s, not 601 s" in cluster.run_refused("node watchdog --test --timeout 601")


@needs_fuse
@pytest.mark.timed
def test_reset_needs_confirmation_and_can_be_cancelled(
    cluster: FakeCluster, root_without_watchdog: Path, attach: Attach
) -> None:
    machine = attach()
    assert cluster.run("node watchdog --reset").exit_code == 1, "not confirmed"
    assert machine.state() == "inactive"
    command = [sys.executable, "-m", "hacore", "node", "watchdog", str(machine.device), "--reset", "--yes"]

    def start(timeout_s: int) -> subprocess.Popen[bytes]:
        process = subprocess.Popen(
            [*command, "--timeout", str(timeout_s)], cwd=ROOT, start_new_session=True, stderr=subprocess.DEVNULL
        )
        machine.set_victim(process.pid)
        wait_until(lambda: machine.state() == "active")
        return process

    log = root_without_watchdog / LOG_PATH
    process = start(60)
    wait_until(lambda: "waited_s" in log.read_text())
    process.terminate()
    assert process.wait(5) == 1
    assert machine.state() == "inactive"
    assert '"end":"interrupted"' in log.read_text()
    assert f"Only a reset proves that it works: {RESET_TEST_COMMAND}" in cluster.run_ok("node watchdog")
    process, armed_s = start(1), now_s()
    assert process.wait(10) == -signal.SIGKILL
    assert 0.5 < (machine.expired_s() or 0) - armed_s < 3
    wait_until(lambda: machine.state() == "inactive")
    log.write_text(log.read_text().replace(boot_id(), "the boot before"))
    text = cluster.run_ok("node watchdog")
    assert "the first that was seen to reset this machine" in text
    assert re.search(r"reset after \d\.\d s on \d{4}-\d\d-\d\d", text)


@needs_fuse
def test_watchdog_that_fails_the_reset_test_is_refused(cluster: FakeCluster, attach: Attach) -> None:
    """The emulated hardware has no victim here."""
    machine = attach()
    result = cluster.run("node watchdog --reset --yes --timeout 1")
    assert result.exit_code == 1
    assert "it has not reset this machine; hacore will not use it" in result.stderr
    assert machine.state() == "inactive"
    assert re.search(r"its last test ended with no reset within \d s on .*; use another", read_problem(cluster))
    with pytest.raises(OSError, match="no reset within"):
        load_config(cluster.directory).watchdog.open(cluster.directory, 4.0)


@needs_fuse
def test_status_checks_the_long_timeout(cluster: FakeCluster, attach: Attach) -> None:
    attach()
    cluster.put("settings", {"timing": {"hardware_s": 4, "pause_s": 1000}})
    assert "not 1001 s" in read_problem(cluster)
