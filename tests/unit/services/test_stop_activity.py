"""When a stop counts as working, by readings of one per second."""

from collections.abc import Callable, Mapping

import pytest

from hacore.linux.process_usage import ProcessUsage
from hacore.services.stop_activity import FIRST_WORK_S, MAX_PAUSE_S, MAX_STORAGE_WAIT_S, StopActivity

LAST_S = 1000
Usages = Callable[[int], Mapping[int, ProcessUsage]]


def find_first_idle_s(read: Usages) -> int | None:
    activity = StopActivity(0.0)
    for now_s in range(1, LAST_S):
        activity.record(read(now_s), now_s)
        if not activity.is_working(now_s):
            return now_s
    return None


@pytest.mark.parametrize(
    "read",
    [
        lambda now_s: {1: ProcessUsage(now_s / 5, 0)},
        lambda now_s: {1: ProcessUsage(0.0, now_s * 4096)},
        lambda now_s: {1: ProcessUsage(0.0, (now_s + 20) // 25 * 10**6)},
        lambda now_s: {1: ProcessUsage(0.0, 0, sent_bytes=now_s * 2**20)},
        lambda now_s: {now_s: ProcessUsage(0.5, 0)},
        lambda now_s: {1: ProcessUsage(0.0, (now_s + 199) // 200 * 10**6 if now_s > 1 else 0, awaits_storage=True)},
    ],
    ids=["computes", "writes", "pauses", "uploads", "new processes", "waits in fsync"],
)
def test_work_keeps_the_stop_alive(read: Usages) -> None:
    assert find_first_idle_s(read) is None


@pytest.mark.parametrize(
    "read",
    [
        lambda _: {1: ProcessUsage(9000.0, 10**12)},
        lambda now_s: {1: ProcessUsage(now_s / 100, now_s * 60, sent_bytes=now_s * 1000)},
        lambda _: {},
    ],
    ids=["has worked before its stop", "polls and logs", "has no processes"],
)
def test_waiting_is_no_work(read: Usages) -> None:
    assert find_first_idle_s(read) == FIRST_WORK_S


def test_stop_becomes_idle_after_its_work() -> None:
    assert find_first_idle_s(lambda now_s: {1: ProcessUsage(0.0, min(now_s, 100) * 10**6)}) == 100 + MAX_PAUSE_S


def test_storage_that_never_answers_is_no_work() -> None:
    idle_s = find_first_idle_s(lambda _: {1: ProcessUsage(0.0, 0, awaits_storage=True)})
    assert idle_s
    assert MAX_STORAGE_WAIT_S <= idle_s <= MAX_STORAGE_WAIT_S + MAX_PAUSE_S
