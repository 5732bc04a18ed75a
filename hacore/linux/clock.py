"""The clock that all processes of hacore on this machine use."""

import time
from functools import cache
from pathlib import Path


def now_s() -> float:
    """CLOCK_BOOTTIME in seconds (man 2 clock_gettime). It continues while the machine is suspended and cannot be
    set."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def time_of_day_s() -> float:
    """Seconds since 1970. No decision depends on it: it may be wrong, and may be set at any moment."""
    return time.time()


@cache
def boot_id() -> str:
    """The id of this boot. Times can be compared only if their boot ids are equal."""
    return Path("/proc/sys/kernel/random/boot_id").read_text().strip()
