"""/dev/watchdogN, with real ioctls on a file that FUSE serves: an opened watchdog has all that hacore relies on."""

from __future__ import annotations

import errno
import os
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from hacore.admin.machine.watchdog_tools import driver_modules, holder_pids, read_boot_status
from hacore.linux.clock import now_s
from hacore.node.watchdogs import HardwareWatchdog
from hacore.node.watchdogs.watchdog_device import GETPRETIMEOUT, GETTIMELEFT, LinuxWatchdog
from hacore.node.watchdogs.watchdog_info import find_device, find_watchdogs
from tests.support.machine_files import sysfs_files, write_machine_files
from tests.support.needs import needs_fuse
from tests.support.processes import python_words, run_process
from tests.support.waiting import wait_until
from tests.support.watchdog_machine import ROOT, WatchdogMachine, watchdog_machine

MachineFactory = Callable[..., WatchdogMachine]


IPMI = {"ipmi": True, "identity": "IPMI", "options": 0}


@pytest.fixture
def make_machine(tmp_path: Path) -> Iterator[MachineFactory]:
    with ExitStack() as stack:
        yield lambda **settings: stack.enter_context(watchdog_machine(tmp_path / "machine", **settings))


def open_watchdog(machine: WatchdogMachine, timeout_s: float = 5.0) -> LinuxWatchdog:
    return LinuxWatchdog.open(machine.device, timeout_s)


def open_refusal(machine: WatchdogMachine) -> str:
    """Return why the watchdog cannot be opened, and check that the attempt does not arm it."""
    before = machine.state()
    with pytest.raises(OSError, match=r".") as caught:
        open_watchdog(machine)
    assert machine.state() == before
    assert caught.value.filename == str(machine.device)
    return caught.value.strerror or ""


@needs_fuse
@pytest.mark.timed
def test_opening_arms_feeding_restarts_and_closing_disarms(make_machine: MachineFactory) -> None:
    machine = make_machine(identity="i6300ESB timer", boot_status=0x20)
    assert machine.state() == "inactive"
    watchdog = open_watchdog(machine, 3.0)
    hardware: HardwareWatchdog = watchdog
    assert (watchdog.identity, watchdog.timeout_s) == ("i6300ESB timer", 3)
    assert str(machine.device) in hardware.description
    assert read_boot_status(watchdog) == ["the watchdog reset the machine"]
    assert watchdog.query(GETPRETIMEOUT) is None, "it has none"
    assert machine.state() == "active"
    time.sleep(1.1)
    assert watchdog.query(GETTIMELEFT) == 1
    hardware.feed()
    assert watchdog.query(GETTIMELEFT) == 2
    hardware.close()
    hardware.close()
    assert machine.state() == "inactive"
    with pytest.raises(OSError, match="closed"):
        hardware.feed()
    open_watchdog(machine, 4.0).close()
    assert machine.state() == "inactive"


@needs_fuse
@pytest.mark.timed
def test_unfed_watchdog_expires_on_time(make_machine: MachineFactory) -> None:
    machine = make_machine()
    watchdog = open_watchdog(machine, 1.0)
    for _ in range(4):
        time.sleep(0.4)
        watchdog.feed()
    fed_s = now_s()
    assert machine.expired_s() is None
    wait_until(machine.expired_s)
    assert 0.9 < (machine.expired_s() or 0) - fed_s < 1.5
    os.close(watchdog._fd)


@needs_fuse
def test_second_open_is_refused(make_machine: MachineFactory) -> None:
    machine = make_machine()
    first = open_watchdog(machine)
    assert holder_pids(machine.device) == [os.getpid()]
    assert "another hacore process" in open_refusal(machine)
    first.close()
    assert holder_pids(machine.device) == []
    foreign = os.open(machine.device, os.O_WRONLY)
    assert "armed" in open_refusal(machine), "detected through sysfs, for any program"
    os.write(foreign, b"V")
    os.close(foreign)
    open_watchdog(machine).close()


HOLD_WATCHDOG_SOURCE = (
    "import sys, time; from pathlib import Path\n"
    "from hacore.node.watchdogs.watchdog_device import LinuxWatchdog\n"
    "watchdog = LinuxWatchdog.open(Path(sys.argv[1]), 60.0); print(flush=True); time.sleep(600)"
)


