"""Finds the modules and the holders of watchdogs, reads their last reset, and logs a test of the reset."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import date
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any

import msgspec

from hacore.linux import procfs
from hacore.linux.clock import boot_id, now_s
from hacore.linux.file_access import read_attribute
from hacore.linux.process_search import list_open_files
from hacore.node.watchdogs.watchdog_device import GETBOOTSTATUS, LinuxWatchdog
from hacore.node.watchdogs.watchdog_info import (
    INTERRUPTED,
    LOG_PATH,
    NOT_RESET,
    find_device,
)

DEVICE_CREATORS = {
    "lpc_ich": "iTCO_wdt",
    "i2c_i801": "iTCO_wdt",
    "ipmi_si": "ipmi_watchdog",
    "ipmi_ssif": "ipmi_watchdog",
}
"""Modules of other hardware that contains a watchdog, and the watchdog's own module. Nothing in sysfs names the latter
until the former is loaded."""


def driver_modules(root: Path) -> list[str]:
    """Return the kernel modules for watchdogs of this machine, best first; the last is always softdog."""
    modules_dir = root / "lib" / "modules" / os.uname().release
    watchdog_modules = {
        Path(line.partition(":")[0]).name.partition(".")[0].replace("-", "_")
        for line in read_attribute(modules_dir / "modules.dep").splitlines()
        if line.startswith("kernel/drivers/watchdog/")
    }
    module_of = DEVICE_CREATORS | {module: module for module in watchdog_modules}
    device_ids = {read_attribute(path) for path in (root / "sys" / "bus").glob("*/devices/*/modalias")}
    aliases = [
        line.split() for line in read_attribute(modules_dir / "modules.alias").splitlines() if line.startswith("alias ")
    ]
    matching = {
        module_of[module]
        for _, pattern, module in aliases
        if module in module_of and any(fnmatchcase(device_id, pattern) for device_id in device_ids)
    }
    return [*sorted(matching), "softdog"]


def holder_pids(path: Path) -> list[int]:
    """Return the pids of the processes that have the watchdog open, as far as this user may see them."""
    real_path = find_device(path)
    names = {str(real_path)}
    if real_path.name == "watchdog0":
        names.add(str(real_path.with_name("watchdog")))
    return [pid for pid in procfs.pids() if names & list_open_files(pid)]


class ResetTestLog:
    """The log during `hacore node watchdog --reset`, which began with the last feeding.

    Only a reset proves a watchdog, and a reset ends the program that waits for it. So the program appends how long it
    has waited, several times per second, each time durably. If the log ends with such a line of an earlier boot, the
    machine was reset then. The log has one test after the other:

        {"identity": "i6300ESB timer", "boot_id": "...", "date": "2026-12-18", "timeout_s": 10, "driver_timeout_s": 10}
        {"waited_s": 0.2}
        {"waited_s": 0.4}

    An ``end`` follows only if the machine was not reset. A line that the reset has cut off is skipped.
    """

    def __init__(self, file: int) -> None:
        self._file, self._fed_s = file, now_s()
        self.waited_s = 0.0

    def write_waited(self) -> None:
        """Record that the machine still runs."""
        self.waited_s = now_s() - self._fed_s
        _append(self._file, waited_s=round(self.waited_s, 2))


def create_log(root: Path) -> None:
    """Make sure that the log exists, and write everything else to disk, before a test arms the watchdog.

    Raises OSError if the log cannot be written.
    """
    path = root / LOG_PATH
    path.parent.mkdir(parents=True, exist_ok=True)
    os.close(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o644))
    os.sync()


@contextmanager
def log_reset_test(root: Path, identity: str, timeout_s: float, driver_timeout_s: float) -> Iterator[ResetTestLog]:
    """Log a test that begins now. If the machine outlives it, the log says whether the test was interrupted."""
    file = os.open(root / LOG_PATH, os.O_WRONLY | os.O_APPEND | os.O_CLOEXEC)
    try:
        os.write(file, b"\n")  # the last line of an earlier test may be incomplete
        _append(
            file,
            identity=identity,
            boot_id=boot_id(),
            date=date.today().isoformat(),
            timeout_s=timeout_s,
            driver_timeout_s=driver_timeout_s,
        )
        yield ResetTestLog(file)
    except BaseException:
        _append(file, end=INTERRUPTED)
        raise
    else:
        _append(file, end=NOT_RESET)
    finally:
        os.close(file)


def _append(file: int, **entry: Any) -> None:
    """Append an entry durably."""
    os.write(file, msgspec.json.encode(entry) + b"\n")
    os.fdatasync(file)


BOOT_STATUS = {
    0x0001: "overheated",
    0x0002: "fan failed",
    0x0010: "power was low",
    0x0020: "the watchdog reset the machine",
    0x0040: "power was high",
}
"""The meaning of GETBOOTSTATUS, which describes the last reset."""


def read_boot_status(watchdog: LinuxWatchdog) -> list[str]:
    """Return the causes of the machine's last reset that the watchdog reports."""
    bits = watchdog.query(GETBOOTSTATUS) or 0
    return [meaning for bit, meaning in BOOT_STATUS.items() if bits & bit]
