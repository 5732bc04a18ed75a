"""The log of `hacore watchdog test --reset`: whether a watchdog has really reset this machine, and after how long.

Only a reset proves a watchdog, and a reset ends the program that waits for it. So the program appends to the log how
long it has waited, several times per second, each time durably. If the log ends with such a line of an earlier boot,
the machine was reset then.

The log is ROOT/var/lib/hacore/watchdog_tests.jsonl, with one test after the other:

    {"identity": "i6300ESB timer", "boot_id": "...", "date": "2026-12-18", "timeout_s": 10, "driver_timeout_s": 10}
    {"waited_s": 0.2}
    {"waited_s": 0.4}

An ``end`` follows only if the machine was not reset. A line that the reset has cut off is skipped.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from datetime import date
from pathlib import Path
from typing import Any

import msgspec

from hacore.linux.clock import boot_id, now_s

LOG_PATH = Path("var/lib/hacore/watchdog_tests.jsonl")
MAX_LATENESS = 1.125
"""A watchdog may need this many times its timeout. The promised ``reset_s`` still holds, because the multiplexer feeds
it when a quarter of the timeout has passed: 2 * 1.125 - 0.25 = 2."""
EARLY_S = 1.0
"""If the machine went down this long before the driver's timeout, something else was the cause."""
INTERRUPTED, NOT_RESET = "interrupted", "not reset"


@dataclass(frozen=True, slots=True)
class ResetTest:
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


class ResetTestLog:
    """The log during a test, which began with the last feeding."""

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
