"""A function in the background, which several threads start."""

import threading
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import Mock

import pytest

from hacore.linux.clock import now_s
from hacore.linux.tasks import BackgroundTask, map_in_parallel
from tests.support.waiting import wait_for_threads


def test_threads_that_start_it_together_share_one_run(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each start of a thread is delayed, so that without the lock all callers would find none running."""
    runs, may_end, start = list[None](), threading.Event(), threading.Thread.start
    together = threading.Barrier(4)

    def run() -> None:
        runs.append(None)
        may_end.wait()

    task = BackgroundTask(run)

    def start_late(thread: threading.Thread) -> None:
        may_end.wait(0.02)
        start(thread)

    def start_task(_: int) -> bool:
        together.wait()
        return task.finish(now_s() + 0.1)

    monkeypatch.setattr(threading.Thread, "start", start_late)
    with ThreadPoolExecutor(4) as pool:
        assert list(pool.map(start_task, range(4))) == [False] * 4
    may_end.set()
    assert len(runs) == 1


def test_exception_is_raised_in_the_caller_and_the_next_call_runs_again() -> None:
    items = [1]
    task = BackgroundTask(items.pop)
    assert task.finish(now_s() + 30)
    with pytest.raises(IndexError):
        task.finish(now_s() + 30)


def test_overdue_run_is_a_failure_until_it_succeeds() -> None:
    may_end = threading.Event()
    task = BackgroundTask(may_end.wait)
    task.start()
    task.report_if_overdue(1000)
    assert task.failure == ""
    task.report_if_overdue(-1)
    assert task.failure == "TimeoutError"
    may_end.set()
    assert task.finish(now_s() + 30)
    task.report_if_overdue(-1)
    assert task.failure == ""


def test_parallel_calls_keep_their_order_and_raise_the_first_error() -> None:
    together = threading.Barrier(3, timeout=60)

    def parse(text: str) -> int:
        together.wait()
        return int(text)

    assert map_in_parallel(parse, "312") == [3, 1, 2]
    with pytest.raises(ValueError, match="'a'"):
        map_in_parallel(parse, "1ab")


def test_each_new_exception_is_logged(capsys: pytest.CaptureFixture[str]) -> None:
    outcomes = [KeyError(1), KeyError(2), ValueError(), KeyError(3), None, TimeoutError(), KeyError(4)]
    task = BackgroundTask(Mock(side_effect=outcomes), "example", expected=(TimeoutError,))
    logged = []
    for outcome in outcomes:
        task.start()
        wait_for_threads("example")
        logged.append(repr(outcome) in capsys.readouterr().err)
    assert logged == [True, False, True, False, False, False, True]
