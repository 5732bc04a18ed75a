"""Tests wait for events, so that they do not depend on the speed of the machine."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TypeVar

T = TypeVar("T")

MAX_WAIT_S = 30.0


def wait_for(
    what: str,
    condition: Callable[[], T | None],
    within_s: float = MAX_WAIT_S,
    *,
    interval_s: float = 0.01,
    describe: Callable[[], str] = str,
) -> T:
    """Return the first true value of the condition. After a timeout, fail with the text of ``describe``."""
    until_s = time.monotonic() + within_s
    while not (value := condition()):
        assert time.monotonic() < until_s, f"timed out after {within_s:g} s waiting for {what}\n{describe()}"
        time.sleep(interval_s)
    return value


def wait_until(condition: Callable[[], T | None], within_s: float = MAX_WAIT_S) -> T:
    """Like :func:`wait_for`, for a condition that needs no description."""
    return wait_for("the condition", condition, within_s)


def wait_for_threads(name: str) -> None:
    """Since Python 3.13, ``threading.enumerate`` leaves out a thread that is ending, and still counts as alive."""
    for thread in threading._dangling.copy():
        if thread.name == name and thread.is_alive():
            thread.join()


@contextmanager
def ends_within(limit_s: float) -> Iterator[None]:
    """Fail if the block takes this long."""
    began_s = time.monotonic()
    yield
    assert time.monotonic() - began_s < limit_s
