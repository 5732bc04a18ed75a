"""Threads share calls, but never get the result of one that began before they asked."""

import itertools
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from hacore.linux.tasks import share_calls


def test_results_are_shared_and_fresh() -> None:
    clock, calls = itertools.count(), []

    @share_calls
    def read_clock(key: int) -> tuple[int, int]:
        calls.append(key)
        began = next(clock)
        time.sleep(0.002)
        return key, began

    def ask(number: int) -> bool:
        asked = next(clock)
        key, began = read_clock(number % 2)
        return key == number % 2 and began > asked

    with ThreadPoolExecutor(50) as pool:
        assert all(pool.map(ask, range(500)))
    assert len(calls) < 500


def test_each_thread_gets_the_error() -> None:
    @share_calls
    def fail() -> None:
        time.sleep(0.002)
        raise OSError

    with ThreadPoolExecutor(10) as pool:
        for call in [pool.submit(fail) for _ in range(20)]:
            with pytest.raises(OSError):  # noqa: PT011 - it has no message
                call.result()
