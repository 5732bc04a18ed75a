"""Finds the modules and the holders of watchdogs, reads their last reset, and tests the reset."""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from contextlib import closing
from datetime import date
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any, BinaryIO, NoReturn

import msgspec

from hacore.core.errors import HacoreError
from hacore.linux import procfs
from hacore.linux.clock import boot_id, now_s
from hacore.linux.file_access import read_attribute
from hacore.linux.process_search import list_open_files
from hacore.node.watchdogs.watchdog_device import GETBOOTSTATUS, LinuxWatchdog
from hacore.node.watchdogs.watchdog_info import (
    INTERRUPTED,
    LOG_PATH,
    NOT_RESET,
    describe,
    find_device,
)

GIVE_UP_AFTER_TIMEOUTS = 3
"""A watchdog that has not reset the machine by then never will. Some need two timeouts, which the test shows."""
LOG_INTERVAL_S = 0.1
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


def run_reset_test(device: Path, timeout_s: float, report: Callable[[str], object]) -> NoReturn:
    """Let a watchdog RESET THIS MACHINE, and log on disk how long that takes. ``report`` gets a countdown.

    An exception cancels the reset. Raises OSError if the watchdog cannot be used, HacoreError if no reset happens.

    Only a reset proves a watchdog, and a reset ends the program that waits for it. So the program appends how long it
    has waited, several times per second, each time durably. If the log ends with such a line of an earlier boot, the
    machine was reset then. The log has one test after the other:

        {"identity": "i6300ESB timer", "boot_id": "...", "date": "2026-12-18", "timeout_s": 10, "driver_timeout_s": 10}
        {"waited_s": 0.2}
        {"waited_s": 0.4}

    An ``end`` follows only if the machine was not reset. A line that the reset has cut off is skipped.
    """
    path = describe(device).root / LOG_PATH
    path.parent.mkdir(parents=True, exist_ok=True)
    with os.fdopen(os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o644), "ab") as log:
        log.write(b"\n")  # the last line of an earlier test may be incomplete
        os.sync()  # the reset must lose no data of others
        with closing(LinuxWatchdog.open(device, timeout_s)) as watchdog:
            end = INTERRUPTED
            try:
                _await_reset(watchdog, log, report)
                end = NOT_RESET
            finally:
                _append(log, end=end)
    raise HacoreError(
        f"{watchdog.description}: it has not reset this machine; hacore will not use it, "
        "so fix it and repeat this test, or find another one with `hacore node watchdog`"
    )


def _await_reset(watchdog: LinuxWatchdog, log: BinaryIO, report: Callable[[str], object]) -> None:
    """Feed the watchdog for the last time, and log the wait. Returns only if the machine is not reset."""
    _append(
        log,
        identity=watchdog.identity,
        boot_id=boot_id(),
        date=date.today().isoformat(),
        timeout_s=watchdog.timeout_s,
        driver_timeout_s=watchdog.driver_timeout_s,
    )
    watchdog.feed()
    fed_s, waited_s, next_message_s = now_s(), 0.0, 0
    while waited_s < GIVE_UP_AFTER_TIMEOUTS * watchdog.timeout_s:
        if waited_s >= next_message_s:
            left_s = watchdog.timeout_s - next_message_s
            outlook = f"resets this machine in {left_s} s, unless you press Ctrl-C" if left_s > 0 else "is late"
            report(f"{watchdog.description}: {outlook}")
            next_message_s += 1
        time.sleep(LOG_INTERVAL_S)
        waited_s = now_s() - fed_s
        _append(log, waited_s=round(waited_s, 2))


def _append(log: BinaryIO, **entry: Any) -> None:
    """Append an entry durably."""
    log.write(msgspec.json.encode(entry) + b"\n")
    log.flush()
    os.fdatasync(log)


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
