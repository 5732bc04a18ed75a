"""How the kernel's watchdog drivers behave, where that differs from Documentation/watchdog/watchdog-api.rst.

docs/reference/watchdog-drivers.md shows this table; tests/system/vm compares it with the drivers. A driver without an
entry is expected to follow the documentation.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum


class IdentitySource(StrEnum):
    """Where the kernel shows a watchdog's identity, and whether nowayout is set."""

    SYSFS = "/sys/class/watchdog"
    MODULE = "/sys/module"
    NONE = "nowhere"


@dataclass(frozen=True, slots=True)
class WatchdogDriver:
    """The behaviour of one driver."""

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
