"""Reports on this machine's watchdogs, and tests them."""

from __future__ import annotations

import os
import time
from contextlib import closing, suppress
from pathlib import Path

from msgspec import Struct

from hacore.admin.api.store_access import has_cluster
from hacore.admin.machine.processes import is_daemon
from hacore.admin.machine.watchdog_tools import (
    driver_modules,
    holder_pids,
    read_boot_status,
)
from hacore.core.errors import NotFoundError
from hacore.linux import procfs
from hacore.node.config.directory import read_settings, timing_of
from hacore.node.config.machine import CONFIG_NAME, load_config
from hacore.node.stores import StoreError
from hacore.node.watchdogs import watchdog_info
from hacore.node.watchdogs.kernel_panic import PANIC_SETTINGS, list_missing_settings
from hacore.node.watchdogs.watchdog_device import (
    GETPRETIMEOUT,
    GETTIMELEFT,
    LinuxWatchdog,
    choose_default,
    distrust_reason,
    unusable_reason,
)
from hacore.node.watchdogs.watchdog_info import SOFTDOG_WARNING, WatchdogInfo, describe

RESET_TEST_COMMAND = "hacore node watchdog --reset"
NEVER_TESTED = "never seen to reset this machine"
TEST_FEEDS = 3
FEED_INTERVAL_S = 1.2
"""Long enough for a driver that counts whole seconds to show that time has passed."""


class WatchdogStatus(Struct, frozen=True):
    """This machine's watchdogs, the path of the one that hacore ``uses`` or would use, and ``why``."""

    devices: list[WatchdogInfo]
    held_by: dict[Path, list[str]]
    """By device: the processes that have opened it, as "PID (NAME)"."""
    modules: list[str]
    """The kernel modules that may drive a watchdog here."""
    uses: str | None
    tested: str | None
    """The result of the last reset test."""
    why: str
    warning: str | None
    problem: str
    """Why the watchdog cannot be used; "" if it can."""


class FeedTest(Struct, frozen=True):
    """The answers of a watchdog's driver during :func:`run_feed_test`. None: the driver does not report the value."""

    device: str
    identity: str
    asked_s: float
    timeout_s: int
    pretimeout_s: int | None
    last_boot: list[str]
    """The causes of the machine's last reset."""
    left_s: list[list[int | None]]
    """The time left before and after each feeding."""
    disarmed: bool | None


def read_watchdog_status(directory: Path) -> WatchdogStatus:
    """Describe the watchdogs without opening any. Raises ConfigError if hacore.toml is invalid."""
    configured, place = load_config(directory).watchdog.device, directory / CONFIG_NAME
    found = watchdog_info.find_watchdogs(watchdog_info.SYSTEM_ROOT)
    is_emulated = not configured and has_cluster(directory)
    chosen: WatchdogInfo | None = None
    if configured.startswith("/"):
        chosen, why = describe(Path(configured)), f"{place} names it"
        found += [] if chosen in found else [chosen]
    elif is_emulated:
        why = f"{place} names no watchdog: the nodes of this cluster have emulated ones"
    elif not (chosen := choose_default(found)):
        why = "there is none"
    elif chosen.reset_test:
        why = "the first that was seen to reset this machine"
    elif chosen.is_softdog:
        why = "softdog, because there is no other" + (" that can be trusted" if found[1:] else "")
    else:
        why = "the first that is not softdog"
    held = {device.path: holder_pids(device.path) for device in found}
    return WatchdogStatus(
        devices=found,
        held_by={path: [_describe_process(pid) for pid in pids] for path, pids in held.items()},
        modules=driver_modules(watchdog_info.SYSTEM_ROOT),
        uses=str(chosen.path) if chosen else None,
        tested=str(chosen.reset_test) if chosen and chosen.reset_test else None,
        why=why,
        warning=_warn_of_softdog(chosen) if chosen and chosen.is_softdog else None,
        problem="" if is_emulated else _find_problem(directory, chosen, held),
    )


def _warn_of_softdog(softdog: WatchdogInfo) -> str:
    missing = list_missing_settings(softdog.root)
    if not missing:
        return SOFTDOG_WARNING
    settings = " ".join(f"kernel.{name}={PANIC_SETTINGS[name]}" for name in missing)
    return f"{SOFTDOG_WARNING}; a crash of the kernel also needs `sysctl {settings}`, which hacore sets when it starts"


def _find_problem(directory: Path, watchdog: WatchdogInfo | None, held: dict[Path, list[int]]) -> str:
    """Return why hacore cannot use the selected watchdog; "" if it can, or already does."""
    if watchdog is None or not watchdog.path.exists():
        missing = f"{watchdog.path}: there is no such device" if watchdog else "there is no watchdog"
        return f"{missing}: modprobe {' or '.join(driver_modules(watchdog_info.SYSTEM_ROOT))}"
    foreign = [pid for pid in held[watchdog.path] if not is_daemon(pid, "watchdog")]
    if foreign:
        own = "; set RuntimeWatchdogSec=0 in /etc/systemd/system.conf" if foreign[0] == 1 else ""
        return f"{watchdog.path}: process {_describe_process(foreign[0])} holds it{own}"
    if watchdog.active and not held[watchdog.path] and os.geteuid() == 0:
        return f"{watchdog.path}: the process that armed it has died, so it is about to reset this machine"
    reasons = (unusable_reason(watchdog, timeout_s) for timeout_s in choose_timeouts_s(directory, watchdog))
    against = next(filter(None, reasons), "") or distrust_reason(watchdog)
    return f"{watchdog.path}: {against}" if against else ""


def choose_timeouts_s(directory: Path, watchdog: WatchdogInfo) -> tuple[float, ...]:
    """Return the ordinary and the long timeout; without an answer from the store, one that the device supports."""
    if has_cluster(directory):
        with suppress(StoreError):
            timing = timing_of(read_settings(directory))
            return timing.hardware_s, timing.long_hardware_s
    return (float(max(10, watchdog.min_timeout_s or 1)),)


def _describe_process(pid: int) -> str:
    """Return the pid and the name of a process."""
    name = (procfs.read_file(f"/proc/{pid}/comm") or b"?").decode(errors="replace").strip()
    return f"{pid} (hacore)" if is_daemon(pid, "watchdog") else f"{pid} ({name})"


def plan_test(directory: Path, device: Path | None, timeout_s: float | None) -> tuple[Path, float]:
    """Complete the arguments of a test with the device and the timeout that hacore uses. Raises NotFoundError."""
    if device is None:
        status = read_watchdog_status(directory)
        if status.uses is None:
            raise NotFoundError(status.problem or f"{status.why}: name a device")
        device = Path(status.uses)
    return device, timeout_s or choose_timeouts_s(directory, describe(device))[0]


def run_feed_test(device: Path, timeout_s: float) -> FeedTest:
    """Open a watchdog, feed it for a few seconds, and close it. Raises OSError if it cannot be used.

    An exception closes the watchdog, too. If a signal kills this process meanwhile, the machine is reset.
    """
    with closing(LinuxWatchdog.open(device, timeout_s)) as watchdog:
        about = watchdog.timeout_s, watchdog.query(GETPRETIMEOUT), read_boot_status(watchdog)
        left_s = []
        for _ in range(TEST_FEEDS):
            time.sleep(min(FEED_INTERVAL_S, watchdog.timeout_s / 2))
            before = watchdog.query(GETTIMELEFT)
            watchdog.feed()
            left_s.append([before, watchdog.query(GETTIMELEFT)])
    active = describe(device).active
    return FeedTest(str(device), watchdog.identity, timeout_s, *about, left_s, None if active is None else not active)
