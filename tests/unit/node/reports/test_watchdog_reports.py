"""What a node does with its watchdog at its start, and what it reports of it. Each machine is a directory."""

from pathlib import Path

import pytest

from hacore.admin.api.watchdog_checks import read_watchdog_status
from hacore.node.config.machine import CONFIG_NAME, WatchdogDevice
from hacore.node.reports.softdog_fallback import provide_watchdog
from hacore.node.reports.untested_watchdog import name_untested_watchdog
from hacore.node.watchdogs import watchdog_info
from tests.support.described_watchdogs import HARDWARE, SOFTDOG, make_watchdogs
from tests.support.watchdog_machine import format_passed_test

SETTINGS = ("panic", "panic_on_oops")


@pytest.fixture
def root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A machine with Debian's defaults, which stays down after a panic."""
    monkeypatch.setattr(watchdog_info, "SYSTEM_ROOT", tmp_path)
    (tmp_path / "proc/sys/kernel").mkdir(parents=True)
    for name in SETTINGS:
        (tmp_path / "proc/sys/kernel" / name).write_text("0\n")
    return tmp_path


def read_settings(root: Path) -> list[int]:
    return [int((root / "proc/sys/kernel" / name).read_text()) for name in SETTINGS]


@pytest.mark.parametrize(
    ("watchdogs", "device", "expected"),
    [
        ([SOFTDOG], "auto", [5, 1]),
        ([HARDWARE, SOFTDOG], "{root}/dev/watchdog1", [5, 1]),
        ([HARDWARE, SOFTDOG], "auto", [0, 0]),
        ([SOFTDOG], "", [0, 0]),
    ],
)
def test_node_with_softdog_reboots_after_a_panic(
    root: Path, watchdogs: list[str], device: str, expected: list[int]
) -> None:
    make_watchdogs(root, watchdogs)
    provide_watchdog(WatchdogDevice(device.format(root=root)), root)
    assert read_settings(root) == expected


def test_own_delay_after_a_panic_stays(root: Path) -> None:
    make_watchdogs(root, [SOFTDOG])
    (root / "proc/sys/kernel/panic").write_text("30\n")
    provide_watchdog(WatchdogDevice("auto"), root)
    assert read_settings(root) == [30, 1]


def test_missing_settings_are_named(root: Path) -> None:
    make_watchdogs(root, [SOFTDOG])
    (root / CONFIG_NAME).write_text('[watchdog]\ndevice = "auto"\n')
    assert "sysctl kernel.panic=5 kernel.panic_on_oops=1" in str(read_watchdog_status(root).warning)
    provide_watchdog(WatchdogDevice("auto"), root)
    assert "sysctl" not in str(read_watchdog_status(root).warning)


def test_watchdog_is_untested_until_it_has_reset_its_machine(root: Path) -> None:
    make_watchdogs(root, [HARDWARE])
    log = root / watchdog_info.LOG_PATH
    log.parent.mkdir(parents=True)
    log.write_text(format_passed_test(SOFTDOG))
    assert name_untested_watchdog(WatchdogDevice("auto")) == HARDWARE
    log.write_text(format_passed_test(HARDWARE))
    assert name_untested_watchdog(WatchdogDevice("auto")) == ""


def test_emulated_or_missing_watchdog_is_not_untested(root: Path) -> None:
    make_watchdogs(root, [HARDWARE])
    assert name_untested_watchdog(WatchdogDevice("")) == ""
    assert name_untested_watchdog(WatchdogDevice(f"{root}/dev/watchdog7")) == ""
