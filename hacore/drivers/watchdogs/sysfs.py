"""Information about watchdogs from sysfs and other files, without opening them, which would arm them.

A device at ROOT/dev/watchdogN is described in ROOT/sys/class/watchdog/watchdogN; ROOT is / on a real machine, and a
temporary directory in tests. A few old drivers have no description there, only the device /dev/watchdog. Of these, only
ipmi_watchdog can be described, by its module's parameters.
"""

from __future__ import annotations

import os
import stat
from contextlib import suppress
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path

from hacore.drivers.watchdogs.drivers import DRIVERS, SOFTDOG_IDENTITY, IdentitySource, driver_of
from hacore.drivers.watchdogs.reset_log import ResetTest, read_reset_tests
from hacore.linux import procfs

SYSTEM_ROOT = Path("/")
"""The root of this machine."""

SOFTDOG_WARNING = "softdog is a timer in the kernel: it does not reset the machine if the kernel itself panics or hangs"

DEVICE_CREATORS = {
    "lpc_ich": "iTCO_wdt",
    "i2c_i801": "iTCO_wdt",
    "ipmi_si": "ipmi_watchdog",
    "ipmi_ssif": "ipmi_watchdog",
}
"""Modules of other hardware that contains a watchdog, and the watchdog's own module. Nothing in sysfs names the latter
until the former is loaded."""


@dataclass(frozen=True, slots=True)
class WatchdogInfo:
    """A watchdog as described in sysfs. None: unknown."""

    path: Path
    identity: str | None = None
    driver: str | None = None
    active: bool | None = None
    """Whether it is armed: some program has opened it, and it has not been disarmed since."""
    nowayout: bool | None = None
    timeout_s: int | None = None
    min_timeout_s: int | None = None
    """The shortest time, in whole seconds, after which it can be relied on to reset the machine."""
    max_timeout_s: int | None = None
    pretimeout_s: int | None = None
    time_left_s: int | None = None
    reset_test: ResetTest | None = None
    """The last test of whether it resets this machine."""

    @property
    def root(self) -> Path:
        return _root(self.path)

    @property
    def is_softdog(self) -> bool:
        """Whether it is softdog, the fallback."""
        return self.identity == SOFTDOG_IDENTITY


def find_device(path: Path) -> Path:
    """Return the kernel's own name of a device. All links, device nodes and aliases of one watchdog have the same."""
    path = path.resolve()
    with suppress(OSError):
        about = path.stat()
        if stat.S_ISCHR(about.st_mode):
            number = f"{os.major(about.st_rdev)}:{os.minor(about.st_rdev)}"
            path = Path("/dev") / Path("/sys/dev/char", number).resolve(strict=True).name
    first = path.with_name("watchdog0")  # /dev/watchdog is an alias of it, if it exists
    return first if path.name == "watchdog" and first.exists() else path


def describe(path: Path) -> WatchdogInfo:
    """Read the description of the watchdog at ``path``. All its times apply to the reset: a driver that resets the
    machine after two timeouts is described, and used, with half of them."""
    path = find_device(path)
    root = _root(path)
    sysfs_dir = root / "sys" / "class" / "watchdog" / path.name

    def read_number(name: str) -> int | None:
        value = _read_first_line(sysfs_dir / name)
        return int(value) if value.isdecimal() else None

    state, nowayout = _read_first_line(sysfs_dir / "state"), read_number("nowayout")
    identity = _read_first_line(sysfs_dir / "identity") or None
    if identity is None and path.name == "watchdog" and (found := _find_module_with_parameters(root)):
        identity, nowayout = found
    driver, driver_link = driver_of(identity), sysfs_dir / "device" / "driver"
    per_timeout = driver.timeouts_to_reset
    timeout_s, max_timeout_s = read_number("timeout"), read_number("max_timeout") or driver.max_timeout_s
    return WatchdogInfo(
        path,
        identity=identity,
        driver=driver_link.resolve().name if driver_link.exists() else driver.module or None,
        active=state == "active" if state else None,
        nowayout=None if nowayout is None else nowayout != 0,
        timeout_s=timeout_s and timeout_s * per_timeout,
        min_timeout_s=max(read_number("min_timeout") or 0, driver.min_timeout_s) * per_timeout,
        max_timeout_s=max_timeout_s and max_timeout_s * per_timeout,
        pretimeout_s=read_number("pretimeout"),
        time_left_s=read_number("timeleft"),
        reset_test=read_reset_tests(root).get(identity or ""),
    )


def find_watchdogs(root: Path) -> list[WatchdogInfo]:
    """Return all watchdogs by number. /dev/watchdog is one of its own only if there is no watchdog0."""
    numbered = sorted((root / "dev").glob("watchdog[0-9]*"), key=lambda path: (len(path.name), path.name))
    legacy = root / "dev" / "watchdog"
    return [
        describe(path) for path in dict.fromkeys(map(find_device, [*([legacy] if legacy.exists() else []), *numbered]))
    ]


def holder_pids(path: Path) -> list[int]:
    """Return the pids of the processes that have the watchdog open, as far as this user may see them."""
    real_path = find_device(path)
    names = (
        {str(real_path), str(real_path.with_name("watchdog"))} if real_path.name == "watchdog0" else {str(real_path)}
    )
    return [pid for pid in procfs.pids() if names & _open_files(pid)]


def driver_modules(root: Path) -> list[str]:
    """Return the kernel modules for watchdogs of this machine, best first; the last is always softdog."""
    modules_dir = root / "lib" / "modules" / os.uname().release
    watchdog_modules = {
        Path(line.partition(":")[0]).name.partition(".")[0].replace("-", "_")
        for line in _read_lines(modules_dir / "modules.dep")
        if line.startswith("kernel/drivers/watchdog/")
    }
    module_of = DEVICE_CREATORS | {module: module for module in watchdog_modules}
    device_ids = {_read_first_line(path) for path in (root / "sys" / "bus").glob("*/devices/*/modalias")}
    aliases = [line.split() for line in _read_lines(modules_dir / "modules.alias") if line.startswith("alias ")]
    matching = {
        module_of[module]
        for _, pattern, module in aliases
        if module in module_of and any(fnmatchcase(device_id, pattern) for device_id in device_ids)
    }
    return [*sorted(matching), "softdog"]


def _find_module_with_parameters(root: Path) -> tuple[str, int] | None:
    """Return the identity and nowayout of the driver behind a /dev/watchdog that sysfs does not describe, if that
    driver shows them among its module's parameters."""
    for identity, driver in DRIVERS.items():
        nowayout = _read_first_line(root / "sys" / "module" / driver.module / "parameters" / "nowayout")
        if driver.shows_facts_in == IdentitySource.MODULE and nowayout:
            return identity, int(nowayout in {"Y", "1"})
    return None


def _root(path: Path) -> Path:
    return path.absolute().parent.parent


def _open_files(pid: int) -> set[str]:
    files = set()
    with suppress(*procfs.GONE_ERRORS, PermissionError):
        for entry in os.scandir(f"/proc/{pid}/fd"):
            with suppress(OSError):
                files.add(os.readlink(entry.path))  # noqa: PTH115 - as in proc: thousands of files
    return files


def _read_first_line(path: Path) -> str:
    lines = _read_lines(path)
    return lines[0].strip() if lines else ""


def _read_lines(path: Path) -> list[str]:
    try:
        return path.read_text().splitlines()
    except OSError:
        return []