@needs_fuse
@pytest.mark.parametrize("ipmi", [False, True])
def test_killed_process_leaves_watchdog_armed_and_unavailable(make_machine: MachineFactory, ipmi: bool) -> None:
    machine = make_machine(**IPMI if ipmi else {})
    with run_process(*python_words(HOLD_WATCHDOG_SOURCE, machine.device), cwd=ROOT):
        pass  # it is killed once it is ready
    with pytest.raises(OSError, match="an earlier process left it armed") as caught:
        open_watchdog(machine)
    assert caught.value.errno == errno.EBUSY
    marker = machine.root / "run" / "hacore" / machine.device.name
    marker.write_text("another boot's id")
    if not ipmi:
        assert "an earlier process left it armed" in open_refusal(machine), "the kernel's state is preferred"
    else:
        open_watchdog(machine).close()
        assert marker.read_text() == ""


@needs_fuse
def test_lock_of_a_process_that_died_before_opening_is_ignored(make_machine: MachineFactory) -> None:
    machine = make_machine()
    marker = machine.root / "run" / "hacore" / "watchdog0"
    marker.parent.mkdir(parents=True)
    marker.write_text(Path("/proc/sys/kernel/random/boot_id").read_text())
    open_watchdog(machine).close()


@needs_fuse
@pytest.mark.parametrize(
    ("settings", "refusals"),
    [
        (
            {"step_s": 4},
            {
                1.5: "whole number of seconds, not 1.5 s",
                -1.0: "can be from 1 to 600 s, not -1 s",
                601.0: "can be from 1 to 600 s, not 601 s",
                5.0: "uses 8 s instead of 5 s",
            },
        ),
        ({"min_timeout_s": 10, **IPMI}, {5.0: "does not support a timeout of 5 s"}),
        (
            {"identity": "iTCO_wdt"},
            {5.0: "can be from 6 to 1200 s, not 5 s, because iTCO_wdt resets the machine only after twice its own"},
        ),
    ],
)
def test_unsupported_timeout_is_refused(
    make_machine: MachineFactory, settings: dict[str, Any], refusals: dict[float, str]
) -> None:
    machine = make_machine(**settings)
    for timeout_s, message in refusals.items():
        with pytest.raises(OSError, match=message) as caught:
            open_watchdog(machine, timeout_s)
        assert "hacore cluster set timing.watchdog_timeout=" in str(caught.value)
    assert machine.expired_s() is None
    open_watchdog(machine, 12.0).close()  # so it was left disarmed


@needs_fuse
@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"options": 0x8080}, "does not support magic close"),
        ({"options": 0x0100}, "does not support to set its timeout and to be fed"),
        ({"options": 0x8580}, "only raises an alarm"),
        ({"nowayout": True}, "load its module with nowayout=0"),
    ],
)
def test_unreliable_watchdog_is_refused(make_machine: MachineFactory, settings: dict[str, Any], message: str) -> None:
    assert message in open_refusal(make_machine(**settings))


@needs_fuse
@pytest.mark.parametrize("settings", [{}, IPMI])
def test_close_that_does_not_disarm_is_an_error(make_machine: MachineFactory, settings: dict[str, Any]) -> None:
    """IPMI's driver reports no options, and opening it or setting its timeout does not arm it."""
    machine = make_machine(**settings)
    open_watchdog(machine).close()
    assert machine.state() == "inactive"
    watchdog = open_watchdog(machine)
    assert machine.state() == "active"
    (machine.root / "fuse/nowayout").write_text("1")
    with pytest.raises(OSError, match="closed but is still armed"):
        watchdog.close()
    assert machine.state() == "active"


def test_other_files_are_not_written_to(tmp_path: Path) -> None:
    device = write_machine_files(tmp_path, **sysfs_files(0, "iTCO_wdt")) / "dev" / "watchdog0"
    device.write_text("precious")
    with pytest.raises(OSError, match="it is not a watchdog device"):
        LinuxWatchdog.open(device, 10.0)
    assert device.read_text() == "precious"
    device.unlink()
    with pytest.raises(FileNotFoundError):
        LinuxWatchdog.open(device, 10.0)


@needs_fuse
def test_shortened_timeout_is_the_shortest_of_the_driver(make_machine: MachineFactory) -> None:
    machine = make_machine(min_timeout_s=30)
    watchdog = open_watchdog(machine, 60.0)
    watchdog.shorten_timeout()
    timeout_s = machine.timeout_s()
    watchdog.close()
    assert timeout_s == 30


