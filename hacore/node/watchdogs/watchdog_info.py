"""Information about watchdogs, without opening and thereby arming them: from their drivers, from sysfs, and from tests.

A device at ROOT/dev/watchdogN is described in ROOT/sys/class/watchdog/watchdogN; ROOT is / on a real machine, and a
temporary directory in tests. A few old drivers have no description there, only the device /dev/watchdog. Of these, only
ipmi_watchdog can be described, by its module's parameters.
"""

from __future__ import annotations

import os
import stat
from contextlib import suppress
from enum import StrEnum
from pathlib import Path
from typing import Any

import msgspec
from msgspec import Struct

from hacore.linux.clock import boot_id
from hacore.linux.file_access import read_attribute


class IdentitySource(StrEnum):
    """Where the kernel shows a watchdog's identity, and whether nowayout is set."""

    SYSFS = "/sys/class/watchdog"
    MODULE = "/sys/module"
    NONE = "nowhere"


class WatchdogDriver(Struct, frozen=True):
    """How a driver of the kernel differs from Documentation/watchdog/watchdog-api.rst.

    docs/reference/watchdog-drivers.md shows :data:`DRIVERS`; tests/system/vm compares them with the real ones. A driver
    without an entry is expected to follow the documentation.
    """

    module: str
    timeouts_to_reset: int = 1
    """The machine is reset at the latest after this many times the timeout that the driver is given."""
    min_timeout_s: int = 1
    max_timeout_s: int | None = None
    """The limits of that timeout, for drivers that do not report them."""
    is_armed_by_opening: bool = True
    """Otherwise by the first feeding."""
    reports_options: bool = True
    """Whether the option bits of GETSUPPORT name what it can do."""
    shows_facts_in: IdentitySource = IdentitySource.SYSFS
    must_be_tested_in_vm: bool = False
    """Whether some virtual machines have a device that it drives, but that never resets them."""
    source: str = ""


DEFAULT_DRIVER = WatchdogDriver("", source="Documentation/watchdog/watchdog-api.rst")
SOFTDOG_IDENTITY = "Software Watchdog"

DRIVERS = {
    # The chip resets only when its timer expires for the second time, and in QEMU 7.2 by default never, although the
    # driver counts down: findings/itco-resets-late-or-never.sh.
    "iTCO_wdt": WatchdogDriver(
        "iTCO_wdt",
        timeouts_to_reset=2,
        min_timeout_s=3,
        max_timeout_s=614,
        must_be_tested_in_vm=True,
        source="drivers/watchdog/iTCO_wdt.c; the revert of commit cb011044e34c explains the second timeout",
    ),
    "IPMI": WatchdogDriver(
        "ipmi_watchdog",
        max_timeout_s=6553,
        is_armed_by_opening=False,
        reports_options=False,
        shows_facts_in=IdentitySource.MODULE,
        source="drivers/char/ipmi/ipmi_watchdog.c, which sends the timeout as 16 bits of tenths of a second",
    ),
    "i6300ESB timer": WatchdogDriver("i6300esb", source="drivers/watchdog/i6300esb.c"),
    SOFTDOG_IDENTITY: WatchdogDriver("softdog", source="drivers/watchdog/softdog.c"),
    "IB700 WDT": WatchdogDriver(
        "ib700wdt",
        max_timeout_s=30,
        shows_facts_in=IdentitySource.NONE,
        source="drivers/watchdog/ib700wdt.c, which loads without the hardware, too",
    ),
}
"""The drivers by the identity that they report."""


def driver_of(identity: str | None) -> WatchdogDriver:
    """Return the behaviour of the driver that reports ``identity``."""
    return DRIVERS.get(identity or "", DEFAULT_DRIVER)


LOG_PATH = Path("var/lib/hacore/watchdog_tests.jsonl")
MAX_LATENESS = 1.125
"""A watchdog may need this many times its timeout. The promised ``reset_s`` still holds, because the multiplexer feeds
it when a quarter of the timeout has passed: 2 * 1.125 - 0.25 = 2."""
EARLY_S = 1.0
"""If the machine went down this long before the driver's timeout, something else was the cause."""
INTERRUPTED, NOT_RESET = "interrupted", "not reset"


class ResetTest(Struct, frozen=True):
    """One test of the log."""

    identity: str
    boot_id: str
    date: str
    timeout_s: float
    """The machine should be reset after this time."""
    driver_timeout_s: float
    """The timeout that the driver was given; a reset may come that early."""
    waited_s: float = 0.0
    """How long the machine is known to have run since the last feeding."""
    end: str = ""

    @property
    def has_result(self) -> bool:
        """Whether it shows anything about the watchdog."""
        if self.end:
            return self.end == NOT_RESET
        return self.boot_id != boot_id() and self.waited_s > self.driver_timeout_s - EARLY_S

    @property
    def has_passed(self) -> bool:
        """Whether the machine was reset in time."""
        return self.has_result and not self.end and self.waited_s <= self.timeout_s * MAX_LATENESS

    def __str__(self) -> str:
        if self.end:
            return f"no reset within {self.waited_s:.0f} s on {self.date}"
        late = "" if self.has_passed else f", too late for a timeout of {self.timeout_s:g} s"
        return f"reset after {self.waited_s:.1f} s on {self.date}{late}"


def read_reset_tests(root: Path) -> dict[str, ResetTest]:
    """Return the last test with a result for each identity."""
    tests: list[dict[str, Any]] = [{}]
    with suppress(OSError):
        for line in (root / LOG_PATH).read_bytes().splitlines():
            with suppress(msgspec.DecodeError):
                entry = msgspec.json.decode(line, type=dict[str, Any])
                if "identity" in entry:
                    tests.append({})
                tests[-1] |= entry
    results = {}
    for entry in tests:
        with suppress(msgspec.ValidationError):
            test = msgspec.convert(entry, ResetTest)
            if test.has_result:
                results[test.identity] = test
    return results


SYSTEM_ROOT = Path("/")
"""The root of this machine."""

SOFTDOG_WARNING = "softdog is a timer in the kernel: it does not reset the machine if the kernel itself hangs"


class WatchdogInfo(Struct, frozen=True):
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
        value = read_attribute(sysfs_dir / name)
        return int(value) if value.isdecimal() else None

    state, nowayout = read_attribute(sysfs_dir / "state"), read_number("nowayout")
    identity = read_attribute(sysfs_dir / "identity") or None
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
    paths = sorted((root / "dev").glob("watchdog[0-9]*"), key=lambda path: (len(path.name), path.name))
    legacy = root / "dev" / "watchdog"
    if legacy.exists():
        paths.insert(0, legacy)
    return [describe(path) for path in dict.fromkeys(map(find_device, paths))]


def _find_module_with_parameters(root: Path) -> tuple[str, int] | None:
    """Return the identity and nowayout of the driver behind a /dev/watchdog that sysfs does not describe, if that
    driver shows them among its module's parameters."""
    for identity, driver in DRIVERS.items():
        nowayout = read_attribute(root / "sys" / "module" / driver.module / "parameters" / "nowayout")
        if driver.shows_facts_in == IdentitySource.MODULE and nowayout:
            return identity, int(nowayout in {"Y", "1"})
    return None


def _root(path: Path) -> Path:
    return path.absolute().parent.parent
