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

from hacore.admin.cli.json_output import ErrorKind
from hacore.linux.clock import boot_id, now_s
from hacore.node.config.machine import load_config
from hacore.node.watchdogs import watchdog_info
from hacore.node.watchdogs.watchdog_device import SETTING_HINT
from hacore.node.watchdogs.watchdog_info import LOG_PATH
from tests.support.cluster_operator import expect_error, quote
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
    return cluster.operator.watchdogs().problem


def test_missing_watchdog_names_the_module_to_load(cluster: FakeCluster, root_without_watchdog: Path) -> None:
    modules = root_without_watchdog / "lib/modules" / os.uname().release
    device = root_without_watchdog / "sys/bus/acpi/devices/IPI0001:00"
    for directory in (modules, device):
        directory.mkdir(parents=True)
    (modules / "modules.alias").write_text("alias acpi*:IPI0001:* ipmi_si\n")
    (device / "modalias").write_text("acpi:IPI0001:\n")
    watchdogs = cluster.operator.watchdogs()
    assert (watchdogs.uses, watchdogs.modules) == (None, ["ipmi_watchdog", "softdog"])
    assert watchdogs.problem.endswith("modprobe ipmi_watchdog or softdog")
    assert cluster.run("node watchdog").exit_code == 1
    missing = f"{root_without_watchdog}/dev/watchdog0"
    configure(cluster, missing)
    assert re.fullmatch(f"{missing}: .*modprobe ipmi_watchdog or softdog", read_problem(cluster))
    with expect_error(ErrorKind.NOT_FOUND, missing):
        cluster.operator.feed_watchdog()


@pytest.mark.usefixtures("root_without_watchdog")
def test_local_cluster_has_emulated_watchdogs(cluster: FakeCluster) -> None:
    (cluster.directory / "hacore.toml").unlink()
    watchdogs = cluster.operator.watchdogs()
    assert (watchdogs.uses, watchdogs.problem, "emulated" in watchdogs.why) == (None, "", True)
    with expect_error(ErrorKind.NOT_FOUND, "emulated"):
        cluster.operator.feed_watchdog()


@needs_fuse
def test_hardware_is_used_before_softdog(cluster: FakeCluster, root_without_watchdog: Path, attach: Attach) -> None:
    attach(identity="i6300ESB timer", min_timeout_s=2)
    watchdogs = cluster.operator.watchdogs()
    assert (watchdogs.uses, watchdogs.why) == (
        f"{root_without_watchdog}/dev/watchdog0",
        quote("the first that is not softdog"),
    )
    assert (watchdogs.tested, watchdogs.warning, watchdogs.problem) == (None, None, "")
    (device,) = watchdogs.devices
    assert (device.identity, device.min_timeout_s, device.max_timeout_s) == ("i6300ESB timer", 2, 600)


@needs_fuse
def test_unusable_watchdog(cluster: FakeCluster, root_without_watchdog: Path, attach: Attach) -> None:
    machine = attach(min_timeout_s=3)
    cluster.put("settings", {"timing": {"hardware_s": 2}})
    assert re.search(rf"3\D+600 s\D+2 s; {re.escape(SETTING_HINT)}", read_problem(cluster))
    cluster.put("settings", {"timing": {"hardware_s": 4}})
    holder = os.open(machine.device, os.O_WRONLY)
    assert f"process {os.getpid()} (" in read_problem(cluster)
    assert cluster.operator.watchdogs().devices[0].held_by[0].startswith(f"{os.getpid()} (")
    os.close(holder)
    assert quote("the process that armed it has died") in read_problem(cluster)
    os.write(holder := os.open(machine.device, os.O_WRONLY), b"V")
    os.close(holder)
    assert read_problem(cluster) == ""
    (root_without_watchdog / "fuse/nowayout").write_text("1")
    assert "nowayout=0" in read_problem(cluster)


@needs_fuse
@pytest.mark.timed
def test_test_feeds_and_closes_the_watchdog(cluster: FakeCluster, attach: Attach) -> None:
    machine = attach(identity="i6300ESB timer", boot_status=0x20)
    seen = cluster.operator.feed_watchdog()
    assert (seen.identity, seen.asked_s, seen.timeout_s, seen.disarmed) == ("i6300ESB timer", 4, 4, True)
    assert seen.left_s == [[2, 3]] * 3
    assert seen.last_boot == [quote("the watchdog reset the machine")]
    assert machine.expired_s() is None
    with expect_error(ErrorKind.FAILED, "1 to 600 s", "601 s"):
        cluster.operator.feed_watchdog(timeout=601)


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
    watchdogs = cluster.operator.watchdogs()
    assert (watchdogs.tested, watchdogs.problem) == (None, "")
    process, armed_s = start(1), now_s()
    assert process.wait(10) == -signal.SIGKILL
    assert 0.5 < (machine.expired_s() or 0) - armed_s < 3
    wait_until(lambda: machine.state() == "inactive")
    log.write_text(log.read_text().replace(boot_id(), "the boot before"))
    watchdogs = cluster.operator.watchdogs()
    assert watchdogs.why == quote("the first that was seen to reset this machine")
    assert re.fullmatch(quote("reset after ") + r"\d\.\d s on \d{4}-\d\d-\d\d", watchdogs.tested or "")


@needs_fuse
def test_watchdog_that_fails_the_reset_test_is_refused(cluster: FakeCluster, attach: Attach) -> None:
    """The emulated hardware has no victim here."""
    machine = attach()
    with expect_error(ErrorKind.FAILED, quote("it has not reset this machine")):
        cluster.operator.reset_by_watchdog(timeout=1)
    assert machine.state() == "inactive"
    assert (result := cluster.operator.watchdogs().tested)
    assert (result.startswith(quote("no reset within")), result in read_problem(cluster)) == (True, True)
    with pytest.raises(OSError, match="no reset within"):
        load_config(cluster.directory).watchdog.open(cluster.directory, 4.0)


@needs_fuse
def test_status_checks_the_long_timeout(cluster: FakeCluster, attach: Attach) -> None:
    attach()
    cluster.put("settings", {"timing": {"hardware_s": 4, "pause_s": 1000}})
    assert "1001 s" in read_problem(cluster)