@needs_fuse
def test_watchdog_that_resets_after_two_timeouts_is_given_half(make_machine: MachineFactory) -> None:
    machine = make_machine(identity="iTCO_wdt", timeout_s=30)
    for asked_s, own_s in ((10, 5), (7, 3)):
        watchdog = open_watchdog(machine, asked_s)
        assert (watchdog.driver_timeout_s, watchdog.timeout_s) == (own_s, 2 * own_s)
        watchdog.close()


@needs_fuse
def test_watchdog_is_the_same_under_all_its_names(make_machine: MachineFactory, tmp_path: Path) -> None:
    """Otherwise opening and closing it under another name would disarm what a killed multiplexer left armed."""
    machine = make_machine()
    link = tmp_path / "link"
    link.symlink_to(machine.device)
    os.close(os.open(machine.device, os.O_WRONLY))
    with pytest.raises(OSError, match="an earlier process left it armed"):
        LinuxWatchdog.open(link, 5.0)
    assert machine.state() == "active"
    assert find_device(machine.device.with_name("watchdog")) == machine.device
    assert find_device(link) == machine.device


# ------------------------------------------------------------------------------------------------------ what is there


def test_old_device_name_is_listed_only_if_it_is_another_watchdog(tmp_path: Path) -> None:
    ipmi = {"dev__watchdog": "", "sys__module__ipmi_watchdog__parameters__nowayout": "N\n"}
    machine = write_machine_files(tmp_path, **ipmi, **sysfs_files(1, "iTCO_wdt"), **sysfs_files(10, "iTCO_wdt"))
    found = find_watchdogs(machine)
    assert [(watchdog.path.name, watchdog.identity) for watchdog in found] == [
        ("watchdog", "IPMI"),
        ("watchdog1", "iTCO_wdt"),
        ("watchdog10", "iTCO_wdt"),
    ]
    write_machine_files(machine, **sysfs_files(0, "i6300ESB timer"))
    assert [watchdog.path.name for watchdog in find_watchdogs(machine)] == ["watchdog0", "watchdog1", "watchdog10"]


def test_unknown_nowayout_is_refused_before_opening(tmp_path: Path) -> None:
    """ib700wdt shows it nowhere, and so do kernels without CONFIG_WATCHDOG_SYSFS."""
    device = write_machine_files(tmp_path, dev__watchdog="") / "dev" / "watchdog"
    with pytest.raises(OSError, match="the kernel does not show whether"):
        LinuxWatchdog.open(device, 5.0)
    write_machine_files(tmp_path, sys__module__ipmi_watchdog__parameters__nowayout="Y\n")
    with pytest.raises(OSError, match="nowayout=0"):
        LinuxWatchdog.open(device, 5.0)


def test_driver_modules_match_the_hardware(tmp_path: Path) -> None:
    """iTCO_wdt and ipmi_watchdog have no hardware id of their own: that of the chip around them counts."""
    modules_of = f"lib__modules__{os.uname().release}"
    devices = {
        "pci:v00008086d000025ABsv00001AF4sd00001100bc08sc80i00": "i6300esb",
        "pci:v00008086d00002918sv00001AF4sd00001100bc06sc01i00": "iTCO_wdt",
        "acpi:IPI0001:": "ipmi_watchdog",
        "pci:v00008086d0000100Esv00001AF4sd00001100bc02sc00i00": None,
    }
    machine = write_machine_files(
        tmp_path,
        **{
            f"{modules_of}__modules.dep": "kernel/drivers/watchdog/i6300esb.ko: kernel/drivers/watchdog/watchdog.ko\n"
            "kernel/drivers/watchdog/iTCO_wdt.ko.xz:\nkernel/drivers/net/e1000.ko:\n",
            f"{modules_of}__modules.alias": "# Aliases\nalias pci:v00008086d000025ABsv*sd*bc*sc*i* i6300esb\n"
            "alias platform:iTCO_wdt iTCO_wdt\nalias pci:v00008086d00002918sv*sd*bc*sc*i* lpc_ich\n"
            "alias acpi*:IPI0001:* ipmi_si\nalias acpi*:IPI0001:* ipmi_ssif\n"
            "alias pci:v00008086d0000100Esv*sd*bc*sc*i* e1000\n",
        },
    )
    expected = []
    for number, (device_id, module) in enumerate(devices.items()):
        write_machine_files(machine, **{f"sys__bus__pci__devices__{number}__modalias": device_id})
        expected += [module] if module else []
        assert driver_modules(machine) == [*sorted(expected), "softdog"]
    assert driver_modules(tmp_path / "bare") == ["softdog"]
