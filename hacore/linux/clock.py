"""The clock that all processes of hacore on this machine use."""

import time
from functools import cache
from pathlib import Path


def now_s() -> float:
    """The node's clock: seconds since the boot, as the hardware counts them, including the time in suspend.

    It cannot be set, and no time daemon changes its rate. So a lock lasts equally long on all nodes.
    """
    # In this order, the result is a moment of this call even if the process is paused between the readings.
    return boot_time_s() - read_slew_s()


def boot_time_s() -> float:
    """CLOCK_BOOTTIME in seconds. The kernel records the starts of processes on it; it is unfit for locks."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def read_slew_s() -> float:
    """Return by how much time daemons have advanced CLOCK_BOOTTIME since the boot, by changing its rate.

    By default, chronyd changes that rate by up to 8.3 % (maxslewrate in man 5 chrony.conf), and systemd-timesyncd
    by up to 5 %. CLOCK_MONOTONIC follows in the same way, but CLOCK_MONOTONIC_RAW does not (man 2 clock_gettime).
    """
    return time.clock_gettime(time.CLOCK_MONOTONIC) - time.clock_gettime(time.CLOCK_MONOTONIC_RAW)


def time_of_day_s() -> float:
    """Seconds since 1970. No decision depends on it: it may be wrong, and may be set at any moment."""
    return time.time()


@cache
def boot_id() -> str:
    """The id of this boot. Times can be compared only if their boot ids are equal."""
    return Path("/proc/sys/kernel/random/boot_id").read_text().strip()
