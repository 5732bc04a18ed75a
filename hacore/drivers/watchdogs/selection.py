"""Which of a machine's watchdogs hacore trusts to reset it, and which one it uses by default.

A watchdog can accept every call, count down, and yet never reset the machine. Only a test shows that (see
:mod:`hacore.drivers.watchdogs.reset_log`), except for the few cases that are known.
"""

from __future__ import annotations

import errno
import os
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from hacore.drivers.watchdogs.drivers import driver_of
from hacore.drivers.watchdogs.linux import LinuxWatchdog
from hacore.drivers.watchdogs.sysfs import WatchdogInfo, describe

HARMFUL_SOFTDOG_OPTION = re.compile(r"soft_noboot=1|soft_reboot_cmd=(?!<not set>)\S+")
KERNEL_RECORD_SIZE = 8192
"""A buffer for any record of /dev/kmsg (Documentation/ABI/testing/dev-kmsg in the kernel's source)."""


def distrust_reason(watchdog: WatchdogInfo) -> str:
    """Return why the watchdog is not trusted to reset this machine, and how to fix that; "" if it is trusted."""
    test_hint = f"test it: hacore watchdog test --reset {watchdog.path}"
    if option := _find_harmful_option(watchdog):
        return f"with its module's option {option} it does not reset the machine in time; load it without this option"
    if watchdog.reset_test and not watchdog.reset_test.has_passed:
        return f"its last test ended with {watchdog.reset_test}; use another watchdog, or fix this one and {test_hint}"
    must_be_tested = driver_of(watchdog.identity).must_be_tested_in_vm and _is_virtual_machine(watchdog.root)
    if must_be_tested and not watchdog.reset_test:
        return (
            f"the {watchdog.identity} of some virtual machines never resets them; "
            f"add an i6300esb to this machine and run modprobe i6300esb, or {test_hint}"
        )
    return ""


def is_trusted(watchdog: WatchdogInfo) -> bool:
    """Whether the kernel describes the watchdog, and nothing is known against it."""
    return watchdog.nowayout is not None and not distrust_reason(watchdog)


def choose_default(watchdogs: list[WatchdogInfo]) -> WatchdogInfo | None:
    """Return the watchdog that ``device = "auto"`` selects: preferably one that was seen to reset this machine, then
    hardware, then softdog. One that is not trusted is chosen only if there is no other."""

    def rank(watchdog: WatchdogInfo) -> tuple[bool, bool, bool]:
        return not is_trusted(watchdog), watchdog.reset_test is None, watchdog.is_softdog

    return min(watchdogs, key=rank, default=None)


def open_trusted(path: Path, timeout_s: float) -> LinuxWatchdog:
    """Open and arm a watchdog as :meth:`LinuxWatchdog.open` does. Raises OSError also if it is not trusted."""
    if reason := distrust_reason(describe(path)):
        raise OSError(errno.ENOTSUP, reason, str(path))
    return LinuxWatchdog.open(path, timeout_s)


def _is_virtual_machine(root: Path) -> bool:
    try:
        return re.search(r"^flags\s*:.*\bhypervisor\b", (root / "proc/cpuinfo").read_text(), re.MULTILINE) is not None
    except OSError:
        return False


def _find_harmful_option(watchdog: WatchdogInfo) -> str:
    """Return the option of the driver's module that keeps the watchdog from resetting the machine."""
    if watchdog.driver == "ipmi_watchdog":
        with suppress(OSError):
            action = (watchdog.root / "sys/module/ipmi_watchdog/parameters/action").read_text().strip()
            return "action=none" if action == "none" else ""
    if watchdog.is_softdog:  # its options are in the kernel's log only, from which they disappear at some time
        _, found, options = "".join(_read_kernel_log(watchdog.root)).rpartition("softdog: initialized.")
        if found and (option := HARMFUL_SOFTDOG_OPTION.search(options)):
            return option[0]
    return ""


def _read_kernel_log(root: Path) -> Iterator[str]:
    """Yield the records of the kernel's log, as far as this user may read them."""
    try:
        log = os.open(root / "dev" / "kmsg", os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
    except OSError:
        return
    try:
        while True:
            try:
                record = os.read(log, KERNEL_RECORD_SIZE)
            except BrokenPipeError:  # it was overwritten in the meantime
                continue
            except BlockingIOError:
                return
            if not record:
                return
            yield record.decode(errors="replace")
    finally:
        os.close(log)
